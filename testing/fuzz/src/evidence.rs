//! Parse evidence, which is JSON.

use eigenshift_aggregation::Evidence;

/// Panics if `input` reveals a bug.
pub fn check(input: &[u8]) {
    let Ok(evidence) = serde_json::from_slice::<Evidence>(input) else { return };
    let json = serde_json::to_vec(&evidence).unwrap_or_default();
    assert_eq!(serde_json::from_slice(&json).ok().as_ref(), Some(&evidence));

    if evidence.holds() {
        let first = evidence.second.clone();
        let second = evidence.first.clone();
        let swapped = Evidence { first, second, ..evidence.clone() };
        assert!(swapped.holds(), "the order of the responses must not matter");
        let once = Evidence { second: evidence.first.clone(), ..evidence };
        assert!(!once.holds(), "one digest is no evidence");
    }
}
