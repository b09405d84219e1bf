//! Derives the terms of a question's next attempt. The leader and the voters run the same code.
//!
//! No attempt may make an answerable question unanswerable, and the ledger offers no way back to a former bundle. So a
//! task moves to the active bundle only if that derives the certified digests, if enough operators are free to sign
//! its answer, or if the former bundle cannot finish. An operator with a running long call, or with its result, is not
//! free.

use std::collections::BTreeMap;
use std::sync::Arc;

use eigenshift_chain::Header;
use eigenshift_engine_authority::certificates::signers;
use eigenshift_engine_authority::guard::locks::Question;
use eigenshift_engine_authority::origin::TASK_MISMATCH;
use eigenshift_engine_authority::refusal::{NoResponse, call_failed};
use eigenshift_engine_diagnosis::causes::Cause;
use eigenshift_engine_diagnosis::reason::Reason;
use eigenshift_engine_logic::Callbacks;
use eigenshift_engine_logic::numbering::{IndexError, check_plugin_index, may_assign};
use eigenshift_engine_logic::observed::Observed;
use eigenshift_engine_logic::triggers::{name_of, plan_trigger, schedule_of, slot_number};
use eigenshift_engine_reads::operator_sets::{TaskOperators, missing_stake};
use eigenshift_ledger::command::{Attempt, CreateTask};
use eigenshift_ledger::durable::FormerAttempt;
use eigenshift_ledger::queue::QuestionId;
use eigenshift_ledger::state::first_index;
use eigenshift_ledger::{Phase, Settings, Task, TriggerId};
use eigenshift_types::duration::millis;
use eigenshift_types::logic::{Blame, NewTask, Trigger, TriggerPlan};
use eigenshift_types::{BlockRef, Bytes, OperatorSet, TaskSpec};

use super::TaskCreator;
use super::admission::lacks_stake;
use super::draft::batch_size;
use super::standing::Poll;
use crate::context::AvsContext;
use crate::context::claims::scope_of;
use crate::rpc::requests::RequestError;
use crate::tasks::certificates::certificate::certificate_fault;
use crate::tasks::observe::carry_over::carry_over;
use crate::tasks::validate::check::{check_index, task_of_event};
use crate::tasks::validate::view::ClusterView;

pub(super) struct Terms {
    pub attempt: Attempt,
    pub set: Arc<OperatorSet>,
    /// Whether the attempt only repeats the waiting task, which needs no approval.
    pub is_unchanged: bool,
    /// Whether the leader must add new observations to the request.
    pub needs_observations: bool,
    /// The request without observations, if new ones should replace those that `attempt` keeps from a former bundle.
    /// Voters approve either, because the leader falls back to the kept ones.
    pub renewable_request: Option<Bytes>,
    /// Whether the former task is gone. Observations that an operator has signed then [replace new ones](crate::tasks::observe::parked).
    pub is_parked: bool,
    /// Whether the leader must assign a new index.
    pub needs_index: bool,
}

/// The terms that depend on the bundle. The request has no observations.
struct Binding {
    create: CreateTask,
    batch_size: u32,
    needs_index: bool,
}

/// Why a question cannot get another attempt.
pub(super) enum NoTerms {
    Refused(NoResponse),
    Index(IndexError),
}

impl From<NoResponse> for NoTerms {
    fn from(why: NoResponse) -> Self {
        Self::Refused(why)
    }
}

impl From<NoTerms> for Reason {
    fn from(why: NoTerms) -> Self {
        match why {
            NoTerms::Refused(why) => Self::plain(RequestError::from(why)),
            NoTerms::Index(error) => Self::new(Cause::IndexTaken, error),
        }
    }
}

