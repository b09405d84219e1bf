//! The values that the host and an AVS's logic exchange.
//!
//! The logic is a WebAssembly plugin or native Rust callbacks. Both use these types, so the engine does not know which
//! one it runs. `wit/` has the same records for plugins.
//!
//! Requests and responses are bytes in the AVS's own encoding. The host does not decode them.

mod error;
mod usage;

use std::ops::RangeInclusive;
use std::time::Duration;

pub use error::{Blame, CallError, ProcessError, TransactionError};
use serde::{Deserialize, Serialize};
pub use usage::{BudgetUse, Usage, UsageTotals};

use crate::{Address, B256, BlockRef, Bytes, EventLog, OperatorId, ResponseKey, Service, TaskIndex, U256};

/// Time limit of a plugin call. A bundle may raise it for `on-task-request` and `observe`, with `[limits] time`.
pub const DEFAULT_CALL_TIME: Duration = Duration::from_secs(10);
/// Highest value of `[limits] time`.
pub const MAX_CALL_TIME: Duration = Duration::from_secs(15 * 60);

/// One task, identical on every operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Task {
    /// Unique within the AVS.
    pub index: TaskIndex,
    /// The request, in the AVS's own encoding.
    pub request: Bytes,
    /// Identifies the AVS, its chain and its service manager.
    pub service: Service,
    /// Chain reads for the task see the state after this block.
    pub reference_block: BlockRef,
    /// Timestamp of the reference block, in seconds since 1970.
    pub reference_time: u64,
}

/// A task that has no index yet. Operators call the logic's `observe` function for it before the leader proposes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Question {
    /// The request, in the AVS's own encoding.
    pub request: Bytes,
    /// Identifies the AVS, its chain and its service manager.
    pub service: Service,
    /// Chain reads see the state after this block.
    pub reference_block: BlockRef,
    /// Timestamp of the reference block, in seconds since 1970.
    pub reference_time: u64,
}

/// The value that one operator observed. The host has verified the operator and its stakes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observation {
    /// The operator that signed the value.
    pub operator_id: OperatorId,
    /// Its stake in each of the AVS's quorums.
    pub stakes: Vec<U256>,
    /// In the AVS's own encoding. Untrusted input.
    pub value: Bytes,
}

/// How the leader collects observations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ObserveSettings {
    /// Maximum size of one operator's value: 1 to 4,096 bytes. Default: 256.
    pub max_bytes: u32,
    /// How long the leader waits for more observations once the operators that have sent one reach the stake threshold: 0 to 10 s. Default:
    /// 300 ms.
    pub wait: Duration,
}

impl Default for ObserveSettings {
    fn default() -> Self {
        Self { max_bytes: 256, wait: Duration::from_millis(300) }
    }
}

/// Which tasks applications may request through the operators' application listeners.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ApplicationSettings {
    /// Maximum rate of such tasks, for the whole cluster: 1 to 60,000. Default: 60.
    pub tasks_per_minute: u32,
}

impl Default for ApplicationSettings {
    fn default() -> Self {
        Self { tasks_per_minute: 60 }
    }
}

/// How an aggregator combines answers into one transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchSettings {
    /// Maximum number of answers in a batch: 2 to 64. Default: 16.
    pub size: u32,
    /// How long a certified answer waits for others: 0 to 5 minutes. Default: 10 s.
    pub wait: Duration,
}

impl Default for BatchSettings {
    fn default() -> Self {
        Self { size: 16, wait: Duration::from_secs(10) }
    }
}

/// Human-readable metadata of a plugin. Each string is limited to 1 KiB, with control characters escaped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Descriptor {
    /// Name of the AVS's logic.
    pub name: String,
    /// Version of the AVS's logic.
    pub version: String,
    /// The encoding of requests and responses: Solidity types or a JSON schema.
    pub schema: String,
}

/// A response for the operator to sign.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Signable {
    /// The subject of the response, for example a price source.
    pub key: ResponseKey,
    /// The response, in the AVS's own encoding: at most 16 KiB.
    pub payload: Bytes,
    /// The contract checks the aggregated signature against this digest.
    pub digest: B256,
    /// Extra data for the aggregator: at most 1 KiB. The signature does not cover it.
    pub extension: Bytes,
}

