//! Before this operator signs, checks that the plugin really derives the task from its trigger (a contract event, a timer or a manual
//! request). Otherwise a leader could get any request signed, and a contract whose digest covers only the response would not notice.
//!
//! Events are on chain, so every node can reproduce their tasks. Other triggers cannot always be reproduced: the Raft log contains neither
//! the original payload of a manual request, nor the period of a timer that only the leader has configured. If this node cannot reproduce a
//! request or timer task, it rejects the task only if no honest leader could have created it.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use eigenshift_engine_logic::numbering::{is_in_range, may_assign};
use eigenshift_engine_logic::observed::plain_request;
use eigenshift_engine_logic::triggers::{feeds, name_of, plan_event, schedule_of};
use eigenshift_engine_logic::{Callbacks, Numbering, TaskSource, catch_panic};
use eigenshift_engine_reads::confirmed;
use eigenshift_env::cache::Cache;
use eigenshift_types::ids::{CLUSTER_INDEX_FLAG, first_index};
use eigenshift_types::logic::{CallError, NewTask, Trigger, TriggerPlan};
use eigenshift_types::{B256, BlockRef, Bytes, QuestionId, TaskIndex, TaskSpec, TriggerId, frame, keccak256};
use futures::StreamExt;
use parking_lot::Mutex;

use super::Authority;
use super::candidate::{Candidate, Claims, Cluster};
use super::refusal::{NoResponse, call_failed};
use super::terms::{CONSENT_ADVICE, depth};

pub(crate) const CONTRACTS_INDEX: &str = "the task uses an index that only the contract may assign";
pub const TASK_MISMATCH: &str = "its plugin derives a different task, or none, from the task's trigger";
const PREDECESSORS_INDEX: &str = "the task's index belongs to a predecessor of this cluster";
/// A node remembers the triggers of this many of the latest tasks that it created.
const MAX_RECENT_TRIGGERS: usize = 256;
/// Number of tasks that a node remembers having verified against their events.
const MAX_VERIFIED_TASKS: usize = 1024;

/// What this process has created or verified itself.
#[derive(Default)]
pub struct OriginMemory {
    /// The triggers that it has passed to its plugin as leader, apart from events.
    triggers: Cache<TriggerId, Trigger, MAX_RECENT_TRIGGERS>,
    /// The digests of the tasks that it has made of them.
    created: Cache<B256, (), MAX_RECENT_TRIGGERS>,
    /// The index and the creation of each attempt that matches its event.
    verified: Cache<(TaskIndex, u64), (), MAX_VERIFIED_TASKS>,
    /// Number of a block that it has seen finalized.
    finalized: AtomicU64,
    /// The bundle in whose events it last found no index, and when (monotonic).
    pub(crate) unnumbered: Mutex<Option<(B256, Duration)>>,
}

fn digest(id: &TriggerId, spec: &TaskSpec) -> B256 {
    keccak256(frame::canonical(&(id, spec)))
}

impl OriginMemory {
    pub fn note_trigger(&self, id: &TriggerId, trigger: &Trigger) {
        self.triggers.put(id.clone(), trigger.clone());
    }

    pub fn note_created(&self, id: &TriggerId, trigger: &Trigger, spec: &TaskSpec) {
        self.note_trigger(id, trigger);
        self.created.put(digest(id, spec), ());
    }
}

impl Authority {
    /// A trigger that this node has passed to its plugin as leader.
    pub fn own_trigger(&self, id: &TriggerId) -> Option<Trigger> {
        self.own.origins.triggers.get(id)
    }

    /// Whether this node has verified that a task matches its event.
    pub fn has_verified(&self, attempt: (TaskIndex, u64)) -> bool {
        self.own.origins.verified.contains(&attempt)
    }
}

type Plan = Result<TriggerPlan, CallError>;

/// Calls `on-trigger`. The outer error is for transient failures only.
pub(crate) async fn plan(source: &dyn TaskSource, block: BlockRef, trigger: &Trigger) -> Result<Plan, NoResponse> {
    match catch_panic(source.on_trigger(block, trigger)).await {
        Err(error) if error.is_transient() => Err(call_failed(error)),
        plan => Ok(plan),
    }
}

