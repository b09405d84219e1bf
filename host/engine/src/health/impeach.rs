//! Acts on this node's [accusations](super::accusations), its local records of misbehaving leaders. The node asks an accused leader to
//! transfer leadership. If the leader does not, and a majority of voters agrees, the node abandons (stops following) that leader.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_engine_diagnosis::counters::Counter;
use eigenshift_ledger::command::ComplaintKind;
use eigenshift_ledger::state::Complaints;
use eigenshift_ledger::{Command, State};
use eigenshift_types::NodeId;

use super::Health;
use super::rules::{Evidence, Judgment};
use super::standstill::Standstill;
use crate::peers::charges::{FORGERY_FINE, RESULTS};
use crate::peers::{self, PeerError, messages, poll};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Time between two complaints to an accused leader, and between two polls of the voters.
const REPEAT_INTERVAL: Duration = Duration::from_secs(4);

pub(crate) async fn run(health: Arc<Health>) {
    let ctx = &health.ctx;
    ctx.catch_up().await;
    // These are from the replayed log.
    ctx.ledger.take_forgeries();
    let mut standstill = Standstill::default();
    // The leader and the term of the last complaint, and when that complaint is to be repeated.
    let mut next_complaint = (None, Duration::ZERO);
    loop {
        let term = ctx.group.leadership().borrow().term;
        let leader = ctx.group.recent_leader();
        fine_forgers(&health, leader);
        let voters = ctx.ledger.read(|state| state.voters.clone());
        health.accusations.lock().record_leader(leader, voters.len(), ctx.now());
        standstill.check(&health);
        let leader_and_term = Some((leader, term));
        if let Some(leader) = leader.filter(|_| voters.contains(&ctx.identity.node))
            && (next_complaint.0 != leader_and_term || ctx.now() >= next_complaint.1)
            && let Some(why) = health.reason_against(leader)
        {
            next_complaint = (leader_and_term, ctx.now() + REPEAT_INTERVAL);
            complain(&health, leader, why.clone());
            if health.may_abandon(leader) && majority_agrees(&health, &voters, leader).await {
                ctx.counters().add(Counter::Leader, "left");
                tracing::warn!(
                    "this node abandons its leader, node {leader}, and suspends it for a few minutes: {why}"
                );
                health.accusations.lock().suspend(leader, ctx.now());
            }
        }
        let shunned = health.accusations.lock().shunned(ctx.now());
        shunned.into_iter().for_each(|node| ctx.group.stop_following(node));
        ctx.env.clock.sleep(CHECK_INTERVAL).await;
    }
}

/// Fines the authors of invalid certificates and operator sets. A leader's own commands pass no gate, so this node leaves it instead.
fn fine_forgers(health: &Health, leader: Option<NodeId>) {
    let ctx = &health.ctx;
    for (author, count) in ctx.ledger.take_forgeries() {
        ctx.group.fine(author, RESULTS.account, FORGERY_FINE * count);
        if Some(author) == leader && health.report(Evidence::Forgeries(author, count)) != Judgment::Dismiss {
            ctx.group.stop_following(author);
        }
    }
}

/// Requests a new leader, unless the ledger already has this node's complaint. An honest leader transfers leadership when a majority
/// complains.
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
            tracing::debug!("the request for another leader is not committed yet: {error}");
        }
    });
}

/// Whether a majority of voters, including this node, is ready to abandon the leader. The voters are asked directly, because the leader
/// controls what enters the ledger.
async fn majority_agrees(health: &Health, voters: &BTreeSet<NodeId>, leader: NodeId) -> bool {
    let ctx = &health.ctx;
    let opposes = |voter| async move {
        if [ctx.identity.node, leader].contains(&voter) {
            return voter != leader;
        }
        match peers::ask::<messages::Opposes>(&ctx.group, voter, &leader).await {
            Ok(opposes) => opposes,
            Err(PeerError::InvalidReply(_)) => false,
            // A voter with a new URL is unreachable until the leader replicates the change, but its own requests still arrive.
            Err(PeerError::Ask(_)) => health.accusations.lock().has_opposed(voter, leader),
        }
    };
    poll::majority_agrees(voters.clone(), opposes).await
}
