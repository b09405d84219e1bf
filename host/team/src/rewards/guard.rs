//! A call that makes a Safe's batch revert if the AVS has submitted rewards since the batch was written.
//!
//! A batch can only call contracts, so the check runs as a constructor, through the standard CREATE2 factory. The constructor destroys its
//! contract, which frees the address again (EIP-6780). So an account that sends the same call first cannot block the payment.

use alloy_sol_types::SolCall;
use eigenshift_chain::TransactionRequest;
use eigenshift_types::{Address, B256, U256};

use crate::calls as abi;
use crate::launch::FACTORY;

/// Returns a call that reverts unless the coordinator's `submissionNonce(avs)` is `nonce`.
pub(super) fn request(coordinator: Address, avs: Address, nonce: U256) -> TransactionRequest {
    let nonce = B256::from(nonce);
    let parts: [&[u8]; 12] = [
        // The factory's salt.
        &[0; 32],
        // mstore(0, selector)
        &[0x63],
        &abi::submissionNonceCall::SELECTOR,
        // mstore(32, avs)
        &[0x60, 0, 0x52, 0x73],
        avs.as_slice(),
        // success := staticcall(gas(), coordinator, 28, 36, 0, 32)
        &[0x60, 32, 0x52, 0x60, 32, 0x60, 0, 0x60, 36, 0x60, 28, 0x73],
        coordinator.as_slice(),
        // if and(success, eq(mload(0), nonce)), jump to offset 108, after the revert
        &[0x5a, 0xfa, 0x60, 0, 0x51, 0x7f],
        nonce.as_slice(),
        &[0x14, 0x16, 0x60, 108, 0x57],
        // revert(0, 0)
        &[0x60, 0, 0x80, 0xfd],
        // selfdestruct(caller())
        &[0x5b, 0x33, 0xff],
    ];
    TransactionRequest::call(FACTORY, parts.concat())
}