pub(super) async fn derive(creator: &TaskCreator, trigger: &TriggerId, block: BlockRef) -> Result<Terms, NoTerms> {
    let ctx = &creator.ctx;
    let known = ctx.ledger.read(|state| {
        let former = state.former_attempt(trigger, block.number)?;
        let task = state.task_of_attempt(former);
        if task.is_some_and(Task::is_unsettled) {
            return None;
        }
        // A task that does not wait may have been rejected, so nothing of it is kept.
        let old = task.filter(|task| state.queue.waiting_for(task).is_some()).cloned();
        Some((former, old, state.settings.clone()?, state.bundle, state.activations))
    });
    let (former, old, settings, bundle, activations) =
        known.ok_or_else(|| NoResponse::later("the question does not wait for another attempt"))?;
    let old = old.as_ref();
    let active = ctx.versions().get(bundle).ok_or(NoResponse::NotLoaded)?;
    let header = ctx.chain.header_by_hash(block.hash).await.map_err(NoResponse::later)?;
    let header = header.filter(|header| header.block == block).ok_or(NoResponse::UnknownBlock(block))?;
    let may_renew = old.is_some_and(|old| old.spec.bundle_digest != bundle && old.certificates.is_empty())
        && active.observer().is_some_and(|observer| !observer.requires_agreement());
    let (poll, table_time) = poll_operators(ctx, &settings, &header, trigger, old, may_renew).await?;
    let spec = TaskSpec {
        index: former.index,
        request: old.map(|old| ctx.task(&old.spec).request).unwrap_or_default(),
        keys_expected: old.map_or(1, |old| old.spec.keys_expected),
        quorums: settings.quorums.clone(),
        set_digest: poll.set.digest,
        reference_block: block,
        reference_time: header.timestamp,
        table_time,
        bundle_digest: old.map_or(bundle, |old| old.spec.bundle_digest),
    };
    let (binding, are_certificates_valid) = match old {
        Some(old) => choose_bundle(creator, old, spec, active.as_ref(), &settings, &poll).await?,
        None => (bind(creator, trigger, former, spec, active.as_ref(), &settings).await?, false),
    };
    let Binding { mut create, batch_size, needs_index } = binding;
    let spec = &mut create.spec;
    let kept = old.filter(|_| !(poll.is_released() && spec.bundle_digest == bundle));
    let certified = kept.filter(|old| {
        are_certificates_valid
            && !old.certificates.is_empty()
            && (old.spec.set_digest, old.spec.table_time) == (spec.set_digest, spec.table_time)
            && old.spec.quorums == spec.quorums
            && meets_contract(ctx, old, &poll.set)
    });
    let request = match certified {
        Some(old) => Some(old.spec.request.clone()),
        None => full_request(ctx, kept, spec, &poll).await?,
    };
    let needs_observations = request.is_none();
    let is_renewable = may_renew && !needs_observations && spec.bundle_digest == bundle && poll.is_signed_by_nobody();
    let renewable_request = is_renewable.then(|| spec.request.clone());
    if let Some(request) = request {
        spec.request = request;
    }
    let keeps_certificates = certified.is_some();
    let is_unchanged = !needs_observations
        && old.is_some_and(|old| old.spec == create.spec && (keeps_certificates || old.certificates.is_empty()));
    let attempt = Attempt { previous: former.created_at, activations, create, batch_size, keeps_certificates };
    Ok(Terms {
        attempt,
        set: poll.set,
        is_unchanged,
        needs_observations,
        renewable_request,
        is_parked: old.is_none(),
        needs_index,
    })
}

/// Whether a task's certificates have the stake that the contract requires. It may have raised its threshold since.
fn meets_contract(ctx: &AvsContext, task: &Task, set: &OperatorSet) -> bool {
    let quorums = ctx.authority.pins().certifying(&task.spec.quorums);
    quorums == task.spec.quorums
        || task
            .certificates
            .values()
            .all(|known| missing_stake(set, &quorums, signers(set, known).into_iter()).is_none())
}

