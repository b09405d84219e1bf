//! The unanswered questions of one contract, as its events and its count show them. Does no I/O.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use alloy_sol_types::SolEvent;
use eigenshift_engine_diagnosis::tally::{MissCause, TallyStatus};
use eigenshift_ledger::queue::{Position, QuestionId};
use eigenshift_types::EventLog;
use eigenshift_types::avs_base::{Answered, Asked};
use serde::{Deserialize, Serialize};

/// Later questions count as open, and get their entries when half of these are gone.
const MAX_ENTRIES: usize = 65_536;

/// Where reading can resume: all questions before `index` are answered or expired, and no other precedes `block`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Checkpoint {
    pub block: u64,
    pub index: u32,
    /// See [`TallyStatus`].
    pub expired: u32,
    pub unchecked: u32,
}

/// A question without an `Answered` event. Times are block timestamps.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    /// None if the endpoint has omitted its `Asked` event. The times are then upper bounds.
    pub id: Option<QuestionId>,
    /// The blocks in which its event can be.
    pub blocks: RangeInclusive<u64>,
    pub asked_at: u64,
    pub deadline: u64,
    /// When `isAnswered` last returned false.
    pub confirmed_at: Option<u64>,
    pub cause: Option<MissCause>,
}

impl Entry {
    /// The earliest position that its event can have.
    pub fn position(&self) -> Position {
        self.id.map_or(Position::start_of(*self.blocks.start()), |id| id.position)
    }

    pub const fn is_open(&self, now: u64) -> bool {
        now <= self.deadline
    }

    /// Whether the contract has said that it has no answer after the deadline.
    pub fn is_expired(&self) -> bool {
        self.confirmed_at > Some(self.deadline)
    }
}

pub(super) struct Book {
    pub entries: BTreeMap<u32, Entry>,
    /// The contract's `count()`, and its `responseWindow()` in seconds.
    pub count: u32,
    pub window: u64,
    /// The first block whose events have not been added.
    pub next_block: u64,
    /// Follows the last question that has had an entry.
    next: Checkpoint,
    is_full: bool,
}

impl Book {
    pub const fn new(next: Checkpoint) -> Self {
        Self { entries: BTreeMap::new(), count: next.index, window: 0, next_block: next.block, next, is_full: false }
    }

    pub fn checkpoint(&self) -> Checkpoint {
        let first = self.entries.first_key_value();
        first.map_or(self.next, |(index, entry)| Checkpoint {
            block: *entry.blocks.start(),
            index: *index,
            ..self.next
        })
    }

    /// Every unanswered question before this block has an entry.
    pub const fn complete_before(&self) -> u64 {
        self.next.block
    }

    /// Adds an event. Adding one again changes nothing.
    pub fn add(&mut self, log: &EventLog) {
        let topics = || log.topics.iter().copied();
        if let Ok(Answered { index, .. }) = Answered::decode_raw_log_validate(topics(), &log.data) {
            self.entries.remove(&index);
        }
        let Ok(Asked { index, question }) = Asked::decode_raw_log_validate(topics(), &log.data) else { return };
        let block = log.block.number;
        let entry = self.entry(Some(QuestionId::of_event(log)), block..=block, question.deadline);
        if let Some(gap) = self.entries.get_mut(&index).filter(|known| known.id.is_none()) {
            *gap = entry;
        } else if (self.next.index..self.count).contains(&index) {
            self.add_gap(index, block, question.deadline);
            if self.push(entry) {
                self.next.block = block;
            }
        }
    }

    /// Notes that all events up to the block `head` have been added, and `count` is that of this block.
    pub fn finish(&mut self, head: u64, now: u64) {
        self.add_gap(self.count, head, now.saturating_add(self.window));
        self.next_block = self.next_block.max(head.saturating_add(1));
        if !self.is_full {
            self.next.block = self.next_block;
        }
    }

    /// Drops the oldest entries if they have expired. Returns whether events must be read again, because there is capacity for more.
    pub fn prune(&mut self) -> bool {
        while let Some(first) = self.entries.first_entry().filter(|first| first.get().is_expired()) {
            first.remove();
            self.next.expired = self.next.expired.saturating_add(1);
        }
        let resumes = self.is_full && self.entries.len() <= MAX_ENTRIES / 2;
        if resumes {
            self.is_full = false;
            self.next_block = self.next.block;
        }
        resumes
    }

    const fn entry(&self, id: Option<QuestionId>, blocks: RangeInclusive<u64>, deadline: u64) -> Entry {
        Entry { id, blocks, asked_at: deadline.saturating_sub(self.window), deadline, confirmed_at: None, cause: None }
    }

    /// Adds the questions before `end` whose events are missing.
    fn add_gap(&mut self, end: u32, last_block: u64, deadline: u64) {
        let gap = self.entry(None, self.next.block.min(last_block)..=last_block, deadline);
        while self.next.index < end && self.push(gap.clone()) {}
    }

    /// Adds the next question, unless the book is full.
    fn push(&mut self, entry: Entry) -> bool {
        self.is_full |= self.entries.len() >= MAX_ENTRIES;
        if !self.is_full {
            self.entries.insert(self.next.index, entry);
            self.next.index += 1;
        }
        !self.is_full
    }

