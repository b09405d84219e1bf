//! Hashes digests to points, and keys to operator ids.

use std::sync::Mutex;

use ark_bn254::{Fq, G1Affine};
use ark_ff::{Field, PrimeField};
use eigenshift_types::{B256, OperatorId, keccak256};

use super::G1;

/// Hashes a digest to a point, as EigenLayer's `BN254.hashToG1` does. A signature is this point times the secret key.
///
/// x is the digest modulo p, increased by one until x^3 + 3 has a square root. y is x^3 + 3 to the power (p + 1) / 4,
/// which may be the larger of the two roots. The time depends on the digest, which is public.
#[must_use]
pub fn hash_to_g1(digest: B256) -> G1 {
    let mut x = Fq::from_be_bytes_mod_order(digest.as_slice());
    loop {
        // p = 3 mod 4, so `sqrt` is the power that the contract computes.
        if let Some(y) = (x.square() * x + Fq::from(3_u64)).sqrt() {
            return G1(G1Affine::new_unchecked(x, y));
        }
        x += Fq::ONE;
    }
}

/// Like [`hash_to_g1`]. A node signs a digest, and soon verifies a certificate for it, so recent points are cached.
pub(super) fn cached_hash_to_g1(digest: B256) -> G1 {
    /// Four times the default limit of open tasks. The digest's last bytes select the slot.
    static RECENT: [Mutex<Option<(B256, G1)>>; 1024] = [const { Mutex::new(None) }; _];
    let [.., high, low] = digest.0;
    let slot = RECENT.get(usize::from(u16::from_be_bytes([high, low])) % RECENT.len());
    let Some(mut slot) = slot.and_then(|slot| slot.try_lock().ok()) else { return hash_to_g1(digest) };
    slot.take_if(|(known, _)| *known != digest);
    slot.get_or_insert_with(|| (digest, hash_to_g1(digest))).1
}

/// Returns keccak256 of the key's 64 bytes, leading zeros included.
#[must_use]
pub fn operator_id(key: &G1) -> OperatorId {
    OperatorId(keccak256(key.encode()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digests_that_share_a_slot_get_their_own_points() {
        for digest in [1, 1, 2, 1].map(|byte| B256::right_padding_from(&[byte])) {
            assert_eq!(cached_hash_to_g1(digest), hash_to_g1(digest));
        }
    }
}
