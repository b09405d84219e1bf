//! Decode BLS12-381 points in both encodings, and compare with arkworks, which reads the same encodings.

use ark_bls12_381::{G1Affine, G2Affine};
use ark_ec::AffineRepr;
use ark_ec::short_weierstrass::{Affine, SWCurveConfig};
use ark_serialize::{CanonicalDeserialize, SerializationError};
use eigenshift_bls::bls12381::{PublicKey, Signature};

use crate::decoders::{point, reads_back};

/// Panics if `input` reveals a bug.
pub fn check(input: &[u8]) {
    let keys = [
        point(input, PublicKey::decode, PublicKey::encode, |bytes| {
            is_key_or_signature(G1Affine::deserialize_uncompressed(bytes.as_slice()))
        }),
        point(input, PublicKey::decode_compressed, PublicKey::encode_compressed, |bytes| {
            is_key_or_signature(G1Affine::deserialize_compressed(bytes.as_slice()))
        }),
    ];
    for key in keys.into_iter().flatten() {
        reads_back(PublicKey::decode(&key.encode()), &key);
        reads_back(PublicKey::decode_compressed(&key.encode_compressed()), &key);
    }

    let signatures = [
        point(input, Signature::decode, Signature::encode, |bytes| {
            is_key_or_signature(G2Affine::deserialize_uncompressed(bytes.as_slice()))
        }),
        point(input, Signature::decode_compressed, Signature::encode_compressed, |bytes| {
            is_key_or_signature(G2Affine::deserialize_compressed(bytes.as_slice()))
        }),
    ];
    for signature in signatures.into_iter().flatten() {
        reads_back(Signature::decode(&signature.encode()), &signature);
        reads_back(Signature::decode_compressed(&signature.encode_compressed()), &signature);
    }
}

/// arkworks checks the group, but accepts the identity, and does not check whether an uncompressed point is on the
/// curve.
fn is_key_or_signature<P: SWCurveConfig>(point: Result<Affine<P>, SerializationError>) -> bool {
    point.is_ok_and(|point| point.is_on_curve() && !point.is_zero())
}
