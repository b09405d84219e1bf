//! Count what a store holds, and check it against the manifest's quota. This module does no I/O.

use serde::{Deserialize, Serialize};

use super::KeyValueError;
use crate::manifest::Keyvalue;

/// How much an AVS's store holds.
///
/// Invariant: `bytes` and `keys` are the sums over all entries. Every write updates them in the same transaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    /// Total size of all keys and values, in bytes.
    pub bytes: u64,
    pub keys: u64,
    /// Number of writes so far, which is also the version of the value that was written last. It never decreases: a key
    /// that is removed and written again gets a new version.
    pub version: u64,
}

/// What a write does to the size of an entry. All lengths are in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Change {
    pub key: usize,
    /// Length of the value before the write, `None` when the key is missing.
    pub before: Option<usize>,
    /// Length of the value after the write, `None` when the key is removed.
    pub after: Option<usize>,
}

fn size(key: usize, value: Option<usize>) -> u64 {
    value.map_or(0, |value| key as u64 + value as u64)
}

impl Usage {
    /// Returns the usage after a change, if the quota allows it. A change that makes the store smaller is always
    /// allowed: a new bundle may have a lower quota than the store already uses.
    pub(super) fn after(self, change: Change, quota: &Keyvalue) -> Result<Self, KeyValueError> {
        let before = size(change.key, change.before);
        let after = size(change.key, change.after);
        let bytes = self.bytes.saturating_sub(before).saturating_add(after);
        if bytes > quota.bytes && after > before {
            return Err(KeyValueError::Bytes { wanted: bytes, max: quota.bytes });
        }
        let mut keys = self.keys;
        match (change.before, change.after) {
            (None, Some(_)) if keys >= quota.keys => return Err(KeyValueError::Keys { max: quota.keys }),
            (None, Some(_)) => keys += 1,
            (Some(_), None) => keys = keys.saturating_sub(1),
            _ => {}
        }
        Ok(Self { bytes, keys, version: self.version.saturating_add(1) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const QUOTA: Keyvalue = Keyvalue { bytes: 100, keys: 2, value_bytes: 100, operations_per_call: 1 };

    fn change(key: usize, before: Option<usize>, after: Option<usize>) -> Change {
        Change { key, before, after }
    }

    #[test]
    fn byte_and_key_quotas_are_exact() {
        let one = Usage::default().after(change(10, None, Some(40)), &QUOTA);
        assert_eq!(one.as_ref().map(|usage| (usage.bytes, usage.keys, usage.version)).ok(), Some((50, 1, 1)));
        let full = one.and_then(|usage| usage.after(change(10, None, Some(40)), &QUOTA)).unwrap_or_default();
        assert_eq!((full.bytes, full.keys, full.version), (100, 2, 2));
        let more = full.after(change(10, Some(40), Some(41)), &QUOTA);
        assert!(matches!(more, Err(KeyValueError::Bytes { wanted: 101, max: 100 })));
        assert!(matches!(full.after(change(1, None, Some(0)), &QUOTA), Err(KeyValueError::Bytes { .. })));
        let emptied = full.after(change(10, Some(40), None), &QUOTA).unwrap_or_default();
        assert_eq!((emptied.bytes, emptied.keys, emptied.version), (50, 1, 3));
    }

    #[test]
    fn a_smaller_value_is_allowed_when_the_store_is_over_its_quota() {
        let large = Usage { bytes: 500, keys: 9, version: 9 };
        assert_eq!(large.after(change(10, Some(300), Some(200)), &QUOTA).map(|usage| usage.bytes).ok(), Some(400));
        assert!(large.after(change(10, Some(300), None), &QUOTA).is_ok());
        assert!(matches!(large.after(change(0, None, Some(0)), &QUOTA), Err(KeyValueError::Keys { max: 2 })));
        assert!(large.after(change(10, Some(300), Some(301)), &QUOTA).is_err());
    }
}
