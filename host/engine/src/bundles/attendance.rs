//! Finds out which members are down, for a voter that is asked to activate a bundle without them.
//!
//! Followers hear only from the leader, and a malicious leader can mark anybody as down. So the voter probes the members itself. It can call
//! all of them: learners listen, and outbound-only members keep a connection open to each voter.

use std::collections::BTreeSet;
use std::time::Duration;

use eigenshift_ledger::apply::bundles as rules;
use eigenshift_types::{B256, CollectTree, NodeId, OperatorSet};
use futures::future::join_all;

use crate::context::AvsContext;
use crate::health::reaches;

/// Time between the two probes that a member must miss, so that a lost connection can be restored. The leader waits ten seconds for an
/// approval, and a probe takes up to two.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// Returns the members that do not reply to this node. Returns none of them if they cannot decide whether the bundle is activated.
pub(super) async fn down_members(ctx: &AvsContext, digest: B256, set: &OperatorSet) -> BTreeSet<NodeId> {
    let (members, unready, is_decisive) = ctx.ledger.read(|state| {
        let members: BTreeSet<NodeId> = state.members.keys().copied().collect_tree();
        let unready =
            state.bundle_reports.get(&digest).map_or_else(|| members.clone(), |reports| &members - &reports.ready);
        let is_decisive = state.proposals.contains_key(&digest)
            && !rules::is_ready(state, digest, set)
            && rules::is_ready_without(state, digest, set, &unready);
        (members, unready, is_decisive)
    });
    if !is_decisive {
        return BTreeSet::new();
    }
    let silent = silent_members(ctx, members).await;
    if !unready.is_subset(&silent) {
        return BTreeSet::new();
    }
    ctx.env.clock.sleep(PROBE_INTERVAL).await;
    silent_members(ctx, silent).await
}

async fn silent_members(ctx: &AvsContext, mut members: BTreeSet<NodeId>) -> BTreeSet<NodeId> {
    members.remove(&ctx.identity.node);
    let probes = members.into_iter().map(async |node: NodeId| (!reaches(&ctx.group, node).await).then_some(node));
    join_all(probes).await.into_iter().flatten().collect_tree()
}
