//! Task latencies and the time of the last plugin change, as this node measures them.

use std::collections::BTreeMap;
use std::time::Duration;

use eigenshift_ledger::{Phase, State, Task};
use eigenshift_types::duration::millis;
use eigenshift_types::{B256, Outcome, TaskIndex};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// Maximum number of tasks whose times are retained. Live tasks are never evicted.
const MAX_TASKS: usize = 256;

/// The upper bounds of a histogram's buckets, in seconds.
pub const BOUNDS: [f64; 16] =
    [0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 120.0, 300.0, 600.0, 900.0, 1800.0];

/// When the steps of one task completed, in milliseconds since this node first saw the task.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TaskTimes {
    /// How long this node has known the task.
    pub age_ms: u64,
    /// When the latest attempt began. Absent during the first one that this node has seen.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retried_ms: Option<u64>,
    /// When the last certificate was committed.
    pub certified_ms: Option<u64>,
    /// When the transaction that submits the result was recorded in the ledger.
    pub sent_ms: Option<u64>,
    /// When the task ended.
    pub ended_ms: Option<u64>,
}

/// A step of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case", const_into_str)]
pub enum TimedStep {
    /// From task creation to the last certificate.
    Answer,
    /// From the last certificate to the recorded transaction intent.
    Send,
    /// From the intent to the transaction's confirmation.
    Confirm,
}

impl TimedStep {
    pub const ALL: [Self; 3] = [Self::Answer, Self::Send, Self::Confirm];

    /// The step's name in metrics.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        self.into_str()
    }
}

/// The latency distribution of one step.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Histogram {
    /// Sample counts for each bound, plus an overflow bucket. The buckets are not cumulative.
    pub buckets: [u64; BOUNDS.len() + 1],
    /// The sum of all samples, in seconds.
    pub sum: f64,
}

impl Histogram {
    fn add(&mut self, took: Duration) {
        let seconds = took.as_secs_f64();
        let bucket = BOUNDS.iter().position(|bound| seconds <= *bound).unwrap_or(BOUNDS.len());
        if let Some(count) = self.buckets.get_mut(bucket) {
            *count += 1;
        }
        self.sum += seconds;
    }
}

/// Times are monotonic.
struct Timestamps {
    created: Duration,
    /// The log index that began the latest attempt.
    attempt: u64,
    retried: Option<Duration>,
    certified: Option<Duration>,
    sent: Option<Duration>,
    ended: Option<Duration>,
}

#[derive(Default)]
struct Inner {
    tasks: BTreeMap<TaskIndex, Timestamps>,
    /// The active bundle, and when it became active. The time is None if this node did not see the activation.
    bundle: B256,
    activated_at: Option<Duration>,
    steps: [Histogram; 3],
}

#[derive(Default)]
pub struct Times(Mutex<Inner>);

impl Inner {
    fn update(&mut self, task: &Task, now: Duration) {
        let timestamps = self.tasks.entry(task.spec.index).or_insert(Timestamps {
            created: now,
            attempt: task.created_at,
            retried: None,
            certified: None,
            sent: None,
            ended: None,
        });
        if timestamps.attempt != task.created_at {
            timestamps.attempt = task.created_at;
            timestamps.retried = Some(now);
            timestamps.ended = None;
        }
        let [answer, send, confirm] = &mut self.steps;
        if timestamps.certified.is_none() && task.certificates.len() >= task.spec.keys_expected as usize {
            timestamps.certified = Some(now);
            answer.add(now.saturating_sub(timestamps.created));
        }
        let is_sent = matches!(task.phase, Phase::Submitting | Phase::Closed(Outcome::Finalized { .. }));
        if is_sent && timestamps.sent.is_none() {
            timestamps.sent = Some(now);
            send.add(now.saturating_sub(timestamps.certified.unwrap_or(now)));
        }
        if task.is_live() {
            timestamps.ended = None;
        } else if timestamps.ended.is_none() {
            timestamps.ended = Some(now);
            if let (Some(sent), Phase::Closed(Outcome::Finalized { .. })) = (timestamps.sent, &task.phase) {
                confirm.add(now.saturating_sub(sent));
            }
        }
    }
}

