//! `eigenshift plugin release`: sign a plugin version, without a node.

mod permissions;

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use eigenshift_chain::Wallet;
use eigenshift_chain::development::{Key, known_keys};
use eigenshift_config::{number_parser, parse_address};
use eigenshift_ledger::apply::bundles::MAX_SHADOW_TASKS;
use eigenshift_plugin::Manifest;
use eigenshift_plugin::conflicts::{Deployment, conflicts};
use eigenshift_release::{Descriptor, Publishers, Release, Shadow, Source};
use eigenshift_service::keys::{self, KeyError};
use eigenshift_service::replies::most_common;
use eigenshift_types::{Address, AvsId, Service};
use tokio::task::block_in_place;

use super::PluginError;
use super::artifact::{self, RELEASE_FILE, RegistryArgs};
use super::members::{Members, Replies, View};
use super::schema::{self, Former};
use crate::keys::PasswordArgs;
use crate::{CliError, join, logs};

/// How many members must report the sequence, if the descriptor lists as many. A single malicious member could otherwise obtain a
/// signature for a future activation while the others are down.
const MIN_CONFIRMATIONS: usize = 2;

#[derive(Args, Debug)]
#[command(group = clap::ArgGroup::new("signing").args(["publisher_key", "unsigned"]).required(true))]
pub struct ReleaseArgs {
    /// What to sign: a project's folder, a component (.wasm), or an earlier release from any source.
    #[arg(default_value = ".")]
    component: Source,
    /// The component's manifest. [default: NAME.avs.toml beside NAME.wasm, or else avs.toml]
    #[arg(long, value_name = "FILE")]
    manifest: Option<PathBuf>,
    /// The AVS's descriptor: a file or an https URL.
    #[arg(long = "for", value_name = "DESCRIPTOR", required_unless_present = "id", conflicts_with_all = ["id", "chain_id", "service_manager"])]
    descriptor: Option<String>,
    /// The AVS's id. Use it instead of --for while there is no descriptor yet.
    #[arg(long, value_name = "ID", requires_all = ["chain_id", "service_manager", "sequence"])]
    id: Option<AvsId>,
    /// The id of the AVS's chain, with --id.
    #[arg(long, value_name = "NUMBER", value_parser = number_parser::<u64>(1, None))]
    chain_id: Option<u64>,
    /// The address of the AVS's service manager, with --id.
    #[arg(long, value_name = "ADDRESS", value_parser = parse_address)]
    service_manager: Option<Address>,
    /// The cluster's number of activations so far; 0 for the first version. With it, the command works offline. [default: ask the
    /// descriptor's members]
    #[arg(long, value_name = "NUMBER", value_parser = number_parser::<u64>(0, None))]
    sequence: Option<u64>,
    /// File with the secret key of a publisher's account: a key file, or 64 hexadecimal digits.
    #[arg(long, value_name = "FILE")]
    publisher_key: Option<PathBuf>,
    #[command(flatten)]
    password: PasswordArgs,
    /// Write the release without signatures, and beside it the EIP-712 data for a hardware wallet or a KMS. `eigenshift plugin sign` adds
    /// the signatures.
    #[arg(long)]
    unsigned: bool,
    #[command(flatten)]
    shadow: ShadowArgs,
    /// The file to write. An earlier release in it is replaced.
    #[arg(long, value_name = "FILE", default_value = RELEASE_FILE)]
    out: PathBuf,
    #[command(flatten)]
    registry: RegistryArgs,
}

#[derive(Args, Debug)]
pub(super) struct PublisherArgs {
    /// File with the secret key of a publisher's account: a key file, or 64 hexadecimal digits.
    #[arg(long, value_name = "FILE")]
    pub publisher_key: PathBuf,
    #[command(flatten)]
    pub password: PasswordArgs,
}

#[derive(Args, Debug)]
pub(super) struct ShadowArgs {
    /// First run the new version alongside the active one for this many tasks, and compare the responses. The new version's responses are
    /// used only for this comparison.
    #[arg(long, value_name = "TASKS", requires = "signing", value_parser = number_parser::<u32>(0, None))]
    shadow: Option<u32>,
    /// Number of --shadow tasks in which the responses may differ. An operator that sees differences in more tasks rejects the new version.
    #[arg(long, value_name = "TASKS", requires = "shadow", default_value_t = 0, value_parser = number_parser::<u32>(0, None))]
    differences: u32,
}

