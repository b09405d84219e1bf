//! This operator's observations. Each call is detached from the request that started it, so a later request, also of
//! the next leader, collects its value. Under a slow bundle, it is a [long call](eigenshift_engine_logic::long_calls). Times are
//! monotonic.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use eigenshift_engine_authority::inquiry::Inquiry;
use eigenshift_engine_diagnosis::Event;
use eigenshift_engine_logic::long_calls::{CallKey, Finished, Limits, Stage};
use eigenshift_engine_logic::observed::{ObservationRequest, SignedObservation, VALUE_LIFETIME, signed};
use eigenshift_engine_logic::payloads::SEARCHED_BYTES;
use eigenshift_ledger::TriggerId;
use eigenshift_types::duration::millis;
use eigenshift_types::logic::{CallError, DEFAULT_CALL_TIME};
use eigenshift_types::{B256, BlockRef, Bytes, keccak256};
use futures::FutureExt;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::gather::GATHER_TIMEOUT;
use super::slots::Slots;
use crate::context::AvsContext;
use crate::health::Health;
use crate::rpc::requests::{RequestCode, RequestError};

pub(super) const MAX_OBSERVATIONS: usize = 4096;
/// Maximum number of ordinary calls that are queued or running.
pub(super) const MAX_CALLS: usize = 64;
/// A queued call is abandoned if no leader has asked for it for this long. It covers an election.
const POLL_TIMEOUT: Duration = Duration::from_secs(20);
/// Ends an ordinary call of native callbacks. The sandbox's own limit comes first, although its slot may take five seconds.
const CALL_TIMEOUT: Duration = DEFAULT_CALL_TIME.saturating_add(Duration::from_secs(6));
const EXPIRY_INTERVAL: Duration = Duration::from_secs(1);

/// Counts the result of `observe`, and remembers a failure.
fn record(
    ctx: &AvsContext,
    query: &ObservationRequest,
    value: Result<Bytes, CallError>,
) -> Result<Bytes, RequestError> {
    let error = value.as_ref().err();
    let request = error.and_then(|_| ctx.versions().types(query.bundle).request(&query.request, SEARCHED_BYTES));
    ctx.report(Event::Observed { trigger: &query.trigger, bundle: query.bundle, error, request: request.as_deref() });
    ctx.refusals.note_work(query.bundle, &query.trigger, error, ctx.now());
    value.inspect_err(|error| ctx.suspect_observe(query, error)).map_err(|error| match error {
        CallError::Busy => RequestError::not_now(error),
        CallError::InvalidTask(_) => RequestCode::InvalidTask.error(error),
        error => RequestCode::NotObserved.error(error),
    })
}

struct Outcome {
    /// When the value expires, or a poll no longer gets the failure.
    until: Duration,
    /// The value, with the Unix time in milliseconds at which the call ended.
    value: Result<(u64, Bytes), RequestError>,
}

struct Observation {
    call: CallKey,
    is_slow: bool,
    /// The digest of the checked query, and the hash of its request.
    question: B256,
    request: B256,
    /// The timestamp of the first query's reference block.
    reference_time: u64,
    /// When a leader last asked, and in which term. Under an ordinary bundle, only the first request counts.
    asked_at: Duration,
    term: u64,
    /// The last term in which a leader got the value, and since when that leader has had it.
    given: Option<(u64, Duration)>,
    outcome: Arc<OnceLock<Outcome>>,
    /// Cancelled when the call has its outcome, or is dropped.
    ended: CancellationToken,
    /// Runs an ordinary call, or holds a long call's ticket.
    _waiter: AbortOnDropHandle<Option<()>>,
}

impl Observation {
    fn has_failed(&self) -> bool {
        self.outcome.get().is_some_and(|outcome| outcome.value.is_err())
    }

    /// Whether it is a slow observation of this bundle, with a value or a call. The next leader adopts only those.
    fn is_started_under(&self, bundle: B256) -> bool {
        self.is_slow && self.call.bundle == bundle && !self.has_failed()
    }

