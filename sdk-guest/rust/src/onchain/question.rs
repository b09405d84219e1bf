//! Decode the request that the host builds from a contract's question.

use alloy_sol_types::{SolType, sol_data};

use crate::codec::Malformed;
use crate::{Address, Payload};

/// What a contract records about a question, beside the request. The digest covers all of it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Origin {
    /// The contract that asked.
    pub contract: Address,
    /// The question's number in that contract.
    pub index: u32,
    /// The block whose stakes count.
    pub created_block: u32,
    /// The end of the response window, in seconds since 1970.
    pub deadline: u64,
    /// The contract that is called with the answer, or zero.
    pub consumer: Address,
    /// The gas that the consumer gets.
    pub callback_gas: u32,
}

/// A task's request. It holds the typed request instead of its bytes, so that tools can display it by the schema.
pub struct Envelope<R> {
    pub(super) origin: Origin,
    pub(super) request: R,
}

type Uint32 = sol_data::Uint<32>;
type Fields<R> = (sol_data::Address, Uint32, Uint32, sol_data::Uint<64>, sol_data::Address, Uint32, R);

impl<R: Clone + SolType<RustType = R>> Payload for Envelope<R> {
    fn encode(&self) -> Vec<u8> {
        let Origin { contract, index, created_block, deadline, consumer, callback_gas } = self.origin;
        let fields = (contract, index, created_block, deadline, consumer, callback_gas, self.request.clone());
        abi_encode::<Fields<R>>(&fields)
    }

    /// Accepts only the canonical encoding. The host copies the contract's bytes without knowing their types, and
    /// operators sign those bytes, so the plugin must not answer a lossy reading of them.
    fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let malformed = |cause| {
            Malformed::new(format_args!(
                "{cause}; the contract must pass abi.encode of the request in its event Schema, and strings must be \
                 valid UTF-8"
            ))
        };
        let fields = <Fields<R> as SolType>::abi_decode_validate(bytes)
            .map_err(|_| malformed("it does not have the types of the plugin's schema"))?;
        if abi_encode::<Fields<R>>(&fields) != bytes {
            return Err(malformed("its encoding is not canonical"));
        }
        let (contract, index, created_block, deadline, consumer, callback_gas, request) = fields;
        Ok(Self { origin: Origin { contract, index, created_block, deadline, consumer, callback_gas }, request })
    }
}

/// Encodes without a bound on alloy's private trait `SolTypeValue`, which `RustType` implies.
fn abi_encode<T: SolType>(value: &T::RustType) -> Vec<u8> {
    T::abi_encode(value)
}
