//! Read the source chains that `avs.toml` lists under `[[chain]]`. It must also have `chains` in `imports`.
//!
//! Each chain is read at its *anchor*: its last block whose timestamp is at most that of the callback's block, minus the
//! chain's `lag`. Every operator finds the same anchor. In all functions, `at` is a block number, and `None` stands for
//! the anchor.
//!
//! The callbacks that get a [`Chain`](crate::Chain) may use these functions, and all chains share the 64 reads of a call.
//! A chain that is not listed gives [`ChainError::AccessDenied`], and a block above the anchor gives
//! [`ChainError::UnknownBlock`]. Until the operator's endpoint has a block after the anchor, reads give
//! [`ChainError::Unavailable`]: return it with `?`, and the host retries.
//!
//! ```
//! use eigenshift_guest::testing::{FakeChain, Outside};
//! use eigenshift_guest::{Address, U256, chains, sol};
//!
//! sol! { function totalSupply() external view returns (uint256); }
//!
//! let token = Address::repeat_byte(1);
//! let mainnet = FakeChain::new().answer(token, &totalSupplyCall {}, None, &U256::from(7));
//! let (supply, _) = Outside::new().source_chain(1, mainnet).run(|| chains::read(1, token, &totalSupplyCall {}, None));
//! assert_eq!(supply, Ok(U256::from(7)));
//! ```

use alloy_sol_types::SolCall;

use crate::{Address, B256, ChainError, EventLog, Header};

/// Calls a function of a contract and decodes its result.
pub fn read<C: SolCall>(chain_id: u64, to: Address, function: &C, at: Option<u64>) -> Result<C::Return, ChainError> {
    crate::chain::decode_returns::<C>(&call(chain_id, to, &function.abi_encode(), at)?)
}

/// Calls a contract with raw calldata and returns the raw result.
pub fn call(chain_id: u64, to: Address, data: &[u8], at: Option<u64>) -> Result<Vec<u8>, ChainError> {
    #[cfg(target_arch = "wasm32")]
    return crate::glue::chain::source_call(chain_id, to, data, at);
    #[cfg(not(target_arch = "wasm32"))]
    crate::testing::source_chain(chain_id, |chain| chain.call_raw(to, data, at))
}

/// Returns the events of `address` in the blocks `start..=end` whose first topic is one of `topics0`, or all events when
/// `topics0` is empty. The range may have at most 1,000 blocks, and none above the anchor.
pub fn logs(
    chain_id: u64,
    address: Address,
    topics0: &[B256],
    start: u64,
    end: u64,
) -> Result<Vec<EventLog>, ChainError> {
    #[cfg(target_arch = "wasm32")]
    return crate::glue::chain::source_logs(chain_id, address, topics0, start, end);
    #[cfg(not(target_arch = "wasm32"))]
    crate::testing::source_chain(chain_id, |chain| chain.logs(address, topics0, start, end))
}

/// Returns the header of the anchor, or of an earlier block.
pub fn header(chain_id: u64, at: Option<u64>) -> Result<Header, ChainError> {
    #[cfg(target_arch = "wasm32")]
    return crate::glue::chain::source_header(chain_id, at);
    #[cfg(not(target_arch = "wasm32"))]
    crate::testing::source_chain(chain_id, |chain| chain.header(at))
}
