//! Transfers leadership to a voter that can reach operators with enough stake for a certificate, if this leader cannot.

use std::sync::Arc;
use std::time::Duration;

use eigenshift_engine_reads::operator_sets::missing_stake;
use eigenshift_types::{Address, NodeId};
use futures::future::join_all;

use crate::context::AvsContext;
use crate::peers::{self, messages};

/// Timeout for a voter's reply. The voter itself spends up to two seconds probing the member that it is asked about.
const POLL_TIMEOUT: Duration = Duration::from_secs(4);
/// Maximum number of members that a voter is asked to probe. The members with the most stake are chosen.
const MAX_PROBED_MEMBERS: usize = 16;

pub(crate) async fn run(ctx: Arc<AvsContext>) {
    while ctx.wait_to_lead().await.is_some() {
        ctx.env.clock.sleep(ctx.timeouts.down_after * 3).await;
        if ctx.leads()
            && let Some(voter) = find_voter_reaching_enough_stake(&ctx).await
        {
            tracing::warn!("this leader reaches too little stake, and transfers leadership to node {voter}");
            if let Err(error) = ctx.group.transfer_leadership(voter).await {
                tracing::debug!("leadership transfer failed: {error}");
            }
        }
    }
}

/// A healthy voter that reports that it can reach the members that this leader cannot reach, and whose stake is needed to meet the
/// thresholds.
async fn find_voter_reaching_enough_stake(ctx: &AvsContext) -> Option<NodeId> {
    let reached = ctx.reachable_operators();
    let (set, quorums, mut missing, voters) = ctx.ledger.read(|state| {
        let set = state.sets.get(&state.latest_set?)?;
        let quorums = &state.settings.as_ref()?.quorums;
        missing_stake(set, quorums, reached.iter().copied())?;
        let members = state.members.iter().map(|(node, member)| (*node, member.operator()));
        let missing: Vec<(NodeId, Address)> = members.filter(|(_, operator)| !reached.contains(operator)).collect();
        let voters =
            state.voters.iter().copied().filter(|voter| *voter != ctx.identity.node && state.is_healthy(*voter));
        Some((set.clone(), quorums.clone(), missing, voters.collect::<Vec<_>>()))
    })?;
    let records = set.address_index();
    missing.sort_by_key(|(_, operator)| std::cmp::Reverse(records.get(operator).map(|record| record.stakes.clone())));
    missing.truncate(MAX_PROBED_MEMBERS);
    for voter in voters {
        let polls = missing.iter().map(async |(node, operator)| {
            let reaches = peers::ask_within::<messages::Reaches>(&ctx.group, voter, node, POLL_TIMEOUT).await.ok()?;
            reaches.then_some(*operator)
        });
        let also_reached = join_all(polls).await.into_iter().flatten();
        if missing_stake(&set, &quorums, reached.iter().copied().chain(also_reached)).is_none() {
            return Some(voter);
        }
    }
    None
}
