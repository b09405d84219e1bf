//! Gas limit and fees of a transaction.

use alloy_primitives::{Address, U256};
use serde::{Deserialize, Serialize};

use crate::Error;

/// Gas that [`gas_limit`] adds to 1.5 times the estimate. The estimate covers only the gas that the simulation used. A contract may forward
/// more gas to an inner call, such as a signature check, than that call uses. The full forwarded amount must be available, or the call can
/// fail.
const GAS_MARGIN: u64 = 100_000;

/// Since the Osaka fork, chains refuse transactions with a higher gas limit (EIP-7825).
pub(crate) const GAS_CAP: u64 = 1 << 24;

/// Returns the gas limit for an estimate. An estimate above [`GAS_CAP`] is returned unchanged, for chains without this cap.
pub(crate) fn gas_limit(estimate: u64) -> u64 {
    estimate.saturating_add(estimate / 2).saturating_add(GAS_MARGIN).min(GAS_CAP.max(estimate))
}

/// What gas costs now, in wei per gas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GasPrice {
    /// The base fee of the newest block.
    pub base_fee: u128,
    /// The priority fee that the endpoint suggests.
    pub tip: u128,
}

impl GasPrice {
    #[must_use]
    pub const fn total(self) -> u128 {
        self.base_fee.saturating_add(self.tip)
    }
}

/// The bounds within which [`Chain::prepare_bid`](crate::Chain::prepare_bid) sets a transaction's fees.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Bid {
    /// Number of earlier transactions with this nonce. Without a `floor`, each of them raises the fees by 12.5 %.
    pub bump: u32,
    /// The lowest fees that replace the pending transaction. `max_fee_per_gas` takes precedence.
    pub floor: Option<Fees>,
    pub max_fee_per_gas: Option<u128>,
    /// The offer is lowered until gas, value and data fee cost at most this many wei, but not below the lowest useful fee. The
    /// caller must check the result.
    pub budget: Option<U256>,
    /// Whether the transaction is useful even below the current gas price, because it only cancels another one.
    pub is_cancellation: bool,
    /// The lowest gas limit. A higher estimate takes precedence.
    pub min_gas: u64,
    /// The wei that the account's earlier pending transactions may cost. A pool refuses what the rest does not cover.
    pub committed: U256,
}

/// What a transaction draws from which account.
#[derive(Clone, Copy)]
pub(crate) struct Payment {
    pub account: Address,
    pub balance: U256,
    pub gas: u64,
    pub value: U256,
}

impl Bid {
    /// Chooses the fees: headroom for a rising base fee, as far as limit, budget and balance allow it.
    pub(crate) fn offer(&self, price: GasPrice, payment: Payment) -> Result<Fees, Error> {
        let Payment { account, balance, gas, value } = payment;
        let balance = balance.saturating_sub(self.committed);
        let limit = self.max_fee_per_gas.unwrap_or(u128::MAX);
        let floor = self.floor.map(|floor| floor.max.min(limit));
        let lowest = match floor {
            Some(floor) if self.is_cancellation => floor,
            _ if price.total() > limit => return Err(Error::FeeTooHigh { fee: price.total(), max: limit }),
            _ => price.total().max(floor.unwrap_or(0)),
        };
        let market = Fees::for_base_fee(price.base_fee, price.tip);
        let wanted = self.floor.map_or_else(|| market.bumped(self.bump), |floor| market.at_least(floor));
        let funds = balance.min(self.budget.unwrap_or(U256::MAX)).saturating_sub(value);
        let affordable: u128 = (funds / U256::from(gas.max(1))).saturating_to();
        // An offer at the limit can be neither repriced nor cancelled. So the limit is approached in two steps of one
        // bump each, as long as they cover the next block.
        let enough = lowest.max(price.total().saturating_add(price.base_fee / 8));
        let below_limit = limit / 9 * 8;
        let ceiling = [below_limit / 9 * 8, below_limit].into_iter().find(|step| *step >= enough);
        let max = ceiling.map_or(limit, |ceiling| wanted.max.min(ceiling)).min(affordable).max(lowest);
        // Below the gas price, a higher offer would only tie up funds.
        let max = if max < price.total() { lowest } else { max };
        // This is the last chance to raise the tip.
        let tip = if max > below_limit { wanted.tip.saturating_mul(2) } else { wanted.tip };
        let fees = Fees { max, tip: tip.min(max) };
        let need = fees.max_cost(gas).saturating_add(value);
        if balance >= need { Ok(fees) } else { Err(Error::NoFunds { account, have: balance, need }) }
    }
}

/// What a transaction offers (EIP-1559), in wei per gas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fees {
    /// The fee cap, which includes the tip.
    pub max: u128,
    pub tip: u128,
}