fn check_submits_flag(task: &Candidate, logic: &dyn Callbacks) -> Result<(), NoResponse> {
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

impl Authority {
    /// Returns the task that `logic` derives from an event in `block`. None if the trigger is not an event.
    #[eigenshift_env::boxed]
    pub async fn task_of_event(
        &self,
        trigger: &TriggerId,
        block: BlockRef,
        logic: &dyn Callbacks,
        cluster: &dyn Cluster,
    ) -> Result<Option<NewTask>, NoResponse> {
        let Some(id) = QuestionId::of_trigger(trigger, block.number) else { return Ok(None) };
        // With another block hash or chain id, the same event would count as a new question.
        if id.block_hash != block.hash || id.trigger(self.own.service.chain_id) != *trigger {
            return Err(NoResponse::invalid("the task's event is not in its reference block"));
        }
        let source =
            logic.source().ok_or_else(|| NoResponse::invalid("the task's bundle does not create tasks from events"))?;
        let mut feeds = feeds(logic).await.map_err(call_failed)?;
        feeds.retain(|feed| feed.source.is_none() || !feed.is_empty());
        let event =
            self.own.reads.events.find(&*self.own.chain, &feeds, &id, self.now()).await.map_err(NoResponse::later)?;
        let event = event
            .ok_or_else(|| NoResponse::Unconfirmed("its chain endpoint does not have the task's event".to_owned()))?;
        if !event.is_selected(&feeds) {
            return Err(NoResponse::invalid(TASK_MISMATCH));
        }
        // A malicious leader may have created the task without calling the plugin, which would hide a trap from the trial.
        match plan_event(source, &event).await.inspect_err(|error| cluster.report_failure(trigger, block.number, error))
        {
            Ok(TriggerPlan::Create(new)) => Ok(Some(new)),
            Ok(_) | Err(CallError::InvalidTrigger(_)) => Err(NoResponse::invalid(TASK_MISMATCH)),
            Err(error) => Err(call_failed(error)),
        }
    }

    pub fn origin_of<'a>(
        &'a self,
        task: &'a Candidate,
        logic: &'a dyn Callbacks,
        cluster: &'a dyn Cluster,
    ) -> Origin<'a> {
        Origin {
            authority: self,
            cluster,
            claims: &task.claims,
            logic,
            trigger: &task.trigger,
            block: task.spec.reference_block,
            request: plain_request(&task.spec, logic),
            is_later_attempt: task.is_later_attempt,
            may_keep_index: task.is_later_attempt,
            task: Some(task),
        }
    }
}

/// A request for the plugin, and the trigger from which it is said to follow.
pub struct Origin<'a> {
    pub(crate) authority: &'a Authority,
    pub(crate) cluster: &'a dyn Cluster,
    pub(crate) claims: &'a Claims,
    pub(crate) logic: &'a dyn Callbacks,
    pub(crate) trigger: &'a TriggerId,
    pub(crate) block: BlockRef,
    /// Without observations.
    pub(crate) request: Bytes,
    pub(crate) is_later_attempt: bool,
    /// Whether the task may have an index of the contract's that the cluster assigned under another numbering.
    pub(crate) may_keep_index: bool,
    /// None for a call that signs nothing.
    pub(crate) task: Option<&'a Candidate>,
}

