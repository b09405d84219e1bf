#![allow(clippy::unwrap_used, clippy::panic, reason = "tests panic on unexpected values")]

use eigenshift_testing::ledger::{Sim, block};

use super::*;

const TX: B256 = B256::repeat_byte(7);

/// An aggregator at block 20. Its task has one certificate.
struct Aggregator {
    task: Task,
    local: LocalView,
    results: QueryResults,
    state: SubmissionState,
}

impl Aggregator {
    /// The task is open.
    fn new() -> Self {
        let mut sim = Sim::with(|settings| settings.expiry = Expiry::Ms(60_000));
        sim.log_as(0, &sim.create(0, true));
        let aggregator = sim.state().tasks.get(&0).unwrap().aggregator;
        let aggregator = sim.operators.iter().position(|operator| operator.node == aggregator).unwrap();
        sim.log_as(aggregator, &sim.certify(0, "k", &[0, 1, 2], 1));
        let local = LocalView {
            submits: Some(true),
            head: block(20),
            age: Duration::ZERO,
            expiry: Some(Expiry::Ms(60_000)),
            final_attempt_lead_time: Duration::from_secs(5),
            grace: 5,
            pending: None,
            shares_nonce_with_lower_task: false,
            is_past_deadline: false,
            time_left: None,
            is_budget_spent: false,
        };
        Self {
            task: sim.state().tasks.get(&0).unwrap().clone(),
            local,
            results: QueryResults::default(),
            state: SubmissionState::default(),
        }
    }

    /// This node has recorded a transaction, which has no receipt yet.
    fn submitting() -> Self {
        let mut new = Self::new();
        let intent = Intent {
            task: 0,
            assignment_epoch: 0,
            sender: alloy_primitives::Address::ZERO,
            nonce: 3,
            calldata_hash: B256::ZERO,
            tx: TX,
        };
        (new.task.phase, new.task.intents) = (Phase::Submitting, vec![intent]);
        new.results.receipts = Some(Receipts::Failed(0));
        new
    }

    /// Another transaction has used the recorded transaction's nonce, and the contract has no result.
    fn lost() -> Self {
        let mut lost = Self::submitting();
        (lost.results.tx_status, lost.results.is_answered) = (Some(TxStatus::Lost), Some(false));
        lost
    }

    /// The task's bundle asks for batches.
    fn batching(mut self) -> Self {
        self.task.batch_size = 16;
        self
    }

    fn offered(&mut self, outcome: Batched) -> SubmitStep {
        step_after_offer(&self.task, outcome, &mut self.state)
    }

    fn next(&mut self) -> SubmitStep {
        next(&self.task, &self.local, &self.results, &mut self.state)
    }

    /// The next step after `blocks` more blocks.
    fn after(&mut self, blocks: u64) -> SubmitStep {
        self.local.head = block(self.local.head.number + blocks);
        self.next()
    }
}

const NEW: SubmitStep = SubmitStep::RecordIntent { replaced: None, same_call: false };

fn fails_with(step: SubmitStep, words: &str) {
    assert!(matches!(&step, SubmitStep::Close(Outcome::Failed { reason }) if reason.contains(words)), "{step:?}");
}

