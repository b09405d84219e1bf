//! Predicts when the next block reaches the endpoint, so that a regular chain takes about one poll per block.

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::time::Duration;

/// Block times that are predicted, in seconds. Timestamps are too coarse for shorter ones, and a longer pause would
/// hide an outage of the endpoint.
const PERIODS: RangeInclusive<u64> = 2..=20;
const MIN_SAMPLES: usize = 3;
const MAX_SAMPLES: usize = 8;
/// While a block is due, polls are this many times as frequent as on an irregular chain.
const DUE_FACTOR: u32 = 5;

/// Times are monotonic. Only differences of timestamps are used, so the node's clock may be wrong.
#[derive(Default)]
pub(super) struct Rhythm {
    /// The time between two polls on an irregular chain.
    interval: Duration,
    newest: Option<Seen>,
    /// Recent block times in seconds. A block that comes too early clears them.
    samples: VecDeque<u64>,
    /// Number of consecutive blocks that the first poll found.
    hits: u32,
    /// Number of blocks that the first poll has missed, since the chain became regular.
    misses: u32,
    /// Whether a poll since the newest block has found nothing new.
    has_missed: bool,
}

#[derive(Clone, Copy)]
struct Seen {
    number: u64,
    timestamp: u64,
    polled_at: Duration,
    /// When a poll for this block would ideally have been sent. Never after `polled_at`.
    phase: Duration,
}

impl Rhythm {
    pub fn new(interval: Duration) -> Self {
        Self { interval, ..Self::default() }
    }

    /// The block time, if the chain is regular. A quarter of the blocks may follow a missed slot.
    pub fn period(&self) -> Option<Duration> {
        let mut sorted: Vec<u64> = self.samples.iter().copied().collect();
        sorted.sort_unstable();
        let median = *sorted.get(sorted.len() / 2)?;
        let punctual = sorted.iter().filter(|sample| sample.abs_diff(median) <= median / 8).count();
        let is_regular = punctual >= MIN_SAMPLES && punctual * 4 >= sorted.len() * 3;
        (is_regular && PERIODS.contains(&median)).then_some(Duration::from_secs(median))
    }

    /// Records the head that a poll sent at `polled_at` has returned.
    pub fn record(&mut self, number: u64, timestamp: u64, polled_at: Duration) {
        let mut seen = Seen { number, timestamp, polled_at, phase: polled_at };
        match self.newest {
            // A server behind a load balancer may be one block behind.
            Some(last) if matches!(last.number.checked_sub(number), Some(0 | 1)) => {
                self.has_missed = true;
                return;
            }
            Some(last) if number > last.number => seen.phase = self.advance(last, seen).min(polled_at),
            _ => self.samples.clear(),
        }
        self.newest = Some(seen);
        self.has_missed = false;
    }

    /// Takes a sample, and returns the new block's phase.
    fn advance(&mut self, last: Seen, seen: Seen) -> Duration {
        let gap = Duration::from_secs(seen.timestamp.saturating_sub(last.timestamp));
        let sample = gap.as_secs() / (seen.number - last.number);
        let period = self.period().map(|period| period.as_secs());
        // Timestamps outrun the clock while an endpoint syncs, and on some development chains.
        let outruns_clock = seen.polled_at.saturating_sub(last.polled_at) < gap / 3;
        if outruns_clock || period.is_some_and(|period| sample < period - period / 8) {
            self.samples.clear();
            return seen.polled_at;
        }
        if self.samples.len() >= MAX_SAMPLES {
            self.samples.pop_front();
        }
        self.samples.push_back(sample);
        self.hits = if self.has_missed || period.is_none() { 0 } else { self.hits.saturating_add(1) };
        self.misses = if period.is_none() { 0 } else { self.misses.saturating_add(self.has_missed.into()) };
        let expected = last.phase.saturating_add(gap);
        match self.hits {
            // The block may have arrived right after the previous poll.
            _ if period.is_none() => seen.polled_at.saturating_sub(self.interval),
            // Once the phase is found, one late block must not delay the polls for all later ones.
            0 => expected.saturating_add((self.interval / self.misses.max(1)).max(self.due_interval() / 2)),
            // A hit does not show how long the block had been there. Poll ever earlier: about one in six then misses.
            hits => expected.saturating_sub((self.due_interval() / 32).saturating_mul(hits)),
        }
    }

