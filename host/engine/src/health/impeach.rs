//! Acts on this node's [accusations](super::accusations): asks the leader to hand over, and leaves it together with most voters if it
//! does not.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_ledger::command::ComplaintKind;
use eigenshift_ledger::state::Complaints;
use eigenshift_ledger::{Command, State};
use eigenshift_types::NodeId;
use futures::future::join_all;

use super::standstill::Standstill;
use super::{ANSWER, Health};
use crate::rpc::requests;

const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// Time between two complaints to an accused leader, and between two polls of the voters.
const REPEAT_INTERVAL: Duration = Duration::from_secs(4);

pub(crate) async fn run(health: Arc<Health>) {
    let ctx = &health.ctx;
    ctx.catch_up().await;
    let mut standstill = Standstill::default();
    // The leader and the term of the last complaint, and when it is repeated.
    let mut repeat = (None, Duration::ZERO);
    loop {
        let leadership = *ctx.group.leadership().borrow();
        let voters = ctx.ledger.read(|state| state.voters.clone());
        health.accusations.lock().see(leadership.leader, voters.len(), ctx.now());
        standstill.look(&health);
        let turn = Some((leadership.leader, leadership.term));
        if let Some(leader) = leadership.leader.filter(|_| voters.contains(&ctx.identity.node))
            && (repeat.0 != turn || ctx.now() >= repeat.1)
            && let Some(why) = health.reason_against(leader)
        {
            repeat = (turn, ctx.now() + REPEAT_INTERVAL);
            complain(&health, leader, why.clone());
            if health.may_leave(leader) && most_agree(&health, &voters, leader).await {
                ctx.counters.count("leader", "left");
                tracing::warn!("this node leaves its leader, node {leader}, and suspends it for some minutes: {why}");
                health.accusations.lock().suspend(leader, ctx.now());
            }
        }
        let shunned = health.accusations.lock().shunned(ctx.now());
        shunned.into_iter().for_each(|node| ctx.group.stop_following(node));
        ctx.env.clock.sleep(LOOK_INTERVAL).await;
    }
}

/// Asks for another leader, unless the ledger has this node's request. An honest leader hands over when most voters have asked.
fn complain(health: &Health, leader: NodeId, evidence: String) {
    let ctx = &health.ctx;
    let kind = ComplaintKind::Withholding;
    let term = ctx.ledger.read(|state: &State| {
        let is_own = |known: &Complaints| {
            (known.term, known.kind, known.task) == (state.term, kind, None)
                && known.by.contains_key(&ctx.identity.node)
        };
        (state.leader == leader && !state.complaints.iter().any(is_own)).then_some(state.term)
    });
    let Some(term) = term else { return };
    let ledger = ctx.ledger.clone();
    ctx.spawn(async move {
        if let Err(error) = ledger.propose(&Command::Complaint { term, kind, task: None, evidence }).await {
            tracing::debug!("the request for another leader is not logged yet: {error}");
        }
    });
}

/// Whether more than half of the voters are ready to leave the leader, this node included. The ledger cannot say: the leader writes it.
async fn most_agree(health: &Health, voters: &BTreeSet<NodeId>, leader: NodeId) -> bool {
    let ctx = &health.ctx;
    let others = voters.iter().filter(|voter| ![ctx.identity.node, leader].contains(*voter));
    let question = requests::json(&leader).unwrap_or_default();
    let asking = others.map(async |voter| {
        match ctx.group.ask(*voter, requests::OPPOSES, question.clone(), ANSWER).await {
            Ok(answer) => serde_json::from_slice(&answer).unwrap_or_default(),
            // A voter with a new URL is out of reach until the leader passes that on, but its own questions arrive.
            Err(_) => health.accusations.lock().has_opposed(*voter, leader),
        }
    });
    (join_all(asking).await.into_iter().filter(|opposes| *opposes).count() + 1) * 2 > voters.len()
}
