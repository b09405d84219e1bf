//! Answers, latency and backlog over time, for the page's chart. Kept in memory since the node's start.

use std::collections::VecDeque;

use eigenshift_env::Clock;
use eigenshift_ledger::queue::Closing;
use eigenshift_types::B256;

use crate::{Ending, Event, Subscriber};
#[cfg(feature = "openapi")]
use eigenshift_types::schemas;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

const MAX_ACTIVATIONS: usize = 64;

/// How far a history reaches back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub enum Range {
    #[serde(rename = "5m")]
    Minutes,
    #[default]
    #[serde(rename = "1h")]
    Hour,
    #[serde(rename = "24h")]
    Day,
}

impl Range {
    const ALL: [Self; 3] = [Self::Minutes, Self::Hour, Self::Day];

    const fn step_ms(self) -> u64 {
        match self {
            Self::Minutes => 5_000,
            Self::Hour => 60_000,
            Self::Day => 900_000,
        }
    }

    const fn steps(self) -> u64 {
        match self {
            Self::Minutes | Self::Hour => 60,
            Self::Day => 96,
        }
    }

    /// The start of the step that contains this time.
    const fn step_of(self, unix_ms: u64) -> u64 {
        unix_ms - unix_ms % self.step_ms()
    }

    /// The start of the oldest step that is still in range.
    const fn first_step(self, now_ms: u64) -> u64 {
        self.step_of(now_ms).saturating_sub((self.steps() - 1) * self.step_ms())
    }
}

