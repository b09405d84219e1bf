//! Forecasts what an answer costs its sender, what `contracts/avs/Fees.sol` refunds, and why the two differ.

use std::fmt;

use alloy_primitives::address;
use alloy_sol_types::sol;
use eigenshift_bls::Curve;
use eigenshift_chain::{Chain, Error, EthereumChain, GasPrice, registry};
use eigenshift_types::{Address, Amount, Registry, RegistryKind, U256};

use crate::probe::probe;
use crate::steps::sharedStateCall;

/// The calldata floor under Amsterdam (EIP-7976). Before it, a byte costs at most 40.
pub const FLOOR_GAS_PER_BYTE: u32 = 64;
/// What `Fees` adds to an answer, rounded up.
const SETTLEMENT_GAS: u64 = 50_000;
/// What `advance()` takes without `Fees`, rounded down.
const ADVANCE_GAS: u64 = 65_000;
/// As in `Fees` and `AvsBase`.
const UNPRICED_BYTES: u64 = 1024;
const DEFAULT_MAX_REQUEST_BYTES: u32 = 60 * 1024;
/// The OP Stack's `GasPriceOracle`, and about the size of an answer after compression.
const DATA_FEE_ORACLE: Address = address!("0x420000000000000000000000000000000000000F");
const ANSWER_BYTES: u64 = 700;

pub mod abi {
    super::sol! {
        #[derive(Debug, Copy, PartialEq, Eq)]
        struct Terms { uint32 answerGas; uint48 minGasPrice; uint48 maxTip; uint56 dataFee; uint72 premium; }
        #[derive(Debug, Copy, Default, PartialEq, Eq)]
        struct FeePrices { uint32 gasPerByte; uint32 extraGas; uint56 dataFeePerByte; uint72 nonrefundable; }

        function terms() returns (Terms);
        function feePrices() returns (FeePrices);
        function setTerms(Terms terms);
        function setFeePrices(FeePrices prices);
    }
}

sol! {
    struct OperatorSet { address avs; uint32 id; }

    function isRefundable(address sender) returns (bool);
    function avsMaxRequestBytes() returns (uint32);
    function allocationManager() returns (address);
    function getMemberCount(OperatorSet set) returns (uint32);
    function getL1FeeUpperBound(uint256 size) returns (uint256);
}

/// The gas of one answer without a callback, which fills one storage slot. Fitted to the tables in `docs/benchmarks.md`.
#[derive(Clone, Copy, Debug)]
pub struct AnswerGas {
    pub usual: u64,
    /// With the most expensive set of signers, and new credits for payer and owner.
    pub worst: u64,
}

impl AnswerGas {
    #[must_use]
    pub fn of(kind: RegistryKind, operators: usize, is_amsterdam: bool) -> Self {
        let all = operators.min(registry::MAX_OPERATORS) as u64;
        let absent = all / 3;
        let slot = if is_amsterdam { 110_000 } else { 22_100 };
        let (with_all, with_fewest) = match kind {
            RegistryKind::OperatorRegistry => (205_000, 205_000 + 21_000 * absent),
            RegistryKind::StakeRegistry => (190_000, 190_000 + 8_000 * absent),
            RegistryKind::Middleware => (265_000, 265_000 + 21_000 * absent),
            RegistryKind::OperatorSet => (250_000, 250_000 + 20_000 * absent),
            RegistryKind::EcdsaOperatorSet => {
                let gas = |signers| 100_000 + signers * (38_000 + 500 * all);
                (gas(all), gas(all - absent))
            }
            RegistryKind::EcdsaStakeRegistry => (80_000 + 22_500 * all, 80_000 + 22_500 * (all - absent)),
        };
        // The verifier stores each non-signer of each table once, in four slots.
        let cache = if kind == RegistryKind::OperatorSet { 4 * slot * absent } else { 0 };
        Self {
            usual: with_fewest + slot + SETTLEMENT_GAS,
            worst: with_all.max(with_fewest + cache) + 3 * slot + SETTLEMENT_GAS,
        }
    }
}

