//! Errors from the individual steps of processing a task.
//!
//! Workers retry each of these errors for as long as the ledger assigns them the duty. A failure that ends a task is not an error of this
//! kind: it is recorded in the ledger as the task's outcome.

use eigenshift_chain::Error as ChainError;
use eigenshift_engine_authority::guard::GuardError;
use eigenshift_engine_diagnosis::failures::Failure;
use eigenshift_engine_outbox::IntentError;
use eigenshift_env::threads::PoolClosed;
use eigenshift_ledger::reply::CommandError;
use eigenshift_types::BlockRef;
use eigenshift_types::logic::{CallError, ProcessError, TransactionError};
use tokio::task::JoinError;

use crate::rpc::requests::{Dependency, RequestError};

/// Why this node could not complete a step that needs its RPC endpoint, its plugin or the cluster.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StepError {
    #[error(transparent)]
    Chain(#[from] ChainError),
    #[error("block {0} is not known")]
    UnknownBlock(BlockRef),
    /// This node's head is still below the block.
    #[error("block {0} is not known here yet")]
    FutureBlock(BlockRef),
    #[error("the final block is not known")]
    UnknownFinalBlock,
    #[error("the contract logs its certificates for mirrors, and block {0} is not final here yet")]
    AwaitsFinality(BlockRef),
    #[error(transparent)]
    Plugin(#[from] CallError),
    #[error("the active bundle is not loaded here yet")]
    ActiveBundleNotLoaded,
    #[error("the task's bundle is not loaded here yet")]
    BundleNotLoaded,
    /// The plugin derives no digest from a certified payload.
    #[error(transparent)]
    Payload(#[from] ProcessError),
    #[error("a certificate does not match its operator set")]
    CertificateMismatch,
    #[error("the ledger has no settings yet")]
    NoSettings,
    #[error(transparent)]
    Ledger(#[from] CommandError),
    /// A command that may need the voters' approval was not approved, or not committed.
    #[error(transparent)]
    Cluster(#[from] RequestError),
    #[error(transparent)]
    Pool(#[from] PoolClosed),
    #[error(transparent)]
    Job(#[from] JoinError),
}

impl From<StepError> for RequestError {
    fn from(error: StepError) -> Self {
        use StepError as E;
        let dependency = match &error {
            E::Chain(_) | E::UnknownBlock(_) | E::FutureBlock(_) | E::UnknownFinalBlock | E::AwaitsFinality(_) => {
                Dependency::Chain
            }
            E::Plugin(_) | E::Payload(_) | E::ActiveBundleNotLoaded | E::BundleNotLoaded => Dependency::Plugin,
            E::Pool(_) | E::Job(_) => Dependency::Disk,
            E::CertificateMismatch | E::NoSettings | E::Ledger(_) => Dependency::Cluster,
            E::Cluster(error) => error.dependency,
        };
        Self::waiting_for(dependency, error)
    }
}

impl From<GuardError> for RequestError {
    fn from(error: GuardError) -> Self {
        Self::waiting_for(Dependency::Disk, error)
    }
}

impl Failure for StepError {
    fn label(&self) -> &'static str {
        match self {
            Self::Chain(_) => "chain",
            Self::UnknownBlock(_) | Self::FutureBlock(_) | Self::UnknownFinalBlock | Self::AwaitsFinality(_) => {
                "unknown-block"
            }
            Self::Plugin(error) | Self::Payload(ProcessError::Call(error)) => error.code(),
            Self::ActiveBundleNotLoaded | Self::BundleNotLoaded => "bundle-not-loaded",
            Self::Payload(ProcessError::Rejected { .. }) | Self::CertificateMismatch => "certificate",
            Self::NoSettings | Self::Ledger(_) => "cluster",
            Self::Cluster(error) => match error.dependency {
                Dependency::Chain => "chain",
                Dependency::Plugin => "plugin",
                Dependency::Disk => "internal",
                Dependency::Cluster => "cluster",
            },
            Self::Pool(_) | Self::Job(_) => "internal",
        }
    }
}

/// Why this node could not send or track a transaction that submits a task's result, or that creates a task.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SubmitError {
    #[error(transparent)]
    Step(#[from] StepError),
    #[error(transparent)]
    Intent(#[from] IntentError),
    /// This node's operator does not allow the transaction. Another member may send it.
    #[error(transparent)]
    Policy(TransactionError),
    #[error("there is no finality certificate yet: {0}")]
    NoFinalityCertificate(String),
    #[error("the task's bundle does not submit results")]
    SubmitsNothing,
    #[error("no transaction intent is recorded")]
    NoIntent,
    #[error("the plugin returned no call")]
    NoCall,
}

impl From<ChainError> for SubmitError {
    fn from(error: ChainError) -> Self {
        Self::Step(error.into())
    }
}

impl From<CallError> for SubmitError {
    fn from(error: CallError) -> Self {
        Self::Step(error.into())
    }
}

impl Failure for SubmitError {
    fn label(&self) -> &'static str {
        match self {
            Self::Step(error) => error.label(),
            Self::Intent(IntentError::Chain(_) | IntentError::TooMuchGas(_)) => "chain",
            Self::Intent(IntentError::Payment(_)) => "payment",
            Self::Intent(IntentError::Ledger(_)) | Self::NoFinalityCertificate(_) => "cluster",
            Self::Policy(_) => "policy",
            Self::SubmitsNothing | Self::NoIntent | Self::NoCall => "internal",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_source_of_errors_has_its_own_label() {
        let errors: [SubmitError; 4] = [
            ChainError::NotFinalized.into(),
            CallError::OutOfFuel.into(),
            StepError::CertificateMismatch.into(),
            IntentError::Ledger(CommandError::Stopped).into(),
        ];
        assert_eq!(errors.map(|error| error.label()), ["chain", "plugin-out-of-fuel", "certificate", "cluster"]);
    }
}
