//! The async service around the state machine, [`Core`].
//!
//! Responses wait in a queue. A driver takes them in batches, verifies each batch on a pool of threads, and gives the
//! verdicts to the state machine. A single response is verified immediately, or after [`Options::batch_delay`]. Under load, more
//! responses wait while a batch is verified, so the next batch is larger and each response costs less. A batch may have
//! responses to several tasks.

mod queue;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_bls::{Curve, DecodeError, Scheme, Signature};
use eigenshift_env::{Env, Pool};
use eigenshift_types::{B256, OperatorId, ResponseKey, TaskIndex};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc};

use crate::batch::{self, AggregateVerdicts};
use crate::core::{Admission, AdmittedResponse, Core, Precheck, Verdict};
use crate::prepared::PreparedKeys;
use crate::{Accepted, Error, Event, KeyProgress, Outcome, Response, ResponseError, TaskAggregation};
use queue::{Capacity, Lane, Queue, Waiter};

/// The limits of a service. A limit of zero is treated as one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    pub max_open_tasks: usize,
    /// Maximum number of responses that are verified together. A larger batch makes each response cheaper, but an invalid response delays
    /// more valid ones.
    pub max_batch: usize,
    /// Maximum number of responses pending verification. Beyond this limit, callers get [`ResponseError::Busy`].
    pub max_waiting: usize,
    /// Maximum total size of the payloads and response keys of the pending responses. Beyond this limit, callers get
    /// [`ResponseError::Busy`] too.
    pub max_waiting_bytes: usize,
    /// Number of batches that are verified concurrently. Use the pool's thread count.
    pub concurrency: usize,
    /// How long verification may be deferred while the pending responses cannot meet the thresholds yet, or meet them without
    /// this one. Deferring lets one check cover more of them, or saves the check.
    pub batch_delay: Duration,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            max_open_tasks: 256,
            max_batch: 256,
            max_waiting: 8192,
            max_waiting_bytes: 32 << 20,
            concurrency: 2,
            batch_delay: Duration::ZERO,
        }
    }
}

#[derive(Debug)]
pub struct Service;

impl Service {
    /// Starts a service on the current runtime. It ends when the last handle is dropped. Pending callers then get
    /// [`ResponseError::Closed`].
    #[must_use]
    pub fn start(options: Options, env: &Env, pool: Pool) -> (Handle, Events) {
        let (events, receiver) = mpsc::unbounded_channel();
        let capacity = Capacity { responses: options.max_waiting.max(1), bytes: options.max_waiting_bytes.max(1) };
        let state = AggregatorState {
            core: Core::new(options.max_open_tasks.max(1)),
            queue: Queue::new(capacity),
            decoding: BTreeMap::new(),
            events,
            closed: false,
        };
        let state = Mutex::new(state);
        let wake = Notify::new();
        let batch_delay = options.batch_delay;
        let aggregator = Arc::new(Aggregator { state, wake, batch_delay, env: env.clone(), pool });
        let driver = Driver { aggregator: Arc::clone(&aggregator), options, keys: Arc::default() };
        // Detach the driver: it exits when the last handle is dropped.
        drop(env.spawn(driver.run()));
        (Handle(Arc::new(CloseOnDrop(aggregator))), Events(receiver))
    }
}

/// The state and resources that the handles share with the driver.
struct Aggregator {
    state: Mutex<AggregatorState>,
    /// Wakes the driver after a change of the state.
    wake: Notify,
    /// See [`Options::batch_delay`].
    batch_delay: Duration,
    env: Env,
    pool: Pool,
}

struct AggregatorState {
    core: Core,
    queue: Queue,
    /// How many signatures of each operator the pool is decoding.
    decoding: BTreeMap<OperatorId, usize>,
    events: mpsc::UnboundedSender<Event>,
    closed: bool,
}

