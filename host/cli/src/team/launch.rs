//! `eigenshift team launch`: from a launch file to a descriptor.

use std::path::{Path, PathBuf};

use clap::Args;
use eigenshift_release::{Client, Publishers, Source};
use eigenshift_service::block_time::BlockTime;
use eigenshift_service::transactions::wait_for_pending;
use eigenshift_team::launch::{self, Launched};
use eigenshift_team::{Delivered, Delivery, LaunchFile, Team, TeamError};
use eigenshift_types::Service;
use tokio::task::block_in_place;

use super::args::{DeliveryArgs, TeamArgs};
use super::input;
use crate::keys::PasswordArgs;
use crate::plugin::{FirstRelease, PluginError, parse_signature};
use crate::{CliError, confirm, logs, say};

#[derive(Args, Debug)]
#[command(group = clap::ArgGroup::new("publishing").args(["release", "publisher_key", "signature", "wait"]).multiple(true))]
pub(crate) struct LaunchArgs {
    #[command(flatten)]
    team: TeamArgs,
    #[command(flatten)]
    delivery: DeliveryArgs,
    /// Run to the end: show the plan, wait until the transactions are mined, release the plugin.wasm beside the launch file with
    /// signatures from standard input, push it, and write the descriptor.
    #[arg(long)]
    wait: bool,
    /// Sign the first release with this key of a publisher. May be repeated. Implies --wait.
    #[arg(long, value_name = "FILE")]
    publisher_key: Vec<PathBuf>,
    /// File with the password of a --publisher-key. Repeat it in the order of the keys. [default: --password-file, unless that is for
    /// another --key; or else the variable EIGENSHIFT_PASSWORD, or a prompt]
    #[arg(long, value_name = "FILE", requires = "publisher_key")]
    publisher_password_file: Vec<PathBuf>,
    /// A publisher's signature over release.eip712.json, as `cast wallet sign --data` prints it. May be repeated. Implies --wait.
    #[arg(long, value_name = "HEX", value_parser = parse_signature)]
    signature: Vec<[u8; 65]>,
    /// Do not ask for confirmation. Only --wait asks.
    #[arg(long)]
    yes: bool,
    /// Write the descriptor for this first release. A file is pushed to the launch file's `channel`. An oci:// reference or an https URL is
    /// pinned where it is.
    #[arg(long, value_name = "SOURCE", conflicts_with_all = ["wait", "publisher_key", "signature"])]
    release: Option<Source>,
    /// File with the registry's credentials, in the format of Docker's config.json. [default: those of `docker login`]
    #[arg(long, value_name = "FILE", requires = "publishing")]
    credentials: Option<PathBuf>,
}

pub(super) async fn run(args: &LaunchArgs) -> Result<(), CliError> {
    let team = args.team.connect().await?;
    let delivery = args.delivery.open()?;
    if args.wait || !args.publisher_key.is_empty() || !args.signature.is_empty() {
        return run_to_release(args, &team, &delivery).await;
    }
    let is_dry_run = matches!(delivery, Delivery::DryRun);
    if launch::run(&team, &delivery).await? == Delivered::HandedOver {
        if !is_dry_run {
            say("# When the transactions are mined, run this command again.");
        }
        return Ok(());
    }
    let launched = launch::launched(&team).await?;
    if let Some(source) = &args.release {
        return publish(args, &team, &launched, source, is_dry_run).await;
    }
    print_next_commands(&team, &launched.service)
}

/// Does whatever is missing until the first release is published. Asks once, after it has shown all of that.
async fn run_to_release(args: &LaunchArgs, team: &Team, delivery: &Delivery) -> Result<(), CliError> {
    let file = &team.file;
    if matches!(delivery, Delivery::Wallet) {
        // Commands of an earlier run may be pending. Their steps must not be printed again with later nonces.
        for chain in [&team.source, &team.chain] {
            wait_for_pending(&team.env, chain, file.owner, say).await.map_err(TeamError::from)?;
        }
    }
    let checked = launch::check(team, delivery).await?;
    launch::show(team, &checked).await?;
    let mut first = None;
    if let Some(service) = checked.service(team)
        && stage(team, &service)? == Stage::Unreleased
    {
        let channel = registry_channel(file)?;
        let publishers = Publishers::new(&file.publishers, file.publisher_threshold());
        first = Some(FirstRelease::show(&team.path, service, publishers).await?);
        say(&format!("channel          {channel}"));
    }
    if matches!(delivery, Delivery::DryRun) {
        say("This was a dry run: nothing was sent.");
        return Ok(());
    }
    // Before the first transaction, so that a wrong key or password costs nothing.
    if let Some(first) = &mut first {
        for (index, key) in args.publisher_key.iter().enumerate() {
            let password = match args.publisher_password_file.get(index) {
                Some(path) => PasswordArgs { password_file: Some(path.clone()) },
                None => args.delivery.password_of(key),
            };
            first.open_key(key, &password)?;
        }
    }
    if first.is_some() || !checked.is_finished() {
        confirm::ask("Launch this AVS?", args.yes)?;
    }
    launch::complete(team, &checked, delivery).await?;
    let launched = launch::launched(team).await?;
    let Some(mut first) = first else { return print_next_commands(team, &launched.service) };
    // The Safe may have executed the batch of an earlier run, which deploys another contract.
    if first.service != launched.service {
        first.service = launched.service.clone();
        say(&format!("service manager  {}", first.service.service_manager));
        confirm::ask("An earlier batch has deployed this contract instead. Release the plugin for it?", args.yes)?;
    }
    collect_signatures(&first, &args.signature).await?;
    publish(args, team, &launched, &Source::File(first.path.clone()), false).await
}

