//! How a callback requests a signature.

use async_trait::async_trait;
use eigenshift_types::Bytes;
use eigenshift_types::logic::{CallError, Signable};

use crate::signing::guard::GuardError;

/// Signs responses to one task with the operator's BLS key, and nothing else.
#[async_trait]
pub trait Signer: Send + Sync {
    /// Signs one response. Returns the BLS signature over its digest, uncompressed: 64 bytes on BN254, 192 on
    /// BLS12-381.
    async fn sign(&self, response: &Signable) -> Result<Bytes, SignError>;
}

/// Signs nothing. Used for dry runs that only determine what the logic would sign.
pub(crate) struct DryRunSigner;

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
