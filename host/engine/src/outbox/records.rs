//! The transactions that this process has signed. The ledger has only their hashes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use eigenshift_chain::SignedTransaction;
use eigenshift_ledger::State;
use eigenshift_types::{Address, B256, NodeId};

use super::{AllowedCall, Nonces};

/// Transactions that a node keeps to send them again. A reorganisation rarely drops more than a few blocks.
const KEPT: usize = 256;

/// Most replacements that this node assumes for a transaction that it does not know. Other members can announce dozens.
const BELIEVED: u32 = 8;

pub(super) struct Announced {
    pub call: AllowedCall,
    pub signed: SignedTransaction,
    /// How many transactions with this nonce came before this one. Each pays more than the one before.
    pub replacements: u32,
    /// Monotonic time of the signature.
    pub signed_at: Duration,
}

/// An announced transaction of this process.
#[derive(Clone, Copy)]
pub(crate) struct Known {
    /// What a new transaction in its place says.
    pub replaced: Replaced,
    /// Whether it has waited so long that one with a higher fee should replace it.
    pub is_stuck: bool,
}

/// The transaction that a new one replaces. The new one has the same nonce and a higher fee.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Replaced {
    pub nonce: u64,
    /// How many transactions with this nonce came before the replaced one.
    pub replacements: u32,
}

impl Replaced {
    /// A transaction of an earlier process, whose fee is not known. All `announced` ones of its task may have had this nonce.
    pub fn unknown(nonce: u64, announced: usize) -> Self {
        Self { nonce, replacements: u32::try_from(announced).unwrap_or(u32::MAX).min(BELIEVED) }
    }

    /// How often the fee of the new transaction is raised.
    pub const fn bump(self) -> u32 {
        self.replacements.saturating_add(1)
    }
}

impl Announced {
    pub fn known(&self, nonces: &Nonces, now: Duration, stuck_after: Duration) -> Known {
        // One that waits for an earlier one of the account is not stuck.
        let waits_since = nonces.next_since(self.signed.nonce).map(|since| since.max(self.signed_at));
        Known {
            replaced: Replaced { nonce: self.signed.nonce, replacements: self.replacements },
            is_stuck: waits_since.is_some_and(|since| now.saturating_sub(since) >= stuck_after),
        }
    }
}

#[derive(Default)]
pub(super) struct Records {
    /// By hash: those that are being announced, those of unsettled tasks, and the newest one of each plan.
    followed: BTreeMap<B256, Arc<Announced>>,
    /// The last [`KEPT`] that were sent, also those of tasks that have ended.
    sent: VecDeque<SignedTransaction>,
}

impl Records {
    /// Adds a transaction, which stays while the caller holds the result or the ledger follows it. Forgets all others.
    ///
    /// The announcement is made from the result. So no worker finds a transaction in the ledger that is not here yet, and replaces it.
    pub fn add(&mut self, state: &State, announced: Announced) -> Arc<Announced> {
        let announced = Arc::new(announced);
        let answers = state.unsettled_tasks().flat_map(|task| &task.intents).map(|intent| intent.tx);
        let followed: BTreeSet<B256> = answers.chain(state.plans.values().map(|plan| plan.latest.tx)).collect();
        self.followed.retain(|tx, known| Arc::strong_count(known) > 1 || followed.contains(tx));
        self.followed.insert(announced.signed.hash, Arc::clone(&announced));
        announced
    }

    pub fn get(&self, tx: B256) -> Option<Arc<Announced>> {
        self.followed.get(&tx).cloned()
    }

    pub fn note_sent(&mut self, signed: &SignedTransaction) {
        if self.sent.iter().all(|known| known.hash != signed.hash) {
            self.sent.push_back(signed.clone());
        }
        if self.sent.len() > KEPT {
            self.sent.pop_front();
        }
    }

    /// The sent transactions that no block holds, if the account has `mined` transactions. The oldest comes first.
    pub fn unmined(&self, mined: u64) -> Vec<SignedTransaction> {
        self.sent.iter().filter(|signed| signed.nonce >= mined).cloned().collect()
    }
}

