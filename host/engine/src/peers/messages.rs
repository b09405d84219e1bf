//! Every request between members. Names and encodings are frozen: the previous release sends and expects them.

use std::time::Duration;

use bytes::Bytes;
use eigenshift_consensus::{Charge, Refusal, Sender};
use eigenshift_engine_diagnosis::answers::Answer;
use eigenshift_engine_logic::observed::{ObservationRequest, SignedObservation};
use eigenshift_ledger::TriggerId;
use eigenshift_ledger::command::Attempt;
use eigenshift_ledger::queue::{QuestionId, QueueUpdate};
use eigenshift_ledger::state::TaskId;
use eigenshift_types::logic::Trigger;
use eigenshift_types::{B256, NodeId, NodeSignature, ResponseEnvelope, SignedJoin, TaskIndex};

use super::bodies::{
    Ack, Admission, BatchEntry, BatchReply, Joined, LockState, ObservationProgress, Part, PartRequest, ProvenJoin,
    RelayedBatch, Reports, SettingsApproval, Standing, TaskRequest, Triggered,
};
use super::charges;
use super::request::{Canonical, Empty, Encoding, Json, Lenient, Null, Prefixed, Request, Timed};

/// The leader itself may wait 30 seconds for capacity to open another task.
const LEADER_TIMEOUT: Duration = Duration::from_secs(35);
const APPROVAL_TIMEOUT: Duration = Duration::from_secs(10);
/// If it expires, the response is sent to the aggregator's public HTTP API instead.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(3);
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
pub(crate) const PING_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum size of an operator's response. The cluster settings allow payloads of up to 64 KiB.
const MAX_RESPONSE_BYTES: usize = 80 * 1024;

