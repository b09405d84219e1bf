//! Pages of whole transactions, and the calls that fold them.

use std::sync::Arc;

use eigenshift_state::{Calls, Checkpoint, Draft, MAX_BYTES, Options, Page, Settings, Step};
use eigenshift_types::logic::CallError;
use eigenshift_types::{B256, EventLog};
use proptest::prelude::*;

use crate::pages::{event, read, settings};

type Rules = (Settings, Options);

fn rules(events_per_step: u32, whole_transactions: bool) -> Rules {
    let mut options = Options::default();
    options.whole_transactions = whole_transactions;
    (settings(events_per_step, 10), options)
}

fn whole(events_per_step: u32) -> Rules {
    rules(events_per_step, true)
}

fn page(step: &Step, asked_block: u64, (settings, options): &Rules) -> Page {
    Page::new(step, asked_block, settings).with_options(options)
}

/// One transaction of `count` events in block 0.
fn flood(rules: &Rules, misses: u8, count: u32, bytes: usize) -> Page {
    let mut page = page(&Step { misses, ..Step::default() }, 9, rules);
    page.add((0..count).map(|index| event(0, index, bytes)), 8);
    page
}

/// Appends each event's index to one entry, and fails with `error` after `capacity` events. Returns the entry, and the sizes of the
/// successful calls.
fn fold(page: &Page, capacity: usize, error: &CallError) -> Result<(Vec<u8>, Vec<usize>), CallError> {
    let mut calls = Calls::new(page, Draft::new(Arc::default(), MAX_BYTES));
    let mut sizes = Vec::new();
    while let Some((events, mut draft)) = calls.next_call() {
        let mut seen = draft.get(b"seen").unwrap_or_default().to_vec();
        seen.extend(events.iter().take(capacity).map(|event| event.index.to_le_bytes()[0]));
        draft.set(b"seen".to_vec(), Some(seen)).unwrap();
        if events.len() > capacity {
            calls.record(Err(error.clone()))?;
        } else {
            sizes.push(events.len());
            calls.record(Ok(draft))?;
        }
    }
    Ok((calls.into_draft().get(b"seen").unwrap_or_default().to_vec(), sizes))
}

#[test]
fn padding_cannot_end_a_step_between_a_loan_and_its_repayment() {
    // Three transfers of padding, the loan and its repayment, and one more transfer.
    let transactions = [1, 1, 1, 2, 2, 3].map(B256::repeat_byte);
    let chain: Vec<_> = (0..6).zip(transactions).map(|(index, tx)| EventLog { tx, ..event(0, index, 0) }).collect();
    let end = |rules: &Rules, log| {
        let step = Step { start: Checkpoint { nextLog: log, ..Checkpoint::default() }, ..Step::default() };
        let (_, next) = read(page(&step, 9, rules), &chain, 1);
        (next.nextBlock, next.nextLog)
    };
    assert_eq!(end(&rules(4, false), 0), (0, 4), "the roots of release 0.5 stay as they are");
    assert_eq!(end(&whole(4), 0), (0, 5));
    assert_eq!(end(&whole(1), 4), (0, 5), "a release may opt in inside a transaction");
    assert_eq!(end(&whole(1), 5), (1, 0));
}

#[test]
fn an_oversized_transaction_takes_calls_of_a_steps_count_or_size_whatever_the_misses() {
    let sizes = |misses, bytes| fold(&flood(&whole(10), misses, 25, bytes), 10, &CallError::OutOfFuel).unwrap().1;
    assert_eq!([sizes(0, 0), sizes(255, 0)], [[10, 10, 5]; 2]);
    assert_eq!(sizes(0, 1 << 19), [8, 8, 8, 1]);
}

