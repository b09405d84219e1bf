//! Estimates what a launch's transactions cost.

use eigenshift_chain::{Chain, EthereumChain};
use eigenshift_types::{Address, Amount, U256};

use crate::{Step, TeamError, simulation};

/// A simulated call includes neither of these.
const TRANSACTION_GAS: u64 = 21_000;
const CALLDATA_BYTE_GAS: u64 = 16;

/// Returns a line about the steps on this chain, if there are any.
pub(super) async fn describe(
    chain: &EthereumChain,
    owner: Address,
    steps: &[Step],
) -> Result<Option<String>, TeamError> {
    let chain_id = chain.chain_id();
    let own: Vec<&Step> = steps.iter().filter(|step| step.chain_id == chain_id).collect();
    if own.is_empty() {
        return Ok(None);
    }
    let simulated = simulation::run(chain, owner, steps, Vec::new()).await?;
    let count = simulated.gas.len();
    let intrinsic = |step: &&Step| TRANSACTION_GAS + CALLDATA_BYTE_GAS * step.request.data.len() as u64;
    let gas = simulated.total_gas().saturating_add(own.iter().take(count).map(intrinsic).sum());
    let mut line = format!("cost on chain {chain_id}: about {gas} gas");
    if let Some(price) = chain.gas_price().await? {
        line += &format!(", or {} at the present gas price", Amount(U256::from(gas) * U256::from(price.total())));
    }
    if count < own.len() {
        line += &format!(", for the first {count} of {} transactions; the endpoint simulates no more", own.len());
    }
    Ok(Some(line))
}
