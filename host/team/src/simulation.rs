//! Runs transactions as the owner without sending them, by replacing the owner's code with `contracts/readers/Simulator.sol`.
//!
//! An endpoint caps the gas of a call, and keeps no state between calls. So a simulation covers as many steps as fit, and the others are
//! simulated when those are mined.

use alloy_sol_types::SolCall;
pub(crate) use eigenshift_chain::calls::{Call, decode};
use eigenshift_chain::calls::{outcome, read_all, simulateCall, simulateReturn, simulator};
use eigenshift_chain::revert::explain;
use eigenshift_chain::{Chain, Error, EthereumChain};
use eigenshift_types::{Address, B256, Bytes};
use serde_json::{Value, json};

use crate::{Step, TeamError, create2};

/// The `tx.origin` of simulated steps. Not zero, which is the owner of a contract that has none.
pub(crate) const ORIGIN: Address = Address::repeat_byte(0xe5);

/// Steps with less gas form no part of their own: they may only guard or prepare the next one.
const MIN_PART_GAS: u64 = 1_000_000;

/// EIP-170.
const MAX_CODE_BYTES: usize = 24_576;
/// EIP-3860.
const MAX_CREATION_BYTES: usize = 2 * MAX_CODE_BYTES;

pub(crate) struct Simulated {
    /// The gas of each step that has fitted.
    pub gas: Vec<u64>,
    pub replies: Vec<Bytes>,
}

impl Simulated {
    /// Returns how many steps fit into a transaction with `max_gas`.
    pub(crate) fn steps_within(&self, max_gas: u64) -> usize {
        let mut total = 0_u64;
        let fits = |gas: &&u64| {
            let before = total;
            total = total.saturating_add(**gas);
            before < MIN_PART_GAS || total <= max_gas
        };
        self.gas.iter().take_while(fits).count()
    }

    pub(crate) fn total_gas(&self) -> u64 {
        self.gas.iter().copied().fold(0, u64::saturating_add)
    }
}

/// `stubs` gives further accounts code.
async fn call(chain: &EthereumChain, request: Value, stubs: &[(Address, Bytes)]) -> Result<Bytes, Error> {
    let overrides: Value = stubs.iter().map(|(address, code)| (address.to_string(), json!({ "code": code }))).collect();
    let at = json!({ "blockHash": chain.head().await?.block.hash });
    let reply = chain.raw_request("eth_call", json!([request, at, overrides])).await?;
    serde_json::from_value(reply).map_err(|_| Error::Malformed("the result of a call is not hexadecimal".to_owned()))
}

async fn run_with(
    chain: &EthereumChain,
    owner: Address,
    steps: &[&Step],
    reads: Vec<Call>,
    mut stubs: Vec<(Address, Bytes)>,
) -> Result<Simulated, TeamError> {
    stubs.push((owner, simulator()?));
    let request = |transactions: Vec<Call>, reads: Vec<Call>| json!({ "from": ORIGIN, "to": owner, "data": Bytes::from(simulateCall { transactions, reads }.abi_encode()) });
    let mut calls: Vec<Call> = steps
        .iter()
        .map(|step| Call { to: step.request.to.unwrap_or_default(), data: step.request.data.clone() })
        .collect();
    let simulateReturn { used, mut reason, isExhausted: is_exhausted, replies } =
        outcome(&call(chain, request(calls.clone(), reads), &stubs).await?)?;
    let simulated = Simulated { gas: used, replies };
    let Some(failed) = steps.get(simulated.gas.len()) else { return Ok(simulated) };
    let what = failed.what.clone();
    if is_exhausted {
        if simulated.total_gas() >= MIN_PART_GAS {
            return Ok(simulated);
        }
        return Err(excess_size(chain, failed, stubs).await.unwrap_or(TeamError::GasCap(what)));
    }
    // The factory drops a constructor's reason.
    if let Some((_, creation)) = create2::deployed_by(&failed.request) {
        calls.truncate(simulated.gas.len());
        calls.push(Call { to: Address::ZERO, data: creation.to_vec().into() });
        reason = outcome(&call(chain, request(calls, Vec::new()), &stubs).await?)?.reason;
    }
    Err(TeamError::WouldRevert { what, reason: explain(&reason) })
}

