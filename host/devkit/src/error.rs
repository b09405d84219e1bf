//! The error of this crate's commands.

use std::io;
use std::time::Duration;

use eigenshift_engine::RequestError;
use eigenshift_env::files::FileError;
use eigenshift_types::ids::InvalidId;
use eigenshift_types::{Address, Outcome, TaskIndex};

use crate::author::contract::CallDataError;
use crate::author::{AuthorError, InputError};
use crate::cluster::STEP_TIMEOUT;
use crate::localnet::LocalnetError;

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    #[error(transparent)]
    File(#[from] FileError),
    #[error("the chain: {0}")]
    Chain(#[from] eigenshift_chain::Error),
    #[error(transparent)]
    Node(#[from] eigenshift_node::NodeError),
    /// Commands for plugin authors print the error's code too.
    #[error("{code}: {0}", code = .0.code())]
    Author(#[from] AuthorError),

    // The cluster in this process.
    #[error(transparent)]
    AvsId(InvalidId),
    /// A node refused to create a task or to propose a bundle.
    #[error("{code}: {0}", code = .0.code())]
    Request(RequestError),
    #[error("no operator is running")]
    NoOperator,
    #[error("an operator's node stopped")]
    NodeStopped,
    #[error("there is no leader after {STEP_TIMEOUT:?}")]
    NoLeader,
    #[error("waiting until {condition}: the node stopped")]
    WaitInterrupted { condition: String },
    #[error("waiting until {condition}: not done after {timeout:?}")]
    WaitTimedOut { condition: String, timeout: Duration },

    // `eigenshift demo`.
    #[error(
        "the Byzantine operator of --differing must have less than a third of the stake: choose --operators {min} or more"
    )]
    TooFewOperators { min: u32 },
    #[error("--batch sends one answer alone, and needs two more for a batch: choose --tasks {min} or more")]
    TooFewTasks { min: u32 },
    #[error("--from {from} with --tasks {tasks} needs {needed} rows, the prices have {rows}: choose a lower number")]
    TooFewRows { from: u32, tasks: u32, needed: usize, rows: usize },
    #[error(
        "EigenLayer's contracts are not part of this program: agree to their download in a terminal, or with \
         `eigenshift team rehearse --serve --yes`, or set EIGENSHIFT_EIGENLAYER to their file"
    )]
    NoEigenLayer,
    #[error("cannot download EigenLayer's contracts: {0}; EIGENSHIFT_CRATES_URL can name a mirror")]
    Download(#[from] eigenshift_release::SourceError),
    #[error(transparent)]
    Package(#[from] eigenshift_eigenlayer_code::PackageError),
    #[error("EigenLayer's contracts: {0}")]
    EigenLayer(#[from] eigenshift_eigenlayer::DeployError),
    #[error("the task has no answer on chain: {0:?}")]
    NotConfirmed(Outcome),
    #[error("the contract has no answer to task {0}")]
    NoAnswer(TaskIndex),

    // `eigenshift devnet`.
    #[error("there is no row {row} of prices: the last row is {rows}")]
    NoSuchRow { row: u32, rows: usize },
    /// The caller's function could not read an operator's keys.
    #[error("{0}")]
    Keys(Box<dyn std::error::Error + Send + Sync>),
    #[error("the contracts are not at the addresses in the example configurations: start a fresh chain")]
    UnexpectedAddresses,

    // `eigenshift team rehearse`.
    #[error("the endpoint is not a local anvil ({0}): start `anvil`, and pass its URL as --rpc")]
    NotAnvil(eigenshift_chain::Error),
    #[error("--rollup-rpc has the chain id of --rpc: start the second anvil with --chain-id 1337")]
    SameChain,

    // `eigenshift team localnet`.
    #[error("{code}: {0}", code = .0.code())]
    Localnet(#[from] LocalnetError),

    // `eigenshift dev`.
    #[error("cannot serve the chain: {0}")]
    Listen(io::Error),
    #[error("--source-contract names chain {0}, which avs.toml does not list under [[chain]]")]
    UnlistedChain(u64),
    #[error("avs.toml has no event trigger for chain {0}: write --source-contract {0}:ADDRESS=FILE")]
    NoSourceAddress(u64),
    #[error("two contracts have the address {address} on chain {chain}: write --source-contract {chain}:ADDRESS=FILE")]
    SourceAddressTaken { chain: u64, address: Address },
    #[error("chain {0} is new in avs.toml, or has another lag: restart `eigenshift dev`")]
    SourceChainChanged(u64),
    #[error(transparent)]
    Input(#[from] InputError),
    #[error(transparent)]
    Question(CallDataError),
    #[error("standard input: {0}")]
    Stdin(io::Error),
    #[error("a line of standard input has more than {max_bytes} bytes")]
    LineTooLong { max_bytes: u64 },
    #[error("no task was created: {0}")]
    TaskNotCreated(Box<Error>),
    /// An operator refused a new build. `reason` is the text that it reported to the ledger.
    #[error("{reason}")]
    BundleRefused { reason: String },
    #[error("{count} of {total} tasks have no result")]
    TasksWithoutResult { count: u64, total: u64 },
}
