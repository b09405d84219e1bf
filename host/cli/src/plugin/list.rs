//! `eigenshift plugin list`: the plugin versions of an AVS, as the operator's own node sees them.

use std::collections::BTreeMap;

use eigenshift_engine::logic::versions::Asks;
use eigenshift_engine::status::{AvsStatus, BundlesStatus, ChannelStatus, ProposedStatus, ShadowStatus};
use eigenshift_types::{AvsId, B256};

use super::text::show;
use crate::CliError;
use crate::client::{AvsArgs, NodeClient};

pub(super) async fn status(node: &NodeClient, avs: &AvsId) -> Result<AvsStatus, CliError> {
    node.get(&format!("/v1/avs/{avs}/status")).await
}

pub(super) async fn list(args: &AvsArgs) -> Result<(), CliError> {
    let (node, avs) = args.connect()?;
    let AvsStatus { bundles, settings, .. } = status(&node, &avs).await?;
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
        waiting,
        rolled_back,
        channel,
        allows_rollback,
        ..
    } = bundles;
    let load_status = |digest: &B256| match names.get(digest) {
        Some(name) => format!("{name}, loaded here"),
        None if loaded.contains(digest) => "loaded here".to_owned(),
        None => "not loaded here".to_owned(),
    };
    let print_needs = |digest: &B256| {
        if let Some(why) = waiting.get(digest) {
            show(&format!("          waits on this node: {why}"));
        }
        print_requested_permissions(digest, &asks);
    };
    show(&format!("active    {active}  {}, {activations} activations so far", load_status(&active)));
    if let Some(why) = active_why {
        show(&format!("          active because {why}"));
    }
    let trial = settings.map_or(0, |settings| settings.trial.tasks);
    if allows_rollback == Some(false) {
        show("          it has `rollback = false`, so it stays active even if it fails");
    } else if !former.is_empty() && active_tasks <= trial {
        show(&format!(
            "          on trial: {active_tasks} of {trial} tasks; it is rolled back if it does worse than the version before it"
        ));
    }
    print_needs(&active);
    for (node, why) in no_answers {
        show(&format!("          gives no response on node {node}: {why}"));
    }
    for (node, tasks) in disagreements {
        show(&format!("          responded differently on node {node} than on the others in {tasks} tasks"));
    }
    for bundle in proposed {
        show(&format!("proposed  {}  {}, by node {}", bundle.digest, load_status(&bundle.digest), bundle.by));
        print_progress(&bundle, shadows.get(&bundle.digest));
        print_needs(&bundle.digest);
    }
    for digest in former.iter().rev() {
        let fate = if rolled_back.contains(digest) { ", rolled back" } else { "" };
        show(&format!("former    {digest}  {}{fate}", load_status(digest)));
        print_needs(digest);
    }
    if let Some(channel) = channel {
        print_channel(&channel, activations, active);
    }
    Ok(())
}

/// Prints what a proposed version still needs before it can become active.
fn print_progress(bundle: &ProposedStatus, shadow: Option<&ShadowStatus>) {
    if let Some(shadow) = shadow {
        show(&format!(
            "          shadow run on this node: {} of {} tasks compared, {} responses differ, {} may differ",
            shadow.compared, shadow.tasks, shadow.different, shadow.differences
        ));
        if let Some(example) = &shadow.example {
            show(&format!("          {example}"));
        }
    }
    let ready: Vec<String> = bundle.ready.iter().map(ToString::to_string).collect();
    show(&format!("          ready on nodes {}", if ready.is_empty() { "none".to_owned() } else { ready.join(", ") }));
    show(&format!("          {}", bundle.progress()));
}

/// Prints the permissions that a version requests, if it is waiting for this operator's approval.
fn print_requested_permissions(digest: &B256, asks: &BTreeMap<B256, Asks>) {
    let Some(pending_approval) = asks.get(digest) else { return };
    show(&format!("          does not run here until you approve it: `eigenshift plugin approve {digest}`"));
    show(&format!("          {pending_approval}"));
    show(&format!("          in all, it asks for {}", pending_approval.all.join(", ")));
}

fn print_channel(channel: &ChannelStatus, activations: u64, active: B256) {
    let state = if channel.checked_at_ms.is_none() { "  not checked yet" } else { "" };
    show(&format!("channel   {}{state}", channel.source));
    if let Some(seen) = &channel.seen {
        let state = if seen.digest == active {
            ", which is active"
        } else if seen.sequence > activations {
            ", which is for a later activation"
        } else {
            ""
        };
        show(&format!("          has {} with sequence {}{state}", seen.digest, seen.sequence));
    }
    if let Some(error) = &channel.error {
        show(&format!("          the last check failed: {}: {}", error.code, error.message));
    }
}
