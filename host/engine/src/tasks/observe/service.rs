//! Provides this operator's observations to the leader, and complains about a leader that misuses them. Runs on every member.
//!
//! An *observation* is a value that one operator's plugin fetched in `observe`, signed with the node key. Plugins use observations for data
//! that may differ between operators.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_engine_authority::candidate::Claims;
use eigenshift_engine_authority::observations::Check;
use eigenshift_engine_authority::refusal::NoResponse;
use eigenshift_engine_diagnosis::causes::Cause;
use eigenshift_engine_diagnosis::counters::Counter;
use eigenshift_engine_diagnosis::reason;
use eigenshift_engine_logic::observed::{ObservationRequest, Observed, SignedObservation};
use eigenshift_engine_logic::triggers::MAX_EARLY_MS;
use eigenshift_engine_logic::{Callbacks, Observer};
use eigenshift_engine_reads::delegations::Credential;
use eigenshift_env::cache::Cache;
use eigenshift_ledger::command::ComplaintKind;
use eigenshift_ledger::queue::QuestionId;
use eigenshift_ledger::{Task, TriggerId};
use eigenshift_types::logic::CallError;
use eigenshift_types::{B256, BlockRef, Bytes, NodeId, OperatorSet, TaskSpec};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};

use crate::context::AvsContext;
use crate::health::Health;
use crate::peers::bodies::ObservationProgress;
use crate::rpc::requests::{RequestCode, RequestError};
use crate::tasks::observe::values::{MAX_CALLS, MAX_OBSERVATIONS, Values};
use crate::tasks::validate::check::check_not_barred;
use crate::tasks::validate::complaints::complain;
use crate::tasks::validate::view::ClusterView;

/// How long the plugin is not asked again about a question that it has rejected.
const REJECTION_LIFETIME: Duration = Duration::from_secs(300);

/// Maximum number of cached node keys of observers. Enough for all members and as many former members.
const MAX_AUTHORS: usize = 2048;
/// The ledger's limit for a timer name or request key.
const MAX_NAME_BYTES: usize = 128;
/// Bounds how often a leader can have a value replaced. It is just below the shortest delay between two attempts.
const MIN_RENEWAL_INTERVAL: Duration = Duration::from_secs(4);

pub(crate) struct ObservationService {
    ctx: Arc<AvsContext>,
    health: Arc<Health>,
    pub(super) values: Values,
    entry_added: Notify,
    calls: Semaphore,
    /// When this process started (monotonic).
    started: Duration,
    /// Node keys of observers. An observer may leave the cluster before its task arrives, and the ledger then no longer has its key.
    authors: Mutex<BTreeMap<NodeId, Credential>>,
    /// For questions whose results differed: after how many failed attempts this node last dropped its value, and when (monotonic).
    renewed: Cache<TriggerId, (u32, Duration), MAX_OBSERVATIONS>,
}

fn not_observed_error(why: impl std::fmt::Display) -> RequestError {
    RequestCode::NotObserved.error(why)
}

impl From<NoResponse> for RequestError {
    fn from(why: NoResponse) -> Self {
        match why {
            NoResponse::Final(why) | NoResponse::Invalid(why) => not_observed_error(why),
            NoResponse::Later(why, _) | NoResponse::Unconfirmed(why) => Self::not_now(why),
            NoResponse::Answered => not_observed_error("the contract already has an answer"),
            NoResponse::NotLoaded => Self::not_now("the bundle is not active or not loaded here"),
            NoResponse::UnknownBlock(block) => Self::not_now(format_args!("its endpoint does not know block {block}")),
        }
    }
}

impl ObservationService {
    pub fn new(ctx: Arc<AvsContext>, health: Arc<Health>) -> Self {
        let calls = Semaphore::new(MAX_CALLS);
        Self {
            started: ctx.now(),
            ctx,
            health,
            values: Values::default(),
            entry_added: Notify::new(),
            calls,
            authors: Mutex::default(),
            renewed: Cache::default(),
        }
    }

    /// The time on which most members' clocks agree, in Unix milliseconds. Falls back to this node's clock.
    pub fn time(&self) -> u64 {
        self.ctx.authority.time(self.health.agreed_time())
    }

