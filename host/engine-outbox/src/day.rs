//! What an AVS's settled transactions have cost today, and when today ends.

use std::collections::BTreeMap;
use std::time::Duration;

use eigenshift_chain::refunds::{LossReason, Outcome};
use eigenshift_types::{Amount, U256};
use serde::{Deserialize, Serialize};

const DAY_MS: u64 = 24 * 60 * 60 * 1000;
/// By how much the wall clock may gain on the monotonic one in a day.
const MAX_DRIFT: Duration = Duration::from_secs(600);

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Day {
    /// Days since 1970 (UTC).
    number: u64,
    /// Fees and values, less the refunds that have arrived.
    pub paid: Amount,
    /// The `number` and `paid` that a restart has ended. The clock may have been wrong, and return to that day.
    #[serde(default)]
    interrupted: Option<(u64, Amount)>,
    #[serde(default)]
    margin: Margin,
    /// The next midnight by the monotonic clock, once this process has seen the day.
    #[serde(skip)]
    ends_at: Option<Duration>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Margin {
    receipts: u64,
    fees: Amount,
    refunds: Amount,
    losses: BTreeMap<LossReason, Amount>,
}

pub(crate) const fn add(sum: &mut Amount, wei: U256) {
    sum.0 = sum.0.saturating_add(wei);
}

impl Day {
    /// Starts a new day only if both clocks agree. After a jump of the wall clock, the spending carries over.
    pub fn advance(&mut self, unix_ms: u64, now: Duration) {
        let number = unix_ms / DAY_MS;
        if number > self.number && self.ends_at.is_none_or(|end| now + MAX_DRIFT >= end) {
            let interrupted = self.ends_at.is_none().then_some((self.number, self.paid));
            *self = Self { interrupted, ..Self::default() };
        } else if let Some((_, paid)) = self.interrupted.take_if(|(day, _)| *day == number) {
            add(&mut self.paid, paid.0);
        }
        self.number = number;
        self.ends_at.get_or_insert(now + Duration::from_millis(DAY_MS - unix_ms % DAY_MS));
    }

    pub(crate) fn add_receipt(&mut self, outcome: &Outcome, value: U256) {
        add(&mut self.paid, outcome.fee.saturating_sub(outcome.received).saturating_add(value));
        self.margin.receipts = self.margin.receipts.saturating_add(1);
        add(&mut self.margin.fees, outcome.fee);
        add(&mut self.margin.refunds, outcome.reported);
        if let Some((reason, wei)) = outcome.loss {
            add(self.margin.losses.entry(reason).or_default(), wei);
        }
    }

    /// Says what a transaction has cost, what has come back, and why the two differ. `None` before the first receipt.
    pub(crate) fn describe_margin(&self) -> Option<String> {
        let Margin { receipts, fees, refunds, losses } = &self.margin;
        let mean = |sum: &Amount| Some(Amount(sum.0.checked_div(U256::from(*receipts))?).rounded());
        let mut parts =
            vec![format!("on average, a transaction cost {}, and {} was refunded", mean(fees)?, mean(refunds)?)];
        parts.extend(losses.iter().map(|(reason, sum)| format!("lost {} in all, because {reason}", sum.rounded())));
        Some(parts.join("; "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Pays 1 wei at each step. A step has the hours of the wall clock and of the process, whose hour 0 is a restart.
    fn paid_after(steps: &[(u64, u64)]) -> u64 {
        let mut day = Day::default();
        for &(wall, uptime) in steps {
            if uptime == 0 {
                day = serde_json::from_str(&serde_json::to_string(&day).unwrap()).unwrap();
            }
            day.advance(wall * 3_600_000, Duration::from_secs(uptime * 3600));
            add(&mut day.paid, U256::ONE);
        }
        day.paid.0.to()
    }

    #[test]
    fn only_midnight_resets_the_spending() {
        assert_eq!(paid_after(&[(252, 0), (263, 11), (264, 12)]), 1);
        assert_eq!(paid_after(&[(252, 0), (264, 0)]), 1);
        for wrong in [30, 230, 270, 9000] {
            assert_eq!(paid_after(&[(252, 0), (wrong, 1), (254, 2)]), 3, "{wrong}");
            assert_eq!(paid_after(&[(252, 0), (wrong, 0), (254, 1)]), 3, "{wrong}, with a restart");
            assert_eq!(paid_after(&[(252, 0), (wrong, 1), (254, 2), (264, 12)]), 1, "{wrong}");
        }
    }

    #[test]
    fn only_a_refund_that_has_arrived_lowers_the_spending() {
        let paid = |received: u64| {
            let outcome =
                Outcome { fee: U256::from(10), reported: U256::MAX, received: U256::from(received), loss: None };
            let mut day = Day::default();
            day.add_receipt(&outcome, U256::from(5));
            day.paid.0.to::<u64>()
        };
        assert_eq!([0, 7, 99].map(paid), [15, 8, 5]);
    }
}
