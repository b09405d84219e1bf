//! The rule for an attempt that replaces a question's task.

use eigenshift_types::{NodeId, NodeSignature, Outcome, TaskSpec};

use super::members::check_approvals;
use super::{Context, questions, retention, retries, tasks};
use crate::command::{Attempt, Claim, CreateTask};
use crate::durable::FormerAttempt;
use crate::queue::QuestionId;
use crate::reply::{Accepted, Refusal, Reply};
use crate::state::{Phase, State, Task};

const fn invalid(why: &'static str) -> Refusal {
    Refusal::InvalidQuestion { why }
}

/// Returns the attempt that this one succeeds.
fn check(state: &State, attempt: &Attempt) -> Result<FormerAttempt, Refusal> {
    let CreateTask { trigger, spec, .. } = &attempt.create;
    let block = spec.reference_block;
    if state.rotation.is_moving() {
        return Err(Refusal::HandOverDue);
    }
    let former = state.former_attempt(trigger, block.number);
    let former =
        former.filter(|former| (former.created_at, state.activations) == (attempt.previous, attempt.activations));
    let former = former.ok_or(invalid("another attempt or activation came first"))?;
    let task = state.task_of_attempt(former);
    let is_open = match task {
        Some(task) if task.is_unsettled() => task.phase == Phase::Open && state.deadline_ms().is_some(),
        Some(task) if state.queue.waiting_for(task).is_some() => state.deadline_ms().is_some(),
        _ => !state.is_used_at(trigger, block.number),
    };
    if !is_open {
        return Err(invalid("its task gets no attempt now"));
    }
    let has_moved = QuestionId::of_trigger(trigger, block.number).is_some_and(|id| id.block() != block);
    if has_moved || task.is_some_and(|task| task.trigger != *trigger || task.spec.reference_block != block) {
        return Err(Refusal::InvalidTask { why: "its reference block differs from that of the former attempt" });
    }
    let may_displace = tasks::replaceable_task(state, spec.index, trigger).is_some()
        && state.contested_task(spec.index, trigger).is_none();
    let is_in_the_way = |other: &Task| {
        other.id() != (former.index, former.created_at) && !may_displace && !tasks::is_given_up(state, other)
    };
    if state.tasks.get(&spec.index).is_some_and(is_in_the_way) {
        return Err(Refusal::IndexUsed { index: spec.index });
    }
    // An attempt may keep its bundle, and change only its table or thresholds.
    let kept_bundle = task.map(|task| task.spec.bundle_digest);
    tasks::check_spec(state, spec, attempt.batch_size, kept_bundle)?;
    let has_same_terms = |task: &Task| {
        *spec == TaskSpec { bundle_digest: spec.bundle_digest, keys_expected: spec.keys_expected, ..task.spec.clone() }
    };
    if attempt.keeps_certificates && !task.is_some_and(has_same_terms) {
        return Err(Refusal::InvalidTask { why: "the former attempt's certificates are for other terms" });
    }
    Ok(former)
}

pub(super) fn replace(
    state: &mut State,
    context: Context,
    attempt: Attempt,
    approvals: &[(NodeId, NodeSignature)],
) -> Result<Reply, Refusal> {
    context.leader_only()?;
    let former = check(state, &attempt)?;
    check_approvals(state, Claim::Attempt(&attempt), approvals)?;
    let Attempt { create: CreateTask { trigger, spec, submits }, batch_size, keeps_certificates, .. } = attempt;
    let aggregator = tasks::begin_attempt(state, context, &spec, batch_size)?;
    let index = spec.index;
    let is_recycled = if index == former.index {
        state.task_of_attempt(former).is_some() && state.has_recycled_index(index)
    } else {
        tasks::is_recycled(state, index, &trigger)
    };
    let old = state.task_of_attempt(former).is_some().then(|| tasks::remove(state, former.index)).flatten();
    retries::displace(state, index);
    let displaced = tasks::remove(state, index);
    let old_sets = [&old, &displaced].map(|task| task.as_ref().map(|task| task.spec.set_digest));
    // A transaction of an earlier attempt may still be mined.
    let (mut certificates, intents) = old.map(|old| (old.certificates, old.intents)).unwrap_or_default();
    certificates.retain(|_, _| keeps_certificates);
    if let Some(id) = QuestionId::of_trigger(&trigger, spec.reference_block.number) {
        questions::take(state, &id, Some(index));
    } else if let Some(waiting) = state.queue.durable.retries.get_mut(&trigger) {
        waiting.task = Some(index);
    }
    let is_done = !submits && certificates.len() >= spec.keys_expected as usize;
    let task = Task {
        spec,
        trigger,
        created_at: context.index,
        first_created_at: former.first_created_at,
        submits,
        aggregator,
        assignment_epoch: former.assignment_epoch.saturating_add(1),
        phase: if intents.is_empty() || certificates.is_empty() { Phase::Open } else { Phase::Submitting },
        certificates,
        intents,
        disputed: false,
        batch_size,
    };
    tasks::insert(state, task, is_recycled);
    old_sets.into_iter().for_each(|digest| retention::drop_unused_set(state, digest));
    if is_done {
        tasks::end(state, index, Outcome::Done);
    }
    Ok(Reply::Accepted(Accepted::Task { index, aggregator }))
}
