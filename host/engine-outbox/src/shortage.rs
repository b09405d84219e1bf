//! Decides whether a refused payment is a problem of the node or of one answer, and when it is over. This module does no
//! I/O.

use std::collections::VecDeque;
use std::time::Duration;

use eigenshift_chain::GasPrice;
use eigenshift_types::U256;

use super::spending::PaymentError;

/// How long a refused transaction is remembered.
pub(crate) const REFUSAL_LIFETIME: Duration = Duration::from_secs(60);
/// A gas limit that covers a signature check and a simple answer.
const USUAL_GAS: u64 = 500_000;
const MAX_RECENT_CALLS: usize = 16;

/// What a transaction needs. It is kept in gas, because prices move.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Demand {
    pub gas: u64,
    pub value: U256,
    /// The reserve for a rollup's data fee. It can far exceed the cost of gas, and must not make an answer look unusual.
    pub data_fee: U256,
}

impl Demand {
    /// The demand of a transaction that exceeded the balance or the daily limit. None if `error` is of another kind.
    /// `value` and `data_fee` are the parts of the needed amount that are not gas.
    pub fn of(error: &PaymentError, value: U256, data_fee: U256, price: GasPrice) -> Option<Self> {
        let (_, need) = error.available_and_needed()?;
        let gas_cost = need.saturating_sub(value).saturating_sub(data_fee);
        Some(Self { gas: gas_cost.div_ceil(U256::from(price.total().max(1))).saturating_to(), value, data_fee })
    }

    /// Excludes the data fee.
    fn cost(self, price: GasPrice) -> U256 {
        (U256::from(self.gas) * U256::from(price.total())).saturating_add(self.value)
    }

    /// What the node must have at this price to be healthy again, `age` after it refused the transaction.
    pub fn needed(self, price: GasPrice, age: Duration) -> U256 {
        let usual = Self { gas: self.gas.clamp(1, USUAL_GAS), ..Self::default() };
        let demand = if age < REFUSAL_LIFETIME { self } else { usual };
        demand.cost(price).saturating_add(self.data_fee)
    }
}

/// The latest answers that the node has sent.
#[derive(Default)]
pub(crate) struct RecentCalls(VecDeque<Demand>);

impl RecentCalls {
    pub fn add(&mut self, demand: Demand) {
        self.0.truncate(MAX_RECENT_CALLS - 1);
        self.0.push_front(demand);
    }

    /// Whether a refused transaction is unusually expensive, and the node can still pay for the usual ones. A node that
    /// has sent nothing cannot tell, and gives up its turn if `has_substitute`.
    pub(crate) fn is_outlier(&self, refused: Demand, available: U256, price: GasPrice, has_substitute: bool) -> bool {
        // The minimum, so that whoever asks expensive questions cannot raise it.
        let cheapest = self.0.iter().map(|demand| demand.cost(price)).min();
        let usual = Demand { gas: USUAL_GAS, ..Demand::default() }.cost(price).max(cheapest.unwrap_or_default());
        (cheapest.is_some() || !has_substitute)
            && available.saturating_sub(refused.data_fee) >= usual
            && refused.cost(price) > usual.saturating_add(usual)
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_types::{Address, Amount};

    use super::*;

    const fn price(total: u128) -> GasPrice {
        GasPrice { base_fee: total - 1, tip: 1 }
    }

    /// A transaction that was refused at 200 wei per gas.
    fn refused(gas: u64) -> Demand {
        let error = PaymentError::NoFunds {
            account: Address::ZERO,
            have: Amount::default(),
            need: Amount(U256::from(gas * 200)),
        };
        Demand::of(&error, U256::ZERO, U256::ZERO, price(200)).unwrap()
    }

    #[test]
    fn a_shortage_follows_the_gas_price_and_outlasts_a_minute_only_for_a_usual_answer() {
        let needed = |total, seconds| refused(900_000).needed(price(total), Duration::from_secs(seconds)).to::<u64>();
        assert_eq!([needed(200, 0), needed(1, 59), needed(1, 60)], [180_000_000, 900_000, 500_000]);
    }

    #[test]
    fn a_data_fee_counts_toward_a_shortage_but_does_not_make_an_answer_unusual() {
        let next = Amount(U256::from(9_400_000));
        let error = PaymentError::DayLimit { spent: Amount::default(), next, limit: Amount::default() };
        let demand = Demand::of(&error, U256::ZERO, U256::from(9_000_000), price(1)).unwrap();
        assert!(!RecentCalls::default().is_outlier(demand, U256::from(9_000_000), price(1), false));
        assert_eq!(demand.needed(price(1), REFUSAL_LIFETIME), next.0);
    }

    #[test]
    fn an_expensive_answer_is_blamed_only_while_the_usual_ones_are_affordable() {
        let mut recent = RecentCalls::default();
        let is_outlier = |recent: &RecentCalls, refused, affordable_gas: u64| {
            recent.is_outlier(refused, U256::from(affordable_gas * 200), price(200), true)
        };
        let heavy = refused(5_000_000);
        assert!(!is_outlier(&recent, heavy, 4_000_000), "it may be a usual one");
        assert!(recent.is_outlier(heavy, U256::from(800_000_000), price(200), false), "the last payer carries on");
        recent.add(refused(3_000_000));
        assert!(!is_outlier(&recent, heavy, 4_000_000), "all answers of this AVS are expensive");
        recent.add(refused(400_000));
        assert!(
            is_outlier(&recent, heavy, 500_000)
                && is_outlier(&recent, Demand { gas: 1, value: U256::MAX, ..Demand::default() }, 500_000)
        );
        assert!(!is_outlier(&recent, heavy, 499_999) && !is_outlier(&recent, refused(1_000_000), 900_000));
    }
}
