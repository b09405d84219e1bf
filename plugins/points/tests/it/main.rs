//! Tests of the plugin's logic.

use eigenshift_guest::shared_state::Fold;
use eigenshift_guest::{Address, EventLog, U256, testing};
use points::bindings::Plugin;
use points::{Holder, Transfer};

const ALICE: Address = Address::repeat_byte(1);
const BOB: Address = Address::repeat_byte(2);

fn transfer(block: u64, from: Address, to: Address, value: u64) -> EventLog {
    testing::event(block, &Transfer { from, to, value: U256::from(value) })
}

fn holder(balance: u64, points: u64, last_block: u64) -> Holder {
    Holder { balance: U256::from(balance), points: U256::from(points), lastBlock: last_block }
}

#[test]
fn points_are_balance_times_blocks_wherever_the_steps_end() {
    let events = [
        transfer(10, Address::ZERO, ALICE, 100),
        transfer(12, ALICE, BOB, 40),
        transfer(15, BOB, BOB, 40),
        transfer(20, ALICE, Address::ZERO, 60),
    ];
    for size in 1..=events.len() {
        let mut holders = testing::shared_map();
        assert!(events.chunks(size).all(|page| Plugin::step(page, &mut holders).is_ok()));
        let expected = [Ok((ALICE, holder(0, 680, 20))), Ok((BOB, holder(40, 120, 15)))];
        assert_eq!(holders.scan().collect::<Vec<_>>(), expected);
    }
}

#[test]
fn a_transfer_credits_only_what_it_debits() {
    // As with WETH, Alice gets 100 units before each transfer, without an event.
    let events = [transfer(1, Address::ZERO, ALICE, 30), transfer(1, ALICE, BOB, 100), transfer(1, ALICE, BOB, 100)];
    let mut holders = testing::shared_map();
    assert_eq!(Plugin::step(&events, &mut holders), Ok(()));
    assert_eq!(holders.scan().collect::<Vec<_>>(), [Ok((ALICE, holder(0, 0, 1))), Ok((BOB, holder(30, 0, 1)))]);
}

#[test]
fn the_transfer_of_an_nft_is_ignored() {
    let mut event = transfer(1, Address::ZERO, ALICE, 1);
    event.topics.push(ALICE.into_word());
    let mut holders = testing::shared_map();
    assert_eq!(Plugin::step(&[event], &mut holders), Ok(()));
    assert_eq!(holders.scan().count(), 0);
}
