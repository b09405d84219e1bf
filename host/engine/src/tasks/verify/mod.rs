//! Every member's role: verify what the leader and the aggregators wrote to the ledger.
//!
//! The ledger verifies signatures, but neither calls the plugin nor reads the chain. So each member asks its own
//! plugin whether a certificate's payload yields the recorded response key and digest, and whether the plugin's rotation of leaders and
//! aggregators chooses the recorded operator. The member checks receipts and operator sets through its own RPC endpoint, and proposes a
//! complaint on any mismatch. If members disagree about the ledger's state, each proposes its own state digest.
//!
//! # Layout
//! - this file: the checks above.
//! - [`audit`]: reports a leader that stalls tasks or does not fire timers.
//! - [`endings`]: a voter's approval for ending a task without a result.
//! - `progress`: reports which ended tasks this voter has checked.

pub(crate) mod audit;
pub(crate) mod endings;
mod progress;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_engine_authority::refusal::NoResponse;
use eigenshift_engine_logic::signer::DryRunSigner;
use eigenshift_engine_logic::{Callbacks, answer};
use eigenshift_engine_reads::confirmed::{MAX_ENDPOINT_LAG, final_number};
use eigenshift_ledger::command::{Command, ComplaintKind};
use eigenshift_ledger::rotation::Choice;
use eigenshift_ledger::state::TaskId;
use eigenshift_ledger::{Phase, State, Task, TriggerId};
use eigenshift_types::logic::CallError;
use eigenshift_types::{B256, BlockRef, Certificate, NodeId, OperatorSet, Outcome, ResponseKey, TaskSpec};
use parking_lot::Mutex;
use tracing::Instrument;

use crate::context::AvsContext;
use crate::leader::rotation;
use crate::replication::ledger::LedgerClient;
use crate::tasks::certificates::certificate::certificate_fault;
use crate::tasks::submit::is_result_on_chain;
use crate::tasks::validate::check::{check_index, check_operator_set};
use crate::tasks::validate::complaints::complain;
use crate::tasks::validate::origin::OriginChecker;
use crate::tasks::verify::audit::Audit;
use crate::tasks::verify::progress::VerifiedEnds;

/// Number of blocks after a receipt's block that this node waits before it complains that the receipt is missing.
const RECEIPT_GRACE_BLOCKS: u64 = 2;
/// The minimum of that wait, for fast chains.
const RECEIPT_GRACE_PERIOD: Duration = Duration::from_secs(2);

/// A part of a task that this node checks once.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    /// The voters may drop a certificate. The next certificate for the key then has another assignment epoch.
    Certificate { key: ResponseKey, assignment_epoch: u64 },
    /// After a dispute, members check the receipt again, even if it is the same one.
    Receipt { tx: B256, block: BlockRef, assignment_epoch: u64 },
}

/// What has already been checked. Everything in the ledger at startup counts as checked, until a member complains about it.
struct CheckedEntries {
    subjects: BTreeSet<(TaskId, Subject)>,
    /// Tasks that were in the ledger at startup.
    from_before_start: BTreeSet<TaskId>,
    /// Value of `State::ends` at the last call of `new_tasks`.
    ends: u64,
    /// Prune `subjects` when it has this many entries: twice as many as after the last pruning, plus [`PRUNE_THRESHOLD`].
    prune_at: usize,
    /// Seed of the last rotation choice that counts as checked.
    seed: Option<B256>,
    /// Index of the last checkpoint for which this node has proposed its state digest.
    digest_index: u64,
}

const PRUNE_THRESHOLD: usize = 256;

impl CheckedEntries {
    fn all_of(state: &State) -> Self {
        let subjects = state.tasks.values().flat_map(subjects).collect();
        let seed = state.rotation.choice.as_ref().map(|choice| choice.seed);
        let from_before_start = state.tasks.values().map(Task::id).collect();
        Self { subjects, from_before_start, ends: state.ends, prune_at: 0, seed, digest_index: 0 }
    }

