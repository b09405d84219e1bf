//! Decides which waiting answers form a batch, and when it leaves. The functions here do no I/O.

use std::collections::{BTreeMap, BTreeSet};

use eigenshift_engine_authority::batch::committee;
use eigenshift_ledger::queue::{Intake, QuestionId};
use eigenshift_ledger::{Phase, State, Task};
use eigenshift_types::{TaskIndex, TaskSpec};

use crate::tasks::signer::batch_signer::MAX_DIGESTS;

/// Limit for the calldata of a batch's calls. Geth refuses transactions above 128 KiB, and the digests and the proof need space too.
const MAX_CALLDATA_BYTES: usize = 96 * 1024;
/// The ABI encoding adds an offset, a length and up to 31 bytes of padding to each call.
const CALL_OVERHEAD_BYTES: usize = 96;

/// An answer that waits for a batch.
pub(super) struct Candidate<'a> {
    pub spec: &'a TaskSpec,
    pub digests: usize,
    pub calldata_bytes: usize,
    /// Whether it must not wait any longer.
    pub is_due: bool,
    /// Whether it shares a batch only with answers of its own block.
    pub is_by_block: bool,
}

#[derive(Clone, Copy)]
pub(super) struct Limits {
    pub size: usize,
    /// By how many blocks the reference blocks may differ.
    pub span: u64,
}

#[derive(Default)]
struct Draft {
    positions: Vec<usize>,
    digests: usize,
    bytes: usize,
    must_leave: bool,
    is_by_block: bool,
}

/// Whether a sibling's answer may still come. Siblings are the open tasks that could share a batch with `task` and have its block,
/// and those of the block's known `events` that have no task yet.
pub(super) fn awaits_sibling(
    state: &State,
    task: &Task,
    events: &[QuestionId],
    has_arrived: impl Fn(&Task) -> bool,
) -> bool {
    let is_sibling = |other: &Task| {
        other.spec.index != task.spec.index
            && other.spec.reference_block == task.spec.reference_block
            && other.aggregator == task.aggregator
            && committee(&other.spec) == committee(&task.spec)
    };
    let may_join = |other: &Task| other.phase == Phase::Open && other.batch_size > 1 && other.intents.is_empty();
    state.live_tasks().any(|other| is_sibling(other) && may_join(other) && !has_arrived(other))
        || events.iter().any(|id| state.intake(id) == Intake::New)
}

