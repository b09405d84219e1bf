//! Before this operator signs, checks that the plugin really derives the task from its trigger (a contract event, a timer or a manual
//! request). Otherwise a leader could get any request signed, and a contract whose digest covers only the response would not notice.
//!
//! Events are on chain, so every node can reproduce their tasks. Other triggers cannot always be reproduced: the Raft log contains neither
//! the original payload of a manual request, nor the period of a timer that only the leader has configured. If this node cannot reproduce a
//! request or timer task, it rejects the task only if no honest leader could have created it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use eigenshift_chain::LogFilter;
use eigenshift_config::Cron;
use eigenshift_consensus::AskError;
use eigenshift_ledger::state::{TaskId, first_index};
use eigenshift_ledger::{Rules, State, Task, TriggerId};
use eigenshift_types::logic::{CallError, NewTask, Trigger, TriggerPlan};
use eigenshift_types::{B256, BlockRef, Bytes, NodeId, TaskSpec, frame, keccak256};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;

use crate::chain::source_events::is_of_chain;
use crate::context::AvsContext;
use crate::context::blocks::{MAX_ENDPOINT_LAG_BLOCKS, confirmed_number};
use crate::health::Health;
use crate::logic::{Callbacks, Numbering, Schedule, TaskSource, catch_panic};
use crate::peers::{self, PeerError, messages};
use crate::tasks::sources::numbering::is_in_range;
use crate::tasks::sources::slots::{MAX_EARLY_MS, MIN_SUBSTITUTE_DISTANCE, name_of, schedule_of, slot_number};
use crate::tasks::validate::check::{NoResponse, TASK_MISMATCH, call_failed, task_of_event};
use crate::telemetry::times::millis;
use crate::util::cache::Cache;

const PREDECESSORS_INDEX: &str = "the task's index belongs to a predecessor of this cluster";
/// How far the clocks of two honest members can differ, in milliseconds: each is within 5 seconds of the majority's.
const MAX_CLOCK_DIFFERENCE_MS: u64 = 10_000;
/// How long after the start of a schedule's next slot the task of the previous one may still arrive.
const MAX_LATENESS: Duration = Duration::from_secs(600);
/// The leader is not accused of this, because this node may have received the task late.
const SUPERSEDED: &str = "the task's slot was superseded more than ten minutes before the task arrived";
/// A node remembers the triggers of this many of the latest tasks that it created.
const MAX_RECENT_TRIGGERS: usize = 256;
/// Number of tasks that a node remembers having verified against their events.
const MAX_VERIFIED_TASKS: usize = 1024;
/// To find out who assigns task indexes, a node looks for a sample of the plugin's events. It searches the last `EVENT_BLOCKS` blocks, and
/// tries up to `EVENT_SAMPLES` events from the ledger and from each event filter.
const EVENT_BLOCKS: u64 = 500;
const EVENT_SAMPLES: usize = 4;
/// How long a node caches the finding that no contract assigns the task indexes.
const INDEX_SOURCE_LIFETIME: Duration = Duration::from_secs(60);

/// The triggers of the latest timer and request tasks that this process proposed, each with a hash of its task.
#[derive(Default)]
pub(crate) struct RecentTriggers(Cache<(TriggerId, B256), Trigger, MAX_RECENT_TRIGGERS>);

fn hash(spec: &TaskSpec) -> B256 {
    keccak256(frame::canonical(spec))
}

impl RecentTriggers {
    pub(crate) fn note(&self, id: &TriggerId, trigger: &Trigger, spec: &TaskSpec) {
        self.0.put((id.clone(), hash(spec)), trigger.clone());
    }

    pub fn trigger(&self, id: &TriggerId) -> Option<Trigger> {
        self.0.lock().iter().find(|((known, _), _)| known == id).map(|(_, trigger)| trigger.clone())
    }

    fn has_created(&self, task: &Task) -> bool {
        self.0.contains(&(task.trigger.clone(), hash(&task.spec)))
    }
}

/// Whether a contract assigns the indexes of a bundle's tasks, and when this node determined that (monotonic).
#[derive(Clone, Copy)]
struct IndexSource {
    bundle: B256,
    by_contract: bool,
    at: Duration,
}

