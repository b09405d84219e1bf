//! The parameters and results of the callbacks. Unless a field says otherwise, their values are equal on every
//! operator.

use alloy_sol_types::{SolType, SolValue};

use crate::{Address, B256, SubmissionError, U256};

/// A block, identified by number and hash: after a reorganisation of the chain, another block may have the same number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BlockId {
    /// Height of the block.
    pub number: u64,
    /// Hash of the block's header.
    pub hash: B256,
}

/// The AVS that a callback runs for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Service {
    /// Name of the AVS in the operators' configuration.
    pub avs: String,
    /// EIP-155 id of the chain with the AVS's contracts.
    pub chain_id: u64,
    /// Address of the AVS's service manager contract.
    pub service_manager: Address,
}

/// A task of the cluster, with its request decoded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Task<T> {
    /// Number of the task. When a contract created the task, it is the contract's number.
    pub index: u32,
    /// The AVS's own request type.
    pub request: T,
    /// The AVS that the task belongs to.
    pub service: Service,
    /// Chain reads for this task return the state at this block.
    pub reference_block: BlockId,
    /// Timestamp of the reference block, in seconds since 1970. Use it as the current time.
    pub reference_time: u64,
}

/// The subject of a response, such as the name of a price source: 1 to 64 bytes. Each response to a task needs a
/// distinct key. The key must be the same on every operator, because the aggregator combines the signatures with the
/// same key and digest.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ResponseKey(Vec<u8>);

impl ResponseKey {
    /// Length of the longest key, in bytes.
    pub const MAX: usize = 64;

    /// Creates a key. Returns `None` if it is empty or too long.
    #[must_use]
    pub fn new(bytes: impl Into<Vec<u8>>) -> Option<Self> {
        let bytes = bytes.into();
        (1..=Self::MAX).contains(&bytes.len()).then_some(Self(bytes))
    }

    /// Returns the key `0`, for an AVS with one response per task.
    #[must_use]
    pub fn single() -> Self {
        Self(b"0".to_vec())
    }

    /// Makes a key from a name in a Solidity `bytes32`, without the zero bytes at its end. When all bytes are zero, the
    /// key is one zero byte.
    #[must_use]
    pub fn trimmed(name: B256) -> Self {
        let length = name.iter().rposition(|byte| *byte != 0).map_or(1, |last| last + 1);
        Self(name.iter().take(length).copied().collect())
    }

    /// Returns the key's 1 to 64 bytes.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Returns the key's 1 to 64 bytes.
    #[must_use]
    pub fn into_bytes(self) -> Vec<u8> {
        self.0
    }
}

/// A response for the host to sign.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Signable<K, E> {
    /// The subject of the response.
    pub key: ResponseKey,
    /// The AVS's own response type.
    pub response: K,
    /// The operators sign this digest, and the contract checks the aggregated signature against it.
    pub digest: B256,
    /// Data for the aggregator, which the signature does not cover.
    pub extension: E,
}

/// The operator that sent a response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer<E> {
    /// keccak256 of the operator's G1 key. The host has verified it.
    pub operator_id: B256,
    /// The extension that came with the response. `None` when it is empty, and when a node checks a certificate:
    /// certificates do not contain extensions.
    pub extension: Option<E>,
}

/// The aggregator combines all signatures that have equal values here.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AggregateKey {
    /// Index of the task.
    pub task_index: u32,
    /// The subject of the response.
    pub key: ResponseKey,
    /// The signed digest.
    pub digest: B256,
}

/// A transaction that the host sends from the operator's account.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Transaction {
    /// Address of the contract.
    pub to: Address,
    /// The calldata.
    pub data: Vec<u8>,
    /// Amount in wei.
    pub value: U256,
}

impl Transaction {
    /// Creates a transaction that calls a contract function and sends no ether.
    pub fn call<C: alloy_sol_types::SolCall>(to: Address, call: &C) -> Self {
        Self { to, data: call.abi_encode(), value: U256::ZERO }
    }
}

/// An event of a contract.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EventLog {
    /// Address of the contract.
    pub address: Address,
    /// The indexed values. The first topic is the hash of the event's signature.
    pub topics: Vec<B256>,
    /// The values that are not indexed.
    pub data: Vec<u8>,
    /// The block with the event.
    pub block: BlockId,
    /// Hash of the transaction that emitted the event.
    pub transaction_hash: B256,
    /// Index of the event in its block.
    pub log_index: u32,
}

/// The header of a block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Header {
    /// Number and hash of the block.
    pub block: BlockId,
    /// In seconds since 1970.
    pub timestamp: u64,
}

/// Something that may create a task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Trigger {
    /// A timer of the configuration.
    Timer {
        /// Name of the timer.
        name: String,
        /// Seconds since 1970, divided by the timer's period.
        slot: u64,
    },
    /// A contract event. The host waits for the cluster's number of confirmations first.
    Event(EventLog),
    /// Data that an operator's administrator sent.
    Request(Vec<u8>),
}

/// What the leader does about a trigger.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Plan<T> {
    /// Create a task. Its reference block is the block of the event, or the block of the call when no event triggered
    /// it.
    Create {
        /// The contract's number of the task. `None`: the cluster gives the task the next free number.
        index: Option<u32>,
        /// The AVS's own request type.
        request: T,
        /// Number of different response keys that the task needs.
        keys_expected: u32,
    },
    /// Send a transaction that creates the task on chain. It must not send ether. The contract's event is then the
    /// trigger for [`Plan::Create`].
    Transact(Transaction),
    /// Do nothing, for this reason.
    Ignore(String),
}

/// The events that trigger [`TaskSource::on_trigger`](crate::TaskSource::on_trigger).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EventFilter {
    /// Address of the contract.
    pub address: Address,
    /// The event's first topic must be one of these.
    pub topics0: Vec<B256>,
}

/// Proof that operators with enough stake signed a response, with everything that a contract needs to check it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Certificate<K> {
    /// The subject of the response.
    pub key: ResponseKey,
    /// The AVS's own response type.
    pub response: K,
    /// The signed digest.
    pub digest: B256,
    /// Numbers of the task's quorums, in ascending order.
    pub quorums: Vec<u8>,
    /// Signature and non-signers: the ABI encoding of the last argument of the contract's `checkSignatures`. Use
    /// [`Certificate::proof_as`] to put it into a call.
    pub proof: Vec<u8>,
}

impl<K> Certificate<K> {
    /// Decodes the proof as the struct that the contract takes: `NonSignerStakesAndSignature` of EigenLayer's
    /// middleware, or `SignatureParams` of this project's registry.
    pub fn proof_as<P: SolValue + From<<P::SolType as SolType>::RustType>>(&self) -> Result<P, SubmissionError> {
        let why = "the certificates are for another kind of registry: check `registry-kind` and `curve`";
        P::abi_decode_validate(&self.proof).map_err(|_| SubmissionError::Other(why.to_owned()))
    }
}

/// What the aggregator does with the certificates so far.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    /// They are enough: send this transaction.
    Submit(Transaction),
    /// Wait for more certificates.
    NotYet,
    /// The task cannot be answered any more. It fails with this reason.
    Fail(String),
}

/// An operator that [`Rotation::next`](crate::Rotation::next) may choose.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Candidate {
    /// keccak256 of the operator's G1 key.
    pub operator_id: B256,
    /// The operator's stake in each quorum of the AVS.
    pub stakes: Vec<U256>,
}