/// One step of a history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct HistoryPoint {
    /// Unix time at which the step begins.
    pub at_ms: u64,
    /// Tasks that ended with an answer.
    pub answers: u32,
    /// Attempts that ended without one.
    pub failures: u32,
    /// Mean time from a task's creation to its answer. None without answers.
    pub latency_ms: Option<u64>,
    pub max_latency_ms: Option<u64>,
    /// The highest number of open questions, slots and requests.
    pub backlog: usize,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Activation {
    /// Unix time.
    pub at_ms: u64,
    #[cfg_attr(feature = "openapi", schema(value_type = schemas::Hex32))]
    pub bundle: B256,
    /// The bundle's name and version, if this node has loaded it.
    pub version: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct History {
    pub step_ms: u64,
    /// Unix times of the range's start, and of now.
    pub from_ms: u64,
    pub to_ms: u64,
    /// Oldest first, without gaps. They begin no earlier than the node's start.
    pub points: Vec<HistoryPoint>,
    pub activations: Vec<Activation>,
}

/// One change to a history.
#[derive(Clone, Copy)]
enum Sample {
    Ended(Ending),
    /// A question, slot or request has ended for good without an answer.
    Loss,
    Counted {
        backlog: usize,
        activated: Option<B256>,
    },
}

#[derive(Clone, Copy, Default)]
struct Bucket {
    point: HistoryPoint,
    latency_sum_ms: u64,
    timed_answers: u64,
    /// The backlog of the step's last sample, which lasts until the next one.
    last_backlog: usize,
}

#[derive(Default)]
struct Series {
    /// For each of [`Range::ALL`], the steps that had a sample. At most one of them is out of range.
    steps: [VecDeque<Bucket>; 3],
    activations: VecDeque<(u64, B256)>,
    last_answer_ms: Option<u64>,
    last_loss_ms: Option<u64>,
}

#[derive(Default)]
pub struct Recorder(Mutex<Series>);

impl Recorder {
    fn record(&self, now_ms: u64, sample: Sample) {
        let mut series = self.0.lock();
        match sample {
            Sample::Ended(Ending::Answered { .. }) => series.last_answer_ms = Some(now_ms),
            Sample::Ended(Ending::Failed { is_loss: true }) | Sample::Loss => series.last_loss_ms = Some(now_ms),
            Sample::Counted { activated: Some(bundle), .. } => {
                series.activations.truncate(MAX_ACTIVATIONS - 1);
                series.activations.push_front((now_ms, bundle));
            }
            _ => {}
        }
        for (range, steps) in Range::ALL.into_iter().zip(&mut series.steps) {
            let at_ms = range.step_of(now_ms);
            // The system clock may have been set back.
            while steps.pop_back_if(|step| step.point.at_ms > at_ms).is_some() {}
            if steps.back().is_none_or(|step| step.point.at_ms < at_ms) {
                let backlog = steps.back().map_or(0, |step| step.last_backlog);
                steps.push_back(Bucket {
                    point: HistoryPoint { at_ms, backlog, ..HistoryPoint::default() },
                    ..Bucket::default()
                });
            }
            while steps.get(1).is_some_and(|step| step.point.at_ms <= range.first_step(now_ms)) {
                steps.pop_front();
            }
            if let Some(step) = steps.back_mut() {
                step.add(sample);
            }
        }
    }

    /// How many seconds ago the last answer and the last loss were.
    pub fn latest(&self, now_ms: u64) -> [Option<u64>; 2] {
        let series = self.0.lock();
        [series.last_answer_ms, series.last_loss_ms].map(|at_ms| Some(now_ms.saturating_sub(at_ms?) / 1000))
    }

    pub fn history(&self, range: Range, now_ms: u64, version: impl Fn(B256) -> Option<String>) -> History {
        let series = self.0.lock();
        let from_ms = range.first_step(now_ms);
        let recorded = Range::ALL.into_iter().zip(&series.steps).filter(|(known, _)| *known == range);
        let mut recorded = recorded.flat_map(|(_, steps)| steps).peekable();
        let mut latest: Option<&Bucket> = None;
        let mut points = Vec::new();
        for at_ms in (0..range.steps()).map(|step| from_ms + step * range.step_ms()).take_while(|at| *at <= now_ms) {
            while let Some(step) = recorded.next_if(|step| step.point.at_ms <= at_ms) {
                latest = Some(step);
            }
            points.extend(latest.map(|step| {
                let quiet = HistoryPoint { at_ms, backlog: step.last_backlog, ..HistoryPoint::default() };
                if step.point.at_ms == at_ms { step.point } else { quiet }
            }));
        }
        let activations = series.activations.iter().rev().filter(|(at_ms, _)| *at_ms >= from_ms);
        let activations = activations.map(|&(at_ms, bundle)| Activation { at_ms, bundle, version: version(bundle) });
        History { step_ms: range.step_ms(), from_ms, to_ms: now_ms, points, activations: activations.collect() }
    }
}

impl Bucket {
    fn add(&mut self, sample: Sample) {
        let point = &mut self.point;
        match sample {
            Sample::Ended(Ending::Answered { latency_ms }) => {
                point.answers = point.answers.saturating_add(1);
                point.max_latency_ms = point.max_latency_ms.max(latency_ms);
                self.latency_sum_ms = self.latency_sum_ms.saturating_add(latency_ms.unwrap_or_default());
                self.timed_answers += u64::from(latency_ms.is_some());
                point.latency_ms = self.latency_sum_ms.checked_div(self.timed_answers);
            }
            Sample::Ended(Ending::Failed { .. }) => point.failures = point.failures.saturating_add(1),
            Sample::Counted { backlog, .. } => {
                point.backlog = point.backlog.max(backlog);
                self.last_backlog = backlog;
            }
            Sample::Ended(Ending::Delayed) | Sample::Loss => {}
        }
    }
}

impl Subscriber for Recorder {
    fn on_event(&self, event: Event<'_>, clock: &dyn Clock) {
        let sample = match event {
            Event::AttemptEnded { ending, .. } => Sample::Ended(ending),
            // Anybody can ask an invalid question.
            Event::Closed { why, .. } if why.leaves_unanswered() && why != Closing::Rejected => Sample::Loss,
            Event::Counted { open, activated } => Sample::Counted { backlog: open, activated },
            _ => return,
        };
        self.record(clock.unix_ms(), sample);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START_MS: u64 = 1_800_000_000_000;

    #[test]
    fn quiet_steps_keep_the_backlog_and_a_step_has_the_mean_latency() {
        let recorder = Recorder::default();
        recorder.record(START_MS, Sample::Counted { backlog: 9, activated: None });
        for latency_ms in [Some(10), None, Some(30)] {
            recorder.record(START_MS + 1, Sample::Ended(Ending::Answered { latency_ms }));
        }
        recorder.record(START_MS + 1, Sample::Counted { backlog: 6, activated: Some(B256::ZERO) });
        let history = recorder.history(Range::Minutes, START_MS + 10_000, |_| None);
        let rows: Vec<_> = history.points.iter().map(|at| (at.answers, at.latency_ms, at.backlog)).collect();
        assert_eq!(rows, [(3, Some(20), 9), (0, None, 6), (0, None, 6)]);
        assert_eq!(history.activations.len(), 1);

        let later = recorder.history(Range::Minutes, START_MS + 3_600_000, |_| None);
        assert!(later.points.len() == 60 && later.points.iter().all(|point| point.backlog == 6));
        assert!(later.activations.is_empty());
    }

    #[test]
    fn memory_is_bounded_whatever_the_clock_does() {
        let recorder = Recorder::default();
        let sample = Sample::Counted { backlog: 0, activated: Some(B256::ZERO) };
        for second in (0..200_000).step_by(7).chain([5, u64::MAX / 2000]) {
            recorder.record(START_MS + second * 1000, sample);
            let series = recorder.0.lock();
            assert!(series.steps.iter().all(|steps| steps.len() <= 97) && series.activations.len() <= MAX_ACTIVATIONS);
        }
    }
}