    /// Returns this operator's signed observation. The code `not-now` means that the leader may retry immediately.
    pub async fn give(&self, from: NodeId, query: &ObservationRequest) -> Result<SignedObservation, RequestError> {
        self.progress(from, query).await?.observation.ok_or_else(|| RequestError::not_now("it is still working"))
    }

    /// Like [`Self::give`]. Under a slow bundle, it starts the call without waiting, and later polls need no I/O.
    pub async fn progress(
        &self,
        from: NodeId,
        query: &ObservationRequest,
    ) -> Result<ObservationProgress, RequestError> {
        let ctx = &self.ctx;
        let leadership = *ctx.group.leadership().borrow();
        if leadership.leader != Some(from) {
            return Err(RequestError::not_now("it follows another leader"));
        }
        let is_name_too_long = matches!(&query.trigger, TriggerId::Timer { name: key, .. } | TriggerId::Request { key } if key.len() > MAX_NAME_BYTES);
        let limit = ctx.setting(|settings| Some(settings.max_request_bytes as usize));
        let limit = limit.ok_or_else(|| RequestError::not_now("it has not received the cluster's settings yet"))?;
        if is_name_too_long || query.request.len() > limit {
            return Err(not_observed_error("the request or the trigger's name is too long"));
        }
        // The next attempt of a waiting task may need new observations. The voters decide whether it gets them.
        let waiting_bundle = ctx.ledger.read(|state| {
            ctx.refusals.set_active(state.bundle);
            let task = state.task_of_attempt(state.former_attempt(&query.trigger, query.reference_block.number)?)?;
            let is_waiting = !task.is_unsettled() && state.queue.waiting_for(task).is_some();
            // The plugin's verdict on a forged payload would close the genuine request.
            let is_forged =
                matches!(task.trigger, TriggerId::Request { .. }) && ctx.task(&task.spec).request != query.request;
            (is_waiting && !is_forged && task.spec.reference_block == query.reference_block)
                .then_some(task.spec.bundle_digest)
        });
        if waiting_bundle.is_none()
            && ctx.ledger.read(|state| state.is_used_at(&query.trigger, query.reference_block.number))
        {
            return Err(not_observed_error("the trigger already has a task"));
        }
        let logic = ctx.active_logic().filter(|logic| logic.bundle_digest() == query.bundle);
        let logic = logic.or_else(|| ctx.versions().get(waiting_bundle.filter(|bundle| *bundle == query.bundle)?));
        let logic = logic.ok_or(NoResponse::NotLoaded)?;
        let observer =
            logic.observer().ok_or_else(|| not_observed_error("the active bundle does not export `observe`"))?;
        check_not_barred(ctx, query.bundle)?;
        if observer.requires_agreement() {
            self.renew_after_disagreement(query);
        }
        let is_slow = !ctx.extra_time(query.bundle).is_zero();
        let capacity = if is_slow { u32::try_from(logic.long_call_capacity()).unwrap_or(u32::MAX) } else { 0 };
        if is_slow && let Some(polled) = self.values.poll(ctx, query, leadership.term) {
            ctx.slow.note_asked(&query.trigger, query.reference_block.number, ctx.now());
            return Ok(ObservationProgress { capacity, observation: polled? });
        }
        let _call = self
            .calls
            .try_acquire()
            .map_err(|_| RequestError::not_now("it is already running `observe` for 64 other tasks"))?;
        // A leader would ask again after `not-now`.
        if query.trigger.begins_after(self.time().saturating_add(MAX_EARLY_MS)) {
            return Err(not_observed_error("the timer's slot has not begun"));
        }
        let claims = Claims { time: self.health.agreed_time(), ..ctx.claims()? };
        let cluster = ClusterView { creator: Some(from), ..ClusterView::new(ctx) };
        let inquiry = ctx.authority.admit_observation(query, waiting_bundle.is_some(), &claims, &cluster).await?;
        // A request may be resent with a different payload.
        if !matches!(query.trigger, TriggerId::Request { .. }) {
            self.check_refusals(&query.trigger)?;
        }
        self.cache_member_keys();
        if is_slow && !matches!(query.trigger, TriggerId::Event { .. }) && waiting_bundle.is_none() {
            Box::pin(self.follow_reorg(query)).await?;
        }
        let ended = self.values.start(ctx, &self.health, inquiry, query, leadership.term)?;
        self.entry_added.notify_one();
        // This excuses the leader for later events. Half of the capacity is enough, because the rounds do not end together.
        if is_slow || 2 * self.values.open_rounds(ctx.now()) >= observer.max_concurrent_calls() {
            ctx.slow.note_asked(&query.trigger, query.reference_block.number, ctx.now());
        }
        if is_slow {
            return Ok(ObservationProgress { capacity, observation: None });
        }
        ended.cancelled().await;
        let observation = self.values.poll(ctx, query, leadership.term).transpose()?.flatten();
        Ok(ObservationProgress { capacity, observation })
    }

