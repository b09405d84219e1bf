//! Abandons (stops following) a leader that a majority of voters cannot reach. In such an asymmetric partition its heartbeats still arrive,
//! so no election starts, but it receives only the requests that are made on its own node.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_consensus::{AskError, Group};
use eigenshift_engine_diagnosis::counters::Counter;
use eigenshift_types::NodeId;

use super::Health;
use crate::context::AvsContext;
use crate::peers::{self, PeerError, messages};

/// Time between two probes of a responsive leader.
const PROBE_INTERVAL: Duration = Duration::from_secs(30);
/// Time until the next probe after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(3);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// The schedule on which this node probes its leader. Times are monotonic.
#[derive(Default)]
struct LeaderProbe {
    /// The leader, and its term.
    leader_and_term: Option<(NodeId, u64)>,
    next: Duration,
    /// The earliest time of the next probe, even if other members suspect the leader. This limit is needed because each poll of the other
    /// voters makes them probe the leader too.
    not_before: Duration,
    /// Consecutive probes without a reply.
    failures: u32,
}

/// Whether a member replies to this node.
pub(crate) async fn reaches(group: &Group, node: NodeId) -> bool {
    let reply = peers::ask_within::<messages::Applied>(group, node, &(), REPLY_TIMEOUT).await;
    !matches!(reply, Err(PeerError::Ask(AskError::Unreachable { .. } | AskError::NoAnswer { .. })))
}

/// Runs as a separate task, because any task that proposes a command would block on the unreachable leader.
pub(crate) async fn run(health: Arc<Health>) {
    health.ctx.catch_up().await;
    let mut reach = LeaderProbe::default();
    loop {
        reach.check(&health).await;
        health.ctx.env.clock.sleep(CHECK_INTERVAL).await;
    }
}

impl LeaderProbe {
    async fn check(&mut self, health: &Health) {
        let ctx = &health.ctx;
        let own = health.ctx.identity.node;
        let was_slow = ctx.ledger.take_was_slow();
        let leadership = *ctx.group.leadership().borrow();
        let Some(leader) = leadership.leader.filter(|leader| *leader != own) else { return };
        let now = ctx.now();
        let leader_and_term = Some((leader, leadership.term));
        if self.leader_and_term != leader_and_term {
            *self = Self { leader_and_term, next: now + PROBE_INTERVAL, ..Self::default() };
        } else if was_slow {
            health.suspect_leader();
        }
        let is_suspect = health.own.lock().leader_is_suspect;
        if now < self.not_before || (now < self.next && !is_suspect) {
            return;
        }
        health.own.lock().leader_is_suspect = false;
        if reaches(&ctx.group, leader).await {
            self.next = now + PROBE_INTERVAL;
            self.failures = 0;
            return;
        }
        // A suspicion counts as a failure, because it comes from a request that got no reply.
        self.failures = self.failures.saturating_add(1 + u32::from(is_suspect));
        self.next = now + RETRY_DELAY;
        if self.failures <= 1 {
            return;
        }
        self.not_before = self.next;
        if majority_agrees(ctx, leader).await {
            ctx.counters().add(Counter::Leader, "left");
            tracing::warn!("this node abandons its leader, node {leader}: a majority of voters cannot reach it");
            // Until another node leads, this node keeps probing, and keeps refusing to follow the unreachable leader.
            ctx.group.stop_following(leader);
        } else {
            self.next = now + PROBE_INTERVAL;
        }
    }
}

/// Whether a majority of voters, including this node, cannot reach the leader. Each polled voter also probes the leader, and then makes its
/// own decision.
async fn majority_agrees(ctx: &AvsContext, leader: NodeId) -> bool {
    let own = ctx.identity.node;
    let voters: BTreeSet<NodeId> = ctx.ledger.read(|state| state.voters.clone());
    let agrees = |voter| async move {
        if [own, leader].contains(&voter) {
            return voter == own;
        }
        let reply = peers::ask_within::<messages::Reaches>(&ctx.group, voter, &leader, REPLY_TIMEOUT * 2).await;
        matches!(reply, Ok(false))
    };
    peers::poll::majority_agrees(voters, agrees).await
}