    /// Whether an ordinary value also serves a query at another block. The next leader gets the same value although its
    /// block is newer, but no leader can reuse a value that was observed at an old block.
    fn serves(&self, request: B256, reference_time: u64) -> bool {
        !self.is_slow
            && request == self.request
            && self.reference_time.abs_diff(reference_time) <= VALUE_LIFETIME.as_secs()
    }

    /// Whether another query may take a slow one's place. A leader must not get a second value by naming another block, nor
    /// block its successor with a forged request.
    fn yields_to(&self, request: B256, term: u64, now: Duration) -> bool {
        match self.given {
            Some(_) => term > self.term && request != self.request,
            None => term > self.term || self.has_failed() || now >= self.asked_at + POLL_TIMEOUT,
        }
    }
}

/// The reply to a poll. None while the call is queued or running.
pub(super) type Polled = Result<Option<SignedObservation>, RequestError>;

/// Keyed by trigger and bundle. Lock order: never read the ledger while holding this.
#[derive(Default)]
pub(crate) struct Values {
    all: Mutex<BTreeMap<(TriggerId, B256), Observation>>,
    /// The ordinary calls, in one lane.
    slots: Arc<Slots<u8>>,
}

impl Values {
    /// Replies without I/O. None if the query needs its checks and a call.
    pub(super) fn poll(&self, ctx: &AvsContext, query: &ObservationRequest, term: u64) -> Option<Polled> {
        let now = ctx.now();
        let question = query.digest(ctx.identity);
        let mut all = self.all.lock();
        let known = all.get_mut(&(query.trigger.clone(), query.bundle)).filter(|known| known.question == question)?;
        if known.is_slow {
            known.asked_at = now;
            known.term = term;
        }
        let Some(outcome) = known.outcome.get() else { return Some(Ok(None)) };
        let (at, value) = match outcome.value.clone() {
            Err(error) => return (now < outcome.until).then_some(Err(error)),
            // Only `expire` removes a value, so that a leader cannot get another one without a complaint.
            Ok(_) if now >= outcome.until => return Some(Ok(None)),
            Ok(value) => value,
        };
        known.given = known.given.filter(|(given_in, _)| *given_in == term).or(Some((term, now)));
        drop(all);
        let signature = ctx.ledger.key().sign(&signed(question, ctx.identity.node, at, &value));
        Some(Ok(Some(SignedObservation { at, value, signature })))
    }

    /// Queues the call for a checked query, or joins the one that serves it. The token is cancelled when that call has ended.
    pub(super) fn start(
        &self,
        ctx: &Arc<AvsContext>,
        health: &Arc<Health>,
        inquiry: Inquiry,
        query: &ObservationRequest,
        term: u64,
    ) -> Result<CancellationToken, RequestError> {
        let now = ctx.now();
        let is_slow = !ctx.extra_time(query.bundle).is_zero();
        let call = CallKey::of_observation(query);
        let key = (query.trigger.clone(), query.bundle);
        let question = query.digest(ctx.identity);
        let request = keccak256(&query.request);
        let mut all = self.all.lock();
        if all.len() >= MAX_OBSERVATIONS {
            all.retain(|_, known| !known.has_failed());
        }
        let is_full = all.len() >= MAX_OBSERVATIONS;
        match all.get_mut(&key) {
            Some(known) if known.has_failed() && (known.question == question || !is_slow) => {}
            Some(known) if known.question == question || known.serves(request, query.reference_time) => {
                known.question = question;
                known.call = call;
                return Ok(known.ended.clone());
            }
            Some(_) if !is_slow => {
                let why = "it received a different request for this trigger less than a minute ago";
                return Err(RequestCode::NotObserved.error(why));
            }
            Some(known) if known.yields_to(request, term, now) => ctx.long_calls.forget(&known.call),
            Some(_) => {
                return Err(RequestCode::NotObserved.error("it observes another request or block for this trigger"));
            }
            None if is_full => {
                return Err(RequestError::not_now("too many of its observations are waiting for their tasks"));
            }
            None => {}
        }
        if !is_slow && all.values().filter(|known| !known.is_slow && known.outcome.get().is_none()).count() >= MAX_CALLS
        {
            return Err(RequestError::not_now("it is already running `observe` for 64 other tasks"));
        }
        let outcome = Arc::new(OnceLock::new());
        let ended = CancellationToken::new();
        let job = if is_slow {
            observe_slowly(Arc::clone(ctx), Arc::clone(health), inquiry, query.clone()).boxed()
        } else {
            observe(Arc::clone(ctx), Arc::clone(health), Arc::clone(&self.slots), inquiry, query.clone()).boxed()
        };
        let shared = Arc::clone(&outcome);
        let guard = ended.clone().drop_guard();
        let _waiter = AbortOnDropHandle::new(ctx.spawn(async move {
            let result = job.await;
            shared.get_or_init(|| result);
            drop(guard);
        }));
        let observation = Observation {
            call,
            is_slow,
            question,
            request,
            reference_time: query.reference_time,
            asked_at: now,
            term,
            given: None,
            outcome,
            ended: ended.clone(),
            _waiter,
        };
        all.insert(key, observation);
        Ok(ended)
    }

