//! Leaves a leader that most voters cannot reach. Its heartbeats still arrive, so nobody would miss it. But it gets no requests,
//! unless somebody makes them on its own node.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_consensus::{AskError, Group};
use eigenshift_types::NodeId;
use futures::future::join_all;

use super::Health;
use crate::context::AvsContext;
use crate::rpc::requests;

/// Time between two questions to a leader that answers.
const EVERY: Duration = Duration::from_secs(30);
/// Time until the next question to one that does not.
const AGAIN: Duration = Duration::from_secs(3);
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// How long the leader may take to answer.
const ANSWER: Duration = Duration::from_secs(2);

/// When this node asks its leader (monotonic).
#[derive(Default)]
struct Reach {
    /// The leader, and its term.
    of: Option<(NodeId, u64)>,
    next: Duration,
    /// It does not ask before this moment, even if others suspect the leader. Each question to the others makes them ask, too.
    earliest: Duration,
    /// How often in a row there was no answer.
    failures: u32,
}

/// Whether a member answers this node.
pub(crate) async fn reaches(group: &Group, node: NodeId) -> bool {
    let asked = group.ask(node, requests::APPLIED, bytes::Bytes::new(), ANSWER).await;
    !matches!(asked, Err(AskError::Unreachable { .. } | AskError::NoAnswer { .. }))
}

/// This has a task of its own: whatever proposes a command waits for the very leader that is in question.
pub(crate) async fn run(health: Arc<Health>) {
    health.ctx.catch_up().await;
    let mut reach = Reach::default();
    loop {
        reach.look(&health).await;
        health.ctx.env.clock.sleep(LOOK_INTERVAL).await;
    }
}

impl Reach {
    async fn look(&mut self, health: &Health) {
        let ctx = &health.ctx;
        let own = health.ctx.identity.node;
        let was_slow = ctx.ledger.take_was_slow();
        let leadership = *ctx.group.leadership().borrow();
        let Some(leader) = leadership.leader.filter(|leader| *leader != own) else { return };
        let now = ctx.now();
        let of = Some((leader, leadership.term));
        if self.of != of {
            *self = Self { of, next: now + EVERY, ..Self::default() };
        } else if was_slow {
            health.suspect_leader();
        }
        let is_suspect = health.own.lock().leader_is_suspect;
        if now < self.earliest || (now < self.next && !is_suspect) {
            return;
        }
        health.own.lock().leader_is_suspect = false;
        if reaches(&ctx.group, leader).await {
            (self.next, self.failures) = (now + EVERY, 0);
            return;
        }
        // A suspicion counts as a failure: it comes from a request that had no answer.
        self.failures = self.failures.saturating_add(1 + u32::from(is_suspect));
        self.next = now + AGAIN;
        if self.failures <= 1 {
            return;
        }
        self.earliest = self.next;
        if most_agree(ctx, leader).await {
            ctx.counters.count("leader", "left");
            tracing::warn!("this node leaves its leader, node {leader}: most voters cannot reach it");
            // Until another one leads, this node looks again, and stays away from a leader that nobody reaches.
            ctx.group.stop_following(leader);
        } else {
            self.next = now + EVERY;
        }
    }
}

/// Whether more than half of the voters cannot reach the leader, this node included. Each voter that is asked tries the leader, too, and
/// then makes its own decision.
async fn most_agree(ctx: &AvsContext, leader: NodeId) -> bool {
    let own = ctx.identity.node;
    let voters: BTreeSet<NodeId> = ctx.ledger.read(|state| state.voters.clone());
    let Ok(question) = serde_json::to_vec(&leader) else { return false };
    let question = bytes::Bytes::from(question);
    let asking = voters.iter().filter(|voter| ![own, leader].contains(*voter)).map(async |voter| {
        let answer = ctx.group.ask(*voter, requests::REACHES, question.clone(), ANSWER * 2).await;
        answer.is_ok_and(|answer| answer.as_ref() == b"false")
    });
    let agree =
        join_all(asking).await.into_iter().filter(|agrees| *agrees).count() + usize::from(voters.contains(&own));
    agree * 2 > voters.len()
}