pub(crate) struct OriginChecker {
    ctx: Arc<AvsContext>,
    health: Arc<Health>,
    recent_triggers: Arc<RecentTriggers>,
    /// Number of a block that this node has seen finalized.
    finalized: AtomicU64,
    index_source: Mutex<Option<IndexSource>>,
    verified_tasks: Cache<TaskId, (), MAX_VERIFIED_TASKS>,
}

type Plan = Result<TriggerPlan, CallError>;

/// Calls `on-trigger`. The outer error is for transient failures only.
async fn plan(source: &dyn TaskSource, block: BlockRef, trigger: &Trigger) -> Result<Plan, NoResponse> {
    match catch_panic(source.on_trigger(block, trigger)).await {
        Err(error) if error.is_transient() => Err(call_failed(error)),
        plan => Ok(plan),
    }
}

fn check_submits_flag(task: &Task, logic: &dyn Callbacks) -> Result<(), NoResponse> {
    // With a wrong `submits` flag, the task would either end as soon as it is certified, or never end.
    let is_flag_wrong =
        if task.submits { logic.source().is_some() && !logic.submits() } else { logic.submission().is_some() };
    if is_flag_wrong {
        return Err(NoResponse::invalid("the task and its plugin disagree on whether the result goes on chain"));
    }
    // A larger size would let the leader prolong the turn of an aggregator of its choice.
    if task.batch_size > logic.batch().map_or(0, |batch| batch.size) {
        return Err(NoResponse::invalid("the task's batch size is above that of its bundle"));
    }
    Ok(())
}

impl OriginChecker {
    pub fn new(ctx: Arc<AvsContext>, health: Arc<Health>, recent_triggers: Arc<RecentTriggers>) -> Self {
        Self {
            ctx,
            health,
            recent_triggers,
            finalized: AtomicU64::new(0),
            index_source: Mutex::default(),
            verified_tasks: Cache::default(),
        }
    }

    /// Checks that `task` follows from its trigger. `creator` is the member that was the leader when the task reached this node.
    pub(crate) async fn check(&self, task: &Task, logic: &dyn Callbacks, creator: NodeId) -> Result<(), NoResponse> {
        check_submits_flag(task, logic)?;
        if self.ctx.identity.epoch.0 > 0 && !self.ctx.rules().allows_successors() {
            return Err(NoResponse::never("a successor of a cluster needs ledger version 4"));
        }
        match (&task.trigger, logic.source()) {
            (TriggerId::Event { .. }, _) => self.check_event(task, logic).await,
            _ if !self.is_own_index(task) => Err(NoResponse::invalid(PREDECESSORS_INDEX)),
            _ if self.ctx.events_only => {
                Err(NoResponse::invalid("no event created the task, and `events-only` is set"))
            }
            (TriggerId::Request { .. }, None) if task.spec.keys_expected == 1 => Ok(()),
            (_, None) => Err(NoResponse::invalid(TASK_MISMATCH)),
            _ if self.recent_triggers.has_created(task) => Ok(()),
            (_, Some(source)) => self.check_timer_or_request(task, logic, source, creator).await,
        }
    }

    /// Rechecks a task that this operator has already signed. A leader could recreate the task with different fields, and the signatures
    /// would still be valid. Inconclusive checks pass, because the endpoint may have pruned the state of the task's block.
    pub(crate) async fn recheck_signed(&self, task: &Task, logic: &dyn Callbacks) -> Result<(), NoResponse> {
        check_submits_flag(task, logic)?;
        if !matches!(task.trigger, TriggerId::Event { .. }) {
            return Ok(());
        }
        match self.check_request(task, logic).await {
            Err(invalid @ NoResponse::Invalid(_)) => Err(invalid),
            _ => Ok(()),
        }
    }

    /// Whether the cluster may assign this index. Lower indexes belong to this cluster's predecessors (the clusters from which it was
    /// recovered). An operator may have signed responses under those indexes, and then lost its signing guard.
    fn is_own_index(&self, task: &Task) -> bool {
        let index = self.ctx.ledger.read(|state| state.unflagged(task.spec.index));
        first_index(self.ctx.identity.epoch).is_some_and(|first| index >= first)
    }

