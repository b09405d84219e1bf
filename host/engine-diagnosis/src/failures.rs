//! Reports the failures of a retry loop: counts each by its cause, and warns when they persist.

use std::fmt::Display;
use std::time::Duration;

use eigenshift_types::TaskIndex;

use crate::counters::{Counter, Counters};

/// How long a loop must fail without a success before the first warning. An election or an endpoint failover takes less.
const WARNING_DELAY: Duration = Duration::from_secs(30);

/// Minimum time between two warnings while a loop keeps failing.
const WARNING_INTERVAL: Duration = Duration::from_secs(300);

/// Failures that are further apart than this are not consecutive: the loop was idle, for example because this node did not lead.
const MAX_GAP: Duration = Duration::from_secs(120);

/// An error that a loop retries.
pub trait Failure: Display {
    /// Names the cause in counters and logs. It comes from a fixed set, which bounds metric cardinality.
    fn label(&self) -> &'static str;
}

/// The failures of one retry loop.
pub struct Failures {
    /// The counter under which failures are counted. The counter's code is the failure's [label](Failure::label).
    event: Counter,
    /// The prefix of each log line.
    message: &'static str,
    task: Option<TaskIndex>,
    streak: Option<Streak>,
}

/// Consecutive failures. Times are monotonic.
#[derive(Clone, Copy)]
struct Streak {
    first: Duration,
    last: Duration,
    next_warning: Duration,
}

impl Failures {
    pub const fn new(event: Counter, message: &'static str) -> Self {
        Self { event, message, task: None, streak: None }
    }

    /// Adds a task's index to each log line.
    pub const fn of_task(self, task: TaskIndex) -> Self {
        Self { task: Some(task), ..self }
    }

    /// Records the outcome of an attempt that ended at `now` (monotonic).
    pub fn record<T>(&mut self, counters: &Counters, now: Duration, outcome: &Result<T, impl Failure>) {
        let Err(error) = outcome else {
            self.streak = None;
            return;
        };
        let cause = error.label();
        let message = self.message;
        let task = self.task;
        counters.add(self.event, cause);
        if let Some(lasted) = self.extend_streak(now) {
            tracing::warn!(task, cause, "{message} (failing for {} s): {error}", lasted.as_secs());
        } else {
            tracing::debug!(task, cause, "{message}: {error}");
        }
    }

    /// Adds a failure. If a warning is due, returns how long the failures have lasted.
    fn extend_streak(&mut self, now: Duration) -> Option<Duration> {
        self.streak.take_if(|streak| now.saturating_sub(streak.last) > MAX_GAP);
        let streak = self.streak.get_or_insert(Streak { first: now, last: now, next_warning: now + WARNING_DELAY });
        streak.last = now;
        if now < streak.next_warning {
            return None;
        }
        streak.next_warning = now + WARNING_INTERVAL;
        Some(now.saturating_sub(streak.first))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Failure for &'static str {
        fn label(&self) -> &'static str {
            self
        }
    }

    /// Fails at each of these seconds. Returns the age of the streak at each warning.
    fn warnings(failures: &mut Failures, seconds: impl IntoIterator<Item = u64>) -> Vec<u64> {
        let due = seconds.into_iter().filter_map(|second| failures.extend_streak(Duration::from_secs(second)));
        due.map(|lasted| lasted.as_secs()).collect()
    }

    #[test]
    fn a_persistent_failure_warns_after_30_seconds_and_then_every_five_minutes() {
        assert_eq!(warnings(&mut Failures::new(Counter::PlanFailure, "failed"), 100..800), [30, 330, 630]);
    }

    #[test]
    fn a_success_restarts_the_delay() {
        let mut failures = Failures::new(Counter::PlanFailure, "failed");
        assert!(warnings(&mut failures, 0..29).is_empty());
        failures.record(&Counters::default(), Duration::from_secs(29), &Ok::<(), &'static str>(()));
        assert!(warnings(&mut failures, 30..60).is_empty());
        assert_eq!(warnings(&mut failures, [60]), [30]);
    }

    #[test]
    fn failures_that_are_far_apart_are_not_consecutive() {
        assert_eq!(warnings(&mut Failures::new(Counter::PlanFailure, "failed"), [0, 3600, 7200, 7240]), [40]);
    }

    #[test]
    fn each_failure_is_counted_by_its_cause() {
        let counters = Counters::default();
        let mut failures = Failures::new(Counter::PlanFailure, "failed");
        for outcome in [Err("chain"), Ok(()), Err("plugin-trap"), Err("chain")] {
            failures.record(&counters, Duration::ZERO, &outcome);
        }
        assert_eq!(["chain", "plugin-trap"].map(|cause| counters.get("plan-failure", cause)), [2, 1]);
    }
}
