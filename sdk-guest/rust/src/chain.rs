//! Read the AVS's chain. All reads return the state at the block of the callback, never at the latest block: operators
//! would see different latest blocks.

use std::marker::PhantomData;

use alloy_sol_types::SolCall;

use crate::{Address, B256, ChainError, EventLog, Header};

/// The source of a [`Chain`]'s data outside WebAssembly. [`testing::FakeChain`](crate::testing::FakeChain) implements
/// it. In all methods, `at` is a block number, and `None` stands for the block of the callback.
#[cfg(not(target_arch = "wasm32"))]
pub trait Reads {
    /// Calls the contract `to` with the calldata `data`.
    fn call(&self, to: Address, data: &[u8], at: Option<u64>) -> Result<Vec<u8>, ChainError>;
    /// Returns the events of `address` in the blocks `start..=end` whose first topic is one of `topics0`, or all events
    /// when `topics0` is empty.
    fn logs(&self, address: Address, topics0: &[B256], start: u64, end: u64) -> Result<Vec<EventLog>, ChainError>;
    /// Returns the header of a block.
    fn header(&self, at: Option<u64>) -> Result<Header, ChainError>;
}

/// The chain as a callback sees it. Methods read at the block of the callback unless they have a parameter for the
/// block. No method can read a later block.
///
/// In WebAssembly this type is empty and calls the host's imports. A plugin that never reads the chain does not import
/// them.
#[derive(Clone)]
pub struct Chain<'a> {
    #[cfg(not(target_arch = "wasm32"))]
    reads: &'a dyn Reads,
    call: PhantomData<&'a ()>,
}

#[cfg(not(target_arch = "wasm32"))]
impl<'a> Chain<'a> {
    /// Creates a chain for tests outside WebAssembly.
    pub fn new(reads: &'a dyn Reads) -> Self {
        Self { reads, call: PhantomData }
    }
}

impl Chain<'_> {
    /// Returns the host's chain.
    pub(crate) fn host() -> Self {
        Self {
            #[cfg(not(target_arch = "wasm32"))]
            reads: &crate::testing::NoChain,
            call: PhantomData,
        }
    }

    /// Calls a function of a contract and decodes its result.
    pub fn call<C: SolCall>(&self, to: Address, call: &C) -> Result<C::Return, ChainError> {
        self.read(to, call, None)
    }

    /// Like [`call`](Self::call), at an earlier block.
    pub fn call_at<C: SolCall>(&self, block: u64, to: Address, call: &C) -> Result<C::Return, ChainError> {
        self.read(to, call, Some(block))
    }

    fn read<C: SolCall>(&self, to: Address, call: &C, at: Option<u64>) -> Result<C::Return, ChainError> {
        decode_returns::<C>(&self.call_raw(to, &call.abi_encode(), at)?)
    }

    /// Calls a contract with raw calldata and returns the raw result. `at` is the block number, `None` stands for the
    /// block of the callback.
    pub fn call_raw(&self, to: Address, data: &[u8], at: Option<u64>) -> Result<Vec<u8>, ChainError> {
        #[cfg(target_arch = "wasm32")]
        return crate::glue::chain::call(to, data, at);
        #[cfg(not(target_arch = "wasm32"))]
        self.reads.call(to, data, at)
    }

    /// Returns the events of `address` in the blocks `start..=end` whose first topic is one of `topics0`, or all events
    /// when `topics0` is empty. The range may have at most 1,000 blocks, and none above the block of the callback.
    pub fn logs(&self, address: Address, topics0: &[B256], start: u64, end: u64) -> Result<Vec<EventLog>, ChainError> {
        #[cfg(target_arch = "wasm32")]
        return crate::glue::chain::logs(address, topics0, start, end);
        #[cfg(not(target_arch = "wasm32"))]
        self.reads.logs(address, topics0, start, end)
    }

    /// Returns the header of an earlier block, or of the block of the callback with `None`.
    pub fn header(&self, at: Option<u64>) -> Result<Header, ChainError> {
        #[cfg(target_arch = "wasm32")]
        return crate::glue::chain::header(at);
        #[cfg(not(target_arch = "wasm32"))]
        self.reads.header(at)
    }
}

pub(crate) fn decode_returns<C: SolCall>(returned: &[u8]) -> Result<C::Return, ChainError> {
    let wrong = |_| format!("{} returned other types; check the contract's address and its ABI", C::SIGNATURE);
    C::abi_decode_returns_validate(returned).map_err(wrong).map_err(ChainError::Undecodable)
}
