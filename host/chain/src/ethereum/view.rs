//! What a connection knows about the canonical chain without a request.

use std::collections::VecDeque;
use std::time::Duration;

use alloy_primitives::Bloom;
use eigenshift_types::BlockRef;

use crate::Header;
use crate::pace::PaceMeter;

const MAX_ANCESTORS: usize = 256;

/// A reply to a request for the latest block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Head {
    pub header: Header,
    pub base_fee: Option<u128>,
    pub bloom: Bloom,
}

/// Orders a request relative to what the connection learns while it is in flight.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Stamp {
    /// Grows whenever the chain has changed, or may have. Shared results are keyed by it.
    pub version: u64,
    /// Number of changes of the head.
    heads: u64,
    /// Number of replies to reads by block number. Any of them may come from a fork that the view has not seen.
    reads: u64,
}

/// The head and its ancestors. Invariant: they are consecutive and linked by their parent hashes, so they were all
/// canonical when the head was read.
pub(super) struct View {
    head: Head,
    /// Oldest first.
    ancestors: VecDeque<Header>,
    pub meter: PaceMeter,
    stamp: Stamp,
    /// When the request that last returned the head began. `None` from a sign of change until the next such request.
    confirmed: Option<Stamp>,
    /// When the poll after the last successful one is due (monotonic).
    pub poll_due_at: Duration,
    /// The block time, if the chain is regular.
    pub period: Option<Duration>,
}

impl View {
    pub fn new(head: Head, poll_due_at: Duration) -> Self {
        let stamp = Stamp::default();
        let mut meter = PaceMeter::default();
        meter.record(head.header);
        Self { head, ancestors: VecDeque::new(), meter, stamp, confirmed: Some(stamp), poll_due_at, period: None }
    }

    pub const fn head(&self) -> Head {
        self.head
    }

    pub const fn stamp(&self) -> Stamp {
        self.stamp
    }

    pub const fn is_confirmed(&self) -> bool {
        self.confirmed.is_some()
    }

    /// Whether the head was confirmed after every read by number, which rules out a reorg before those reads.
    pub fn covers_reads(&self) -> bool {
        self.confirmed.is_some_and(|confirmed| confirmed.reads == self.stamp.reads)
    }

    pub const fn note_read(&mut self) {
        self.stamp.reads += 1;
    }

    pub const fn invalidate(&mut self) {
        self.confirmed = None;
        self.stamp.version += 1;
    }

    pub fn find(&self, number: u64) -> Option<Header> {
        let mut headers = std::iter::once(&self.head.header).chain(self.ancestors.iter().rev());
        headers.find(|header| header.block.number == number).copied()
    }

    /// Whether a block is beyond the head, or on another fork.
    pub fn is_outdated_by(&self, block: BlockRef) -> bool {
        block.number > self.head.header.block.number
            || self.find(block.number).is_some_and(|known| known.block != block)
    }

    /// Records the reply to a request that began at `began`. An overtaken reply can only move the head forward.
    pub fn adopt(&mut self, head: Head, began: Stamp) {
        let old = self.head.header;
        if began.heads != self.stamp.heads && head.header.block.number <= old.block.number {
            return;
        }
        if began.version == self.stamp.version {
            self.confirmed = Some(began);
        }
        if head.header != old {
            self.stamp.version += 1;
            self.stamp.heads += 1;
            self.meter.record(head.header);
            if self.ancestors.len() >= MAX_ANCESTORS {
                self.ancestors.pop_front();
            }
            self.ancestors.push_back(old);
            let parent = BlockRef { number: head.header.block.number.wrapping_sub(1), hash: head.header.parent };
            let position = self.ancestors.iter().rposition(|header| header.block == parent);
            self.ancestors.truncate(position.map_or(0, |position| position + 1));
        }
        self.head = head;
    }
}

#[cfg(test)]
mod tests {
    use alloy_primitives::B256;

    use super::*;

    fn head(number: u64, hash: u8, parent: u8) -> Head {
        let block = BlockRef { number, hash: B256::repeat_byte(hash) };
        Head {
            header: Header { block, parent: B256::repeat_byte(parent), timestamp: 0 },
            base_fee: None,
            bloom: Bloom::ZERO,
        }
    }

    #[test]
    fn only_ancestors_of_the_head_are_known_after_a_reorg_or_a_gap() {
        let mut view = View::new(head(1, 1, 0), Duration::ZERO);
        for (next, expected) in [
            (head(2, 2, 1), vec![1_u8, 2]),
            (head(3, 3, 2), vec![1, 2, 3]),
            (head(2, 12, 1), vec![1, 12]),
            (head(3, 23, 22), vec![23]),
            (head(5, 25, 24), vec![25]),
        ] {
            assert!(view.is_outdated_by(next.header.block));
            view.adopt(next, view.stamp());
            let known: Vec<u8> = (0..9).filter_map(|number| Some(view.find(number)?.block.hash[0])).collect();
            assert_eq!(known, expected);
        }
    }

    #[test]
    fn an_overtaken_reply_neither_moves_the_head_back_nor_confirms_it() {
        let mut view = View::new(head(1, 1, 0), Duration::ZERO);
        let began = view.stamp();
        view.note_read();
        view.adopt(head(2, 2, 1), began);
        assert!(view.is_confirmed() && !view.covers_reads());
        view.invalidate();
        view.adopt(head(1, 1, 0), began);
        assert_eq!((view.head(), view.is_confirmed()), (head(2, 2, 1), false));
        view.adopt(head(2, 2, 1), view.stamp());
        assert!(view.covers_reads());
    }
}
