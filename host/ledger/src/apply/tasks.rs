//! Rules for operator sets and for the task lifecycle.

mod endings;
mod plans;

use alloy_primitives::B256;
use eigenshift_types::{Certificate, NodeId, NodeSignature, OperatorSet, Outcome, Quorums, TaskIndex, TaskSpec};

use super::members::check_approvals;
use super::retention::{drop_unused_set, free_set};
use super::{ACCEPTED, Context, agreed, questions, retries};
use crate::cache::Cache;
use crate::command::{Claim, CreateTask};
use crate::group::MAX_GROUP_COMMANDS;
use crate::queue::QuestionId;
use crate::reply::{Accepted, Refusal, Reply};
use crate::rotation::{self, RingMember};
use crate::settings::{Mode, Policy, Settings};
use crate::state::{
    Fault, MAX_BATCH_SIZE, MAX_INDEX_STEP, MAX_TIMERS, Phase, State, Task, TaskId, TriggerId, push_bounded,
};
pub(super) use endings::{close, end, end_task, end_without_retry, reject, reopen};
pub(super) use plans::{close_plan, free_timers, plan};

const MAX_FAULTS: usize = 256;
const MAX_TRIGGER_NAME_BYTES: usize = 128;

pub(super) fn operator_set(
    state: &mut State,
    cache: &mut Cache,
    context: Context,
    set: OperatorSet,
) -> Result<Reply, Refusal> {
    if state.sets.contains_key(&set.digest) {
        return Ok(Reply::NoOp);
    }
    context.leader_only()?;
    let (settings, _) = agreed(state)?;
    cache.check(&set, settings.scheme()).map_err(|error| Refusal::InvalidOperatorSet { why: error.to_string() })?;
    free_set(state)?;
    let former = state.latest_set.replace(set.digest);
    state.sets.insert(set.digest, set);
    drop_unused_set(state, former);
    Ok(ACCEPTED)
}

/// Returns the question id of a trigger, or `None` if the queue does not track the trigger. `block` is the number of the task's reference
/// block.
fn question(state: &State, trigger: &TriggerId, block: u64) -> Option<QuestionId> {
    QuestionId::of_trigger(trigger, block).filter(|_| state.rules().has_question_queue())
}

fn check_trigger(state: &State, trigger: &TriggerId, block: u64) -> Result<(), Refusal> {
    let (settings, cluster) = agreed(state)?;
    let chain_id = cluster.service.chain_id;
    if state.is_used_at(trigger, block) {
        return Err(Refusal::TriggerUsed);
    }
    if let Some(id) = question(state, trigger, block) {
        if block < cluster.start_block {
            return Err(Refusal::InvalidTask { why: "its event is older than the cluster's start block" });
        }
        questions::check_capacity(state, settings, &id)?;
    }
    if trigger.application_key().is_some() && state.is_request_quota_full() {
        return Err(Refusal::TooManyTasks {
            open: u32::try_from(state.queue.durable.retries.len()).unwrap_or(u32::MAX),
        });
    }
    match trigger {
        TriggerId::Timer { name: key, .. } | TriggerId::Request { key } if key.len() > MAX_TRIGGER_NAME_BYTES => {
            Err(Refusal::TooLarge { what: "the trigger's name" })
        }
        TriggerId::Event { chain_id: other, .. } if *other != chain_id => {
            Err(Refusal::InvalidTask { why: "its event is on another chain" })
        }
        _ => Ok(()),
    }
}

fn use_trigger(state: &mut State, trigger: TriggerId, block: u64, task: Option<TaskIndex>) {
    if let TriggerId::Timer { name, start } = &trigger
        && state.rules().tracks_timer_slots()
    {
        // An older slot does not replace a newer one. A new timer always gets an entry, so invented timers cannot lock it out.
        state.newest_slots.retain(|known| known.slot_of(name).is_none_or(|known| known > *start));
        push_bounded(&mut state.newest_slots, trigger.clone(), MAX_TIMERS);
    }
    match question(state, &trigger, block) {
        Some(id) => questions::take(state, &id, task),
        None => state.push_trigger(trigger),
    }
}