impl AggregatorState {
    fn emit(&self, events: Vec<Event>) {
        for event in events {
            // The channel is unbounded, so that a slow reader does not delay signatures. It stays small: there are only a few events for
            // each response key that operators with stake have responded to. A dropped receiver is not an error.
            let _ = self.events.send(event);
        }
    }
}

/// [`Options::batch_delay`] applies only while a task has fewer pending responses. More yield large batches anyway.
const MAX_DEFERRED_PER_TASK: usize = 64;

/// While this many tasks are deferred, a batch waits for [`GATHER_DELAY`]. An operator's responses arrive together, and
/// the first of them would otherwise get a pairing check of its own.
const MIN_GATHER_TASKS: usize = 2;
const GATHER_DELAY: Duration = Duration::from_millis(4);

/// Ends the driver when the last handle is dropped.
struct CloseOnDrop(Arc<Aggregator>);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.closed = true;
        state.queue.clear();
        drop(state);
        self.0.wake.notify_one();
    }
}

/// Controls the service. Cheap to clone. Only [`Handle::add`] waits; the other methods return immediately.
#[derive(Clone)]
pub struct Handle(Arc<CloseOnDrop>);

impl std::fmt::Debug for Handle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Handle(..)")
    }
}

impl Handle {
    fn aggregator(&self) -> &Aggregator {
        &self.0.0
    }

    /// Starts collecting responses for a task.
    pub fn open(&self, task: TaskAggregation) -> Result<(), Error> {
        self.aggregator().state.lock().core.open(task)
    }

    #[must_use]
    pub fn is_open(&self, task: TaskIndex) -> bool {
        self.aggregator().state.lock().core.is_open(task)
    }

    /// Adds a response and waits for its outcome. If the caller stops waiting, the response is still verified and
    /// counted.
    pub async fn add(&self, response: Response) -> Outcome {
        let scheme = match self.aggregator().state.lock().core.precheck(&response)? {
            Precheck::Decode(scheme) => scheme,
            Precheck::Known(accepted) => return Ok(accepted),
        };
        match scheme {
            // Decoding takes a microsecond, so it needs no other thread.
            Scheme::Bls(Curve::Bn254) | Scheme::Ecdsa => {
                self.verify(&response, Signature::decode(scheme, &response.signature)).await
            }
            // Decoding takes a hundred microseconds, for the subgroup check. So the pool does it, in a task that survives the caller's
            // cancellation.
            Scheme::Bls(Curve::Bls12381) => {
                let handle = self.clone();
                let decode_and_verify = async move {
                    let permit = DecodingPermit::acquire(handle.aggregator(), response.operator)?;
                    let bytes = response.signature.clone();
                    let decoded = handle.aggregator().pool.run(move || Signature::decode(scheme, &bytes)).await;
                    drop(permit);
                    handle.verify(&response, decoded.map_err(|_| ResponseError::Closed)?).await
                };
                self.aggregator().env.spawn(decode_and_verify).await.unwrap_or(Err(ResponseError::Closed))
            }
        }
    }

    /// Queues a response for verification and waits for its outcome.
    async fn verify(&self, response: &Response, signature: Result<Signature, DecodeError>) -> Outcome {
        let signature = match signature {
            Ok(signature) => signature,
            Err(error) => {
                self.aggregator().state.lock().core.record_malformed(response);
                return Err(error.into());
            }
        };
        let outcome = {
            let mut state = self.aggregator().state.lock();
            match state.core.admit_decoded(response, signature)? {
                Admission::Known(accepted) => return Ok(accepted),
                Admission::Verify(response) => {
                    let lane = if state.core.is_suspect(response.operator) { Lane::Suspect } else { Lane::Trusted };
                    let trusted =
                        || state.queue.of_task(response.task).filter(|other| !state.core.is_suspect(other.operator));
                    let defer = lane == Lane::Trusted
                        && !self.aggregator().batch_delay.is_zero()
                        && state.queue.of_task(response.task).nth(MAX_DEFERRED_PER_TASK).is_none()
                        && !state.core.could_reach_threshold(&response, trusted());
                    let until = || self.aggregator().env.clock.monotonic() + self.aggregator().batch_delay;
                    state.queue.push(*response, lane, defer.then(until))?
                }
            }
        };
        self.aggregator().wake.notify_one();
        outcome.await.unwrap_or(Err(ResponseError::Closed))
    }

