//! The errors of the bindings generator, each with a stable code.

use std::path::PathBuf;

use eigenshift_env::files::FileError;

/// Why a project's contract cannot be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BindingsError {
    /// The contract's artifact or the generated bindings cannot be read or written.
    #[error(transparent)]
    File(#[from] FileError),
    /// The project's `contract.toml` is invalid.
    #[error("the contract's settings are not valid: {0}")]
    ContractFile(FileError),
    /// The artifact that `contract.toml` or `--contract` names does not exist.
    #[error("{} does not exist: compile the contract, for example with `forge build`, or fix the path", .0.display())]
    Missing(PathBuf),
    /// The file is not a compiler's JSON for one contract.
    #[error("{0}; give the JSON that Foundry or Hardhat wrote for the contract, such as out/NAME.sol/NAME.json")]
    Invalid(FileError),
    /// The artifact is that of an interface or an abstract contract, or has only an ABI.
    #[error("{} has no bytecode: run `forge build`, or choose a contract that is not abstract", .0.display())]
    NoBytecode(PathBuf),
    /// The bytecode has placeholders for the addresses of external libraries.
    #[error("{} has unlinked libraries: make their functions `internal`, or link them", .0.display())]
    Unlinked(PathBuf),
    /// A Solidity file differs from the one that the artifact was compiled from.
    #[error(
        "{artifact} is older than its source {changed}: compile again, with `forge build` or `npx hardhat compile`",
        artifact = artifact.display(),
        changed = changed.display()
    )]
    Stale { artifact: PathBuf, changed: PathBuf },
    /// The contract inherits `AvsBase`, but does not declare its request and response types.
    #[error(
        "{}: the contract must declare exactly one `event Schema(Request request, Response response);`, with two \
         structs as parameters",
        .0.display()
    )]
    Schema(PathBuf),
    /// A struct of the contract is too large or too deeply nested, or has a field that cannot be encoded.
    #[error("bindings cannot be generated: {0}")]
    Unsupported(FileError),
    /// A file that the author wrote has the path of the generated bindings. It is unchanged.
    #[error("{} is not marked as generated: move it, because the bindings are written to this path", .0.display())]
    NotGenerated(PathBuf),
}

impl BindingsError {
    /// The stable code, for scripts.
    pub const fn code(&self) -> &'static str {
        match self {
            Self::File(_) => "file",
            Self::ContractFile(_) => "contract-file-invalid",
            Self::Missing(_) => "artifact-missing",
            Self::Invalid(_) => "artifact-invalid",
            Self::NoBytecode(_) => "artifact-no-bytecode",
            Self::Unlinked(_) => "artifact-unlinked",
            Self::Stale { .. } => "artifact-stale",
            Self::Schema(_) => "contract-schema",
            Self::Unsupported(_) => "contract-type-unsupported",
            Self::NotGenerated(_) => "bindings-not-generated",
        }
    }
}