/// Declares a type for each request, and its variants of [`RequestKind`] and [`Incoming`].
macro_rules! requests {
    ($(
        $(#[$doc:meta])*
        $name:ident = $kind:literal: $body_encoding:ident($body:ty) -> $reply_encoding:ident($reply:ty),
        from $sender:ident, costs $charge:ident
        $(, timeout $timeout:ident)? $(, max_bytes $max_bytes:ident)?;
    )*) => {
        $(
            $(#[$doc])*
            pub(crate) enum $name {}

            impl Request for $name {
                const KIND: RequestKind = RequestKind::$name;
                $(const MAX_BYTES: usize = $max_bytes;)?
                type Body = $body;
                type BodyEncoding = $body_encoding;
                type Reply = $reply;
                type ReplyEncoding = $reply_encoding;
            }

            $(impl Timed for $name {
                const TIMEOUT: Duration = $timeout;
            })?
        )*

        /// The kinds of requests between members. Any release may add some. The enum is exhaustive all the same, so
        /// that the simulator does not compile until it attacks a new kind.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum RequestKind {
            $($(#[$doc])* $name,)*
        }

        impl RequestKind {
            pub const ALL: &[Self] = &[$(Self::$name,)*];

            /// The name on the wire.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$name => $kind,)*
                }
            }

            /// Who may send the request, and what it costs.
            pub(crate) const fn terms(self) -> (Sender, Charge) {
                match self {
                    $(Self::$name => (Sender::$sender, charges::$charge),)*
                }
            }

            pub(crate) fn decode(self, body: &[u8]) -> Result<Incoming, Refusal> {
                Ok(match self {
                    $(Self::$name => {
                        Incoming::$name($name::read(body)?, <$reply_encoding as Encoding<$reply>>::encode)
                    })*
                })
            }
        }

        /// A decoded request, with the function that encodes its reply.
        #[allow(clippy::large_enum_variant, reason = "taken apart at once")]
        pub(crate) enum Incoming {
            $($name($body, fn(&$reply) -> Bytes),)*
        }
    };
}

requests! {
    /// Asks the leader to create a task.
    CreateTask = "trigger": Json(TaskRequest) -> Json(Triggered), from Member, costs TASKS, timeout LEADER_TIMEOUT;
    /// Asks the leader to create a task for an application.
    ApplicationTask = "application-task": Json(TaskRequest) -> Json(Admission),
        from Member, costs TASKS, timeout LEADER_TIMEOUT;
    /// Asks the leader to rotate to the next leader or aggregator.
    Rotate = "rotate": Null(()) -> Json(()), from Member, costs CHANGES, timeout LEADER_TIMEOUT;
    /// Asks the leader to skip the backoff of waiting questions.
    Retry = "retry": Json(Option<QuestionId>) -> Json(usize), from Member, costs CHANGES, timeout LEADER_TIMEOUT;
    /// Asks the leader to add an operator to the cluster.
    Join = "join": Json(SignedJoin) -> Json(Joined), from Member, costs CHANGES, timeout LEADER_TIMEOUT;
    /// Like `Join`, for a join authorization with its proof.
    JoinStatement = "join-statement": Json(ProvenJoin) -> Json(Joined),
        from Member, costs CHANGES, timeout LEADER_TIMEOUT;
    /// Asks the leader to remove a member.
    Remove = "remove": Json(NodeId) -> Json(()), from Member, costs CHANGES, timeout LEADER_TIMEOUT;

    /// Asks a voter to approve a new member.
    ApproveJoin = "approve-join": Json(SignedJoin) -> Json(NodeSignature),
        from Leader, costs APPROVALS, timeout APPROVAL_TIMEOUT;
    /// Like `ApproveJoin`, for a join authorization with its proof.
    ApproveStatement = "approve-statement": Json(ProvenJoin) -> Json(NodeSignature),
        from Leader, costs APPROVALS, timeout APPROVAL_TIMEOUT;
    /// Asks a voter to approve a member's removal.
    ApproveRemoval = "approve-removal": Json(NodeId) -> Json(NodeSignature),
        from Leader, costs APPROVALS, timeout APPROVAL_TIMEOUT;
    /// Asks a voter to approve a bundle's activation.
    ApproveActivation = "approve-activation": Json(B256) -> Json(NodeSignature),
        from Leader, costs APPROVALS, timeout APPROVAL_TIMEOUT;
    /// Asks a voter to confirm that a task creation transaction is mined.
    ApproveMined = "approve-mined": Json(TriggerId) -> Json(NodeSignature),
        from Leader, costs APPROVALS, timeout APPROVAL_TIMEOUT;
    /// Asks a voter to approve that a task ends without a result.
    ApproveEnd = "approve-end": Json(TaskId) -> Json(NodeSignature),
        from Member, costs ENDINGS, timeout APPROVAL_TIMEOUT;
    /// Asks a voter to confirm that the contract has a task's answer.
    ApproveAnswered = "approve-answered": Json(TaskId) -> Json(NodeSignature),
        from Member, costs ENDINGS, timeout APPROVAL_TIMEOUT;
    /// Asks a voter to approve that another task takes a task's index.
    ApproveReplacement = "approve-replacement": Json(TaskId) -> Json(NodeSignature),
        from Leader, costs ATTEMPTS, timeout APPROVAL_TIMEOUT;
    /// Asks a voter to approve a question's next attempt.
    ApproveAttempt = "approve-attempt": Json(Attempt) -> Json(NodeSignature),
        from Leader, costs ATTEMPTS, timeout APPROVAL_TIMEOUT;
    /// Asks a voter to approve changes to the question queue.
    ApproveQueue = "approve-queue": Json(QueueUpdate) -> Json(NodeSignature),
        from Leader, costs ATTEMPTS, timeout APPROVAL_TIMEOUT;

    /// Asks for a member's observation.
    Observe = "observe": Canonical(ObservationRequest) -> Canonical(SignedObservation), from Leader, costs ATTEMPTS;
    /// Starts a member's observation under a slow bundle, or asks for its value.
    PollObservation = "poll-observation": Canonical(ObservationRequest) -> Canonical(ObservationProgress),
        from Leader, costs ATTEMPTS;
    /// Asks a leader for the timer slot or payload from which it created a task.
    Cause = "cause": Json(TriggerId) -> Json(Option<Trigger>), from Member, costs LOOKUPS;
    /// Asks whether a member's plugin rejects a trigger as invalid.
    Rejects = "rejects": Json(TriggerId) -> Json(bool), from Member, costs LOOKUPS, timeout REPORT_TIMEOUT;
    /// Asks what a member's operator can still sign for a task.
    TaskStanding = "task-standing": Json(TaskId) -> Json(Standing), from Member, costs LOOKUPS, timeout REPORT_TIMEOUT;
    /// Asks for the observations to which a member's operator has signed an answer.
    LockedRequest = "locked-request": Json(QuestionId) -> Json(LockState),
        from Leader, costs LOOKUPS, timeout REPORT_TIMEOUT;
    /// Delivers a response to the task's aggregator.
    Response = "response": Canonical(ResponseEnvelope) -> Json(Ack),
        from Member, costs RESPONSES, timeout DELIVERY_TIMEOUT, max_bytes MAX_RESPONSE_BYTES;
    /// Delivers several responses, each of which is counted or rejected on its own.
    Responses = "responses": Canonical(Vec<ResponseEnvelope>) -> Canonical(Vec<Result<Ack, Refusal>>),
        from Member, costs RESPONSES, timeout DELIVERY_TIMEOUT, max_bytes MAX_RESPONSE_BYTES;
    /// Asks whether and how a member's operator responded to a task.
    ResponseRecord = "answer": Json(TaskIndex) -> Json(Answer), from Member, costs LOOKUPS, timeout REPORT_TIMEOUT;
    /// Asks what holds a member up on some questions, each with the number of its event's block.
    Findings = "findings": Json(Vec<(TriggerId, u64)>) -> Json(Reports),
        from Member, costs STATUS, timeout PING_TIMEOUT, max_bytes MAX_RESPONSE_BYTES;
    /// Asks a member to sign a batch of responses that its operator has already signed.
    SignBatch = "sign-batch": Json(Vec<BatchEntry>) -> Json(BatchReply),
        from Member, costs LOOKUPS, max_bytes MAX_RESPONSE_BYTES;
    /// Like `SignBatch`, from a learner through a voter to an outbound-only member.
    RelayBatch = "relay-batch": Json(RelayedBatch) -> Json(BatchReply),
        from Member, costs LOOKUPS, max_bytes MAX_RESPONSE_BYTES;
    /// Asks for a part of a bundle.
    BundlePart = "bundle": Json(PartRequest) -> Prefixed(Part), from Member, costs DOWNLOADS;
    /// Asks for a part of the shared map with this root.
    StatePart = "state-part": Json(PartRequest) -> Prefixed(Part), from Member, costs MAP_PARTS;
    /// Exchanges the release version and the approved settings proposal with a member.
    Stance = "stance": Lenient(Option<SettingsApproval>) -> Lenient(Option<SettingsApproval>),
        from Member, costs STATUS;

    /// Asks for the index of the last log entry that a member has applied.
    Applied = "applied": Empty(()) -> Json(u64), from Member, costs STATUS;
    /// Asks how long a member's disk takes to write a log entry, in milliseconds.
    Disk = "disk": Empty(()) -> Json(u64), from Member, costs STATUS, timeout PING_TIMEOUT;
    /// Asks for the number of the newest block that a member knows.
    Head = "head": Empty(()) -> Json(u64), from Member, costs STATUS, timeout PING_TIMEOUT;
    /// Asks for a member's Unix time in milliseconds.
    Time = "time": Empty(()) -> Json(u64), from Member, costs STATUS, timeout PING_TIMEOUT;
    /// Asks whether a member can read a source chain, given its id and a timestamp of the AVS's chain.
    ReadsSource = "reads-source": Json((u64, u64)) -> Json(bool), from Member, costs STATUS, timeout PING_TIMEOUT;
    /// Asks whether a member can reach the node given in the request.
    Reaches = "reaches": Json(NodeId) -> Json(bool), from Member, costs PROBES;
    /// Asks a voter whether it is ready to abandon the leader given in the request.
    Opposes = "opposes": Json(NodeId) -> Json(bool), from Voter, costs STATUS, timeout PING_TIMEOUT;
}

impl RequestKind {
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|kind| kind.name() == name)
    }

    /// Whether a request with this body reaches its handler.
    #[must_use]
    pub fn accepts(self, body: &[u8]) -> bool {
        self.decode(body).is_ok()
    }
}