#[test]
fn the_plugin_is_asked_after_each_certificate_and_before_expiry() {
    let mut open = Aggregator::new();
    let certificates = std::mem::take(&mut open.task.certificates);
    assert_eq!(open.next(), SubmitStep::Wait(WakeUp::Tick), "there is nothing to submit");
    open.task.certificates = certificates;
    assert_eq!(open.next(), SubmitStep::Read(Query::Plugin { is_final: false }));
    open.results.plugin = Some(Decision::NotYet);
    assert_eq!(open.next(), SubmitStep::Wait(WakeUp::Tick));
    open.results = QueryResults::default();
    let first = open.task.certificates.values().next().unwrap().clone();
    open.task.certificates.insert(eigenshift_testing::ledger::key("second"), first);
    assert_eq!(open.next(), SubmitStep::Read(Query::Plugin { is_final: false }));
    open.results.plugin = Some(Decision::NotYet);
    assert_eq!(open.next(), SubmitStep::Wait(WakeUp::Tick));
    open.results = QueryResults::default();
    open.local.age = Duration::from_secs(54);
    assert_eq!(open.next(), SubmitStep::Wait(WakeUp::Tick));
    open.local.age = Duration::from_secs(55);
    assert_eq!(open.next(), SubmitStep::Read(Query::Plugin { is_final: true }));
    open.results.plugin = Some(Decision::Submit);
    assert_eq!(open.next(), NEW);
    open.results.plugin = Some(Decision::Fail("no price".to_owned()));
    open.results.is_answered = Some(false);
    fails_with(open.next(), "no price");

    (open.results, open.state) = Default::default();
    let mut is_last = |expiry, seconds| {
        (open.local.expiry, open.local.age) = (expiry, Duration::from_secs(seconds));
        open.next() == SubmitStep::Read(Query::Plugin { is_final: true })
    };
    let short = Some(Expiry::Ms(4_000));
    assert_eq!(
        [is_last(short, 1), is_last(short, 2)],
        [false, true],
        "the final attempt must not start before half of a short task's lifetime"
    );
    assert!(!is_last(None, 600));

    // The reference block is 10. So the last quarter of 16 blocks begins with 22.
    open.local.expiry = Some(Expiry::Blocks(16));
    assert_eq!(open.after(1), SubmitStep::Read(Query::Plugin { is_final: false }));
    assert_eq!(open.after(1), SubmitStep::Read(Query::Plugin { is_final: true }));
}

#[test]
fn an_externally_submitted_task_waits_for_the_transaction_report() {
    let mut open = Aggregator::new();
    open.local.submits = Some(false);
    assert_eq!(open.next(), SubmitStep::Wait(WakeUp::Long));
    let mut submitting = Aggregator::submitting();
    submitting.local.submits = Some(false);
    assert_eq!(submitting.next(), SubmitStep::Wait(WakeUp::Block));
    submitting.local.submits = None;
    assert_eq!(submitting.next(), SubmitStep::Wait(WakeUp::Retry), "the bundle is not loaded yet");
}

#[test]
fn a_task_ends_when_its_transaction_is_confirmed() {
    let mut submitting = Aggregator::submitting();
    submitting.results.receipts = None;
    assert_eq!(submitting.next(), SubmitStep::Read(Query::Receipts));
    submitting.results.receipts = Some(Receipts::Unconfirmed);
    assert_eq!(submitting.next(), SubmitStep::Wait(WakeUp::Block));
    submitting.results.receipts = Some(Receipts::Submitted { tx: TX, block: block(19) });
    assert_eq!(submitting.next(), SubmitStep::Close(Outcome::Finalized { tx: TX, block: block(19) }));
}

#[test]
fn a_restarted_task_checks_earlier_receipts_once_per_block() {
    let mut again = Aggregator::submitting();
    again.task.phase = Phase::Open;
    again.results = QueryResults::default();
    assert_eq!(again.next(), SubmitStep::Read(Query::Receipts));
    again.results.receipts = Some(Receipts::Failed(0));
    assert_eq!(again.next(), SubmitStep::Read(Query::Plugin { is_final: false }));
    again.results = QueryResults::default();
    assert_eq!(again.next(), SubmitStep::Read(Query::Plugin { is_final: false }));
    assert_eq!(again.after(1), SubmitStep::Read(Query::Receipts));
}

#[test]
fn an_own_transaction_is_rebroadcast_until_stuck_and_replaced_immediately_after_a_restart() {
    let mut submitting = Aggregator::submitting();
    assert_eq!(submitting.next(), SubmitStep::Read(Query::TxStatus));
    submitting.results.tx_status = Some(TxStatus::Own);
    let replaced = ReplacedTx { nonce: 3, replacements: 0 };
    submitting.local.pending = Some(PendingTx { replaced, is_stuck: false, is_queued: false });
    assert_eq!(submitting.next(), SubmitStep::KeepPending);
    submitting.local.pending = Some(PendingTx { replaced, is_stuck: true, is_queued: false });
    assert_eq!(submitting.next(), SubmitStep::RecordIntent { replaced: Some(replaced), same_call: true });

    submitting.local.pending = None;
    assert_eq!(submitting.next(), SubmitStep::Read(Query::Plugin { is_final: true }));
    submitting.results.plugin = Some(Decision::Submit);
    let replaced = Some(ReplacedTx { nonce: 3, replacements: 1 });
    assert_eq!(submitting.next(), SubmitStep::RecordIntent { replaced, same_call: false });
    submitting.results.plugin = Some(Decision::NotYet);
    assert_eq!(submitting.next(), SubmitStep::Wait(WakeUp::Block));
}

