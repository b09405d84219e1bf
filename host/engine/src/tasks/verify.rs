//! Checks what the leader and the aggregators logged. Every member runs this.
//!
//! The ledger verifies signatures, but it calls no plugin and reads no chain. So each member asks its own plugin
//! whether a certificate's payload gives the logged key and digest, and whether the rotation chooses the logged
//! operator. It looks for the receipt on its own chain. If something is wrong, the member logs a complaint. If members
//! disagree about the state, it logs its own digest.

use std::collections::BTreeSet;
use std::sync::Arc;

use eigenshift_ledger::command::{Command, ComplaintKind};
use eigenshift_ledger::rotation::Choice;
use eigenshift_ledger::state::TaskId;
use eigenshift_ledger::{Phase, State, Task};
use eigenshift_types::logic::{AggregateKey, ProcessError};
use eigenshift_types::{
    B256, BlockRef, Certificate, NodeId, OperatorSet, Outcome, ResponseKey, TaskIndex, TaskSpec, signed_digest,
};

use crate::blocks::{MOST_BEHIND, final_number};
use crate::desk::Desk;
use crate::health::Health;
use crate::leader::rotation;
use crate::ledger::LedgerClient;
use crate::logic::signer::Rehearsal;
use crate::logic::{Callbacks, answer, of_certified};
use crate::tasks::submit::holds_answer;

/// Blocks after that of a receipt until this node complains that it does not find the receipt.
const PATIENCE: u64 = 2;

/// A part of a task that this node checks once.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    Certificate(ResponseKey),
    /// After a dispute, members look for the receipt again, also for the same one.
    Receipt {
        tx: B256,
        block: BlockRef,
        assignment_epoch: u64,
    },
}

/// What needs no check any more. Everything that is in the ledger at the start counts as checked.
struct Checked {
    subjects: BTreeSet<(TaskId, Subject)>,
    /// Value of `State::ends` at the last call of `new_tasks`.
    ends: u64,
    /// Prune `subjects` when it has this many entries: twice as many as after the last pruning, plus [`ROOM`].
    prune_at: usize,
    /// Seed of the last rotation choice that counts as checked.
    seed: Option<B256>,
    /// Index of the last checkpoint for which this node has logged its digest.
    digest_index: u64,
}

const ROOM: usize = 256;

impl Checked {
    fn all_of(state: &State) -> Self {
        let subjects = state.tasks.values().flat_map(subjects).collect();
        let seed = state.rotation.choice.as_ref().map(|choice| choice.seed);
        Self { subjects, ends: state.ends, prune_at: 0, seed, digest_index: 0 }
    }

    /// Returns the tasks that have something new to check.
    fn new_tasks(&mut self, state: &State) -> Vec<Task> {
        let ended = state.ended_since(std::mem::replace(&mut self.ends, state.ends));
        let changed = state.unsettled_tasks().chain(ended);
        let new = changed.filter(|task| subjects(task).any(|subject| !self.subjects.contains(&subject)));
        let new = new.cloned().collect();
        if self.subjects.len() >= self.prune_at {
            self.subjects.retain(|((index, _), _)| state.tasks.contains_key(index));
            self.prune_at = 2 * self.subjects.len() + ROOM;
        }
        new
    }

    /// Returns the parts of a task that were not checked. From now on they count as checked.
    fn new_subjects(&mut self, task: &Task) -> Vec<Subject> {
        subjects(task).filter(|subject| self.subjects.insert(subject.clone())).map(|(_, subject)| subject).collect()
    }

    /// Returns a new rotation choice and its operator set. `None` while this node leads: the choice may be its own.
    fn new_choice(&mut self, node: NodeId, state: &State) -> Option<(Choice, OperatorSet)> {
        let choice = state.rotation.choice.clone().filter(|choice| Some(choice.seed) != self.seed)?;
        if state.leader == node {
            return None;
        }
        self.seed = Some(choice.seed);
        let set = state.sets.get(&choice.set_digest).cloned()?;
        Some((choice, set))
    }

    /// Returns this node's digest of the last checkpoint once, if a member has logged another one. More than half of the voters decide who
    /// is wrong.
    fn new_digest(&mut self, state: &State) -> Option<(u64, B256)> {
        let (index, digest) = state.checkpoint;
        let is_new = index > self.digest_index && state.digests.values().any(|other| *other != digest);
        is_new.then(|| {
            self.digest_index = index;
            state.checkpoint
        })
    }
}

