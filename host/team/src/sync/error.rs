//! Why `team sync` refuses.

use std::path::PathBuf;

use eigenshift_release::SourceError;
use eigenshift_types::ClusterId;

use crate::TeamError;

/// The team's files cannot be synchronized with the cluster.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SyncError {
    #[error(transparent)]
    Team(#[from] TeamError),
    #[error(transparent)]
    Source(#[from] SourceError),
    /// The launch has not published its first release, which writes the descriptor.
    #[error("there is no descriptor at {}: finish `eigenshift team launch` first, or restore the file", .0.display())]
    NoDescriptor(PathBuf),
    /// The descriptor lists no member yet, or no member replies with the status of this AVS.
    #[error(
        "no member reports a cluster of this AVS: when the first operator has run `eigenshift avs join --bootstrap`, give its node's \
         public URL with --member. A node that has just started may still be compiling the plugin, which can take minutes: try again \
         when its join has printed its checks"
    )]
    NoMember,
    /// No member that replies belongs to the cluster that the descriptor or `--cluster-id` names.
    #[error(
        "the members report the cluster {reported}, not {expected}: ask another member with --member; if the operators confirm that \
         they have replaced the cluster, add --cluster-id {reported}"
    )]
    OtherCluster { expected: ClusterId, reported: ClusterId },
    /// Another command changed the lock file after the plan was shown.
    #[error("the lock file has changed in the meantime: run `eigenshift team sync` again")]
    LockChanged,
}

impl SyncError {
    /// Returns the stable, machine-readable name of the error.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::Team(error) => error.code(),
            Self::Source(error) => error.code(),
            Self::NoDescriptor(_) => "sync-no-descriptor",
            Self::NoMember => "sync-no-member",
            Self::OtherCluster { .. } => "sync-other-cluster",
            Self::LockChanged => "sync-lock-changed",
        }
    }
}

impl From<eigenshift_chain::Error> for SyncError {
    fn from(error: eigenshift_chain::Error) -> Self {
        Self::Team(error.into())
    }
}
