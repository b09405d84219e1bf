//! Runs the long calls of an AVS: `on-task-request` and `observe` of a slow bundle.
//!
//! A call is detached from whoever requested it, so it survives a new leader, aggregator and attempt. It never signs.
//!
//! - Requests with the same [`CallKey`] share one call and its result.
//! - Calls start oldest question first, so that all operators work on the same questions.
//! - A call does not start if even the fastest recent one would end after its question's deadline.
//! - An unused result survives a restart, through the [`store`].
//! - A failure is returned again until its backoff ends, because the call may have been billed.
//! - Calls that have failed slowly get a quarter to a half of the slots. They neither starve nor block the others.
//!
//! The methods may be called inside a ledger read. Times are monotonic.

pub mod store;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use eigenshift_env::{Backoff, Env};
use eigenshift_types::logic::{CallError, DEFAULT_CALL_TIME, MAX_CALL_TIME};
use eigenshift_types::{B256, BlockRef, Bytes, CollectTree, TaskIndex, TaskSpec, TriggerId, frame, keccak256};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot, watch};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::observed::ObservationRequest;
use super::{Callbacks, catch_panic};
use store::{SavedResult, SavedResults};

/// Maximum number of calls, including finished ones.
const MAX_CALLS: usize = 4096;
/// Maximum total size of the kept results.
const MAX_RESULT_BYTES: usize = 64 << 20;
/// The sandbox enforces the time too, but counts from its own slot, which may take five seconds.
const TIMEOUT_MARGIN: Duration = Duration::from_secs(6);
/// How long an unused result may keep its question on a former bundle, and an unrequested observation is kept.
const HOLD_TIMEOUT: Duration = MAX_CALL_TIME.saturating_mul(2);
const FAILURE_BACKOFF: Backoff = Backoff::new(Duration::from_secs(5), Duration::from_secs(600));
const MIN_RETRY_DELAY: Duration = Duration::from_secs(1);
const MAX_REQUESTED_DELAY: Duration = Duration::from_secs(86_400);
/// Estimates rest on this many successful calls, of the last [`HOLD_TIMEOUT`].
const MAX_DURATIONS: usize = 32;

type CallResult = Result<Vec<Bytes>, CallError>;

/// The trigger of a call, and all input that the plugin sees. Sorts by trigger first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CallKey {
    pub trigger: TriggerId,
    pub bundle: B256,
    pub block: BlockRef,
    /// None for an observation.
    pub index: Option<TaskIndex>,
    request_hash: B256,
}

impl CallKey {
    pub fn of_response(trigger: &TriggerId, spec: &TaskSpec) -> Self {
        Self {
            trigger: trigger.clone(),
            bundle: spec.bundle_digest,
            block: spec.reference_block,
            index: Some(spec.index),
            request_hash: keccak256(&spec.request),
        }
    }

    pub fn of_observation(query: &ObservationRequest) -> Self {
        Self {
            trigger: query.trigger.clone(),
            bundle: query.bundle,
            block: query.reference_block,
            index: None,
            request_hash: keccak256(&query.request),
        }
    }

    fn digest(&self) -> B256 {
        keccak256(frame::canonical(&(&self.trigger, self.bundle, self.block, self.index, self.request_hash)))
    }

    /// The lowest key with this trigger.
    fn first_of(trigger: TriggerId) -> Self {
        Self { trigger, bundle: B256::ZERO, block: BlockRef::default(), index: None, request_hash: B256::ZERO }
    }