    /// A later attempt keeps an index that the cluster assigned under another numbering.
    fn matches_index(&self, new: &NewTask, task: &Task, logic: &dyn Callbacks) -> bool {
        (new.index.is_none() && task.created_at != task.first_created_at)
            || is_in_range(self.ctx.rules(), logic, new.index, task.spec.index)
    }

    fn matches_spec(&self, new: &NewTask, task: &Task, logic: &dyn Callbacks) -> bool {
        let spec = &task.spec;
        new.request == self.ctx.task(spec).request
            && new.keys_expected == spec.keys_expected
            && self.matches_index(new, task, logic)
    }

    async fn check_event(&self, task: &Task, logic: &dyn Callbacks) -> Result<(), NoResponse> {
        let ctx = &self.ctx;
        let block = task.spec.reference_block;
        if ctx.ledger.read(|state| state.cluster.as_ref().is_some_and(|cluster| block.number < cluster.start_block)) {
            return Err(NoResponse::invalid("the task's event is older than the cluster's start block"));
        }
        // A reorg can give an unconfirmed event's index to another question, for which the signature would also be valid.
        if !self.is_deep_enough(block.number).await? {
            return Err(NoResponse::Unconfirmed("the task's event is not confirmed yet".to_owned()));
        }
        match self.check_request(task, logic).await {
            Err(NoResponse::Later(why, _)) if self.is_beyond_source(task, logic).await => {
                Err(NoResponse::Unconfirmed(why))
            }
            checked => checked,
        }
    }

    /// Whether a task claims an event of a source chain whose anchor neither this node nor most voters know. An honest leader needed that
    /// anchor to find the event. Without this check, it could fill the queue with forged events while the chain is halted.
    async fn is_beyond_source(&self, task: &Task, logic: &dyn Callbacks) -> bool {
        let TriggerId::Event { log_index, .. } = task.trigger else { return false };
        let time = task.spec.reference_time;
        for chain in logic.source_chains().iter().filter(|chain| is_of_chain(log_index, Some(chain.id()))) {
            if chain.horizon(time).await.is_ok_and(|horizon| horizon < time)
                && !self.health.majority_reads_source(chain.id(), time).await
            {
                return true;
            }
        }
        false
    }

    /// Checks that a cron task does not read a block from long before its slot. Endpoints may have pruned that block's state, so the task
    /// would expire without an accusation, and use up the slot. This check needs only headers.
    pub(crate) async fn check_cron_block(&self, task: &Task, logic: &dyn Callbacks) -> Result<(), NoResponse> {
        let ctx = &self.ctx;
        let slot = logic.source().and_then(|source| schedule_of(source, &task.trigger));
        let Some((Schedule::Cron { .. }, start_ms)) = slot else { return Ok(()) };
        let margin = ctx.setting(|settings| settings.reference_lag).saturating_add(MAX_ENDPOINT_LAG_BLOCKS);
        let later = ctx.chain.header_by_number(task.spec.reference_block.number.saturating_add(margin)).await;
        let head_time = ctx.chain.heads().borrow().timestamp;
        // A development chain's clock may be far behind, so the chain must also have reached the slot's time.
        let is_before_slot = |time: u64| time.saturating_mul(1000).saturating_add(MAX_EARLY_MS) < start_ms;
        match later.map_err(NoResponse::later)? {
            Some(later) if is_before_slot(later.timestamp) && !is_before_slot(head_time) => {
                Err(NoResponse::invalid("the task's reference block is much older than its slot"))
            }
            _ => Ok(()),
        }
    }

    /// Whether this node has verified that `task` matches its event.
    pub(crate) fn has_verified(&self, task: &Task) -> bool {
        self.verified_tasks.contains(&task.id())
    }