fn check_quorums(settings: &Settings, quorums: &Quorums) -> Result<(), Refusal> {
    if quorums.numbers != settings.quorums.numbers || quorums.thresholds.len() != quorums.numbers.len() {
        return Err(Refusal::InvalidTask { why: "its quorums are not those of the cluster settings" });
    }
    let mut thresholds = quorums.thresholds.iter().zip(&settings.quorums.thresholds);
    if thresholds.any(|(threshold, lowest)| threshold < lowest || *threshold > 100) {
        return Err(Refusal::InvalidTask { why: "a threshold is below that of the cluster settings, or above 100" });
    }
    // With a higher threshold, a leader could make its own signature indispensable.
    if settings.rules().pins_task_terms() && quorums.thresholds != settings.quorums.thresholds {
        return Err(Refusal::InvalidTask { why: "its thresholds are not those of the cluster settings" });
    }
    Ok(())
}

/// `kept_bundle` is a bundle that the task may have instead of the active one.
pub(super) fn check_spec(
    state: &State,
    spec: &TaskSpec,
    batch_size: u32,
    kept_bundle: Option<B256>,
) -> Result<(), Refusal> {
    let (settings, _) = agreed(state)?;
    if spec.request.len() > settings.max_request_bytes as usize {
        return Err(Refusal::TooLarge { what: "the request" });
    }
    if spec.keys_expected == 0 || spec.keys_expected > settings.keys_per_task {
        return Err(Refusal::InvalidTask { why: "keys-expected is 0 or above keys-per-task" });
    }
    if batch_size > MAX_BATCH_SIZE {
        return Err(Refusal::InvalidTask { why: "its batch size is above 64" });
    }
    check_quorums(settings, &spec.quorums)?;
    if spec.bundle_digest != state.bundle && Some(spec.bundle_digest) != kept_bundle {
        return Err(Refusal::WrongBundle);
    }
    Ok(())
}

pub(super) fn create(
    state: &mut State,
    context: Context,
    create: CreateTask,
    batch_size: u32,
    approvals: &[(NodeId, NodeSignature)],
) -> Result<Reply, Refusal> {
    context.leader_only()?;
    let (settings, _) = agreed(state)?;
    let CreateTask { trigger, spec, submits } = create;
    if state.rotation.is_moving() {
        return Err(Refusal::HandOverDue);
    }
    check_trigger(state, &trigger, spec.reference_block.number)?;
    if state.former_attempt(&trigger, spec.reference_block.number).is_some() {
        return Err(Refusal::InvalidQuestion { why: "it has had an attempt, so the next one needs approvals" });
    }
    let is_elsewhere =
        matches!(trigger, TriggerId::Event { block_hash, .. } if block_hash != spec.reference_block.hash);
    if settings.rules().pins_task_terms() && is_elsewhere {
        return Err(Refusal::InvalidTask { why: "its event is not in its reference block" });
    }
    let index = spec.index;
    let moved = replaceable_task(state, index, &trigger);
    let is_event = matches!(trigger, TriggerId::Event { .. });
    let is_source_event = trigger.source_event().is_some() && settings.rules().allows_source_chains();
    let needs_new_index = !is_event || (is_source_event && moved.is_none());
    let is_forgotten = needs_new_index && state.unflagged(index) < state.index_floor;
    if is_forgotten || (moved.is_none() && state.tasks.contains_key(&index)) {
        return Err(Refusal::IndexUsed { index });
    }
    // The contract assigns the indices of event tasks, and may have used many before the cluster was bootstrapped.
    if needs_new_index && state.unflagged(index) > state.next_index.saturating_add(MAX_INDEX_STEP) {
        return Err(Refusal::InvalidTask { why: "its index is more than 1,024 above the last one" });
    }
    check_spec(state, &spec, batch_size, None)?;
    if let Some(contested) = contested_task(state, index, &trigger) {
        check_approvals(state, Claim::Replaceable(contested), approvals)?;
    }
    let first_created_at = moved.map_or(context.index, |moved| moved.first_created_at);
    // Keep the transaction intents: a transaction from a reorged block can be mined again.
    let intents = moved.map(|moved| moved.intents.clone()).unwrap_or_default();
    let assignment_epoch = moved.map_or(0, |moved| moved.assignment_epoch.saturating_add(1));
    let is_recycled = is_recycled(state, index, &trigger);
    let aggregator = match aggregator_of_group(state, context, &spec).filter(|_| !submits) {
        Some(shared) => check_open_tasks(state, settings, index).map(|()| shared)?,
        None => begin_attempt(state, context, &spec, batch_size)?,
    };
    let former_set = state.latest_set.replace(spec.set_digest);
    forget_task(state, index);
    if is_event && !state.rules().has_question_queue() {
        state.event_block = spec.reference_block.number;
    }
    use_trigger(state, trigger.clone(), spec.reference_block.number, Some(index));
    state.trial.tasks = state.trial.tasks.saturating_add(1);
    let task = Task {
        spec,
        trigger,
        created_at: context.index,
        first_created_at,
        submits,
        aggregator,
        assignment_epoch,
        phase: Phase::Open,
        certificates: Default::default(),
        intents,
        disputed: false,
        batch_size,
    };
    insert(state, task, is_recycled);
    drop_unused_set(state, former_set);
    Ok(Reply::Accepted(Accepted::Task { index, aggregator }))
}

