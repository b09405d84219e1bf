//! Decides what an aggregator does next to put a task's answer on chain. These rules are pure: [`next`] names what must be read, and gets
//! it in the next call.

use std::time::Duration;

use eigenshift_ledger::command::Intent;
use eigenshift_ledger::settings::Expiry;
use eigenshift_ledger::state::MAX_ANNOUNCED;
use eigenshift_ledger::{Phase, Task, TriggerId};
use eigenshift_types::{B256, BlockRef, Outcome};

use crate::outbox::{Known, Prospect, Replaced};

/// Reverted transactions after which the aggregator gives a task up.
const MAX_REVERTS: usize = 3;

/// What the aggregator knows without a question.
pub(crate) struct Here {
    /// Whether the task's logic submits answers. None while it is not loaded.
    pub submits: Option<bool>,
    pub head: BlockRef,
    /// How long this node has known the task.
    pub age: Duration,
    pub expiry: Option<Expiry>,
    /// This long before a task expires, the plugin must decide.
    pub final_call: Duration,
    /// Blocks that this node waits for another operator's transaction.
    pub grace: u64,
    /// The task's newest transaction, if this process has signed it.
    pub announced: Option<Known>,
    /// Whether a new transaction displaces those of former aggregators in the ledger, as it does from version 4 on.
    pub displaces: bool,
}

/// What the aggregator has read since it last acted.
#[derive(Default)]
pub(crate) struct Read {
    pub receipts: Option<Receipts>,
    /// Whether the block of the event that created the task is gone from the chain.
    pub event_is_gone: Option<bool>,
    pub prospect: Option<Prospect>,
    /// Whether the contract has an answer.
    pub is_answered: Option<bool>,
    pub standing: Option<Standing>,
    pub plugin: Option<Decision>,
}

/// What became of a task's announced transactions.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Receipts {
    /// One has answered the task.
    Answered { tx: B256, block: BlockRef },
    /// One is in a block that may still be replaced.
    Young,
    /// None has answered it. So many of this node's own were mined in vain.
    Failed(usize),
}

/// A block, some time later.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Standing {
    Confirmed,
    Young,
    Replaced,
}

/// What the plugin decided.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Decision {
    Submit,
    NotYet,
    Fail(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Question {
    Receipts,
    Event,
    Prospect,
    Contract,
    Standing(BlockRef),
    Plugin { is_final: bool },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Read(Question),
    /// Sign and announce the call that the plugin just gave, or with `same_call` that of the known transaction.
    Announce {
        replaced: Option<Replaced>,
        same_call: bool,
    },
    /// Send the known transaction again.
    Send,
    Close(Outcome),
    Wait(Pause),
}

/// When to look again, if the task does not change before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pause {
    /// After a pause that grows.
    Retry,
    /// Soon: it costs nothing.
    Tick,
    /// Seldom: somebody else acts.
    Long,
    /// When the chain has a new block: nothing can change before.
    Block,
}

/// What the aggregator last asked the plugin when the answer was "not yet". It does not ask the same again.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Asked {
    certificates: usize,
    is_final: bool,
}

/// What the aggregator remembers of a task. Numbers are those of the head at that moment.
#[derive(Default)]
pub(crate) struct Memory {
    asked: Option<Asked>,
    /// When it first saw another aggregator's transaction.
    foreign_since: Option<u64>,
    /// When it first saw an answer in the contract that no announced transaction gave.
    answered_since: Option<BlockRef>,
    /// When the chain first had another block in the place of the task's event.
    gone_since: Option<u64>,
    /// When the contract first refused the answer in a simulation.
    pub refused_since: Option<u64>,
    /// The head at which it last looked for the answer to a task that began again.
    looked_at: Option<BlockRef>,
}

fn failed(reason: impl Into<String>) -> Step {
    Step::Close(Outcome::Failed { reason: reason.into() })
}

pub(crate) fn next(task: &Task, here: &Here, read: &Read, memory: &mut Memory) -> Step {
    let is_open = task.phase == Phase::Open;
    let mut reverted = 0;
    // A task whose event moved to another block begins again. Its former answer may have been mined again.
    if !is_open || (!task.intents.is_empty() && memory.looked_at != Some(here.head)) {
        match read.receipts {
            None => return Step::Read(Question::Receipts),
            Some(Receipts::Answered { tx, block }) => return Step::Close(Outcome::Finalized { tx, block }),
            Some(Receipts::Young) => return Step::Wait(Pause::Block),
            Some(Receipts::Failed(count)) => reverted = count,
        }
        memory.looked_at = Some(here.head);
    }
    match here.submits {
        None => Step::Wait(Pause::Retry),
        // The AVS team sends the transaction and reports it.
        Some(false) => Step::Wait(if is_open { Pause::Long } else { Pause::Block }),
        Some(true) if is_open => decide(task, here, read, memory),
        // A disputed task is closed, but its receipt is gone. Follow its transactions until one has a receipt.
        Some(true) => follow(task, here, read, memory, reverted),
    }
}

/// Submits the answer of an open task, or waits for more certificates.
fn decide(task: &Task, here: &Here, read: &Read, memory: &mut Memory) -> Step {
    let asked = Asked { certificates: task.certificates.len(), is_final: is_final(task, here) };
    if asked.certificates == 0 || memory.asked == Some(asked) {
        return Step::Wait(Pause::Tick);
    }
    match &read.plugin {
        None => Step::Read(Question::Plugin { is_final: asked.is_final }),
        Some(Decision::Submit) => announce(task, here, None, false),
        Some(Decision::NotYet) => {
            memory.asked = Some(asked);
            Step::Wait(Pause::Tick)
        }
        Some(Decision::Fail(reason)) => failed(reason),
    }
}