impl ShadowArgs {
    pub(super) fn checked(&self) -> Result<Option<Shadow>, PluginError> {
        let Some(tasks) = self.shadow else { return Ok(None) };
        if !(1..=MAX_SHADOW_TASKS).contains(&tasks) || self.differences > tasks {
            return Err(PluginError::Shadow { max: MAX_SHADOW_TASKS });
        }
        Ok(Some(Shadow { tasks, differences: self.differences }))
    }
}

/// Opens a publisher's key, and warns if everybody has it.
pub(super) fn open_key(path: &Path, password: &PasswordArgs, service: &Service) -> Result<Wallet, KeyError> {
    let wallet = block_in_place(|| keys::account(path, password.source()))?;
    for key in known_keys(service.chain_id, [Key::Publisher(wallet.address())]) {
        logs::warn(&key.to_string());
    }
    Ok(wallet)
}

/// What a release is signed for.
struct Destination {
    service: Service,
    sequence: u64,
    /// Who may sign. None if neither a descriptor nor a member says.
    publishers: Option<Publishers>,
    deployment: Deployment,
    /// The active version's schema, as each member reports it.
    active: Vec<Former>,
    /// The active version's permissions. Empty if no member reports them.
    permitted: Vec<String>,
}

pub(super) async fn release(args: &ReleaseArgs) -> Result<(), CliError> {
    let shadow = args.shadow.checked()?;
    artifact::check_replaceable(&args.out)?;
    let (bundle, manifest) = artifact::read_bundle(&args.component, args.manifest.as_deref(), &args.registry).await?;
    let Destination { service, sequence, publishers, deployment, active, permitted } = destination(args).await?;
    let earlier = Source::File(args.out.clone());
    let former = Former::or_release(active, &earlier, &service, &args.registry);
    schema::check(&bundle, sequence, former).await?;
    artifact::print_terms(&bundle, &service, sequence, shadow);
    print_needs(&manifest, &permitted, &deployment);
    let wallet = args.publisher_key.as_deref().map(|key| open_key(key, &args.password, &service)).transpose()?;
    if let Some(account) = wallet.as_ref().map(Wallet::address) {
        println!("publisher        {account}");
        if publishers.as_ref().is_some_and(|publishers| !publishers.accounts.contains(&account)) {
            logs::warn(&format!("{account} is not among the AVS's publishers: nodes refuse this release until it is"));
        }
    }
    let needs_several = publishers.as_ref().is_some_and(|publishers| publishers.threshold > 1);
    if let Some(wallet) = wallet.as_ref().filter(|_| !needs_several) {
        let release = Release::sign(bundle, service, sequence, shadow, |hash| wallet.sign_hash(hash))?;
        block_in_place(|| artifact::write(&args.out, &release.encode()))?;
        println!("wrote {}; whoever has this file can have it proposed", args.out.display());
        return Ok(());
    }
    let mut release = Release::unsigned(bundle, service, sequence, shadow);
    if let Some(wallet) = wallet {
        let signature = wallet.sign_hash(release.typed_hash())?;
        release.add_signature(&signature)?;
    }
    block_in_place(|| artifact::write(&args.out, &release.encode()))?;
    println!("wrote {}", args.out.display());
    print_next_steps(&release, &args.out, publishers.as_ref())
}

/// Prints what a version asks for, and warns of what the cluster cannot give it. `permitted` are the active version's permissions.
pub(super) fn print_needs(manifest: &Manifest, permitted: &[String], deployment: &Deployment) {
    permissions::print(manifest, permitted);
    for conflict in conflicts(manifest, deployment) {
        logs::warn(&conflict);
    }
}

/// Returns who may sign. The cluster may have changed its publishers since the descriptor was written, so a member's word counts, except
/// that it cannot lower the threshold.
pub(super) fn current_publishers(descriptor: &Descriptor, replies: &Replies) -> Publishers {
    let reported = replies.views.iter().find_map(|(_, view)| view.publishers());
    let publishers = reported.unwrap_or_else(|| Publishers::new(&descriptor.publishers, 1));
    Publishers { threshold: publishers.threshold.max(descriptor.publisher_threshold), ..publishers }
}

