//! Gas limit and fees of a transaction.

use alloy_primitives::{Address, U256};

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

/// EIP-1559 fees, wei per gas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Fees {
    pub(crate) max: u128,
    pub(crate) tip: u128,
}

impl Fees {
    /// Returns fees that still cover the base fee after five full blocks. Each full block raises the base fee by 12.5 %, so it takes six to
    /// double it.
    pub(crate) fn for_base_fee(base_fee: u128, tip: u128) -> Self {
        Self { max: base_fee.saturating_mul(2).saturating_add(tip), tip }
    }

    /// Raises both fees by 12.5 % (rounded up), `steps` times.
    pub(crate) fn bumped(self, steps: u32) -> Self {
        let raise = |fee: u128| fee.saturating_add(fee.div_ceil(8));
        // Every fee saturates within 760 steps, so more than 1000 steps change nothing.
        (0..steps.min(1000)).fold(self, |fees, _| Self { max: raise(fees.max), tip: raise(fees.tip) })
    }

    /// Returns the maximum cost of this much gas, in wei.
    pub(crate) fn max_cost(self, gas: u64) -> U256 {
        U256::from(self.max).saturating_mul(U256::from(gas))
    }

    /// Checks that an account with the balance `have` can pay for a transaction with these fees.
    pub(crate) fn check_funds(self, account: Address, have: U256, gas: u64, value: U256) -> Result<(), Error> {
        let need = self.max_cost(gas).saturating_add(value);
        if have >= need { Ok(()) } else { Err(Error::NoFunds { account, have, need }) }
    }

    /// Returns the higher of `self` and `floor` for each fee.
    pub(crate) fn at_least(self, floor: Self) -> Self {
        Self { max: self.max.max(floor.max), tip: self.tip.max(floor.tip) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
