//! Reads of functions that a contract may lack, singly or many in one request.

use alloy_sol_types::{SolCall, sol};
use eigenshift_types::{Address, B256, Bytes};
use serde::Deserialize;

use crate::{Chain, Error};

const SIMULATOR: &str = include_str!("../../../contracts/readers/out/Simulator.json");

sol! {
    struct Call { address to; bytes data; }
    function simulate(Call[] transactions, Call[] reads) returns (uint64[] used, bytes reason, bool isExhausted, bytes[] replies);
}

impl Call {
    pub fn of(to: Address, call: &impl SolCall) -> Self {
        Self { to, data: call.abi_encode().into() }
    }
}

/// The code of `contracts/readers/Simulator.sol`.
pub fn simulator() -> Result<Bytes, Error> {
    #[derive(Deserialize)]
    struct Compiled {
        code: Bytes,
    }
    let compiled: Compiled = serde_json::from_str(SIMULATOR).map_err(|why| Error::InvalidInput(why.to_string()))?;
    Ok(compiled.code)
}

/// Decodes the simulator's reply.
pub fn outcome(reply: &[u8]) -> Result<simulateReturn, Error> {
    simulateCall::abi_decode_returns(reply).map_err(|_| Error::Malformed("it ignores state overrides".to_owned()))
}

/// Decodes the output of a call. `None` if the contract lacks the function.
#[must_use]
pub fn decode<C: SolCall>(reply: Option<Bytes>) -> Option<C::Return> {
    C::abi_decode_returns_validate(&reply?).ok()
}

/// Calls a function after the block `at`. `None` if the contract lacks it.
pub async fn try_call<C: SolCall>(
    chain: &dyn Chain,
    contract: Address,
    call: C,
    at: B256,
) -> Result<Option<C::Return>, Error> {
    match chain.call(contract, call.abi_encode().into(), at).await {
        Err(error) if !error.is_deterministic() => Err(error),
        output => Ok(decode::<C>(output.ok())),
    }
}

/// Runs all reads in one request, which needs state overrides. The output of a read that reverts is empty.
pub async fn read_all(chain: &dyn Chain, reads: Vec<Call>, at: B256) -> Result<Vec<Bytes>, Error> {
    let data = simulateCall { transactions: Vec::new(), reads }.abi_encode();
    Ok(outcome(&chain.run_code(simulator()?, data.into(), at).await?)?.replies)
}
