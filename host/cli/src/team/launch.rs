//! `eigenshift team launch`: from a launch file to a descriptor.

use std::path::{Path, PathBuf};

use clap::Args;
use eigenshift_release::{Client, Source};
use eigenshift_service::block_time::BlockTime;
use eigenshift_team::launch::{self, Launched};
use eigenshift_team::{Delivered, Delivery, Team, TeamError};
use eigenshift_types::Service;
use tokio::task::block_in_place;

use super::args::{DeliveryArgs, TeamArgs};
use crate::{CliError, logs, say};

#[derive(Args, Debug)]
pub(crate) struct LaunchArgs {
    #[command(flatten)]
    team: TeamArgs,
    #[command(flatten)]
    delivery: DeliveryArgs,
    /// Write the descriptor for this first release. A file is pushed to the launch file's `channel`. An oci:// reference or an https URL is
    /// pinned where it is.
    #[arg(long, value_name = "SOURCE")]
    release: Option<Source>,
    /// File with the registry's credentials, in the format of Docker's config.json. [default: those of `docker login`]
    #[arg(long, value_name = "FILE", requires = "release")]
    credentials: Option<PathBuf>,
}

pub(super) async fn run(args: &LaunchArgs) -> Result<(), CliError> {
    let team = args.team.connect().await?;
    let delivery = args.delivery.open()?;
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
    match launch::replaceable_descriptor(&team) {
        Ok(Some(descriptor)) if descriptor.service() == launched.service => {
            print_join_commands(&team, &launch::descriptor_path(&team));
        }
        Ok(_) => print_release_commands(&team, &launched.service),
        Err(TeamError::ClusterRuns { path }) => say(&format!("The launch is finished: see {}.", path.display())),
        Err(error) => return Err(error.into()),
    }
    Ok(())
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
    let upload = match &file.channel {
        _ if !source.is_file() => None,
        Some(channel @ Source::Registry(_)) => Some(channel),
        _ => return Err(TeamError::NoChannel.into()),
    };
    let client = |source: &Source| Client::for_command(&team.env, source, args.credentials.clone());
    let pulled = client(source)?.pull(source).await?;
    let release = &pulled.release;
    block_in_place(|| release.verify_threshold(&launched.service, &file.publishers, file.publisher_threshold))?;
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
fn endpoints(team: &Team) -> &'static str {
    if team.file.source_chain_id() == team.file.chain_id { "--rpc URL" } else { "--rpc URL --source-rpc URL" }
}

fn print_release_commands(team: &Team, Service { avs, chain_id, service_manager }: &Service) {
    let threshold = team.file.publisher_threshold;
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
    say(&format!("  eigenshift team launch {} {} --release release.wasm", team.path.display(), endpoints(team)));
}

fn print_join_commands(team: &Team, descriptor: &Path) {
    let name = descriptor.file_name().unwrap_or_default().display();
    let allocate = if team.file.eigenlayer.is_some() { " --allocate PERCENT" } else { "" };
    let flags = format!("{} --operator ADDRESS{allocate} --raft-url URL --http-url URL", endpoints(team));
    say(&format!("Give {} to the operators. The first one bootstraps the cluster:", descriptor.display()));
    say(&format!("  eigenshift avs join {name} --bootstrap {flags}"));
    say("The others name the first one's --http-url as a member:");
    say(&format!("  eigenshift avs join {name} --member URL {flags}"));
}