    /// Drops this operator's value once for each attempt that failed because the results differed. After any other failure,
    /// the value still counts, and may have cost money.
    fn renew_after_disagreement(&self, query: &ObservationRequest) {
        let ctx = &self.ctx;
        let Some(id) = QuestionId::of_trigger(&query.trigger, query.reference_block.number) else { return };
        let attempts = ctx.ledger.read(|state| {
            let waiting = state.queue.waiting.get(&id)?;
            (reason::decode(&waiting.reason) == Some(Cause::ResultsDiffer)).then_some(waiting.attempts)
        });
        let Some(attempts) = attempts else { return };
        if self
            .renewed
            .get(&query.trigger)
            .is_none_or(|(known, at)| known != attempts && ctx.now() >= at + MIN_RENEWAL_INTERVAL)
        {
            self.renewed.put(query.trigger.clone(), (attempts, ctx.now()));
            self.values.drop_given(ctx, query);
        }
    }

    /// Whether the chain is known to have another block with this number.
    pub async fn is_reorged(&self, block: BlockRef) -> bool {
        let chain = &self.ctx.chain;
        let is_absent = matches!(chain.is_canonical(block).await, Ok(false));
        // An endpoint that is behind has no such block at all.
        is_absent && matches!(chain.header_by_number(block.number).await, Ok(Some(_)))
    }

    /// Lets a slot or request move to another block after a reorg. No call starts at a reorged block, because the
    /// leader could then choose between two values.
    async fn follow_reorg(&self, query: &ObservationRequest) -> Result<(), RequestError> {
        if !self.ctx.chain.is_canonical(query.reference_block).await? {
            return Err(RequestError::not_now("the reference block is not in its endpoint's chain"));
        }
        if let Some(old) = self.values.block_of(&query.trigger, query.bundle)
            && old != query.reference_block
            && self.is_reorged(old).await
        {
            self.values.cancel(&self.ctx, query, old);
        }
        Ok(())
    }

    /// The block at which the members already observe a slot or request, if its task may read it. A former leader has
    /// chosen it, but this node would be blamed for an invalid task.
    pub async fn adopted_block(&self, trigger: &TriggerId) -> Option<BlockRef> {
        let ctx = &self.ctx;
        let bundle = ctx.ledger.read(|state| state.bundle);
        let block = self.values.block_of(trigger, bundle)?;
        let is_before_slot = |time: u64| trigger.begins_after(time.saturating_mul(1000).saturating_add(MAX_EARLY_MS));
        let lag = ctx.setting(|settings| settings.reference_lag);
        ctx.authority.check_age(block.number, ctx.versions().get(bundle)?.as_ref(), lag).await.ok()?;
        let next = ctx.chain.header_by_number(block.number.saturating_add(lag).saturating_add(1)).await.ok()?;
        // A development chain's clock may be far behind.
        let head_time = ctx.chain.heads().borrow().timestamp;
        if next.is_some_and(|next| is_before_slot(next.timestamp)) && !is_before_slot(head_time) {
            return None;
        }
        ctx.chain.is_canonical(block).await.ok()?.then_some(block)
    }

    /// Fails if the plugin recently declined this trigger, so that a leader cannot force repeated plugin calls. Each call may use up quota
    /// of the operator's API key.
    fn check_refusals(&self, trigger: &TriggerId) -> Result<(), RequestError> {
        let refusals = &self.ctx.refusals;
        let now = self.ctx.now();
        if let Some(delay) = refusals.delay(trigger, now) {
            return Err(not_observed_error(CallError::RetryAfter(Duration::from_secs(delay.as_secs() + 1))));
        }
        if refusals.is_invalid(trigger, REJECTION_LIFETIME, now) {
            return Err(RequestCode::InvalidTask.error("its plugin rejected the question as invalid"));
        }
        Ok(())
    }

