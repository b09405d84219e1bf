//! The error of this crate.

/// Why a deployment, a registration or a transport failed. Its earlier transactions stay on the chain.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DeployError {
    #[error("the file has no valid creation code for {0}: use the file that `cargo xtask eigenlayer` prints")]
    InvalidCode(&'static str),
    /// `what` is the name of a contract, or the signature of a function.
    #[error("{what}: {error}")]
    Transaction { what: &'static str, error: eigenshift_chain::Error },
    #[error(transparent)]
    Chain(#[from] eigenshift_chain::Error),
    #[error("invalid ABI encoding: {0}")]
    Abi(#[from] alloy_sol_types::Error),
    #[error("invalid key of the Generator: {0}")]
    Key(#[from] eigenshift_bls::DecodeError),
    #[error("the chain's block number or timestamp exceeds 32 bits: start a fresh chain")]
    Overflow(#[from] std::num::TryFromIntError),
    #[error("there is no operator table to transport: name an operator set and a chain that lacks its table")]
    NothingToTransport,
}
