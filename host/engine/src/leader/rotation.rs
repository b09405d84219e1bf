//! Chooses the next leader or aggregator with the AVS's own rotation callback.

use eigenshift_engine_diagnosis::counters::Counter;
use eigenshift_engine_logic::{Rotation, catch_panic};
use eigenshift_ledger::command::Command;
use eigenshift_ledger::rotation::{self, Choice};
use eigenshift_ledger::settings::{Mode, Order};
use eigenshift_types::logic::{CallError, Candidate};
use eigenshift_types::{OperatorId, OperatorSet};

use crate::context::AvsContext;

/// The operators with their stakes, omitting those that are not in `set`.
fn candidates(operators: &[OperatorId], set: &OperatorSet) -> Vec<Candidate> {
    let candidate = |operator: &OperatorId| {
        let record = set.operators.get(set.position(*operator)?)?;
        let stakes = record.stakes.iter().map(|stake| stake.get()).collect();
        Some(Candidate { operator_id: *operator, stakes })
    };
    operators.iter().filter_map(candidate).collect()
}

/// Whether the AVS's rotation callback, run on this node, picks the same operator as `choice`.
pub(crate) async fn agrees(rotation: &dyn Rotation, choice: &Choice, set: &OperatorSet) -> Result<bool, CallError> {
    let candidates = candidates(&choice.candidates, set);
    let index = catch_panic(rotation.next(&candidates, choice.last, choice.seed)).await?;
    Ok(candidates.get(index).is_some_and(|candidate| candidate.operator_id == choice.chosen))
}

/// Proposes the next leader when the ledger leaves the choice to the AVS. Falls back to round robin if the logic has no rotation callback,
/// or if the callback fails permanently.
pub(super) async fn choose_next(ctx: &AvsContext) {
    let undecided = ctx.ledger.read(|state| {
        let seed = state.rotation.undecided?;
        let set = state.sets.get(&state.latest_set?)?;
        let ring = rotation::ring(state, set, Mode::Leadership);
        let leader = state.members.get(&state.leader).and_then(|member| set.by_address(member.operator()));
        let last = leader.map(|record| record.id);
        let round_robin_choice = rotation::next(&ring, last, Order::RoundRobin, seed)?.operator;
        let operators: Vec<OperatorId> = ring.iter().map(|candidate| candidate.operator).collect();
        Some((seed, last, round_robin_choice, candidates(&operators, set)))
    });
    let Some((seed, last, round_robin_choice, candidates)) = undecided else { return };
    let Some(logic) = ctx.active_logic() else { return };
    let operator = match logic.rotation() {
        None => round_robin_choice,
        Some(rotation) => match catch_panic(rotation.next(&candidates, last, seed)).await {
            Ok(index) => candidates.get(index).map_or(round_robin_choice, |candidate| candidate.operator_id),
            Err(error) => {
                ctx.counters().add(Counter::Rotation, error.code());
                tracing::warn!("the plugin did not choose the next leader: {error}");
                if error.is_transient() {
                    return;
                }
                round_robin_choice
            }
        },
    };
    if let Err(error) = ctx.ledger.propose(&Command::Turn { seed, operator }).await {
        tracing::debug!("next leader not committed yet: {error}");
    }
}