    /// The counts at the block timestamp `now`.
    pub fn counts(&self, now: u64) -> TallyStatus {
        let open = || self.entries.values().filter(|entry| entry.is_open(now));
        let number = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
        let expired = self.next.expired.saturating_add(number(self.entries.len() - open().count()));
        let unchecked = self.next.unchecked;
        let open_count = number(open().count()).saturating_add(self.count.saturating_sub(self.next.index));
        TallyStatus {
            asked: self.count,
            answered: [open_count, expired, unchecked].into_iter().fold(self.count, u32::saturating_sub),
            open: open_count,
            expired,
            unchecked,
            oldest_open_time: open().map(|entry| entry.asked_at).min(),
            ..TallyStatus::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_types::avs_base::Question;
    use eigenshift_types::{Address, B256, BlockRef, Bytes};

    use super::*;

    const WINDOW: u64 = 1_000;

    fn log(number: u64, event: &impl SolEvent) -> EventLog {
        let (topics, data) = event.encode_log_data().split();
        let block = BlockRef { number, hash: B256::ZERO };
        EventLog { address: Address::ZERO, topics, data, block, tx: B256::ZERO, index: 0 }
    }

    /// On a chain with one block a second.
    fn asked(block: u64, index: u32) -> EventLog {
        log(block, &Asked { index, question: Question { index, deadline: block + WINDOW, ..Question::default() } })
    }

    fn answered(block: u64, index: u32) -> EventLog {
        log(block, &Answered { index, response: Bytes::new() })
    }

    fn read(book: &mut Book, count: u32, head: u64, logs: impl IntoIterator<Item = EventLog>) {
        book.count = count;
        book.window = WINDOW;
        let from = book.next_block;
        logs.into_iter().filter(|log| log.block.number >= from).for_each(|log| book.add(&log));
        book.finish(head, head);
    }

    fn counts(book: &Book, now: u64) -> [u32; 4] {
        let counts = book.counts(now);
        [counts.asked, counts.answered, counts.open, counts.expired]
    }

    #[test]
    fn reading_again_from_a_checkpoint_gives_the_same_counts() {
        let logs = [asked(10, 0), asked(20, 1), asked(20, 2), asked(30, 3), answered(31, 1), answered(32, 3)];
        let mut book = Book::new(Checkpoint::default());
        read(&mut book, 4, 1_015, logs.clone());
        assert_eq!(counts(&book, 1_015), [4, 2, 1, 1]);
        assert_eq!(book.counts(1_015).oldest_open_time, Some(20));
        book.prune();
        assert_eq!(book.checkpoint().index, 0, "the event of its answer may have been omitted");
        book.entries.get_mut(&0).unwrap().confirmed_at = Some(1_015);
        book.prune();
        assert_eq!(book.checkpoint(), Checkpoint { block: 20, index: 2, expired: 1, unchecked: 0 });

        let mut resumed = Book::new(book.checkpoint());
        read(&mut resumed, 4, 1_015, logs);
        assert_eq!(counts(&resumed, 1_015), [4, 2, 1, 1]);
    }

    #[test]
    fn an_omitted_event_leaves_an_entry_with_the_blocks_that_can_have_it() {
        let mut book = Book::new(Checkpoint::default());
        read(&mut book, 0, 4, []);
        read(&mut book, 4, 50, [asked(10, 1), asked(30, 2)]);
        let gaps = |book: &Book| -> Vec<_> {
            let gaps = book.entries.iter().filter(|(_, entry)| entry.id.is_none());
            gaps.map(|(index, entry)| (*index, entry.blocks.clone())).collect()
        };
        assert_eq!(gaps(&book), [(0, 5..=10), (3, 30..=50)]);
        book.add(&asked(40, 3));
        assert_eq!(gaps(&book), [(0, 5..=10)]);
        assert_eq!(counts(&book, 50), [4, 0, 4, 0]);
    }

    #[test]
    fn a_contract_that_lies_about_its_count_takes_bounded_memory() {
        let mut book = Book::new(Checkpoint::default());
        read(&mut book, u32::MAX, 50, [asked(10, u32::MAX - 1), asked(10, u32::MAX)]);
        assert_eq!(book.entries.len(), MAX_ENTRIES);
        assert_eq!(counts(&book, 50), [u32::MAX, 0, u32::MAX, 0]);
        read(&mut book, 0, 60, [asked(55, 7)]);
        assert_eq!(book.counts(60).answered, 0);
    }

    #[test]
    fn a_full_book_reads_the_later_questions_once_it_has_capacity() {
        let count = u32::try_from(MAX_ENTRIES).unwrap() + 2;
        let logs = || (0..count).map(|index| asked(10, index)).chain((0..count - 1).map(|index| answered(20, index)));
        let mut book = Book::new(Checkpoint::default());
        read(&mut book, count, 50, logs());
        assert_eq!(book.complete_before(), 10);
        assert!(book.prune());
        read(&mut book, count, 50, logs());
        assert_eq!(counts(&book, 50), [count, count - 1, 1, 0]);
        assert_eq!(book.complete_before(), 51);
    }
}