/// What [`State::has_recycled_index`] will say about a new task.
pub(super) fn is_recycled(state: &State, index: TaskIndex, trigger: &TriggerId) -> bool {
    let is_same_event = |known: &Task| match (&known.trigger, trigger) {
        (TriggerId::Event { tx: former, block_hash: before, .. }, TriggerId::Event { tx, block_hash, .. }) => {
            known.trigger == *trigger || (former == tx && before != block_hash)
        }
        _ => known.trigger == *trigger,
    };
    match state.tasks.get(&index) {
        _ if !state.rules().has_durable_questions() => false,
        Some(known) => !is_same_event(known) || state.has_recycled_index(index),
        None => state.unflagged(index) < state.index_floor,
    }
}

pub(super) fn insert(state: &mut State, task: Task, is_recycled: bool) {
    let index = task.spec.index;
    if is_recycled {
        state.queue.durable.recycled.insert(index);
    }
    state.next_index = state
        .unflagged(index)
        .saturating_add(1)
        .clamp(state.next_index, state.next_index.saturating_add(MAX_INDEX_STEP));
    state.tasks.insert(index, task);
    state.unsettled.insert(index);
}

pub(super) fn remove(state: &mut State, index: TaskIndex) -> Option<Task> {
    let task = state.tasks.remove(&index)?;
    state.queue.durable.recycled.remove(&index);
    state.unsettled.remove(&index);
    state.ended.retain(|known| *known != index);
    state.complaints.retain(|known| known.task != Some(index));
    Some(task)
}

/// The aggregator of an off-chain task that the same log entry has created, if each task would otherwise get another one.
fn aggregator_of_group(state: &State, context: Context, spec: &TaskSpec) -> Option<NodeId> {
    if !state.rules().aggregates_groups_together() || state.settings.as_ref()?.rotation.policy != Policy::AfterTask {
        return None;
    }
    let is_sibling =
        |task: &&Task| task.created_at == context.index && !task.submits && task.spec.set_digest == spec.set_digest;
    let newest = state.unsettled.iter().rev().take(MAX_GROUP_COMMANDS);
    Some(newest.filter_map(|index| state.tasks.get(index)).find(is_sibling)?.aggregator)
}

