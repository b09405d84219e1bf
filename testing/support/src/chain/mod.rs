//! Chains for tests.

pub mod anvil;
pub mod endpoint;
pub mod newer_core;
pub mod optimism;
pub mod questions;
pub mod safe;
pub mod stake;
pub mod web3signer;

use alloy_primitives::{Bytes, U256};
use alloy_sol_types::{SolCall, sol};
use eigenshift_chain::deploy::Setup;
use eigenshift_eigenlayer::Contracts;
use eigenshift_eigenlayer::tables::Verifier;

/// The creation code of EigenLayer's contracts.
pub fn eigenlayer() -> Contracts {
    Contracts::read(&crate::eigenlayer_contracts()).unwrap()
}

/// Returns the calldata that creates a squaring task. Only the account that deployed the AVS may send it.
#[must_use]
pub fn create_squaring_task(number: u64, threshold: u32, quorums: &[u8]) -> Bytes {
    sol! {
        function createSquaringTask(uint256 number, uint32 threshold, bytes quorums);
    }
    let call = createSquaringTaskCall { number: U256::from(number), threshold, quorums: quorums.to_vec().into() };
    call.abi_encode().into()
}

/// Disables the global root of a time, as EigenLayer does for a wrong root.
pub async fn disable_root(verifier: Verifier, owner: &Setup<'_>, time: u32) {
    sol! {
        function disableRoot(bytes32 root);
        function getGlobalTableRootByTimestamp(uint32 time) returns (bytes32);
    }
    let head = owner.chain.head().await.unwrap().block.hash;
    let call = getGlobalTableRootByTimestampCall { time }.abi_encode();
    let reply = owner.chain.call(verifier.updater, call.into(), head).await.unwrap();
    let root = getGlobalTableRootByTimestampCall::abi_decode_returns_validate(&reply).unwrap();
    owner.send(verifier.updater, disableRootCall { root }.abi_encode()).await.unwrap();
}
