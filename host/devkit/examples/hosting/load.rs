//! Generates tasks at a steady rate, measures their latency, and runs a malicious AVS beside them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use eigenshift_engine::AvsHandle;
use eigenshift_ledger::Phase;
use eigenshift_types::{Bytes, Outcome, TaskIndex, U256};
use parking_lot::Mutex;
use tokio::task::JoinSet;

use crate::stage::{FEED, Hosted, Kind, Stage, order};

/// Number of requests that the attacker keeps in flight.
const ATTACK_CONCURRENCY: usize = 16;
/// How long the attack runs before the measurement starts.
const ATTACK_WARM_UP: Duration = Duration::from_secs(10);
/// Timeout for the last tasks of a load. Tasks expire earlier, after 30 seconds.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(45);

/// The measured task latencies.
#[derive(Default)]
pub struct Times {
    ended: Vec<(Kind, Duration)>,
    pub failed: usize,
}

impl Times {
    pub fn count(&self) -> usize {
        self.ended.len()
    }

    /// Returns a percentile in milliseconds, over the AVSs of one kind or over all.
    pub fn percentile(&self, kind: Option<Kind>, percent: usize) -> f64 {
        let wanted = self.ended.iter().filter(|(of, _)| kind.is_none_or(|kind| kind == *of));
        let mut times: Vec<Duration> = wanted.map(|(_, time)| *time).collect();
        times.sort_unstable();
        let at = (times.len() * percent / 100).min(times.len().saturating_sub(1));
        times.get(at).map_or(f64::NAN, |time| time.as_secs_f64() * 1e3)
    }
}

#[derive(Default)]
struct Recorder {
    times: Mutex<Times>,
}

impl Recorder {
    /// Records each task's time, from when this node first sees the task to the task's end on this node.
    async fn watch(self: Arc<Self>, kind: Kind, handle: AvsHandle) {
        let mut changes = handle.changes();
        let mut open: BTreeMap<TaskIndex, Instant> = BTreeMap::new();
        loop {
            let now = Instant::now();
            handle.read(|state| {
                for (index, task) in &state.tasks {
                    match &task.phase {
                        Phase::Closed(outcome) => {
                            let Some(since) = open.remove(index) else { continue };
                            let mut times = self.times.lock();
                            match outcome {
                                Outcome::Done | Outcome::Finalized { .. } => times.ended.push((kind, now - since)),
                                _ => times.failed += 1,
                            }
                        }
                        _ => {
                            open.entry(*index).or_insert(now);
                        }
                    }
                }
            });
            if changes.changed().await.is_err() {
                return;
            }
        }
    }
}

pub struct Load<'a> {
    stage: &'a Stage,
    rate: f64,
    duration: Duration,
    recorder: Arc<Recorder>,
    _watching: JoinSet<()>,
}

impl<'a> Load<'a> {
    pub fn new(stage: &'a Stage, rate: f64, duration: Duration) -> Self {
        let recorder = Arc::new(Recorder::default());
        let mut watching = JoinSet::new();
        for (number, hosted) in honest(stage) {
            watching.spawn(Arc::clone(&recorder).watch(hosted.kind, hosted.leader(number).clone()));
        }
        Self { stage, rate, duration, recorder, _watching: watching }
    }

    /// Requests tasks from the AVSs in turn, and waits until the tasks have ended.
    pub async fn run(&self, name: &str) -> Times {
        let mut asking = JoinSet::new();
        let mut ticks = tokio::time::interval(Duration::from_secs_f64(1.0 / self.rate));
        let honest: Vec<(usize, &Hosted)> = honest(self.stage).collect();
        let start = Instant::now();
        let mut number = 0;
        while start.elapsed() < self.duration {
            ticks.tick().await;
            let (at, hosted) = honest[number % honest.len()];
            let payload: Bytes = match hosted.kind {
                Kind::Squaring => Bytes::copy_from_slice(&U256::from(number).to_be_bytes::<32>()),
                Kind::Oracle => FEED.as_bytes().to_vec().into(),
                Kind::Hand => vec![order::ANSWER].into(),
            };
            let handle = hosted.leader(at).clone();
            let key = format!("{name}-{number}");
            asking.spawn(async move { handle.request_task(key, payload).await });
            number += 1;
        }
        let mut refused = 0;
        while let Some(asked) = asking.join_next().await {
            if let Err(error) = asked.unwrap() {
                eprintln!("{name}: {error}");
                refused += 1;
            }
        }
        let ended = || {
            let times = self.recorder.times.lock();
            times.ended.len() + times.failed
        };
        let deadline = Instant::now() + DRAIN_TIMEOUT;
        while ended() + refused < number && Instant::now() < deadline {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        let mut times = std::mem::take(&mut *self.recorder.times.lock());
        times.failed = number - times.ended.len();
        times
    }
}

/// Returns all AVSs except the last, which attacks.
fn honest(stage: &Stage) -> impl Iterator<Item = (usize, &Hosted)> {
    stage.hosted.iter().enumerate().take(stage.hosted.len() - 1)
}

/// The last AVS, whose tasks are all attacks.
pub struct Attack {
    handles: Vec<AvsHandle>,
    before: u64,
    _asking: JoinSet<()>,
}

impl Attack {
    pub async fn start(stage: &Stage) -> Self {
        let number = stage.hosted.len() - 1;
        let hosted = &stage.hosted[number];
        assert_eq!(hosted.kind, Kind::Hand);
        let mut asking = JoinSet::new();
        for lane in 0..ATTACK_CONCURRENCY {
            let handle = hosted.leader(number).clone();
            asking.spawn(async move {
                for turn in 0.. {
                    let order = if lane % 2 == 0 { order::LOOP } else { order::BOMB };
                    // An error does not end the attack: the next request follows.
                    let _ = handle.request_task(format!("attack-{lane}-{turn}"), vec![order].into()).await;
                }
            });
        }
        let handles = hosted.handles.clone();
        let before = failed(&handles);
        tokio::time::sleep(ATTACK_WARM_UP).await;
        Self { handles, before, _asking: asking }
    }

    /// Returns how many calls failed since the start of the attack.
    pub fn stop(self) -> u64 {
        failed(&self.handles) - self.before
    }
}

fn failed(handles: &[AvsHandle]) -> u64 {
    handles.iter().map(|handle| handle.counters().get("no-answer", "will-retry")).sum()
}
