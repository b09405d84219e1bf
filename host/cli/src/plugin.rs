//! `eigenshift plugin`: create, build, test, inspect and deploy plugins.

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use eigenshift_api::admin::{ApproveRequest, Deployed, RollbackRequest};
use eigenshift_config::{FromText, number_parser};
use eigenshift_devkit::author::project::Project;
use eigenshift_devkit::author::{self, AuthorCommand};
use eigenshift_engine::logic::versions::Asks;
use eigenshift_engine::status::{AvsStatus, BundlesStatus, ProposedStatus, ShadowStatus};
use eigenshift_env::files::file_error;
use eigenshift_ledger::command::{Shadow, activation_hash, shadow_hash};
use eigenshift_plugin::{Manifest, files};
use eigenshift_types::{AvsId, B256, Bytes};

use crate::client::{AvsArgs, NodeClient};
use crate::keys::{self, Password, PasswordArgs};
use crate::{CliError, avs};

#[derive(Subcommand, Debug)]
pub enum PluginCommand {
    #[command(flatten)]
    Author(AuthorCommand),
    /// Show the plugin versions of an AVS on a running node: active, proposed and previous ones.
    List(AvsArgs),
    /// Propose a new plugin version to the cluster. It becomes active when enough operators have loaded it.
    Deploy(DeployArgs),
    /// Roll back: propose a previous plugin version again.
    Rollback(RollbackArgs),
    /// Stop the AVS on this node. The same as `eigenshift avs pause`.
    Pause(AvsArgs),
    /// Approve a plugin version, so that this node may run it.
    Approve(ApproveArgs),
}

#[derive(Args, Debug)]
pub struct DeployArgs {
    #[command(flatten)]
    avs: AvsArgs,
    /// The component, a .wasm file.
    component: PathBuf,
    /// The component's manifest. [default: NAME.avs.toml beside NAME.wasm, or else avs.toml]
    #[arg(long, value_name = "FILE")]
    manifest: Option<PathBuf>,
    #[command(flatten)]
    publisher: Publisher,
    /// First run the new version alongside the active one for this many tasks, and compare the responses. The new version's responses are
    /// used only for this comparison.
    #[arg(long, value_name = "TASKS", value_parser = number_parser::<u32>(0, None))]
    shadow: Option<u32>,
    /// Number of --shadow tasks in which the responses may differ. An operator that sees differences in more tasks rejects the new version.
    #[arg(long, value_name = "TASKS", requires = "shadow", default_value_t = 0, value_parser = number_parser::<u32>(0, None))]
    differences: u32,
}

#[derive(Args, Debug)]
struct Publisher {
    /// File with the secret key of a publisher's account: a key file, or 64 hexadecimal digits.
    #[arg(long, value_name = "FILE")]
    publisher_key: PathBuf,
    #[command(flatten)]
    password: PasswordArgs,
}

#[derive(Args, Debug)]
pub struct RollbackArgs {
    #[command(flatten)]
    avs: AvsArgs,
    /// The digest of the previous version, as `eigenshift plugin list` shows it. [default: the version before the active one]
    #[arg(value_parser = B256::from_text)]
    digest: Option<B256>,
    #[command(flatten)]
    publisher: Publisher,
}

#[derive(Args, Debug)]
pub struct ApproveArgs {
    #[command(flatten)]
    avs: AvsArgs,
    /// The digest of the version. `eigenshift plugin list` shows the digest, and the permissions and limits that the version requests.
    #[arg(value_parser = B256::from_text)]
    digest: B256,
}

pub async fn run(command: PluginCommand) -> Result<(), CliError> {
    match command {
        PluginCommand::Author(command) => Ok(author::run(command).await?),
        PluginCommand::List(args) => list(&args).await,
        PluginCommand::Deploy(args) => deploy(args).await,
        PluginCommand::Rollback(args) => rollback(args).await,
        PluginCommand::Pause(args) => {
            let (node, id) = args.connect()?;
            avs::pause(&node.admin()?, &id).await
        }
        PluginCommand::Approve(args) => approve(args).await,
    }
}

async fn list(args: &AvsArgs) -> Result<(), CliError> {
    let (node, avs) = args.connect()?;
    let AvsStatus { bundles, settings, .. } = avs_status(&node, &avs).await?;
    let BundlesStatus {
        active,
        activations,
        former,
        loaded,
        names,
        proposed,
        asks,
        shadows,
        no_answers,
        disagreements,
        active_why,
        active_tasks,
        ..
    } = bundles;
    let load_status = |digest: &B256| match names.get(digest) {
        Some(name) => format!("{name}, loaded here"),
        None if loaded.contains(digest) => "loaded here".to_owned(),
        None => "not loaded here".to_owned(),
    };
    println!("active    {active}  {}, {activations} activations so far", load_status(&active));
    if let Some(why) = active_why {
        println!("          active because {why}");
    }
    let trial = settings.map_or(0, |settings| settings.trial.tasks);
    if !former.is_empty() && active_tasks <= trial {
        println!(
            "          on trial: {active_tasks} of {trial} tasks; it is rolled back if it does worse than the version before it"
        );
    }
    print_requested_permissions(&active, &asks);
    for (node, why) in no_answers {
        println!("          gives no response on node {node}: {why}");
    }
    for (node, tasks) in disagreements {
        println!("          responded differently on node {node} than on the others in {tasks} tasks");
    }
    for bundle in proposed {
        println!("proposed  {}  {}, by node {}", bundle.digest, load_status(&bundle.digest), bundle.by);
        print_progress(&bundle, shadows.get(&bundle.digest));
        print_requested_permissions(&bundle.digest, &asks);
    }
    for digest in former.iter().rev() {
        println!("former    {digest}  {}", load_status(digest));
        print_requested_permissions(digest, &asks);
    }
    Ok(())
}