    /// Checks that the plugin derives this task from the task's event.
    pub(crate) async fn check_request(&self, task: &Task, logic: &dyn Callbacks) -> Result<(), NoResponse> {
        let own = task_of_event(&self.ctx, &task.trigger, task.spec.reference_block, logic).await?;
        let new =
            own.filter(|new| self.matches_spec(new, task, logic)).ok_or_else(|| NoResponse::invalid(TASK_MISMATCH))?;
        if new.index.is_none() && !self.is_own_index(task) {
            return Err(NoResponse::invalid(PREDECESSORS_INDEX));
        }
        let index = task.spec.index;
        let is_recycled = |state: &State| {
            state.has_recycled_index(index)
                && state.tasks.get(&index).is_some_and(|known| known.trigger == task.trigger)
        };
        if new.index.is_none() && self.ctx.ledger.read(is_recycled) {
            return Err(NoResponse::invalid("the cluster has already given the task's index to another task"));
        }
        self.verified_tasks.put(task.id(), ());
        Ok(())
    }

    /// Whether a block number has the confirmations that the cluster requires. Queries the endpoint only if cached data is not enough.
    async fn is_deep_enough(&self, number: u64) -> Result<bool, NoResponse> {
        let confirmations = self.ctx.setting(|settings| settings.confirmations);
        let known = match confirmations {
            Some(0) => u64::MAX,
            Some(blocks) => self.ctx.chain.heads().borrow().block.number.saturating_sub(blocks),
            None => self.finalized.load(Ordering::Relaxed),
        };
        if number <= known {
            return Ok(true);
        }
        let newest = confirmed_number(&self.ctx).await.map_err(NoResponse::later)?;
        if confirmations.is_none() {
            self.finalized.fetch_max(newest.unwrap_or_default(), Ordering::Relaxed);
        }
        Ok(newest.is_some_and(|newest| number <= newest))
    }

    async fn check_timer_or_request(
        &self,
        task: &Task,
        logic: &dyn Callbacks,
        source: &dyn TaskSource,
        creator: NodeId,
    ) -> Result<(), NoResponse> {
        let block = task.spec.reference_block;
        let (trigger, is_exact) = match schedule_of(source, &task.trigger) {
            Some((schedule, start)) => (self.check_slot(task, &schedule, start).await?, true),
            None => self.likely_trigger(task, source)?,
        };
        let own = plan(source, block, &trigger).await?;
        if matches!(&own, Ok(TriggerPlan::Create(new)) if self.matches_spec(new, task, logic)) {
            return Ok(());
        }
        if is_exact && source.is_reproducible() {
            return Err(NoResponse::invalid(TASK_MISMATCH));
        }
        let why = if ignores_trigger_kind(self.ctx.rules(), logic, source, block, &trigger, &own).await? {
            "its plugin ignores this kind of trigger"
        } else if matches!(own, Ok(TriggerPlan::Transact(_)))
            || self.is_numbered_by_contract(logic, source, block).await?
        {
            "the task uses an index that only the contract may assign"
        } else if !matches!(own, Ok(TriggerPlan::Create(_)))
            && only_serves_contracts(self.ctx.rules(), logic)
            && !catch_panic(source.event_filters()).await.map_err(call_failed)?.is_empty()
        {
            // Otherwise a leader could have an event's question answered at a block of its choice.
            "its plugin creates no task from this trigger"
        } else {
            return Ok(());
        };
        // The plugin may create tasks only for certain payloads or slots. In that case the leader that created the task can supply the
        // trigger that it used.
        if !is_exact && task.created_at != task.first_created_at && self.ctx.rules().retries_slots_and_requests() {
            return Box::pin(self.check_retried(task, logic, source)).await;
        }
        let supplied = if is_exact { Some(trigger) } else { self.ask_creator(creator, &task.trigger).await? };
        let Some(supplied) = supplied else { return Err(NoResponse::invalid(why)) };
        match plan(source, block, &supplied).await? {
            Ok(TriggerPlan::Create(new)) if self.matches_spec(&new, task, logic) => Ok(()),
            Ok(TriggerPlan::Create(new))
                if !source.is_reproducible() && new.index.is_none() && self.matches_index(&new, task, logic) =>
            {
                Ok(())
            }
            _ => Err(NoResponse::invalid(why)),
        }
    }

