//! Why `eigenshift task verify FILE` fails.

use eigenshift_chain::registry::verify::ProofError;
use eigenshift_env::files::FileError;
use eigenshift_types::ResponseKey;

/// Why `eigenshift task verify` does not accept a result file.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ResultFileError {
    /// The result, the component or the manifest cannot be read, or is too long.
    #[error(transparent)]
    File(#[from] FileError),
    /// The file is not a result from the API for applications, or has a format of a later release.
    #[error("the file is not a task's result: {0}")]
    Malformed(String),
    /// The task was still open, or ended without a certificate.
    #[error("the file has no certificate: get the result again once the task is certified")]
    NoCertificate,
    /// Anybody can deploy a registry and sign with all of its stake, so the command never takes the registry from the file.
    #[error("name the contracts that you trust with {0}; take their addresses from the AVS's team, not from the file")]
    NotPinned(&'static str),
    /// The result is for another chain, registry, service or quorum than the command line names.
    #[error("the result does not match {flag}: it has {found}")]
    Mismatch { flag: &'static str, found: String },
    /// The endpoint does not reply, lacks the state of the reference block, or has another kind of contract at the registry's address.
    /// The result may still be valid.
    #[error("--rpc: {0}")]
    Chain(#[from] eigenshift_chain::Error),
    /// A reorg has dropped the reference block, the endpoint is behind, or the file is forged.
    #[error("the chain has no block {0} with the result's hash and timestamp: check that the endpoint is up to date")]
    Block(u64),
    /// Operators who signed with old stakes may have withdrawn them since.
    #[error("the result counts stakes that are {seconds} s old: raise --max-age if you accept that")]
    TooOld { seconds: u64 },
    /// The proof does not show that the registry's operators signed the message.
    #[error("the proof for key {key} is invalid: {why}")]
    Proof { key: ResponseKey, why: Box<ProofError> },
    /// The proof is valid, but too little stake has signed.
    #[error(
        "key {key} is signed by {percent} % of the stake in quorum {quorum}, and --threshold demands {threshold} %"
    )]
    BelowThreshold { key: ResponseKey, quorum: u8, percent: u8, threshold: u8 },
    /// The plugin of `--component` cannot be loaded or called. One that needs secrets or configuration values cannot be used here.
    #[error("--component: {0}")]
    Plugin(String),
    /// The operators signed a message that does not belong to the file's payload or task.
    #[error("the payload for key {key} is not what the operators signed: {why}")]
    Payload { key: ResponseKey, why: String },
    /// The signed message is not the SDKs' task digest of this payload and task. Somebody has altered the file, or the
    /// plugin has a digest of its own.
    #[error(
        "the payload and request for key {key} are not proven: the file was altered, or the plugin has its own digest; \
         in that case, add --component and --service-manager"
    )]
    NotProven { key: ResponseKey },
    /// The signatures prove the payload, but would also fit another request: the plugin's digest does not cover it.
    #[error(
        "the signatures for key {key} do not prove the request: do not rely on this result, and ask the AVS's team \
         for a digest that covers the request"
    )]
    Request { key: ResponseKey },
}

impl ResultFileError {
    pub(crate) const fn code(&self) -> &'static str {
        match self {
            Self::File(_) => "result-unreadable",
            Self::Malformed(_) => "result-malformed",
            Self::NoCertificate => "result-not-certified",
            Self::NotPinned(_) => "result-registry-not-pinned",
            Self::Mismatch { .. } => "result-mismatch",
            Self::Chain(_) => "result-endpoint",
            Self::Block(_) => "result-block-unknown",
            Self::TooOld { .. } => "result-too-old",
            Self::Proof { .. } => "result-proof-invalid",
            Self::BelowThreshold { .. } => "result-below-threshold",
            Self::Plugin(_) => "result-plugin-unusable",
            Self::Payload { .. } => "result-payload-not-signed",
            Self::NotProven { .. } => "result-not-proven",
            Self::Request { .. } => "result-request-not-signed",
        }
    }
}
