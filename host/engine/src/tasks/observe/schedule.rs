//! Decides when the leader gathers observations. Times are monotonic.
//!
//! Only as many gathers run as members with the threshold's stake can serve. With more, an ordinary round would time out
//! in the members' queues, and the slow values of fast members would expire before the others have started.
//!
//! A creation waits for an ordinary gather. A slow one runs in the background: the creation fails with
//! [`TriggerError::Observing`](crate::TriggerError::Observing), and its caller repeats it when the gather has ended.
//! Capacity, bundle and terms are therefore checked again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use eigenshift_engine_logic::Observer;
use eigenshift_engine_reads::source_events::chain_tag;
use eigenshift_ledger::queue::QuestionId;
use eigenshift_ledger::{State, TriggerId};
use eigenshift_types::logic::Trigger;
use eigenshift_types::{BlockRef, Bytes, OperatorSet, TaskSpec};
use parking_lot::Mutex;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::gather::{GatherError, log_outcome};
use super::round::{Load, poll_members};
use super::slots::Slots;
use crate::context::AvsContext;
use crate::tasks::observe::service::ObservationService;

/// Maximum number of running gathers.
pub(crate) const MAX_GATHERS: usize = 256;
/// The leader may gather for this many more triggers than there is free task capacity, so that a slow data source does
/// not block a cluster that allows only one open task.
pub(crate) const SPARE_GATHERS: usize = 4;
/// Maximum number of manual requests that wait for their turn. Applications have as many.
const MAX_QUEUED_REQUESTS: usize = 64;
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// A gather is cancelled if its caller has not asked for this long. The members keep their calls and values.
const CALLER_TIMEOUT: Duration = Duration::from_secs(60);
/// A slot or request that has waited this long for its turn starts over with a recent reference block.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(90);
/// Well within the margin between the ages that the leader and the operators accept.
const RESULT_LIFETIME: Duration = Duration::from_secs(20);
/// How long a reported failure is kept for concurrent callers.
const FAILURE_LIFETIME: Duration = Duration::from_secs(2);
/// How long a slot or request waits for an ordinary round. With the round, it fits the 35 s of a forwarded request.
const TURN_TIMEOUT: Duration = Duration::from_secs(20);
/// A round that is decided sooner shows that the members could also serve a queue in time.
const QUICK_ROUND: Duration = Duration::from_secs(2);

/// How many ordinary rounds may run beyond the members' capacity, after one that took `duration`. Without them, the round
/// trip would limit the rate of quick calls.
fn next_surplus(surplus: usize, duration: Duration) -> usize {
    if duration < QUICK_ROUND { (surplus + 1).min(MAX_GATHERS) } else { 0 }
}

/// Kinds of work that take turns, so that a backlog of one starves no other.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Lane {
    Slot,
    Event,
    Retry,
    Manual,
    #[default]
    Application,
}

impl Lane {
    fn of(state: &State, trigger: &TriggerId, question: Option<QuestionId>) -> Self {
        match question {
            Some(id) if state.queue.waiting.contains_key(&id) => Self::Retry,
            Some(_) => Self::Event,
            None if matches!(trigger, TriggerId::Timer { .. }) => Self::Slot,
            None if trigger.application_key().is_some() => Self::Application,
            None => Self::Manual,
        }
    }
}

enum Stage {
    Queued,
    Running,
    Ended { result: Result<Bytes, GatherError>, until: Duration },
}

struct Job {
    spec: TaskSpec,
    /// What the plugin derived a first task from.
    cause: Option<Trigger>,
    lane: Lane,
    question: Option<QuestionId>,
    since: Duration,
    asked_at: Duration,
    stage: Stage,
    _cancel: DropGuard,
}

