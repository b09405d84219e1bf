//! The open and the recently closed questions, as operators see them.

use eigenshift_engine_diagnosis::causes::{Diagnosis, DiagnosisGroup, Headline};
use eigenshift_ledger::queue::Closing;
#[cfg(feature = "openapi")]
use eigenshift_types::schemas;
use eigenshift_types::{B256, NodeId, TaskIndex};
use serde::{Deserialize, Serialize};

use super::stakes::NeededOperator;

/// A question that has a task, or is waiting for a retry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct QuestionStatus {
    /// `BLOCK:LOG_INDEX` of its event.
    pub id: String,
    /// The transaction that emitted the event.
    #[cfg_attr(feature = "openapi", schema(value_type = schemas::Hex32))]
    pub tx: B256,
    /// The question's task. None until a task has been created for it.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<u32>))]
    pub task: Option<TaskIndex>,
    /// Time since the block that contains its event.
    pub age_seconds: u64,
    /// Failed attempts.
    pub attempts: u32,
    /// Whether an attempt is in progress.
    pub is_running: bool,
    /// The error that holds it up, or else what it waits for. The text may come from another member.
    pub reason: String,
    /// Voters whose operators want to abandon it.
    #[cfg_attr(feature = "openapi", schema(value_type = Vec<u64>))]
    pub abandoned_by: Vec<NodeId>,
    #[serde(default)]
    pub diagnosis: Option<Diagnosis>,
    /// The start of its decoded request, if this node knows that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ClosedQuestion {
    /// `BLOCK:LOG_INDEX` of its event.
    pub id: String,
    #[cfg_attr(feature = "openapi", schema(value_type = schemas::Hex32))]
    pub tx: B256,
    #[cfg_attr(feature = "openapi", schema(value_type = Option<u32>))]
    pub task: Option<TaskIndex>,
    pub why: Closing,
    /// The start of its decoded request, if this node knows that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request: Option<String>,
}

/// A question that the active bundle rejects. The next activation reopens it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct DeclinedQuestion {
    /// `BLOCK:LOG_INDEX` of its event.
    pub id: String,
    #[cfg_attr(feature = "openapi", schema(value_type = schemas::Hex32))]
    pub tx: B256,
    /// The plugin's text, as the leader reported it.
    pub reason: String,
    /// The start of its decoded request, if this node knows that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request: Option<String>,
}

/// A schedule's slot or an application's request, after a failed attempt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct WaitingTrigger {
    /// `slot START of NAME`, or `request`.
    pub name: String,
    #[cfg_attr(feature = "openapi", schema(value_type = Option<u32>))]
    pub task: Option<TaskIndex>,
    pub attempts: u32,
    pub reason: String,
    pub diagnosis: Option<Diagnosis>,
}

/// A slot or request that gets no further attempt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ClosedTrigger {
    pub name: String,
    #[cfg_attr(feature = "openapi", schema(value_type = u32))]
    pub task: TaskIndex,
    pub why: Closing,
}

/// After an activation, a sweep offers the new bundle the unanswered events from block `floor` to block `cursor`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SweepStatus {
    pub floor: u64,
    /// The block that the sweep has reached. None while no sweep runs.
    pub next: Option<u64>,
    pub cursor: u64,
}

/// The lists of questions are sorted oldest first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Questions {
    /// The 1,024 oldest open questions. A search pages through all.
    pub open: Vec<QuestionStatus>,
    /// The last 256 questions that were closed without a result from this cluster, and are not open again.
    pub closed: Vec<ClosedQuestion>,
    /// Number of open questions in the ledger that `open` omits.
    #[serde(default)]
    pub unlisted: usize,
    /// The newest 256.
    #[serde(default)]
    pub declined: Vec<DeclinedQuestion>,
    /// At most 256, slots first.
    #[serde(default)]
    pub triggers: Vec<WaitingTrigger>,
    /// The last 256.
    #[serde(default)]
    pub closed_triggers: Vec<ClosedTrigger>,
    /// The same as `questions` in the status.
    #[serde(default)]
    pub summary: QuestionsStatus,
}

/// Summary of the open questions: contract events that the plugin turns into tasks, and that have no result yet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct QuestionsStatus {
    /// Total number, including `waiting` and `backlog`.
    pub open: usize,
    /// Number of questions with a failed attempt.
    pub waiting: usize,
    /// Estimated number of questions that exist on chain but are not in the ledger yet. The estimate may be 30 seconds old, and may include
    /// events that the plugin ignores.
    pub backlog: usize,
    pub oldest_age_seconds: Option<u64>,
    /// Why the oldest open question has no result.
    pub reason: Option<String>,
    /// The ten oldest open questions in the ledger.
    pub oldest: Vec<QuestionStatus>,
    /// For how long after its block's timestamp a question keeps being retried. None if it gets a single attempt.
    pub deadline_ms: Option<u64>,
    /// The block of a waiting question, if none of this node's endpoints has that block's state.
    pub unreadable_block: Option<u64>,
    /// None if an activation starts no sweep, because the settings have no deadline.
    #[serde(default)]
    pub sweep: Option<SweepStatus>,
    /// Whether so many questions wait that new ones stay on chain.
    #[serde(default)]
    pub is_intake_paused: bool,
    /// Whether blocks whose logs this node's endpoints have pruned may hold open questions.
    #[serde(default)]
    pub has_pruned_logs: bool,
    /// How often the plugin has ignored an event on this node, since the node started.
    #[serde(default)]
    pub ignored_events: u64,
    /// Number of questions that the active bundle rejects. They do not count as open.
    #[serde(default)]
    pub declined: usize,
    /// Number of slots and requests with a failed attempt.
    #[serde(default)]
    pub waiting_triggers: usize,
    #[serde(default)]
    pub headline: Option<Headline>,
    /// All open questions, slots and requests, by cause and party: those that need somebody first, then the largest.
    #[serde(default)]
    pub groups: Vec<DiagnosisGroup>,
    #[serde(default)]
    pub needed_operators: Vec<NeededOperator>,
    /// Absent unless the active bundle is slow, or long calls of an earlier one remain.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub long_calls: Option<LongCallsStatus>,
    /// Why the active bundle is active, if the latest activation was an automatic rollback. The text may come from a plugin.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollback: Option<String>,
}

/// This node's calls of `on-task-request` and `observe` for bundles whose `limits.time` exceeds 10 seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct LongCallsStatus {
    pub running: usize,
    /// Number of calls that wait for a slot.
    pub queued: usize,
    /// The active bundle's `limits.time`, or 0 if that bundle is not slow.
    pub limit_seconds: u64,
}

/// Advice for an operator whose endpoints lack the state of a question's block.
#[must_use]
pub fn archive_advice(block: u64) -> String {
    format!(
        "the plugin fails on a question of block {block}, whose state no endpoint of this node has: if it calls contracts at \
         that block, add an archive endpoint to `rpc`"
    )
}
