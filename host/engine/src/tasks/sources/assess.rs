//! Assesses events using this node's own RPC endpoint and plugin.

use eigenshift_engine_logic::triggers::plan_event;
use eigenshift_engine_logic::{Callbacks, catch_panic};
use eigenshift_engine_reads::feed::Event;
use eigenshift_ledger::queue::{Closing, QuestionId};
use eigenshift_ledger::{State, Task};
use eigenshift_types::logic::{self, Blame, CallError, NewTask, TriggerPlan};
use eigenshift_types::{BlockRef, TaskIndex};

use crate::context::AvsContext;
use crate::tasks::errors::StepError;
use crate::tasks::sources::feeds::feeds;

/// Why the leader creates no task for an answered event.
pub(crate) const ALREADY_ANSWERED: &str = "the contract already has an answer";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Assessment {
    /// The plugin ignores or rejects the event.
    Unwanted,
    /// The contract already has an answer.
    Answered,
    /// The plugin wants a task for the event.
    Open,
    /// The plugin wants to send a transaction that creates the task on chain.
    Transacts,
}

/// Returns an event if this node's RPC endpoint has it and it matches the active plugin's filters.
pub(crate) async fn find_event(ctx: &AvsContext, id: &QuestionId) -> Result<Option<Event>, StepError> {
    let feeds = feeds(ctx).await?;
    let event = ctx.reads.events.find(&*ctx.chain, &feeds, id, ctx.now()).await?;
    Ok(event.filter(|event| event.is_selected(&feeds)))
}

/// Asks the active plugin what an event needs, given the contract's state after the block `at`.
pub(crate) async fn assess(ctx: &AvsContext, event: &Event, at: BlockRef) -> Result<Assessment, CallError> {
    match assess_or_refuse(ctx, event, at).await {
        Err(error) if error.blame() == Blame::Input => Ok(Assessment::Unwanted),
        assessed => assessed,
    }
}

/// Like [`assess`], but fails with the plugin's error if the plugin refuses the event.
pub(crate) async fn assess_or_refuse(ctx: &AvsContext, event: &Event, at: BlockRef) -> Result<Assessment, CallError> {
    let logic = ctx.active_logic().ok_or(CallError::Busy)?;
    let Some(source) = logic.source() else { return Ok(Assessment::Unwanted) };
    Ok(match plan_event(source, event).await {
        Ok(TriggerPlan::Create(new)) if is_answered_before(ctx, logic.as_ref(), &new, &event.id, at).await? => {
            Assessment::Answered
        }
        Ok(TriggerPlan::Create(_)) => Assessment::Open,
        Ok(TriggerPlan::Transact(_)) => Assessment::Transacts,
        Ok(TriggerPlan::Ignore(_)) => Assessment::Unwanted,
        Err(error) => return Err(error),
    })
}

/// The index of a question's task, if the voters have closed the question as answered.
fn answered_index(state: &State, id: &QuestionId) -> Option<TaskIndex> {
    let declined = state.queue.durable.declined.get(id).filter(|declined| declined.why == Closing::Answered);
    let closed = || state.queue.closed.iter().rfind(|closed| closed.id == *id && closed.why == Closing::Answered)?.task;
    declined.and_then(|declined| declined.former).map(|former| former.index).or_else(closed)
}

/// Whether the contract already has an answer for the task that an event would create.
pub(crate) async fn is_answered_before(
    ctx: &AvsContext,
    logic: &dyn Callbacks,
    new: &NewTask,
    id: &QuestionId,
    at: BlockRef,
) -> Result<bool, CallError> {
    if logic.submission().is_none() {
        return Ok(false);
    }
    let block = id.block();
    let index = new.index.or_else(|| ctx.ledger.read(|state| answered_index(state, id)));
    let task = logic::Task {
        index: index.unwrap_or_else(|| ctx.ledger.read(|state| state.free_index(0))),
        request: new.request.clone(),
        service: ctx.service.clone(),
        reference_block: block,
        reference_time: block_time(ctx, block).await.map_err(|error| CallError::Unavailable(error.to_string()))?,
    };
    if !is_answered(logic, &task, at).await? {
        return Ok(false);
    }
    // If the cluster assigns task indexes, the answer stored under the next free index may belong to another question. So ask again with
    // the index `u32::MAX`, and count the event as answered only if the plugin still reports an answer.
    Ok(index.is_some() || is_answered(logic, &logic::Task { index: u32::MAX, ..task }, at).await?)
}

/// Whether the contract has an answer to a task as of block `at`. False if the plugin cannot tell, so that the task is not blocked.
pub(crate) async fn is_answered(logic: &dyn Callbacks, task: &logic::Task, at: BlockRef) -> Result<bool, CallError> {
    let Some(submission) = logic.submission().filter(|_| at.number >= task.reference_block.number) else {
        return Ok(false);
    };
    match catch_panic(submission.is_answered(task, at)).await {
        Err(error) if error.is_transient() => Err(error),
        answered => Ok(answered == Ok(true)),
    }
}

/// Whether a task belongs to a question whose deadline has passed.
pub(crate) fn is_past_deadline(ctx: &AvsContext, task: &Task) -> bool {
    let now = ctx.chain.heads().borrow().timestamp;
    task.question_id().is_some() && ctx.ledger.read(|state| state.is_past_deadline(task.spec.reference_time, now))
}

/// The timestamp of a block, read from this node's RPC endpoint.
pub(crate) async fn block_time(ctx: &AvsContext, block: BlockRef) -> Result<u64, StepError> {
    let header = ctx.chain.header_by_hash(block.hash).await?.filter(|header| header.block == block);
    header.map(|header| header.timestamp).ok_or(StepError::UnknownBlock(block))
}

#[cfg(test)]
mod tests {
    use eigenshift_ledger::queue::{Closed, Position};
    use eigenshift_types::B256;

    use super::*;

    #[test]
    fn only_a_question_that_was_closed_as_answered_is_looked_up_under_its_former_index() {
        let id = |block| QuestionId { position: Position::start_of(block), block_hash: B256::ZERO, tx: B256::ZERO };
        let mut state = State::default();
        state.queue.closed.push_back(Closed { id: id(1), task: Some(7), why: Closing::Answered });
        state.queue.closed.push_back(Closed { id: id(2), task: Some(8), why: Closing::Gone });
        assert_eq!([1, 2, 3].map(|block| answered_index(&state, &id(block))), [Some(7), None, None]);
    }
}