fn check_open_tasks(state: &State, settings: &Settings, index: TaskIndex) -> Result<(), Refusal> {
    // Every open task is unsettled.
    if state.unsettled.len() < settings.max_open_tasks as usize {
        return Ok(());
    }
    let open = state.live_tasks().filter(|task| task.spec.index != index).count();
    let open = u32::try_from(open).unwrap_or(u32::MAX);
    if open < settings.max_open_tasks { Ok(()) } else { Err(Refusal::TooManyTasks { open }) }
}

/// Checks the limit on open tasks and advances the aggregator rotation. Returns the aggregator.
pub(super) fn begin_attempt(
    state: &mut State,
    context: Context,
    spec: &TaskSpec,
    batch_size: u32,
) -> Result<NodeId, Refusal> {
    let (settings, _) = agreed(state)?;
    let set = state.sets.get(&spec.set_digest).ok_or(Refusal::UnknownOperatorSet)?;
    check_open_tasks(state, settings, spec.index)?;
    if settings.rotation.mode == Mode::Leadership {
        return Ok(context.leader);
    }
    let next =
        next_aggregator(state, settings, set, spec.reference_block.hash, batch_size).ok_or(Refusal::NoAggregator)?;
    let same_turn = state.rotation.last == Some(next.operator);
    state.rotation.tasks = if same_turn { state.rotation.tasks.saturating_add(1) } else { 1 };
    state.rotation.last = Some(next.operator);
    state.rotation.advance = false;
    Ok(next.node)
}

/// Reopens the task of a waiting question. It keeps its request, bundle, certificates and intents.
pub(super) fn retry(state: &mut State, context: Context, id: TaskId) -> Result<Reply, Refusal> {
    context.leader_only()?;
    let (index, _) = id;
    if state.rotation.is_moving() {
        return Err(Refusal::HandOverDue);
    }
    let is_waiting = |task: &&Task| task.id() == id && !task.is_unsettled() && state.queue.waiting_for(task).is_some();
    let task = state.tasks.get(&index).filter(is_waiting).filter(|_| state.deadline_ms().is_some());
    let task = task.ok_or(Refusal::InvalidQuestion { why: "its task gets no attempt now" })?;
    let batch_size = task.batch_size;
    let spec = task.spec.clone();
    let aggregator = begin_attempt(state, context, &spec, batch_size)?;
    let task = state.tasks.get_mut(&index).ok_or(Refusal::UnknownTask { index })?;
    // The aggregator must not pay for a new transaction while one from an earlier attempt may still be mined.
    let was_submitted = !task.intents.is_empty() && !task.certificates.is_empty();
    task.phase = if was_submitted { Phase::Submitting } else { Phase::Open };
    task.created_at = context.index;
    task.aggregator = aggregator;
    task.assignment_epoch = task.assignment_epoch.saturating_add(1);
    state.ended.retain(|known| *known != index);
    state.unsettled.insert(index);
    state.complaints.retain(|known| known.task != Some(index));
    Ok(Reply::Accepted(Accepted::Task { index, aggregator }))
}

