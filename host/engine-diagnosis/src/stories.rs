//! Single questions as teams and operators look them up: rows of a search, and the whole story of one.

#[cfg(feature = "openapi")]
use eigenshift_types::schemas;
use eigenshift_types::{Address, B256, BlockRef, Bytes, Certificate, NodeId, TaskIndex};
use serde::{Deserialize, Serialize};

use crate::answers::SignedAnswer;
use crate::causes::{Cause, Diagnosis};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "kebab-case")]
pub enum QuestionKind {
    /// An event of the AVS's chain.
    Event,
    /// An event of a source chain, which also has its transaction.
    SourceEvent,
    /// A slot of a timer or schedule.
    Slot,
    /// A request of an administrator or an application.
    Request,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "kebab-case")]
pub enum QuestionState {
    Open,
    /// The contract has an answer, or a result that stays off chain is certified.
    Answered,
    /// It has ended without an answer.
    Closed,
}

/// A question, slot or request that the ledger retains.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct QuestionRow {
    /// `BLOCK:LOG_INDEX` of an event. For a slot or request, the task's index.
    pub id: String,
    pub kind: QuestionKind,
    /// The transaction that emitted the event.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<schemas::Hex32>))]
    pub tx: Option<B256>,
    #[cfg_attr(feature = "openapi", schema(value_type = Option<u32>))]
    pub task: Option<TaskIndex>,
    pub state: QuestionState,
    /// Why it is closed, or that somebody else has answered it. The text may come from a plugin or another member.
    pub ending: Option<String>,
    /// Time since its block. None if the ledger has forgotten that.
    pub age_seconds: Option<u64>,
    /// Attempts that failed, or that the plugin postponed. Once a question has ended, only those that this node remembers.
    pub failed_attempts: u32,
    /// The bundle of the latest attempt.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<schemas::Hex32>))]
    pub bundle: Option<B256>,
    /// That bundle's name and version, if this node has loaded it.
    pub version: Option<String>,
    /// From the task's creation to its answer, if this node saw both.
    pub latency_ms: Option<u64>,
    /// The transaction that carries the answer. While the question is open, it may not be mined.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<schemas::Hex32>))]
    pub answer_tx: Option<B256>,
    /// Set while the question is open.
    pub diagnosis: Option<Diagnosis>,
    /// The start of the request in the plugin's types, such as `matchId "away-4"`. Absent if the request is not public, this
    /// node lacks it or its schema, or the two do not match.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request: Option<String>,
    /// The same for the first certified result.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<String>,
}

/// Selects questions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::IntoParams))]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "openapi", into_params(parameter_in = Query))]
pub struct QuestionSearch {
    /// The start of an id or a transaction's hash, a task's index, or a part of a cause, error, version, or decoded
    /// request or result. Case is ignored, and so is anything after 128 bytes.
    pub text: Option<String>,
    #[cfg_attr(feature = "openapi", param(inline))]
    pub state: Option<QuestionState>,
    #[cfg_attr(feature = "openapi", param(inline))]
    pub cause: Option<Cause>,
    /// The number of matching rows to skip.
    pub offset: Option<usize>,
    /// The maximum number of rows: at most 100, which is the default.
    pub limit: Option<usize>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct QuestionPage {
    /// Newest first.
    pub rows: Vec<QuestionRow>,
    /// Number of matching rows on all pages.
    pub total: usize,
}

/// An attempt that has ended, as this node saw it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AttemptRecord {
    /// Counted from 1.
    pub number: u32,
    #[cfg_attr(feature = "openapi", schema(value_type = schemas::Hex32))]
    pub bundle: B256,
    /// The bundle's name and version, if this node has loaded it.
    pub version: Option<String>,
    /// Its last aggregator.
    #[cfg_attr(feature = "openapi", schema(value_type = u64))]
    pub aggregator: NodeId,
    /// Unix time.
    pub ended_at_ms: u64,
    /// `finalized`, `done`, `answered`, `expired` or `failed`.
    pub outcome: String,
    pub is_certified: bool,
    /// Whether it ended only because the plugin asked for a later attempt.
    #[serde(default)]
    pub is_delayed: bool,
    /// What went wrong on this node, or the aggregator's reason for a failure.
    pub detail: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "kebab-case")]
pub enum OperatorState {
    /// Its signature is in the certificate.
    Certified,
    /// It says that it has signed.
    Signed,
    /// It has no response, or none yet.
    Missing,
    /// Its node gave no report, or is not a member.
    Unknown,
}

/// What one operator did with a question. Except for `certified`, this is its own word.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct OperatorOutcome {
    /// None if the operator has stake, but is not a member.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<u64>))]
    pub node: Option<NodeId>,
    #[cfg_attr(feature = "openapi", schema(value_type = schemas::Address))]
    pub operator: Address,
    /// Its share of the first quorum.
    pub stake_percent: Option<u8>,
    pub state: OperatorState,
    pub cause: Option<Cause>,
    /// Why it has no response, or why its response or transaction fails.
    pub detail: Option<String>,
    /// Withheld while an attempt runs.
    pub responses: Vec<SignedAnswer>,
    /// Each of `responses` in the plugin's types. Empty text for one that cannot be decoded.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub decoded_responses: Vec<String>,
}

/// Everything that a node knows about one question.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Story {
    pub question: QuestionRow,
    pub reference_block: Option<BlockRef>,
    /// That block's timestamp, if the ledger has it.
    pub reference_time: Option<u64>,
    /// The task's request, if there is a task. That of an administrator or an application is withheld.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<schemas::Hex>))]
    pub request: Option<Bytes>,
    /// Whether an attempt is in progress. It is not in `attempts`.
    pub is_running: bool,
    /// Oldest first: the first attempt and the latest seven that have ended since this node started.
    pub attempts: Vec<AttemptRecord>,
    pub operators: Vec<OperatorOutcome>,
    pub certificates: Vec<Certificate>,
    /// Like the question's `request`, in up to 8 KiB.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub decoded_request: Option<String>,
    /// The payload of each of `certificates` in the plugin's types. Empty text for one that cannot be decoded.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub decoded_results: Vec<String>,
}

/// The questions that have one name. A transaction may ask several.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Explanation {
    /// The story of the first open question, or else of the first question. None if the ledger has no such question:
    /// the cluster has not read the event yet, the plugin ignores it, or it ended too long ago.
    pub story: Option<Story>,
    /// Up to 100 further questions of the same transaction.
    pub others: Vec<QuestionRow>,
}
