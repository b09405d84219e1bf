//! Verify signatures, individually and in batches.
//!
//! One product of pairings checks a whole batch. Each signature gets a random coefficient of 128 bits, which comes from
//! a hash of the batch. `bn254/verify.rs` does the same and explains why this is secure.

use blst::{BLST_ERROR, Pairing, blst_p1_affine, blst_p2_affine, min_pk};
use eigenshift_types::B256;

use super::{PublicKey, SIGNATURE_DST, Signature};
use crate::batch::{self, Item};
use crate::transcript::Transcript;

/// Returns whether the key signed the digest. Always false if the key or the signature is the identity.
#[must_use]
pub fn verify(key: &PublicKey, digest: B256, signature: &Signature) -> bool {
    // Decoding has checked that both points are in their groups, so blst need not check it again.
    !key.is_identity()
        && !signature.is_identity()
        && signature.0.verify(false, digest.as_slice(), SIGNATURE_DST, &[], &key.0, false) == BLST_ERROR::BLST_SUCCESS
}

/// Returns for each signature whether it is valid. The digests may differ.
#[must_use]
pub fn verify_each(signatures: &[(PublicKey, B256, Signature)]) -> Vec<bool> {
    batch::verdicts(signatures, |key, signature| key.is_identity() || signature.is_identity(), all_valid)
}

/// Bits of a coefficient.
const COEFFICIENT_BITS: usize = 128;

fn all_valid(items: &[Item<PublicKey, Signature>]) -> bool {
    match items {
        [] => return true,
        [item] => return verify(&item.key, item.digest, &item.signature),
        _ => {}
    }
    let mut transcript = Transcript::new("eigenshift bls12-381 signatures v1", items.len());
    for item in items {
        transcript.absorb(&item.key.encode());
        transcript.absorb(item.digest.as_slice());
        transcript.absorb(&item.signature.encode());
    }
    let coefficients: Vec<[u8; 16]> = transcript.coefficients(items.len());
    let signatures: Vec<min_pk::Signature> = items.iter().map(|item| item.signature.0).collect();
    let aggregate_signature = Signature::combine(&signatures, coefficients.as_flattened(), COEFFICIENT_BITS);

    let mut pairing = Pairing::new(true, SIGNATURE_DST);
    let mut rest = coefficients.as_slice();
    let mut signature = Some(blst_p2_affine::from(aggregate_signature.0));
    for group in items.chunk_by(|a, b| a.digest == b.digest) {
        let (group_coefficients, remaining) = rest.split_at(group.len().min(rest.len()));
        rest = remaining;
        let keys: Vec<min_pk::PublicKey> = group.iter().map(|item| item.key.0).collect();
        let key =
            blst_p1_affine::from(PublicKey::combine(&keys, group_coefficients.as_flattened(), COEFFICIENT_BITS).0);
        let digest = group.first().map(|item| item.digest).unwrap_or_default();
        // The product of pairings needs the aggregate signature only once. Pass it to blst together with the first digest.
        let status = match signature.take() {
            Some(signature) => pairing.aggregate(&key, false, &signature, false, digest.as_slice(), &[]),
            None => pairing.aggregate(&key, false, &(), false, digest.as_slice(), &[]),
        };
        if status != BLST_ERROR::BLST_SUCCESS {
            return false;
        }
    }
    pairing.commit();
    pairing.finalverify(None)
}
