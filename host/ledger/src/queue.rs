//! Tracks open questions. This exists from ledger version 4. A question is a contract event that the plugin turns into a task.
//!
//! The chain itself serves as the queue. The ledger holds only a *cursor* (the position before which all events are handled), a *mark* (a
//! short fingerprint) for each handled event after the cursor, and a *waiting list* of questions to retry. An *attempt* is one run of a
//! question's task.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::time::Duration;

pub use eigenshift_types::question::{DEFAULT_DEADLINE_MS, Mark, Position, QuestionId, SOURCE_FLAG};
use eigenshift_types::{CollectTree, NodeId, TaskIndex};
use serde::{Deserialize, Serialize};

use crate::durable::{Durable, FormerAttempt, is_default};
use crate::settings::{Expiry, Settings};
use crate::state::{State, Task, TaskId, TriggerId};

pub const MAX_DEADLINE_MS: u64 = 365 * DEFAULT_DEADLINE_MS;
/// Maximum number of changes in one [`QueueUpdate`].
pub const MAX_CHANGES: usize = 64;
/// Maximum length of [`Waiting::reason`].
pub const MAX_REASON_BYTES: usize = 256;

/// A question whose attempts have failed so far.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Waiting {
    /// Timestamp of the event's block, in seconds.
    pub time: u64,
    /// `None` until a task has been created. Once there is a task, the ledger retains it, and each later attempt reopens it.
    pub task: Option<TaskIndex>,
    /// Number of failed attempts.
    pub attempts: u32,
    /// Why the last attempt failed, as reported by the leader or the aggregator.
    pub reason: String,
    /// Voters whose operators voted to abandon the question.
    pub abandoned_by: BTreeSet<NodeId>,
    /// The last attempt, if there was one but `task` is `None`: its task was evicted, rejected or too large to keep.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub former: Option<FormerAttempt>,
    /// What its task occupied after the last attempt. 0 before version 5.
    #[serde(default, skip_serializing_if = "is_default")]
    pub bytes: usize,
}

/// Why a question ends without a result from this cluster. `apply` stores the `Display` text in the state, so it must not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case", const_into_str)]
pub enum Closing {
    /// Someone else has answered the question on chain.
    Answered,
    /// The question's event is not on chain.
    Gone,
    Rejected,
    Deadline,
    Abandoned,
    /// The waiting list is full, and this is its oldest question.
    Overflow,
}

impl Closing {
    pub const ALL: [Self; 6] =
        [Self::Answered, Self::Gone, Self::Rejected, Self::Deadline, Self::Abandoned, Self::Overflow];

    /// Stable machine-readable name.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.into_str()
    }

    /// Describes the reason for a slot or request.
    #[must_use]
    pub fn for_trigger(self) -> String {
        match self {
            Self::Gone => "its reference block is not on chain; after a reorg, raise `reference-lag`".to_owned(),
            Self::Abandoned => "the voters find its task invalid; after a reorg, raise `reference-lag`".to_owned(),
            _ => self.to_string(),
        }
    }

    /// Whether the question remains unanswered on chain.
    #[must_use]
    pub const fn leaves_unanswered(self) -> bool {
        !matches!(self, Self::Answered | Self::Gone)
    }
}

impl fmt::Display for Closing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Answered => "the contract already has an answer",
            Self::Gone => "the chain does not have its event",
            Self::Rejected => "the plugin rejects it",
            Self::Deadline => "its deadline has passed",
            Self::Abandoned => "the operators of most voters have abandoned it",
            Self::Overflow => "too many questions wait, and it is the oldest",
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Closed {
    pub id: QuestionId,
    pub task: Option<TaskIndex>,
    pub why: Closing,
}

/// Invariants:
/// - No mark is before the cursor, and there are at most [`Settings::max_marks`].
/// - The task of a waiting question is in [`State::tasks`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Queue {
    /// How long the cluster keeps retrying a question, counted from the timestamp of its block. If 0, a question gets a single attempt.
    /// Read it through [`State::deadline_ms`].
    pub deadline_ms: u64,
    /// A majority of voters has confirmed that every question before this position is closed, has a task, or is waiting. `None` until the
    /// first confirmation.
    pub cursor: Option<Position>,
    /// One mark for each event at or after the cursor that has had a task, or is closed.
    pub marks: BTreeSet<Mark>,
    pub waiting: BTreeMap<QuestionId, Waiting>,
    /// Counts how often any event was released, that is, allowed to get a task again. When it changes, event scanners must rewind.
    pub releases: u64,
    /// The most recently closed questions. `closings` counts all of them.
    pub closed: VecDeque<Closed>,
    pub closings: u64,
    #[serde(default, skip_serializing_if = "is_default")]
    pub durable: Durable,
}