#[test]
fn another_operators_transaction_gets_a_grace_period() {
    let mut foreign = Aggregator::submitting();
    foreign.results.tx_status = Some(TxStatus::Foreign);
    assert_eq!((foreign.next(), foreign.after(4)), (SubmitStep::Wait(WakeUp::Block), SubmitStep::Wait(WakeUp::Block)));
    assert_eq!(foreign.after(1), SubmitStep::Read(Query::Contract));
    foreign.results.is_answered = Some(false);
    assert_eq!(foreign.next(), SubmitStep::Read(Query::Plugin { is_final: true }));
    foreign.results.plugin = Some(Decision::Submit);
    assert_eq!(foreign.next(), NEW);
}

#[test]
fn a_task_competes_with_a_pooled_transaction_only_in_its_turn_or_after_a_long_wait() {
    let mut pooled = Aggregator::submitting();
    (pooled.results.tx_status, pooled.results.is_answered) = (Some(TxStatus::Pooled), Some(false));
    pooled.results.plugin = Some(Decision::Submit);
    assert_eq!((pooled.next(), pooled.after(5)), (SubmitStep::Wait(WakeUp::Block), SubmitStep::Read(Query::Turn)));
    for (has_turn, step) in [(false, SubmitStep::Wait(WakeUp::Block)), (true, NEW)] {
        pooled.results.has_turn = Some(has_turn);
        assert_eq!(pooled.next(), step);
    }
    pooled.results.has_turn = None;
    assert_eq!((pooled.after(14), pooled.after(1)), (SubmitStep::Read(Query::Turn), NEW));
}

#[test]
fn a_confirmed_result_from_no_recorded_transaction_ends_the_task_as_answered() {
    let mut lost = Aggregator::lost();
    lost.results.is_answered = Some(true);
    assert_eq!((lost.next(), lost.after(5)), (SubmitStep::Wait(WakeUp::Block), SubmitStep::Wait(WakeUp::Block)));
    assert_eq!(lost.after(1), SubmitStep::Read(Query::BlockStatus(block(20))));
    lost.results.block_status = Some(BlockStatus::Unconfirmed);
    assert_eq!(lost.next(), SubmitStep::Wait(WakeUp::Block));
    lost.results.block_status = Some(BlockStatus::Reorged);
    assert_eq!(lost.next(), SubmitStep::Wait(WakeUp::Block));
    lost.results.block_status = None;
    assert_eq!(lost.after(5), SubmitStep::Wait(WakeUp::Block), "it waits again for the new block");
    assert_eq!(lost.after(1), SubmitStep::Read(Query::BlockStatus(block(26))));
    lost.results.block_status = Some(BlockStatus::Confirmed);
    assert_eq!(lost.next(), SubmitStep::Close(Outcome::answered_elsewhere()));
}

#[test]
fn an_open_task_whose_submission_reverts_ends_as_answered_once_the_contracts_answer_is_confirmed() {
    let mut open = Aggregator::new();
    step_after_revert(&open.task, &open.local, &mut open.state, "AlreadyAnswered(0)");
    assert_eq!(open.next(), SubmitStep::Read(Query::Contract));
    open.results.is_answered = Some(false);
    assert_eq!(open.next(), SubmitStep::Read(Query::Plugin { is_final: false }));
    open.results.is_answered = Some(true);
    assert_eq!(open.next(), SubmitStep::Read(Query::BlockStatus(block(20))));
    open.results.block_status = Some(BlockStatus::Confirmed);
    assert_eq!(open.next(), SubmitStep::Close(Outcome::answered_elsewhere()));

    open.results.block_status = Some(BlockStatus::Unconfirmed);
    assert_eq!(open.next(), SubmitStep::Wait(WakeUp::Block));
    open.local.age = Duration::from_secs(55);
    assert_eq!(open.next(), SubmitStep::Close(Outcome::answered_elsewhere()), "it would expire otherwise");
}