/// Prints what a proposed version still needs before it can become active.
fn print_progress(bundle: &ProposedStatus, shadow: Option<&ShadowStatus>) {
    if let Some(shadow) = shadow {
        println!(
            "          shadow run on this node: {} of {} tasks compared, {} responses differ, {} may differ",
            shadow.compared, shadow.tasks, shadow.different, shadow.differences
        );
        if let Some(example) = &shadow.example {
            println!("          {example}");
        }
    }
    let ready: Vec<String> = bundle.ready.iter().map(ToString::to_string).collect();
    println!("          ready on nodes {}", if ready.is_empty() { "none".to_owned() } else { ready.join(", ") });
    for (node, why) in &bundle.refused {
        println!("          refused by node {node}: {why}");
    }
}

/// Prints the permissions that a version requests, if it is waiting for this operator's approval.
fn print_requested_permissions(digest: &B256, asks: &BTreeMap<B256, Asks>) {
    let Some(pending_approval) = asks.get(digest) else { return };
    println!("          does not run here until you approve it: `eigenshift plugin approve {digest}`");
    println!("          {pending_approval}");
    println!("          in all, it asks for {}", pending_approval.all.join(", "));
}

async fn avs_status(node: &NodeClient, avs: &AvsId) -> Result<AvsStatus, CliError> {
    node.get(&format!("/v1/avs/{avs}/status")).await
}

/// Signs the activation of the version `digest` with the publisher's key. The signature is valid for the next activation only.
fn sign(publisher: &Publisher, status: &AvsStatus, digest: B256, shadow: Option<Shadow>) -> Result<Bytes, CliError> {
    let password = Password::Command(&publisher.password);
    let wallet = tokio::task::block_in_place(|| keys::account(&publisher.publisher_key, password))?;
    let sequence = status.bundles.activations;
    let hash = match shadow {
        None => activation_hash(&status.service, digest, sequence),
        Some(shadow) => shadow_hash(&status.service, digest, sequence, shadow),
    };
    Ok(wallet.sign_hash(hash)?)
}

async fn deploy(args: DeployArgs) -> Result<(), CliError> {
    let manifest = args.manifest.unwrap_or_else(|| Project::at(&args.component).manifest);
    let bundle = files::bundle(&args.component, &manifest)?;
    if let Some(why) = files::structural_error(bundle.component()) {
        return Err(file_error(&args.component, why).into());
    }
    let manifest =
        Manifest::parse_new(bundle.manifest()).map_err(|error| file_error(&manifest, error.without_file()))?;
    let (node, avs) = args.avs.connect()?;
    let status = avs_status(&node, &avs).await?;
    let shadow = args.shadow.map(|tasks| Shadow { tasks, differences: args.differences });
    let signature = sign(&args.publisher, &status, bundle.digest(), shadow)?;
    let sequence = status.bundles.activations;
    let mut path = format!("/v1/avs/{avs}/bundles?sequence={sequence}&signature={signature}");
    if let Some(Shadow { tasks, differences }) = shadow {
        path += &format!("&shadow_tasks={tasks}&shadow_differences={differences}");
    }
    let deployed: Deployed = node.admin()?.post_bytes(&path, bundle.to_bytes()).await?;
    println!("proposed {}", deployed.digest);
    if let Some(old) = crate::settings::members_on_release_0_1(&status).filter(|_| manifest.observe.is_some()) {
        println!(
            "release 0.1 cannot run a plugin that observes, and refuses it; ask the operators to upgrade node {old}"
        );
    }
    println!("it becomes active when enough operators have loaded it: `eigenshift plugin list` shows the progress");
    Ok(())
}

async fn rollback(args: RollbackArgs) -> Result<(), CliError> {
    let (node, avs) = args.avs.connect()?;
    let status = avs_status(&node, &avs).await?;
    let digest = args.digest.or_else(|| status.bundles.former.last().copied());
    let digest = digest.ok_or(CliError::NoPreviousVersion)?;
    let signature = sign(&args.publisher, &status, digest, None)?;
    let request = RollbackRequest { digest, sequence: status.bundles.activations, signature };
    let () = node.admin()?.post(&format!("/v1/avs/{avs}/bundles/rollback"), &request).await?;
    println!("proposed the previous version {digest}");
    Ok(())
}

async fn approve(args: ApproveArgs) -> Result<(), CliError> {
    let (node, avs) = args.avs.connect()?;
    let digest = args.digest;
    let () = node.admin()?.post(&format!("/v1/avs/{avs}/bundles/approve"), &ApproveRequest { digest }).await?;
    println!("approved {digest}");
    Ok(())
}