/// A [`Queue`] as version 4 defines it.
#[derive(Deserialize)]
struct InheritedQueue {
    deadline_ms: u64,
    cursor: Option<Position>,
    marks: BTreeSet<Mark>,
    waiting: BTreeMap<QuestionId, InheritedWaiting>,
    releases: u64,
    closed: VecDeque<Closed>,
    closings: u64,
}

#[derive(Deserialize)]
struct InheritedWaiting {
    time: u64,
    task: Option<TaskIndex>,
    attempts: u32,
    reason: String,
    abandoned_by: BTreeSet<NodeId>,
}

impl Queue {
    /// Ignores the fields of later versions, because all releases must agree on whether a command decodes.
    pub(crate) fn decode_inherited<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let InheritedQueue { deadline_ms, cursor, marks, waiting, releases, closed, closings } =
            InheritedQueue::deserialize(deserializer)?;
        let waiting = waiting
            .into_iter()
            .map(|(id, InheritedWaiting { time, task, attempts, reason, abandoned_by })| {
                (id, Waiting { time, task, attempts, reason, abandoned_by, ..Waiting::default() })
            })
            .collect_tree();
        Ok(Self { deadline_ms, cursor, marks, waiting, releases, closed, closings, durable: Durable::default() })
    }

    #[must_use]
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    #[must_use]
    pub fn has_passed(&self, id: &QuestionId) -> bool {
        self.cursor.is_some_and(|cursor| id.position < cursor)
    }

    /// Whether an event that does not wait has had its task, or needs none under the active bundle.
    fn is_handled(&self, id: &QuestionId) -> bool {
        let Durable { sweep, history, declined, .. } = &self.durable;
        let marks = if self.has_passed(id) { history } else { &self.marks };
        sweep.or(self.cursor).is_some_and(|checked| id.position < checked)
            || marks.contains(&id.mark())
            || declined.get(id).is_some_and(|declined| declined.why == Closing::Rejected)
    }

    /// The waiting question that a task's next attempt would answer. `None` if the task has no failed attempt, or the task will not be
    /// retried.
    #[must_use]
    pub fn waiting_for(&self, task: &Task) -> Option<&Waiting> {
        let waiting = match task.question_id() {
            Some(id) => self.waiting.get(&id),
            None => self.durable.retries.get(&task.trigger),
        };
        waiting.filter(|waiting| waiting.task == Some(task.spec.index))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum QueueChange {
    /// No task could be created for a question. It moves to the waiting list, so that the cursor can pass it.
    Defer {
        id: QuestionId,
        time: u64,
        reason: String,
    },
    Close {
        id: QuestionId,
        why: Closing,
    },
    /// Moves the cursor.
    Advance(Position),
    /// Moves the sweep that began when [`State::activations`] got this value.
    Sweep {
        activations: u64,
        to: Position,
    },
    /// Moves the floor over blocks whose deadline has passed.
    Floor(Position),
    /// Like `Close`, for a verdict of the bundle that was active at this value of [`State::activations`].
    Decline {
        activations: u64,
        id: QuestionId,
        why: Closing,
        time: u64,
        reason: String,
    },
    /// Gives up the slot or request whose last attempt was this task.
    CloseRetry {
        task: TaskId,
        why: Closing,
    },
    /// Lets a slot or request wait again whose task a former bundle has wrongly called answered.
    Reopen {
        task: TaskId,
    },
}

impl QueueChange {
    /// The first ledger version that has this change.
    #[must_use]
    pub const fn since(&self) -> u32 {
        match self {
            Self::Defer { .. } | Self::Close { .. } | Self::Advance(_) => 4,
            Self::Sweep { .. }
            | Self::Floor(_)
            | Self::Decline { .. }
            | Self::CloseRetry { .. }
            | Self::Reopen { .. } => 5,
        }
    }
}

/// Changes that each voter verifies against its own chain endpoint. A change that no longer applies is skipped.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueUpdate {
    /// [`Queue::releases`] as the voters saw it. If it has changed since, the cursor does not advance.
    pub releases: u64,
    pub changes: Vec<QueueChange>,
}