    /// Returns the tasks that have something new to check.
    fn new_tasks(&mut self, state: &State) -> Vec<Task> {
        let ended = state.ended_since(std::mem::replace(&mut self.ends, state.ends));
        // A complaint takes effect only with a majority of the voters, which may need a voter that has just restarted. So this node also
        // checks a task from before its start once a member complains about that task.
        let accused = state.complaints.iter().filter_map(|complaints| state.tasks.get(&complaints.task?));
        let accused: Vec<&Task> = accused.filter(|task| self.from_before_start.remove(&task.id())).collect();
        for subject in accused.iter().copied().flat_map(subjects) {
            self.subjects.remove(&subject);
        }
        let changed = state.unsettled_tasks().chain(ended).chain(accused);
        let new = changed.filter(|task| subjects(task).any(|subject| !self.subjects.contains(&subject)));
        let new = new.cloned().collect();
        if self.subjects.len() >= self.prune_at {
            self.subjects.retain(|((index, _), _)| state.tasks.contains_key(index));
            self.prune_at = 2 * self.subjects.len() + PRUNE_THRESHOLD;
        }
        new
    }

    /// Returns the unchecked parts of a task, and marks them as checked.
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

    /// Returns this node's state digest at the last checkpoint if another member has proposed a different digest. Returns it only once per
    /// checkpoint. The majority of the voters then determines whose state is wrong.
    fn new_digest(&mut self, state: &State) -> Option<(u64, B256)> {
        let (index, digest) = state.checkpoint;
        let is_new = index > self.digest_index && state.digests.values().any(|other| *other != digest);
        is_new.then(|| {
            self.digest_index = index;
            state.checkpoint
        })
    }
}

/// The transaction that submitted a task's result, and its block.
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
    let certificate =
        |key: &ResponseKey| Subject::Certificate { key: key.clone(), assignment_epoch: task.assignment_epoch };
    task.certificates.keys().map(certificate).chain(receipt).map(move |subject| (id, subject))
}

/// Spawns a check for each new entry. The checks run in the background, and are cancelled when the AVS stops.
pub(crate) struct Verifier<'a> {
    ctx: &'a Arc<AvsContext>,
    audit: &'a Arc<Audit>,
    origins: &'a Arc<OriginChecker>,
    checked: CheckedEntries,
    progress: VerifiedEnds,
    /// Digests of operator sets that this node has verified through its own RPC endpoint.
    genuine_sets: Arc<Mutex<BTreeSet<B256>>>,
}

impl<'a> Verifier<'a> {
    pub fn new(audit: &'a Arc<Audit>, origins: &'a Arc<OriginChecker>) -> Self {
        let ctx = &audit.ctx;
        Self {
            ctx,
            audit,
            origins,
            checked: ctx.ledger.read(CheckedEntries::all_of),
            progress: VerifiedEnds::default(),
            genuine_sets: Arc::default(),
        }
    }

    pub fn check_new_entries(&mut self) {
        let ctx = self.ctx;
        let checked = &mut self.checked;
        let (tasks, choice, digest) = ctx.ledger.read(|state| {
            (checked.new_tasks(state), checked.new_choice(ctx.identity.node, state), checked.new_digest(state))
        });
        for task in tasks {
            self.check_task(&task);
        }
        self.progress.report(ctx, self.checked.ends);
        if let Some((choice, set)) = choice {
            ctx.spawn(check_choice(Arc::clone(ctx), choice, set));
        }
        if let Some((index, digest)) = digest {
            ctx.spawn(propose_digest(ctx.ledger.clone(), index, digest));
        }
    }

    fn check_task(&mut self, task: &Task) {
        let ctx = self.ctx;
        // The aggregator checked its own entries before proposing them. After a reassignment, they may come from another aggregator.
        let is_own = task.aggregator == ctx.identity.node && task.assignment_epoch == 0;
        let subjects = self.checked.new_subjects(task);
        if is_own || subjects.is_empty() {
            return;
        }
        // The spawned checks inherit the span.
        let _span = ctx.task_span(task.spec.index, "verify").entered();
        if matches!(task.trigger, TriggerId::Event { .. }) && !self.origins.has_verified(task) {
            self.progress.spawn(
                self.audit,
                task,
                check_question(Arc::clone(ctx), Arc::clone(self.origins), task.clone()),
            );
        }
        for subject in subjects {
            match subject {
                Subject::Certificate { key, .. } => {
                    let certificate = task.certificates.get(&key);
                    if !certificate.is_some_and(|it| self.audit.own_responses.contains(task.id(), it)) {
                        let check = check_certificate(Arc::clone(self.audit), task.clone(), key);
                        self.progress.spawn(self.audit, task, check);
                    }
                    if !self.genuine_sets.lock().contains(&task.spec.set_digest) {
                        self.progress.spawn(
                            self.audit,
                            task,
                            check_set(Arc::clone(ctx), Arc::clone(&self.genuine_sets), task.spec.clone()),
                        );
                    }
                }
                Subject::Receipt { tx, block, .. } => {
                    self.progress.spawn(
                        self.audit,
                        task,
                        check_receipt(Arc::clone(self.audit), task.clone(), tx, block),
                    );
                }
            }
        }
    }