#[test]
fn a_task_that_the_plugin_gives_up_ends_as_answered_if_somebody_else_has_answered() {
    for (decision, seconds) in [(Decision::Fail("too late".to_owned()), 0), (Decision::NotYet, 55)] {
        let mut open = Aggregator::new();
        open.local.age = Duration::from_secs(seconds);
        open.results.plugin = Some(decision);
        assert_eq!(open.next(), SubmitStep::Read(Query::Contract));
        open.results.is_answered = Some(true);
        open.results.block_status = Some(BlockStatus::Confirmed);
        assert_eq!(open.next(), SubmitStep::Close(Outcome::answered_elsewhere()));
    }
    let mut open = Aggregator::new();
    open.results.plugin = Some(Decision::Forbidden("not listed".to_owned()));
    fails_with(open.next(), "not listed");
}

#[test]
fn a_stuck_transaction_is_not_sent_again_once_somebody_else_has_answered() {
    let mut stuck = Aggregator::submitting();
    stuck.results.tx_status = Some(TxStatus::Own);
    stuck.local.pending =
        Some(PendingTx { replaced: ReplacedTx { nonce: 3, replacements: 0 }, is_stuck: true, is_queued: false });
    step_after_revert(&stuck.task, &stuck.local, &mut stuck.state, "AlreadyAnswered(0)");
    stuck.results.is_answered = Some(true);
    assert_eq!(stuck.next(), SubmitStep::Wait(WakeUp::Block));
    assert_eq!(stuck.after(6), SubmitStep::Read(Query::BlockStatus(block(20))));
    stuck.results.block_status = Some(BlockStatus::Confirmed);
    assert_eq!(stuck.next(), SubmitStep::Close(Outcome::answered_elsewhere()));
}

#[test]
fn the_reason_of_an_answered_question_is_reserved_and_a_plugin_cannot_use_it() {
    let reason = eigenshift_ledger::queue::Closing::Answered.to_string();
    assert!(Outcome::Failed { reason: reason.clone() }.is_answered_elsewhere());
    let mut open = Aggregator::new();
    open.results.plugin = Some(Decision::Fail(reason));
    open.results.is_answered = Some(false);
    fails_with(open.next(), "the plugin refuses");
}

#[test]
fn a_result_that_reappears_after_a_reorg_restarts_the_grace_period() {
    let mut lost = Aggregator::lost();
    for is_answered in [true, false, true] {
        lost.results.is_answered = Some(is_answered);
        assert!(!matches!(lost.after(10), SubmitStep::Read(Query::BlockStatus(_))));
    }
}

#[test]
fn a_task_fails_when_its_event_is_gone_for_some_blocks() {
    let mut lost = Aggregator::lost();
    lost.task.trigger = TriggerId::Event { chain_id: 1, block_hash: B256::ZERO, tx: B256::ZERO, log_index: 0 };
    lost.results.plugin = Some(Decision::NotYet);
    assert_eq!(lost.next(), SubmitStep::Read(Query::Event));
    lost.results.event_is_gone = Some(true);
    assert_eq!((lost.next(), lost.after(5)), (SubmitStep::Wait(WakeUp::Retry), SubmitStep::Wait(WakeUp::Retry)));
    lost.results.event_is_gone = Some(false);
    assert_eq!(lost.after(1), SubmitStep::Wait(WakeUp::Retry));
    lost.results.event_is_gone = Some(true);
    assert_eq!((lost.next(), lost.after(5)), (SubmitStep::Wait(WakeUp::Retry), SubmitStep::Wait(WakeUp::Retry)));
    fails_with(lost.after(1), "dropped the event");
}

#[test]
fn failed_and_unmined_transactions_are_limited() {
    let mut lost = Aggregator::lost();
    lost.results.plugin = Some(Decision::Submit);
    lost.results.receipts = Some(Receipts::Failed(2));
    assert_eq!(lost.next(), NEW);
    lost.results.receipts = Some(Receipts::Failed(3));
    fails_with(lost.next(), "3 transactions were mined and failed");
    lost.results.receipts = Some(Receipts::Failed(0));
    let intent = lost.task.intents.last().unwrap().clone();
    lost.task.intents = vec![intent; MAX_INTENTS];
    fails_with(lost.next(), "none of 64 recorded transactions was mined");
    lost.task.assignment_epoch += 1;
    assert_eq!(lost.next(), NEW, "they are those of a former aggregator");
}