/// Whether no further certificate is expected.
pub(crate) fn is_complete(task: &Task) -> bool {
    !task.is_live() || task.certificates.len() >= task.spec.keys_expected as usize
}

fn is_final(task: &Task, here: &Here) -> bool {
    here.expiry.is_some_and(|expiry| expires_soon(task, expiry, here.age, here.head.number, here.final_call))
}

/// Whether a task of this age expires within `final_call`. If it expires by blocks, this is the last quarter of them.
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

fn announce(task: &Task, here: &Here, replaced: Option<Replaced>, same_call: bool) -> Step {
    let stays = |intent: &&Intent| !here.displaces || intent.assignment_epoch == task.assignment_epoch;
    if task.intents.iter().filter(stays).count() >= MAX_ANNOUNCED {
        return failed(format!("none of {MAX_ANNOUNCED} announced transactions was mined"));
    }
    Step::Announce { replaced, same_call }
}

/// Sends or replaces the latest announced transaction. When waiting for it is useless, asks the plugin for a new one.
fn follow(task: &Task, here: &Here, read: &Read, memory: &mut Memory, reverted: usize) -> Step {
    let is_over = |since: u64| here.head.number > since.saturating_add(here.grace);
    if let TriggerId::Event { .. } = task.trigger {
        match read.event_is_gone {
            None => return Step::Read(Question::Event),
            Some(false) => memory.gone_since = None,
            // If the event is in another block now, the leader creates the task again.
            Some(true) if is_over(*memory.gone_since.get_or_insert(here.head.number)) => {
                return failed("the chain dropped the event that created the task");
            }
            Some(true) => {}
        }
    }
    if let Some(latest) = task.intents.last() {
        match read.prospect {
            None => return Step::Read(Question::Prospect),
            Some(Prospect::Own) => return keep_alive(task, latest.nonce, here, read),
            Some(Prospect::Foreign) => {
                let since = *memory.foreign_since.get_or_insert(here.head.number);
                if here.head.number < since.saturating_add(here.grace) {
                    return Step::Wait(Pause::Block);
                }
            }
            Some(Prospect::Lost) => {}
        }
    }
    // This node waits no longer for the announced transactions. The contract may have an answer anyway.
    match read.is_answered {
        None => return Step::Read(Question::Contract),
        Some(false) => memory.answered_since = None,
        Some(true) => {
            // A transaction may have been mined since the receipts were read, and the chain endpoint may answer from blocks of
            // different age. Wait some blocks before saying that somebody else answered.
            let since = *memory.answered_since.get_or_insert(here.head);
            match read.standing {
                None if is_over(since.number) => return Step::Read(Question::Standing(since)),
                Some(Standing::Confirmed) => {
                    return failed("the contract holds an answer that none of the announced transactions gave");
                }
                Some(Standing::Replaced) => memory.answered_since = Some(here.head),
                None | Some(Standing::Young) => {}
            }
            return Step::Wait(Pause::Block);
        }
    }
    if reverted >= MAX_REVERTS {
        return failed(format!("{reverted} transactions were mined and failed"));
    }
    match &read.plugin {
        None => Step::Read(Question::Plugin { is_final: true }),
        Some(Decision::Submit) => announce(task, here, None, false),
        Some(Decision::NotYet) => Step::Wait(Pause::Retry),
        // A former aggregator may have announced a transaction only to cut the wait for further certificates short.
        Some(Decision::Fail(_)) if !is_complete(task) && !is_final(task, here) => Step::Wait(Pause::Block),
        Some(Decision::Fail(reason)) => failed(reason),
    }
}

/// Sends this node's own transaction again, or replaces it when it is stuck.
fn keep_alive(task: &Task, nonce: u64, here: &Here, read: &Read) -> Step {
    match (here.announced, &read.plugin) {
        (Some(known), _) if !known.is_stuck => Step::Send,
        (Some(known), _) => announce(task, here, Some(known.replaced), true),
        // An earlier process announced the transaction, and may not have sent it. Replace it.
        (None, None) => Step::Read(Question::Plugin { is_final: true }),
        (None, Some(Decision::Submit)) => {
            announce(task, here, Some(Replaced::unknown(nonce, task.intents.len())), false)
        }
        (None, Some(Decision::NotYet)) => Step::Wait(Pause::Block),
        (None, Some(Decision::Fail(reason))) => failed(reason),
    }
}

/// The contract refuses the answer in a simulation. After some blocks, a task that cannot expire any more fails: nothing else would
/// end it.
pub(crate) fn refused(task: &Task, here: &Here, memory: &mut Memory, why: &str) -> Step {
    let since = *memory.refused_since.get_or_insert(here.head.number);
    if task.phase != Phase::Open && here.head.number > since.saturating_add(here.grace) {
        return failed(format!("the contract refuses the answer: {why}"));
    }
    // The chain may still take the former transaction, and its nonce must not stay open.
    if task.phase != Phase::Open && here.announced.is_some() { Step::Send } else { Step::Wait(Pause::Block) }
}

#[cfg(test)]
mod tests;