    /// Looks for the trigger of a later attempt, which only the leader of the first one knows.
    async fn check_retried(
        &self,
        task: &Task,
        logic: &dyn Callbacks,
        source: &dyn TaskSource,
    ) -> Result<(), NoResponse> {
        let voters: Vec<NodeId> = self.ctx.ledger.read(|state| state.voters.iter().copied().collect());
        let mut replies: FuturesUnordered<_> =
            voters.into_iter().map(|voter| self.ask_creator(voter, &task.trigger)).collect();
        while let Some(reply) = replies.next().await {
            if let Ok(Some(trigger)) = reply
                && let Ok(TriggerPlan::Create(new)) = plan(source, task.spec.reference_block, &trigger).await?
                && self.matches_spec(&new, task, logic)
            {
                return Ok(());
            }
        }
        Err(NoResponse::never("no voter remembers the payload from which the task was created: request it again"))
    }

    /// Checks that the schedule fires at `start`, and that this slot is due. Returns the slot's trigger.
    async fn check_slot(&self, task: &Task, schedule: &Schedule, start: u64) -> Result<Trigger, NoResponse> {
        let slot = slot_number(schedule, start);
        let slot = slot.ok_or_else(|| NoResponse::invalid("the task's schedule has no such slot"))?;
        // A slow gather may wait for its turn, and then take twice the time of a call.
        let lateness = MAX_LATENESS + 3 * self.ctx.observe_time(task.spec.bundle_digest);
        let allowance = self.ctx.age(task.id()).saturating_add(lateness);
        match schedule {
            Schedule::Cron { schedule, .. } => {
                let now = self.health.agreed_time().ok_or_else(|| NoResponse::later("the members' clocks disagree"))?;
                check_firing(schedule, slot, now, allowance)?;
            }
            Schedule::Blocks { every, .. } => {
                self.check_block_slot(task.spec.reference_block, start, *every, allowance).await?;
            }
        }
        Ok(Trigger::Timer { name: name_of(schedule).to_owned(), slot })
    }

    /// Checks that a task of the slot at block `start` may read `block`, and that the next slot has been due for at most `allowance`.
    async fn check_block_slot(
        &self,
        block: BlockRef,
        start: u64,
        every: u64,
        allowance: Duration,
    ) -> Result<(), NoResponse> {
        let ctx = &self.ctx;
        if !is_block_of_slot(block.number, start, every) {
            return Err(NoResponse::invalid("the task's reference block is not the block of its slot"));
        }
        let confirmed = confirmed_number(ctx).await.map_err(NoResponse::later)?;
        let Some(confirmed) = confirmed.filter(|confirmed| block.number <= *confirmed) else {
            return Err(NoResponse::Unconfirmed("the block of the task's slot is not confirmed yet".to_owned()));
        };
        if !ctx.chain.is_canonical(block).await.map_err(NoResponse::later)? {
            return Err(NoResponse::Unconfirmed("the block of the task's slot is not canonical".to_owned()));
        }
        let next_due = start.saturating_add(every).saturating_add(ctx.setting(|settings| settings.reference_lag));
        if next_due >= confirmed {
            return Ok(());
        }
        let superseded_at = self.block_time(next_due).await?;
        if self.block_time(confirmed).await?.saturating_sub(superseded_at) > allowance.as_secs() {
            return Err(NoResponse::never(SUPERSEDED));
        }
        Ok(())
    }

    async fn block_time(&self, number: u64) -> Result<u64, NoResponse> {
        let header = self.ctx.chain.header_by_number(number).await.map_err(NoResponse::later)?;
        header.map(|header| header.timestamp).ok_or_else(|| NoResponse::later(format!("block {number} is not known")))
    }

    /// Reconstructs the trigger that the leader passed to its plugin. The flag is true if the reconstruction is exact, and false if it is a
    /// guess.
    fn likely_trigger(&self, task: &Task, source: &dyn TaskSource) -> Result<(Trigger, bool), NoResponse> {
        let TriggerId::Timer { name, start } = &task.trigger else {
            return Ok((Trigger::Request(self.ctx.task(&task.spec).request), false));
        };
        if self.health.agreed_time().is_some_and(|now| task.trigger.begins_after(now.saturating_add(MAX_EARLY_MS))) {
            return Err(NoResponse::Unconfirmed("the timer's slot has not begun".to_owned()));
        }
        let timer = source.timers().into_iter().find(|timer| timer.name == *name);
        let every = timer.as_ref().map_or(1000, |timer| millis(timer.every).max(1));
        if timer.is_some() && !start.is_multiple_of(every) {
            return Err(NoResponse::invalid("the task's time is not the start of a timer slot"));
        }
        Ok((Trigger::Timer { name: name.clone(), slot: start / every }, timer.is_some()))
    }

