//! Decides an aggregator's next step in submitting a task's result. These rules are pure: [`next`] names the data that it needs, and
//! receives it in the next call.

use std::time::Duration;

use eigenshift_ledger::command::Intent;
use eigenshift_ledger::settings::Expiry;
use eigenshift_ledger::state::MAX_INTENTS;
use eigenshift_ledger::{Phase, Task, TriggerId};
use eigenshift_types::{B256, BlockRef, Outcome};

use crate::outbox::{PendingTx, ReplacedTx, TxStatus};

/// The aggregator fails a task after this many reverted transactions.
const MAX_REVERTS: usize = 3;

/// What the aggregator knows without any I/O.
pub(crate) struct LocalView {
    /// Whether the task's logic submits results. None while it is not loaded.
    pub submits: Option<bool>,
    pub head: BlockRef,
    /// Time since this node first saw the task.
    pub age: Duration,
    pub expiry: Option<Expiry>,
    /// This long before a task expires, the plugin must decide.
    pub final_call: Duration,
    /// Number of blocks that this node waits for another operator's transaction.
    pub grace: u64,
    /// The task's latest transaction, if this process signed it.
    pub pending: Option<PendingTx>,
    /// Whether a new intent displaces those of former aggregators in the ledger, as it does from version 4 on.
    pub displaces: bool,
}

/// The results of the aggregator's queries since it last acted.
#[derive(Default)]
pub(crate) struct QueryResults {
    pub receipts: Option<Receipts>,
    /// Whether a reorg dropped the block of the event that created the task.
    pub event_is_gone: Option<bool>,
    pub tx_status: Option<TxStatus>,
    /// Whether the contract has an answer.
    pub is_answered: Option<bool>,
    pub block_status: Option<BlockStatus>,
    pub plugin: Option<Decision>,
}

/// The outcome of a task's recorded transactions.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Receipts {
    /// One has answered the task.
    Answered { tx: B256, block: BlockRef },
    /// One is mined, but its block is not confirmed yet.
    Unconfirmed,
    /// None has answered it. Holds the number of this node's own that were mined without effect.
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
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Query {
    Receipts,
    Event,
    TxStatus,
    Contract,
    BlockStatus(BlockRef),
    Plugin { is_final: bool },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Read(Query),
    /// Sign, record and send the call that the plugin just returned or, with `same_call`, the call of the pending transaction.
    RecordIntent {
        replaced: Option<ReplacedTx>,
        same_call: bool,
    },
    /// Rebroadcast the pending transaction.
    Rebroadcast,
    Close(Outcome),
    Wait(WakeUp),
}

/// When to check again, unless the task changes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WakeUp {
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
struct Asked {
    certificates: usize,
    is_final: bool,
}

/// The aggregator's in-memory state for a task. Numbers are head block numbers.
#[derive(Default)]
pub(crate) struct SubmissionState {
    asked: Option<Asked>,
    /// When it first saw another aggregator's transaction.
    foreign_since: Option<u64>,
    /// When it first saw an answer in the contract that came from no recorded transaction.
    answered_since: Option<BlockRef>,
    /// When it first saw that a reorg had replaced the block of the task's event.
    gone_since: Option<u64>,
    /// When the submission first reverted in simulation.
    pub refused_since: Option<u64>,
    /// The head at which it last checked for the answer to a restarted task.
    checked_at: Option<BlockRef>,
}

fn failed(reason: impl Into<String>) -> Step {
    Step::Close(Outcome::Failed { reason: reason.into() })
}

pub(crate) fn next(task: &Task, local: &LocalView, read: &QueryResults, memory: &mut SubmissionState) -> Step {
    let is_open = task.phase == Phase::Open;
    let mut reverted = 0;
    // A task restarts when its event moves to another block. Its former transaction may have been mined again.
    if !is_open || (!task.intents.is_empty() && memory.checked_at != Some(local.head)) {
        match read.receipts {
            None => return Step::Read(Query::Receipts),
            Some(Receipts::Answered { tx, block }) => return Step::Close(Outcome::Finalized { tx, block }),
            Some(Receipts::Unconfirmed) => return Step::Wait(WakeUp::Block),
            Some(Receipts::Failed(count)) => reverted = count,
        }
        memory.checked_at = Some(local.head);
    }
    match local.submits {
        None => Step::Wait(WakeUp::Retry),
        // The AVS team sends the transaction and reports it.
        Some(false) => Step::Wait(if is_open { WakeUp::Long } else { WakeUp::Block }),
        Some(true) if is_open => decide(task, local, read, memory),
        // A disputed task is closed, but its receipt is gone. Track its transactions until one has a receipt.
        Some(true) => follow(task, local, read, memory, reverted),
    }
}

/// Submits the result of an open task, or waits for more certificates.
fn decide(task: &Task, local: &LocalView, read: &QueryResults, memory: &mut SubmissionState) -> Step {
    let asked = Asked { certificates: task.certificates.len(), is_final: is_final(task, local) };
    if asked.certificates == 0 || memory.asked == Some(asked) {
        return Step::Wait(WakeUp::Tick);
    }
    match &read.plugin {
        None => Step::Read(Query::Plugin { is_final: asked.is_final }),
        Some(Decision::Submit) => record_intent(task, local, None, false),
        Some(Decision::NotYet) => {
            memory.asked = Some(asked);
            Step::Wait(WakeUp::Tick)
        }
        Some(Decision::Fail(reason)) => failed(reason),
    }
}

/// Whether no further certificate is expected.
pub(crate) fn is_complete(task: &Task) -> bool {
    !task.is_live() || task.certificates.len() >= task.spec.keys_expected as usize
}

