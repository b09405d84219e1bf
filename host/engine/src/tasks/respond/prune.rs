//! Prunes the signing guard (this node's record of its signed responses) as the ledger drops old tasks.

use std::sync::Arc;
use std::time::Duration;

use eigenshift_engine_authority::guard::{Floor, GuardError};
use eigenshift_ledger::State;
use eigenshift_types::TaskIndex;

use crate::context::AvsContext;

/// Each pruning is a write to disk.
const PRUNE_INTERVAL: Duration = Duration::from_secs(120);

pub(crate) async fn run(ctx: Arc<AvsContext>) {
    let mut pruned_to = Floor::default();
    loop {
        ctx.env.clock.sleep(PRUNE_INTERVAL).await;
        ctx.ledger.read(|state| ctx.refusals.blocked.forget_ended(state));
        let floor = ctx.ledger.read(floor_of);
        if floor == pruned_to {
            continue;
        }
        loop {
            match ctx.authority.prune(floor).await {
                Ok(0) => pruned_to = floor,
                Ok(_) => continue,
                Err(GuardError::Closed) => return,
                Err(error) => tracing::warn!("failed to prune the signing guard: {error}"),
            }
            break;
        }
    }
}

/// The floor below which the cluster needs no more signatures.
fn floor_of(state: &State) -> Floor {
    let (events, others): (Vec<_>, Vec<_>) = state.tasks.values().partition(|task| task.question_id().is_some());
    let blocks = events.iter().map(|task| task.spec.reference_block.number);
    let blocks = blocks.chain(state.queue.waiting.keys().map(|id| id.position.block));
    let durable = &state.queue.durable;
    // The guard's rule 6: an activation reopens the declined questions, and the events from the ledger's floor on.
    let declined = durable.declined.keys().take(1).filter(|_| state.deadline_ms().is_some());
    let reopened = declined.map(|id| id.position).chain(durable.floor);
    let blocks = blocks.chain(reopened.map(|position| position.block));
    Floor {
        index: others.iter().map(|task| state.unflagged(task.spec.index)).fold(state.index_floor, TaskIndex::min),
        block: blocks.fold(state.queue.cursor.map_or(0, |cursor| cursor.block), u64::min),
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_ledger::durable::Declined;
    use eigenshift_ledger::queue::{Closing, Position, QuestionId};
    use eigenshift_testing::ledger::Sim;
    use eigenshift_types::B256;

    use super::*;

    #[test]
    fn pruning_stays_behind_the_sweeps_floor_and_the_declined_questions() {
        let mut state = Sim::with(|_| {}).state().clone();
        state.queue.cursor = Some(Position::start_of(90));
        state.queue.durable.floor = Some(Position::start_of(50));
        assert_eq!(floor_of(&state).block, 50);
        let id = QuestionId { position: Position::start_of(20), block_hash: B256::ZERO, tx: B256::ZERO };
        let declined = Declined { why: Closing::Rejected, time: 0, reason: String::new(), former: None };
        state.queue.durable.declined.insert(id, declined);
        assert_eq!(floor_of(&state).block, 50, "without a deadline, nothing reopens");
        state.queue.deadline_ms = 1;
        assert_eq!(floor_of(&state).block, 20);
    }
}
