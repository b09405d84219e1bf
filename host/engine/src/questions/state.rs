//! What the driver remembers, and how reports change it. The functions here do no I/O. Times are monotonic.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use eigenshift_ledger::queue::{MAX_CHANGES, Position, QuestionId, QueueChange};
use eigenshift_ledger::state::TaskId;
use eigenshift_types::TaskIndex;

use super::finality::{Answer, Finality, Unconfirmed};
use super::schedule::{Schedule, Subject};

/// When this many failures and changes are waiting to be recorded in the ledger, the leader stops reading events.
const MAX_UNRECORDED: usize = 4 * MAX_CHANGES;
/// How often the voters may refuse to record a failure. The [cursor](super::cursor) later finds the question again.
const MAX_REFUSALS: u32 = 5;
const REFUSAL_DELAY: Duration = Duration::from_secs(1);
/// For this long after the leader has worked on a new question, that question is assumed to need CPU time.
const NEW_QUESTION_PERIOD: Duration = Duration::from_secs(2);
/// Minimum time between two polls about a task.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Recurring work. At most one job of each kind runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Routine {
    Cursor,
    Sweep,
    StateProbe,
    TermsCheck,
    Reopening,
    Finality,
    Proposal,
    /// Proposes one change of a list that the voters have refused.
    SingleProposal,
}

/// What has become of an attempt that the leader wanted to start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Start {
    Started,
    /// Its terms could not be derived or approved.
    NoTerms,
    /// No task could be created, for this reason.
    Failed(String),
    /// It continues when its slow gather has ended.
    Observing,
    /// No attempt can start for this long.
    Blocked(Duration),
    /// It needs no further attempt.
    Closing(QueueChange),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Proposal {
    Committed,
    NotApproved,
    Failed,
}

#[derive(Debug)]
pub(super) enum Report {
    /// The intake works on a new question.
    Arriving,
    /// The intake has tried to create the tasks of a chain's events before this position. None is the AVS's own chain.
    Read(Option<u64>, Position),
    /// No task could be created, for this reason.
    Failed(QuestionId, String),
    /// The cursor has found an event of this chain without a record.
    Missed(Option<u64>, QuestionId, String),
    MayBeClosed(QuestionId),
    RetryRequested(Option<QuestionId>),
    Checked(Subject, Option<QueueChange>),
    Attempted(Subject, Start),
    Proposed(Routine, Proposal),
    Polled(TaskId),
    Probed {
        unreadable_block: Option<u64>,
    },
    TermsChecked {
        id: QuestionId,
        are_outdated: bool,
    },
    /// A task that was to be reopened is checked again after this time.
    NotReopened(TaskIndex, Duration),
    Finality(Answer, Finality),
    /// The routine is due again after this time.
    Finished(Routine, Duration),
}

/// Why a question has no task.
#[derive(Clone)]
pub(super) struct Failure {
    pub reason: String,
    pub refusals: u32,
    pub due: Duration,
}

/// A change that this node has checked, and that is not committed yet.
pub(super) struct Change {
    pub change: QueueChange,
    /// The routine that will propose it, and whether it has begun to.
    pub routine: Routine,
    pub is_proposed: bool,
    /// When the attempt was due that this change takes the place of.
    pub attempt_due: Option<Duration>,
}

/// What other components read.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Summary {
    pub is_busy: bool,
    pub unreadable_block: Option<u64>,
}

#[derive(Default)]
pub(super) struct LocalState {
    pub schedule: Schedule,
    /// When each routine is due. None while it runs.
    pub routines: BTreeMap<Routine, Option<Duration>>,
    pub read_to: BTreeMap<Option<u64>, Position>,
    pub has_new_until: Duration,
    pub retry_requests: BTreeSet<Option<QuestionId>>,

    /// Each stays until the ledger has recorded it, or needs no record.
    pub failures: BTreeMap<QuestionId, Failure>,
    /// Questions with a running task that this node's plugin considers invalid or answered.
    pub closing_hints: BTreeSet<QuestionId>,
    /// What may have run out of time, and when each may be listed again.
    pub overdue: BTreeSet<Subject>,
    pub next_checks: BTreeMap<Subject, Duration>,
    pub next_overdue_scan: Duration,
    pub checking: BTreeSet<Subject>,
    pub changes: BTreeMap<Subject, Change>,
    /// What the voters have refused to close. Its next attempt starts without a check.
    pub kept_open: BTreeSet<Subject>,

    /// The attempts that are starting, with the times at which they were due.
    pub starting: BTreeMap<Subject, Duration>,
    pub next_start: Duration,
    /// The attempts that wait for a slow gather, each with whether that has ended.
    pub observing: BTreeMap<Subject, bool>,
    /// For each task that may have stalled: when it may be polled again. None during a poll.
    pub polls: BTreeMap<TaskId, Option<Duration>>,
    /// The tasks that were running when a member asked for a retry, as it does after an unlock.
    pub maybe_unlocked: BTreeSet<TaskId>,