impl Times {
    /// Updates the times of all live tasks, and of those that have ended since the last call.
    pub fn update<'a>(&self, state: &'a State, ended: impl Iterator<Item = &'a Task>, now: Duration) {
        let mut inner = self.0.lock();
        if inner.bundle != state.bundle {
            inner.activated_at = (!inner.bundle.is_zero()).then_some(now);
            inner.bundle = state.bundle;
        }
        for task in state.live_tasks().chain(ended) {
            inner.update(task, now);
        }
        // An evicted live task would reappear as new, and its steps would be counted twice.
        let excess = inner.tasks.len().saturating_sub(MAX_TASKS);
        inner.tasks.extract_if(.., |index, _| state.live_task(*index).is_none()).take(excess).for_each(drop);
    }

    pub fn of(&self, task: TaskIndex, now: Duration) -> Option<TaskTimes> {
        let inner = self.0.lock();
        let Timestamps { created, retried, certified, sent, ended, .. } = inner.tasks.get(&task)?;
        let since = |at: Duration| millis(at.saturating_sub(*created));
        Some(TaskTimes {
            age_ms: since(now),
            retried_ms: retried.map(since),
            certified_ms: certified.map(since),
            sent_ms: sent.map(since),
            ended_ms: ended.map(since),
        })
    }

    /// How long ago this node saw the active bundle become active.
    pub fn since_swap(&self, now: Duration) -> Option<u64> {
        self.0.lock().activated_at.map(|at| millis(now.saturating_sub(at)))
    }

    /// One histogram for each of [`TimedStep::ALL`].
    pub fn steps(&self) -> [Histogram; 3] {
        self.0.lock().steps
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use eigenshift_testing::ledger::Sim;

    #[test]
    fn the_steps_of_a_slow_task_count_once_while_many_others_end() {
        let mut sim = Sim::with(|_| {});
        sim.log_as(0, &sim.create(0, true));
        sim.log_as(0, &sim.certify(0, "k", &[0, 1, 2], 1));
        let times = Times::default();
        let state = sim.state();
        let mut other = Task { phase: Phase::Closed(Outcome::Expired), ..state.tasks[&0].clone() };
        other.certificates.clear();
        for index in 1..300 {
            other.spec.index = index;
            times.update(state, [&other].into_iter(), Duration::ZERO);
        }
        assert_eq!(times.steps()[0].buckets.iter().sum::<u64>(), 1);
        assert_eq!([0, 44, 45].map(|index| times.of(index, Duration::ZERO).is_some()), [true, false, true]);
    }

    #[test]
    fn a_later_attempt_has_its_own_start() {
        let mut sim = Sim::with(|_| {});
        sim.log_as(0, &sim.create(0, true));
        let mut state = sim.state().clone();
        let times = Times::default();
        let retried = [(0, 0), (240, 1), (243, 0)].map(|(seconds, later)| {
            let now = Duration::from_secs(seconds);
            state.tasks.get_mut(&0).unwrap().created_at += later;
            times.update(&state, std::iter::empty(), now);
            times.of(0, now).unwrap().retried_ms
        });
        assert_eq!(retried, [None, Some(240_000), Some(240_000)]);
    }

    #[test]
    fn a_step_counts_in_the_first_bucket_that_holds_it() {
        let mut histogram = Histogram::default();
        for ms in [25, 26, 1_800_000, 1_800_001] {
            histogram.add(Duration::from_millis(ms));
        }
        assert_eq!(histogram.buckets, [1, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 1]);
        assert!((histogram.sum - 3600.052).abs() < 1e-9);
    }
}
