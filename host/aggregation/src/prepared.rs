//! A cache of prepared keys, which make single verifications cheaper.

use std::collections::BTreeMap;

use eigenshift_bls::{PreparedKey, PublicKey};
use eigenshift_types::OperatorId;
use parking_lot::Mutex;

use crate::operators::MAX_OPERATORS;

/// The prepared keys of up to [`MAX_OPERATORS`] operators, at most 12 MiB. Preparing a key takes a seventh of the time
/// of a verification.
#[derive(Debug, Default)]
pub struct PreparedKeys(Mutex<BTreeMap<OperatorId, (PublicKey, PreparedKey)>>);

impl PreparedKeys {
    /// Returns the prepared key of an operator. Replaces the cached one if the operator has a new key.
    #[must_use]
    pub fn get(&self, operator: OperatorId, key: PublicKey) -> PreparedKey {
        if let Some((cached_key, prepared)) = self.0.lock().get(&operator)
            && *cached_key == key
        {
            return prepared.clone();
        }
        // Preparing takes a tenth of a millisecond, so it runs outside the lock.
        let prepared = PreparedKey::new(key);
        let mut cache = self.0.lock();
        if cache.len() >= MAX_OPERATORS && !cache.contains_key(&operator) {
            // Evict everything: some keys may belong to operators that have left, and the others are prepared again on demand.
            cache.clear();
        }
        cache.insert(operator, (key, prepared.clone()));
        prepared
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_bls::{Curve, SecretKey};
    use eigenshift_types::B256;

    use super::*;

    fn secret(curve: Curve, n: u16) -> SecretKey {
        let mut bytes = [0; 32];
        bytes[30..].copy_from_slice(&(n + 1).to_be_bytes());
        SecretKey::from_bytes(curve, &bytes).unwrap()
    }

    #[test]
    fn the_cached_prepared_key_follows_a_key_change() {
        for curve in [Curve::Bn254, Curve::Bls12381] {
            let keys = PreparedKeys::default();
            let old = secret(curve, 1);
            let new = secret(curve, 2);
            let id = old.operator_id();
            let digest = B256::repeat_byte(7);
            for secret in [&old, &new, &old] {
                let key = keys.get(id, secret.public_key());
                assert!(key.verify(digest, &secret.sign(digest)));
                assert!(!key.verify(B256::ZERO, &secret.sign(digest)));
            }
            assert!(!keys.get(id, old.public_key()).verify(digest, &new.sign(digest)));
            assert_eq!(keys.0.lock().len(), 1);
        }
    }

    #[test]
    fn the_cache_is_bounded() {
        // All ids have the same key, because the bound is on the number of ids.
        let keys = PreparedKeys::default();
        let key = secret(Curve::Bls12381, 1).public_key();
        for n in 0..=MAX_OPERATORS {
            let id = OperatorId(B256::left_padding_from(&n.to_be_bytes()));
            drop(keys.get(id, key));
            assert!(keys.0.lock().len() <= MAX_OPERATORS);
        }
    }
}
