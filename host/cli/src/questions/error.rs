//! The errors of `eigenshift task questions` and `eigenshift task explain`.

/// Why a question cannot be looked up.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LookupError {
    /// Most members that replied have no such question in their ledger.
    #[error(
        "the cluster knows no question {name} ({members}). Its event may not be confirmed yet, or wait in the backlog \
         (`eigenshift task questions` says why); the plugin may not subscribe to it, or ignore it; it may be older \
         than the cluster's `start-block` ({start}); or it ended too long ago. An index finds only questions with a \
         task: try the transaction's hash. To see what the plugin does with a transaction, set RPC_URL to an endpoint of \
         the AVS's chain, and run this in the plugin's project:\n{replay}"
    )]
    UnknownQuestion { name: String, members: String, start: String, replay: String },
}

impl LookupError {
    /// The stable code, for scripts.
    pub(crate) const fn code(&self) -> &'static str {
        match self {
            Self::UnknownQuestion { .. } => "question-not-found",
        }
    }
}
