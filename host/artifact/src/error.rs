//! The errors of this crate, each with a stable code.

use std::path::PathBuf;

use eigenshift_env::files::FileError;

/// Why a compiled contract cannot be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ArtifactError {
    /// The artifact cannot be read.
    #[error(transparent)]
    File(#[from] FileError),
    /// The artifact that `contract.toml`, `--contract` or the launch file names does not exist.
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
    /// The contract's `avsSchemaHash` does not list the fields that its structs have now.
    #[error(
        "{artifact}: `avsSchemaHash` does not match the structs: write `return Schema.selector ^ keccak256(\"{names}\");`, and compile again",
        artifact = artifact.display()
    )]
    SchemaHash { artifact: PathBuf, names: String },
}

impl ArtifactError {
    /// The stable code, for scripts.
    #[must_use]
    pub const fn code(&self) -> &'static str {
        match self {
            Self::File(_) => "file",
            Self::Missing(_) => "artifact-missing",
            Self::Invalid(_) => "artifact-invalid",
            Self::NoBytecode(_) => "artifact-no-bytecode",
            Self::Unlinked(_) => "artifact-unlinked",
            Self::Stale { .. } => "artifact-stale",
            Self::SchemaHash { .. } => "schema-hash-stale",
        }
    }
}