/// Why a sender is not made whole, and what the AVS's team or the operator can do.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Gap {
    #[error("the contract does not use Fees, so it refunds nothing unless it has a way of its own")]
    NoFees,
    #[error(
        "the contract does not refund the sender {0}: the team must run `eigenshift team sync`, or `eigenshift team allow` with this --sender"
    )]
    Unlisted(Address),
    #[error("the sender {0} has code, so its intrinsic gas and calldata are not refunded: use a plain account")]
    SenderHasCode(Address),
    #[error(
        "the chain needs a priority fee of {needed}, but only {refunded} is refunded: the team must raise `max-tip`"
    )]
    Tip { needed: Amount, refunded: Amount },
    #[error("an answer can take {needed} gas, but only {refunded} is refunded: the team must raise `answer-gas`")]
    Gas { needed: u64, refunded: u32 },
    #[error(
        "an answer's L1 data fee is about {needed}, but only {refunded} is refunded: the team must raise `data-fee`"
    )]
    DataFee { needed: Amount, refunded: Amount },
    #[error(
        "a request of {0} bytes costs more than is refunded: the team must raise `gas-per-byte`, or lower `avsMaxRequestBytes`"
    )]
    RequestSize(u32),
    #[error(
        "the contract has the Fees of release 0.4, which refunds too little if a contract pays or a request is large: the team \
         must upgrade it"
    )]
    OldContract,
}

/// What a forecast depends on.
#[derive(Clone, Copy, Debug)]
struct Conditions {
    gas: AnswerGas,
    price: GasPrice,
    data_fee: U256,
    max_request_bytes: u32,
    terms: Option<abi::Terms>,
    prices: Option<abi::FeePrices>,
    has_steps: bool,
}

/// An ordinary answer at the current prices.
#[derive(Clone, Debug)]
pub struct Forecast {
    pub cost: Amount,
    pub refund: Amount,
    /// What the leader pays to ask for a step. `None` without shared state.
    pub advance_cost: Option<Amount>,
    /// Also those that only an unusual answer meets.
    pub gaps: Vec<Gap>,
}

impl Forecast {
    /// For a listed sender, in a registry with so many operators.
    #[eigenshift_env::boxed]
    pub async fn read(
        chain: &EthereumChain,
        contract: Address,
        kind: RegistryKind,
        operators: usize,
    ) -> Result<Self, Error> {
        let data_fee = getL1FeeUpperBoundCall { size: U256::from(ANSWER_BYTES) };
        Ok(Self::of(&Conditions {
            gas: AnswerGas::of(kind, operators, chain.block_rules().await?.is_amsterdam),
            price: chain.gas_price().await?.unwrap_or(GasPrice { base_fee: 0, tip: 0 }),
            data_fee: probe(chain, DATA_FEE_ORACLE, data_fee).await?.unwrap_or_default(),
            max_request_bytes: probe(chain, contract, avsMaxRequestBytesCall {})
                .await?
                .unwrap_or(DEFAULT_MAX_REQUEST_BYTES),
            terms: probe(chain, contract, abi::termsCall {}).await?,
            prices: probe(chain, contract, abi::feePricesCall {}).await?,
            has_steps: probe(chain, contract, sharedStateCall {}).await?.is_some(),
        }))
    }

    /// Adds what applies to this sender alone.
    pub async fn for_sender(
        mut self,
        chain: &EthereumChain,
        contract: Address,
        sender: Address,
    ) -> Result<Self, Error> {
        match probe(chain, contract, isRefundableCall { sender }).await? {
            Some(false) => {
                self.refund = Amount::default();
                self.gaps.insert(0, Gap::Unlisted(sender));
            }
            Some(true) if chain.has_code(sender).await? => self.gaps.push(Gap::SenderHasCode(sender)),
            _ => {}
        }
        Ok(self)
    }

    fn of(conditions: &Conditions) -> Self {
        let Conditions { gas, price, data_fee, max_request_bytes, terms, prices, has_steps } = *conditions;
        let advance_cost = has_steps.then(|| Amount(U256::from(ADVANCE_GAS) * U256::from(price.total())));
        let cost = Amount((U256::from(gas.usual) * U256::from(price.total())).saturating_add(data_fee));
        let Some(terms) = terms else {
            return Self { cost, refund: Amount::default(), advance_cost, gaps: vec![Gap::NoFees] };
        };
        let tip = U256::from(price.tip);
        let max_tip = U256::from(terms.maxTip);
        let refunded_data_fee = U256::from(terms.dataFee);
        let answer_gas = u64::from(terms.answerGas);
        let refund = U256::from(gas.usual.min(answer_gas)) * (U256::from(price.base_fee) + tip.min(max_tip));
        let priced_bytes = u64::from(max_request_bytes).saturating_sub(UNPRICED_BYTES);
        let lacks_size_price = prices.is_some_and(|prices| {
            priced_bytes * u64::from(FLOOR_GAS_PER_BYTE.saturating_sub(prices.gasPerByte))
                > answer_gas.saturating_sub(gas.usual)
        });
        let gaps = [
            (tip > max_tip, Gap::Tip { needed: Amount(tip), refunded: Amount(max_tip) }),
            (gas.worst > answer_gas, Gap::Gas { needed: gas.worst, refunded: terms.answerGas }),
            (
                data_fee > refunded_data_fee,
                Gap::DataFee { needed: Amount(data_fee).rounded(), refunded: Amount(refunded_data_fee) },
            ),
            (lacks_size_price, Gap::RequestSize(max_request_bytes)),
            (prices.is_none(), Gap::OldContract),
        ];
        let gaps = gaps.into_iter().filter_map(|(applies, gap)| applies.then_some(gap)).collect();
        Self { cost, refund: Amount(refund + refunded_data_fee), advance_cost, gaps }
    }
}

