//! Derives the calls that give a contract with `Fees` the launch file's terms.

use alloy_primitives::Uint;
use eigenshift_chain::networks::{self, Network};
use eigenshift_service::margin::abi::{FeePrices, Terms, feePricesCall, setFeePricesCall, setTermsCall, termsCall};
use eigenshift_service::margin::{AnswerGas, FLOOR_GAS_PER_BYTE};
use eigenshift_types::{Address, Amount, U256};

use crate::abi::Fees;
use crate::file::FeeTerms;
use crate::simulation::{Call, decode, read_contract};
use crate::{LaunchFile, Step, Team, TeamError};

/// As in `Fees._defaultTerms`.
const LIBRARY_ANSWER_GAS: u32 = 1_000_000;
const ANSWER_GAS_STEP: u64 = 500_000;
/// A cluster that tolerates a failure has at least so many operators, even if the file lists fewer.
const MIN_OPERATORS: usize = 4;

/// `earlier` are the launch's other steps, which may deploy the contract.
pub(super) async fn steps(team: &Team, earlier: &[Step], contract: Address) -> Result<Vec<Step>, TeamError> {
    let file = &team.file;
    let reads = vec![
        Call::of(contract, &termsCall {}),
        Call::of(contract, &feePricesCall {}),
        Call::of(contract, &Fees::ownerCall {}),
    ];
    let deployments: Vec<Step> = earlier.iter().filter(|step| step.request.to != Some(contract)).cloned().collect();
    let mut replies = read_contract(&team.chain, file.owner, &deployments, contract, reads).await?.into_iter();
    let Some(terms) = decode::<termsCall>(replies.next()) else {
        return if file.fees == FeeTerms::default() { Ok(Vec::new()) } else { Err(TeamError::NoFees("setTerms")) };
    };
    let prices = decode::<feePricesCall>(replies.next());
    // Once the prices are set, an omitted key keeps its value on chain. A contract of release 0.4 has no prices.
    let is_new = prices == Some(FeePrices::default()) && decode::<Fees::ownerCall>(replies.next()) == Some(file.owner);
    let defaults = if is_new { chain_defaults(file, terms) } else { (terms, prices.unwrap_or_default()) };
    let (wanted_terms, wanted_prices) = overridden(defaults, &file.fees);
    let mut steps = Vec::new();
    if wanted_terms != terms {
        steps.push(Step::on("set the terms", file.chain_id, contract, &setTermsCall { terms: wanted_terms }));
    }
    if wanted_prices != prices.unwrap_or_default() {
        prices.ok_or(TeamError::NoFees("setFeePrices"))?;
        steps.push(Step::on("set the prices", file.chain_id, contract, &setFeePricesCall { prices: wanted_prices }));
    }
    Ok(steps)
}

/// Replaces the library's defaults, but no value that the team has chosen in its contract.
fn chain_defaults(file: &LaunchFile, terms: Terms) -> (Terms, FeePrices) {
    let network = Network::of(file.chain_id);
    let replaced = |current: u64, field: fn(Network) -> u64| {
        (current == field(networks::OTHER)).then(|| Amount(U256::from(field(network))))
    };
    // The terms should outlast the next fork.
    let worst = AnswerGas::of(file.registry_kind, file.operators.len().max(MIN_OPERATORS), true).worst;
    let defaults = FeeTerms {
        answer_gas: u32::try_from(worst.next_multiple_of(ANSWER_GAS_STEP))
            .ok()
            .filter(|_| terms.answerGas == LIBRARY_ANSWER_GAS),
        min_gas_price: replaced(terms.minGasPrice.saturating_to(), |network| network.min_gas_price),
        max_tip: replaced(terms.maxTip.saturating_to(), |network| network.max_tip),
        data_fee: replaced(terms.dataFee.saturating_to(), |network| network.data_fee),
        gas_per_byte: Some(FLOOR_GAS_PER_BYTE),
        data_fee_per_byte: Some(Amount(U256::from(network.data_fee_per_byte))),
        ..FeeTerms::default()
    };
    overridden((terms, FeePrices::default()), &defaults)
}

fn overridden((terms, prices): (Terms, FeePrices), keys: &FeeTerms) -> (Terms, FeePrices) {
    fn or<const BITS: usize, const LIMBS: usize>(key: Option<Amount>, current: Uint<BITS, LIMBS>) -> Uint<BITS, LIMBS> {
        key.map_or(current, |amount| Uint::saturating_from(amount.0))
    }
    let terms = Terms {
        answerGas: keys.answer_gas.unwrap_or(terms.answerGas),
        minGasPrice: or(keys.min_gas_price, terms.minGasPrice),
        maxTip: or(keys.max_tip, terms.maxTip),
        dataFee: or(keys.data_fee, terms.dataFee),
        premium: or(keys.premium, terms.premium),
    };
    let prices = FeePrices {
        gasPerByte: keys.gas_per_byte.unwrap_or(prices.gasPerByte),
        extraGas: keys.extra_gas.unwrap_or(prices.extraGas),
        dataFeePerByte: or(keys.data_fee_per_byte, prices.dataFeePerByte),
        nonrefundable: or(keys.nonrefundable, prices.nonrefundable),
    };
    (terms, prices)
}

#[cfg(test)]
mod tests {
    use eigenshift_types::RegistryKind;

    use super::*;
    use crate::file::tests::{EXAMPLE, parse};

    #[test]
    fn defaults_follow_the_chain_and_the_operators_and_spare_the_contracts_own_terms() {
        let library = Terms {
            answerGas: LIBRARY_ANSWER_GAS,
            minGasPrice: Uint::from(networks::OTHER.min_gas_price),
            maxTip: Uint::from(networks::OTHER.max_tip),
            dataFee: Uint::ZERO,
            premium: Uint::ZERO,
        };
        let base = parse(EXAMPLE).unwrap();
        assert!(!chain_defaults(&base, library).0.dataFee.is_zero());
        let operators = vec![base.operators[0]; 30];
        let polygon = LaunchFile { chain_id: 137, registry_kind: RegistryKind::EcdsaOperatorSet, operators, ..base };
        let (terms, _) = chain_defaults(&polygon, library);
        assert!(terms.maxTip.to::<u64>() >= 30_000_000_000 && terms.answerGas > 1_670_000, "{terms:?}");
        let own = Terms { answerGas: 700_000, minGasPrice: Uint::ONE, maxTip: Uint::ONE, ..library };
        assert_eq!(chain_defaults(&polygon, own).0, own);
    }
}
