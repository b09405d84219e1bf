//! The errors of the bindings generator, each with a stable code.

use std::path::PathBuf;

use eigenshift_artifact::ArtifactError;
use eigenshift_env::files::FileError;

/// Why a project's contract cannot be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BindingsError {
    /// `contract.toml` or the generated bindings cannot be read or written.
    #[error(transparent)]
    File(#[from] FileError),
    /// The project's `contract.toml` is invalid.
    #[error("the contract's settings are not valid: {0}")]
    ContractFile(FileError),
    /// The contract's artifact cannot be used. The code is that of the underlying error.
    #[error(transparent)]
    Artifact(#[from] ArtifactError),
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
            Self::Artifact(error) => error.code(),
            Self::Schema(_) => "contract-schema",
            Self::Unsupported(_) => "contract-type-unsupported",
            Self::NotGenerated(_) => "bindings-not-generated",
        }
    }
}