/// Says how many signatures a release of format 2 lacks. Unless it has enough, writes its typed data beside it, and says how to sign that.
pub(super) fn print_next_steps(
    release: &Release,
    path: &Path,
    publishers: Option<&Publishers>,
) -> Result<(), CliError> {
    let signers = release.signers()?;
    match publishers {
        Some(publishers) if publishers.check(&signers).is_ok() => {
            println!("it has enough signatures; whoever has this file can have it proposed");
            return Ok(());
        }
        Some(publishers) => {
            let signed = publishers.among(&signers).len();
            let missing = (publishers.threshold as usize).saturating_sub(signed);
            println!("signatures       {signed} of {}, {missing} missing", publishers.threshold);
        }
        None => println!(
            "signatures       {}; with --for DESCRIPTOR, `plugin sign` says how many are missing",
            signers.len()
        ),
    }
    let data = path.with_extension("eip712.json");
    block_in_place(|| artifact::write(&data, format!("{:#}\n", release.typed_data()).as_bytes()))?;
    println!("EIP-712 hash     {}", release.typed_hash());
    println!("wrote {}; a publisher signs it with --ledger, --trezor or --aws:", data.display());
    println!("  cast wallet sign --data --from-file {} --ledger", data.display());
    println!("  eigenshift plugin sign {} --signature SIGNATURE", path.display());
    Ok(())
}

async fn destination(args: &ReleaseArgs) -> Result<Destination, CliError> {
    if let (Some(avs), Some(chain_id), Some(service_manager), Some(sequence)) =
        (&args.id, args.chain_id, args.service_manager, args.sequence)
    {
        warn_about_sequence(sequence, None);
        let service = Service { avs: avs.clone(), chain_id, service_manager };
        return Ok(Destination {
            service,
            sequence,
            publishers: None,
            deployment: Deployment::default(),
            active: Vec::new(),
            permitted: Vec::new(),
        });
    }
    // The parser demands --for unless all of the above are given.
    let descriptor = join::read_descriptor(args.descriptor.as_deref().unwrap_or_default()).await?;
    let members = Members::of(&descriptor);
    let mut replies = members.ask().await;
    let confirmed = confirmed_sequence(&mut replies, members.urls.len());
    let sequence = match args.sequence {
        None => confirmed?,
        Some(sequence) => {
            if let Err(error @ PluginError::OtherCluster { .. }) = &confirmed {
                logs::warn(&error.to_string());
            }
            warn_about_sequence(sequence, confirmed.ok());
            sequence
        }
    };
    let service = descriptor.service();
    let deployment = replies.views.iter().find_map(|(_, view)| cluster_limits(view)).unwrap_or_default();
    let publishers = Some(current_publishers(&descriptor, &replies));
    let reported = replies.views.iter().map(|(_, view)| &view.bundles.permissions).filter(|list| !list.is_empty());
    let reported: Vec<_> = reported.cloned().collect();
    let permitted = most_common(&reported).cloned().unwrap_or_default();
    let active = Former::of_members(&replies);
    Ok(Destination { service, sequence, publishers, deployment, active, permitted })
}

fn cluster_limits(view: &View) -> Option<Deployment> {
    let settings = view.settings.as_ref()?;
    Some(Deployment {
        deadline: view.questions.deadline_ms.map(Duration::from_millis),
        rotates_leadership: settings.rotation.as_ref()?.mode == "leadership",
        ..Deployment::default()
    })
}

/// Returns the number of activations, if enough of the `listed` members report it, and none reports anything else.
pub(super) fn confirmed_sequence(replies: &mut Replies, listed: usize) -> Result<u64, PluginError> {
    if let Some(error) = replies.other_cluster.take() {
        return Err(error);
    }
    let mut numbers = replies.views.iter().map(|(_, view)| view.bundles.activations);
    let agreed = numbers.next().filter(|first| numbers.all(|number| number == *first));
    agreed
        .filter(|_| replies.views.len() >= listed.min(MIN_CONFIRMATIONS))
        .ok_or_else(|| PluginError::SequenceUnknown { replies: replies.summary() })
}

/// Warns about a `--sequence` that is not known to be the current one.
pub(super) fn warn_about_sequence(sequence: u64, activations: Option<u64>) {
    const DANGER: &str = "any member can keep a release for a future activation, and bring this version back with it";
    match activations {
        Some(current) if sequence > current => {
            logs::warn(&format!("sequence {sequence} is in the future, the members report {current}: {DANGER}"));
        }
        Some(current) if sequence < current => {
            logs::warn(&format!(
                "sequence {sequence} is stale, the members report {current}: they refuse this release"
            ));
        }
        None if sequence > 0 => logs::warn(&format!("the members have not confirmed sequence {sequence}: {DANGER}")),
        _ => {}
    }
}