    /// Ends an observation whose task has arrived. Returns whether there was one.
    pub(super) fn remove(&self, trigger: &TriggerId, bundle: B256) -> bool {
        self.all.lock().remove(&(trigger.clone(), bundle)).is_some()
    }

    /// Drops the observation for the query's trigger and its call, if they are still at `block`.
    pub(super) fn cancel(&self, ctx: &AvsContext, query: &ObservationRequest, block: BlockRef) {
        let key = (query.trigger.clone(), query.bundle);
        let mut all = self.all.lock();
        if let Some(known) = all.get(&key).filter(|known| known.call.block == block) {
            ctx.long_calls.forget(&known.call);
            all.remove(&key);
        }
    }

    /// Drops the value for the query's trigger, if a leader has had it.
    pub(super) fn drop_given(&self, ctx: &AvsContext, query: &ObservationRequest) {
        if self.all.lock().get(&(query.trigger.clone(), query.bundle)).is_some_and(|known| known.given.is_some()) {
            self.cancel(ctx, query, query.reference_block);
        }
    }

    /// The number of ordinary rounds that may still be running, as far as this node can tell.
    pub(super) fn open_rounds(&self, now: Duration) -> usize {
        self.all.lock().values().filter(|known| !known.is_slow && now < known.asked_at + GATHER_TIMEOUT).count()
    }

    /// The time until [`Self::expire`] is due. None without observations.
    pub(super) fn until_expiry(&self, now: Duration) -> Option<Duration> {
        let left = |known: &Observation| match known.outcome.get() {
            Some(Outcome { until, value: Ok(_) }) => until.saturating_sub(now).min(EXPIRY_INTERVAL),
            _ => EXPIRY_INTERVAL,
        };
        self.all.lock().values().map(left).min()
    }

    /// Drops expired values and abandoned calls. Returns the values that a leader has held, each with that leader's
    /// term: an ordinary value that it requested first and got, and a slow one that it has had for a minute.
    pub(super) fn expire(&self, ctx: &AvsContext) -> Vec<(CallKey, u64)> {
        let now = ctx.now();
        let mut held = Vec::new();
        self.all.lock().retain(|_, known| match known.outcome.get() {
            None => {
                !known.is_slow
                    || now < known.asked_at + POLL_TIMEOUT
                    || ctx.long_calls.progress(&known.call).is_some_and(|call| call.stage != Stage::Queued)
            }
            // The other members may still work at its block.
            Some(Outcome { value: Err(_), .. }) => {
                now < known.asked_at + VALUE_LIFETIME + ctx.extra_time(known.call.bundle)
            }
            Some(Outcome { until, .. }) if now < *until => true,
            Some(_) => {
                ctx.long_calls.forget(&known.call);
                let given = known.given.filter(|(term, since)| {
                    if known.is_slow { *since + VALUE_LIFETIME <= now } else { *term == known.term }
                });
                held.extend(given.map(|(term, _)| (known.call.clone(), term)));
                false
            }
        });
        held
    }