/// Chooses the attempt's operator set and table, and asks its operators about the former task. With
/// `hears_all`, the poll does not end early while nobody has reported a signature.
async fn poll_operators(
    ctx: &AvsContext,
    settings: &Settings,
    header: &Header,
    trigger: &TriggerId,
    old: Option<&Task>,
    hears_all: bool,
) -> Result<(Poll, Option<u32>), NoResponse> {
    // Without tables the set cannot change, and the endpoint may have pruned its block.
    let fixed = old.filter(|old| old.spec.table_time.is_none() && old.spec.quorums.numbers == settings.quorums.numbers);
    let fixed = fixed.and_then(|old| ctx.ledger.read(|state| state.sets.get(&old.spec.set_digest).cloned()));
    let (set, table_time) = match fixed {
        Some(set) => (Arc::new(set), None),
        None => {
            let mut operators =
                ctx.reads.operator_sets.for_attempt(&scope_of(settings), header).await.map_err(NoResponse::later)?;
            if old.is_none() {
                operators = unlocked_operators(ctx, settings, header, trigger, &operators).await.unwrap_or(operators);
            }
            (operators.set, operators.table_time)
        }
    };
    let mut poll = Poll::new(set, settings.quorums.clone());
    let Some(old) = old else { return Ok((poll, table_time)) };
    let is_decided: fn(&Poll) -> bool = |poll| {
        poll.unlocked_tables().is_empty()
            && (poll.reaches(|standing| standing.is_free && !standing.is_locked && !standing.is_unlocked)
                || poll.reaches(|standing| standing.is_locked && standing.is_free && !standing.is_unlocked)
                || poll.reaches(|standing| !standing.is_free && (standing.is_locked || !standing.has_failed)))
    };
    poll.run(ctx, old.id(), |poll| is_decided(poll) && !(hears_all && poll.is_signed_by_nobody())).await;
    let mut unlocked = poll.unlocked_tables();
    // The chain may have moved past an unlocked table.
    unlocked.retain(|time| Some(*time) > table_time);
    for time in unlocked.into_iter().rev() {
        let Ok(operators) = ctx.reads.operator_sets.of_table(&scope_of(settings), header, Some(time)).await else {
            continue;
        };
        let mut other = poll.clone();
        other.set = operators.set;
        if operators.table_time == Some(time) && other.reaches(|standing| standing.unlocked_table == Some(time)) {
            return Ok((other, Some(time)));
        }
    }
    Ok((poll, table_time))
}

/// The operators of the later table that this node has unlocked for a waiting event, if the `regular` ones lack stake.
/// Without a task there is no poll, but each operator still signs only after its own unlock.
pub(super) async fn unlocked_operators(
    ctx: &AvsContext,
    settings: &Settings,
    header: &Header,
    trigger: &TriggerId,
    regular: &TaskOperators,
) -> Option<TaskOperators> {
    let regular_time = regular.table_time?;
    let id = QuestionId::of_trigger(trigger, header.block.number)
        .filter(|id| ctx.ledger.read(|state| state.queue.waiting.contains_key(id)))?;
    let up = ctx.reachable_operators();
    ctx.ledger.read(|state| lacks_stake(state, &regular.set, &up))?;
    let guard = ctx.authority.guard().clone();
    let question = Question::of_event(&id, ctx.service.chain_id);
    let stored = ctx.pools.io.run(move || guard.stored(&question)).await.ok()?.ok()?;
    let time = stored.permit.table_time.filter(|time| *time > regular_time)?;
    let operators = ctx.reads.operator_sets.of_table(&scope_of(settings), header, Some(time)).await.ok()?;
    (operators.table_time == Some(time)).then_some(operators)
}

