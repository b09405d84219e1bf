//! Decides an aggregator's next step in submitting a task's result. The functions here do no I/O. If [`next`] needs data, it returns a
//! query. The caller runs the query, and calls [`next`] again with the result.

use std::time::Duration;

use eigenshift_engine_outbox::{PendingTx, ReplacedTx, TxStatus};
use eigenshift_ledger::command::Intent;
use eigenshift_ledger::settings::Expiry;
use eigenshift_ledger::state::MAX_INTENTS;
use eigenshift_ledger::{Phase, Task, TriggerId};
use eigenshift_types::{B256, BlockRef, Certificate, Outcome};

use crate::tasks::submit::batch::Batched;

/// The aggregator fails a task after this many reverted transactions.
const MAX_REVERTS: usize = 3;
/// For this many grace periods, a node competes with only one pooled transaction of another operator at a time. When fees fall, all
/// pooled transactions are mined at once, and each competing one is wasted.
const CONTESTED_GRACES: u64 = 4;

/// Ethereum's, which is the longest among the supported chains.
const MAX_BLOCK_TIME: Duration = Duration::from_secs(12);

/// What the aggregator knows without any I/O.
pub(crate) struct LocalView {
    /// Whether the task's logic submits results. None while it is not loaded.
    pub submits: Option<bool>,
    pub head: BlockRef,
    /// Time since this node first saw the task.
    pub age: Duration,
    pub expiry: Option<Expiry>,
    /// This long before a task expires, the aggregator asks the plugin one last time whether to submit.
    pub final_attempt_lead_time: Duration,
    /// Number of blocks that this node waits for another operator's transaction.
    pub grace: u64,
    /// The task's latest transaction, if this process signed it.
    pub pending: Option<PendingTx>,
    /// Whether a task with a lower index has an intent with the same nonce, as in a batch. Only the worker of the lowest task
    /// replaces a shared transaction.
    pub shares_nonce_with_lower_task: bool,
    pub is_past_deadline: bool,
    /// The time until the question's deadline. None for a slot or a request.
    pub time_left: Option<Duration>,
    /// Whether this operator has wasted too many transactions on the question.
    pub is_budget_spent: bool,
}

/// The results of the aggregator's queries since it last acted.
#[derive(Default)]
pub(crate) struct QueryResults {
    pub receipts: Option<Receipts>,
    /// Whether a reorg dropped the block of the event that created the task.
    pub event_is_gone: Option<bool>,
    pub tx_status: Option<TxStatus>,
    /// Whether the contract has the task's result.
    pub is_answered: Option<bool>,
    pub block_status: Option<BlockStatus>,
    /// Whether this task is the one that may compete with a pooled transaction.
    pub has_turn: Option<bool>,
    pub plugin: Option<Decision>,
    /// Whether the next block will come after the question's deadline.
    pub is_last_block: Option<bool>,
}

/// The outcome of a task's recorded transactions.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Receipts {
    /// A confirmed transaction has submitted the task's result.
    Submitted { tx: B256, block: BlockRef },
    /// A transaction is mined, but its block is not confirmed yet.
    Unconfirmed,
    /// No transaction has submitted the result. Holds the number of this node's own transactions that were mined without effect.
    Failed(usize),
}

/// The current status of a block that was seen earlier.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum BlockStatus {
    Confirmed,
    Unconfirmed,
    Reorged,
}