/// Returns the existing task with this index, if the new task may replace it.
///
/// A reorg can move an event to another block, or replace it with another event for the same index. The ledger cannot see the chain, so it
/// relies on the voters (see [`contested_task`]), or before version 4 on the leader. Each operator verifies the event before signing.
pub(super) fn replaceable_task<'a>(state: &'a State, index: TaskIndex, trigger: &TriggerId) -> Option<&'a Task> {
    let known = state.tasks.get(&index)?;
    // The cluster numbers the tasks of source chains. If another event could take such an index, the operators that have signed under it
    // would refuse the new task, while the others sign it, and neither group might be a majority.
    let changes_source_event =
        known.trigger.source_event() != trigger.source_event() && state.rules().allows_source_chains();
    if changes_source_event && trigger.source_event().is_some() {
        return None;
    }
    if let Some(id) = known.question_id().filter(|_| state.rules().has_question_queue()) {
        let TriggerId::Event { block_hash, .. } = trigger else { return None };
        // Events before the cursor are beyond the reach of reorgs.
        let has_moved = *block_hash != id.block_hash && !state.queue.has_passed(&id) && !changes_source_event;
        return Some(known).filter(|_| has_moved || is_given_up(state, known));
    }
    // No contract has a claim to a flagged index.
    if state.unflagged(index) != index && state.queue.waiting_for(known).is_some() {
        return None;
    }
    match (&known.trigger, trigger) {
        (TriggerId::Event { block_hash: before, .. }, TriggerId::Event { block_hash: now, .. }) if before != now => {
            Some(known)
        }
        // The voters have rejected the task, so its event may fire again.
        (before, now) if before == now => {
            Some(known).filter(|known| matches!(known.phase, Phase::Closed(Outcome::Failed { .. })))
        }
        // The contract assigned the new task an index that the cluster has already given to a task from a timer or a manual trigger. From
        // version 4, even a certified task loses the index, because a leader can copy a certificate from any task.
        (TriggerId::Timer { .. } | TriggerId::Request { .. }, TriggerId::Event { .. }) => Some(known).filter(|known| {
            !known.is_live() && (known.certificates.is_empty() || state.rules().events_reclaim_indexes())
        }),
        _ => None,
    }
}

/// Whether a task has ended without a result, and gets no further attempt.
pub(super) fn is_given_up(state: &State, task: &Task) -> bool {
    matches!(task.phase, Phase::Closed(Outcome::Expired | Outcome::Failed { .. }))
        && state.queue.waiting_for(task).is_none()
}

/// See [`State::contested_task`].
pub(crate) fn contested_task(state: &State, index: TaskIndex, trigger: &TriggerId) -> Option<TaskId> {
    let known = replaceable_task(state, index, trigger).filter(|_| state.rules().replacements_need_approval())?;
    (known.question_id().is_some() && !is_given_up(state, known)).then(|| known.id())
}

/// Removes a task that is being replaced, and all references to it.
fn forget_task(state: &mut State, index: TaskIndex) {
    retries::displace(state, index);
    let Some(forgotten) = remove(state, index) else { return };
    // Another reorg may restore the original block.
    state.release_trigger(&forgotten.trigger);
    let is_unfinished = forgotten.is_unsettled() || state.queue.waiting_for(&forgotten).is_some();
    let is_answered = matches!(forgotten.phase, Phase::Closed(Outcome::Done | Outcome::Finalized { .. }));
    if let Some(id) = question(state, &forgotten.trigger, forgotten.spec.reference_block.number)
        && (is_unfinished || is_answered)
    {
        questions::release(state, &id);
    }
    drop_unused_set(state, Some(forgotten.spec.set_digest));
}

/// Returns the member that aggregates the next task when aggregators rotate.
fn next_aggregator(
    state: &State,
    settings: &Settings,
    set: &OperatorSet,
    seed: B256,
    batch_size: u32,
) -> Option<RingMember> {
    let ring = rotation::ring(state, set, Mode::Assignment);
    let last = state.rotation.last;
    let is_turn_continuing = match settings.rotation.policy {
        Policy::AfterTask => false,
        Policy::Every(tasks) => state.rotation.tasks < tasks && !state.rotation.advance,
        Policy::IntervalMs(_) | Policy::Sticky => !state.rotation.advance,
    };
    let current = ring.iter().find(|member| Some(member.operator) == last);
    match current {
        Some(current) if is_turn_continuing || is_filling_batch(state, current.node, batch_size) => Some(*current),
        _ => rotation::next(&ring, last, settings.rotation.order, seed),
    }
}