impl Job {
    /// `on-trigger` need not be reproducible, so the first request that it derives from a cause stands.
    fn serves(&self, spec: &TaskSpec, cause: Option<&Trigger>) -> bool {
        let own = &self.spec;
        (own.bundle_digest, own.reference_block, own.set_digest)
            == (spec.bundle_digest, spec.reference_block, spec.set_digest)
            && own.quorums == spec.quorums
            && (own.request == spec.request || (cause.is_some() && self.cause.as_ref() == cause))
    }

    fn is_wanted(&self, now: Duration) -> bool {
        match self.stage {
            Stage::Ended { until, .. } => now < until,
            Stage::Queued if self.question.is_none() && now >= self.since + QUEUE_TIMEOUT => false,
            Stage::Queued | Stage::Running => now < self.asked_at + CALLER_TIMEOUT,
        }
    }
}

#[derive(Default)]
struct Table {
    jobs: BTreeMap<TriggerId, Job>,
    /// The members' shared capacity. Until the first gather has reported it, that gather runs alone.
    capacity: usize,
    last_lane: Lane,
    /// The value of [`State::activations`] to which all of this belongs.
    activations: u64,
    next_review: Duration,
}

impl Table {
    /// Starts queued gathers. `own` lists this node's observations, each with whether its call is unfinished. They
    /// stand for what a former leader has started, and for values that wait for task capacity.
    fn admit(&mut self, free_tasks: usize, mut own: Vec<(TriggerId, bool)>) {
        let running = self.jobs.values().filter(|job| matches!(job.stage, Stage::Running)).count();
        own.retain(|(id, _)| self.jobs.get(id).is_none_or(|job| !matches!(job.stage, Stage::Running)));
        let calls = running + own.iter().filter(|(_, is_unfinished)| *is_unfinished).count();
        let free_calls = self.capacity.clamp(1, MAX_GATHERS).saturating_sub(calls);
        // Only a running gather reports the capacity, so this node's own calls must not keep out the first.
        let free_calls = free_calls.max(usize::from(running == 0));
        // Questions that keep hanging must leave room for new ones.
        let retry_share = self.capacity.clamp(1, MAX_GATHERS).min(free_tasks + SPARE_GATHERS).div_ceil(2);
        let mut retries =
            self.jobs.values().filter(|job| job.lane == Lane::Retry && matches!(job.stage, Stage::Running)).count();
        for _ in 0..free_calls.min((free_tasks + SPARE_GATHERS).saturating_sub(running + own.len())) {
            let last_lane = self.last_lane;
            let queued = self.jobs.values_mut().filter(|job| matches!(job.stage, Stage::Queued));
            let eligible = queued.filter(|job| job.lane != Lane::Retry || retries < retry_share);
            let next = eligible.min_by_key(|job| (job.lane <= last_lane, job.lane, job.question, job.since));
            let Some(job) = next else { return };
            job.stage = Stage::Running;
            retries += usize::from(job.lane == Lane::Retry);
            self.last_lane = job.lane;
        }
    }
}

pub(crate) struct Gathers {
    ctx: Arc<AvsContext>,
    service: Arc<ObservationService>,
    /// How many more tasks the cluster may open.
    free_tasks: fn(&State) -> usize,
    /// Lock order: never read the ledger while holding this.
    table: Mutex<Table>,
    /// The ordinary rounds. Each chain has its own lanes, because the voters watch each chain's backlog separately.
    rounds: Slots<(Lane, Option<u32>)>,
    /// See [`next_surplus`].
    surplus: AtomicUsize,
}

impl Gathers {
    pub fn new(ctx: Arc<AvsContext>, service: Arc<ObservationService>, free_tasks: fn(&State) -> usize) -> Self {
        Self {
            ctx,
            service,
            free_tasks,
            table: Mutex::default(),
            rounds: Slots::default(),
            surplus: AtomicUsize::new(0),
        }
    }

    /// Whether the trigger's slow gather is queued or running. Asking is cheap, and keeps the gather alive.
    pub fn is_pending(&self, trigger: &TriggerId) -> bool {
        self.table.lock().jobs.get_mut(trigger).is_some_and(|job| {
            job.asked_at = self.ctx.now();
            !matches!(job.stage, Stage::Ended { .. })
        })
    }