    /// A value of `State::activations`, and when each answered slot or request is checked under that bundle.
    pub reopening: (u64, BTreeMap<TaskIndex, Duration>),
    /// The [`inputs`](super::sweep::inputs) of the sweep's last step.
    pub sweep_inputs: Option<(u64, bool)>,
    pub unconfirmed: Unconfirmed,
    pub unreadable_block: Option<u64>,
    pub next_accusation: Duration,
    /// The consecutive samples in which the leader has repeated a task under outdated terms.
    pub outdated_repeats: Vec<QuestionId>,
}

impl LocalState {
    pub fn summary(&self) -> Summary {
        Summary { is_busy: self.failures.len() >= MAX_UNRECORDED, unreadable_block: self.unreadable_block }
    }

    pub fn is_due(&self, routine: Routine, now: Duration) -> bool {
        self.routines.get(&routine).is_none_or(|due| due.is_some_and(|due| due <= now))
    }

    /// Whether a job or a change for the subject is under way. Only one may be.
    pub fn is_in_progress(&self, subject: Subject) -> bool {
        self.checking.contains(&subject) || self.starting.contains_key(&subject) || self.changes.contains_key(&subject)
    }

    pub fn accepts_changes(&self) -> bool {
        self.changes.len() < MAX_UNRECORDED
    }

    pub fn apply(&mut self, report: Report, now: Duration) {
        match report {
            Report::Arriving => self.has_new_until = now + NEW_QUESTION_PERIOD,
            Report::Read(chain, position) => drop(self.read_to.insert(chain, position)),
            // The intake will get to it.
            Report::Missed(chain, id, _) if self.read_to.get(&chain).is_none_or(|read| id.position >= *read) => {}
            Report::Failed(id, reason) | Report::Missed(_, id, reason) => {
                self.failures.entry(id).or_insert(Failure { reason, refusals: 0, due: now });
            }
            Report::MayBeClosed(id) => drop(self.closing_hints.insert(id)),
            Report::RetryRequested(id) => drop(self.retry_requests.insert(id)),
            Report::Checked(subject, change) => {
                self.checking.remove(&subject);
                match change {
                    Some(change) => self.add_change(subject, change, None),
                    None => self.forget_failure(subject),
                }
            }
            Report::Attempted(subject, start) => self.note_attempt(subject, start, now),
            Report::Proposed(routine, outcome) => self.note_proposal(routine, outcome, now),
            Report::Polled(task) => drop(self.polls.insert(task, Some(now + POLL_INTERVAL))),
            Report::Probed { unreadable_block } => self.unreadable_block = unreadable_block,
            Report::TermsChecked { id, are_outdated: true } => self.outdated_repeats.push(id),
            Report::TermsChecked { .. } => self.outdated_repeats.clear(),
            Report::NotReopened(task, delay) => drop(self.reopening.1.insert(task, now + delay)),
            Report::Finality(answer, finality) => self.unconfirmed.note(answer, finality),
            Report::Finished(routine, delay) => drop(self.routines.insert(routine, Some(now + delay))),
        }
    }

    fn add_change(&mut self, subject: Subject, change: QueueChange, attempt_due: Option<Duration>) {
        self.changes.insert(subject, Change { change, routine: Routine::Proposal, is_proposed: false, attempt_due });
    }

    fn forget_failure(&mut self, subject: Subject) {
        if let Subject::Event(id) = subject {
            self.failures.remove(&id);
        }
    }

    fn note_attempt(&mut self, subject: Subject, start: Start, now: Duration) {
        let due = self.starting.remove(&subject).unwrap_or(now);
        match (start, subject) {
            (Start::Started, _) => self.schedule.note_start(subject, true),
            (Start::Failed(reason), Subject::Event(id)) => self.apply(Report::Failed(id, reason), now),
            (Start::NoTerms | Start::Failed(_), _) => self.schedule.note_start(subject, false),
            (Start::Observing, _) => drop(self.observing.insert(subject, false)),
            (Start::Closing(change), _) => self.add_change(subject, change, Some(due)),
            (Start::Blocked(delay), _) => {
                self.next_start = now + delay;
                self.schedule.postpone(subject, due, now);
            }
        }
    }

    fn note_proposal(&mut self, routine: Routine, outcome: Proposal, now: Duration) {
        let proposed: Vec<_> =
            self.changes.extract_if(.., |_, known| known.routine == routine && known.is_proposed).collect();
        // One question on which the voters disagree must not block the others.
        let must_split = outcome == Proposal::NotApproved && proposed.len() > 1;
        for (subject, change) in proposed {
            if outcome == Proposal::Committed {
                self.forget_failure(subject);
            } else if must_split {
                self.changes.insert(subject, Change { routine: Routine::SingleProposal, is_proposed: false, ..change });
            } else if let Some(due) = change.attempt_due {
                self.kept_open.insert(subject);
                self.schedule.postpone(subject, due, now);
            } else if let Some(failure) = subject.event().and_then(|id| self.failures.get_mut(&id)) {
                failure.refusals += 1;
                failure.due = now + REFUSAL_DELAY;
            }
        }
        self.failures.retain(|_, failure| failure.refusals < MAX_REFUSALS);
    }
}
