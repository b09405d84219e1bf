//! Recognizes the tasks that applications have requested.

use eigenshift_env::cache::Cache;
use eigenshift_ledger::{State, TriggerId};
use eigenshift_types::B256;

/// Number of transactions that create tasks on chain which a member remembers after their plans have closed.
const MAX_REMEMBERED_TRANSACTIONS: usize = 1024;

/// The idempotency key of a trigger, if the trigger is an application's request.
pub(crate) fn key_of(trigger: &TriggerId) -> Option<&str> {
    trigger.application_key()
}

/// The latest transactions that were sent to create an application's task on chain. The ledger keeps them only once
/// the plan has closed. Never read the ledger while holding this lock.
#[derive(Default)]
pub(crate) struct ApplicationTasks(Cache<B256, String, MAX_REMEMBERED_TRANSACTIONS>);

impl ApplicationTasks {
    /// Remembers a transaction of the request `key`. Returns whether it is new.
    pub fn note_transaction(&self, tx: B256, key: &str) -> bool {
        let mut known = self.0.lock();
        !known.contains(&tx) && known.put(tx, key.to_owned()).is_none()
    }

    pub fn has_transaction(&self, tx: &B256) -> bool {
        self.0.contains(tx)
    }

    /// The transactions of a request, oldest first.
    pub fn transactions(&self, state: &State, key: &str) -> Vec<B256> {
        if let Some((_, txs)) = state.queue.durable.request_transactions.iter().rfind(|(known, _)| known == key)
            && !state.plans.keys().any(|id| key_of(id) == Some(key))
        {
            return txs.clone();
        }
        self.0.lock().iter().rev().filter(|(_, own)| *own == key).map(|(tx, _)| *tx).collect()
    }

    /// Whether an application caused this trigger, directly or through a transaction.
    pub fn contains(&self, trigger: &TriggerId) -> bool {
        match trigger {
            TriggerId::Request { .. } => key_of(trigger).is_some(),
            TriggerId::Event { tx, .. } => self.0.contains(tx),
            TriggerId::Timer { .. } => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn after_a_restart_the_ledger_supplies_the_transactions() {
        let mut state = State::default();
        state.queue.durable.request_transactions.push_back(("application/a".to_owned(), vec![B256::ZERO]));
        assert_eq!(ApplicationTasks::default().transactions(&state, "application/a"), [B256::ZERO]);
    }

    #[test]
    fn a_task_is_an_applications_by_its_key_or_by_its_transaction() {
        let [own, other] = [1, 2].map(B256::repeat_byte);
        let event = |tx| TriggerId::Event { chain_id: 1, block_hash: B256::ZERO, tx, log_index: 0 };
        let request = |key: &str| TriggerId::Request { key: key.to_owned() };
        let tasks = ApplicationTasks::default();
        assert!(tasks.note_transaction(own, "application/a"));
        assert!(!tasks.note_transaction(own, "application/a"));
        assert_eq!(tasks.transactions(&State::default(), "application/a"), [own]);
        assert!(tasks.transactions(&State::default(), "application/b").is_empty());
        let triggers = [request("application/b"), request("b"), event(own), event(other)];
        assert_eq!(triggers.map(|trigger| tasks.contains(&trigger)), [true, false, true, false]);
    }
}