    /// Lower for older questions, and the same on all nodes.
    const fn position(&self) -> (u64, u32, Option<TaskIndex>) {
        let log_index = if let TriggerId::Event { log_index, .. } = &self.trigger { *log_index } else { 0 };
        (self.block.number, log_index, self.index)
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Limits {
    time: Duration,
    /// The call starts only while the AVS runs fewer calls than this, under all bundles together.
    capacity: usize,
}

impl Limits {
    pub fn of(logic: &dyn Callbacks) -> Self {
        Self { time: logic.call_time().min(MAX_CALL_TIME), capacity: logic.long_call_capacity().max(1) }
    }
}

#[derive(Clone, Debug)]
pub struct Finished {
    pub result: CallResult,
    pub started_at: Duration,
    pub finished_at: Duration,
    /// How old the result was at `finished_at`. Zero unless an earlier process has made the call.
    pub age: Duration,
    /// After a failure, the first request from this time on calls again.
    pub retry_at: Duration,
}

/// Interest in a call. A queued call needs it to start. A running call continues without it.
pub struct Ticket {
    outcome: watch::Receiver<Option<Finished>>,
    issued_at: Duration,
}

impl Ticket {
    /// The result, if the call has already succeeded.
    pub fn success(&self) -> Option<Vec<Bytes>> {
        self.outcome.borrow().as_ref()?.result.clone().ok()
    }

    /// Waits for the call. One that was not admitted, or was cancelled, fails with [`CallError::Busy`].
    pub async fn finished(mut self) -> Finished {
        let finished = self.outcome.wait_for(Option::is_some).await.ok().and_then(|outcome| (*outcome).clone());
        finished.unwrap_or(Finished {
            result: Err(CallError::Busy),
            started_at: self.issued_at,
            finished_at: self.issued_at,
            age: Duration::ZERO,
            retry_at: self.issued_at + MIN_RETRY_DELAY,
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    Queued,
    Running,
    Succeeded,
    Failed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CallProgress {
    pub stage: Stage,
    /// How often the call has failed after more than [`DEFAULT_CALL_TIME`].
    pub slow_failures: u32,
    /// Whether a change of bundle would discard a recent result, or running work that has never hung.
    pub holds_bundle: bool,
}

/// Whether anybody can use the result of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Demand {
    Needed,
    /// The call may finish, but does not start.
    Unlikely,
    Gone,
}

struct Call {
    stage: Stage,
    limits: Limits,
    demand: Demand,
    /// When the call entered its stage.
    since: Duration,
    /// When its question's time is up.
    deadline: Duration,
    failures: u32,
    slow_failures: u32,
    result_bytes: usize,
    /// The digest of its key, and its result, while it has one.
    saved: Option<(B256, SavedResult)>,
    start: Option<oneshot::Sender<()>>,
    outcome: watch::Sender<Option<Finished>>,
    _cancel: DropGuard,
}

impl Call {
    fn is_requested(&self) -> bool {
        self.outcome.receiver_count() > 0
    }

    fn awaits_slot(&self) -> bool {
        self.stage == Stage::Queued && self.demand == Demand::Needed && self.is_requested()
    }

    fn is_working(&self) -> bool {
        self.stage == Stage::Running || self.awaits_slot()
    }

    fn is_retry_due(&self, now: Duration) -> bool {
        self.stage == Stage::Failed && self.outcome.borrow().as_ref().is_some_and(|failed| failed.retry_at <= now)
    }

    fn finish(&mut self, result: CallResult, age: Duration, now: Duration) {
        let started_at = self.since;
        let was_slow = now.saturating_sub(started_at) > DEFAULT_CALL_TIME;
        let delay = match &result {
            Ok(_) => Duration::ZERO,
            Err(CallError::RetryAfter(delay)) => (*delay).clamp(MIN_RETRY_DELAY, MAX_REQUESTED_DELAY),
            Err(CallError::Busy) if !was_slow => MIN_RETRY_DELAY,
            Err(error) => {
                self.slow_failures += u32::from(was_slow && *error != CallError::Busy);
                self.failures += 1;
                FAILURE_BACKOFF.delay(self.failures - 1)
            }
        };
        self.stage = if result.is_ok() { Stage::Succeeded } else { Stage::Failed };
        self.since = now;
        self.result_bytes = result.iter().flatten().map(|response| response.len()).sum();
        self.outcome.send_replace(Some(Finished { result, started_at, finished_at: now, age, retry_at: now + delay }));
    }
}

type Calls = BTreeMap<CallKey, Call>;

/// When the latest successful calls ended, and how long they took.
#[derive(Default)]
struct Durations(Mutex<VecDeque<(Duration, Duration)>>);

impl Durations {
    fn note(&self, duration: Duration, now: Duration) {
        let mut all = self.0.lock();
        all.push_front((now, duration));
        all.truncate(MAX_DURATIONS);
    }

    /// The shortest and the mean. Zero without a recent call.
    fn estimate(&self, now: Duration) -> (Duration, Duration) {
        let all = self.0.lock();
        let recent = || all.iter().filter(|(at, _)| now < *at + HOLD_TIMEOUT).map(|(_, duration)| *duration);
        let count = u32::try_from(recent().count()).unwrap_or(u32::MAX);
        (recent().min().unwrap_or_default(), recent().sum::<Duration>() / count.max(1))
    }
}

fn running(calls: &Calls) -> impl Iterator<Item = &Call> {
    calls.values().filter(|call| call.stage == Stage::Running)
}

/// Fills the free slots.
fn start_queued(calls: &mut Calls, durations: &Durations, now: Duration) {
    let (shortest, _) = durations.estimate(now);
    let mut taken = running(calls).count();
    let mut repeats = running(calls).filter(|call| call.slow_failures > 0).count();
    loop {
        let next = calls
            .iter_mut()
            .filter(|(_, call)| call.awaits_slot() && now + shortest < call.deadline)
            .filter(|(_, call)| call.slow_failures == 0 || repeats < call.limits.capacity.div_ceil(2))
            .min_by_key(|(key, call)| {
                let is_owed_slot = call.slow_failures > 0 && repeats < call.limits.capacity / 4;
                (!is_owed_slot, call.slow_failures, key.position())
            });
        let Some((_, call)) = next.filter(|(_, call)| taken < call.limits.capacity) else { return };
        taken += 1;
        repeats += usize::from(call.slow_failures > 0);
        call.stage = Stage::Running;
        call.since = now;
        if let Some(start) = call.start.take() {
            // The receiver is gone only if the AVS has stopped.
            let _ = start.send(());
        }
    }
}

/// Removes the oldest eligible call, preferably one without demand or result. Returns false if there is none.
fn evict(calls: &mut Calls, is_eligible: impl Fn(&CallKey, &Call) -> bool) -> bool {
    let eligible = calls.iter().filter(|(key, call)| is_eligible(key, call));
    let oldest =
        eligible.min_by_key(|(_, call)| (call.demand != Demand::Gone, call.stage == Stage::Succeeded, call.since));
    let Some(key) = oldest.map(|(key, _)| key.clone()) else { return false };
    calls.remove(&key).is_some()
}

pub struct LongCalls {
    env: Env,
    stop: CancellationToken,
    calls: Arc<Mutex<Calls>>,
    durations: Arc<Durations>,
    /// The results of an earlier process that nobody has requested yet.
    restored: Mutex<SavedResults>,
    added: Notify,
}

impl LongCalls {
    /// `stop` cancels all calls.
    pub fn new(env: Env, stop: CancellationToken, restored: SavedResults) -> Self {
        Self {
            env,
            stop,
            calls: Arc::default(),
            durations: Arc::default(),
            restored: Mutex::new(restored),
            added: Notify::new(),
        }
    }

    fn now(&self) -> Duration {
        self.env.clock.monotonic()
    }

    /// Joins the call with this key, or queues `work` as that call. `time_left` is none if no deadline applies.
    pub fn request(
        &self,
        key: CallKey,
        limits: Limits,
        time_left: Option<Duration>,
        work: BoxFuture<'static, CallResult>,
    ) -> Ticket {
        let now = self.now();
        let mut calls = self.calls.lock();
        if let Some(call) = calls.get(&key).filter(|call| !call.is_retry_due(now)) {
            return Ticket { outcome: call.outcome.subscribe(), issued_at: now };
        }
        let (failures, slow_failures) = calls.remove(&key).map_or((0, 0), |call| (call.failures, call.slow_failures));
        let outcome = watch::Sender::new(None);
        let ticket = Ticket { outcome: outcome.subscribe(), issued_at: now };
        if calls.len() >= MAX_CALLS && !evict(&mut calls, |_, call| !call.is_working()) {
            return ticket;
        }
        let (start, started) = oneshot::channel();
        let cancel = self.stop.child_token();
        let mut call = Call {
            stage: Stage::Queued,
            limits,
            demand: Demand::Needed,
            since: now,
            deadline: time_left.map_or(Duration::MAX, |left| now + left),
            saved: None,
            failures,
            slow_failures,
            result_bytes: 0,
            start: Some(start),
            outcome,
            _cancel: cancel.clone().drop_guard(),
        };
        if let Some((digest, saved)) = self.restored.lock().remove_entry(&key.digest()) {
            call.finish(Ok(saved.responses.clone()), self.age_of(&saved), now);
            calls.insert(key, Call { saved: Some((digest, saved)), ..call });
            return ticket;
        }
        calls.insert(key.clone(), call);
        start_queued(&mut calls, &self.durations, now);
        drop(calls);
        self.added.notify_one();
        self.spawn(key, limits.time, work, started, cancel);
        ticket
    }

    fn spawn(
        &self,
        key: CallKey,
        time: Duration,
        work: BoxFuture<'static, CallResult>,
        started: oneshot::Receiver<()>,
        cancel: CancellationToken,
    ) {
        let env = self.env.clone();
        let shared = Arc::clone(&self.calls);
        let durations = Arc::clone(&self.durations);
        self.env.spawn(cancel.clone().run_until_cancelled_owned(async move {
            if started.await.is_err() || cancel.is_cancelled() {
                return;
            }
            let result = env.timeout(time + TIMEOUT_MARGIN, catch_panic(work)).await;
            let now = env.clock.monotonic();
            let mut calls = shared.lock();
            // After a cancellation, the key may belong to another call.
            let Some(call) = calls.get_mut(&key).filter(|_| !cancel.is_cancelled()) else { return };
            if let Some(Ok(responses)) = result.clone() {
                durations.note(now.saturating_sub(call.since), now);
                call.saved = Some((key.digest(), SavedResult { finished_at_ms: env.clock.unix_ms(), responses }));
            }
            call.finish(result.unwrap_or(Err(CallError::Deadline)), Duration::ZERO, now);
            while calls.values().map(|call| call.result_bytes).sum::<usize>() > MAX_RESULT_BYTES
                && evict(&mut calls, |other, call| call.result_bytes > 0 && *other != key)
            {}
            start_queued(&mut calls, &durations, now);
        }));
    }

    /// Cancels a call, or drops its outcome and its backoff.
    pub fn forget(&self, key: &CallKey) {
        self.calls.lock().remove(key);
    }

    /// Turns a result that cannot be signed into a failure.
    pub fn reject(&self, key: &CallKey, error: CallError) {
        let now = self.now();
        if let Some(call) = self.calls.lock().get_mut(key).filter(|call| call.stage == Stage::Succeeded) {
            call.since = now;
            call.saved = None;
            call.finish(Err(error), Duration::ZERO, now);
        }
    }

    /// Waits until there is something to review.
    pub async fn wait_for_calls(&self) {
        while self.calls.lock().is_empty() {
            self.added.notified().await;
        }
    }

    /// Drops the calls that nobody can use, and fills the free slots under each bundle's current `limits`.
    pub fn review(&self, limits: &BTreeMap<B256, Limits>, demand: impl Fn(&CallKey) -> Demand) {
        let now = self.now();
        let mut calls = self.calls.lock();
        calls.retain(|key, call| {
            call.demand = demand(key);
            call.limits = limits.get(&key.bundle).copied().unwrap_or(call.limits);
            let is_blank = call.stage == Stage::Queued && call.failures == 0;
            let is_stale = key.index.is_none() && now >= call.since + HOLD_TIMEOUT;
            let is_abandoned = (is_blank || is_stale) && !call.is_requested();
            // A reorg or a malicious member can make a question look settled for a while.
            let may_return = call.stage == Stage::Succeeded && now < call.since + HOLD_TIMEOUT;
            (call.demand != Demand::Gone || may_return) && !is_abandoned
        });
        start_queued(&mut calls, &self.durations, now);
    }

    pub fn progress(&self, key: &CallKey) -> Option<CallProgress> {
        let calls = self.calls.lock();
        let call = calls.get(key).filter(|call| call.demand != Demand::Gone)?;
        let holds_bundle = match call.stage {
            Stage::Running => call.slow_failures == 0,
            Stage::Succeeded => self.now() < call.since + HOLD_TIMEOUT,
            Stage::Queued | Stage::Failed => false,
        };
        Some(CallProgress { stage: call.stage, slow_failures: call.slow_failures, holds_bundle })
    }

    /// Whether the task's call is queued or running.
    pub fn is_working_on(&self, trigger: &TriggerId, spec: &TaskSpec) -> bool {
        self.calls
            .lock()
            .range(CallKey::first_of(trigger.clone())..)
            .take_while(|(key, _)| key.trigger == *trigger)
            .any(|(key, call)| key.index == Some(spec.index) && key.bundle == spec.bundle_digest && call.is_working())
    }

    /// A clock that was set back must not make a result look new.
    fn age_of(&self, saved: &SavedResult) -> Duration {
        Duration::from_millis(self.env.clock.unix_ms().abs_diff(saved.finished_at_ms))
    }

    /// The results that should survive a restart.
    pub fn results(&self) -> SavedResults {
        let calls = self.calls.lock();
        let mut restored = self.restored.lock();
        restored.retain(|_, saved| self.age_of(saved) < HOLD_TIMEOUT);
        let in_demand = calls.values().filter(|call| call.demand != Demand::Gone);
        restored.clone().into_iter().chain(in_demand.filter_map(|call| call.saved.clone())).collect_tree()
    }

    /// How long a new call needs if `ahead` calls share `capacity` slots before it. If it must wait, the estimate has a reserve,
    /// because the slowest needed operator counts.
    pub fn time_needed(&self, ahead: usize, capacity: usize) -> Duration {
        let (shortest, mean) = self.durations.estimate(self.now());
        match u32::try_from(ahead / capacity.max(1)).unwrap_or(u32::MAX) {
            0 => shortest,
            rounds => mean.saturating_mul(rounds.saturating_add(1)).saturating_mul(5) / 4,
        }
    }

    pub fn unfinished(&self) -> usize {
        self.calls.lock().values().filter(|call| call.is_working()).count()
    }

    /// The numbers of running and of queued calls.
    pub fn counts(&self) -> (usize, usize) {
        let calls = self.calls.lock();
        (running(&calls).count(), calls.values().filter(|call| call.awaits_slot()).count())
    }
}

#[cfg(test)]
mod tests;