/// The transaction that answered a task, and its block.
fn receipt(task: &Task) -> Option<(B256, BlockRef)> {
    match task.phase {
        Phase::Closed(Outcome::Finalized { tx, block }) => Some((tx, block)),
        _ => None,
    }
}

fn subjects(task: &Task) -> impl Iterator<Item = (TaskId, Subject)> {
    let id = task.id();
    let receipt =
        receipt(task).map(|(tx, block)| Subject::Receipt { tx, block, assignment_epoch: task.assignment_epoch });
    task.certificates.keys().cloned().map(Subject::Certificate).chain(receipt).map(move |subject| (id, subject))
}

/// Starts a check for each new entry. The checks run apart, and end with the AVS.
pub(super) struct Verifier<'a> {
    desk: &'a Arc<Desk>,
    health: &'a Arc<Health>,
    checked: Checked,
}

impl<'a> Verifier<'a> {
    pub fn new(desk: &'a Arc<Desk>, health: &'a Arc<Health>) -> Self {
        Self { desk, health, checked: desk.ledger.read(Checked::all_of) }
    }

    pub fn look(&mut self) {
        let (desk, checked) = (self.desk, &mut self.checked);
        let (tasks, choice, digest) = desk.ledger.read(|state| {
            (checked.new_tasks(state), checked.new_choice(desk.identity.node, state), checked.new_digest(state))
        });
        for task in tasks {
            self.check_task(&task);
        }
        if let Some((choice, set)) = choice {
            desk.spawn(check_choice(Arc::clone(desk), choice, set));
        }
        if let Some((index, digest)) = digest {
            desk.spawn(log_digest(desk.ledger.clone(), index, digest));
        }
    }

    fn check_task(&mut self, task: &Task) {
        let desk = self.desk;
        // The aggregator has checked its own entries before it logged them.
        for subject in self.checked.new_subjects(task).into_iter().filter(|_| task.aggregator != desk.identity.node) {
            match subject {
                Subject::Certificate(key) => {
                    if let Some(certificate) = task.certificates.get(&key) {
                        desk.spawn(check_certificate(Arc::clone(desk), task.spec.clone(), certificate.clone()));
                    }
                }
                Subject::Receipt { tx, block, .. } => {
                    desk.spawn(check_receipt(Arc::clone(desk), Arc::clone(self.health), task.clone(), tx, block));
                }
            }
        }
    }

    /// Looks again for all receipts that a reorganisation can have taken back, also for those of this node's own tasks.
    pub fn check_receipts_again(&self) {
        let (desk, health) = (Arc::clone(self.desk), Arc::clone(self.health));
        self.desk.spawn(async move {
            let Ok(last_final) = final_number(&*desk.chain).await else { return };
            for (task, (tx, block)) in desk.ledger.read(|state| receipts_after(state, last_final)) {
                desk.spawn(check_receipt(Arc::clone(&desk), Arc::clone(&health), task, tx, block));
            }
        });
    }
}

/// The tasks whose receipts are in blocks after this one, unless they are disputed already.
fn receipts_after(state: &State, number: u64) -> Vec<(Task, (B256, BlockRef))> {
    let answered = state.tasks.values().filter(|task| !task.disputed).filter_map(|task| Some((task, receipt(task)?)));
    answered.filter(|(_, (_, block))| block.number > number).map(|(task, receipt)| (task.clone(), receipt)).collect()
}

async fn check_certificate(desk: Arc<Desk>, spec: TaskSpec, certificate: Certificate) {
    let Some(logic) = desk.logic_of(&spec) else { return };
    let derived = of_certified(logic.as_ref(), &desk.task(&spec), &certificate.payload).await;
    let problem = match fault(&spec, &certificate, &derived) {
        Some(problem) => problem,
        None if derived.is_ok() && contradicts_observations(&desk, logic.as_ref(), &spec, &certificate).await => {
            format!("the answer of key {} does not follow from the task's observations", certificate.key)
        }
        None => return,
    };
    complain(&desk, ComplaintKind::Certificate, Some(spec.index), problem).await;
}