impl Fees {
    /// Returns fees that still cover the base fee after five full blocks. Each full block raises the base fee by 12.5 %, so it takes six to
    /// double it.
    pub(crate) fn for_base_fee(base_fee: u128, tip: u128) -> Self {
        Self { max: base_fee.saturating_mul(2).saturating_add(tip), tip }
    }

    /// Raises both fees by 12.5 % (rounded up), `steps` times.
    #[must_use]
    pub fn bumped(self, steps: u32) -> Self {
        let raise = |fee: u128| fee.saturating_add(fee.div_ceil(8));
        // Every fee saturates within 760 steps, so more than 1000 steps change nothing.
        (0..steps.min(1000)).fold(self, |fees, _| Self { max: raise(fees.max), tip: raise(fees.tip) })
    }

    /// Returns the maximum cost of this much gas, in wei.
    pub(crate) fn max_cost(self, gas: u64) -> U256 {
        U256::from(self.max).saturating_mul(U256::from(gas))
    }

    /// Returns the higher of `self` and `floor` for each fee.
    #[must_use]
    pub fn at_least(self, floor: Self) -> Self {
        Self { max: self.max.max(floor.max), tip: self.tip.max(floor.tip) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The fee cap for 10 gas and a value of 7, at a suggested tip of 1.
    fn offer(bid: Bid, base_fee: u128, balance: u64) -> Result<u128, Error> {
        let payment = Payment { account: Address::ZERO, balance: U256::from(balance), gas: 10, value: U256::from(7) };
        bid.offer(GasPrice { base_fee, tip: 1 }, payment).map(|fees| fees.max)
    }

    #[test]
    fn the_offer_reaches_the_limit_in_replaceable_steps_and_is_refused_only_above_it() {
        let bid = Bid { max_fee_per_gas: Some(500), ..Bid::default() };
        assert_eq!(
            [100, 313, 380, 400, 499].map(|base_fee| offer(bid, base_fee, u64::MAX).unwrap()),
            [201, 384, 440, 500, 500]
        );
        assert_eq!(offer(bid, 500, u64::MAX), Err(Error::FeeTooHigh { fee: 501, max: 500 }));
    }

    #[test]
    fn a_low_balance_or_budget_only_reduces_the_headroom() {
        assert_eq!([1507, 1017].map(|balance| offer(Bid::default(), 100, balance).unwrap()), [150, 101]);
        assert!(
            matches!(offer(Bid::default(), 100, 1016), Err(Error::NoFunds { need, .. }) if need == U256::from(1017))
        );
        let within =
            |budget: u64| offer(Bid { budget: Some(U256::from(budget)), ..Bid::default() }, 100, u64::MAX).unwrap();
        assert_eq!([1507, 0].map(within), [150, 101]);
    }

    #[test]
    fn a_balance_that_covers_one_transaction_does_not_cover_two() {
        let second = Bid { committed: U256::from(2017), ..Bid::default() };
        assert!(matches!(offer(second, 100, 3000), Err(Error::NoFunds { have, .. }) if have == U256::from(983)));
        assert_eq!(offer(second, 100, 3524), Ok(150));
    }

    #[test]
    fn a_replacement_outbids_the_original_and_a_cancellation_ignores_the_gas_price() {
        let bid = Bid { bump: 9, floor: Some(Fees { max: 225, tip: 2 }), max_fee_per_gas: Some(500), ..Bid::default() };
        assert_eq!([10, 150].map(|base_fee| offer(bid, base_fee, u64::MAX).unwrap()), [225, 301]);
        assert!(matches!(offer(bid, 10, 2256), Err(Error::NoFunds { .. })));
        assert!(matches!(offer(bid, 9000, u64::MAX), Err(Error::FeeTooHigh { .. })));
        assert_eq!(offer(Bid { is_cancellation: true, ..bid }, 9000, u64::MAX), Ok(225));
    }

    #[test]
    fn each_fee_bump_meets_the_ten_percent_replacement_rule() {
        for start in [1, 7, 9, 1_000_000_000, u128::MAX / 3] {
            let mut last = Fees { max: start, tip: start };
            for step in 1..20 {
                let next = Fees { max: start, tip: start }.bumped(step);
                assert!(next.max - last.max >= last.max / 10 || next.max == u128::MAX, "{start}, step {step}");
                assert!(next.max > last.max || next.max == u128::MAX);
                last = next;
            }
        }
        assert_eq!(Fees { max: 1, tip: 0 }.bumped(u32::MAX), Fees { max: u128::MAX, tip: 0 });
    }

    #[test]
    fn gas_has_a_margin_below_the_cap_and_is_never_below_the_estimate() {
        assert_eq!(gas_limit(200_000), 400_000);
        assert_eq!(gas_limit(16_000_000), GAS_CAP);
        assert_eq!(gas_limit(20_000_000), 20_000_000);
        assert_eq!(gas_limit(u64::MAX), u64::MAX);
    }
}
