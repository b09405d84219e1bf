//! `eigenshift plugin deploy`, `rollback` and `approve`: requests to the operator's own node.

use std::path::{Path, PathBuf};

use clap::Args;
use eigenshift_api::admin::{ApproveRequest, Deployed, RollbackRequest};
use eigenshift_config::FromText;
use eigenshift_devkit::author::parse_import;
use eigenshift_engine::status::{AvsStatus, BundlesStatus};
use eigenshift_env::Env;
use eigenshift_ledger::command::activation_hash;
use eigenshift_node::plugins::stored_bundle;
use eigenshift_plugin::Import;
use eigenshift_plugin::files::NoRelease;
use eigenshift_release::{Publication, Release, ReleaseError, Shadow, Source, SourceError, Standing};
use eigenshift_service::check::limit_warnings;
use eigenshift_service::config::edit;
use eigenshift_types::{AvsId, B256};
use tokio::task::block_in_place;

use super::PluginError;
use super::artifact::{self, RegistryArgs};
use super::list::status;
use super::members::Members;
use super::preview::{Preview, warn_of_left_behind};
use super::release::{PublisherArgs, ShadowArgs, open_key};
use super::rollout::{self, WaitArgs};
use super::schema::{self, Former};
use super::verdict::Target;
use crate::client::{AvsArgs, NodeClient};
use crate::keys::PasswordArgs;
use crate::provided::ProvidedArgs;
use crate::{CliError, logs};

#[derive(Args, Debug)]
#[command(group = clap::ArgGroup::new("signing").args(["publisher_key"]))]
pub struct DeployArgs {
    #[command(flatten)]
    avs: AvsArgs,
    /// A release: a file, an oci:// reference, or an https URL. With --publisher-key, also a component (.wasm).
    component: Source,
    /// The component's manifest. [default: NAME.avs.toml beside NAME.wasm, or else avs.toml]
    #[arg(long, value_name = "FILE")]
    manifest: Option<PathBuf>,
    /// Sign the version now, with the secret key of a publisher's account: a key file, or 64 hexadecimal digits. A release needs no
    /// key.
    #[arg(long, value_name = "FILE")]
    publisher_key: Option<PathBuf>,
    #[command(flatten)]
    password: PasswordArgs,
    #[command(flatten)]
    shadow: ShadowArgs,
    #[command(flatten)]
    registry: RegistryArgs,
    #[command(flatten)]
    waiting: WaitArgs,
}

#[derive(Args, Debug)]
pub struct RollbackArgs {
    #[command(flatten)]
    avs: AvsArgs,
    /// The digest of the previous version, as `eigenshift plugin list` shows it. [default: the version before the active one]
    #[arg(value_parser = B256::from_text)]
    digest: Option<B256>,
    #[command(flatten)]
    publisher: PublisherArgs,
    #[command(flatten)]
    waiting: WaitArgs,
}

#[derive(Args, Debug)]
pub struct ApproveArgs {
    #[command(flatten)]
    avs: AvsArgs,
    /// The digest of the version. `eigenshift plugin list` shows the digest, and the permissions and limits that the version requests.
    #[arg(value_parser = B256::from_text)]
    digest: B256,
    #[command(flatten)]
    provided: ProvidedArgs,
    /// Add an import to the AVS's `grants`. Repeat it for several.
    #[arg(long, value_name = "IMPORT", value_delimiter = ',', value_parser = parse_import)]
    grant: Vec<Import>,
}

/// A release, and the node to hand it to.
struct Deployment {
    release: Release,
    node: NodeClient,
    avs: AvsId,
    status: AvsStatus,
}

pub(super) async fn deploy(args: &DeployArgs) -> Result<(), CliError> {
    let deployment = match &args.publisher_key {
        Some(key) => Some(sign(args, key).await?),
        None => fetch(args).await?,
    };
    let Some(Deployment { release, node, avs, status }) = deployment else { return Ok(()) };
    let Publication { sequence, shadow, signature } = &release.publication;
    schema::check(&release.bundle, *sequence, async { Vec::from_iter(Former::of_status(&status.bundles)) }).await?;
    let mut path = format!("/v1/avs/{avs}/bundles?sequence={sequence}&signature={signature}");
    if let Some(Shadow { tasks, differences }) = shadow {
        path += &format!("&shadow_tasks={tasks}&shadow_differences={differences}");
    }
    let members = own_node(&node, &avs);
    let mut preview = Preview::of(&release);
    preview.read(&members, &members.ask().await).await;
    for warning in limit_warnings(&release.bundle, node.section(&avs).ok(), Some(&status)) {
        eprintln!("warning: {warning}");
    }
    let deployed: Deployed = node.admin()?.post_bytes(&path, release.bundle.to_bytes()).await?;
    println!("proposed {}", deployed.digest);
    follow(&members, &rollout::target(&release, None)?, preview, &args.waiting).await
}

fn own_node(node: &NodeClient, avs: &AvsId) -> Members {
    let urls = vec![format!("http://{}", node.config.node.http)];
    Members { urls, avs: avs.clone(), service: None, cluster_id: None }
}

