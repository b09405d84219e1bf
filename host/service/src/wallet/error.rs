//! Why `eigenshift operator sign` stops.

use eigenshift_types::{Address, Amount};

use crate::operator::OperatorError;

/// Why the operator's wallet cannot register the operator, fund its sender, or authorize its node.
#[derive(Debug, thiserror::Error)]
pub enum WalletError {
    /// The wallet file is missing or damaged, or it is another kind of file.
    #[error(
        "{0} is missing, or is not a valid wallet file: copy it from the node again, or delete it there and run `eigenshift avs join` again"
    )]
    File(String),
    /// The join authorization in the wallet file is about to expire, or names a block that is not on the chain.
    #[error("the wallet file is out of date: run `eigenshift avs join` again, and then this command with its new file")]
    Outdated,
    /// The endpoint does not reply, or serves another chain than the wallet file names.
    #[error("{flag}: {error}")]
    Endpoint { flag: &'static str, error: Box<eigenshift_chain::Error> },
    /// Operators register on another chain than the AVS's, and `--source-rpc` is missing.
    #[error("operators of this AVS register on chain {0}: name your endpoint of that chain with --source-rpc")]
    NoSourceRpc(u64),
    /// The key file or the wallet has another account than the operator's.
    #[error("the file is for the operator {operator}, not for {found}: run the command again with that account's key")]
    OtherAccount { operator: Address, found: Address },
    /// The registration would revert. Usually, the team has not admitted the operator.
    #[error(
        "the AVS refuses to register {operator}, because {why}: check your stake, and ask its team to run `eigenshift team allow \
         LAUNCH_FILE {operator}`; then run `eigenshift avs join` and this command again"
    )]
    Refused { operator: Address, why: String },
    /// One of EigenLayer's delays has not passed.
    #[error(
        "{what} from block {block} on, in about {days} days: run `eigenshift avs join` again then, and this command with its new file"
    )]
    Delayed { what: &'static str, block: u64, days: u64 },
    /// The operator's account cannot pay for a transaction, or for the sender's balance.
    #[error(
        "{account} has {have} on chain {chain_id}, and needs {need} to {what}: send it ether or lower --fund, and run the command again"
    )]
    NoFunds { account: Address, chain_id: u64, have: Box<Amount>, need: Box<Amount>, what: &'static str },
    /// The state of the registry rules out the next step.
    #[error("{0}")]
    Step(Box<OperatorError>),
    /// The file names a false registry, the registry no longer states what was shown, or a transaction needs too much gas.
    #[error(
        "stopped, because {0}: compare the wallet file with the descriptor, and ask the AVS's team before you try again"
    )]
    Suspicious(String),
    /// Foundry's `cast` is not installed, or the wallet has rejected a request.
    #[error(
        "cast did not {what} ({why}): check that Foundry is installed and the wallet is unlocked, and run the command again; it skips \
         what is done"
    )]
    Cast { what: &'static str, why: String },
}

impl WalletError {
    /// Returns the stable, machine-readable name of the error.
    pub const fn code(&self) -> &'static str {
        match self {
            Self::File(_) => "wallet-file",
            Self::Outdated => "wallet-outdated",
            Self::Endpoint { .. } | Self::NoSourceRpc(_) => "wallet-endpoint",
            Self::OtherAccount { .. } => "wallet-other-account",
            Self::Refused { .. } => "wallet-refused",
            Self::Delayed { .. } => "wallet-delayed",
            Self::NoFunds { .. } => "wallet-no-funds",
            Self::Step(_) => "wallet-step",
            Self::Suspicious(_) => "wallet-suspicious",
            Self::Cast { .. } => "wallet-cast",
        }
    }
}