    /// Rechecks all receipts that a reorg may have dropped, including those of this node's own tasks.
    pub fn check_receipts_again(&self) {
        let ctx = Arc::clone(self.ctx);
        let audit = Arc::clone(self.audit);
        self.ctx.spawn(async move {
            let Ok(last_final) = final_number(&*ctx.chain).await else { return };
            for (task, (tx, block)) in ctx.ledger.read(|state| receipts_after(state, last_final)) {
                let span = ctx.task_span(task.spec.index, "verify");
                ctx.spawn(check_receipt(Arc::clone(&audit), task, tx, block).instrument(span));
            }
        });
    }
}

/// The undisputed tasks whose receipts are in blocks after `number`.
fn receipts_after(state: &State, number: u64) -> Vec<(Task, (B256, BlockRef))> {
    let with_receipts =
        state.tasks.values().filter(|task| !task.disputed).filter_map(|task| Some((task, receipt(task)?)));
    with_receipts
        .filter(|(_, (_, block))| block.number > number)
        .map(|(task, receipt)| (task.clone(), receipt))
        .collect()
}

/// Verifies a task's operator set. With a fabricated set, a leader could certify its task alone, and end it before any operator has
/// validated it.
async fn check_set(ctx: Arc<AvsContext>, genuine: Arc<Mutex<BTreeSet<B256>>>, spec: TaskSpec) -> bool {
    let checked = check_operator_set(&ctx, &spec).await;
    if checked.is_ok() {
        let mut genuine = genuine.lock();
        if genuine.len() >= PRUNE_THRESHOLD {
            genuine.clear();
        }
        genuine.insert(spec.set_digest);
    }
    let Err(NoResponse::Invalid(why)) = checked else { return false };
    // Unlike a complaint about the set, this one is repeated, and counts across terms.
    let is_retained = |state: &State| state.tasks.get(&spec.index).is_some_and(|task| task.spec == spec);
    if ctx.ledger.read(is_retained) {
        complain(&ctx, ComplaintKind::InvalidTask, Some(spec.index), why).await;
    }
    true
}

/// Verifies that a task matches its event. Otherwise a leader could mark a question as handled without answering it: the leader would
/// create the question's task with the index, certificate and receipt of an earlier task, and end the new task before any operator has
/// validated it.
async fn check_question(ctx: Arc<AvsContext>, origins: Arc<OriginChecker>, task: Task) -> bool {
    let ctx = &*ctx;
    let index = task.spec.index;
    let Some(logic) = ctx.logic_of(&task.spec) else { return false };
    let mut backoff = ctx.timeouts.backoff();
    let deadline = ctx.now() + ctx.timeouts.overdue;
    // Before this time, a conflicting block is not evidence against the leader: this node's endpoint may simply not have seen a reorg yet.
    let suspect_at = ctx.now() + ctx.timeouts.suspicion_delay();
    // A fix may give a later attempt the index that another question had under the faulty bundle.
    let may_share_index =
        task.created_at != task.first_created_at && ctx.ledger.read(|state| !state.has_recycled_index(index));
    let why = loop {
        let checked = match origins.check_request(&task, logic.as_ref()).await {
            Ok(()) if may_share_index => Ok(()),
            // If the cluster assigns the indexes, only the operators that signed the earlier task know that this index belongs to another
            // question.
            Ok(()) => match check_index(ctx, &task.spec).await {
                Err(NoResponse::Unconfirmed(why)) if ctx.now() >= suspect_at => Err(NoResponse::Invalid(why)),
                checked => checked,
            },
            failed => failed,
        };
        match checked {
            Err(NoResponse::Invalid(why)) => break why,
            Err(NoResponse::Later(..) | NoResponse::Unconfirmed(_)) if ctx.now() < deadline => {
                ctx.env.clock.sleep(backoff.next_delay()).await;
            }
            _ => return false,
        }
    };
    if ctx.ledger.read(|state| state.tasks.get(&index).is_some_and(|known| known.id() == task.id())) {
        complain(ctx, ComplaintKind::InvalidTask, Some(index), format!("task {index} is not valid: {why}")).await;
    }
    true
}

