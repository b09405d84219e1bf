//! What lets a question outlive its attempts, from ledger version 5.
//!
//! The positions obey `floor ≤ sweep ≤ cursor`. The cursor says that the bundle of that time has seen each earlier
//! event. An activation starts a *sweep* at the *floor*, which shows the new bundle the events without an answer.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use alloy_primitives::{Address, B256};
pub use eigenshift_types::question::APPLICATION_PREFIX;
use eigenshift_types::{NodeId, NodePublicKey, TaskIndex};
use serde::{Deserialize, Serialize};

use crate::queue::{Closing, Mark, Position, QuestionId, Waiting};
use crate::settings::Settings;
use crate::state::{Phase, State, Task, TriggerId};
use crate::verified::Verified;

/// The quota for the tasks of waiting events: a quarter of the maximum snapshot size.
pub(crate) const MAX_EVENT_BYTES: usize = 16 << 20;
/// The same for the waiting requests of applications.
pub(crate) const MAX_REQUEST_BYTES: usize = 2 << 20;
/// Parked questions take about 300 bytes each, so this many times the quota of events may wait.
const PARKED_FACTOR: usize = 4;
/// Roughly the encoded size of a waiting question, and of a task or a certificate without its payload.
pub(crate) const RECORD_BYTES: usize = 512;
const MAX_DEPARTURES: usize = 1024;

/// What the next attempt needs to know about a task, which may have been evicted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerAttempt {
    pub index: TaskIndex,
    pub created_at: u64,
    pub first_created_at: u64,
    pub assignment_epoch: u64,
}

impl FormerAttempt {
    #[must_use]
    pub const fn of(task: &Task) -> Self {
        let Task { created_at, first_created_at, assignment_epoch, .. } = *task;
        Self { index: task.spec.index, created_at, first_created_at, assignment_epoch }
    }
}

/// A question that was closed on a bundle's word, which the next bundle may contradict.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Declined {
    /// The next activation reopens a rejected question, and an answered one that its sweep does not reach.
    pub why: Closing,
    /// Timestamp of the event's block, in seconds.
    pub time: u64,
    /// Why its last attempt failed.
    pub reason: String,
    pub former: Option<FormerAttempt>,
}

/// Empty before version 5.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Durable {
    /// How far back a sweep reaches. `None` until the cursor advances in a cluster with a deadline.
    pub floor: Option<Position>,
    /// The running sweep has checked the events before this position.
    pub sweep: Option<Position>,
    /// The marks between floor and cursor, at most [`Settings::max_marks`]. Further ones push the floor forward.
    pub history: BTreeSet<Mark>,
    /// At most [`Settings::max_declined`].
    pub declined: BTreeMap<QuestionId, Declined>,
    /// The slots and requests whose attempts have failed so far. Each has a retained task.
    pub retries: BTreeMap<TriggerId, Waiting>,
    /// The most recent slots and requests that were given up. `retry_closings` counts all of them.
    pub closed_retries: VecDeque<(TriggerId, TaskIndex, Closing)>,
    pub retry_closings: u64,
    /// For the latest requests of applications that created their task on chain: the transactions, one of them mined.
    pub request_transactions: VecDeque<(String, Vec<B256>)>,
    /// The marks of rejected events that did not fit into `declined`. The next activation removes them.
    pub rejected_marks: BTreeSet<Mark>,
    /// The sum of [`Waiting::bytes`] over the waiting events.
    pub waiting_bytes: usize,
    /// See [`State::has_recycled_index`].
    pub recycled: BTreeSet<TaskIndex>,
    pub verified: Verified,
}

impl Durable {
    /// The number and the bytes of the waiting requests, or else of the waiting slots.
    pub(crate) fn retry_usage(&self, of_requests: bool) -> (usize, usize) {
        let retries = self.retries.iter().filter(|(id, _)| matches!(id, TriggerId::Request { .. }) == of_requests);
        retries.fold((0, 0), |(count, bytes), (_, waiting)| (count + 1, bytes + waiting.bytes))
    }
}

impl Task {
    /// An estimate that the quotas depend on, so it must not change within a ledger version.
    pub(crate) fn stored_bytes(&self) -> usize {
        let certificates = self.certificates.values().map(|known| known.payload.len() + known.signature.len());
        let records = 1 + self.certificates.len() + self.intents.len().div_ceil(2);
        self.spec.request.len() + certificates.sum::<usize>() + records * RECORD_BYTES
    }
}

/// A node that has left. If its account's next node inherits its signing guard, that node signs what this one could.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DepartedNode {
    pub node: NodeId,
    pub key: NodePublicKey,
    /// Its [`Member::joined_at`](crate::Member::joined_at).
    pub joined_at: u64,
}

/// The log index at which each account's node last left the cluster, and may have taken its signing guard along.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Departures {
    known: BTreeMap<Address, (u64, DepartedNode)>,
    /// Applies to all other accounts: the upgrade to version 5, or the newest evicted departure.
    unknown: u64,
}