    pub fn unfinished(&self) -> usize {
        self.table.lock().jobs.values().filter(|job| !matches!(job.stage, Stage::Ended { .. })).count()
    }

    /// The reference block of the trigger's gather.
    pub fn block_of(&self, trigger: &TriggerId) -> Option<BlockRef> {
        self.table.lock().jobs.get(trigger).map(|job| job.spec.reference_block)
    }

    /// Whether this leader or a former one has begun to gather for the trigger.
    pub fn has_started(&self, trigger: &TriggerId) -> bool {
        let bundle = self.ctx.ledger.read(|state| state.bundle);
        self.block_of(trigger).is_some() || self.service.values.has_started(trigger, bundle)
    }

    /// The starts of a timer's slots for which [`Self::has_started`] holds.
    pub fn slots(&self, name: &str) -> Vec<u64> {
        let mut starts = self.service.values.slots(name, self.ctx.ledger.read(|state| state.bundle));
        starts.extend(self.table.lock().jobs.keys().filter_map(|trigger| trigger.slot_of(name)));
        starts
    }

    /// Returns the task's request with the observations attached. For a slow bundle, it returns at once.
    pub async fn observed_request(
        self: &Arc<Self>,
        observer: &dyn Observer,
        trigger: &TriggerId,
        cause: Option<&Trigger>,
        spec: &TaskSpec,
        set: &Arc<OperatorSet>,
    ) -> Result<Bytes, GatherError> {
        if self.ctx.extra_time(spec.bundle_digest).is_zero() {
            return Box::pin(self.gather_in_turn(observer, trigger, spec, set)).await;
        }
        self.join_or_start(trigger, cause, spec, set)
    }

    /// Runs an ordinary round once the members have capacity for it. All of them derive that from the same bundle.
    async fn gather_in_turn(
        &self,
        observer: &dyn Observer,
        trigger: &TriggerId,
        spec: &TaskSpec,
        set: &OperatorSet,
    ) -> Result<Bytes, GatherError> {
        let ctx = &self.ctx;
        let question = QuestionId::of_trigger(trigger, spec.reference_block.number);
        let lane = ctx.ledger.read(|state| Lane::of(state, trigger, question));
        let chain = question.map(|id| chain_tag(id.position.log_index));
        let premises = || {
            let is_late = ctx.time_left(trigger, spec.reference_time) == Some(Duration::ZERO);
            (ctx.leads(), ctx.ledger.read(|state| state.activations), is_late)
        };
        let before = premises();
        let capacity = observer.max_concurrent_calls();
        let surplus = &self.surplus;
        let turn = self.rounds.acquire((lane, chain), question, move || capacity + surplus.load(Ordering::Relaxed));
        let mut slot = if question.is_some() { Some(turn.await) } else { ctx.env.timeout(TURN_TIMEOUT, turn).await };
        if slot.is_none() {
            return Err(GatherError::QueueFull);
        }
        // The caller starts over.
        if premises() != before {
            return Err(GatherError::Pending);
        }
        let started = ctx.now();
        let free_slot = |load: Load| {
            if let Some(_slot) = slot.take_if(|_| load.is_decided) {
                let duration = ctx.now().saturating_sub(started);
                surplus.store(next_surplus(surplus.load(Ordering::Relaxed), duration), Ordering::Relaxed);
            }
        };
        let result = poll_members(ctx, &self.service, observer, trigger, spec, set, free_slot).await;
        log_outcome(trigger, spec, &result);
        result
    }