/// An operator's response as the aggregator received it. The host has verified the sender, but the bytes are untrusted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerResponse {
    /// The operator that sent it.
    pub operator_id: OperatorId,
    /// The response, in the AVS's own encoding.
    pub payload: Bytes,
    /// Extra data from the operator's logic, see [`Signable::extension`].
    pub extension: Bytes,
}

/// Groups responses for aggregation: the aggregator combines the signatures of all responses with the same `AggregateKey`. It is not a
/// cryptographic key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AggregateKey {
    /// The task that the logic found in the response. The caller compares it with the expected task.
    pub task_index: TaskIndex,
    /// The subject of the response.
    pub key: ResponseKey,
    /// The digest that operators sign.
    pub digest: B256,
}

/// A transaction that the host sends from the operator's own account.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transaction {
    /// The contract or account to call.
    pub to: Address,
    /// Calldata: at most 1 MiB.
    pub data: Bytes,
    /// Value in wei.
    pub value: U256,
}

/// Contract events that create tasks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EventFilter {
    /// The contract that emits the events.
    pub address: Address,
    /// Accepted values of the first topic: at most 64. Empty matches all events.
    pub topics0: Vec<B256>,
}

/// Limits events to a range of blocks. It selects no event that the logic's filters do not select.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subscription {
    /// The source chain. None for the AVS's own chain.
    pub chain_id: Option<u64>,
    pub filter: EventFilter,
    /// In that chain's block numbers. An event that matches several subscriptions must be in the range of one.
    pub blocks: RangeInclusive<u64>,
}

/// Who assigns task indexes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Numbering {
    /// The logic never returns an index.
    Cluster,
    /// The logic may return indexes below 2^31. Those that the cluster assigns start there.
    Contract,
}

/// What prompts the leader to create a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Trigger {
    /// A timer fired.
    Timer {
        /// Its name in the configuration or in `avs.toml`.
        name: String,
        /// Unix time in seconds, divided by the period.
        slot: u64,
    },
    /// A contract emitted an event that one of the filters matches.
    Event(EventLog),
    /// A manual trigger: an administrator sent these bytes.
    Request(Bytes),
}

/// A task for the leader to propose.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewTask {
    /// The index that the contract assigned to the task. With `None`, the cluster assigns the next index.
    pub index: Option<TaskIndex>,
    /// The request, in the AVS's own encoding: at most 64 KiB.
    pub request: Bytes,
    /// How many response keys must be certified: from 1 to the manifest's `keys-per-task`.
    pub keys_expected: u32,
}

/// What the leader does about a trigger.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TriggerPlan {
    /// Propose this task.
    Create(NewTask),
    /// Send this transaction, which creates the task on chain. The contract's event then creates the task in the
    /// cluster.
    Transact(Transaction),
    /// Do not create a task. The string gives the reason.
    Ignore(String),
}

/// A certificate in the form that a contract needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SubmissionCertificate {
    /// The response key: the subject of the result.
    pub key: ResponseKey,
    /// The result, in the AVS's own encoding.
    pub payload: Bytes,
    /// The digest that the operators signed.
    pub digest: B256,
    /// Quorum numbers, ascending.
    pub quorums: Vec<u8>,
    /// Signature and non-signers: the ABI encoding of the last argument of `checkSignatures`.
    pub proof: Bytes,
}

/// What the aggregator does with the certificates that a task has so far.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SubmissionDecision {
    /// The result is complete: send this transaction.
    Submit(Transaction),
    /// Wait for more certificates.
    NotYet,
    /// The result cannot be completed, even with more certificates. The string gives the reason.
    Fail(String),
}

/// An operator that may become the next leader or aggregator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// The hash of the operator's BLS key, see [`OperatorId`].
    pub operator_id: OperatorId,
    /// Its stake in each of the AVS's quorums.
    pub stakes: Vec<U256>,
}
