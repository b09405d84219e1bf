//! Bounds what this operator pays for an answer that passes estimation, but has no effect on chain. The count spans all
//! attempts and assignments of a question, and starts over under another bundle. Times are monotonic.

use std::time::Duration;

use eigenshift_env::Backoff;
use eigenshift_env::cache::Cache;
use eigenshift_ledger::{Task, TriggerId};
use eigenshift_types::B256;

/// From this many wasted transactions on, each further one waits for a backoff.
const MAX_WASTED: usize = 3;
/// The first delay lasts until a majority of the voters has tried too. They then end the attempt, which frees its capacity.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(600), Duration::from_secs(7200));
const MAX_QUESTIONS: usize = 16_384;

#[derive(Clone, Copy)]
struct Wasted {
    count: usize,
    nonce: u64,
    at: Duration,
}

#[derive(Default)]
pub(crate) struct TransactionBudgets(Cache<(TriggerId, B256), Wasted, MAX_QUESTIONS>);

fn key(task: &Task) -> (TriggerId, B256) {
    (task.trigger.clone(), task.spec.bundle_digest)
}

impl TransactionBudgets {
    /// Counts an own transaction that was mined without effect, once for each nonce.
    pub fn note_wasted(&self, task: &Task, nonce: u64, now: Duration) {
        let known = self.0.get(&key(task));
        if known.is_none_or(|known| known.nonce < nonce) {
            self.0.put(key(task), Wasted { count: known.map_or(1, |known| known.count + 1), nonce, at: now });
        }
    }

    /// Whether this operator sends no new transaction for the task's question now.
    pub(crate) fn is_spent(&self, task: &Task, now: Duration) -> bool {
        self.0.get(&key(task)).is_some_and(|Wasted { count, at, .. }| {
            let excess = count.checked_sub(MAX_WASTED).map(|excess| u32::try_from(excess).unwrap_or(u32::MAX));
            excess.is_some_and(|excess| now < at + BACKOFF.delay(excess))
        })
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_testing::ledger::Sim;

    use super::*;

    #[test]
    fn an_answer_that_always_reverts_costs_an_operator_17_transactions_a_day_until_a_fix() {
        let mut sim = Sim::with(|_| {});
        sim.log_as(0, &sim.create(0, true));
        let mut task = sim.state().tasks[&0].clone();
        let budgets = TransactionBudgets::default();
        let mut sent = 0;
        for now in (0..86_400).step_by(12).map(Duration::from_secs) {
            task.assignment_epoch += 1;
            sent += u64::from(!budgets.is_spent(&task, now));
            budgets.note_wasted(&task, sent, now);
        }
        assert_eq!(sent, 17);
        task.spec.bundle_digest = B256::repeat_byte(0xf1);
        assert!(!budgets.is_spent(&task, Duration::from_secs(86_400)));
    }
}
