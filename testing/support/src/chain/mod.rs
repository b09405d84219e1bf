//! Chains for tests.

pub mod anvil;
pub mod endpoint;
pub mod web3signer;

use eigenshift_testing_eigenlayer::Contracts;

/// The creation code of EigenLayer's contracts.
pub fn eigenlayer() -> Contracts {
    Contracts::read(&crate::eigenlayer_contracts())
}
