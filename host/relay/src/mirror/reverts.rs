//! Limits what a transaction costs that passes its simulation, and reverts whenever it is mined.

use std::time::Duration;

use eigenshift_chain::Error;
use eigenshift_env::Backoff;
use eigenshift_types::B256;

const REVERT_BACKOFF: Backoff = Backoff::new(Duration::from_secs(10), Duration::from_secs(3600));

/// Consecutive reverts. They hold up only transactions that start with the same answer, so a lost race or a skip ends the backoff.
#[derive(Default)]
pub(super) struct Reverts {
    /// `None` for a transaction without answers.
    first_index: Option<u32>,
    count: u32,
    last: B256,
    /// Monotonic time.
    retry_at: Duration,
}

impl Reverts {
    pub(super) fn add(&mut self, first_index: Option<u32>, tx: B256, now: Duration) {
        let earlier = if first_index == self.first_index { self.count } else { 0 };
        let retry_at = now + REVERT_BACKOFF.delay(earlier);
        *self = Self { first_index, count: earlier.saturating_add(1), last: tx, retry_at };
    }

    /// Fails with the last revert during its backoff.
    pub(super) fn check(&self, first_index: Option<u32>, now: Duration) -> Result<(), Error> {
        if first_index == self.first_index && now < self.retry_at {
            return Err(Error::TransactionFailed(self.last));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_that_always_reverts_is_paid_for_about_once_an_hour_and_holds_up_no_other() {
        let mut reverts = Reverts::default();
        let mut paid = 0;
        for now in (0..86_400).map(Duration::from_secs) {
            if reverts.check(Some(5), now).is_ok() {
                reverts.add(Some(5), B256::ZERO, now);
                paid += 1;
            }
            assert!(reverts.check(Some(6), now).is_ok());
        }
        assert!((24..40).contains(&paid), "{paid}");
    }
}