/// What is wrong with a certificate, given what this node's plugin derives from its payload.
fn fault(spec: &TaskSpec, certificate: &Certificate, derived: &Result<AggregateKey, ProcessError>) -> Option<String> {
    let key = &certificate.key;
    match derived {
        Ok(derived) => {
            let digest = signed_digest(spec.table_time, derived.digest);
            ((derived.task_index, &derived.key, digest) != (spec.index, key, certificate.digest))
                .then(|| format!("the payload of key {key} gives key {} and digest {digest}", derived.key))
        }
        Err(ProcessError::Rejected { code, .. }) => Some(format!("the payload of key {key} is rejected: {code}")),
        // The call of the plugin failed. That says nothing about the certificate.
        Err(ProcessError::Call(_)) => None,
    }
}

/// Whether this node's logic makes another answer of a task's observations. A node that has signed the certificate knows that it does not.
async fn contradicts_observations(
    desk: &Desk,
    logic: &dyn Callbacks,
    spec: &TaskSpec,
    certificate: &Certificate,
) -> bool {
    let position = |state: &State| state.sets.get(&spec.set_digest)?.position(desk.operator_id);
    if logic.observer().is_none() || desk.ledger.read(position).is_some_and(|own| certificate.signers.contains(own)) {
        return false;
    }
    let answers = answer(logic, &desk.task(spec), &desk.seen(spec), &Rehearsal).await;
    answers
        .is_ok_and(|answers| answers.iter().all(|own| signed_digest(spec.table_time, own.digest) != certificate.digest))
}

async fn log_digest(ledger: LedgerClient, index: u64, digest: B256) {
    tracing::warn!(index, %digest, "members disagree about the state; this node logs its digest");
    if let Err(error) = ledger.propose(&Command::StateDigest { index, digest }).await {
        tracing::warn!(index, "digest not logged: {error}");
    }
}

/// Looks for the receipt of a transaction that answered a task, until this node's chain should have it.
async fn check_receipt(desk: Arc<Desk>, health: Arc<Health>, task: Task, tx: B256, block: BlockRef) {
    let index = task.spec.index;
    let mut heads = desk.chain.heads();
    let first = heads.borrow().block.number;
    // This node's endpoint may be behind. The aggregator may have invented the block.
    let last = block.number.clamp(first, first.saturating_add(MOST_BEHIND)).saturating_add(PATIENCE);
    loop {
        let head = heads.borrow_and_update().block.number;
        match desk.chain.receipt(tx).await {
            // After a reorganisation the transaction may be in another block.
            Ok(Some(receipt)) if receipt.success => match holds_answer(&desk, &task, receipt.block).await {
                Ok(false) if head >= last && !health.is_behind().await => {
                    let problem = format!("transaction {tx} is mined, but the contract has no answer to the task");
                    complain(&desk, ComplaintKind::Receipt, Some(index), problem).await;
                    return;
                }
                Ok(false) => {}
                // After an error this node cannot say that something is wrong.
                Ok(true) | Err(_) => return,
            },
            // An endpoint that is behind the others does not have the receipt yet.
            Ok(_) if head >= last && !health.is_behind().await => break,
            _ => {}
        }
        if heads.changed().await.is_err() {
            return;
        }
    }
    let problem = format!("transaction {tx} has no successful receipt, though this node sees block {last}");
    complain(&desk, ComplaintKind::Receipt, Some(index), problem).await;
}

async fn check_choice(desk: Arc<Desk>, choice: Choice, set: OperatorSet) {
    let Some(logic) = desk.versions.get(choice.bundle) else { return };
    let Some(rotation) = logic.rotation() else { return };
    // After an error this node cannot say whether the choice is wrong.
    if let Ok(false) = rotation::agrees(rotation, &choice, &set).await {
        let problem = format!("with seed {} the plugin does not choose operator {}", choice.seed, choice.chosen);
        complain(&desk, ComplaintKind::Rotation, None, problem).await;
    }
}