/// Explains a deployment that has used up all gas, as one beyond a size limit does. Only a failed one is measured, because some chains
/// have higher limits.
async fn excess_size(chain: &EthereumChain, failed: &Step, mut stubs: Vec<(Address, Bytes)>) -> Option<TeamError> {
    let (address, creation) = create2::deployed_by(&failed.request)?;
    // Amsterdam raises both limits, and large code runs into the gas cap first.
    if chain.block_rules().await.ok()?.is_amsterdam {
        return None;
    }
    let excess = |part: &'static str, bytes: usize, max: usize| {
        (bytes > max).then_some(TeamError::TooLarge { part, bytes, max })
    };
    // As an account's code, the creation code returns the contract's code, and no limit applies.
    stubs.push((address, creation.to_vec().into()));
    let code = call(chain, json!({ "from": ORIGIN, "to": address }), &stubs).await.unwrap_or_default();
    excess("code", code.len(), MAX_CODE_BYTES).or(excess(
        "creation code",
        creation.len() + create2::OVERHEAD_BYTES,
        MAX_CREATION_BYTES,
    ))
}

fn on_chain<'a>(chain: &EthereumChain, steps: &'a [Step]) -> Vec<&'a Step> {
    steps.iter().filter(|step| step.chain_id == chain.chain_id()).collect()
}

/// Runs this chain's steps as far as the gas lasts, and then `reads`. Fails if a step reverts.
pub(crate) async fn run(
    chain: &EthereumChain,
    owner: Address,
    steps: &[Step],
    reads: Vec<Call>,
) -> Result<Simulated, TeamError> {
    run_with(chain, owner, &on_chain(chain, steps), reads, Vec::new()).await
}

/// Like [`run`], but always reaches the deployment of `contract`. If the earlier steps leave too little gas, it skips them, and their
/// contracts get only their code.
pub(crate) async fn read_contract(
    chain: &EthereumChain,
    owner: Address,
    steps: &[Step],
    contract: Address,
    reads: Vec<Call>,
) -> Result<Vec<Bytes>, TeamError> {
    let whole = run(chain, owner, steps, reads.clone()).await?;
    let mut steps = on_chain(chain, steps);
    let deploys_it = |step: &&Step| create2::deployed_by(&step.request).is_some_and(|(address, _)| address == contract);
    if steps.iter().position(deploys_it).is_none_or(|position| position < whole.gas.len()) {
        return Ok(whole.replies);
    }
    let mut stubs = Vec::new();
    for step in &steps {
        if let Some((address, creation)) =
            create2::deployed_by(&step.request).filter(|(address, _)| *address != contract)
        {
            stubs.push((
                address,
                call(chain, json!({ "from": ORIGIN, "data": Bytes::from(creation.to_vec()) }), &[]).await?,
            ));
        }
    }
    steps.retain(|step| deploys_it(step) || step.request.to == Some(contract));
    Ok(run_with(chain, owner, &steps, reads, stubs).await?.replies)
}

/// Calls a function that a contract may lack. Some endpoints report a revert without data like any other failure, which a direct call
/// could not tell apart.
pub(crate) async fn try_read<C: SolCall>(
    chain: &EthereumChain,
    to: Address,
    call: &C,
    at: B256,
) -> Result<Option<C::Return>, Error> {
    Ok(decode::<C>(read_all(chain, vec![Call::of(to, call)], at).await?.pop()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_stays_within_its_gas_but_never_ends_after_a_mere_guard() {
        let fitting = |gas: &[u64]| Simulated { gas: gas.to_vec(), replies: Vec::new() }.steps_within(10_000_000);
        assert_eq!(fitting(&[4_000_000, 6_000_000, 1]), 2);
        assert_eq!(fitting(&[50_000, 50_000, 20_000_000, 1]), 3);
    }
}
