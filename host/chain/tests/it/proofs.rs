//! What the check of an encoded proof must do for every kind of registry. The tests of each kind call it with a proof of their own.

use alloy_primitives::{B256, U256};
use eigenshift_chain::Chain;
use eigenshift_chain::registry::verify::Proof;

/// Checks that a valid proof yields these signed and total stakes, and that it is refused after each kind of tampering.
pub async fn assert_only_untampered_verifies(chain: &dyn Chain, proof: Proof<'_>, expected: &[(U256, U256)]) {
    let stakes = proof.signed_stakes(chain).await.unwrap();
    let stakes: Vec<(U256, U256)> = stakes.iter().map(|stake| (stake.signed.get(), stake.total.get())).collect();
    assert_eq!(stakes, expected);
    let other_quorums = [proof.quorums, &[u8::MAX][..]].concat();
    let tampered = [
        ("another message", Proof { message: B256::repeat_byte(0xee), ..proof }),
        ("an unknown quorum", Proof { quorums: &other_quorums, ..proof }),
        ("no quorum", Proof { quorums: &[], ..proof }),
        ("half of the proof", Proof { bytes: &proof.bytes[..proof.bytes.len() / 2], ..proof }),
        ("no proof", Proof { bytes: &[], ..proof }),
        ("impossible offsets", Proof { bytes: &[0xff; 512], ..proof }),
    ];
    for (what, proof) in tampered {
        assert!(proof.signed_stakes(chain).await.is_err(), "{what} is accepted");
    }
}

/// One quorum's signed and total stake.
pub fn stakes(signed: u128, total: u128) -> (U256, U256) {
    (U256::from(signed), U256::from(total))
}