impl fmt::Display for Forecast {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "an answer costs about {} now, and about {} comes back", self.cost.rounded(), self.refund.rounded())?;
        let Some(cost) = self.advance_cost else { return Ok(()) };
        write!(
            f,
            "; each step also costs the leader at least {} for `advance()`, which comes back only with `refundsAsker`",
            cost.rounded()
        )
    }
}

/// Counts the operators of a set, or of a registry's quorum 0. `source` is the chain where they register.
pub(crate) async fn count_operators(source: &dyn Chain, registry: Registry, curve: Curve) -> Result<usize, Error> {
    let Some(set) = registry.operator_set() else {
        let head = source.head().await?.block;
        return Ok(registry::operators(source, registry, curve, &[0], head).await?.operators.len());
    };
    let manager = probe(source, set.registry, allocationManagerCall {}).await?.unwrap_or_default();
    let count = probe(source, manager, getMemberCountCall { set: OperatorSet { avs: set.avs, id: set.id } }).await?;
    Ok(count.unwrap_or_default() as usize)
}

#[cfg(test)]
mod tests {
    use alloy_primitives::aliases::{U48, U56, U72};

    use super::*;

    fn forecast(change: impl FnOnce(&mut Conditions)) -> Forecast {
        let mut conditions = Conditions {
            gas: AnswerGas::of(RegistryKind::OperatorSet, 4, false),
            price: GasPrice { base_fee: 10, tip: 2 },
            data_fee: U256::ZERO,
            max_request_bytes: DEFAULT_MAX_REQUEST_BYTES,
            terms: Some(abi::Terms {
                answerGas: 1_000_000,
                minGasPrice: U48::from(5),
                maxTip: U48::from(2),
                dataFee: U56::ZERO,
                premium: U72::ZERO,
            }),
            prices: Some(abi::FeePrices { gasPerByte: FLOOR_GAS_PER_BYTE, ..abi::FeePrices::default() }),
            has_steps: false,
        };
        change(&mut conditions);
        Forecast::of(&conditions)
    }

    #[test]
    fn each_loss_is_forecast_with_its_fix() {
        let whole = forecast(|_| {});
        assert!(whole.gaps.is_empty() && whole.cost == whole.refund, "{whole:?}");
        for (found, fix, is_usual) in [
            (forecast(|it| it.price.tip = 30), "max-tip", true),
            (forecast(|it| it.gas = AnswerGas::of(RegistryKind::EcdsaOperatorSet, 30, false)), "answer-gas", true),
            (forecast(|it| it.gas = AnswerGas::of(RegistryKind::OperatorSet, 7, true)), "answer-gas", false),
            (forecast(|it| it.data_fee = U256::MAX), "data-fee", true),
            (forecast(|it| it.prices = Some(abi::FeePrices::default())), "gas-per-byte", false),
            (forecast(|it| it.prices = None), "upgrade", false),
            (forecast(|it| it.terms = None), "refunds nothing", true),
        ] {
            assert!(matches!(&found.gaps[..], [gap] if gap.to_string().contains(fix)), "{fix}: {found:?}");
            assert_eq!(found.refund < found.cost, is_usual, "{fix}");
        }
    }

    #[test]
    fn only_a_contract_with_steps_has_the_cost_of_asking() {
        assert!(forecast(|it| it.has_steps = true).to_string().contains("`advance()`"));
        assert!(!forecast(|_| {}).to_string().contains("`advance()`"));
    }

    #[test]
    fn the_worst_case_covers_the_measured_gas_of_30_operators() {
        use RegistryKind::{EcdsaOperatorSet, EcdsaStakeRegistry, Middleware, OperatorSet};
        for (kind, measured) in [
            (Middleware, 473_000),
            (OperatorSet, 1_189_000),
            (EcdsaOperatorSet, 1_670_000),
            (EcdsaStakeRegistry, 770_000),
        ] {
            let worst = AnswerGas::of(kind, 30, false).worst - SETTLEMENT_GAS;
            assert!((measured..measured * 5 / 4).contains(&worst), "{kind:?}: {worst}");
        }
    }
}