#[test]
fn a_reverting_submission_fails_only_tasks_that_cannot_expire() {
    let steps_after_revert = |mut aggregator: Aggregator| {
        let mut after = |blocks| {
            aggregator.local.head = block(aggregator.local.head.number + blocks);
            step_after_revert(&aggregator.task, &aggregator.local, &mut aggregator.state, "too late")
        };
        [after(0), after(5), after(1)]
    };
    let wait = || SubmitStep::Wait(WakeUp::Block);
    let mut open = Aggregator::new();
    let mut submitting = Aggregator::submitting();
    submitting.local.pending =
        Some(PendingTx { replaced: ReplacedTx { nonce: 3, replacements: 0 }, is_stuck: false, is_queued: false });
    open.local.pending = submitting.local.pending;
    assert_eq!(steps_after_revert(open), [wait(), wait(), wait()]);
    assert_eq!(steps_after_revert(Aggregator::submitting()).first(), Some(&wait()), "it has no transaction to send");
    let [first, second, third] = steps_after_revert(submitting);
    assert_eq!((first, second), (SubmitStep::KeepPending, SubmitStep::KeepPending), "its nonce must not become a gap");
    fails_with(third, "the contract refuses the result: too late");
}

#[test]
fn a_certified_answer_is_offered_for_a_batch_until_it_has_missed_one() {
    let mut open = Aggregator::new().batching();
    let certificates = std::mem::take(&mut open.task.certificates);
    assert_eq!(open.next(), SubmitStep::Wait(WakeUp::Tick), "there is nothing to offer");
    open.task.certificates = certificates;
    assert_eq!(open.next(), SubmitStep::Offer);
    assert_eq!(open.offered(Batched::NotYet), SubmitStep::Wait(WakeUp::Tick));
    assert_eq!(open.next(), SubmitStep::Wait(WakeUp::Tick), "the plugin waits for another certificate");
    let first = open.task.certificates.values().next().unwrap().clone();
    open.task.certificates.insert(eigenshift_testing::ledger::key("second"), first);
    assert_eq!(open.next(), SubmitStep::Offer);
    assert_eq!(open.offered(Batched::Alone), SubmitStep::Wait(WakeUp::Now));
    assert_eq!(open.next(), SubmitStep::Read(Query::Plugin { is_final: false }));
    open.results.plugin = Some(Decision::Submit);
    assert_eq!(open.next(), NEW);
}

#[test]
fn an_answer_that_has_had_a_transaction_goes_alone() {
    let mut lost = Aggregator::lost().batching();
    assert_eq!(lost.next(), SubmitStep::Read(Query::Plugin { is_final: true }));
    // A reorg has restarted the task.
    lost.task.phase = Phase::Open;
    assert_eq!(lost.next(), SubmitStep::Read(Query::Plugin { is_final: false }));
}

#[test]
fn an_answer_whose_task_is_about_to_expire_goes_alone() {
    let mut open = Aggregator::new().batching();
    open.local.age = Duration::from_secs(54);
    assert_eq!(open.next(), SubmitStep::Offer);
    open.offered(Batched::NotYet);
    open.local.age = Duration::from_secs(55);
    assert_eq!(open.next(), SubmitStep::Read(Query::Plugin { is_final: true }));
}

#[test]
fn only_the_lowest_task_rebroadcasts_or_replaces_a_shared_transaction() {
    let replaced = ReplacedTx { nonce: 3, replacements: 0 };
    for (pending, step_of_lowest) in [
        (Some(PendingTx { replaced, is_stuck: false, is_queued: false }), SubmitStep::KeepPending),
        (
            Some(PendingTx { replaced, is_stuck: true, is_queued: false }),
            SubmitStep::RecordIntent { replaced: Some(replaced), same_call: true },
        ),
        // The node has restarted.
        (None, SubmitStep::Read(Query::Plugin { is_final: true })),
    ] {
        let mut submitting = Aggregator::submitting().batching();
        submitting.results.tx_status = Some(TxStatus::Own);
        submitting.local.pending = pending;
        assert_eq!(submitting.next(), step_of_lowest);
        submitting.local.shares_nonce_with_lower_task = true;
        assert_eq!(submitting.next(), SubmitStep::Wait(WakeUp::Block));
    }
}

