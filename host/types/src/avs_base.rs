//! The protocol of `contracts/avs/AvsBase.sol`: its events and functions, a question's form in a task, and its digests.

use alloy_sol_types::SolValue;

use crate::{Address, B256, Bytes, U256, keccak256};

alloy_sol_types::sol! {
    #![sol(all_derives)]

    struct Question {
        uint32 index;
        uint32 createdBlock;
        uint64 deadline;
        address consumer;
        uint32 callbackGas;
        bytes request;
    }

    event Asked(uint32 indexed index, Question question);
    event Answered(uint32 indexed index, bytes response);

    function answer(Question question, bytes response, bytes proof);
    /// Release 0.6 returns only the first two values.
    function avsSchemaOf(uint32 index) returns (bytes32 hash, bool isCurrent, bool needsFinality);
    function count() returns (uint32);
    function isAnswered(uint32 index) returns (bool);
    function responseWindow() returns (uint64);
    /// A contract that has this function counts as an `AvsBase`.
    function maxCallbackGas() returns (uint32);
}

/// Takes the place of the block's hash in a certificate which says that the question's block is final.
pub const FINAL_BLOCK: B256 = B256::ZERO;

/// The bytes of a question's hash that the contract's `avsSchemaHash` replaces.
const SCHEMA_MASK: B256 = B256::new(U256::from_limbs([0xffff_ffff, 0, 0, 0]).to_be_bytes());
/// Begins `abi.encode` of a dynamic struct.
const STRUCT_OFFSET: [u8; 32] = B256::with_last_byte(32).0;
/// Where a dynamic request begins within its envelope.
const REQUEST_OFFSET: [u8; 32] = B256::with_last_byte(7 * 32).0;
const ORIGIN_BYTES: usize = 6 * 32;

/// The asking contract, and its question without the request.
type Origin = (Address, u32, u32, u64, Address, u32);

/// A question, and the contract that has asked it.
///
/// A task carries it as `abi.encode` of one tuple: the contract, the question's fields, and the typed request instead of its bytes.
/// Plugins and tools thus decode it by the plugin's schema.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Envelope {
    pub contract: Address,
    pub question: Question,
}

impl Envelope {
    /// Returns a task's request. `is_dynamic` describes the request's type. `None` if the request cannot have such a type.
    #[must_use]
    pub fn encode(&self, is_dynamic: bool) -> Option<Bytes> {
        let Question { index, createdBlock, deadline, consumer, callbackGas, ref request } = self.question;
        let origin = (self.contract, index, createdBlock, deadline, consumer, callbackGas).abi_encode();
        let parts: &[&[u8]] = if is_dynamic {
            &[&STRUCT_OFFSET, &origin, &REQUEST_OFFSET, request.strip_prefix(&STRUCT_OFFSET)?]
        } else {
            &[&origin, request]
        };
        Some(parts.concat().into())
    }

    /// Reverses [`Self::encode`], and accepts no other bytes.
    #[must_use]
    pub fn decode(encoded: &[u8]) -> Option<Self> {
        // No contract has the address 32.
        let dynamic = encoded.strip_prefix(&STRUCT_OFFSET);
        let (words, rest) = dynamic.unwrap_or(encoded).split_at_checked(ORIGIN_BYTES)?;
        let (contract, index, created_block, deadline, consumer, callback_gas) =
            Origin::abi_decode_validate(words).ok()?;
        let request = match dynamic {
            Some(_) => [&STRUCT_OFFSET, rest.strip_prefix(&REQUEST_OFFSET)?].concat().into(),
            None => Bytes::copy_from_slice(rest),
        };
        let question =
            Question { index, createdBlock: created_block, deadline, consumer, callbackGas: callback_gas, request };
        Some(Self { contract, question })
    }

    /// Equals the contract's `digest`. `schema_hash` is zero if the contract states none.
    #[must_use]
    pub fn digest(&self, chain_id: u64, schema_hash: B256, response: &[u8]) -> B256 {
        let mut question = keccak256(self.question.abi_encode());
        if !schema_hash.is_zero() {
            question = (question & !SCHEMA_MASK) | (schema_hash & SCHEMA_MASK);
        }
        keccak256((U256::from(chain_id), self.contract, question, keccak256(response)).abi_encode())
    }
}

/// Returns what operators sign: the contract's `digest`, bound to the hash of the question's block or to [`FINAL_BLOCK`].
#[must_use]
pub fn bind(digest: B256, block_hash: B256) -> B256 {
    keccak256([digest.0, block_hash.0].as_flattened())
}
