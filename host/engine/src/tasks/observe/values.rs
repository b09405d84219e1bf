//! This operator's observations under a slow bundle. Each runs as a [long call](crate::logic::long_calls), and the
//! leader polls for its value. Times are monotonic.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use eigenshift_ledger::TriggerId;
use eigenshift_types::logic::CallError;
use eigenshift_types::{B256, BlockRef, Bytes, keccak256};
use parking_lot::Mutex;
use tokio_util::task::AbortOnDropHandle;

use crate::authority::inquiry::Inquiry;
use crate::context::AvsContext;
use crate::health::Health;
use crate::logic::long_calls::{CallKey, Finished, Limits, Stage};
use crate::logic::observed::{ObservationRequest, SignedObservation, VALUE_LIFETIME, signed};
use crate::rpc::requests::{RequestCode, RequestError};
use crate::telemetry::counters::Counter;
use crate::telemetry::times::millis;
use crate::util::payloads::SEARCHED_BYTES;

const MAX_OBSERVATIONS: usize = 4096;
/// A call is abandoned if no leader has asked for it for this long. It covers an election.
const POLL_TIMEOUT: Duration = Duration::from_secs(20);

/// Counts the result of `observe`, and remembers a failure.
pub(super) fn record(
    ctx: &AvsContext,
    query: &ObservationRequest,
    value: Result<Bytes, CallError>,
) -> Result<Bytes, RequestError> {
    ctx.counters.add(Counter::Observation, if value.is_ok() { "given" } else { "failed" });
    ctx.findings.called(&query.trigger, query.bundle, value.as_ref().err());
    if value.is_err()
        && let Some(text) = ctx.versions.types(query.bundle).request(&query.request, SEARCHED_BYTES)
    {
        ctx.findings.requests.put(query.trigger.clone(), text);
    }
    ctx.refusals.note_under(query.bundle, &query.trigger, value.as_ref().err(), ctx.now());
    value.inspect_err(|error| ctx.suspect_observe(query, error)).map_err(|error| match error {
        CallError::Busy => RequestError::not_now(error),
        CallError::InvalidTask(_) => RequestCode::InvalidTask.error(error),
        error => RequestCode::NotObserved.error(error),
    })
}

struct Outcome {
    /// When the value expires, or the failed call may be repeated.
    until: Duration,
    /// The value, with the Unix time in milliseconds at which the call ended.
    value: Result<(u64, Bytes), RequestError>,
}

struct Observation {
    call: CallKey,
    /// The digest of the checked query, and the hash of its request.
    question: B256,
    request: B256,
    /// When a leader last asked, and in which term.
    asked_at: Duration,
    term: u64,
    /// The last term in which a leader got the value, and since when that leader has had it.
    given: Option<(u64, Duration)>,
    outcome: Arc<OnceLock<Outcome>>,
    /// Holds the call's ticket.
    _waiter: AbortOnDropHandle<Option<()>>,
}

impl Observation {
    fn has_failed(&self) -> bool {
        self.outcome.get().is_some_and(|outcome| outcome.value.is_err())
    }