    fn join_or_start(
        self: &Arc<Self>,
        trigger: &TriggerId,
        cause: Option<&Trigger>,
        spec: &TaskSpec,
        set: &Arc<OperatorSet>,
    ) -> Result<Bytes, GatherError> {
        let ctx = &self.ctx;
        let now = ctx.now();
        let question = QuestionId::of_trigger(trigger, spec.reference_block.number);
        let (lane, activations) = ctx.ledger.read(|state| (Lane::of(state, trigger, question), state.activations));
        // Collecting what the members have begun needs no further capacity.
        let has_started = self.service.values.has_started(trigger, spec.bundle_digest);
        let mut table = self.table.lock();
        if table.jobs.is_empty() || table.activations < activations {
            *table = Table { activations, last_lane: table.last_lane, ..Table::default() };
        }
        if let Some(job) = table.jobs.get_mut(trigger).filter(|job| job.serves(spec, cause) && job.is_wanted(now)) {
            let Stage::Ended { result, until } = &mut job.stage else { return Err(GatherError::Pending) };
            if result.is_err() {
                *until = (*until).min(now + FAILURE_LIFETIME);
            }
            return result.clone();
        }
        let queued = table.jobs.values().filter(|job| job.lane == lane && matches!(job.stage, Stage::Queued));
        if matches!(lane, Lane::Manual | Lane::Application) && !has_started && queued.count() >= MAX_QUEUED_REQUESTS {
            return Err(GatherError::QueueFull);
        }
        let cancel = CancellationToken::new();
        let job = Job {
            spec: spec.clone(),
            cause: cause.cloned(),
            lane,
            question,
            since: now,
            asked_at: now,
            stage: if has_started { Stage::Running } else { Stage::Queued },
            _cancel: cancel.clone().drop_guard(),
        };
        table.jobs.insert(trigger.clone(), job);
        drop(table);
        let work = Arc::clone(self).run(trigger.clone(), spec.clone(), Arc::clone(set), cancel.clone());
        ctx.spawn(cancel.clone().run_until_cancelled_owned(Arc::clone(self).keep_reviewing()));
        ctx.spawn(cancel.run_until_cancelled_owned(work));
        Err(GatherError::Pending)
    }

    /// Runs for each job, so an idle leader does nothing.
    async fn keep_reviewing(self: Arc<Self>) {
        loop {
            self.review();
            self.ctx.env.clock.sleep(CHECK_INTERVAL).await;
        }
    }

    /// The gathers that would end after their deadlines. In a long queue, one needs a reserve to start: the oldest would
    /// otherwise always have barely enough time, and most would miss.
    fn too_late(&self) -> Vec<TriggerId> {
        let ctx = &self.ctx;
        let others = self.unfinished().saturating_sub(1);
        let ahead = ctx.active_logic().map_or(0, |logic| others.min(logic.long_call_capacity()));
        let facts = |(trigger, job): (&TriggerId, &Job)| {
            (trigger.clone(), job.spec.reference_time, matches!(job.stage, Stage::Queued))
        };
        let jobs: Vec<_> = self.table.lock().jobs.iter().map(facts).collect();
        let late = jobs.into_iter().filter(|(trigger, asked_at, is_queued)| {
            ctx.time_left(trigger, *asked_at)
                .is_some_and(|left| left.is_zero() || (*is_queued && ctx.is_too_late(*asked_at, ahead)))
        });
        late.map(|(trigger, ..)| trigger).collect()
    }

    /// Cancels the gathers that nobody can use, and starts queued ones.
    fn review(&self) {
        let ctx = &self.ctx;
        let now = ctx.now();
        if now < self.table.lock().next_review {
            return;
        }
        let (bundle, activations, free_tasks) =
            ctx.ledger.read(|state| (state.bundle, state.activations, (self.free_tasks)(state)));
        let own = self.service.values.in_demand(bundle, now);
        let leads = ctx.leads();
        let late = self.too_late();
        let mut table = self.table.lock();
        table.next_review = now + CHECK_INTERVAL / 2;
        let is_current = leads && table.activations >= activations;
        table.jobs.retain(|trigger, job| is_current && job.is_wanted(now) && !late.contains(trigger));
        table.admit(free_tasks, own);
    }