/// Binds the active bundle or keeps that of `old`. The flag says whether the certificates hold under the chosen one.
async fn choose_bundle(
    creator: &TaskCreator,
    old: &Task,
    spec: TaskSpec,
    active: &dyn Callbacks,
    settings: &Settings,
    poll: &Poll,
) -> Result<(Binding, bool), NoTerms> {
    let is_certified = !old.certificates.is_empty();
    if old.spec.bundle_digest != active.bundle_digest() && (is_certified || poll.is_free() || poll.has_failed()) {
        match bind(creator, &old.trigger, FormerAttempt::of(old), spec.clone(), active, settings).await {
            Ok(new) => {
                let has_same_digests =
                    !new.needs_index && derives_certificates(&creator.ctx, active, old, &new.create.spec).await?;
                if !is_certified || has_same_digests || poll.is_free() {
                    return Ok((new, has_same_digests));
                }
            }
            // The active bundle has no task for the question, but the former one may still answer it.
            Err(NoTerms::Index(_) | NoTerms::Refused(NoResponse::Invalid(_) | NoResponse::Final(_))) => {}
            Err(why) => return Err(why),
        }
    }
    let create = CreateTask { trigger: old.trigger.clone(), spec, submits: old.submits };
    Ok((Binding { create, batch_size: old.batch_size, needs_index: false }, true))
}

async fn derives_certificates(
    ctx: &AvsContext,
    active: &dyn Callbacks,
    old: &Task,
    new: &TaskSpec,
) -> Result<bool, NoResponse> {
    let spec = TaskSpec { bundle_digest: new.bundle_digest, ..old.spec.clone() };
    let lacks_observations = active.observer().is_some() && Observed::decode(&spec.request).is_none();
    if new.index != spec.index || new.request != ctx.task(&spec).request || lacks_observations {
        return Ok(false);
    }
    for certificate in old.certificates.values() {
        match certificate_fault(ctx, active, &old.trigger, &spec, certificate).await {
            Ok(None) => {}
            // Any other error would recur at each retry.
            Err(error) if error.blame() == Blame::Node => return Err(call_failed(error)),
            _ => return Ok(false),
        }
    }
    Ok(true)
}

/// Derives the active bundle's task, and checks its origin as the operators will.
async fn bind(
    creator: &TaskCreator,
    trigger: &TriggerId,
    former: FormerAttempt,
    spec: TaskSpec,
    active: &dyn Callbacks,
    settings: &Settings,
) -> Result<Binding, NoTerms> {
    let ctx = &creator.ctx;
    let new = new_task(ctx, trigger, &spec, active).await?;
    if let Some(index) = new.index {
        check_plugin_index(active, index).map_err(NoTerms::Index)?;
    }
    let spec = TaskSpec {
        index: new.index.unwrap_or(former.index),
        request: new.request,
        keys_expected: new.keys_expected,
        bundle_digest: active.bundle_digest(),
        ..spec
    };
    // A contract may have assigned an index that this cluster must not use.
    let is_inherited = first_index(ctx.identity.epoch).is_some_and(|first| former.index < first);
    let is_numbered = ClusterView::new(ctx).has_undeclared_indexes(active, trigger).await;
    let is_contracts = !may_assign(active, trigger, former.index, is_numbered).await.map_err(call_failed)?;
    let needs_index = new.index.is_none() && (is_inherited || is_contracts || is_displaced(ctx, former, &spec).await);
    let task = Task {
        spec,
        trigger: trigger.clone(),
        created_at: u64::MAX,
        first_created_at: former.first_created_at,
        submits: active.submits(),
        aggregator: ctx.identity.node,
        assignment_epoch: former.assignment_epoch,
        phase: Phase::Open,
        certificates: BTreeMap::new(),
        intents: Vec::new(),
        disputed: false,
        batch_size: batch_size(active, settings),
    };
    // An event's task was derived above. Any other may have kept a request that the active bundle would not create.
    if !matches!(trigger, TriggerId::Event { .. }) {
        creator.origins.check(&task, active).await?;
    }
    let Task { spec, trigger, submits, batch_size, .. } = task;
    Ok(Binding { create: CreateTask { trigger, spec, submits }, batch_size, needs_index })
}