fn is_final(task: &Task, local: &LocalView) -> bool {
    local.expiry.is_some_and(|expiry| expires_soon(task, expiry, local.age, local.head.number, local.final_call))
}

/// Whether a task of this age expires within `final_call`. For expiry by block count, whether it is in the last quarter of its blocks.
pub(crate) fn expires_soon(task: &Task, expiry: Expiry, age: Duration, head: u64, final_call: Duration) -> bool {
    match expiry {
        Expiry::Ms(ms) => {
            let life = Duration::from_millis(ms);
            life.saturating_sub(age) <= final_call.min(life / 2)
        }
        Expiry::Blocks(blocks) => {
            let end = task.spec.reference_block.number.saturating_add(blocks);
            head.saturating_add(blocks.div_ceil(4)) >= end
        }
    }
}

fn record_intent(task: &Task, local: &LocalView, replaced: Option<ReplacedTx>, same_call: bool) -> Step {
    let stays = |intent: &&Intent| !local.displaces || intent.assignment_epoch == task.assignment_epoch;
    if task.intents.iter().filter(stays).count() >= MAX_INTENTS {
        return failed(format!("none of {MAX_INTENTS} recorded transactions was mined"));
    }
    Step::RecordIntent { replaced, same_call }
}

/// Rebroadcasts or replaces the latest recorded transaction. Once waiting for it is pointless, asks the plugin for a new one.
fn follow(task: &Task, local: &LocalView, read: &QueryResults, memory: &mut SubmissionState, reverted: usize) -> Step {
    let is_over = |since: u64| local.head.number > since.saturating_add(local.grace);
    if let TriggerId::Event { .. } = task.trigger {
        match read.event_is_gone {
            None => return Step::Read(Query::Event),
            Some(false) => memory.gone_since = None,
            // If the event is in another block now, the leader creates the task again.
            Some(true) if is_over(*memory.gone_since.get_or_insert(local.head.number)) => {
                return failed("the chain dropped the event that created the task");
            }
            Some(true) => {}
        }
    }
    if let Some(latest) = task.intents.last() {
        match read.tx_status {
            None => return Step::Read(Query::TxStatus),
            Some(TxStatus::Own) => return keep_alive(task, latest.nonce, local, read),
            Some(TxStatus::Foreign) => {
                let since = *memory.foreign_since.get_or_insert(local.head.number);
                if local.head.number < since.saturating_add(local.grace) {
                    return Step::Wait(WakeUp::Block);
                }
            }
            Some(TxStatus::Lost) => {}
        }
    }
    // This node has stopped waiting for the recorded transactions. The contract may have an answer anyway.
    match read.is_answered {
        None => return Step::Read(Query::Contract),
        Some(false) => memory.answered_since = None,
        Some(true) => {
            // A transaction may have been mined since the receipts were read, and the endpoint may serve reads from different blocks. Wait
            // a few blocks before concluding that someone else answered.
            let since = *memory.answered_since.get_or_insert(local.head);
            match read.block_status {
                None if is_over(since.number) => return Step::Read(Query::BlockStatus(since)),
                Some(BlockStatus::Confirmed) => {
                    return failed("the contract holds an answer that came from none of the recorded transactions");
                }
                Some(BlockStatus::Reorged) => memory.answered_since = Some(local.head),
                None | Some(BlockStatus::Unconfirmed) => {}
            }
            return Step::Wait(WakeUp::Block);
        }
    }
    if reverted >= MAX_REVERTS {
        return failed(format!("{reverted} transactions were mined and failed"));
    }
    match &read.plugin {
        None => Step::Read(Query::Plugin { is_final: true }),
        Some(Decision::Submit) => record_intent(task, local, None, false),
        Some(Decision::NotYet) => Step::Wait(WakeUp::Retry),
        // A former aggregator may have recorded an intent only to cut short the wait for further certificates.
        Some(Decision::Fail(_)) if !is_complete(task) && !is_final(task, local) => Step::Wait(WakeUp::Block),
        Some(Decision::Fail(reason)) => failed(reason),
    }
}

/// Rebroadcasts this node's own transaction, or replaces it if it is stuck.
fn keep_alive(task: &Task, nonce: u64, local: &LocalView, read: &QueryResults) -> Step {
    match (local.pending, &read.plugin) {
        (Some(known), _) if !known.is_stuck => Step::Rebroadcast,
        (Some(known), _) => record_intent(task, local, Some(known.replaced), true),
        // This node recorded the intent before a restart, and may not have sent the transaction. Replace it.
        (None, None) => Step::Read(Query::Plugin { is_final: true }),
        (None, Some(Decision::Submit)) => {
            record_intent(task, local, Some(ReplacedTx::unknown(nonce, task.intents.len())), false)
        }
        (None, Some(Decision::NotYet)) => Step::Wait(WakeUp::Block),
        (None, Some(Decision::Fail(reason))) => failed(reason),
    }
}

/// Handles a submission that reverts in simulation. A task that can no longer expire fails after the grace period, because nothing else
/// would end it.
pub(crate) fn refused(task: &Task, local: &LocalView, memory: &mut SubmissionState, why: &str) -> Step {
    let since = *memory.refused_since.get_or_insert(local.head.number);
    if task.phase != Phase::Open && local.head.number > since.saturating_add(local.grace) {
        return failed(format!("the contract refuses the answer: {why}"));
    }
    // The former transaction may still be mined, and its nonce must not become a gap.
    if task.phase != Phase::Open && local.pending.is_some() { Step::Rebroadcast } else { Step::Wait(WakeUp::Block) }
}

#[cfg(test)]
mod tests;
