//! OpenAPI schemas of the bodies whose types belong to other crates. No value of these types is ever built.
//!
//! Each type has the JSON encoding of its namesake, so change both together. `cargo xtask test openapi` checks them against a node.

pub use eigenshift_engine::status::schemas::{Address, BlockRef, Certificate, Hex, Hex32, Service, Settings};
use serde::Serialize;
use utoipa::ToSchema;

/// There is nothing to report.
#[derive(Serialize, ToSchema)]
#[serde(untagged)]
pub enum Null {
    Nothing,
}

/// The length of `avs.toml` as 4 bytes (big-endian), the text of `avs.toml`, and the WebAssembly component.
#[derive(Serialize, ToSchema)]
#[schema(format = Binary)]
pub struct Bundle(pub String);

/// What one operator did with one task, as its own node reports it.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Answer {
    Signed { responses: Vec<SignedAnswer>, refused: Option<String> },
    Missing { why: String },
    Unknown { why: String },
}

/// A response that an operator signed.
#[derive(Serialize, ToSchema)]
pub struct SignedAnswer {
    pub key: Hex,
    pub digest: Hex32,
    /// The first 256 bytes of the payload.
    pub payload: Hex,
    /// The size of the whole payload, in bytes.
    pub size: u64,
}

/// An operator's signatures over two digests for one response key of one task.
#[derive(Serialize, ToSchema)]
pub struct Evidence {
    pub task: u32,
    pub key: Hex,
    /// The operator's id.
    pub operator: Hex32,
    /// `bn254`, `bls12-381` or `ecdsa`.
    pub curve: String,
    /// The operator's verification key, uncompressed.
    pub public_key: Hex,
    pub first: ConflictingResponse,
    pub second: ConflictingResponse,
}

#[derive(Serialize, ToSchema)]
pub struct ConflictingResponse {
    pub digest: Hex32,
    pub signature: Hex,
    pub payload: Hex,
    pub extension: Hex,
}

#[derive(Serialize, ToSchema)]
pub struct ChallengeRequest {
    /// The newest ledger version that the joining node supports.
    pub ledger: u32,
}

#[derive(Serialize, ToSchema)]
pub struct Challenge {
    pub service: Service,
    pub cluster_id: Hex32,
    pub epoch: u64,
    /// The only member that accepts a join for this challenge.
    pub issuer: u64,
    /// Valid for a minute and for one join.
    pub challenge: Hex32,
}

/// An operator declares that the node with this key and these URLs represents it in a cluster.
#[derive(Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Join {
    pub service: Service,
    pub cluster_id: Hex32,
    pub operator: Address,
    pub raft_url: String,
    pub http_url: String,
    pub node_key: Hex32,
    /// A recent block.
    pub block: BlockRef,
    pub issuer: u64,
    pub challenge: Hex32,
}

#[derive(Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SignedJoin {
    pub join: Join,
    /// The operator account's EIP-712 signature, 65 bytes.
    pub signature: Hex,
}

/// An operator's join authorization, and its node's proof that it wants to join now.
#[derive(Serialize, ToSchema)]
pub struct ProvenJoin {
    pub statement: SignedJoin,
    pub challenge: Hex32,
    /// The newest block that the node knows.
    pub block: BlockRef,
    /// A random id of this attempt.
    pub attempt: Hex32,
    /// The node key's signature over all other fields, 64 bytes.
    pub proof: Hex,
}

#[derive(Serialize, ToSchema)]
pub struct Joined {
    /// The new member's id.
    pub node: u64,
    /// All members, including the new one.
    pub members: Vec<MemberRecord>,
}

#[derive(Serialize, ToSchema)]
pub struct MemberRecord {
    pub node: u64,
    pub join: SignedJoin,
}

/// An operator's signed response, and the node that sends it.
#[derive(Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ResponseEnvelope {
    pub cluster_id: Hex32,
    pub epoch: u64,
    pub node: u64,
    pub task: u32,
    /// How often the task was reassigned, as far as the sender knows.
    pub assignment_epoch: u64,
    /// The response key, 1 to 64 bytes.
    pub key: Hex,
    pub payload: Hex,
    pub digest: Hex32,
    /// Data from the plugin for the aggregator. The operator's signature does not cover it.
    pub extension: Hex,
    /// The operator's signature over `digest`.
    pub signature: Hex,
    /// The node key's signature over all other fields, 64 bytes.
    pub envelope_signature: Hex,
}

#[derive(Serialize, ToSchema)]
pub struct Ack {
    /// Changes when the aggregator restarts.
    pub boot_id: Hex32,
    /// False if the aggregator buffers the response until it knows the task.
    pub counted: bool,
}

/// What the leader did about a request.
#[derive(Serialize, ToSchema)]
#[serde(tag = "outcome", rename_all = "kebab-case")]
pub enum Triggered {
    Task { index: u32 },
    Planned { tx: Hex32 },
    Ignored { reason: String },
    Used,
}

/// Identifies a waiting question by the index of its task, or by the block number and the log index of its event.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum QuestionName {
    Task(u32),
    Event(Vec<u64>),
}

/// The settings that a cluster should have next.
#[derive(Serialize, ToSchema)]
pub struct Proposal {
    /// The status's `settings_revision` plus one.
    pub revision: u64,
    pub settings: Settings,
    /// How long a question is retried; 0 means one attempt. If omitted, the deadline does not change.
    pub deadline_ms: Option<u64>,
}

/// The questions that had no result when the majority was lost.
#[derive(Serialize, ToSchema)]
pub struct OpenAtLoss {
    /// Whether the successor will answer them.
    pub are_answered: bool,
    pub count: u64,
    /// Pairs of `BLOCK:LOG_INDEX` and the hash of the transaction that emitted the event.
    pub oldest: Vec<Vec<String>>,
}