    /// Whether another query may take its place. A leader must not get a second value by naming another block, nor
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
pub(crate) struct SlowValues(Mutex<BTreeMap<(TriggerId, B256), Observation>>);

impl SlowValues {
    /// Replies without I/O. None if the query needs its checks and a call.
    pub(super) fn poll(&self, ctx: &AvsContext, query: &ObservationRequest, term: u64) -> Option<Polled> {
        let now = ctx.now();
        let question = query.digest(ctx.identity);
        let mut all = self.0.lock();
        let known = all.get_mut(&(query.trigger.clone(), query.bundle)).filter(|known| known.question == question)?;
        known.asked_at = now;
        known.term = term;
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

    /// Queues the call for a checked query.
    pub(super) fn start(
        &self,
        ctx: &Arc<AvsContext>,
        health: &Arc<Health>,
        inquiry: Inquiry,
        query: &ObservationRequest,
        term: u64,
    ) -> Result<(), RequestError> {
        let now = ctx.now();
        let key = (query.trigger.clone(), query.bundle);
        let question = query.digest(ctx.identity);
        let request = keccak256(&query.request);
        let mut all = self.0.lock();
        if all.len() >= MAX_OBSERVATIONS {
            all.retain(|_, known| !known.has_failed());
        }
        match all.get(&key) {
            Some(known) if known.question == question && known.has_failed() => {}
            Some(known) if known.question == question => return Ok(()),
            Some(known) if known.yields_to(request, term, now) => ctx.long_calls.forget(&known.call),
            Some(_) => {
                return Err(RequestCode::NotObserved.error("it observes another request or block for this trigger"));
            }
            None if all.len() >= MAX_OBSERVATIONS => {
                return Err(RequestError::not_now("too many of its observations are waiting for their tasks"));
            }
            None => {}
        }
        let outcome = Arc::new(OnceLock::new());
        let job = observe(Arc::clone(ctx), Arc::clone(health), inquiry, query.clone(), Arc::clone(&outcome));
        let _waiter = AbortOnDropHandle::new(ctx.spawn(job));
        let call = CallKey::of_observation(query);
        all.insert(key, Observation { call, question, request, asked_at: now, term, given: None, outcome, _waiter });
        Ok(())
    }

    /// Ends an observation whose task has arrived. Returns whether there was one.
    pub(super) fn remove(&self, trigger: &TriggerId, bundle: B256) -> bool {
        self.0.lock().remove(&(trigger.clone(), bundle)).is_some()
    }

    /// Drops the observation for the query's trigger and its call, if they are still at `block`.
    pub(super) fn cancel(&self, ctx: &AvsContext, query: &ObservationRequest, block: BlockRef) {
        let key = (query.trigger.clone(), query.bundle);
        let mut all = self.0.lock();
        if let Some(known) = all.get(&key).filter(|known| known.call.block == block) {
            ctx.long_calls.forget(&known.call);
            all.remove(&key);
        }
    }

    /// Drops the value for the query's trigger, if a leader has had it.
    pub(super) fn drop_given(&self, ctx: &AvsContext, query: &ObservationRequest) {
        if self.0.lock().get(&(query.trigger.clone(), query.bundle)).is_some_and(|known| known.given.is_some()) {
            self.cancel(ctx, query, query.reference_block);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    /// Drops expired values and abandoned calls. Returns the values that a leader has had for at least a minute, each
    /// with that leader's term.
    pub(super) fn expire(&self, ctx: &AvsContext) -> Vec<(CallKey, u64)> {
        let now = ctx.now();
        let mut held = Vec::new();
        self.0.lock().retain(|_, known| match known.outcome.get() {
            None => {
                now < known.asked_at + POLL_TIMEOUT
                    || ctx.long_calls.progress(&known.call).is_some_and(|call| call.stage != Stage::Queued)
            }
            // The other members may still work at its block.
            Some(Outcome { value: Err(_), .. }) => {
                now < known.asked_at + VALUE_LIFETIME + ctx.extra_time(known.call.bundle)
            }
            Some(Outcome { until, .. }) if now < *until => true,
            Some(_) => {
                ctx.long_calls.forget(&known.call);
                let given = known.given.filter(|(_, since)| *since + VALUE_LIFETIME <= now);
                held.extend(given.map(|(term, _)| (known.call.clone(), term)));
                false
            }
        });
        held
    }

    /// The reference block for which this node was asked.
    pub(super) fn block_of(&self, trigger: &TriggerId, bundle: B256) -> Option<BlockRef> {
        self.0.lock().get(&(trigger.clone(), bundle)).map(|known| known.call.block)
    }

    /// Whether this node has a value for the trigger, or works on one.
    pub fn has_started(&self, trigger: &TriggerId, bundle: B256) -> bool {
        self.0.lock().get(&(trigger.clone(), bundle)).is_some_and(|known| !known.has_failed())
    }

    /// The starts of a timer's slots for which [`Self::has_started`] holds.
    pub fn slots(&self, name: &str, bundle: B256) -> Vec<u64> {
        let all = self.0.lock();
        let started = all.values().filter(|known| known.call.bundle == bundle && !known.has_failed());
        started.filter_map(|known| known.call.trigger.slot_of(name)).collect()
    }

    /// The triggers for which a leader has asked recently, each with whether its call is unfinished.
    pub fn in_demand(&self, bundle: B256, now: Duration) -> Vec<(TriggerId, bool)> {
        let all = self.0.lock();
        let started = all.values().filter(|known| known.call.bundle == bundle && !known.has_failed());
        started
            .filter(|known| now < known.asked_at + VALUE_LIFETIME)
            .map(|known| (known.call.trigger.clone(), known.outcome.get().is_none()))
            .collect()
    }
}

/// Records the call's outcome even if no leader polls any more: a rollback needs the failure reports of most members.
async fn observe(
    ctx: Arc<AvsContext>,
    health: Arc<Health>,
    inquiry: Inquiry,
    query: ObservationRequest,
    outcome: Arc<OnceLock<Outcome>>,
) {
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
    outcome.get_or_init(|| Outcome { until, value: value.map(|value| (at, value)) });
}
