//! The typed map of shared state.

use eigenshift_guest::shared_state::StateError;
use eigenshift_guest::testing;

#[test]
fn a_scan_sees_changes_to_later_keys_as_in_the_other_languages() {
    let mut map = testing::shared_map::<u32, u32>();
    assert!([1, 2, 4].iter().all(|key| map.set(key, &0).is_ok()));
    let mut seen = Vec::new();
    for entry in map.scan() {
        if entry == Ok((1, 0)) {
            assert_eq!([map.set(&0, &7), map.remove(&2), map.set(&3, &7), map.set(&4, &7)], [Ok(()); 4]);
        }
        seen.push(entry);
    }
    assert_eq!(seen, [Ok((1, 0)), Ok((3, 7)), Ok((4, 7))]);
}

#[test]
fn an_oversized_key_or_value_is_refused_as_on_a_node() {
    let mut map = testing::shared_map::<String, String>();
    let text = |length| "a".repeat(length);
    let results = [(192, 16_320), (193, 0), (0, 16_321)].map(|(key, value)| map.set(&text(key), &text(value)));
    assert_eq!(results, [Ok(()), Err(StateError::Invalid), Err(StateError::Invalid)]);
}

#[test]
fn an_event_has_the_timestamp_of_its_block() {
    eigenshift_guest::sol! { event Ping(); }
    let mut map = testing::shared_map::<u32, u32>();
    testing::set_timestamp(&mut map, 7, 84);
    assert_eq!([7, 8].map(|block| map.timestamp(&testing::event(block, &Ping {})).ok()), [Some(84), None]);
}