/// What the plugin decided.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Decision {
    Submit,
    NotYet,
    Fail(String),
    /// The manifest does not allow the plugin's transaction. That is reported as a failure, whatever the contract has.
    Forbidden(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Query {
    Receipts,
    Event,
    TxStatus,
    Contract,
    BlockStatus(BlockRef),
    Turn,
    /// With the time that is left.
    LastBlock(Duration),
    Plugin {
        is_final: bool,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum SubmitStep {
    Read(Query),
    /// Sign a transaction, record its intent in the ledger, and send it. If `same_call` is true, it repeats the contract call of the
    /// pending transaction. Otherwise it uses the call that the plugin just returned.
    RecordIntent {
        replaced: Option<ReplacedTx>,
        same_call: bool,
    },
    /// Offer the answer for a batch, and pass the outcome to [`step_after_offer`].
    Offer,
    /// Leave the pending transaction to the outbox until the next block.
    KeepPending,
    Close(Outcome),
    /// Leave the question to a later attempt, because its transactions have had no effect.
    GiveUp,
    Wait(WakeUp),
}

/// When to check again, unless the task changes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WakeUp {
    /// At once, with the task's current state.
    Now,
    /// After an exponential backoff.
    Retry,
    /// After one tick, because the check is cheap.
    Tick,
    /// After the maximum backoff, because someone else must act.
    Long,
    /// At the next block, because nothing can change earlier.
    Block,
}

/// The inputs for which the plugin last replied "not yet". The aggregator does not repeat the call until they change.
#[derive(Clone, Copy, PartialEq, Eq)]
struct NotYetInputs {
    certificates: usize,
    is_final: bool,
}

/// The aggregator's in-memory state for a task. Each `_since` field holds the chain head at that time.
#[derive(Default)]
pub(crate) struct SubmissionState {
    not_yet_inputs: Option<NotYetInputs>,
    /// When this node first saw another aggregator's transaction, or last could not afford to compete with it.
    foreign_since: Option<u64>,
    /// When this node first saw a result in the contract that did not come from a recorded transaction.
    result_seen_since: Option<BlockRef>,
    /// When this node first saw that a reorg had replaced the block of the task's event.
    event_gone_since: Option<u64>,
    /// When the submission first reverted in simulation.
    pub reverted_since: Option<u64>,
    /// The chain head at which this node last checked the receipts of the task's recorded transactions.
    checked_at: Option<BlockRef>,
    /// Whether the answer has missed its batch, or has no other to wait for.
    goes_alone: bool,
}

/// Whether a task's answer may still join a batch. It has one chance: any later transaction carries the task's own certificates.
fn may_join_batch(task: &Task, state: &SubmissionState) -> bool {
    task.batch_size > 1 && task.intents.is_empty() && !state.goes_alone
}

/// The task as its aggregator treats it, which is what [`next`] needs. `uncommitted` has the certificates that this node is proposing.
/// `is_lone` says whether the answer has no other to wait for, and `has_signed` whether a transaction is this process's.
pub(crate) fn own_view(
    mut task: Task,
    uncommitted: Vec<Certificate>,
    is_lone: impl FnOnce(&Task) -> bool,
    has_signed: impl Fn(B256) -> bool,
    state: &mut SubmissionState,
) -> Task {
    // Siblings may appear until the first certificate does.
    let is_certified = !(uncommitted.is_empty() && task.certificates.is_empty());
    state.goes_alone |= is_certified && may_join_batch(&task, state) && is_lone(&task);
    // The ledger would refuse a whole batch because of one uncommitted certificate.
    if !may_join_batch(&task, state) {
        task.certificates.extend(uncommitted.into_iter().map(|certificate| (certificate.key.clone(), certificate)));
    }
    // Only the last intent is tracked. If the task was reassigned back to this node, that must be its own, even if other aggregators
    // have recorded intents since. Otherwise this node would pay for a second transaction.
    if let Some(own) = task.intents.iter().rposition(|intent| has_signed(intent.tx)) {
        let own = task.intents.remove(own);
        task.intents.push(own);
    }
    task
}

/// Fees that this node cannot pay also keep a pooled transaction out, so its grace period has not begun.
pub(crate) fn note_unaffordable(results: &QueryResults, state: &mut SubmissionState) {
    state.foreign_since.take_if(|_| results.tx_status == Some(TxStatus::Pooled));
}

/// Returns the next step after [`SubmitStep::Offer`].
pub(crate) fn step_after_offer(task: &Task, outcome: Batched, state: &mut SubmissionState) -> SubmitStep {
    match outcome {
        // The new intent wakes the worker.
        Batched::Sent => SubmitStep::Wait(WakeUp::Block),
        Batched::NotYet => {
            state.not_yet_inputs = Some(NotYetInputs { certificates: task.certificates.len(), is_final: false });
            SubmitStep::Wait(WakeUp::Tick)
        }
        Batched::Later => SubmitStep::Wait(WakeUp::Retry),
        Batched::Alone => {
            state.goes_alone = true;
            // The task may have changed during the wait.
            SubmitStep::Wait(WakeUp::Now)
        }
    }
}

fn fail_task(reason: impl Into<String>) -> SubmitStep {
    let outcome = Outcome::Failed { reason: reason.into() };
    // A plugin's reason is free text, and must not pass for the reserved one.
    if outcome.is_answered_elsewhere() {
        return SubmitStep::Close(Outcome::Failed {
            reason: "the plugin refuses to submit a second answer".to_owned(),
        });
    }
    SubmitStep::Close(outcome)
}

pub(crate) fn next(task: &Task, local: &LocalView, results: &QueryResults, state: &mut SubmissionState) -> SubmitStep {
    let step = wanted_step(task, local, results, state);
    // A pending transaction must be replaced in any case, or it would block the account.
    if !matches!(step, SubmitStep::RecordIntent { replaced: None, .. } | SubmitStep::Offer) {
        return step;
    }
    if task.is_live() && local.is_past_deadline {
        return fail_task("the question's deadline has passed");
    }
    // In the last block, a transaction would pass estimation, and revert.
    let left = local.time_left.filter(|left| *left < MAX_BLOCK_TIME && task.is_live() && step != SubmitStep::Offer);
    match (left, results.is_last_block) {
        (Some(left), None) => SubmitStep::Read(Query::LastBlock(left)),
        (Some(_), Some(true)) => SubmitStep::Wait(WakeUp::Block),
        _ if local.is_budget_spent => SubmitStep::GiveUp,
        _ => step,
    }
}

/// The next step if a new transaction may be sent.
fn wanted_step(task: &Task, local: &LocalView, results: &QueryResults, state: &mut SubmissionState) -> SubmitStep {
    let is_open = task.phase == Phase::Open;
    let mut reverted = 0;
    // A task restarts when its event moves to another block. The transaction from before the restart may have been mined again, so check
    // the receipts even if the task is open.
    if !is_open || (!task.intents.is_empty() && state.checked_at != Some(local.head)) {
        match results.receipts {
            None => return SubmitStep::Read(Query::Receipts),
            Some(Receipts::Submitted { tx, block }) => return SubmitStep::Close(Outcome::Finalized { tx, block }),
            Some(Receipts::Unconfirmed) => return SubmitStep::Wait(WakeUp::Block),
            Some(Receipts::Failed(count)) => reverted = count,
        }
        state.checked_at = Some(local.head);
    }
    match local.submits {
        None => SubmitStep::Wait(WakeUp::Retry),
        // The AVS's developers send the transaction separately, and report it to the cluster.
        Some(false) => SubmitStep::Wait(if is_open { WakeUp::Long } else { WakeUp::Block }),
        Some(true) if is_open => decide(task, local, results, state),
        // A disputed task is closed, but its receipt is gone. Track its transactions until one has a receipt.
        Some(true) => track_transactions(task, local, results, state, reverted),
    }
}

/// Submits the result of an open task, or waits for more certificates.
fn decide(task: &Task, local: &LocalView, results: &QueryResults, state: &mut SubmissionState) -> SubmitStep {
    let inputs = NotYetInputs { certificates: task.certificates.len(), is_final: is_final(task, local) };
    if inputs.certificates == 0 || state.not_yet_inputs == Some(inputs) {
        return SubmitStep::Wait(WakeUp::Tick);
    }
    // A plugin may decline to submit because somebody else has answered.
    let gives_up = matches!(results.plugin, Some(Decision::Fail(_)))
        || (inputs.is_final && results.plugin == Some(Decision::NotYet));
    // Asking the contract only in these cases keeps the usual one free of an additional call.
    if (state.reverted_since.is_some() || gives_up)
        && let Some(step) = end_if_answered(task, local, results, state)
    {
        return step;
    }
    match &results.plugin {
        None if may_join_batch(task, state) && !inputs.is_final => SubmitStep::Offer,
        None => SubmitStep::Read(Query::Plugin { is_final: inputs.is_final }),
        Some(Decision::Submit) => record_intent(task, None, false),
        Some(Decision::NotYet) => {
            state.not_yet_inputs = Some(inputs);
            SubmitStep::Wait(WakeUp::Tick)
        }
        Some(Decision::Fail(reason) | Decision::Forbidden(reason)) => fail_task(reason),
    }
}

/// Ends the task once the contract has a confirmed answer that came from no recorded transaction. None if the contract has no answer.
fn end_if_answered(
    task: &Task,
    local: &LocalView,
    results: &QueryResults,
    state: &mut SubmissionState,
) -> Option<SubmitStep> {
    let Some(is_answered) = results.is_answered else { return Some(SubmitStep::Read(Query::Contract)) };
    if !is_answered {
        state.result_seen_since = None;
        return None;
    }
    // An open task would expire while it waits for confirmations.
    if task.phase == Phase::Open && is_final(task, local) {
        return Some(SubmitStep::Close(Outcome::answered_elsewhere()));
    }
    // A recorded transaction may have been mined since the receipts were read, and the endpoint may serve reads from different blocks. Wait
    // a few blocks before concluding that someone else submitted the result.
    let since = *state.result_seen_since.get_or_insert(local.head);
    let is_foreign = task.intents.is_empty() || local.head.number > since.number.saturating_add(local.grace);
    match results.block_status {
        None if is_foreign => return Some(SubmitStep::Read(Query::BlockStatus(since))),
        Some(BlockStatus::Confirmed) => return Some(SubmitStep::Close(Outcome::answered_elsewhere())),
        Some(BlockStatus::Reorged) => state.result_seen_since = Some(local.head),
        None | Some(BlockStatus::Unconfirmed) => {}
    }
    Some(SubmitStep::Wait(WakeUp::Block))
}

/// Whether no further certificate is expected.
pub(crate) fn is_complete(task: &Task) -> bool {
    !task.is_live() || task.certificates.len() >= task.spec.keys_expected as usize
}

fn is_final(task: &Task, local: &LocalView) -> bool {
    local
        .expiry
        .is_some_and(|expiry| expires_soon(task, expiry, local.age, local.head.number, local.final_attempt_lead_time))
}

/// Whether a task of this age expires within `final_attempt_lead_time`. If tasks expire by block count, returns whether the task is in the
/// last quarter of its lifetime.
pub(crate) fn expires_soon(
    task: &Task,
    expiry: Expiry,
    age: Duration,
    head: u64,
    final_attempt_lead_time: Duration,
) -> bool {
    match expiry {
        Expiry::Ms(ms) => {
            let lifetime = Duration::from_millis(ms);
            lifetime.saturating_sub(age) <= final_attempt_lead_time.min(lifetime / 2)
        }
        Expiry::Blocks(blocks) => {
            let end = task.spec.reference_block.number.saturating_add(blocks);
            head.saturating_add(blocks.div_ceil(4)) >= end
        }
    }
}

fn record_intent(task: &Task, replaced: Option<ReplacedTx>, same_call: bool) -> SubmitStep {
    // The ledger evicts the intents of former aggregators.
    let is_kept = |intent: &&Intent| intent.assignment_epoch == task.assignment_epoch;
    if task.intents.iter().filter(is_kept).count() >= MAX_INTENTS {
        return fail_task(format!("none of {MAX_INTENTS} recorded transactions was mined"));
    }
    SubmitStep::RecordIntent { replaced, same_call }
}

/// Keeps or replaces the latest recorded transaction. Asks the plugin for a new transaction if a different transaction has used the
/// nonce, or if another operator's transaction is still unmined after the grace period.
fn track_transactions(
    task: &Task,
    local: &LocalView,
    results: &QueryResults,
    state: &mut SubmissionState,
    reverted: usize,
) -> SubmitStep {
    let is_grace_over = |since: u64| local.head.number > since.saturating_add(local.grace);
    if let TriggerId::Event { .. } = task.trigger {
        match results.event_is_gone {
            None => return SubmitStep::Read(Query::Event),
            Some(false) => state.event_gone_since = None,
            // If the event is in another block now, the leader creates the task again.
            Some(true) if is_grace_over(*state.event_gone_since.get_or_insert(local.head.number)) => {
                return fail_task("the chain dropped the event that created the task");
            }
            Some(true) => {}
        }
    }
    // The replacement of a stuck transaction reverts if somebody else was faster. After a restart, the plugin may refuse to build it.
    if (state.reverted_since.is_some() || matches!(results.plugin, Some(Decision::Fail(_))))
        && let Some(step) = end_if_answered(task, local, results, state)
    {
        return step;
    }
    let mut needs_turn = false;
    if let Some(latest) = task.intents.last() {
        match results.tx_status {
            None => return SubmitStep::Read(Query::TxStatus),
            Some(TxStatus::Own) if local.shares_nonce_with_lower_task => return SubmitStep::Wait(WakeUp::Block),
            Some(TxStatus::Own) => return keep_or_replace(task, latest.nonce, local, results),
            Some(status @ (TxStatus::Foreign | TxStatus::Pooled)) => {
                let waited = local.head.number.saturating_sub(*state.foreign_since.get_or_insert(local.head.number));
                if waited < local.grace {
                    return SubmitStep::Wait(WakeUp::Block);
                }
                needs_turn = status == TxStatus::Pooled && waited < local.grace.saturating_mul(CONTESTED_GRACES);
            }
            Some(TxStatus::Lost) => {}
        }
    }
    // This node has stopped waiting for the recorded transactions. The contract may have the result anyway.
    if let Some(step) = end_if_answered(task, local, results, state) {
        return step;
    }
    if reverted >= MAX_REVERTS {
        return fail_task(format!("{reverted} transactions were mined and failed"));
    }
    match results.has_turn {
        None if needs_turn => return SubmitStep::Read(Query::Turn),
        Some(false) => return SubmitStep::Wait(WakeUp::Block),
        None | Some(true) => {}
    }
    match &results.plugin {
        None => SubmitStep::Read(Query::Plugin { is_final: true }),
        Some(Decision::Submit) => record_intent(task, None, false),
        Some(Decision::NotYet) => SubmitStep::Wait(WakeUp::Retry),
        // Do not fail the task while more certificates may arrive: a malicious former aggregator may have recorded an intent only to end
        // that wait early.
        Some(Decision::Fail(_) | Decision::Forbidden(_)) if !is_complete(task) && !is_final(task, local) => {
            SubmitStep::Wait(WakeUp::Block)
        }
        Some(Decision::Fail(reason) | Decision::Forbidden(reason)) => fail_task(reason),
    }
}

/// Keeps this node's own transaction, or replaces it if it is stuck.
fn keep_or_replace(task: &Task, nonce: u64, local: &LocalView, results: &QueryResults) -> SubmitStep {
    match (local.pending, &results.plugin) {
        (Some(known), _) if !known.is_stuck => SubmitStep::KeepPending,
        (Some(known), _) => record_intent(task, Some(known.replaced), true),
        // This node recorded the intent before a restart, and may not have sent the transaction. Replace it.
        (None, None) => SubmitStep::Read(Query::Plugin { is_final: true }),
        (None, Some(Decision::Submit)) => {
            record_intent(task, Some(ReplacedTx::unknown(nonce, task.intents.len())), false)
        }
        (None, Some(Decision::NotYet)) => SubmitStep::Wait(WakeUp::Block),
        (None, Some(Decision::Fail(reason) | Decision::Forbidden(reason))) => fail_task(reason),
    }
}

/// Handles a submission that reverts in simulation. Only open tasks expire. So a task that is no longer open fails after the grace period,
/// because nothing else would end it.
pub(crate) fn step_after_revert(task: &Task, local: &LocalView, state: &mut SubmissionState, why: &str) -> SubmitStep {
    let since = *state.reverted_since.get_or_insert(local.head.number);
    let is_queued = local.pending.is_some_and(|pending| pending.is_queued);
    if task.phase != Phase::Open && !is_queued && local.head.number > since.saturating_add(local.grace) {
        return fail_task(format!("the contract refuses the result: {why}"));
    }
    // The previous transaction may still be mined, and its nonce must not become a gap.
    if task.phase != Phase::Open && local.pending.is_some() {
        SubmitStep::KeepPending
    } else {
        SubmitStep::Wait(WakeUp::Block)
    }
}

#[cfg(test)]
mod tests;
