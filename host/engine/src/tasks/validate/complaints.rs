//! Proposes complaints: ledger commands that report a fault which this node has detected. The ledger acts when a majority of the voters
//! report the same fault.

use eigenshift_engine_diagnosis::counters::Counter;
use eigenshift_ledger::State;
use eigenshift_ledger::command::{Command, ComplaintKind};
use eigenshift_ledger::state::{Complaints, Phase};
use eigenshift_types::{NodeId, TaskIndex};

use crate::context::AvsContext;

/// Maximum number of retries for a complaint that does not appear in the Raft log.
const MAX_RETRIES: u32 = 20;

/// Proposes a complaint about the current leader or an aggregator.
pub(crate) async fn complain(ctx: &AvsContext, kind: ComplaintKind, task: Option<TaskIndex>, evidence: String) {
    ctx.counters().add(Counter::Complaint, "logged");
    tracing::warn!(?task, "complaint: {evidence}");
    let ledger = ctx.ledger.clone();
    let own = ctx.identity.node;
    let target = task.and_then(|index| ledger.read(|state| pending_complaint_target(state, own, kind, index)));
    let propose_complaint = async move || {
        let complaint =
            Command::Complaint { term: ledger.read(|state| state.term), kind, task, evidence: evidence.clone() };
        if let Err(error) = ledger.propose(&complaint).await {
            tracing::warn!(?task, "complaint not committed: {error}");
        }
    };
    propose_complaint().await;
    // A malicious leader may drop a complaint that would let a question get a new task. Retry, so that the next leader receives the
    // complaint.
    let Some(index) = task.filter(|_| target.is_some()) else { return };
    let ledger = ctx.ledger.clone();
    let clock = ctx.env.clock.clone();
    let interval = ctx.timeouts.suspicion_delay();
    ctx.spawn(async move {
        for _ in 0..MAX_RETRIES {
            clock.sleep(interval).await;
            if ledger.read(|state| pending_complaint_target(state, own, kind, index)) != target {
                return;
            }
            propose_complaint().await;
        }
    });
}

/// The task's current attempt (its `created_at`) and the assignment epoch that a voter's complaint would affect. None if the complaint
/// would have no effect, or is already in the ledger.
fn pending_complaint_target(state: &State, voter: NodeId, kind: ComplaintKind, index: TaskIndex) -> Option<(u64, u64)> {
    let task = state.tasks.get(&index).filter(|_| state.voters.contains(&voter))?;
    let is_own = |known: &Complaints| (known.kind, known.task) == (kind, Some(index)) && known.by.contains_key(&voter);
    let assignment = match kind {
        ComplaintKind::InvalidTask => 0,
        ComplaintKind::Certificate if !task.certificates.is_empty() => task.assignment_epoch,
        ComplaintKind::Receipt if matches!(task.phase, Phase::Closed(_)) => task.assignment_epoch,
        _ => return None,
    };
    (!state.complaints.iter().any(is_own)).then_some((task.created_at, assignment))
}