    /// The reference block for which this node was asked under a slow bundle.
    pub(super) fn block_of(&self, trigger: &TriggerId, bundle: B256) -> Option<BlockRef> {
        self.all.lock().get(&(trigger.clone(), bundle)).filter(|known| known.is_slow).map(|known| known.call.block)
    }

    /// Whether this node has a slow value for the trigger, or works on one.
    pub fn has_started(&self, trigger: &TriggerId, bundle: B256) -> bool {
        self.all.lock().get(&(trigger.clone(), bundle)).is_some_and(|known| known.is_started_under(bundle))
    }

    /// The starts of a timer's slots for which [`Self::has_started`] holds.
    pub fn slots(&self, name: &str, bundle: B256) -> Vec<u64> {
        let all = self.all.lock();
        let started = all.values().filter(|known| known.is_started_under(bundle));
        started.filter_map(|known| known.call.trigger.slot_of(name)).collect()
    }

    /// The triggers for which a leader has asked recently, each with whether its call is unfinished.
    pub fn in_demand(&self, bundle: B256, now: Duration) -> Vec<(TriggerId, bool)> {
        let all = self.all.lock();
        let started = all.values().filter(|known| known.is_started_under(bundle));
        started
            .filter(|known| now < known.asked_at + VALUE_LIFETIME)
            .map(|known| (known.call.trigger.clone(), known.outcome.get().is_none()))
            .collect()
    }
}

/// Runs an ordinary call. Its failure stays until the next checked request repeats the call.
async fn observe(
    ctx: Arc<AvsContext>,
    health: Arc<Health>,
    slots: Arc<Slots<u8>>,
    inquiry: Inquiry,
    query: ObservationRequest,
) -> Outcome {
    let capacity = inquiry.logic().observer().map_or(1, |observer| observer.max_concurrent_calls());
    let Some(_slot) = ctx.env.timeout(POLL_TIMEOUT, slots.acquire(0, None, move || capacity)).await else {
        return Outcome { until: Duration::MAX, value: Err(RequestError::not_now(CallError::Busy)) };
    };
    let result = ctx.env.timeout(CALL_TIMEOUT, inquiry.observe()).await.unwrap_or(Err(CallError::Deadline));
    let at = ctx.authority.time(health.agreed_time());
    let until = if result.is_ok() { ctx.now() + VALUE_LIFETIME } else { Duration::MAX };
    Outcome { until, value: record(&ctx, &query, result).map(|value| (at, value)) }
}

/// Records the call's outcome even if no leader polls any more: a rollback needs the failure reports of most members.
async fn observe_slowly(
    ctx: Arc<AvsContext>,
    health: Arc<Health>,
    inquiry: Inquiry,
    query: ObservationRequest,
) -> Outcome {
    let limits = Limits::of(inquiry.logic());
    let time_left = ctx.time_left(&query.trigger, query.reference_time);
    let work = Box::pin(async move { Ok(vec![inquiry.observe().await?]) });
    let ticket = ctx.long_calls.request(CallKey::of_observation(&query), limits, time_left, work);
    let Finished { result, finished_at, age, retry_at, .. } = ticket.finished().await;
    let value = match result {
        // The call was cancelled or got no slot, which says nothing about the plugin.
        Err(CallError::Busy) => Err(RequestError::not_now(CallError::Busy)),
        result => record(&ctx, &query, result.map(|mut values| values.pop().unwrap_or_default())),
    };
    let unix_ms = ctx.authority.time(health.agreed_time());
    let at = unix_ms.saturating_sub(millis(ctx.now().saturating_sub(finished_at) + age));
    let lifetime = (VALUE_LIFETIME + ctx.extra_time(query.bundle)).saturating_sub(age);
    let until = if value.is_ok() { finished_at + lifetime } else { retry_at };
    Outcome { until, value: value.map(|value| (at, value)) }
}
