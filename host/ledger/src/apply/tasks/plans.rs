//! Rules for the triggers that have no task yet: planned transactions and freed slots.

use eigenshift_types::logic::Trigger;
use eigenshift_types::{NodeId, NodeSignature};

use super::{check_trigger, question, use_trigger};
use crate::apply::members::check_approvals;
use crate::apply::{ACCEPTED, Context, agreed, retries};
use crate::command::{Claim, PlanTask};
use crate::reply::{Refusal, Reply};
use crate::state::{MAX_INTENTS, MIN_SLOT_TIME_MS, PlannedTask, State, TriggerId};
use crate::triggers::TriggerHashes;

const MAX_PLANS: usize = 64;

pub(in crate::apply) fn plan(state: &mut State, context: Context, plan: PlanTask) -> Result<Reply, Refusal> {
    context.leader_only()?;
    let (settings, _) = agreed(state)?;
    let size = match &plan.cause.trigger {
        Trigger::Request(payload) => payload.len(),
        Trigger::Event(event) => event.data.len().saturating_add(event.topics.len().saturating_mul(32)),
        Trigger::Timer { name, .. } => name.len(),
    };
    if size > settings.max_request_bytes as usize {
        return Err(Refusal::TooLarge { what: "the trigger" });
    }
    // A plan is a task that is being created on chain. An existing plan may get another transaction: a fee bump, or one from a new leader.
    let known = state.plans.get(&plan.cause.id);
    if known.is_none() {
        check_trigger(state, &plan.cause.id, plan.cause.block.number)?;
        if state.plans.len() >= MAX_PLANS {
            return Err(Refusal::TooManyTasks { open: u32::try_from(state.plans.len()).unwrap_or(u32::MAX) });
        }
    }
    if state.rotation.is_moving() {
        return Err(Refusal::HandOverDue);
    }
    let mut txs = known.map(|known| known.txs.clone()).unwrap_or_default();
    if txs.contains(&plan.tx) {
        return Err(Refusal::InvalidIntent { why: "it was announced before" });
    }
    if txs.len() >= MAX_INTENTS {
        return Err(Refusal::InvalidIntent { why: "64 transactions were announced for this plan, which is the limit" });
    }
    txs.push(plan.tx);
    state.plans.insert(plan.cause.id.clone(), PlannedTask { latest: plan, txs });
    Ok(ACCEPTED)
}

pub(in crate::apply) fn close_plan(
    state: &mut State,
    context: Context,
    trigger: TriggerId,
    approvals: &[(NodeId, NodeSignature)],
) -> Result<Reply, Refusal> {
    context.leader_only()?;
    let Some(block) = state.plans.get(&trigger).map(|plan| plan.latest.cause.block.number) else {
        return Err(Refusal::InvalidTask { why: "no transaction is planned for this trigger" });
    };
    if approvals.is_empty() {
        state.plans.remove(&trigger);
        if question(state, &trigger, block).is_some() {
            state.queue.releases = state.queue.releases.saturating_add(1);
        }
    } else {
        check_approvals(state, Claim::Mined(&trigger), approvals)?;
        if let Some(plan) = state.plans.remove(&trigger)
            && let Some(key) = trigger.application_key()
            && state.rules().retries_slots_and_requests()
        {
            retries::link(state, key, plan.txs);
        }
        use_trigger(state, trigger, block, None);
    }
    Ok(ACCEPTED)
}

/// The ledger has no clock, so it trusts the leader's time. At worst, a malicious leader makes timers fire twice.
pub(in crate::apply) fn free_timers(state: &mut State, context: Context, after: u64) -> Result<Reply, Refusal> {
    context.leader_only()?;
    let keeps_times = state.rules().tracks_timer_slots() && after < MIN_SLOT_TIME_MS;
    // Only the voters give up a waiting slot.
    let waiting = &state.queue.durable.retries;
    let stays = |slot: &TriggerId| {
        waiting.contains_key(slot)
            || !slot.begins_after(after)
            || (keeps_times && slot.begins_after(MIN_SLOT_TIME_MS - 1))
    };
    state.triggers.retain(stays);
    state.trigger_hashes = TriggerHashes::of(&state.triggers);
    state.newest_slots.retain(stays);
    state.plans.retain(|trigger, _| stays(trigger));
    Ok(ACCEPTED)
}
