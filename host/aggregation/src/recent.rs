//! Remembers the signatures that this process has verified last, so that serving a new certificate needs no second pairing.
//!
//! An entry names the key, the digest and the signature themselves. So it stays true, whoever has supplied them.

use std::collections::BTreeSet;

use eigenshift_bls::{PublicKey, Signature, any};
use eigenshift_types::{B256, keccak256};
use parking_lot::Mutex;

/// The size of one generation.
const MAX_ENTRIES: usize = 4096;

/// The current generation, and the previous one.
static VERIFIED: Mutex<[BTreeSet<B256>; 2]> = Mutex::new([BTreeSet::new(), BTreeSet::new()]);

type Item = (PublicKey, B256, Signature);

fn id((key, digest, signature): &Item) -> B256 {
    keccak256([keccak256(key.encode()).0, digest.0, keccak256(signature.encode()).0].as_flattened())
}

/// [`any::verify_each`], which also remembers the valid signatures.
#[must_use]
pub fn verify_each(items: &[Item]) -> Vec<bool> {
    let verdicts = any::verify_each(items);
    let valid = items.iter().zip(&verdicts).filter(|(_, is_valid)| **is_valid);
    let ids: Vec<B256> = valid.map(|(item, _)| id(item)).collect();
    let [current, previous] = &mut *VERIFIED.lock();
    if current.len() >= MAX_ENTRIES {
        *previous = std::mem::take(current);
    }
    current.extend(ids);
    verdicts
}

/// Whether [`verify_each`] has recently found this signature valid.
#[must_use]
pub fn is_verified(item: &Item) -> bool {
    let id = id(item);
    VERIFIED.lock().iter().any(|generation| generation.contains(&id))
}

#[cfg(test)]
mod tests {
    use eigenshift_bls::{Curve, SecretKey};

    use super::*;

    #[test]
    fn only_the_same_key_digest_and_valid_signature_are_remembered() {
        let [key, other] = [1, 2].map(|byte| SecretKey::from_bytes(Curve::Bn254, &[byte; 32]).unwrap());
        let digest = B256::repeat_byte(7);
        let valid = (key.public_key(), digest, key.sign(digest));
        let forged = (key.public_key(), digest, other.sign(digest));
        assert!(!is_verified(&valid));
        assert_eq!(verify_each(&[valid, forged]), [true, false]);
        assert!(is_verified(&valid));
        for item in [forged, (other.public_key(), digest, valid.2), (valid.0, B256::ZERO, valid.2)] {
            assert!(!is_verified(&item));
        }
    }
}