impl Departures {
    pub(crate) const fn unknown_before(index: u64) -> Self {
        Self { known: BTreeMap::new(), unknown: index }
    }

    #[must_use]
    pub fn of(&self, account: Address) -> u64 {
        self.known.get(&account).map_or(self.unknown, |(at, _)| *at)
    }

    #[must_use]
    pub fn last_node(&self, account: Address) -> Option<DepartedNode> {
        self.known.get(&account).map(|(_, node)| *node)
    }

    pub(crate) fn record(&mut self, account: Address, index: u64, node: DepartedNode) {
        self.known.insert(account, (index, node));
        if self.known.len() > MAX_DEPARTURES {
            self.unknown = self.known.values().map(|(at, _)| *at).min().unwrap_or(index);
            self.known.retain(|_, (at, _)| *at > self.unknown);
        }
    }
}

pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl Settings {
    /// The quota of waiting events. Further ones are parked, or before version 6, stay on chain.
    #[must_use]
    pub fn max_open_questions(&self) -> usize {
        self.max_waiting() * 16
    }

    #[must_use]
    pub fn max_declined(&self) -> usize {
        self.max_waiting() * 8
    }
}

impl State {
    /// Whether new events must stay on chain for now. Running attempts may still add to the waiting list.
    #[must_use]
    pub fn is_intake_paused(&self) -> bool {
        let max = self.settings.as_ref().map_or(usize::MAX, Settings::max_open_questions);
        if self.rules().parks_questions() {
            return self.queue.waiting.len() >= max.saturating_mul(PARKED_FACTOR);
        }
        self.rules().has_durable_questions()
            && (self.queue.waiting.len() >= max || self.queue.durable.waiting_bytes >= MAX_EVENT_BYTES)
    }

    /// Whether so many requests of applications wait that new ones are refused.
    #[must_use]
    pub fn is_request_quota_full(&self) -> bool {
        let max = self.settings.as_ref().map_or(usize::MAX, Settings::max_waiting);
        let (count, bytes) = self.queue.durable.retry_usage(true);
        count >= max || bytes >= MAX_REQUEST_BYTES
    }

    /// Whether a quarter of that quota is used. Requests that the plugin calls invalid then no longer wait for a fix.
    #[must_use]
    pub fn is_request_quota_tight(&self) -> bool {
        let max = self.settings.as_ref().map_or(usize::MAX, Settings::max_waiting);
        let (count, bytes) = self.queue.durable.retry_usage(true);
        count >= max / 4 || bytes >= MAX_REQUEST_BYTES / 4
    }

    /// Whether the task of a slot or request has ended as answered on a former bundle's word, and could wait again.
    #[must_use]
    pub fn may_reopen(&self, task: &Task) -> bool {
        let is_request = task.trigger.application_key().is_some();
        (is_request || matches!(task.trigger, TriggerId::Timer { .. }))
            && matches!(&task.phase, Phase::Closed(outcome) if outcome.is_answered_elsewhere())
            && task.spec.bundle_digest != self.bundle
            && self.rules().retries_slots_and_requests()
            && self.deadline_ms().is_some()
            && !task.is_unsettled()
            && self.former_attempt(&task.trigger, task.spec.reference_block.number).is_none()
            && !(is_request && self.is_request_quota_full())
    }

    /// Whether the task with this index may have taken it from another question, for which operators have signed.
    /// Only a contract may reuse an index, and only the plugin knows whether a contract has assigned this one.
    #[must_use]
    pub fn has_recycled_index(&self, index: TaskIndex) -> bool {
        self.queue.durable.recycled.contains(&index)
    }

    /// The attempt that a new task for this trigger would succeed. If there is one, the task needs
    /// [`Command::Attempt`](crate::Command::Attempt). `block` is the number of an event's block.
    #[must_use]
    pub fn former_attempt(&self, trigger: &TriggerId, block: u64) -> Option<FormerAttempt> {
        if !self.rules().has_durable_questions() {
            return None;
        }
        let Some(id) = QuestionId::of_trigger(trigger, block) else {
            let waiting = self.queue.durable.retries.get(trigger).and_then(|waiting| self.tasks.get(&waiting.task?));
            return waiting.or_else(|| self.live_tasks().find(|task| task.trigger == *trigger)).map(FormerAttempt::of);
        };
        let evicted = || self.queue.waiting.get(&id)?.former;
        self.task_of(&id)
            .map(FormerAttempt::of)
            .or_else(evicted)
            .or_else(|| self.queue.durable.declined.get(&id)?.former)
    }

    /// The task of an attempt, unless it has been evicted or replaced.
    #[must_use]
    pub fn task_of_attempt(&self, attempt: FormerAttempt) -> Option<&Task> {
        self.tasks.get(&attempt.index).filter(|task| task.created_at == attempt.created_at)
    }
}
