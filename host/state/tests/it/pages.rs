use alloy_sol_types::SolValue;
use eigenshift_state::{Checkpoint, Page, Settings, Step};
use eigenshift_types::{Address, B256, BlockRef, EventLog};
use proptest::prelude::*;

pub(crate) fn event(number: u64, index: u32, bytes: usize) -> EventLog {
    let block = BlockRef { number, hash: B256::ZERO };
    EventLog { address: Address::ZERO, topics: Vec::new(), data: vec![0; bytes].into(), block, tx: B256::ZERO, index }
}

pub(crate) const fn settings(events_per_step: u32, blocks_per_step: u64) -> Settings {
    Settings { bytes: 0, events_per_step, blocks_per_step, filters: Vec::new() }
}

/// Completes a page with reads of `span` blocks. Returns its events and the next checkpoint.
pub(crate) fn read(mut page: Page, chain: &[EventLog], span: u64) -> (Vec<EventLog>, Checkpoint) {
    while let Some(unread) = page.unread() {
        let blocks = *unread.start()..=unread.start() + span - 1;
        page.add(chain.iter().filter(|event| blocks.contains(&event.block.number)).cloned(), *blocks.end());
    }
    (page.events().to_vec(), Checkpoint::abi_decode(&page.response(B256::ZERO)).unwrap())
}

#[test]
fn a_page_ends_inside_a_block_at_its_count_or_size_and_misses_halve_it_down_to_one_event() {
    let end = |bytes, misses| {
        let chain: Vec<_> = (0..6_000).map(|index| event(0, index, if index < 9 { bytes } else { 0 })).collect();
        read(Page::new(&Step { misses, ..Step::default() }, 9, &settings(2_000, 10)), &chain, 1).1.nextLog
    };
    assert_eq!([0, 1, 10, 11, 64, 255].map(|misses| end(0, misses)), [2_000, 1_000, 1, 1, 1, 1]);
    assert_eq!([1 << 20, 5 << 20].map(|bytes| end(bytes, 0)), [4, 1]);
}

#[test]
fn a_step_that_starts_at_or_after_its_own_block_changes_nothing() {
    for next_block in [9, 10, u64::MAX] {
        let start = Checkpoint { root: B256::ZERO, nextBlock: next_block, nextLog: 3 };
        let page = Page::new(&Step { start, ..Step::default() }, 9, &settings(10, 10));
        assert_eq!(read(page, &[event(9, 4, 0)], 1), (Vec::new(), start));
    }
}

#[test]
fn only_the_service_managers_request_of_exactly_a_step_is_one() {
    let contract = Address::repeat_byte(1);
    let step = Step { number: 3, ..Step::default() };
    let request = (contract, 1_u32, 2_u32, 3_u64, Address::ZERO, 0_u32, step).abi_encode();
    assert_eq!(Step::of_request(&request, contract), Some(step));
    assert_eq!(Step::of_request(&request, Address::ZERO), None);
    assert_eq!(Step::of_request(&request[..352], contract), None);
    assert_eq!(Step::of_request(&[&request[..], &[0; 32]].concat(), contract), None);
}

proptest! {
    #[test]
    fn consecutive_steps_get_each_event_once_however_they_are_read(
        positions in prop::collection::btree_set((0..20_u64, 0..8_u32), 0..60),
        steps in prop::collection::vec((1..9_u32, 1..9_u64, 0..3_u8, 1..30_u64), 1..9),
    ) {
        let chain: Vec<_> = positions.into_iter().map(|(block, index)| event(block, index, 0)).collect();
        let mut start = Checkpoint::default();
        let mut folded = Vec::new();
        for (events, blocks, misses, span) in steps.into_iter().cycle().take(100) {
            let page = Page::new(&Step { start, misses, ..Step::default() }, 19, &settings(events, blocks));
            let (events, next) = read(page.clone(), &chain, span);
            prop_assert_eq!(read(page, &chain, 1), (events.clone(), next));
            folded.extend(events);
            start = next;
        }
        prop_assert_eq!((start.nextBlock, start.nextLog), (19, 0));
        prop_assert!(folded.iter().eq(chain.iter().filter(|event| event.block.number < 19)));
    }
}
