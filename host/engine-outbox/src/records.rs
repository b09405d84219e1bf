//! The transactions that this process has signed. The ledger has only their hashes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use eigenshift_chain::SignedTransaction;
use eigenshift_ledger::command::Intent;
use eigenshift_ledger::{Phase, State, Task};
use eigenshift_types::{Address, B256, CollectTree, NodeId};

use super::AllowedCall;

/// Maximum number of earlier replacements that this node assumes for a transaction whose fee it does not know. The limit bounds the fee,
/// because other members can record dozens of intents.
const MAX_ASSUMED_REPLACEMENTS: u32 = 8;

pub(crate) struct TxRecord {
    pub call: AllowedCall,
    pub signed: SignedTransaction,
    /// Number of earlier transactions with this nonce. Each pays more than the previous one.
    pub replacements: u32,
    /// Set if the proposal of its intent failed. The intent may still be committed.
    pub is_unsent: AtomicBool,
}

/// An unmined transaction that this process signed.
#[derive(Clone, Copy)]
pub struct PendingTx {
    /// This transaction's nonce and replacement count, from which the fee of a replacement is derived.
    pub replaced: ReplacedTx,
    /// Whether it should be replaced with higher fees.
    pub is_stuck: bool,
    /// Whether a lower nonce is unmined. A replacement may then revert in simulation only because it runs out of order.
    pub is_queued: bool,
}

/// The transaction that a new one replaces. The new one has the same nonce and a higher fee.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplacedTx {
    pub nonce: u64,
    /// Number of transactions with this nonce that preceded the one being replaced.
    pub replacements: u32,
}

impl ReplacedTx {
    /// A transaction from before a restart, whose fee may be unknown. `recorded` is the number of its task's intents, each of which may have
    /// used this nonce.
    pub fn unknown(nonce: u64, recorded: usize) -> Self {
        Self { nonce, replacements: u32::try_from(recorded).unwrap_or(u32::MAX).min(MAX_ASSUMED_REPLACEMENTS) }
    }

    /// Number of fee bumps for the new transaction.
    pub(crate) const fn bump(self) -> u32 {
        self.replacements.saturating_add(1)
    }
}

#[derive(Default)]
pub(crate) struct Records {
    /// Keyed by transaction hash. Holds the transactions whose intent is being recorded, the transactions of unsettled tasks, and the
    /// latest task-creating transaction for each trigger.
    tracked: BTreeMap<B256, Arc<TxRecord>>,
}

impl Records {
    /// Adds a transaction, and evicts every record that no caller holds and that the ledger does not reference.
    ///
    /// The caller builds the intent from this record, so the record always exists before the intent reaches the ledger. Otherwise a
    /// worker could find an intent without a record, and would send a needless replacement.
    pub fn add(&mut self, state: &State, record: &Arc<TxRecord>) {
        let intent_txs = state.unsettled_tasks().flat_map(|task| &task.intents).map(|intent| intent.tx);
        let tracked: BTreeSet<B256> = intent_txs.chain(state.plans.values().map(|plan| plan.latest.tx)).collect_tree();
        self.tracked.retain(|tx, known| Arc::strong_count(known) > 1 || tracked.contains(tx));
        self.tracked.insert(record.signed.hash, Arc::clone(record));
    }

    pub fn get(&self, tx: B256) -> Option<Arc<TxRecord>> {
        self.tracked.get(&tx).cloned()
    }
}

/// The intents of a task, without those that its aggregator has given up for a new nonce. A worker replaces only the latest transaction,
/// so a nonce that it has left behind would block the account unless the outbox cancels it.
fn followed_intents(task: &Task) -> impl DoubleEndedIterator<Item = &Intent> {
    let latest = task.intents.last().filter(|intent| intent.assignment_epoch == task.assignment_epoch);
    task.intents.iter().filter(move |intent| latest.is_none_or(|latest| latest.nonce == intent.nonce))
}

/// The transactions for which somebody waits. A task's new aggregator waits for the latest one, until it sends its own.
///
/// That does not count while the account `is_blocked`: if it became free just as that wait ends, both nodes would pay.
pub(crate) fn wanted_transactions(state: &State, node: NodeId, is_blocked: bool) -> BTreeSet<B256> {
    let tasks = state.unsettled_tasks().filter(|task| task.phase != Phase::Open);
    let count = |aggregator: NodeId| if aggregator == node { usize::MAX } else { usize::from(!is_blocked) };
    let intents = tasks.flat_map(|task| followed_intents(task).rev().take(count(task.aggregator)));
    intents.map(|intent| intent.tx).collect_tree()
}

/// The transactions that create tasks. Only the leader waits for them. A former leader cancels its own, because it can no longer reprice
/// it, and its successor sends none while that one is in the pool.
pub(crate) fn planned_transactions(state: &State) -> impl Iterator<Item = B256> {
    state.plans.values().map(|plan| plan.latest.tx)
}

/// The nonces in the intents that a node recorded for its account, for the tasks that it aggregates. That node may have sent these
/// transactions before a restart. Other intents are ignored, because any aggregator or leader can record this account as the sender.
pub(crate) fn intent_nonces(state: &State, node: NodeId, account: Address) -> BTreeSet<u64> {
    let tasks = state.live_tasks().filter(|task| task.aggregator == node && task.phase != Phase::Open);
    let own =
        tasks.flat_map(|task| followed_intents(task).filter(|intent| intent.assignment_epoch == task.assignment_epoch));
    own.filter(|intent| intent.sender == account).map(|intent| intent.nonce).collect_tree()
}

