//! `eigenshift plugin rollout`, and `--wait`: watch a version become active, through the members' public listeners.

use std::time::Duration;

use clap::Args;
use eigenshift_config::{FromText, ValueError, listener_url};
use eigenshift_env::Env;
use eigenshift_ledger::apply::bundles::MAX_PROPOSALS;
use eigenshift_release::{Release, ReleaseError, Source};
use eigenshift_types::{AvsId, Service};

use super::PluginError;
use super::artifact::RegistryArgs;
use super::members::{Members, Replies, View};
use super::preview::{Preview, warn_of_left_behind};
use super::text::excerpt;
use super::verdict::{self, Target, Verdict};
use crate::{CliError, join};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Args, Debug)]
pub struct RolloutArgs {
    /// The release to watch: a file, an oci:// reference, or an https URL. [default: the proposed versions]
    release: Option<Source>,
    /// The AVS's descriptor, a file or an https URL. The command asks the members that it lists.
    #[arg(long = "for", value_name = "DESCRIPTOR", required_unless_present = "member", conflicts_with_all = ["member", "id"])]
    descriptor: Option<String>,
    /// A member's public listener, instead of --for. Repeat it to ask several.
    #[arg(long, value_name = "URL", requires = "id", value_parser = member_url)]
    member: Vec<String>,
    /// The AVS's id, with --member.
    #[arg(long, value_name = "ID")]
    id: Option<AvsId>,
    #[command(flatten)]
    waiting: WaitArgs,
    #[command(flatten)]
    registry: RegistryArgs,
}

#[derive(Args, Debug)]
pub(super) struct WaitArgs {
    /// Wait until the version is active. Fail if it can no longer become active, or at the timeout, and say who is missing and why.
    #[arg(long)]
    pub wait: bool,
    /// How long --wait waits.
    #[arg(long, value_name = "DURATION", requires = "wait", default_value = "10m", value_parser = Duration::from_text)]
    pub timeout: Duration,
}

fn member_url(text: &str) -> Result<String, ValueError> {
    listener_url(text, &["http"])
}

/// Returns the activation that a release permits. Refuses a release for another AVS than `expected`, and an unsigned one.
pub(super) fn target(release: &Release, expected: Option<&Service>) -> Result<Target, ReleaseError> {
    let signers = release.signers()?;
    // Only the cluster knows its current publishers.
    release.verify(expected.unwrap_or(&release.service), &signers)?;
    Ok(Target { digest: release.bundle.digest(), sequence: release.publication.sequence, signers })
}

pub(super) async fn rollout(args: &RolloutArgs) -> Result<(), CliError> {
    let mut members = match &args.id {
        Some(avs) => Members { urls: args.member.clone(), avs: avs.clone(), service: None, cluster_id: None },
        // The parser demands --for unless --member and --id are given.
        None => Members::of(&join::read_descriptor(args.descriptor.as_deref().unwrap_or_default()).await?),
    };
    let Some(source) = &args.release else { return watch_proposals(&members, &args.waiting).await };
    let release = args.registry.pull(source).await?.release;
    let target = target(&release, members.service.as_ref())?;
    let mut preview = Preview::of(&release);
    members.service = Some(release.service);
    if args.waiting.wait {
        return wait(&members, &target, preview, args.waiting.timeout).await;
    }
    let replies = ask(&members).await?;
    if replies.views.is_empty() {
        return Err(PluginError::NoMember { replies: replies.summary() }.into());
    }
    preview.read(&members, &replies).await;
    if let Some(why) = assess(&target, &replies, &mut preview)? {
        println!("waiting   {}  {why}", target.digest);
    }
    Ok(())
}

/// Shows the active and the proposed versions. With `--wait`, waits for the only proposed one.
async fn watch_proposals(members: &Members, waiting: &WaitArgs) -> Result<(), CliError> {
    let replies = ask(members).await?;
    let Some((url, view)) = replies.median(|view| view.bundles.activations) else {
        return Err(PluginError::NoMember { replies: replies.summary() }.into());
    };
    let bundles = &view.bundles;
    if waiting.wait {
        let [proposal] = bundles.proposed.as_slice() else {
            return Err(PluginError::NoTarget { proposed: bundles.proposed.len() }.into());
        };
        let target = Target::proposed(proposal.digest, bundles.activations);
        return wait(members, &target, Preview::new(target.digest), waiting.timeout).await;
    }
    println!("member    {}", excerpt(url));
    println!("active    {}  {} activations so far", bundles.active, bundles.activations);
    for proposal in bundles.proposed.iter().take(MAX_PROPOSALS) {
        println!("proposed  {}  {}", proposal.digest, excerpt(&proposal.progress()));
    }
    Ok(())
}

/// Waits until the target is active. Prints what it waits for whenever that changes.
pub(super) async fn wait(
    members: &Members,
    target: &Target,
    mut preview: Preview,
    timeout: Duration,
) -> Result<(), CliError> {
    let clock = Env::real().clock;
    let deadline = clock.monotonic().saturating_add(timeout);
    let mut shown = String::new();
    loop {
        let replies = ask(members).await?;
        preview.read(members, &replies).await;
        let Some(why) = assess(target, &replies, &mut preview)? else { return Ok(()) };
        let remaining = deadline.saturating_sub(clock.monotonic());
        if remaining.is_zero() {
            return Err(PluginError::Timeout { digest: target.digest, timeout, why }.into());
        }
        if why != shown {
            println!("waiting   {}  {why}", target.digest);
            shown = why;
        }
        clock.sleep(POLL_INTERVAL.min(remaining)).await;
    }
}

/// Asks the members. Fails if waiting cannot help: none is listed, or all of them serve another cluster.
async fn ask(members: &Members) -> Result<Replies, PluginError> {
    let mut replies = members.ask().await;
    if !replies.views.is_empty() {
        return Ok(replies);
    }
    match (replies.other_cluster.take(), replies.failures.is_empty()) {
        (Some(error), true) => return Err(error),
        (None, true) => return Err(PluginError::NoMember { replies: replies.summary() }),
        (Some(error), false) => replies.failures.push(error.to_string()),
        (None, false) => {}
    }
    Ok(replies)
}

/// Returns what the target waits for. If it is active, prints that and returns None. Fails if it can no longer become active.
fn assess(target: &Target, replies: &Replies, preview: &mut Preview) -> Result<Option<String>, ReleaseError> {
    let views: Vec<&View> = replies.views.iter().map(|(_, view)| view).collect();
    let sequence = target.sequence;
    let verdict = verdict::decide(target, &views);
    if matches!(verdict, Verdict::Active | Verdict::Pending) {
        preview.show();
    }
    match verdict {
        Verdict::Active => {
            println!("active    {}", target.digest);
            if views.iter().any(|view| view.bundles.allows_rollback == Some(true) && !view.bundles.former.is_empty()) {
                println!("          if it fails its trial, it is rolled back, and `eigenshift task questions` says so");
            }
            warn_of_left_behind(replies, target.digest);
            Ok(None)
        }
        Verdict::Stale { activations } => Err(ReleaseError::Stale { sequence, activations }),
        Verdict::RolledBack { activations } => Err(ReleaseError::RolledBack { sequence, activations }),
        Verdict::Pending => Ok(Some(verdict::obstacle(target, &views).unwrap_or_else(|| {
            let state = if views.is_empty() { "no member replied" } else { "the members disagree" };
            format!("{state} ({})", replies.summary())
        }))),
    }
}