    /// Returns the trigger that the creator passed to its plugin. None if the creator supplies no trigger, or one that does not match `id`.
    async fn ask_creator(&self, creator: NodeId, id: &TriggerId) -> Result<Option<Trigger>, NoResponse> {
        let ctx = &self.ctx;
        let supplied = if creator == ctx.identity.node {
            self.recent_triggers.trigger(id)
        } else {
            match peers::ask_within::<messages::Cause>(&ctx.group, creator, id, ctx.timeouts.request).await {
                Ok(trigger) => trigger,
                Err(PeerError::InvalidReply(_) | PeerError::Ask(AskError::Refused { .. })) => None,
                Err(error) => return Err(NoResponse::Unconfirmed(format!("the task's trigger is not known: {error}"))),
            }
        };
        Ok(supplied.filter(|supplied| match (supplied, id) {
            (Trigger::Request(_), TriggerId::Request { .. }) => true,
            (Trigger::Timer { name, .. }, TriggerId::Timer { name: recorded, .. }) => name == recorded,
            _ => false,
        }))
    }

    async fn is_numbered_by_contract(
        &self,
        logic: &dyn Callbacks,
        source: &dyn TaskSource,
        block: BlockRef,
    ) -> Result<bool, NoResponse> {
        if logic.numbering() == Some(Numbering::Contract) {
            return Ok(true);
        }
        let bundle = logic.bundle_digest();
        let now = self.ctx.now();
        let is_valid = |known: &IndexSource| {
            known.bundle == bundle && (known.by_contract || now.saturating_sub(known.at) < INDEX_SOURCE_LIFETIME)
        };
        if let Some(known) = self.index_source.lock().filter(is_valid) {
            return Ok(known.by_contract);
        }
        let by_contract = self.detect_contract_numbering(logic, source, block).await?;
        *self.index_source.lock() = Some(IndexSource { bundle, by_contract, at: now });
        Ok(by_contract)
    }

    /// A contract assigns the task indexes if the plugin creates tasks through it, or takes a task's index from an event.
    async fn detect_contract_numbering(
        &self,
        logic: &dyn Callbacks,
        source: &dyn TaskSource,
        block: BlockRef,
    ) -> Result<bool, NoResponse> {
        let ctx = &self.ctx;
        let filters = catch_panic(source.event_filters()).await.map_err(call_failed)?;
        if filters.is_empty() {
            return Ok(false);
        }
        let name = first_timer(source).unwrap_or_else(|| "timer".to_owned());
        if let Ok(TriggerPlan::Transact(_)) = plan(source, block, &Trigger::Timer { name, slot: 0 }).await? {
            return Ok(true);
        }
        for (trigger, block) in ctx.ledger.read(newest_events) {
            if let Ok(Some(new)) = task_of_event(ctx, &trigger, block, logic).await {
                return Ok(new.index.is_some());
            }
        }
        // The leader may have withheld all events. If the endpoint rejects the log query, this node still signs.
        let to = ctx.chain.heads().borrow().block.number;
        for filter in filters {
            let from = to.saturating_sub(EVENT_BLOCKS - 1);
            let filter = LogFilter { address: filter.address, topics0: filter.topics0, from, to };
            for event in ctx.chain.logs(&filter).await.unwrap_or_default().into_iter().rev().take(EVENT_SAMPLES) {
                if let Ok(TriggerPlan::Create(new)) = plan(source, event.block, &Trigger::Event(event)).await? {
                    return Ok(new.index.is_some());
                }
            }
        }
        Ok(false)
    }
}