#[cfg(test)]
mod tests {
    use eigenshift_chain::TransactionRequest;
    use eigenshift_ledger::Command;
    use eigenshift_ledger::settings::Mode;
    use eigenshift_types::Bytes;

    use super::*;
    use eigenshift_testing::ledger::Sim;

    fn record(hash: B256, nonce: u64) -> TxRecord {
        let signed = SignedTransaction { hash, ..crate::fixtures::signed(nonce, 0) };
        let call =
            AllowedCall { request: TransactionRequest::call(signed.from, Bytes::new()), is_batch: false, min_gas: 0 };
        TxRecord { call, signed, replacements: 0, is_unsent: false.into() }
    }

    #[test]
    fn a_transaction_is_kept_while_its_intent_is_being_recorded_or_the_ledger_tracks_it() {
        let mut sim = Sim::with(|_| {});
        let mut records = Records::default();
        sim.log_as(0, &sim.create(0, true));
        sim.log_as(0, &sim.certify(0, "k", &[0, 1, 2], 1));
        let mut add = |sim: &Sim, tx: u8| {
            let new = Arc::new(record(B256::repeat_byte(tx), 3));
            records.add(sim.state(), &new);
            (new, records.tracked.keys().map(|tx| tx[0]).collect::<Vec<_>>())
        };
        let (first, _) = add(&sim, 1);
        assert_eq!(add(&sim, 2).1, [1, 2], "the first one has no committed intent yet");
        sim.log_as(0, &sim.intent(0, 3, 1));
        drop(first);
        assert_eq!(add(&sim, 3).1, [1, 3], "the second one was refused");
        sim.log_as(0, &sim.intent(0, 3, 3));
        assert_eq!(add(&sim, 4).1, [1, 3, 4], "an earlier one of the task may still be mined");
        let sender = sim.state().tasks[&0].intents[0].sender;
        let [first, second] = [0, 1].map(|operator| sim.operators[operator].node);
        assert_eq!([sender, Address::repeat_byte(99)].map(|own| intent_nonces(sim.state(), first, own).len()), [1, 0]);
        sim.log_as(0, &Command::Assign { task: 0, aggregator: second, assignment_epoch: 1, idle: true });
        assert!(
            intent_nonces(sim.state(), second, sender).is_empty(),
            "another member recorded this account as the sender"
        );
        assert_eq!(wanted_transactions(sim.state(), first, false), [B256::repeat_byte(3)].into());
    }

    #[test]
    fn a_blocked_account_gives_up_a_transaction_as_soon_as_its_task_is_reassigned() {
        let mut sim = Sim::with(|_| {});
        let [first, second] = [0, 1].map(|operator| sim.operators[operator].node);
        sim.log_as(0, &sim.create(0, true));
        sim.log_as(0, &sim.certify(0, "k", &[0, 1, 2], 1));
        sim.log_as(0, &sim.intent(0, 3, 1));
        assert_eq!(wanted_transactions(sim.state(), first, true), [B256::repeat_byte(1)].into());
        let assign = Command::Assign { task: 0, aggregator: second, assignment_epoch: 1, idle: true };
        sim.log_as(0, &assign);
        assert!(wanted_transactions(sim.state(), first, true).is_empty());
    }

    #[test]
    fn a_nonce_is_given_up_when_its_last_task_has_moved_to_another_one() {
        let mut sim = Sim::with(|settings| {
            settings.rotation.mode = Mode::Assignment;
            settings.max_open_tasks = 2;
        });
        let node = sim.operators[0].node;
        for task in 0..2 {
            sim.log_as(0, &sim.create(task, true));
            sim.log_as(0, &Command::Assign { task, aggregator: node, assignment_epoch: 1, idle: true });
            sim.log_as(0, &sim.certify(task, "k", &[0, 1, 2], 1));
            sim.log_as(0, &sim.intent(task, 1, 1));
        }
        let sender = sim.state().tasks[&0].intents[0].sender;
        let followed = |sim: &Sim| {
            let wanted = wanted_transactions(sim.state(), node, false).iter().map(|tx| tx[0]).collect::<Vec<_>>();
            (wanted, Vec::from_iter(intent_nonces(sim.state(), node, sender)))
        };
        sim.log_as(0, &sim.intent(0, 2, 2));
        assert_eq!(followed(&sim), (vec![1, 2], vec![1, 2]), "the second task still follows the batch");
        sim.log_as(0, &sim.intent(1, 3, 3));
        assert_eq!(followed(&sim), (vec![2, 3], vec![2, 3]));
        sim.log_as(0, &sim.intent(1, 3, 4));
        assert_eq!(followed(&sim), (vec![2, 3, 4], vec![2, 3]), "a replaced transaction may still be mined");
    }

    #[test]
    fn fee_bumps_are_capped_for_unknown_transactions() {
        assert_eq!(ReplacedTx { nonce: 3, replacements: 20 }.bump(), 21);
        assert_eq!([1, 8, 63].map(|recorded| ReplacedTx::unknown(3, recorded).bump()), [2, 9, 9]);
    }
}
