//! Find the invalid signatures of a batch. One check covers a group of signatures and says only whether all are valid.

use eigenshift_types::B256;

/// A signature to check.
pub(crate) struct Item<K, S> {
    /// Index of the signature in the batch. Its verdict has the same index.
    position: usize,
    pub(crate) key: K,
    pub(crate) digest: B256,
    pub(crate) signature: S,
}

/// Returns one verdict per signature. If the key or the signature is the identity, the verdict is false. `all_valid`
/// checks a group of the other signatures at once. A group that fails is bisected until the invalid signatures are found.
pub(crate) fn verdicts<K: Copy, S: Copy>(
    signatures: &[(K, B256, S)],
    has_identity: impl Fn(&K, &S) -> bool,
    all_valid: impl Fn(&[Item<K, S>]) -> bool,
) -> Vec<bool> {
    let mut items = Vec::with_capacity(signatures.len());
    for (position, &(key, digest, signature)) in signatures.iter().enumerate() {
        if !has_identity(&key, &signature) {
            items.push(Item { position, key, digest, signature });
        }
    }
    // Items with equal digests share a pairing. Sorting keeps them together when the batch is bisected.
    items.sort_unstable_by_key(|item| (item.digest, item.position));
    let mut verdicts = vec![false; signatures.len()];
    check(&items, &all_valid, &mut verdicts);
    verdicts
}

/// Sets the verdicts of `items`. Returns whether all of them are valid.
fn check<K, S>(items: &[Item<K, S>], all_valid: &impl Fn(&[Item<K, S>]) -> bool, verdicts: &mut [bool]) -> bool {
    let valid = all_valid(items);
    if valid {
        for item in items {
            if let Some(verdict) = verdicts.get_mut(item.position) {
                *verdict = true;
            }
        }
    } else {
        check_halves(items, all_valid, verdicts);
    }
    valid
}

/// Sets the verdicts of `items`. The caller knows that at least one of them is invalid.
fn check_halves<K, S>(items: &[Item<K, S>], all_valid: &impl Fn(&[Item<K, S>]) -> bool, verdicts: &mut [bool]) {
    if items.len() <= 1 {
        // This item is the invalid one. Its verdict is false already.
        return;
    }
    let (left, right) = items.split_at(items.len() / 2);
    if check(left, all_valid, verdicts) {
        // The invalid item is on the right, so a check of the whole right half would fail.
        check_halves(right, all_valid, verdicts);
    } else {
        check(right, all_valid, verdicts);
    }
}