/// Logs a complaint about the current leader or an aggregator.
pub(super) async fn complain(desk: &Desk, kind: ComplaintKind, task: Option<TaskIndex>, evidence: String) {
    desk.counters.count("complaint", "logged");
    tracing::warn!(?task, "complaint: {evidence}");
    let term = desk.ledger.read(|state| state.term);
    let complaint = Command::Complaint { term, kind, task, evidence };
    if let Err(error) = desk.ledger.propose(&complaint).await {
        tracing::warn!(?task, "complaint not logged: {error}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use eigenshift_testing::ledger::{Sim, digest, key};

    #[test]
    fn each_certificate_is_checked_once_and_none_from_before_the_start() {
        let mut sim = Sim::with(|settings| settings.keys_per_task = 2);
        let certify = |sim: &mut Sim, index, key: &str| {
            let aggregator = sim.state().tasks[&index].aggregator;
            let aggregator = sim.operators.iter().position(|operator| operator.node == aggregator).unwrap();
            sim.log_as(aggregator, &sim.certify(index, key, &[0, 1, 2], 1));
        };
        let new = |checked: &mut Checked, sim: &Sim| {
            let tasks = checked.new_tasks(sim.state());
            tasks.iter().flat_map(|task| checked.new_subjects(task)).collect::<Vec<_>>()
        };
        sim.log_as(0, &sim.create(0, true));
        certify(&mut sim, 0, "before");
        let mut checked = Checked::all_of(sim.state());
        assert!(new(&mut checked, &sim).is_empty());
        certify(&mut sim, 0, "after");
        assert_eq!(new(&mut checked, &sim), [Subject::Certificate(key("after"))]);
        assert!(new(&mut checked, &sim).is_empty());
    }

    #[test]
    fn each_receipt_is_checked_once_and_again_after_a_dispute() {
        let mut sim = Sim::with(|_| {});
        sim.log_as(0, &sim.create(0, true));
        let mut state = sim.state().clone();
        let mut checked = Checked::all_of(&state);
        let mut new = |tx, assignment_epoch| {
            let task = state.tasks.get_mut(&0).unwrap();
            task.phase = Phase::Closed(Outcome::Finalized {
                tx: B256::repeat_byte(tx),
                block: eigenshift_testing::ledger::block(20),
            });
            task.assignment_epoch = assignment_epoch;
            checked.new_subjects(task).len()
        };
        assert_eq!([new(1, 0), new(1, 0), new(2, 0), new(2, 1), new(2, 1)], [1, 0, 1, 1, 0]);
    }

    #[test]
    fn a_node_logs_its_digest_once_when_another_member_has_another_one() {
        let mut state = State { checkpoint: (64, B256::repeat_byte(1)), ..State::default() };
        let mut checked = Checked::all_of(&state);
        state.digests.insert(NodeId(1), B256::repeat_byte(1));
        assert_eq!(checked.new_digest(&state), None);
        state.digests.insert(NodeId(2), B256::repeat_byte(2));
        assert_eq!([checked.new_digest(&state), checked.new_digest(&state)], [Some(state.checkpoint), None]);
    }

    #[test]
    fn after_a_reorganisation_only_receipts_that_are_neither_final_nor_disputed_are_looked_for() {
        let mut sim = Sim::with(|_| {});
        sim.log_as(0, &sim.create(0, true));
        let mut state = sim.state().clone();
        assert!(receipts_after(&state, 0).is_empty());
        let outcome = Outcome::Finalized { tx: B256::ZERO, block: eigenshift_testing::ledger::block(20) };
        state.tasks.get_mut(&0).unwrap().phase = Phase::Closed(outcome);
        assert_eq!([19, 20].map(|number| receipts_after(&state, number).len()), [1, 0]);
        state.tasks.get_mut(&0).unwrap().disputed = true;
        assert!(receipts_after(&state, 19).is_empty());
    }

    #[test]
    fn a_certificate_is_wrong_if_the_plugin_says_so_and_not_if_its_call_fails() {
        let mut sim = Sim::with(|_| {});
        sim.log_as(0, &sim.create(0, false));
        let (spec, certificate) = (sim.spec(0), sim.certificate(0, "k", &[0, 1, 2], 1));
        let is_wrong = |derived| fault(&spec, &certificate, &derived).is_some();
        let derived =
            |task_index, name, answer| Ok(AggregateKey { task_index, key: key(name), digest: digest(answer) });
        assert_eq!(
            [derived(0, "k", 1), derived(1, "k", 1), derived(0, "j", 1), derived(0, "k", 2)].map(is_wrong),
            [false, true, true, true]
        );
        assert!(is_wrong(Err(ProcessError::Rejected { code: "stale".to_owned(), message: String::new() })));
        assert!(!is_wrong(Err(ProcessError::Call(eigenshift_types::logic::CallError::Busy))));
    }
}
