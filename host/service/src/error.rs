//! The error of operations that have several steps.

use eigenshift_types::AvsId;

use crate::authorize::AuthorizeError;
use crate::join::JoinError;
use crate::keys::KeyError;
use crate::operator::{NotYet, OperatorError};
use crate::transactions::SendingError;
use crate::upkeep::UpkeepError;
use crate::wallet::WalletError;

/// Why a configured node cannot start, register or join.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ServiceError {
    #[error(transparent)]
    File(#[from] eigenshift_env::files::FileError),
    #[error("the chain: {0}")]
    Chain(#[from] eigenshift_chain::Error),
    #[error(transparent)]
    Node(#[from] eigenshift_node::NodeError),
    #[error(transparent)]
    Authorize(#[from] AuthorizeError),
    #[error(transparent)]
    Operator(#[from] OperatorError),
    #[error(transparent)]
    NotYet(#[from] NotYet),
    #[error("{code}: {0}", code = .0.code())]
    Key(#[from] KeyError),
    #[error("{code}: {0}", code = .0.code())]
    Transaction(#[from] SendingError),
    #[error("{code}: {0}", code = .0.code())]
    Join(#[from] JoinError),
    #[error("{code}: {0}", code = .0.code())]
    Wallet(#[from] WalletError),
    #[error("{code}: {0}", code = .0.code())]
    Release(#[from] eigenshift_release::ReleaseError),
    #[error("{code}: {0}", code = .0.code())]
    Source(#[from] eigenshift_release::SourceError),
    #[error("{code}: {0}", code = .0.code())]
    Upkeep(#[from] UpkeepError),
    #[error("--bootstrap {0}: the configuration has no AVS with that id")]
    UnknownAvs(AvsId),
    /// The node cannot continue, and must be stopped with [`Node::kill`](eigenshift_node::Node::kill).
    #[error("{0}")]
    Fatal(String),
}