/// Whether a leader gave the index to another question while this one was declined.
async fn is_displaced(ctx: &AvsContext, former: FormerAttempt, spec: &TaskSpec) -> bool {
    let is_held_by_other = ctx.ledger.read(|state| {
        let holder = state.tasks.get(&former.index)?;
        // Operators that have signed under the index reject the other task, and sign under no other index.
        let has_result = !holder.certificates.is_empty();
        Some(holder.created_at != former.created_at && (has_result || state.queue.waiting_for(holder).is_some()))
    });
    match is_held_by_other {
        Some(is_held) => is_held,
        None => matches!(check_index(ctx, spec).await, Err(NoResponse::Unconfirmed(_))),
    }
}

async fn new_task(
    ctx: &AvsContext,
    trigger: &TriggerId,
    spec: &TaskSpec,
    active: &dyn Callbacks,
) -> Result<NewTask, NoResponse> {
    if let Some(new) = task_of_event(ctx, trigger, spec.reference_block, active).await? {
        return Ok(new);
    }
    // The ledger holds neither a request's payload nor the period of a timer that only an operator has configured.
    let (Some(source), Some(slot)) = (active.source(), slot_trigger(active, trigger)) else {
        return Ok(NewTask { index: None, request: spec.request.clone(), keys_expected: spec.keys_expected });
    };
    match plan_trigger(source, spec.reference_block, &slot, None).await.map_err(call_failed)? {
        TriggerPlan::Create(new) => Ok(new),
        TriggerPlan::Transact(_) | TriggerPlan::Ignore(_) => Err(NoResponse::invalid(TASK_MISMATCH)),
    }
}

/// The trigger of a slot, if all members derive the same task from it.
fn slot_trigger(logic: &dyn Callbacks, id: &TriggerId) -> Option<Trigger> {
    let source = logic.source().filter(|source| source.is_reproducible())?;
    if let Some((schedule, start)) = schedule_of(source, id) {
        return Some(Trigger::Timer { name: name_of(&schedule).to_owned(), slot: slot_number(&schedule, start)? });
    }
    let TriggerId::Timer { name, start } = id else { return None };
    let timer = source.timers().into_iter().find(|timer| timer.name == *name)?;
    Some(Trigger::Timer { name: name.clone(), slot: start / millis(timer.every).max(1) })
}

/// The request of `spec` with the observations of `old`, if its bundle needs any. None if it needs new ones.
async fn full_request(
    ctx: &AvsContext,
    old: Option<&Task>,
    spec: &TaskSpec,
    poll: &Poll,
) -> Result<Option<Bytes>, NoResponse> {
    // Only a former bundle can be missing. It is loaded when its task runs again.
    let Some(logic) = ctx.logic_of(spec) else { return Ok(old.map(|old| old.spec.request.clone())) };
    let Some(observer) = logic.observer() else { return Ok(Some(spec.request.clone())) };
    let Some(old) = old else { return Ok(None) };
    // Other observations would lead to an answer that the locked operators cannot sign.
    if old.spec == (TaskSpec { request: old.spec.request.clone(), ..spec.clone() }) && !poll.is_unsigned() {
        // If the threshold has risen above the observers' stake, nobody else would sign these either.
        let entries = Observed::decode(&old.spec.request).map(|observed| observed.entries).unwrap_or_default();
        let shortfall =
            ctx.authority.shortfall(&old.trigger, spec, &ctx.claims()?, observer, &poll.set, &entries).await?;
        return Ok(shortfall.is_none().then(|| old.spec.request.clone()));
    }
    // The new bundle would sign what the former one has found.
    let former = old.spec.bundle_digest;
    if former != spec.bundle_digest
        && (observer.requires_agreement() || ctx.ledger.read(|state| ctx.is_barred(state, former)))
    {
        return Ok(None);
    }
    carry_over(ctx, logic.as_ref(), observer, &old.trigger, &old.spec.request, spec, &poll.set).await
}
