//! Tests of the plugin's logic. They run without a host and without WebAssembly.

use eigenshift_guest::shared_state::Fold;
use eigenshift_guest::{Address, EventLog, U256, testing};
use shared_scores::bindings::Plugin;
use shared_scores::{Awarded, Halved};

const ALICE: Address = Address::repeat_byte(1);
const BOB: Address = Address::repeat_byte(2);

fn award(account: Address, points: u128) -> EventLog {
    testing::event(1, &Awarded { account, points })
}

#[test]
fn awards_add_up_across_steps() {
    let mut scores = testing::shared_map();
    assert_eq!(Plugin::step(&[award(ALICE, 5), award(BOB, 1)], &mut scores), Ok(()));
    assert_eq!(Plugin::step(&[award(ALICE, 7)], &mut scores), Ok(()));
    assert_eq!(scores.get(&ALICE), Ok(Some(U256::from(12))));
}

#[test]
fn a_halving_rounds_down_and_removes_scores_of_zero() {
    let mut scores = testing::shared_map();
    let events = [award(ALICE, 25), award(BOB, 1), testing::event(2, &Halved {})];
    assert_eq!(Plugin::step(&events, &mut scores), Ok(()));
    assert_eq!(scores.scan().collect::<Vec<_>>(), [Ok((ALICE, U256::from(12)))]);
}

#[test]
fn an_event_with_the_same_signature_and_other_indexed_fields_is_skipped() {
    let mut scores = testing::shared_map();
    let mut event = award(ALICE, 1);
    event.topics.push(U256::from(1).into());
    assert_eq!(Plugin::step(&[event], &mut scores), Ok(()));
    assert_eq!(scores.get(&ALICE), Ok(None));
}