    /// Records that the ledger has a certificate for this response key, perhaps from another aggregator. Collection stops, and the key gets
    /// no final event.
    pub fn mark_certified(&self, task: TaskIndex, key: &ResponseKey, digest: B256) {
        self.aggregator().state.lock().core.mark_certified(task, key, digest);
    }

    /// Ends a task. Certifies the response keys that have met the thresholds and are still collecting late signatures. Reports the other
    /// uncertified ones as expired. Pending callers get [`ResponseError::NotOpen`]. Does nothing if the task is not open.
    pub fn close(&self, task: TaskIndex) {
        let mut state = self.aggregator().state.lock();
        let events = state.core.close(task);
        state.emit(events);
        reply(state.queue.purge(task), Err(ResponseError::NotOpen(task)));
    }

    /// Returns the progress of each response key of a task. `None` if the task is not open.
    #[must_use]
    pub fn progress(&self, task: TaskIndex) -> Option<Vec<KeyProgress>> {
        self.aggregator().state.lock().core.progress(task)
    }

    /// Returns the number of responses pending verification.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.aggregator().state.lock().queue.len()
    }
}

/// Maximum number of one operator's signatures that the pool decodes concurrently, so that no operator can monopolise the pool.
const MAX_DECODING: usize = 4;

/// Permission to decode one signature of an operator.
struct DecodingPermit<'a> {
    aggregator: &'a Aggregator,
    operator: OperatorId,
}

impl<'a> DecodingPermit<'a> {
    fn acquire(aggregator: &'a Aggregator, operator: OperatorId) -> Result<Self, ResponseError> {
        let mut state = aggregator.state.lock();
        let in_flight = state.decoding.entry(operator).or_default();
        if *in_flight >= MAX_DECODING {
            return Err(ResponseError::Busy);
        }
        *in_flight += 1;
        drop(state);
        Ok(Self { aggregator, operator })
    }
}

impl Drop for DecodingPermit<'_> {
    fn drop(&mut self) {
        let mut state = self.aggregator.state.lock();
        if let Entry::Occupied(mut in_flight) = state.decoding.entry(self.operator) {
            *in_flight.get_mut() -= 1;
            if *in_flight.get() == 0 {
                in_flight.remove();
            }
        }
    }
}

/// The events of the service, in order.
#[derive(Debug)]
pub struct Events(mpsc::UnboundedReceiver<Event>);

impl Events {
    /// Returns the next event, or `None` after the service has ended. Cancelling the call loses no event.
    pub async fn next(&mut self) -> Option<Event> {
        self.0.recv().await
    }
}

/// Maximum size of a batch of responses from suspects (operators that recently sent an invalid signature).
const MAX_SUSPECTS_PER_BATCH: usize = 8;

/// Number of other batches after which the waiting responses from suspects get their turn. Without this limit, suspects could starve under
/// load.
const BATCHES_BEFORE_SUSPECTS: u32 = 16;

/// Maximum number of responses in a [`Batch::NeedsIndividualCheck`]. Finding the invalid ones among them is slow.
const MAX_INDIVIDUAL_CHECKS_PER_BATCH: usize = 64;

/// Responses that are verified together.
enum Batch {
    /// New responses. Their aggregate signatures are verified first.
    New(Vec<AdmittedResponse>),
    /// Responses that no aggregate check has validated. Each is verified individually.
    NeedsIndividualCheck(Vec<AdmittedResponse>),
    /// Responses from suspects. Each is verified individually.
    Suspect(Vec<AdmittedResponse>),
}

struct VerifiedBatch {
    batch: Batch,
    /// `None` if the pool dropped the work.
    verdicts: Option<Verdicts>,
}

