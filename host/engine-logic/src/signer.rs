//! How a callback requests a signature.

use async_trait::async_trait;
use eigenshift_types::logic::{CallError, Signable};
use eigenshift_types::{B256, BlockRef, Bytes, NodeId, frame};

/// Signs responses to one task with the operator's BLS key, and nothing else.
#[async_trait]
pub trait Signer: Send + Sync {
    /// Signs one response. Returns the BLS signature over its digest, uncompressed: 64 bytes on BN254, 192 on
    /// BLS12-381.
    async fn sign(&self, response: &Signable) -> Result<Bytes, SignError>;
}

/// Signs nothing. Used for dry runs that only determine what the logic would sign.
pub struct DryRunSigner;

#[async_trait]
impl Signer for DryRunSigner {
    async fn sign(&self, _: &Signable) -> Result<Bytes, SignError> {
        Ok(Bytes::new())
    }
}

/// Why the node did not sign.
#[derive(Debug, thiserror::Error)]
pub enum SignError {
    #[error("the logic returned {found} responses, but a task has 1 to {most}")]
    Count { found: usize, most: usize },
    /// The logic's aggregator callback rejects the response that the logic itself produced.
    #[error("the logic rejects its own response ({code}): {message}")]
    Rejected { code: String, message: String },
    /// The logic's aggregator callback derives a different task, key or digest from the response.
    #[error("the logic asks to sign a digest that `on-leader-process-task-response` does not derive from the response")]
    Derivation,
    #[error(transparent)]
    Call(CallError),
    #[error(transparent)]
    Guard(#[from] GuardError),
}

/// Why the signing guard refuses to sign.
#[derive(Debug, thiserror::Error)]
pub enum GuardError {
    /// The guard's file is damaged.
    #[error(
        "the signing guard cannot be opened: {0}; without it nothing may be signed: rejoin with an empty data directory"
    )]
    Open(#[source] redb::Error),
    /// The disk is full or failing, or this user has no permission to use the guard's file.
    #[error("the signing guard cannot be used: {0}; nothing is signed until this is fixed and the node is restarted")]
    Storage(String),
    /// The bytes on disk differ from those that the guard wrote.
    #[error("a record of the signing guard is corrupt: {0}; rejoin with an empty data directory")]
    Corrupt(#[from] frame::FrameError),
    /// The data directory was copied from another node, or files of two nodes were mixed.
    #[error(
        "the signing guard belongs to node {found} and its key, but this is node {expected} or its node.key differs: never copy or mix data directories; rejoin with an empty one"
    )]
    OtherNode { found: NodeId, expected: NodeId },
    /// The node was a member before, but the guard's file is gone.
    #[error(
        "the signing guard is missing though this node is a member: what it signed is unknown; rejoin with an empty data directory"
    )]
    Missing,
    /// The node runs on an old copy of its data. It signs again once it has recovered.
    #[error("this node is recovering from an old copy of its data, and signs nothing yet")]
    Recovering,
    /// The plugin or native logic returned a response that conflicts with one that was already signed.
    #[error("digest {signed} was signed for this task and key before; {asked} is refused")]
    Equivocation { signed: B256, asked: B256 },
    /// The operator has responded to another task with this index, whose event was in this block.
    #[error(
        "another task with this index was answered in block {0}; this one waits until the chain has dropped that block"
    )]
    OtherBlock(BlockRef),
    /// The guard has deleted the records of tasks as old as this one.
    #[error("the task is older than the signing guard's floor, so this operator may have signed it before")]
    Pruned,
    #[error("the host is shutting down")]
    Closed,
}

impl From<redb::Error> for GuardError {
    fn from(error: redb::Error) -> Self {
        Self::Storage(error.to_string())
    }
}
