//! Calls a function that a contract may lack.

use alloy_sol_types::SolCall;
use eigenshift_chain::registry::slashing::is_revert;
use eigenshift_chain::{Chain, Error};
use eigenshift_types::Address;

/// Reads the newest state. `None` if the contract has no such function.
pub(crate) async fn probe<C: SolCall>(
    chain: &dyn Chain,
    contract: Address,
    call: C,
) -> Result<Option<C::Return>, Error> {
    let head = chain.head().await?.block.hash;
    match chain.call(contract, call.abi_encode().into(), head).await {
        Ok(reply) => Ok(C::abi_decode_returns_validate(&reply).ok()),
        Err(error) if is_revert(&error) => Ok(None),
        Err(error) => Err(error),
    }
}