    fn is_running(&self, trigger: &TriggerId) -> bool {
        self.table.lock().jobs.get(trigger).is_some_and(|job| matches!(job.stage, Stage::Running))
    }

    async fn run(
        self: Arc<Self>,
        trigger: TriggerId,
        spec: TaskSpec,
        set: Arc<OperatorSet>,
        cancel: CancellationToken,
    ) {
        let ctx = &self.ctx;
        while !self.is_running(&trigger) {
            ctx.env.clock.sleep(CHECK_INTERVAL).await;
        }
        let logic = ctx.logic_of(&spec);
        let observer = logic.as_ref().and_then(|logic| logic.observer());
        let note_capacity = |load: Load| {
            if let Some(capacity) = load.capacity {
                self.table.lock().capacity = capacity as usize;
            }
        };
        let result = match observer {
            Some(observer) => {
                Box::pin(poll_members(ctx, &self.service, observer, &trigger, &spec, &set, note_capacity)).await
            }
            // The bundle was unloaded, so the caller starts over.
            None => Err(GatherError::Pending),
        };
        log_outcome(&trigger, &spec, &result);
        let mut table = self.table.lock();
        // After a cancellation, the trigger may belong to another job.
        if let Some(job) = table.jobs.get_mut(&trigger).filter(|_| !cancel.is_cancelled()) {
            job.stage = Stage::Ended { result, until: ctx.now() + RESULT_LIFETIME };
        }
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_testing::ledger::Sim;

    use super::*;

    fn trigger(number: u64) -> TriggerId {
        TriggerId::Timer { name: String::new(), start: number }
    }

    fn queued(capacity: usize, lanes: &[Lane]) -> Table {
        let spec = Sim::with(|_| {}).spec(0);
        let mut table = Table { capacity, ..Table::default() };
        for (number, &lane) in (0..).zip(lanes) {
            let job = Job {
                spec: spec.clone(),
                cause: None,
                lane,
                question: None,
                since: Duration::from_secs(number),
                asked_at: Duration::ZERO,
                stage: Stage::Queued,
                _cancel: CancellationToken::new().drop_guard(),
            };
            table.jobs.insert(trigger(number), job);
        }
        table
    }

    fn admitted(mut table: Table, free_tasks: usize, own: Vec<(TriggerId, bool)>) -> Vec<u64> {
        table.admit(free_tasks, own);
        table.jobs.values().filter(|job| matches!(job.stage, Stage::Running)).map(|job| job.since.as_secs()).collect()
    }

    #[test]
    fn a_backlog_starts_in_order_within_the_capacity_and_starves_no_other_work() {
        let mut lanes = vec![Lane::Event; 1000];
        lanes.extend([Lane::Retry, Lane::Application]);
        assert_eq!(admitted(queued(5, &lanes), 256, Vec::new()), [0, 1, 2, 1000, 1001]);
    }

    #[test]
    fn only_quick_rounds_may_exceed_the_capacity() {
        let after = |millis: &[u64]| millis.iter().copied().map(Duration::from_millis).fold(0, next_surplus);
        assert_eq!([after(&[150; 20]), after(&[2000; 20]), after(&[150, 150, 5000])], [20, 0, 0]);
    }

    #[test]
    fn retries_leave_half_of_the_gathers_for_new_questions() {
        for (capacity, free_tasks) in [(6, 256), (32, 1)] {
            let mut table = queued(capacity, &[Lane::Retry; 9]);
            table.admit(free_tasks, Vec::new());
            assert_eq!(admitted(table, free_tasks, Vec::new()), [0, 1, 2]);
        }
    }

    #[test]
    fn the_work_of_a_former_leader_counts_against_both_limits() {
        let own = || vec![(trigger(100), true), (trigger(101), false)];
        assert_eq!(admitted(queued(3, &[Lane::Event; 9]), 256, own()), [0, 1]);
        assert_eq!(admitted(queued(32, &[Lane::Event; 9]), 1, own()), [0, 1, 2]);
    }
}