#[derive(Default)]
struct Verdicts {
    aggregates: AggregateVerdicts,
    individual: Vec<(AdmittedResponse, Verdict)>,
}

impl Batch {
    fn responses(&self) -> &[AdmittedResponse] {
        let (Self::New(responses) | Self::NeedsIndividualCheck(responses) | Self::Suspect(responses)) = self;
        responses
    }

    async fn verify(self, pool: Pool, keys: Arc<PreparedKeys>) -> VerifiedBatch {
        let responses = self.responses().to_vec();
        let is_new = matches!(self, Self::New(_));
        let work = move || {
            let aggregates = if is_new {
                batch::verify_aggregates(responses)
            } else {
                AggregateVerdicts { unverified: responses, ..AggregateVerdicts::default() }
            };
            // Responses in valid aggregates are counted immediately. The driver verifies the other responses in a later batch.
            if aggregates.valid.is_empty() {
                Verdicts {
                    aggregates: AggregateVerdicts::default(),
                    individual: batch::verify_individually(aggregates.unverified, &keys),
                }
            } else {
                Verdicts { aggregates, ..Verdicts::default() }
            }
        };
        VerifiedBatch { verdicts: pool.run(work).await.ok(), batch: self }
    }
}

/// Decides which batch comes next. New responses alternate with those that need an individual check. Responses from suspects are verified
/// when nothing else is pending, or after [`BATCHES_BEFORE_SUSPECTS`] other batches.
#[derive(Default)]
struct Schedule {
    running: usize,
    suspect_batch_running: bool,
    /// Batches of responses that no aggregate check has validated. They alternate with new responses.
    unverified: VecDeque<Vec<AdmittedResponse>>,
    new_was_last: bool,
    batches_since_suspects: u32,
}

impl Schedule {
    fn next(&mut self, queue: &mut Queue, max: usize) -> Option<Batch> {
        let has_suspect = !self.suspect_batch_running && queue.has_ready(Lane::Suspect);
        let has_new = queue.has_ready(Lane::Trusted);
        let idle = self.running == 0 && !has_new && self.unverified.is_empty();
        let batch = if has_suspect && (idle || self.batches_since_suspects >= BATCHES_BEFORE_SUSPECTS) {
            self.batches_since_suspects = 0;
            self.suspect_batch_running = true;
            Batch::Suspect(queue.take(Lane::Suspect, max.min(MAX_SUSPECTS_PER_BATCH))?)
        } else if !self.unverified.is_empty() && (self.new_was_last || !has_new) {
            self.new_was_last = false;
            Batch::NeedsIndividualCheck(self.unverified.pop_front()?)
        } else {
            self.new_was_last = true;
            Batch::New(queue.take(Lane::Trusted, max)?)
        };
        if has_suspect && !matches!(batch, Batch::Suspect(_)) {
            self.batches_since_suspects += 1;
        }
        self.running += 1;
        Some(batch)
    }

    fn record_finished(&mut self, batch: &Batch) {
        self.running -= 1;
        if matches!(batch, Batch::Suspect(_)) {
            self.suspect_batch_running = false;
        }
    }

    fn queue_individual_checks(&mut self, responses: &[AdmittedResponse]) {
        self.unverified.extend(responses.chunks(MAX_INDIVIDUAL_CHECKS_PER_BATCH).map(<[AdmittedResponse]>::to_vec));
    }
}

/// The background task that verifies the pending responses, and ends each window at its deadline.
struct Driver {
    aggregator: Arc<Aggregator>,
    options: Options,
    keys: Arc<PreparedKeys>,
}