/// Checks that the firing at `time` (Unix seconds) has begun, and that the next one has been due for at most `allowance`.
fn check_firing(cron: &Cron, time: u64, now_ms: u64, allowance: Duration) -> Result<(), NoResponse> {
    if time.saturating_mul(1000) > now_ms.saturating_add(MAX_CLOCK_DIFFERENCE_MS) {
        return Err(NoResponse::Unconfirmed("the schedule's slot has not begun".to_owned()));
    }
    if cron.last_firing((now_ms / 1000).saturating_sub(allowance.as_secs())) > Some(time) {
        return Err(NoResponse::never(SUPERSEDED));
    }
    Ok(())
}

/// Whether a task of the slot at block `start` may read the block `number`: the slot's own, or a substitute before the next slot.
fn is_block_of_slot(number: u64, start: u64, every: u64) -> bool {
    number
        .checked_sub(start)
        .is_some_and(|distance| distance == 0 || (MIN_SUBSTITUTE_DISTANCE..every).contains(&distance))
}

/// The name of one of the logic's timers or schedules.
fn first_timer(source: &dyn TaskSource) -> Option<String> {
    let timer = source.timers().into_iter().next().map(|timer| timer.name);
    timer.or_else(|| source.schedules().first().map(|schedule| name_of(schedule).to_owned()))
}

fn newest_events(state: &State) -> Vec<(TriggerId, BlockRef)> {
    let events = state.tasks.values().rev().filter(|task| matches!(task.trigger, TriggerId::Event { .. }));
    events.take(EVENT_SAMPLES).map(|task| (task.trigger.clone(), task.spec.reference_block)).collect()
}

/// Whether the plugin submits on chain and takes no requests of applications, in a cluster whose leaders can prove
/// where a task comes from.
fn only_serves_contracts(rules: Rules, logic: &dyn Callbacks) -> bool {
    rules.supplies_triggers() && logic.submission().is_some() && logic.applications().is_none()
}

/// Whether the plugin ignores this kind of trigger regardless of content, and gets its tasks from timers or events instead. `own` is what
/// this node's plugin returned for `trigger`.
async fn ignores_trigger_kind(
    rules: Rules,
    logic: &dyn Callbacks,
    source: &dyn TaskSource,
    block: BlockRef,
    trigger: &Trigger,
    own: &Plan,
) -> Result<bool, NoResponse> {
    if !matches!(own, Ok(TriggerPlan::Ignore(_))) {
        return Ok(false);
    }
    let other = match trigger {
        Trigger::Timer { name, slot } => Trigger::Timer { name: name.clone(), slot: slot.wrapping_add(1) },
        _ => Trigger::Request(Bytes::new()),
    };
    if !matches!(plan(source, block, &other).await?, Ok(TriggerPlan::Ignore(_))) {
        return Ok(false);
    }
    // A faulty version may have lost its filters, while its contract still has questions that a forged task could answer.
    if only_serves_contracts(rules, logic) {
        return Ok(true);
    }
    let has_source_events =
        logic.source_chains().iter().any(|chain| !source.chain_event_filters(chain.id()).is_empty());
    Ok(has_source_events
        || first_timer(source).is_some()
        || !catch_panic(source.event_filters()).await.map_err(call_failed)?.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_firing_is_signed_neither_early_nor_long_after_the_next_one() {
        let hourly: Cron = "0 * * * *".parse().unwrap();
        let time: u64 = 500_000 * 3600;
        let verdict = |now: u64| match check_firing(&hourly, time, now * 1000, MAX_LATENESS) {
            Ok(()) => "signs",
            Err(NoResponse::Unconfirmed(_)) => "waits",
            Err(_) => "refuses",
        };
        let times = [time - 11, time - 10, time + 4199, time + 4200];
        assert_eq!(times.map(verdict), ["waits", "signs", "signs", "refuses"]);
    }

    #[test]
    fn a_leader_cannot_choose_the_block_of_a_recent_slot() {
        let allowed = |every| (0..3_000).filter(|number| is_block_of_slot(*number, 1_000, every)).collect::<Vec<u64>>();
        assert_eq!(allowed(100), [1_000]);
        assert_eq!(allowed(1_000), std::iter::once(1_000).chain(1_100..2_000).collect::<Vec<u64>>());
    }
}
