//! Measures how fast a chain produces blocks, so that a tolerance lasts long enough on any chain.
//!
//! Each node measures for itself. Never use a pace for a value that nodes must agree on.

use std::collections::VecDeque;
use std::time::Duration;

use crate::Header;

/// Bounds the effect of wrong timestamps, and of a development chain that mines many blocks at once.
const MAX_BLOCKS_PER_SECOND: u64 = 10;
/// Timestamps have whole seconds, so a sample of this length is off by at most a fifth.
const MIN_SAMPLE_SECONDS: u64 = 5;
/// The pace is the median of the last samples, so one burst or halt of the chain does not move it.
const MIN_SAMPLES: usize = 3;
const MAX_SAMPLES: usize = 5;
const SECONDS_PER_DAY: u64 = 86_400;

/// A chain's block rate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Pace {
    blocks_per_day: u64,
}

impl Pace {
    /// The average rate between two blocks.
    #[must_use]
    pub fn between(earlier: Header, later: Header) -> Self {
        let blocks = later.block.number.saturating_sub(earlier.block.number);
        let seconds = later.timestamp.saturating_sub(earlier.timestamp).max(1);
        let blocks_per_day = blocks.saturating_mul(SECONDS_PER_DAY) / seconds;
        Self { blocks_per_day: blocks_per_day.min(MAX_BLOCKS_PER_SECOND * SECONDS_PER_DAY) }
    }

    /// How many blocks the chain produces in `time`, rounded down.
    #[must_use]
    pub const fn blocks_in(self, time: Duration) -> u64 {
        self.blocks_per_day.saturating_mul(time.as_secs()) / SECONDS_PER_DAY
    }
}

/// A number of blocks that covers at least `time`, and is at least `min_blocks`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tolerance {
    min_blocks: u64,
    time: Duration,
}

impl Tolerance {
    #[must_use]
    pub const fn new(min_blocks: u64, time: Duration) -> Self {
        Self { min_blocks, time }
    }

    /// The number of blocks at a chain's [pace](crate::Chain::pace). The minimum if the pace is unknown.
    #[must_use]
    pub fn blocks(self, pace: Option<Pace>) -> u64 {
        pace.map_or(0, |pace| pace.blocks_in(self.time)).max(self.min_blocks)
    }
}

/// Derives the pace from the heads that a node sees anyway. It uses only timestamps, so heads may arrive late or skip blocks.
#[derive(Debug, Default)]
pub struct PaceMeter {
    /// The head at which the current sample began.
    start: Option<Header>,
    samples: VecDeque<Pace>,
}

impl PaceMeter {
    pub fn record(&mut self, head: Header) {
        let start = *self.start.get_or_insert(head);
        if head.block.number < start.block.number || head.timestamp < start.timestamp {
            self.start = Some(head);
        } else if head.timestamp - start.timestamp >= MIN_SAMPLE_SECONDS {
            self.samples.truncate(MAX_SAMPLES - 1);
            self.samples.push_front(Pace::between(start, head));
            self.start = Some(head);
        }
    }

    /// `None` until there are enough samples.
    #[must_use]
    pub fn pace(&self) -> Option<Pace> {
        if self.samples.len() < MIN_SAMPLES {
            return None;
        }
        let mut sorted: Vec<Pace> = self.samples.iter().copied().collect();
        sorted.sort_unstable();
        sorted.get((sorted.len() - 1) / 2).copied()
    }
}

#[cfg(test)]
mod tests {
    use alloy_primitives::B256;
    use eigenshift_types::BlockRef;

    use super::*;

    const MINUTE: Tolerance = Tolerance::new(16, Duration::from_secs(60));

    #[derive(Default)]
    struct Observer {
        meter: PaceMeter,
        number: u64,
        time_ms: u64,
    }

    impl Observer {
        /// Polls `polls` times, and finds `blocks` new blocks of `block_ms` each time. Returns the blocks of [`MINUTE`].
        fn poll(&mut self, polls: u64, blocks: u64, block_ms: u64) -> u64 {
            for _ in 0..polls {
                self.number += blocks;
                self.time_ms += blocks * block_ms;
                let block = BlockRef { number: self.number, hash: B256::ZERO };
                self.meter.record(Header { block, parent: B256::ZERO, timestamp: self.time_ms / 1_000 });
            }
            MINUTE.blocks(self.meter.pace())
        }
    }

    #[test]
    fn a_tolerance_has_more_blocks_on_a_faster_chain_within_its_limits() {
        let blocks = |block_ms: u64| Observer::default().poll(4_000, 1, block_ms);
        assert_eq!([12_000, 2_000, 1_000, 200, 10].map(blocks), [16, 30, 60, 300, 600]);
    }

    #[test]
    fn the_pace_follows_a_change_of_the_block_time_however_many_blocks_a_poll_skips() {
        let mut observer = Observer::default();
        assert_eq!(observer.poll(20, 1, 2_000), 30);
        assert_eq!(observer.poll(25, 5, 200), 300);
        assert_eq!(observer.poll(15, 1, 2_000), 30);
        assert_eq!(observer.poll(4, 150, 200), 300);
    }

    #[test]
    fn a_burst_a_halt_an_outage_or_a_reorg_does_not_move_the_pace() {
        let mut observer = Observer::default();
        assert_eq!(observer.poll(1_000, 1, 0), 16, "blocks with one timestamp give no sample");
        assert_eq!(observer.poll(40, 5, 200), 300);
        for (blocks, block_ms) in [(10_000, 0), (1, 3_600_000), (18_000, 200)] {
            assert_eq!(observer.poll(1, blocks, block_ms), 300);
            assert!((0..30).all(|_| observer.poll(1, 5, 200) == 300));
        }
        observer.number -= 1_000;
        assert!((0..30).all(|_| observer.poll(1, 5, 200) == 300));
    }

    #[test]
    fn extreme_headers_give_a_bounded_pace() {
        let header =
            |number, timestamp| Header { block: BlockRef { number, hash: B256::ZERO }, parent: B256::ZERO, timestamp };
        assert_eq!(MINUTE.blocks(Some(Pace::between(header(0, 0), header(u64::MAX, 0)))), 600);
        assert_eq!(MINUTE.blocks(Some(Pace::between(header(u64::MAX, u64::MAX), header(0, 0)))), 16);
    }
}