#[test]
fn every_task_of_a_batch_acts_for_itself_once_the_nonce_is_used() {
    let mut lost = Aggregator::lost().batching();
    lost.local.shares_nonce_with_lower_task = true;
    lost.results.plugin = Some(Decision::Submit);
    assert_eq!(lost.next(), NEW);
    lost.results.receipts = Some(Receipts::Submitted { tx: TX, block: block(19) });
    assert_eq!(lost.next(), SubmitStep::Close(Outcome::Finalized { tx: TX, block: block(19) }));
}

#[test]
fn a_replacement_that_reverts_fails_its_task_only_once_it_is_next_in_line() {
    let Aggregator { task, mut local, mut state, .. } = Aggregator::submitting();
    state.reverted_since = Some(0);
    let mut step = |is_queued| {
        local.pending =
            Some(PendingTx { replaced: ReplacedTx { nonce: 3, replacements: 0 }, is_stuck: true, is_queued });
        step_after_revert(&task, &local, &mut state, "out of order")
    };
    assert_eq!(step(true), SubmitStep::KeepPending);
    fails_with(step(false), "out of order");
}

#[test]
fn no_new_transaction_is_sent_past_the_deadline_in_its_last_block_or_beyond_the_budget() {
    let mut open = Aggregator::new();
    open.results.plugin = Some(Decision::Submit);
    open.local.time_left = Some(MAX_BLOCK_TIME);
    assert_eq!(open.next(), NEW);
    let left = Duration::from_secs(5);
    open.local.time_left = Some(left);
    assert_eq!(open.next(), SubmitStep::Read(Query::LastBlock(left)));
    open.results.is_last_block = Some(true);
    assert_eq!(open.next(), SubmitStep::Wait(WakeUp::Block));
    open.results.is_last_block = Some(false);
    assert_eq!(open.next(), NEW);
    open.local.is_budget_spent = true;
    assert_eq!(open.next(), SubmitStep::GiveUp);
    open.local.is_past_deadline = true;
    fails_with(open.next(), "deadline");

    let mut batching = Aggregator::new().batching();
    batching.local.time_left = Some(left);
    assert_eq!(batching.next(), SubmitStep::Offer);
    batching.local.is_past_deadline = true;
    fails_with(batching.next(), "deadline");
}

#[test]
fn a_stuck_transaction_is_replaced_whatever_deadline_and_budget_say() {
    let mut stuck = Aggregator::submitting();
    let replaced = ReplacedTx { nonce: 3, replacements: 0 };
    stuck.results.tx_status = Some(TxStatus::Own);
    stuck.local.pending = Some(PendingTx { replaced, is_stuck: true, is_queued: false });
    stuck.local.is_past_deadline = true;
    stuck.local.is_budget_spent = true;
    assert_eq!(stuck.next(), SubmitStep::RecordIntent { replaced: Some(replaced), same_call: true });
}

#[test]
fn an_uncommitted_certificate_counts_unless_the_answer_may_join_a_batch() {
    for (batch_size, is_lone, expected) in [(0, false, 1), (16, false, 0), (16, true, 1)] {
        let Aggregator { mut task, mut state, .. } = Aggregator::new();
        task.batch_size = batch_size;
        let uncommitted = std::mem::take(&mut task.certificates).into_values().collect();
        assert_eq!(own_view(task, uncommitted, |_| is_lone, |_| false, &mut state).certificates.len(), expected);
    }
}

#[test]
fn an_aggregator_that_gets_its_task_back_tracks_its_own_transaction() {
    let Aggregator { mut task, mut state, .. } = Aggregator::submitting();
    let foreign = task.intents.first().map(|own| Intent { tx: B256::ZERO, ..own.clone() });
    task.intents.extend(foreign);
    let seen = own_view(task, Vec::new(), |_| false, |tx| tx == TX, &mut state);
    assert_eq!(seen.intents.last().map(|intent| intent.tx), Some(TX));
}