    fn cache_member_keys(&self) {
        let members = self.ctx.credentials();
        let mut authors = self.authors.lock();
        if authors.len() >= MAX_AUTHORS {
            authors.clear();
        }
        authors.extend(members);
    }

    /// Checks that `request` is that of `spec` with fresh observations.
    pub(crate) async fn check_new(
        &self,
        logic: &dyn Callbacks,
        observer: &dyn Observer,
        trigger: &TriggerId,
        spec: &TaskSpec,
        request: &Bytes,
        set: &Arc<OperatorSet>,
    ) -> Result<(), NoResponse> {
        let ctx = &self.ctx;
        let observed = Observed::decode(request).filter(|observed| observed.request == spec.request);
        let observed =
            observed.ok_or_else(|| NoResponse::invalid("the attempt has no observations for its request"))?;
        let mut check = Check::new(logic, observer, trigger, spec, set, Vec::new(), ctx.credentials());
        check.now = Some(self.time());
        ctx.authority.observing_bundle(check, &observed).await?.map(drop).map_err(NoResponse::Invalid)
    }

    /// Ends this node's observation for a task that has arrived. Returns the credentials of everybody who may have observed it.
    pub(crate) fn note_task(&self, task: &Task) -> BTreeMap<NodeId, Credential> {
        let ctx = &self.ctx;
        let bundle = task.spec.bundle_digest;
        if self.values.remove(&task.trigger, bundle)
            && Observed::decode(&task.spec.request)
                .is_none_or(|observed| observed.entries.iter().all(|entry| entry.node != ctx.identity.node))
        {
            ctx.counters().add(Counter::Observation, "left-out");
        }
        self.cache_member_keys();
        self.authors.lock().clone()
    }

    /// Complains about a task's invalid observations, unless this node may merely have missed their observers. The newest of them claims
    /// the Unix time `newest`, in milliseconds.
    pub(crate) async fn refuse(&self, task: &Task, is_retry: bool, why: &str, newest: u64) -> NoResponse {
        let ctx = &self.ctx;
        let uptime = eigenshift_types::duration::millis(ctx.now().saturating_sub(self.started));
        let ran_at_observation_time = !is_retry && newest.saturating_add(uptime) >= self.time();
        let why = format!("the task's observations are invalid: {why}");
        if !ran_at_observation_time {
            return NoResponse::Final(why);
        }
        complain(ctx, ComplaintKind::Withholding, Some(task.spec.index), why.clone()).await;
        NoResponse::Invalid(why)
    }

    /// Evicts each expired value. Complains if the leader that requested a value is still the leader but has created no task from
    /// it. That leader may be withholding an unfavourable result.
    pub async fn run(self: Arc<Self>) {
        let ctx = &self.ctx;
        let mut last_complaint_term = 0;
        loop {
            let Some(left) = self.values.until_expiry(ctx.now()) else {
                self.entry_added.notified().await;
                continue;
            };
            ctx.env.clock.sleep(left.max(ctx.timeouts.tick)).await;
            let is_withheld = |trigger: &TriggerId, bundle: B256, block: u64, term: u64| {
                // Where operators must agree, differing results are the usual reason. The backlog's check still applies.
                let logic = ctx.versions().get(bundle);
                term > last_complaint_term
                    && !logic
                        .is_some_and(|logic| logic.observer().is_some_and(|observer| observer.requires_agreement()))
                    && ctx
                        .ledger
                        .read(|state| state.term == term && state.bundle == bundle && !state.is_used_at(trigger, block))
            };
            let held = self.values.expire(ctx);
            let withheld =
                held.iter().find(|(call, term)| is_withheld(&call.trigger, call.bundle, call.block.number, *term));
            if let Some(&(_, term)) = withheld.filter(|_| !ctx.leads()) {
                last_complaint_term = term;
                let evidence = "the leader has held this node's observation for a minute without creating a task";
                complain(ctx, ComplaintKind::Withholding, None, evidence.to_owned()).await;
                self.health.accuse(ctx.ledger.read(|state| state.leader), evidence);
            }
        }
    }
}
