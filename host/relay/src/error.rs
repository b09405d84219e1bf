//! The crate's error type.

use std::net::SocketAddr;
use std::path::PathBuf;

use eigenshift_env::files::FileError;
use eigenshift_types::Address;

/// Why `eigenshift relay` fails, or cannot deliver an answer yet.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RelayError {
    /// `relay.toml`, or a file that it names, is missing or invalid.
    #[error("{0}")]
    Config(#[from] FileError),
    /// Two relays must not share their cursors.
    #[error("another relay uses {0}: stop it, or give this one its own `data-dir`")]
    Locked(PathBuf),
    /// The relay cannot read or write its data directory.
    #[error("cannot access {path}: {why}; check the permissions and the free disk space")]
    Disk { path: PathBuf, why: String },
    /// A cursor fails its checksum, or a newer release wrote it.
    #[error(
        "{0} is damaged, or from a newer release: delete it, and set `from-block` to a block that has been delivered"
    )]
    DamagedCursor(PathBuf),
    /// A cursor was written for another chain, contract or mirror.
    #[error("{0} belongs to another AVS or mirror: rename the destination, or choose another `data-dir`")]
    ForeignCursor(PathBuf),
    /// The address in `metrics` is in use, or is not this machine's.
    #[error("cannot listen on {address}: {why}; change `metrics`")]
    Listen { address: SocketAddr, why: std::io::Error },
    /// A request to the AVS's chain failed.
    #[error("the AVS's chain: {0}")]
    Chain(#[from] eigenshift_chain::Error),
    /// The relay follows only the events of `AvsBase`.
    #[error("there is no contract on AvsBase at {0}: check `descriptor` and `rpc`")]
    NoBase(Address),
    /// The endpoint returned an answer, but not the event that asked its question.
    #[error(
        "the endpoint lacks the event of question {0}: put one that keeps old logs first in `rpc`, or give up the answer with \
         `eigenshift relay skip`"
    )]
    NoQuestion(u32),
    /// Neither an artifact nor a member has types that match the contract's `avsSchemaHash`.
    #[error(
        "the types of the contract's request and response are unknown: set `artifact` to the deployed contract's artifact"
    )]
    NoTypes,
    /// A webhook's receiver did not reply with a status from 200 to 299.
    #[error("the receiver {0}: fix it, or give up this answer with `eigenshift relay skip`")]
    Receiver(String),
    /// `relay.toml` has no destination with this name.
    #[error("there is no destination {0:?}: `eigenshift relay status` lists them")]
    UnknownDestination(String),
    /// Only an answer that holds up its destination can be skipped.
    #[error("no answer is waiting for {0}: see `eigenshift relay status`")]
    NothingToSkip(String),
    /// A destination's task has panicked.
    #[error("a destination has stopped unexpectedly: restart the relay, and report this bug with its log")]
    Crashed,
}

impl RelayError {
    /// Returns the stable, machine-readable name of the error.
    #[must_use]
    pub const fn code(&self) -> &'static str {
        match self {
            Self::Config(_) => "relay-config",
            Self::Locked(_) => "relay-locked",
            Self::Disk { .. } => "relay-disk",
            Self::DamagedCursor(_) => "relay-cursor-damaged",
            Self::ForeignCursor(_) => "relay-cursor-foreign",
            Self::Listen { .. } => "relay-listen",
            Self::Chain(_) => "relay-chain",
            Self::NoBase(_) => "relay-no-base",
            Self::NoQuestion(_) => "relay-no-question",
            Self::NoTypes => "relay-no-types",
            Self::Receiver(_) => "relay-receiver",
            Self::UnknownDestination(_) => "relay-unknown-destination",
            Self::NothingToSkip(_) => "relay-nothing-to-skip",
            Self::Crashed => "relay-crashed",
        }
    }
}