async fn collect_signatures(first: &FirstRelease, given: &[[u8; 65]]) -> Result<(), CliError> {
    first.sign().await?;
    for signature in given {
        first.add(signature).await?;
    }
    while !first.report().await? {
        let line = block_in_place(|| input::line("Or paste a signature here")).ok_or(PluginError::MissingSignatures)?;
        match parse_signature(&line) {
            Ok(signature) => first.add(&signature).await?,
            // Reads the file again, to which `plugin sign` may have added.
            Err(_) if line.is_empty() => {}
            Err(error) => logs::warn(&error.to_string()),
        }
    }
    Ok(())
}

/// How far the AVS is, according to its descriptor.
#[derive(PartialEq, Eq)]
enum Stage {
    Unreleased,
    Released,
    Running,
}

fn stage(team: &Team, service: &Service) -> Result<Stage, TeamError> {
    match launch::replaceable_descriptor(team) {
        Ok(Some(descriptor)) if descriptor.service() == *service => Ok(Stage::Released),
        Ok(_) => Ok(Stage::Unreleased),
        Err(TeamError::ClusterRuns { .. }) => Ok(Stage::Running),
        Err(error) => Err(error),
    }
}

fn print_next_commands(team: &Team, service: &Service) -> Result<(), CliError> {
    let path = launch::descriptor_path(team);
    match stage(team, service)? {
        Stage::Unreleased => print_release_commands(team, service),
        Stage::Released => print_join_commands(team, &path),
        Stage::Running => say(&format!("The launch is finished: see {}.", path.display())),
    }
    Ok(())
}

/// Returns the channel, if a release can be pushed to it.
fn registry_channel(file: &LaunchFile) -> Result<&Source, TeamError> {
    file.channel.as_ref().filter(|channel| matches!(channel, Source::Registry(_))).ok_or(TeamError::NoChannel)
}

/// Checks the release, makes it available to operators, and writes the descriptor.
async fn publish(
    args: &LaunchArgs,
    team: &Team,
    launched: &Launched,
    source: &Source,
    is_dry_run: bool,
) -> Result<(), CliError> {
    let file = &team.file;
    // Before the upload, because it moves a tag that nodes follow.
    launch::replaceable_descriptor(team)?;
    let upload = source.is_file().then(|| registry_channel(file)).transpose()?;
    let client = |source: &Source| Client::for_command(&team.env, source, args.credentials.clone());
    let pulled = client(source)?.pull(source).await?;
    let release = &pulled.release;
    block_in_place(|| release.verify_threshold(&launched.service, &file.publishers, file.publisher_threshold()))?;
    if release.publication.sequence != 0 {
        logs::warn("the release's sequence is not 0: any member can keep it, and bring this version back later");
    }
    if let Some(time) = BlockTime::read(&team.chain).await {
        for warning in time.manifest_warnings(&team.chain, launched.service.service_manager, &release.bundle).await {
            logs::warn(&warning);
        }
    }
    if is_dry_run {
        say("The release is valid. This was a dry run: nothing was pushed or written.");
        return Ok(());
    }
    let pinned = match upload {
        Some(channel) => client(channel)?.push(release, channel).await?,
        None => pulled.pinned.clone(),
    };
    let path = launched.write_descriptor(team, &pinned)?;
    say(&format!("wrote {}, which pins {pinned}", path.display()));
    print_join_commands(team, &path);
    Ok(())
}

/// Returns the flags for the endpoints. The real URLs may hold access keys.
pub(super) fn endpoints(file: &LaunchFile) -> &'static str {
    if file.source_chain_id() == file.chain_id { "--rpc URL" } else { "--rpc URL --source-rpc URL" }
}

fn print_release_commands(team: &Team, Service { avs, chain_id, service_manager }: &Service) {
    let threshold = team.file.publisher_threshold();
    let signing = if threshold > 1 { "--unsigned" } else { "--publisher-key FILE" };
    say("The contracts are ready. In the plugin's folder, release its first version:");
    say(&format!(
        "  eigenshift plugin release --id {avs} --chain-id {chain_id} --service-manager {service_manager} --sequence 0 {signing}"
    ));
    if threshold > 1 {
        say(&format!("Have {threshold} publishers sign it:"));
        say("  eigenshift plugin sign release.wasm --publisher-key FILE");
    }
    say("Then publish it, and write the descriptor:");
    say(&format!("  eigenshift team launch {} {} --release release.wasm", team.path.display(), endpoints(&team.file)));
}

fn print_join_commands(team: &Team, descriptor: &Path) {
    let name = descriptor.file_name().unwrap_or_default().display();
    let allocate = if team.file.eigenlayer.is_some() { " --allocate PERCENT" } else { "" };
    let endpoints = endpoints(&team.file);
    say(&format!("Give {} to the operators. The first one bootstraps the cluster:", descriptor.display()));
    say(&format!("  eigenshift avs join {name} --bootstrap {endpoints} --operator ADDRESS{allocate} --host HOST"));
    say("When its node runs, publish the descriptor for the others. --member is that node's public URL:");
    say(&format!("  eigenshift team sync {} {endpoints} --member URL (--safe FILE | --key FILE)", team.path.display()));
}
