//! Transactions for the tests of this module.

use eigenshift_chain::{Fees, SignedTransaction};
use eigenshift_types::{Address, B256, Bytes, U256};

use super::account::{Moment, Slot};

/// A transaction that may cost `max_fee` wei.
pub(crate) fn signed(nonce: u64, max_fee: u64) -> SignedTransaction {
    SignedTransaction {
        hash: U256::from_limbs([nonce, max_fee, 0, 0]).into(),
        raw: Bytes::new(),
        nonce,
        from: Address::ZERO,
        calldata_hash: B256::ZERO,
        value: U256::ZERO,
        max_fee: U256::from(max_fee),
    }
}

/// A call that offers up to `max` wei per gas, with a tip of 1.
pub(crate) fn slot(owner: &str, nonce: u64, max: u64, now: Moment) -> Slot {
    let signed = signed(nonce, max);
    let slot = Slot::new(owner.parse().unwrap(), signed.hash, Some(Fees { max: max.into(), tip: 1 }), now);
    Slot { signed: Some(signed), ..slot }
}