impl Driver {
    async fn run(self) {
        let mut running = FuturesUnordered::new();
        let mut schedule = Schedule::default();
        let clock = &self.aggregator.env.clock;
        loop {
            if self.should_gather(&schedule) {
                clock.sleep(GATHER_DELAY).await;
            }
            let now = clock.monotonic();
            let Some((batches, deadline)) = self.step(now, &mut schedule) else { return };
            let verify = |batch: Batch| batch.verify(self.aggregator.pool.clone(), Arc::clone(&self.keys));
            running.extend(batches.into_iter().map(verify));
            let timer = async {
                match deadline {
                    Some(deadline) => clock.sleep(deadline.saturating_sub(now)).await,
                    None => pending().await,
                }
            };
            tokio::select! {
                () = self.aggregator.wake.notified() => {}
                Some(verified) = running.next() => self.finish(verified, &mut schedule),
                () = timer => {}
            }
        }
    }

    /// Whether a batch is about to start, and other tasks are likely to reach their thresholds in a moment.
    fn should_gather(&self, schedule: &Schedule) -> bool {
        let queue = &mut self.aggregator.state.lock().queue;
        schedule.running < self.options.concurrency.max(1)
            && queue.has_ready(Lane::Trusted)
            && queue.deferred_tasks() >= MIN_GATHER_TASKS
    }

    /// Ends elapsed windows. Returns the next batches to verify, and the next deadline. Returns
    /// `None` after the last handle was dropped.
    fn step(&self, now: Duration, schedule: &mut Schedule) -> Option<(Vec<Batch>, Option<Duration>)> {
        let mut state = self.aggregator.state.lock();
        if state.closed {
            return None;
        }
        let events = state.core.tick(now);
        state.emit(events);
        let next_turn = state.queue.schedule_due(now);
        let free = self.options.concurrency.max(1).saturating_sub(schedule.running);
        let max = self.options.max_batch.max(1);
        let batches = (0..free).map_while(|_| schedule.next(&mut state.queue, max)).collect();
        Some((batches, state.core.next_deadline().into_iter().chain(next_turn).min()))
    }

    /// Counts the responses that have a verdict. Schedules those that must be verified individually.
    fn finish(&self, verified: VerifiedBatch, schedule: &mut Schedule) {
        schedule.record_finished(&verified.batch);
        let now = self.aggregator.env.clock.monotonic();
        let mut state = self.aggregator.state.lock();
        let Some(Verdicts { aggregates, individual }) = verified.verdicts else {
            for response in verified.batch.responses() {
                state.queue.release(response.task);
                reply(state.queue.remove(response), Err(ResponseError::Closed));
            }
            return;
        };
        let mut tasks = Vec::new();
        for responses in aggregates.valid {
            tasks.extend(responses.first().map(|response| response.task));
            let (outcomes, events) = state.core.count_aggregate(&responses, now);
            state.emit(events);
            match outcomes {
                Some(outcomes) => {
                    for (response, outcome) in responses.iter().zip(outcomes) {
                        reply(state.queue.remove(response), outcome);
                    }
                }
                None => schedule.queue_individual_checks(&responses),
            }
        }
        schedule.queue_individual_checks(&aggregates.unverified);
        for (response, verdict) in individual {
            let (outcome, events) = state.core.count(&response, verdict, now);
            tasks.push(response.task);
            state.emit(events);
            reply(state.queue.remove(&response), outcome);
        }
        let AggregatorState { core, queue, .. } = &mut *state;
        for (waiters, digest) in queue.skip(|response| core.is_superfluous(response)) {
            reply(waiters, Ok(Accepted::AlreadyCertified { digest }));
        }
        // Deferred responses may be needed in place of an invalid one, may meet the thresholds with a valid one, or may end a window.
        tasks.into_iter().for_each(|task| queue.release(task));
    }
}

/// Sends the outcome to all callers that added the same response. If it was counted, the second and later callers get
/// [`Accepted::Duplicate`].
fn reply(waiters: Vec<Waiter>, mut outcome: Outcome) {
    for waiter in waiters {
        // The caller may have stopped waiting.
        let _ = waiter.send(outcome);
        if outcome == Ok(Accepted::Counted) {
            outcome = Ok(Accepted::Duplicate);
        }
    }
}