impl Origin<'_> {
    /// Checks that the request, and its task if there is one, follow from the trigger.
    #[eigenshift_env::boxed]
    pub async fn check(&self) -> Result<(), NoResponse> {
        let own = &self.authority.own;
        self.task.map_or(Ok(()), |task| check_submits_flag(task, self.logic))?;
        let has_created =
            |task: &Candidate| self.authority.own.origins.created.contains(&digest(self.trigger, &task.spec));
        match (self.trigger, self.logic.source()) {
            (TriggerId::Event { .. }, _) => self.check_event().await,
            _ if !self.is_own_index() => Err(NoResponse::invalid(PREDECESSORS_INDEX)),
            _ if own.events_only || self.logic.is_events_only() => {
                Err(NoResponse::invalid("no event created the task, but `events-only` or the plugin demands one"))
            }
            (TriggerId::Request { .. }, None) if self.task.is_none_or(|task| task.spec.keys_expected == 1) => Ok(()),
            (_, None) => Err(NoResponse::invalid(TASK_MISMATCH)),
            // This node has chosen a slot by the ledger's voters and confirmations, so that is checked like any other.
            (TriggerId::Request { .. }, _) if self.task.is_some_and(has_created) => Ok(()),
            (_, Some(source)) => self.check_timer_or_request(source, self.task.is_some_and(has_created)).await,
        }
    }

    /// Rechecks a task that this operator has already signed. A leader could recreate the task with different fields, and the signatures
    /// would still be valid. Inconclusive checks pass, because the endpoint may have pruned the state of the task's block.
    pub(crate) async fn recheck_signed(&self) -> Result<(), NoResponse> {
        self.task.map_or(Ok(()), |task| check_submits_flag(task, self.logic))?;
        if !matches!(self.trigger, TriggerId::Event { .. }) {
            return Ok(());
        }
        match self.check_request().await {
            Err(invalid @ NoResponse::Invalid(_)) => Err(invalid),
            _ => Ok(()),
        }
    }

    /// Whether the cluster may assign the task's index. Lower indexes belong to this cluster's predecessors (the clusters from which it was
    /// recovered). An operator may have signed responses under those indexes, and then lost its signing guard.
    fn is_own_index(&self) -> bool {
        let Some(task) = self.task else { return true };
        let is_split = task.has_split_indexes || self.logic.numbering() == Some(Numbering::Contract);
        let index = if is_split { task.spec.index & !CLUSTER_INDEX_FLAG } else { task.spec.index };
        first_index(self.authority.own.identity.epoch).is_some_and(|first| index >= first)
    }

    fn matches_index(&self, new: &NewTask) -> bool {
        (new.index.is_none() && self.may_keep_index)
            || self.task.is_none_or(|task| is_in_range(self.logic, new.index, task.spec.index))
    }

    fn matches(&self, new: &NewTask) -> bool {
        new.request == self.request
            && self.task.is_none_or(|task| new.keys_expected == task.spec.keys_expected)
            && self.matches_index(new)
    }

    async fn check_event(&self) -> Result<(), NoResponse> {
        if self.block.number < self.authority.start_block(self.claims) {
            return Err(NoResponse::invalid("the task's event is older than the cluster's start block"));
        }
        // A reorg can give an unconfirmed event's index to another question, for which the signature would also be valid.
        if self.task.is_some() {
            if !self.is_deep_enough(self.claims.terms.confirmations).await? {
                return Err(NoResponse::Unconfirmed("the task's event is not confirmed yet".to_owned()));
            }
            self.check_pinned_depth().await?;
        }
        self.check_request().await
    }

    /// Waits for the depth that this operator has accepted, if the cluster waits for less. That is no fault of the leader.
    pub(crate) async fn check_pinned_depth(&self) -> Result<(), NoResponse> {
        let pinned = self.authority.pins.terms()?.confirmations;
        if depth(pinned) > depth(self.claims.terms.confirmations) && !self.is_deep_enough(pinned).await? {
            return Err(NoResponse::later(format!(
                "this operator waits for more confirmations than the cluster{CONSENT_ADVICE}"
            )));
        }
        Ok(())
    }

    /// Checks that the plugin derives the task from its event.
    pub async fn check_request(&self) -> Result<(), NoResponse> {
        let own = self.authority.task_of_event(self.trigger, self.block, self.logic, self.cluster).await?;
        let new = own.filter(|new| self.matches(new)).ok_or_else(|| NoResponse::invalid(TASK_MISMATCH))?;
        let Some(task) = self.task else { return Ok(()) };
        if new.index.is_none() && !self.is_own_index() {
            return Err(NoResponse::invalid(PREDECESSORS_INDEX));
        }
        if new.index.is_none()
            && !self.may_keep_index
            && !may_assign(self.logic, self.trigger, task.spec.index, false).await.map_err(call_failed)?
        {
            return Err(NoResponse::invalid(CONTRACTS_INDEX));
        }
        if new.index.is_none() && task.has_recycled_index {
            return Err(NoResponse::invalid("the cluster has already given the task's index to another task"));
        }
        if new.index.is_some() && self.logic.numbering().is_none() {
            self.authority.pins.note_contract_indexes(self.logic.bundle_digest()).await?;
        }
        self.authority.own.origins.verified.put((task.spec.index, task.created_at), ());
        Ok(())
    }

    /// Whether the block has these confirmations. Queries the endpoint only if cached data is not enough.
    async fn is_deep_enough(&self, confirmations: Option<u64>) -> Result<bool, NoResponse> {
        let chain = &*self.authority.own.chain;
        let finalized = &self.authority.own.origins.finalized;
        let number = self.block.number;
        let known = match confirmations {
            Some(0) => u64::MAX,
            Some(blocks) => chain.heads().borrow().block.number.saturating_sub(blocks),
            None => finalized.load(Ordering::Relaxed),
        };
        if number <= known {
            return Ok(true);
        }
        let newest = confirmed::number(chain, confirmations).await.map_err(NoResponse::later)?;
        if confirmations.is_none() {
            finalized.fetch_max(newest.unwrap_or_default(), Ordering::Relaxed);
        }
        Ok(newest.is_some_and(|newest| number <= newest))
    }

    async fn check_timer_or_request(&self, source: &dyn TaskSource, has_created: bool) -> Result<(), NoResponse> {
        let Self { logic, block, .. } = *self;
        let (trigger, is_exact) = match schedule_of(source, self.trigger) {
            Some((schedule, start)) => (self.check_slot(&schedule, start).await?, true),
            None => self.check_timer(source).and_then(|()| self.likely_trigger(source))?,
        };
        if has_created {
            return Ok(());
        }
        let own = plan(source, block, &trigger).await?;
        if let Ok(TriggerPlan::Create(new)) = &own
            && self.matches(new)
        {
            return self.check_assigned_index(new).await;
        }
        if is_exact && source.is_reproducible() {
            return Err(NoResponse::invalid(TASK_MISMATCH));
        }
        // An observer does not ask for the trigger before the task exists, so a plugin that takes such triggers is believed.
        let takes_requests = matches!(trigger, Trigger::Request(_)) && logic.applications().is_some();
        let is_taken = takes_requests || !matches!(own, Ok(TriggerPlan::Ignore(_) | TriggerPlan::Transact(_)));
        if self.task.is_none() && is_taken {
            return Ok(());
        }
        let why = if ignores_trigger_kind(logic, source, block, &trigger, &own).await? {
            "its plugin ignores this kind of trigger"
        } else if matches!(own, Ok(TriggerPlan::Transact(_))) || self.is_numbered_by_contract(source).await? {
            CONTRACTS_INDEX
        } else if matches!((&trigger, &own), (Trigger::Timer { .. }, Ok(TriggerPlan::Create(_))))
            && source.is_reproducible()
        {
            TASK_MISMATCH
        } else if !matches!(own, Ok(TriggerPlan::Create(_)))
            && only_serves_contracts(logic)
            && !catch_panic(source.event_filters()).await.map_err(call_failed)?.is_empty()
        {
            // Otherwise a leader could have an event's question answered at a block of its choice.
            "its plugin creates no task from this trigger"
        } else {
            return Ok(());
        };
        // The plugin may create tasks only for certain payloads or slots. In that case the leader that created the task can supply the
        // trigger that it used.
        if !is_exact && self.is_later_attempt {
            return Box::pin(self.check_retried(source)).await;
        }
        let supplied = match is_exact {
            true => Some(trigger),
            false => self.cluster.triggers(self.trigger, false).next().await.transpose()?.flatten(),
        };
        let Some(supplied) = supplied.filter(|supplied| self.is_named(supplied)) else {
            return Err(NoResponse::invalid(why));
        };
        match plan(source, block, &supplied).await? {
            Ok(TriggerPlan::Create(new)) if self.matches(&new) => self.check_assigned_index(&new).await,
            Ok(TriggerPlan::Create(new))
                if !source.is_reproducible() && new.index.is_none() && self.matches_index(&new) =>
            {
                self.check_assigned_index(&new).await
            }
            _ => Err(NoResponse::invalid(why)),
        }
    }

    /// Whether a supplied trigger is of the kind, and has the name, that the task states.
    fn is_named(&self, supplied: &Trigger) -> bool {
        match (supplied, self.trigger) {
            (Trigger::Request(_), TriggerId::Request { .. }) => true,
            (Trigger::Timer { name, .. }, TriggerId::Timer { name: recorded, .. }) => name == recorded,
            _ => false,
        }
    }

    /// Looks for the trigger of a later attempt, which only the leader of the first one knows.
    async fn check_retried(&self, source: &dyn TaskSource) -> Result<(), NoResponse> {
        let mut replies = self.cluster.triggers(self.trigger, true);
        while let Some(reply) = replies.next().await {
            if let Some(trigger) = reply.ok().flatten().filter(|trigger| self.is_named(trigger))
                && let Ok(TriggerPlan::Create(new)) = plan(source, self.block, &trigger).await?
                && self.matches(&new)
            {
                return self.check_assigned_index(&new).await;
            }
        }
        Err(NoResponse::never("no voter remembers the payload from which the task was created: request it again"))
    }
}

/// The name of one of the logic's timers or schedules.
pub(crate) fn first_timer(source: &dyn TaskSource) -> Option<String> {
    let timer = source.timers().into_iter().next().map(|timer| timer.name);
    timer.or_else(|| source.schedules().first().map(|schedule| name_of(schedule).to_owned()))
}

/// Whether the plugin submits on chain and takes no requests of applications.
fn only_serves_contracts(logic: &dyn Callbacks) -> bool {
    logic.submission().is_some() && logic.applications().is_none()
}

/// Whether the plugin ignores this kind of trigger regardless of content, and gets its tasks from timers or events instead. `own` is what
/// this node's plugin returned for `trigger`.
async fn ignores_trigger_kind(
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
    if only_serves_contracts(logic) {
        return Ok(true);
    }
    let has_source_events =
        logic.source_chains().iter().any(|chain| !source.chain_event_filters(chain.id()).is_empty());
    Ok(has_source_events
        || first_timer(source).is_some()
        || !catch_panic(source.event_filters()).await.map_err(call_failed)?.is_empty())
}
