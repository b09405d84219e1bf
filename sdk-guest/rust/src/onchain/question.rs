//! Convert a question between the form that `AvsBase` takes and the form that a task carries.

use alloy_sol_types::{SolEvent, SolType, sol_data};

use crate::codec::Malformed;
use crate::{Address, B256, EventLog, Payload, SourceError, U256, keccak256};

/// The part of `AvsBase` that plugins use.
pub(super) mod base {
    alloy_sol_types::sol! {
        struct Question {
            uint32 index;
            uint32 createdBlock;
            uint64 deadline;
            address consumer;
            uint32 callbackGas;
            bytes request;
        }

        event Asked(uint32 indexed index, Question question);

        function answer(Question question, bytes response, bytes proof) external;
        function isAnswered(uint32 index) external view returns (bool);
    }
}

/// The bytes of a question's hash that the contract's `avsSchemaHash` replaces.
const SCHEMA_MASK: B256 = B256::new(U256::from_limbs([0xffff_ffff, 0, 0, 0]).to_be_bytes());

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

    fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let malformed = |_| Malformed::new("expected abi.encode of the question in the plugin's schema");
        let (contract, index, created_block, deadline, consumer, callback_gas, request) =
            <Fields<R> as SolType>::abi_decode_validate(bytes).map_err(malformed)?;
        Ok(Self { origin: Origin { contract, index, created_block, deadline, consumer, callback_gas }, request })
    }
}

/// Encodes without a bound on alloy's private trait `SolTypeValue`, which `RustType` implies.
fn abi_encode<T: SolType>(value: &T::RustType) -> Vec<u8> {
    T::abi_encode(value)
}

impl<R: Payload> Envelope<R> {
    /// Reads an `Asked` event. The contract has stored the hash of the request's bytes, so a request that would be
    /// encoded differently could never be answered.
    pub(super) fn from_event(log: &EventLog) -> Result<Self, SourceError> {
        let question = base::Asked::decode_raw_log_validate(log.topics.iter().copied(), &log.data)
            .map_err(|_| SourceError::InvalidTrigger("the event does not have the fields of Asked".to_owned()))?
            .question;
        let request = R::decode_canonical(&question.request).map_err(|error| {
            SourceError::InvalidTrigger(format!(
                "the request of question {} is {error}; the contract must pass abi.encode of the request in its \
                 event Schema, and strings must be valid UTF-8",
                question.index
            ))
        })?;
        let origin = Origin {
            contract: log.address,
            index: question.index,
            created_block: question.createdBlock,
            deadline: question.deadline,
            consumer: question.consumer,
            callback_gas: question.callbackGas,
        };
        Ok(Self { origin, request })
    }

    pub(super) fn question(&self) -> base::Question {
        base::Question {
            index: self.origin.index,
            createdBlock: self.origin.created_block,
            deadline: self.origin.deadline,
            consumer: self.origin.consumer,
            callbackGas: self.origin.callback_gas,
            request: self.request.encode().into(),
        }
    }

    /// Equals `AvsBase.digest`.
    pub(super) fn digest(&self, chain_id: u64, schema: &str, response: &[u8]) -> B256 {
        let mut question = keccak256(abi_encode::<base::Question>(&self.question()));
        if let Some(stated) = schema.rsplit_once(" // ").and_then(|(_, hash)| hash.parse::<B256>().ok()) {
            question = (question & !SCHEMA_MASK) | (stated & SCHEMA_MASK);
        }
        let preimage = (U256::from(chain_id), self.origin.contract, question, keccak256(response));
        keccak256(alloy_sol_types::SolValue::abi_encode(&preimage))
    }
}