/// Shows what a version that was just proposed will do. With `--wait`, follows it until it is active.
async fn follow(members: &Members, target: &Target, mut preview: Preview, waiting: &WaitArgs) -> Result<(), CliError> {
    if waiting.wait {
        return rollout::wait(members, target, preview, waiting.timeout).await;
    }
    let replies = members.ask().await;
    preview.read(members, &replies).await;
    preview.show();
    warn_of_left_behind(&replies, target.digest);
    println!("it becomes active when enough operators have loaded it: `eigenshift plugin list` shows the progress");
    Ok(())
}

fn check_one_key_is_enough(status: &AvsStatus) -> Result<(), PluginError> {
    match status.publishers().threshold {
        0 | 1 => Ok(()),
        needed => Err(PluginError::OneKey { needed }),
    }
}

/// Signs the version for the node's next activation.
async fn sign(args: &DeployArgs, key: &Path) -> Result<Deployment, CliError> {
    let shadow = args.shadow.checked()?;
    let (bundle, _) = artifact::read_bundle(&args.component, args.manifest.as_deref(), &args.registry).await?;
    let (node, avs) = args.avs.connect()?;
    let status = status(&node, &avs).await?;
    check_one_key_is_enough(&status)?;
    let wallet = open_key(key, &args.password, &status.service)?;
    let sequence = status.bundles.activations;
    let release = Release::sign(bundle, status.service.clone(), sequence, shadow, |hash| wallet.sign_hash(hash))?;
    Ok(Deployment { release, node, avs, status })
}

/// Reads a release, and checks that the cluster would accept it. Returns None if its version is active already.
async fn fetch(args: &DeployArgs) -> Result<Option<Deployment>, CliError> {
    let release = match args.registry.pull(&args.component).await {
        Err(SourceError::Release(ReleaseError::NoRelease(NoRelease::Missing))) => {
            return Err(PluginError::Unsigned.into());
        }
        pulled => pulled?.release,
    };
    artifact::check_same_manifest(&release, args.manifest.as_deref())?;
    let (node, avs) = args.avs.connect()?;
    let status = status(&node, &avs).await?;
    let publishers = status.publishers();
    release.verify_threshold(&status.service, &publishers.accounts, publishers.threshold)?;
    let activations = status.bundles.activations;
    match release.standing(activations, status.bundles.active, &status.bundles.former)? {
        Standing::Current => Ok(Some(Deployment { release, node, avs, status })),
        Standing::Future => Err(PluginError::Future { sequence: release.publication.sequence, activations }.into()),
        Standing::Active => {
            println!("{} is active already", release.bundle.digest());
            Ok(None)
        }
    }
}

pub(super) async fn rollback(args: &RollbackArgs) -> Result<(), CliError> {
    let (node, avs) = args.avs.connect()?;
    let status = status(&node, &avs).await?;
    let digest = args.digest.or_else(|| status.bundles.former.last().copied());
    let digest = digest.ok_or(CliError::NoPreviousVersion)?;
    check_one_key_is_enough(&status)?;
    let directory = node.config.node.data_dir.join("avs").join(avs.as_str());
    check_former_structs(&directory, digest, &status.bundles).await?;
    let wallet = open_key(&args.publisher.publisher_key, &args.publisher.password, &status.service)?;
    let sequence = status.bundles.activations;
    let signature = wallet.sign_hash(activation_hash(&status.service, digest, sequence))?;
    let request = RollbackRequest { digest, sequence, signature };
    let members = own_node(&node, &avs);
    let mut preview = Preview::new(digest);
    preview.read(&members, &members.ask().await).await;
    let () = node.admin()?.post(&format!("/v1/avs/{avs}/bundles/rollback"), &request).await?;
    println!("proposed the previous version {digest}");
    follow(&members, &Target::proposed(digest, sequence), preview, &args.waiting).await
}

/// Compares the structs of the version `digest`, which the node stores in its `directory` for the AVS, with the active version's.
async fn check_former_structs(directory: &Path, digest: B256, bundles: &BundlesStatus) -> Result<(), PluginError> {
    let active = Former::of_status(bundles);
    let Some(bundle) = block_in_place(|| stored_bundle(&Env::real(), directory, digest)) else {
        // The node fetches it from the other members, so the rollback can still succeed.
        if active.is_some() {
            logs::warn("this node has no copy of that version: make sure that it has the deployed contract's structs");
        }
        return Ok(());
    };
    schema::check(&bundle, bundles.activations, async { Vec::from_iter(active) }).await
}

pub(super) async fn approve(args: &ApproveArgs) -> Result<(), CliError> {
    let (node, avs) = args.avs.connect()?;
    // Read the token first, so that a user who cannot approve changes nothing.
    let admin = node.admin()?;
    if block_in_place(|| edit::provide(&args.avs.node.config, &avs, &args.provided.inputs(), &args.grant))? {
        println!("updated the configuration of {avs}");
    }
    let digest = args.digest;
    // The node rereads its configuration for each approval.
    let () = admin.post(&format!("/v1/avs/{avs}/bundles/approve"), &ApproveRequest { digest }).await?;
    println!("approved {digest}");
    Ok(())
}
