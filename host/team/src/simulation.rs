//! Runs transactions as the owner without sending them, by replacing the owner's code with `contracts/readers/Simulator.sol`.

use alloy_sol_types::{SolCall, sol};
use eigenshift_chain::revert::explain;
use eigenshift_chain::{Chain, Error, EthereumChain, TransactionRequest};
use eigenshift_types::{Address, B256, Bytes};
use serde::Deserialize;

use crate::{Step, TeamError};

const SIMULATOR: &str = include_str!("../../../contracts/readers/out/Simulator.json");

/// The `tx.origin` of simulated steps. Not zero, which is the owner of a contract that has none.
pub(crate) const ORIGIN: Address = Address::repeat_byte(0xe5);

sol! {
    struct Call { address to; bytes data; }
    function simulate(Call[] transactions, Call[] reads) returns (uint256 executed, bytes reason, bytes[] replies);
}

impl Call {
    pub(crate) fn of(to: Address, call: &impl SolCall) -> Self {
        Self { to, data: call.abi_encode().into() }
    }
}

fn code() -> Result<Bytes, Error> {
    #[derive(Deserialize)]
    struct Compiled {
        code: Bytes,
    }
    let compiled: Compiled = serde_json::from_str(SIMULATOR).map_err(|why| Error::InvalidInput(why.to_string()))?;
    Ok(compiled.code)
}

fn outcome(reply: &[u8]) -> Result<simulateReturn, Error> {
    simulateCall::abi_decode_returns(reply).map_err(|_| Error::Malformed("it ignores state overrides".to_owned()))
}

/// Decodes one of the replies of [`read_after`]. `None` if the contract lacks the function.
pub(crate) fn decode<C: SolCall>(reply: Option<Bytes>) -> Option<C::Return> {
    C::abi_decode_returns_validate(&reply?).ok()
}

/// Runs the steps that belong to this chain, and returns the replies to `reads` in the resulting state. Fails if a step reverts.
pub(crate) async fn read_after(
    chain: &EthereumChain,
    owner: Address,
    steps: &[Step],
    reads: Vec<Call>,
) -> Result<Vec<Bytes>, TeamError> {
    let steps: Vec<&Step> = steps.iter().filter(|step| step.chain_id == chain.chain_id()).collect();
    let transactions: Vec<Call> = steps
        .iter()
        .map(|step| Call { to: step.request.to.unwrap_or_default(), data: step.request.data.clone() })
        .collect();
    let request = TransactionRequest::call(owner, simulateCall { transactions, reads }.abi_encode());
    let at = chain.head().await?.block.hash;
    let outcome = outcome(&chain.call_with_code(ORIGIN, request, at, owner, code()?).await?)?;
    match usize::try_from(outcome.executed).ok().and_then(|index| steps.get(index)) {
        Some(step) => Err(TeamError::WouldRevert { what: step.what.clone(), reason: explain(&outcome.reason) }),
        None => Ok(outcome.replies),
    }
}

/// Calls a function that a contract may lack. Some endpoints report a revert without data like any other failure, which a direct call
/// could not tell apart.
pub(crate) async fn try_read<C: SolCall>(
    chain: &EthereumChain,
    to: Address,
    call: &C,
    at: B256,
) -> Result<Option<C::Return>, Error> {
    let data = simulateCall { transactions: Vec::new(), reads: vec![Call::of(to, call)] }.abi_encode();
    let reply = chain.run_code(code()?, data.into(), at).await?;
    Ok(decode::<C>(outcome(&reply)?.replies.pop()))
}