/// Nonces of the transactions that a node has announced from its account, for the tasks that it aggregates. An earlier process may have
/// sent them. Other announcements do not count: any aggregator or leader can name this account.
pub(super) fn announced_nonces(state: &State, node: NodeId, account: Address) -> Vec<u64> {
    let tasks = state.live_tasks().filter(|task| task.aggregator == node);
    let own =
        tasks.flat_map(|task| task.intents.iter().filter(|intent| intent.assignment_epoch == task.assignment_epoch));
    own.filter(|intent| intent.sender == account).map(|intent| intent.nonce).collect()
}

#[cfg(test)]
mod tests {
    use eigenshift_chain::TransactionRequest;
    use eigenshift_types::{Bytes, U256};

    use super::*;
    use eigenshift_testing::ledger::Sim;

    /// A transaction that was signed at second 10.
    fn announced(hash: B256, nonce: u64) -> Announced {
        let from = Address::ZERO;
        let raw = Bytes::new();
        let zero = U256::ZERO;
        let signed =
            SignedTransaction { hash, raw, nonce, from, calldata_hash: B256::ZERO, value: zero, max_fee: zero };
        let call = AllowedCall(TransactionRequest::call(from, Bytes::new()));
        Announced { call, signed, replacements: 0, signed_at: Duration::from_secs(10) }
    }

    #[test]
    fn a_transaction_is_known_while_it_is_being_announced_or_the_ledger_follows_it() {
        let mut sim = Sim::with(|_| {});
        let mut records = Records::default();
        sim.log_as(0, &sim.create(0, true));
        sim.log_as(0, &sim.certify(0, "k", &[0, 1, 2], 1));
        let mut add = |sim: &Sim, tx: u8| {
            let new = records.add(sim.state(), announced(B256::repeat_byte(tx), 3));
            (new, records.followed.keys().map(|tx| tx[0]).collect::<Vec<_>>())
        };
        let (first, _) = add(&sim, 1);
        assert_eq!(add(&sim, 2).1, [1, 2], "the first one is not logged yet");
        sim.log_as(0, &sim.intent(0, 3, 1));
        drop(first);
        assert_eq!(add(&sim, 3).1, [1, 3], "the second one was refused");
        sim.log_as(0, &sim.intent(0, 3, 3));
        assert_eq!(add(&sim, 4).1, [1, 3, 4], "an earlier one of the task may still be mined");
        let sender = sim.state().tasks[&0].intents[0].sender;
        let [first, second] = [0, 1].map(|operator| sim.operators[operator].node);
        assert_eq!(
            [sender, Address::repeat_byte(99)].map(|own| announced_nonces(sim.state(), first, own).len()),
            [2, 0]
        );
        sim.log_as(
            0,
            &eigenshift_ledger::Command::Assign { task: 0, aggregator: second, assignment_epoch: 1, idle: true },
        );
        assert!(announced_nonces(sim.state(), second, sender).is_empty(), "another member has named its account");
    }

    #[test]
    fn a_transaction_is_stuck_a_minute_after_it_became_its_accounts_next_one() {
        let nonces = Nonces::default();
        let at = Duration::from_secs;
        let is_stuck = |now| announced(B256::ZERO, 3).known(&nonces, at(now), at(60)).is_stuck;
        nonces.see_mined(3, at(0));
        assert_eq!([69, 70].map(is_stuck), [false, true]);
        nonces.see_mined(2, at(80));
        assert!(!is_stuck(1000), "it waits for an earlier one");
        nonces.see_mined(3, at(1000));
        assert_eq!([1059, 1060].map(is_stuck), [false, true]);
    }

    #[test]
    fn the_last_256_transactions_can_be_sent_again_each_once() {
        let mut records = Records::default();
        for nonce in (0..300).chain([299, 298]) {
            records.note_sent(&announced(eigenshift_testing::ledger::block(nonce).hash, nonce).signed);
        }
        let nonces = |mined| records.unmined(mined).iter().map(|signed| signed.nonce).collect::<Vec<_>>();
        assert_eq!((nonces(0), nonces(298)), ((44..300).collect(), vec![298, 299]));
    }

    #[test]
    fn each_replacement_pays_more_and_no_member_can_make_it_pay_much_more() {
        assert_eq!(Replaced { nonce: 3, replacements: 20 }.bump(), 21);
        assert_eq!([1, 8, 63].map(|announced| Replaced::unknown(3, announced).bump()), [2, 9, 9]);
    }
}