async fn check_certificate(audit: Arc<Audit>, task: Task, key: ResponseKey) -> bool {
    let ctx = &audit.ctx;
    let spec = &task.spec;
    let Some((logic, certificate)) = ctx.logic_of(spec).zip(task.certificates.get(&key)) else { return false };
    let mut backoff = ctx.timeouts.backoff();
    let deadline = ctx.now() + ctx.timeouts.overdue;
    let fault = loop {
        match certificate_fault(ctx, logic.as_ref(), &task.trigger, spec, certificate).await {
            // The digest for an `AvsBase` depends on a read of the contract.
            Err(CallError::Unavailable(_)) if ctx.now() < deadline => ctx.env.clock.sleep(backoff.next_delay()).await,
            fault => break fault,
        }
    };
    let problem = match fault {
        Ok(Some(problem)) => problem,
        // Check this only for the first aggregator. Another aggregator would certify the same result again, so one complaint is enough.
        Ok(None)
            if task.assignment_epoch == 0 && contradicts_observations(ctx, logic.as_ref(), spec, certificate).await =>
        {
            format!("the result for key {key} does not follow from the task's observations")
        }
        _ => return false,
    };
    audit.watch_invalid(&task);
    complain(ctx, ComplaintKind::Certificate, Some(spec.index), problem).await;
    true
}

/// Whether this node's logic derives a different result from a task's observations. Skipped if this operator signed the certificate.
async fn contradicts_observations(
    ctx: &AvsContext,
    logic: &dyn Callbacks,
    spec: &TaskSpec,
    certificate: &Certificate,
) -> bool {
    let position = |state: &State| state.sets.get(&spec.set_digest)?.position(ctx.authority.operator_id());
    if logic.observer().is_none() || ctx.ledger.read(position).is_some_and(|own| certificate.signers.contains(own)) {
        return false;
    }
    let own_responses = answer(logic, &ctx.task(spec), &ctx.observations(spec), &DryRunSigner).await;
    own_responses.is_ok_and(|responses| {
        responses.iter().all(|own| ctx.signing_domain(spec).signed_digest(own.digest) != certificate.digest)
    })
}

async fn propose_digest(ledger: LedgerClient, index: u64, digest: B256) {
    tracing::warn!(index, %digest, "members disagree about the state; this node proposes its own digest");
    if let Err(error) = ledger.propose(&Command::StateDigest { index, digest }).await {
        tracing::warn!(index, "state digest not committed: {error}");
    }
}

/// Polls for the receipt of the transaction that submitted a task's result. Complains if the receipt is still missing when this node's RPC
/// endpoint should have it.
async fn check_receipt(audit: Arc<Audit>, task: Task, tx: B256, block: BlockRef) -> bool {
    let Audit { ctx, health, .. } = &*audit;
    let index = task.spec.index;
    let mut heads = ctx.chain.heads();
    let first = heads.borrow().block.number;
    // This node's endpoint may lag, or the aggregator may have fabricated the block.
    let max_lag = MAX_ENDPOINT_LAG.blocks(ctx.chain.pace());
    let last = block.number.clamp(first, first.saturating_add(max_lag)).saturating_add(RECEIPT_GRACE_BLOCKS);
    let earliest_complaint = ctx.now() + RECEIPT_GRACE_PERIOD;
    loop {
        let head = heads.borrow_and_update().block.number;
        if head >= last {
            ctx.env.clock.sleep(earliest_complaint.saturating_sub(ctx.now())).await;
        }
        match ctx.chain.receipt(tx).await {
            // After a reorg, the transaction may be in a different block.
            Ok(Some(receipt)) if receipt.success => match is_result_on_chain(ctx, &task, receipt.block).await {
                Ok(false) if head >= last && !health.is_behind().await => {
                    let problem = format!("transaction {tx} is mined, but the contract has no answer to the task");
                    audit.watch_invalid(&task);
                    complain(ctx, ComplaintKind::Receipt, Some(index), problem).await;
                    return true;
                }
                Ok(false) => {}
                // An error is inconclusive.
                Ok(true) | Err(_) => return false,
            },
            // A lagging endpoint may not have the receipt yet.
            Ok(_) if head >= last && !health.is_behind().await => break,
            _ => {}
        }
        if heads.changed().await.is_err() {
            return false;
        }
    }
    let problem = format!("transaction {tx} has no successful receipt, though this node sees block {last}");
    audit.watch_invalid(&task);
    complain(ctx, ComplaintKind::Receipt, Some(index), problem).await;
    true
}

