//! Decides whether evidence accuses the leader. The loops collect it, and pass it to [`Health::report`](super::Health::report).
//! The functions here do no I/O. Times are monotonic.

use std::time::Duration;

use eigenshift_ledger::queue::QuestionId;
use eigenshift_ledger::settings::Policy;
use eigenshift_types::{BlockRef, NodeId, TaskIndex};

use super::deadline::{Deadline, Excuse};
use crate::context::Timeouts;

/// A leader is left once this many of its own certificates or operator sets are invalid within one check. Races explain fewer.
const MAX_FORGERIES: u32 = 8;
/// A voter accuses a leader whose sweep has not done in this time what the voter could have done.
const SWEEP_TIMEOUT: Duration = Duration::from_secs(600);

/// What a loop has observed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Evidence<'a> {
    /// The leader has committed this many invalid certificates or operator sets since the last check.
    Forgeries(NodeId, u32),
    /// The task is invalid or, with `unverified_for`, cannot be verified. `is_behind` is about this node's endpoint.
    InvalidTask {
        creator: NodeId,
        task: TaskIndex,
        why: &'a str,
        unverified_for: Option<Duration>,
        is_behind: Option<bool>,
    },
    /// The leader has let this node's observation expire unused. The text is that of the complaint.
    HeldObservation(NodeId, &'a str),
    /// The leader has made no progress. Running long calls can explain `slow_time` of that.
    Standstill {
        leader: NodeId,
        stalled_for: Duration,
        is_transfer_due: bool,
        policy: Option<Policy>,
        slow_time: Duration,
    },
    /// The schedule of retries has found this question or task neglected.
    NeglectedRetry(String),
    OutdatedTerms(QuestionId),
    /// The work is not done. The last field says why long calls may delay it, and how long one takes.
    Outstanding(Work<'a>, Deadline, Option<(Excuse, Duration)>),
}

/// Something that the leader must do by a [`Deadline`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Work<'a> {
    /// Create an event's task. `is_repeat`: this pass over the backlog has found an overdue event already.
    Event {
        block: BlockRef,
        is_repeat: bool,
    },
    Timer(&'a str),
    Schedule(&'a str),
    /// Get a result for a task that this operator has signed.
    Result(TaskIndex),
    Expiry(TaskIndex),
    /// Commit the complaints about a faulty task.
    Complaint(TaskIndex),
    /// Withdraw a plan for a slot that needs a task. This is due at once, so the timeout only spaces the accusations.
    WrongPlan,
    Sweep,
}

impl Work<'_> {
    /// The first wait of the work's deadline. The loops need it beforehand, because they collect costly evidence only when it is due.
    pub fn timeout(self, timeouts: &Timeouts) -> Duration {
        match self {
            Self::Event { .. } | Self::Expiry(_) => timeouts.suspicion_delay(),
            Self::Timer(_) | Self::Schedule(_) | Self::Result(_) | Self::WrongPlan => timeouts.overdue,
            Self::Complaint(_) => timeouts.rejection_period(),
            Self::Sweep => SWEEP_TIMEOUT,
        }
    }
}

/// What this node knows besides the evidence.
pub(super) struct View {
    pub now: Duration,
    pub timeouts: Timeouts,
    pub leads: bool,
    pub is_auditor: bool,
    pub is_healthy: bool,
    pub fees_calm_for: Duration,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Judgment {
    Dismiss,
    /// Discard the work's deadline.
    Forget,
    Postpone(Deadline),
    /// Report again with `is_behind`, which takes a poll of the voters.
    CheckEndpoint,
    Accuse(NodeId, String),
    /// The same without counting it, because the cluster may just be idle.
    AccuseIdle(NodeId, String),
    /// Accuse the members that have led during this period.
    AccuseRecent(Duration, String),
    /// Suspend the leader without a poll of the voters.
    Abandon,
}

pub(super) fn verdict(evidence: Evidence<'_>, view: &View) -> Judgment {
    let timeouts = &view.timeouts;
    // Fees that hold up all members excuse undone work.
    let is_held_by_fees = view.fees_calm_for < timeouts.overdue;
    let accuse_recent = |span: Duration, why: String| {
        if is_held_by_fees { Judgment::Dismiss } else { Judgment::AccuseRecent(span, why) }
    };
    match evidence {
        Evidence::Forgeries(_, count) if count < MAX_FORGERIES => Judgment::Dismiss,
        Evidence::Forgeries(leader, _) => {
            Judgment::Accuse(leader, "it commits invalid certificates or operator sets".to_owned())
        }
        Evidence::InvalidTask { creator, task, why, unverified_for, is_behind } => match (unverified_for, is_behind) {
            (Some(time), _) if time < timeouts.suspicion_delay() => Judgment::Dismiss,
            (Some(_), None) => Judgment::CheckEndpoint,
            (Some(_), Some(true)) => Judgment::Dismiss,
            _ => Judgment::Accuse(creator, format!("task {task} is not valid: {why}")),
        },
        Evidence::HeldObservation(leader, why) => Judgment::Accuse(leader, why.to_owned()),
        Evidence::Standstill { leader, stalled_for, is_transfer_due, policy, slow_time } => {
            let limit = match policy {
                _ if view.leads => return Judgment::Dismiss,
                _ if is_transfer_due => timeouts.overdue,
                _ if is_held_by_fees => return Judgment::Dismiss,
                Some(Policy::AfterTask | Policy::Every(_)) => timeouts.idle_turn,
                Some(Policy::IntervalMs(ms)) => timeouts.idle_turn.max(Duration::from_millis(ms) * 2),
                Some(Policy::Sticky) | None => return Judgment::Dismiss,
            };
            if stalled_for < limit.saturating_add(slow_time) {
                return Judgment::Dismiss;
            }
            let why =
                format!("it has led for {} s, or no task has started or ended for that long", stalled_for.as_secs());
            if is_transfer_due { Judgment::Abandon } else { Judgment::AccuseIdle(leader, why) }
        }
        Evidence::NeglectedRetry(subject) => {
            accuse_recent(timeouts.overdue, format!("{subject} has had no attempt for a long time"))
        }
        Evidence::OutdatedTerms(id) => {
            accuse_recent(timeouts.overdue, format!("question {id} is retried under outdated terms"))
        }
        Evidence::Outstanding(Work::Sweep, ..) if !view.is_healthy => Judgment::Forget,
        Evidence::Outstanding(_, deadline, _) if view.now < deadline.at => Judgment::Postpone(deadline),
        Evidence::Outstanding(work, deadline, calls) => {
            if let Some(later) = calls.and_then(|(excuse, call_time)| deadline.excuse(excuse, call_time, view.now)) {
                return Judgment::Postpone(later);
            }
            let why = match work {
                Work::Sweep => "the sweep of earlier events has stalled for ten minutes".to_owned(),
                _ if view.leads || !view.is_auditor => return Judgment::Dismiss,
                Work::Event { is_repeat: true, .. } => return Judgment::Dismiss,
                Work::Event { block, .. } => format!("an event in block {block} has no task"),
                Work::Timer(name) => format!("the timer {name:?} has not fired"),
                Work::Schedule(name) => format!("the schedule {name:?} has not fired"),
                Work::Result(task) => format!("task {task} has had no result for {} s", deadline.wait.as_secs()),
                Work::Expiry(task) => format!("task {task} has expired but is still open"),
                Work::Complaint(task) => format!("the complaint about task {task} has had no effect"),
                Work::WrongPlan => "it has planned a transaction for a slot that needs a task".to_owned(),
            };
            accuse_recent(if work == Work::Sweep { timeouts.overdue } else { deadline.wait }, why)
        }
    }
}

#[cfg(test)]
mod tests;
