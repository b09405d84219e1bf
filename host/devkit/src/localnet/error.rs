//! The errors of `eigenshift team localnet` and `eigenshift team rehearse --serve`.

use std::io;
use std::path::PathBuf;

/// Why a local network does not start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LocalnetError {
    /// Each start deletes files in the network's folder, so the command takes only one that is empty, or that it has used before.
    #[error("{} has files that are not a local network's: name another folder with --dir", .0.display())]
    ForeignFolder(PathBuf),
    /// Another local network uses the folder.
    #[error("a network is running in {}: stop it, or name another folder with --dir", .0.display())]
    Running(PathBuf),
    /// The local chain starts empty, so the command must deploy the contract.
    #[error("there is no contract to deploy: set `artifact` in contract.toml, or under [contract] in the launch file")]
    NoContract,
    /// One of the commands that launch the AVS and join it has failed. The message ends with that command's output.
    #[error("the command `{command}` did not succeed; {} ends with:\n{output}", log.display())]
    Step { command: String, log: PathBuf, output: String },
    /// The system refused a process, a port or a signal handler.
    #[error("cannot start a process or listen on loopback: {0}; check this user's limits with `ulimit -a`")]
    System(#[from] io::Error),
}

impl LocalnetError {
    #[must_use]
    pub const fn code(&self) -> &'static str {
        match self {
            Self::ForeignFolder(_) => "localnet-foreign-folder",
            Self::Running(_) => "localnet-running",
            Self::NoContract => "localnet-no-contract",
            Self::Step { .. } => "localnet-step",
            Self::System(_) => "localnet-system",
        }
    }
}
