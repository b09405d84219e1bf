//! What this operator's signing guard allows for a question's next attempt.

use eigenshift_engine_authority::guard::{GuardError, Owner};
use eigenshift_ledger::{Member, State, Task};
use eigenshift_types::{B256, Certificate, NodeId};

use crate::context::AvsContext;
use crate::context::claims::guarded_question;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LockStatus {
    /// Whether this operator has answered the question.
    pub is_locked: bool,
    /// The bundle that gave that answer, if known.
    pub bundle: Option<B256>,
    /// Whether the operator has unlocked the question for the active bundle, and the old answer is still in its guard
    /// or in the task's certificates.
    pub is_unlocked: bool,
    /// A table that the operator accepts besides the one that the chain determines.
    pub unlocked_table: Option<u32>,
}

/// `task` is the question's latest attempt.
pub(crate) async fn lock_status(ctx: &AvsContext, task: &Task) -> Result<LockStatus, GuardError> {
    let guard = ctx.authority.guard().clone();
    let question = guarded_question(task);
    let stored = ctx.pools.io.run(move || guard.stored(&question)).await.unwrap_or(Err(GuardError::Closed))?;
    let active = ctx.ledger.read(|state| state.bundle);
    let is_own = |certificate: &Certificate| stored.responses.iter().any(|own| own.digest == certificate.digest);
    let has_old_certificate = stored.permit.bundle == Some(active) && !task.certificates.values().all(is_own);
    // The unlock of a split may also have met a question that was about to be certified.
    let is_resolved = stored.bundle() == Some(active) && task.certificates.len() >= task.spec.keys_expected as usize;
    Ok(LockStatus {
        is_locked: stored.index.is_some(),
        bundle: stored.bundle(),
        is_unlocked: (stored.is_unlocked_for(active) && !is_resolved) || has_old_certificate,
        unlocked_table: stored.permit.table_time,
    })
}

/// Whether an earlier node of this account may have answered a question without this node's guard knowing.
/// `first_attempt` is a log index, and `predecessor` is the node from which `node` has inherited its guard.
pub(crate) fn has_lost_guard(state: &State, node: NodeId, predecessor: Option<Owner>, first_attempt: u64) -> bool {
    let Some(member) = state.members.get(&node) else { return true };
    // Only the last departure can be cancelled: a node in between had another guard.
    let departed = state.departures.last_node(member.operator());
    let inherited = departed.filter(|last| predecessor == Some(Owner { node: last.node, key: last.key }));
    // Rule 4.
    first_attempt <= inherited.map_or(member.joined_at, |last| last.joined_at)
}

/// Whether this operator may have answered a question of this block in a successor's predecessor, without its guard knowing.
/// `created_at_block` is that of the guard.
pub(crate) fn predates_guard(state: &State, created_at_block: Option<u64>, block: u64) -> bool {
    // Later questions are the successor's own, so an operator that joins much later signs them. A third of the members cannot backdate it.
    let predates_successor = || {
        let mut joins: Vec<u64> = state.members.values().map(Member::join_block).collect();
        joins.sort_unstable();
        joins.get(joins.len() / 3).is_none_or(|joined| block <= *joined)
    };
    created_at_block.is_some_and(|created| block <= created) && predates_successor()
}

#[cfg(test)]
mod tests {
    use eigenshift_testing::ledger::Sim;

    use super::*;

    #[test]
    fn a_guard_that_was_created_in_a_successor_does_not_cover_the_predecessors_questions() {
        let mut state = Sim::with(|_| {}).state().clone();
        // The first member has backdated its join.
        for (member, block) in state.members.values_mut().zip([0, 100, 101, 900]) {
            member.pinned_block = Some(block);
        }
        assert!(predates_guard(&state, Some(900), 100));
        assert!(!predates_guard(&state, Some(900), 500), "it was asked in the successor");
        assert!(!predates_guard(&state, Some(50), 51), "the guard is from an earlier successor");
        assert!(!predates_guard(&state, None, 1), "the guard is from a first cluster");
    }

    #[test]
    fn only_the_guard_of_the_node_that_left_last_covers_earlier_questions() {
        let mut sim = Sim::with(|_| {});
        sim.log_as(0, &sim.create(0, false));
        let asked = sim.index;
        let former = sim.operators[3].node;
        let key = *sim.state().members[&former].key();
        assert!(!has_lost_guard(sim.state(), former, None, asked));
        sim.log_as(0, &sim.remove(3));
        let join = sim.add(sim.join(3, B256::repeat_byte(9)));
        let node = NodeId(sim.index + 1);
        sim.log_as(0, &join);
        let guards = [None, Some(Owner { node: NodeId(999), key }), Some(Owner { node: former, key })];
        assert_eq!(guards.map(|guard| has_lost_guard(sim.state(), node, guard, asked)), [true, true, false]);
        assert!(!has_lost_guard(sim.state(), node, None, sim.index + 1));
    }
}