/// Whether the current aggregator has begun a batch that is not full. Its turn then continues, at most until its number of tasks is a
/// multiple of the batch size, so it cannot keep the turn by keeping a task open.
fn is_filling_batch(state: &State, aggregator: NodeId, batch_size: u32) -> bool {
    batch_size > 1
        && !state.rotation.advance
        && !state.rotation.tasks.is_multiple_of(batch_size)
        && state.live_tasks().any(|task| task.aggregator == aggregator && task.phase == Phase::Open)
}

pub(super) fn assign(
    state: &mut State,
    context: Context,
    index: TaskIndex,
    aggregator: NodeId,
    assignment_epoch: u64,
    idle: bool,
) -> Result<Reply, Refusal> {
    context.leader_only()?;
    let task = unsettled_mut(state, index)?;
    if assignment_epoch != task.assignment_epoch + 1 {
        return Err(Refusal::StaleAssignment { current: task.assignment_epoch });
    }
    let current = task.aggregator;
    if state.is_healthy(current) && !idle {
        return Err(Refusal::AggregatorLives);
    }
    if state.members.get(&aggregator).is_none_or(|member| member.down) || state.is_outbound_only(aggregator) {
        return Err(Refusal::UnknownMember { node: aggregator });
    }
    let task = unsettled_mut(state, index)?;
    task.aggregator = aggregator;
    task.assignment_epoch = assignment_epoch;
    Ok(ACCEPTED)
}

fn require_live_task(state: &State, index: TaskIndex) -> Result<&Task, Refusal> {
    let task = state.tasks.get(&index).ok_or(Refusal::UnknownTask { index })?;
    if task.is_live() { Ok(task) } else { Err(Refusal::TaskEnded { index }) }
}

pub(super) fn unsettled_mut(state: &mut State, index: TaskIndex) -> Result<&mut Task, Refusal> {
    let task = state.tasks.get_mut(&index).ok_or(Refusal::UnknownTask { index })?;
    if task.is_unsettled() { Ok(task) } else { Err(Refusal::TaskEnded { index }) }
}

fn aggregator_only(task: &Task, context: Context) -> Result<(), Refusal> {
    if task.aggregator == context.author { Ok(()) } else { Err(Refusal::NotAggregator) }
}

pub(super) fn check_assignment(task: &Task, context: Context, assignment_epoch: u64) -> Result<(), Refusal> {
    aggregator_only(task, context)?;
    if assignment_epoch == task.assignment_epoch {
        Ok(())
    } else {
        Err(Refusal::StaleAssignment { current: task.assignment_epoch })
    }
}

pub(super) fn certify(
    state: &mut State,
    cache: &mut Cache,
    context: Context,
    assignment_epoch: u64,
    certificate: Certificate,
) -> Result<Reply, Refusal> {
    let (settings, _) = agreed(state)?;
    let task = require_live_task(state, certificate.task)?;
    check_assignment(task, context, assignment_epoch)?;
    let known = task.certificates.get(&certificate.key).map(|known| known.digest);
    if known == Some(certificate.digest) {
        return Ok(Reply::NoOp);
    }
    if known.is_none() && task.certificates.len() >= settings.keys_per_task as usize {
        return Err(Refusal::TooLarge { what: "the number of response keys" });
    }
    if certificate.payload.len() > settings.max_response_bytes as usize {
        return Err(Refusal::TooLarge { what: "the payload" });
    }
    cache
        .verify(state, &task.spec, &certificate)
        .map_err(|error| Refusal::InvalidCertificate { why: error.to_string() })?;
    if known.is_some() {
        let Certificate { task, key, digest, .. } = certificate;
        let fault = Fault::ConflictingCertificate { author: context.author, task, key, digest };
        push_bounded(&mut state.faults, fault, MAX_FAULTS);
        return Err(Refusal::Conflict);
    }
    let index = certificate.task;
    let task = unsettled_mut(state, index)?;
    task.certificates.insert(certificate.key.clone(), certificate);
    if !task.submits && task.certificates.len() >= task.spec.keys_expected as usize {
        end(state, index, Outcome::Done);
    }
    Ok(ACCEPTED)
}
