//! The bodies of requests and replies that no lower layer defines. Their serialized forms are frozen.

use std::fmt;
use std::ops::RangeInclusive;

use eigenshift_engine_diagnosis::findings::{NodeReport, Report};
use eigenshift_engine_logic::observed::SignedObservation;
use eigenshift_ledger::Settings;
use eigenshift_ledger::state::TaskId;
#[cfg(feature = "openapi")]
use eigenshift_types::schemas;
use eigenshift_types::{Address, B256, BlockRef, Bytes, NodeId, NodeSignature, SignedJoin, TaskIndex};
use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Reports {
    pub node: NodeReport,
    /// In the order of the request.
    #[serde(deserialize_with = "bounded_reports")]
    pub questions: Vec<Report>,
}

/// Maximum number of questions in one request for reports.
pub(crate) const MAX_REPORTS: usize = 128;

/// Stops at the limit: an empty report takes three bytes in a reply, and forty times that in memory.
fn bounded_reports<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Report>, D::Error> {
    struct Bounded;

    impl<'de> Visitor<'de> for Bounded {
        type Value = Vec<Report>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            write!(f, "at most {MAX_REPORTS} reports")
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self::Value, A::Error> {
            let mut reports = Vec::new();
            while let Some(report) = items.next_element()? {
                if reports.len() == MAX_REPORTS {
                    return Err(A::Error::invalid_length(MAX_REPORTS + 1, &self));
                }
                reports.push(report);
            }
            Ok(reports)
        }
    }

    deserializer.deserialize_seq(Bounded)
}

#[derive(Serialize, Deserialize)]
pub(crate) struct TaskRequest {
    pub key: String,
    pub payload: Bytes,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ObservationProgress {
    /// How many long calls the member runs at once.
    pub capacity: u32,
    /// None while the call is queued or running.
    pub observation: Option<SignedObservation>,
}

/// What a member's operator can still sign for a task's question.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Standing {
    /// Whether it may sign the active bundle's answer.
    pub is_free: bool,
    /// Whether it has signed an answer.
    pub is_locked: bool,
    /// Whether it has unlocked that answer for the active bundle.
    pub is_unlocked: bool,
    /// Whether the task's bundle fails on its node, or is a former one that contradicts its operator's lock.
    pub has_failed: bool,
    /// A table that it accepts besides the one that the chain determines.
    pub unlocked_table: Option<u32>,
}

/// What a member's signing guard holds about the observations of an event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum LockState {
    /// No lock, or one without observations.
    Empty,
    /// The operator has unlocked the question for the active bundle.
    Unlocked,
    /// The request from which the locked answer follows.
    Signed(Bytes),
}

/// What the leader did about a trigger.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "kebab-case", tag = "outcome")]
pub enum Triggered {
    /// The leader created this task.
    Task {
        #[cfg_attr(feature = "openapi", schema(value_type = u32))]
        index: TaskIndex,
    },
    /// The leader sent this transaction, which creates the task on chain. The cluster starts the task once the transaction is confirmed.
    Planned {
        #[cfg_attr(feature = "openapi", schema(value_type = schemas::Hex32))]
        tx: B256,
    },
    /// The plugin wants no task, for this reason.
    Ignored { reason: String },
    /// An earlier trigger with the same id already created a task or transaction.
    Used,
}

/// The leader's reply to a request.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Admission {
    Admitted(Triggered),
    NotAllowed,
    NoSpareCapacity,
    OverRate { per_minute: u32, seconds: u64 },
}

/// An aggregator's reply to a response that it did not reject.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct Ack {
    /// Random for each start of the aggregator. A changed value means that the aggregator has lost earlier responses. Senders may ignore
    /// it, because they resend a response until its response key is certified.
    #[cfg_attr(feature = "openapi", schema(value_type = schemas::Hex32))]
    pub boot_id: B256,
    /// False if the aggregator has not opened the task yet. The aggregator then buffers the response for a minute.
    pub counted: bool,
}

/// One task of a batch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BatchEntry {
    pub task: TaskId,
    /// The digests of its certified responses, as the AVS's logic derives them.
    pub digests: Vec<B256>,
    /// See [`Entry::final_for`](eigenshift_engine_authority::batch::Entry::final_for). Release 0.6 ignores it, and then lacks the digests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub final_for: Option<Address>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum BatchReply {
    Signed(Bytes),
    /// The operator has not signed these tasks' responses, or not yet.
    Lacks(Vec<TaskIndex>),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RelayedBatch {
    pub aggregator: NodeId,
    /// The member that is asked to sign.
    pub to: NodeId,
    pub entries: Vec<BatchEntry>,
    /// By the aggregator's node key.
    pub signature: NodeSignature,
}

/// A member, and the message that its operator signed to join.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct MemberRecord {
    #[cfg_attr(feature = "openapi", schema(value_type = u64))]
    pub node: NodeId,
    pub join: SignedJoin,
}

/// The cluster's reply to a successful join.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct Joined {
    /// The new member's node id.
    #[cfg_attr(feature = "openapi", schema(value_type = u64))]
    pub node: NodeId,
    /// All members, including the new one. The new member checks each operator's signature before it trusts a node key.
    pub members: Vec<MemberRecord>,
}

/// An operator's join authorization, and its node's proof that it wants to join now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ProvenJoin {
    pub statement: SignedJoin,
    /// Issued by the member that receives the request.
    #[cfg_attr(feature = "openapi", schema(value_type = schemas::Hex32))]
    pub challenge: B256,
    /// The newest block that the node knows.
    pub block: BlockRef,
    /// A random id of this join attempt. The joining node keeps it only in memory, and only until it receives a reply, so a node that still
    /// knows this id cannot have voted yet.
    #[cfg_attr(feature = "openapi", schema(value_type = schemas::Hex32))]
    pub attempt: B256,
    /// The node key's signature over all other fields.
    #[cfg_attr(feature = "openapi", schema(value_type = schemas::Hex))]
    pub proof: NodeSignature,
}

/// The settings that a cluster should have next.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Proposal {
    /// One more than the number of changes so far.
    pub revision: u64,
    pub settings: Settings,
    /// How long a question is retried; 0 means a single attempt. None keeps the current deadline.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline_ms: Option<u64>,
    /// How many publishers must sign a release. None keeps the current number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub publisher_threshold: Option<u32>,
}

/// A member's release, and the settings proposal that it approves, if any.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettingsApproval {
    pub release: String,
    /// The ledger versions that the release supports.
    pub ledger: RangeInclusive<u32>,
    pub approves: Option<Proposal>,
    /// Signature over [`eigenshift_ledger::command::Claim::Settings`]. None during the cooldown after a change.
    pub signature: Option<NodeSignature>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct PartRequest {
    pub digest: B256,
    pub offset: u64,
}

pub(crate) struct Part {
    /// The length of the whole file.
    pub length: u64,
    pub bytes: Bytes,
}