impl QueueUpdate {
    /// The first ledger version that has all of these changes.
    pub(crate) const fn since(&self) -> u32 {
        let mut since = 4;
        let mut rest = self.changes.as_slice();
        while let [change, others @ ..] = rest {
            if change.since() > since {
                since = change.since();
            }
            rest = others;
        }
        since
    }
}

/// How far the cluster has processed an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Intake {
    /// The ledger has no record of the event.
    New,
    /// The event is on the waiting list, and has no task yet.
    Deferred,
    /// The event is already handled, and gets no further task.
    Taken,
}

impl Settings {
    /// Capacity of the waiting list.
    #[must_use]
    pub fn max_waiting(&self) -> usize {
        self.retention.clamp(16, 1024) as usize
    }

    /// Maximum number of handled events at or after the cursor. The default allows 35 events per second on Ethereum, where the cursor lags
    /// by half an hour.
    #[must_use]
    pub fn max_marks(&self) -> usize {
        self.max_waiting() * 64
    }
}

impl State {
    /// How long the cluster keeps retrying a question, counted from the timestamp of its block. `None` if a question gets a single attempt.
    #[must_use]
    pub fn deadline_ms(&self) -> Option<u64> {
        let is_timed = self.settings.as_ref().is_some_and(|settings| matches!(settings.expiry, Expiry::Ms(_)));
        Some(self.queue.deadline_ms).filter(|ms| is_timed && *ms > 0)
    }

    /// Whether the deadline of a question has passed. Both times are block timestamps.
    #[must_use]
    pub fn is_past_deadline(&self, asked: u64, now: u64) -> bool {
        self.deadline_ms().is_some_and(|ms| now.saturating_sub(asked).saturating_mul(1000) >= ms)
    }

    /// The time until the deadline of a question, if there is one. Both arguments are block timestamps.
    #[must_use]
    pub fn time_left(&self, asked: u64, now: u64) -> Option<Duration> {
        Some(Duration::from_millis(self.deadline_ms()?).saturating_sub(Duration::from_secs(now.saturating_sub(asked))))
    }

    /// Before version 4, the result is accurate only for events that are still among the recent triggers.
    #[must_use]
    pub fn intake(&self, id: &QuestionId) -> Intake {
        let Some(cluster) = &self.cluster else { return Intake::New };
        let trigger = id.trigger(cluster.service.chain_id);
        let is_taken = match self.queue.waiting.get(id) {
            Some(waiting) if waiting.task.is_none() && !self.plans.contains_key(&trigger) => return Intake::Deferred,
            Some(_) => true,
            None => self.queue.is_handled(id) || self.is_used(&trigger),
        };
        if is_taken { Intake::Taken } else { Intake::New }
    }

    /// Whether a trigger is already consumed, so that it cannot create another task. `block` is the number of its task's reference block.
    #[must_use]
    pub fn is_used_at(&self, trigger: &TriggerId, block: u64) -> bool {
        match QuestionId::of_trigger(trigger, block).filter(|_| self.rules().has_question_queue()) {
            Some(id) => self.intake(&id) == Intake::Taken,
            None => self.is_used(trigger),
        }
    }

    /// The task of a question, if the question is waiting or the task is unsettled (see [`Task::is_unsettled`]).
    #[must_use]
    pub fn task_of(&self, id: &QuestionId) -> Option<&Task> {
        match self.queue.waiting.get(id) {
            Some(waiting) => self.tasks.get(&waiting.task?),
            None => self.unsettled_tasks().find(|task| task.question_id().as_ref() == Some(id)),
        }
    }
}

/// Truncates a reason to [`MAX_REASON_BYTES`] and replaces control characters. The result is replicated state, so this rule
/// cannot change: readers make it [printable](eigenshift_types::Printable).
#[must_use]
pub fn short_reason(reason: &str) -> String {
    let fits = reason.char_indices().take_while(|(at, letter)| at + letter.len_utf8() <= MAX_REASON_BYTES);
    fits.map(|(_, letter)| if letter.is_control() { ' ' } else { letter }).collect()
}