    fn due_interval(&self) -> Duration {
        self.interval / DUE_FACTOR
    }

    /// The time until the next poll.
    pub fn delay(&self, now: Duration) -> Duration {
        // An operator who polls less often than blocks come wants to save requests.
        let period = self.period().filter(|period| *period > self.interval);
        let Some((newest, period)) = self.newest.zip(period) else { return self.interval };
        let due = newest.phase.saturating_add(period);
        // The later a block is, the likelier it is that its slot was missed.
        let backoff = (now.saturating_sub(due) / 2).min(self.interval);
        due.saturating_sub(now).max(backoff).max(self.due_interval())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Polls 1,000 blocks. `block` gives a block's timestamp and arrival, both in milliseconds. Returns the number of
    /// polls, and how many milliseconds after its arrival each block was seen.
    fn follow(block: impl Fn(u64) -> (u64, u64)) -> (u64, Vec<u64>) {
        let mut rhythm = Rhythm::new(Duration::from_secs(1));
        let mut now = block(0).1;
        let mut head = 0;
        let mut polls = 0;
        let mut delays = Vec::new();
        while head < 1_000 {
            while block(head + 1).1 <= now {
                head += 1;
                delays.push(now - block(head).1);
            }
            polls += 1;
            rhythm.record(head, 1_700_000_000 + block(head).0 / 1_000, Duration::from_millis(now));
            now += 100;
            now += u64::try_from(rhythm.delay(Duration::from_millis(now)).as_millis()).unwrap();
        }
        (polls, delays)
    }

    #[test]
    fn a_regular_chain_takes_little_more_than_one_poll_per_block_despite_missed_slots() {
        for period in [2_000, 12_000] {
            let slot = |number: u64| (number + number / 100) * period;
            let (polls, delays) = follow(|number| (slot(number), slot(number) + 700));
            assert!(polls < 1_400, "{polls} polls");
            assert!(delays.iter().all(|delay| *delay <= 1_100), "{delays:?}");
            assert!(delays.iter().sum::<u64>() < 1_000 * 150, "{delays:?}");
        }
    }

    #[test]
    fn an_interval_above_the_block_time_is_kept() {
        let interval = Duration::from_secs(10);
        let mut rhythm = Rhythm::new(interval);
        for poll in 0..8 {
            rhythm.record(5 * poll, 10 * poll, Duration::from_secs(10 * poll));
            assert_eq!(rhythm.delay(Duration::from_secs(10 * poll)), interval);
        }
        assert_eq!(rhythm.period(), Some(Duration::from_secs(2)));
    }

    #[test]
    fn blocks_that_arrive_unevenly_are_seen_within_a_second_on_average() {
        let (polls, delays) = follow(|number| (number * 12_000, number * 12_000 + number * number * 7_919 % 2_003));
        assert!(polls < 1_400, "{polls} polls");
        assert!(delays.iter().sum::<u64>() < 1_000 * 1_000);
    }

    #[test]
    fn fast_irregular_and_syncing_chains_are_polled_at_every_interval() {
        let irregular = |number: u64| number / 2 * 17_000 + number % 2 * 3_000;
        for (_, delays) in [
            follow(|number| (number * 250, number * 250)),
            follow(|number| (irregular(number), irregular(number))),
            follow(|number| (number * 12_000, number * 500)),
        ] {
            assert!(delays.iter().all(|delay| *delay <= 1_100), "{delays:?}");
        }
    }
}