async fn check_choice(ctx: Arc<AvsContext>, choice: Choice, set: OperatorSet) {
    let Some(logic) = ctx.versions().get(choice.bundle) else { return };
    let Some(rotation) = logic.rotation() else { return };
    // An error is inconclusive.
    if let Ok(false) = rotation::agrees(rotation, &choice, &set).await {
        let problem = format!("with seed {} the plugin does not choose operator {}", choice.seed, choice.chosen);
        complain(&ctx, ComplaintKind::Rotation, None, problem).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use eigenshift_testing::ledger::{Sim, key};

    #[test]
    fn each_certificate_is_checked_once_and_none_from_before_the_start() {
        let mut sim = Sim::with(|settings| settings.keys_per_task = 2);
        let certify = |sim: &mut Sim, index, key: &str| {
            let aggregator = sim.state().tasks[&index].aggregator;
            let aggregator = sim.operators.iter().position(|operator| operator.node == aggregator).unwrap();
            sim.log_as(aggregator, &sim.certify(index, key, &[0, 1, 2], 1));
        };
        let new = |checked: &mut CheckedEntries, sim: &Sim| {
            let tasks = checked.new_tasks(sim.state());
            tasks.iter().flat_map(|task| checked.new_subjects(task)).collect::<Vec<_>>()
        };
        sim.log_as(0, &sim.create(0, true));
        certify(&mut sim, 0, "before");
        let mut checked = CheckedEntries::all_of(sim.state());
        assert!(new(&mut checked, &sim).is_empty());
        certify(&mut sim, 0, "after");
        assert_eq!(new(&mut checked, &sim), [Subject::Certificate { key: key("after"), assignment_epoch: 0 }]);
        assert!(new(&mut checked, &sim).is_empty());
    }

    #[test]
    fn a_task_from_before_the_start_is_checked_once_a_member_complains_about_it() {
        let mut sim = Sim::with(|_| {});
        sim.log_as(0, &sim.create(0, true));
        let mut state = sim.state().clone();
        let outcome = Outcome::Finalized { tx: B256::ZERO, block: eigenshift_testing::ledger::block(20) };
        state.tasks.get_mut(&0).unwrap().phase = Phase::Closed(outcome);
        state.unsettled.clear();
        let mut checked = CheckedEntries::all_of(&state);
        let mut new =
            |state: &State| checked.new_tasks(state).iter().flat_map(|task| checked.new_subjects(task)).count();
        assert_eq!(new(&state), 0);
        let kind = ComplaintKind::Receipt;
        let by = [(NodeId(2), String::new())].into();
        state.complaints.push_back(eigenshift_ledger::state::Complaints { term: 1, kind, task: Some(0), by });
        assert_eq!([new(&state), new(&state)], [1, 0]);
    }

    #[test]
    fn each_receipt_is_checked_once_and_again_after_a_dispute() {
        let mut sim = Sim::with(|_| {});
        sim.log_as(0, &sim.create(0, true));
        let mut state = sim.state().clone();
        let mut checked = CheckedEntries::all_of(&state);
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
    fn a_node_proposes_its_digest_once_after_a_mismatch() {
        let mut state = State { checkpoint: (64, B256::repeat_byte(1)), ..State::default() };
        let mut checked = CheckedEntries::all_of(&state);
        state.digests.insert(NodeId(1), B256::repeat_byte(1));
        assert_eq!(checked.new_digest(&state), None);
        state.digests.insert(NodeId(2), B256::repeat_byte(2));
        assert_eq!([checked.new_digest(&state), checked.new_digest(&state)], [Some(state.checkpoint), None]);
    }

    #[test]
    fn after_a_reorg_only_receipts_that_are_neither_final_nor_disputed_are_rechecked() {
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
}
