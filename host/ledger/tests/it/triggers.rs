//! The window of consumed triggers.

use eigenshift_ledger::{State, TriggerId};

#[test]
fn the_hashes_follow_evictions_releases_and_snapshots() {
    let trigger = |number: u32| TriggerId::Request { key: number.to_string() };
    let mut state = State::default();
    (0..1030).for_each(|number| state.push_trigger(trigger(number)));
    state.release_trigger(&trigger(7));
    assert_eq!([5, 6, 7, 1029, 1030].map(|number| state.is_used(&trigger(number))), [false, true, false, true, false]);
    assert!(State::restore(&state.snapshot()).unwrap() == state);
}