/// Returns the batches that must leave now, each as positions in `waiting`, ascending by reference block.
pub(super) fn due_batches(waiting: &[Candidate<'_>], limits: Limits) -> Vec<Vec<usize>> {
    let mut sorted: Vec<(usize, &Candidate<'_>)> = waiting.iter().enumerate().collect();
    sorted.sort_unstable_by_key(|(at, candidate)| (candidate.spec.reference_block.number, candidate.spec.index, *at));
    // Each draft is stored with its first task.
    let mut drafts: Vec<(&TaskSpec, Draft)> = Vec::new();
    for (position, candidate) in sorted {
        let spec = candidate.spec;
        let bytes = candidate.calldata_bytes.saturating_add(CALL_OVERHEAD_BYTES);
        let is_by_block = candidate.is_by_block;
        let last = drafts.iter().rposition(|(first, draft)| {
            committee(first) == committee(spec)
                && draft.is_by_block == is_by_block
                && (!is_by_block || first.reference_block == spec.reference_block)
        });
        let mut draft = (spec, Draft { is_by_block, ..Draft::default() });
        if let Some((first, last)) = last.map(|last| drafts.remove(last)) {
            let fits = last.positions.len() < limits.size
                && spec.reference_block.number - first.reference_block.number <= limits.span
                && last.digests + candidate.digests <= MAX_DIGESTS
                && last.bytes.saturating_add(bytes) <= MAX_CALLDATA_BYTES;
            if fits {
                draft = (first, last);
            } else {
                drafts.push((first, Draft { must_leave: true, ..last }));
            }
        }
        let (first, mut draft) = draft;
        draft.positions.push(position);
        draft.digests += candidate.digests;
        draft.bytes = draft.bytes.saturating_add(bytes);
        draft.must_leave |= candidate.is_due || draft.positions.len() >= limits.size;
        drafts.push((first, draft));
    }
    drafts.into_iter().filter(|(_, draft)| draft.must_leave).map(|(_, draft)| draft.positions).collect()
}

/// Chooses the operators that lack the fewest tasks, until they are enough to sign. Returns the tasks that any of them lacks. `lacks` is
/// keyed by the position in the operator set.
pub(super) fn tasks_to_drop(
    lacks: &BTreeMap<usize, BTreeSet<TaskIndex>>,
    are_enough: impl Fn(&BTreeSet<usize>) -> bool,
) -> Option<BTreeSet<TaskIndex>> {
    let mut operators: Vec<_> = lacks.iter().collect();
    operators.sort_by_key(|(_, tasks)| tasks.len());
    let mut signers = BTreeSet::new();
    let mut dropped = BTreeSet::new();
    for (position, tasks) in operators {
        signers.insert(*position);
        dropped.extend(tasks);
        if are_enough(&signers) {
            return Some(dropped);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use eigenshift_ledger::queue::Position;
    use eigenshift_testing::ledger::{Sim, block};
    use eigenshift_types::{B256, NodeId};

    use super::*;

    const LIMITS: Limits = Limits { size: 3, span: 10 };

    fn specs(blocks: &[u64]) -> Vec<TaskSpec> {
        let sim = Sim::with(|_| {});
        let spec = |(index, number): (u32, &u64)| TaskSpec { reference_block: block(*number), ..sim.spec(index) };
        (0..).zip(blocks).map(spec).collect()
    }

    fn candidates(specs: &[TaskSpec]) -> Vec<Candidate<'_>> {
        specs
            .iter()
            .map(|spec| Candidate { spec, digests: 1, calldata_bytes: 100, is_due: false, is_by_block: false })
            .collect()
    }

    #[test]
    fn a_batch_leaves_when_it_is_full_or_one_answer_is_due() {
        assert!(due_batches(&candidates(&specs(&[5, 5])), LIMITS).is_empty());
        let specs = specs(&[7, 5, 6, 8, 9]);
        let mut waiting = candidates(&specs);
        assert_eq!(due_batches(&waiting, LIMITS), [[1, 2, 0]]);
        waiting[3].is_due = true;
        assert_eq!(due_batches(&waiting, LIMITS), [vec![1, 2, 0], vec![3, 4]]);
    }

    #[test]
    fn a_batch_of_one_block_neither_takes_nor_hurries_the_answers_of_another() {
        let specs = specs(&[5, 6, 5, 6]);
        let mut waiting = candidates(&specs);
        for candidate in &mut waiting {
            candidate.is_by_block = true;
        }
        assert!(due_batches(&waiting, LIMITS).is_empty());
        waiting[3].is_due = true;
        assert_eq!(due_batches(&waiting, LIMITS), [[1, 3]]);
    }

    /// A ledger whose tasks 0 and 1 are siblings.
    fn two_siblings() -> State {
        let mut sim = Sim::with(|_| {});
        sim.log_as(0, &sim.create(0, true));
        let mut state = sim.state().clone();
        for index in [0, 1] {
            let mut task = Task { batch_size: 16, ..state.tasks[&0].clone() };
            task.spec.index = index;
            state.tasks.insert(index, task);
            state.unsettled.insert(index);
        }
        state
    }

    #[test]
    fn an_answer_waits_only_for_open_tasks_of_its_block_that_can_join_its_batch() {
        let awaits = |change: fn(&mut Task), has_arrived: bool| {
            let mut state = two_siblings();
            change(state.tasks.get_mut(&1).unwrap());
            awaits_sibling(&state, &state.tasks[&0], &[], |_| has_arrived)
        };
        assert!(awaits(|_| {}, false));
        assert!(!awaits(|_| {}, true));
        assert!(!awaits(|other| other.spec.reference_block = block(99), false));
        assert!(!awaits(|other| other.spec.set_digest = B256::ZERO, false));
        assert!(!awaits(|other| other.aggregator = NodeId(99), false));
        assert!(!awaits(|other| other.phase = Phase::Submitting, false));
        assert!(!awaits(|other| other.batch_size = 0, false));
    }

    #[test]
    fn an_answer_waits_for_an_event_of_its_block_until_the_ledger_has_a_record_of_it() {
        let mut state = two_siblings();
        let task = state.tasks[&0].clone();
        let block = task.spec.reference_block;
        let id = QuestionId { position: Position::start_of(block.number), block_hash: block.hash, tx: B256::ZERO };
        assert!(awaits_sibling(&state, &task, &[id], |_| true));
        state.queue.waiting.insert(id, Default::default());
        assert!(!awaits_sibling(&state, &task, &[id], |_| true));
    }

    #[test]
    fn tasks_with_other_operators_never_share_a_batch() {
        let mut specs = specs(&[1, 2, 3, 4, 5]);
        specs[1].set_digest = B256::ZERO;
        specs[2].table_time = Some(9);
        assert_eq!(due_batches(&candidates(&specs), LIMITS), [[0, 3, 4]]);
    }

    #[test]
    fn a_batch_leaves_early_when_the_next_answer_exceeds_a_limit() {
        assert!(due_batches(&candidates(&specs(&[1, 11])), LIMITS).is_empty());
        assert_eq!(due_batches(&candidates(&specs(&[1, 2, 12])), LIMITS), [[0, 1]]);
        let specs = specs(&[1, 1, 1]);
        let mut waiting = candidates(&specs);
        waiting[2].digests = MAX_DIGESTS - 1;
        assert_eq!(due_batches(&waiting, LIMITS), [[0, 1]]);
        waiting[2].digests = 1;
        waiting[2].calldata_bytes = MAX_CALLDATA_BYTES - 300;
        assert_eq!(due_batches(&waiting, LIMITS), [[0, 1]]);
    }

    #[test]
    fn only_the_tasks_that_the_most_complete_operators_lack_are_dropped() {
        let dropped = |lacks: &[&[TaskIndex]]| {
            let lacks = lacks.iter().map(|tasks| tasks.iter().copied().collect()).enumerate().collect();
            tasks_to_drop(&lacks, |signers| signers.len() >= 3).map(Vec::from_iter)
        };
        assert_eq!(dropped(&[&[1, 2, 3], &[], &[7], &[]]), Some(vec![7]));
        assert_eq!(dropped(&[&[1], &[2], &[], &[3, 4]]), Some(vec![1, 2]));
        assert_eq!(dropped(&[&[], &[]]), None, "the others did not reply");
    }
}
