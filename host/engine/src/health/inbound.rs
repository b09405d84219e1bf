//! Detects when the leader's messages do not arrive. A node in that state does not learn of new tasks, and so does not sign them, although
//! its outbound calls work. Also reports when they arrive, but the log does not advance.

use std::sync::Arc;
use std::time::Duration;

use eigenshift_consensus::Stall;
use eigenshift_types::NodeId;
use futures::future::join_all;

use super::Health;
use crate::context::AvsContext;
use crate::peers::{self, messages};

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// This many consecutive checks without a message from a leader count as a health issue. An election takes less time.
const MAX_MISSED: u32 = 3;
/// The polled member itself spends up to two seconds probing this node.
const REPLY_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_POLLED_MEMBERS: usize = 5;

/// Why this node has received nothing from a leader for some seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Silence {
    #[error(
        "it receives no log entries and signs nothing, because node {0} cannot reach it: open the port of `raft-url` for all \
         members, or set `outbound-only = true`"
    )]
    Unreachable(NodeId),
    #[error("it receives no log entries and signs nothing: check the connection to the leader")]
    Unexplained,
}

/// Why the log does not advance although this node has a leader. It rests on the leader's word, so the node keeps signing.
pub(super) fn describe_stall(ctx: &AvsContext) -> Option<String> {
    let avs = &ctx.service.avs;
    match ctx.group.stall()? {
        Stall::NoLeader => None,
        Stall::NoCommit => Some(
            "the leader cannot commit, because too few voters store its entries: ask each voter's operator to run `eigenshift doctor`"
                .to_owned(),
        ),
        Stall::Behind => Some(format!(
            "it applies no log entries, although the leader has newer ones: check its disk and its connection to the leader. If its \
             data directory was restored from a copy, rejoin with `eigenshift avs pause {avs}`, `eigenshift avs remove {avs} --force` \
             and `eigenshift avs add {avs}`"
        )),
    }
}

pub(crate) async fn run(health: Arc<Health>, is_outbound_only: bool) {
    let ctx = &health.ctx;
    let mut missed = 0_u32;
    let mut reported = None;
    loop {
        ctx.env.clock.sleep(CHECK_INTERVAL).await;
        let stall = describe_stall(ctx);
        if let Some(why) = stall.as_ref().filter(|_| stall != reported) {
            tracing::warn!("this node is not ready: {why}");
        }
        reported = stall;
        missed = if ctx.group.hears_leader() { 0 } else { missed.saturating_add(1) };
        let silence = if missed < MAX_MISSED {
            None
        } else if is_outbound_only {
            Some(Silence::Unexplained)
        } else {
            Some(find_member_that_cannot_reach_us(ctx).await.map_or(Silence::Unexplained, Silence::Unreachable))
        };
        let before = health.silence.send_replace(silence);
        match silence {
            _ if silence == before => {}
            Some(why) => tracing::warn!("this node is not ready: {why}"),
            None => tracing::info!("this node receives the log again"),
        }
    }
}

/// A member that this node can reach, but that reports that it cannot reach this node.
async fn find_member_that_cannot_reach_us(ctx: &AvsContext) -> Option<NodeId> {
    let own = ctx.identity.node;
    let voters = ctx.ledger.read(|state| state.voters.clone());
    let mut peers = ctx.group.peers().members();
    // A new member knows no voters yet.
    peers.retain(|peer| {
        peer.node != own && !peer.is_outbound_only() && (voters.is_empty() || voters.contains(&peer.node))
    });
    let polled_members: Vec<NodeId> = peers.iter().take(MAX_POLLED_MEMBERS).map(|peer| peer.node).collect();
    let polls = polled_members.into_iter().map(async |node: NodeId| {
        let reaches = peers::ask_within::<messages::Reaches>(&ctx.group, node, &own, REPLY_TIMEOUT).await.ok()?;
        (!reaches).then_some(node)
    });
    join_all(polls).await.into_iter().flatten().next()
}