#[test]
fn regrouped_calls_take_single_events_or_equal_groups_in_order() {
    for (count, expected) in [(0, 0), (3, 3), (8, 8), (9, 5), (1_000, 8)] {
        let page = flood(&whole(10), 0, count, 0);
        let mut calls = Calls::regrouped(&page, Draft::new(Arc::default(), MAX_BYTES), 8);
        let mut groups = Vec::new();
        while let Some((events, draft)) = calls.next_call() {
            groups.push(events);
            calls.record(Ok(draft)).unwrap();
        }
        assert_eq!(groups.len(), expected);
        assert_eq!(groups.concat(), page.events());
    }
}

#[test]
fn a_call_that_reaches_a_limit_is_discarded_and_halved_but_only_for_whole_transactions() {
    let page = flood(&whole(10), 0, 25, 0);
    for error in [CallError::OutOfFuel, CallError::Deadline, CallError::Memory, CallError::HostCalls { max: 1 }] {
        assert_eq!(fold(&page, 3, &error).unwrap().0, (0..25).collect::<Vec<u8>>());
        assert!(fold(&page, 0, &error).is_err(), "one event cannot be divided");
        assert!(fold(&flood(&rules(10, false), 0, 25, 0), 3, &error).is_err());
    }
    assert!(fold(&page, 3, &CallError::Guest("no".to_owned())).is_err());
}

#[test]
fn timestamps_are_read_for_blocks_with_events_and_a_call_gets_only_its_own() {
    let chain = [event(2, 0, 0), event(7, 0, 0), event(7, 1, 0), event(8, 0, 0)];
    let complete = |timestamps| {
        let mut rules = whole(2);
        rules.1.timestamps = timestamps;
        let mut page = page(&Step::default(), 9, &rules);
        page.add(chain.clone(), 8);
        page
    };
    assert!(complete(false).missing_timestamps().is_empty());
    let mut page = complete(true);
    assert_eq!(page.missing_timestamps(), [chain[0].block, chain[1].block]);
    page.add_timestamp(chain[0].block, 24);
    assert_eq!(page.missing_timestamps(), [chain[1].block]);
    page.add_timestamp(chain[1].block, 84);

    let mut calls = Calls::new(&page, Draft::new(Arc::default(), MAX_BYTES));
    let mut seen: Vec<Vec<u64>> = Vec::new();
    while let Some((_, draft)) = calls.next_call() {
        seen.push(draft.timestamps().unwrap().values().map(|(_, timestamp)| *timestamp).collect());
        calls.record(Ok(draft)).unwrap();
    }
    assert_eq!(seen, [vec![24, 84], vec![84]]);
}

proptest! {
    #[test]
    fn steps_get_each_event_once_and_end_between_transactions_whenever_a_release_opts_in(
        positions in prop::collection::btree_set((0..20_u64, 0..12_u8), 0..90),
        steps in prop::collection::vec((any::<bool>(), 1..9_u32, 0..3_u8, 1..30_u64), 1..9),
    ) {
        let in_transaction = |(block, index): (u64, u8)| {
            EventLog { tx: B256::repeat_byte(index / 5), ..event(block, index.into(), 0) }
        };
        let chain: Vec<_> = positions.into_iter().map(in_transaction).collect();
        let mut start = Checkpoint::default();
        let mut folded: Vec<EventLog> = Vec::new();
        for (whole_transactions, events, misses, span) in steps.into_iter().cycle().take(120) {
            let page = page(&Step { start, misses, ..Step::default() }, 20, &rules(events, whole_transactions));
            let (events, next) = read(page.clone(), &chain, span);
            prop_assert_eq!(read(page, &chain, 1), (events.clone(), next));
            folded.extend(events);
            if let Some((last, following)) = folded.last().zip(chain.get(folded.len())) {
                prop_assert!(!whole_transactions || (last.block, last.tx) != (following.block, following.tx));
            }
            start = next;
        }
        prop_assert_eq!((start.nextBlock, start.nextLog), (20, 0));
        prop_assert_eq!(folded, chain);
    }
}
