//! Lengthens the time between two polls while all users of a connection to a fast chain are idle.

use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;

use super::Connection;
use crate::Demand;

/// The longest time between two polls for [`Demand::Events`]: a second more than the default interval.
const MAX_EVENTS_PAUSE: Duration = Duration::from_secs(2);
/// The same for [`Demand::Background`]. With 200 ms blocks, a full node keeps a block's state for 26 s.
const MAX_BACKGROUND_PAUSE: Duration = Duration::from_secs(15);
/// The block time is averaged over at least this long.
const SAMPLE_TIME: Duration = Duration::from_secs(15);

/// Values that count for as long as their owners keep them.
pub(super) struct Live<T>(Mutex<Vec<Weak<T>>>);

impl<T> Default for Live<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T> Live<T> {
    fn add(&self, value: &Arc<T>) {
        let mut values = self.0.lock();
        values.retain(|known| known.strong_count() > 0);
        values.push(Arc::downgrade(value));
    }

    /// A user that has declared nothing may need every block.
    fn highest(&self, demand: impl Fn(&T) -> Demand) -> Demand {
        let values = self.0.lock();
        values.iter().filter_map(Weak::upgrade).map(|value| demand(value.as_ref())).max().unwrap_or(Demand::Work)
    }
}

/// What the users of one handle and its clones have declared.
pub(super) type Demands = Live<Demand>;

/// Measures the block time by the node's clock, and chooses the pause.
#[derive(Default)]
pub(super) struct Pauses {
    /// The head's number when the current sample began, and that time (monotonic).
    sample: Option<(u64, Duration)>,
    /// None unless the chain grew during the last sample.
    block_time: Option<Duration>,
}

impl Pauses {
    pub fn record(&mut self, number: u64, now: Duration) {
        let (first, began) = *self.sample.get_or_insert((number, now));
        let elapsed = now.saturating_sub(began);
        if elapsed >= SAMPLE_TIME {
            self.block_time = elapsed.checked_div(u32::try_from(number.saturating_sub(first)).unwrap_or(u32::MAX));
            self.sample = Some((number, now));
        }
    }

    /// The time until the next poll, if it exceeds `interval`. A pause must span two blocks: on a slower chain, it
    /// would save little, and could cost an answer its block.
    pub fn choose(&self, demand: Demand, interval: Duration) -> Option<Duration> {
        let max = match demand {
            Demand::Background => MAX_BACKGROUND_PAUSE,
            Demand::Events => MAX_EVENTS_PAUSE,
            Demand::Work => return None,
        };
        // An interval below a second shortens the pause in proportion.
        let pause = max.mul_f64(interval.as_secs_f64().min(1.0));
        (pause > interval && self.block_time? <= pause / 2).then_some(pause)
    }
}

impl Connection {
    /// Registers a new handle.
    pub(super) fn add_handle(&self) -> Arc<Demands> {
        let demands = Arc::default();
        self.demands.add(&demands);
        self.end_pause();
        demands
    }

    pub(super) fn declare(&self, handle: &Demands, demand: &Arc<Demand>) {
        handle.add(demand);
        self.end_pause();
    }

    fn end_pause(&self) {
        if self.is_resting() {
            self.poll_now.notify_one();
        }
    }

    /// Chooses and publishes the pause after a successful poll.
    pub(super) fn begin_pause(&self, pauses: &Pauses, now: Duration) -> Option<Duration> {
        let interval = self.options.poll_interval;
        let mut pause = None;
        // Under the channel's lock, so that a new demand is either seen here, or sees the pause and ends it.
        self.rest.send_modify(|rest| {
            pause = pauses.choose(self.demands.highest(|handle| handle.highest(|demand| *demand)), interval);
            *rest = pause.map(|_| now.saturating_add(interval));
        });
        pause
    }

    pub(super) fn is_resting(&self) -> bool {
        self.rest.borrow().is_some()
    }

    /// Whether a pause has made the head older than it would be otherwise.
    pub(super) fn has_skipped_poll(&self) -> bool {
        let due = *self.rest.borrow();
        due.is_some_and(|due| self.clock.monotonic() >= due)
    }

    /// Makes up for a skipped poll, and waits until it has succeeded or failed.
    pub(super) async fn refresh_head(&self) {
        let mut rest = self.rest.subscribe();
        if self.has_skipped_poll() {
            self.poll_now.notify_one();
            rest.changed().await.ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// The polls of a day, with one per `interval` outside pauses. `height` gives the head at a time in milliseconds.
    fn polls_per_day(demand: Demand, interval: Duration, height: impl Fn(u128) -> u128) -> u32 {
        let mut pauses = Pauses::default();
        let mut now = Duration::ZERO;
        let mut polls = 0;
        while now < 86_400 * SECOND {
            polls += 1;
            pauses.record(height(now.as_millis()).try_into().unwrap(), now);
            now += pauses.choose(demand, interval).unwrap_or(interval);
        }
        polls
    }

    #[test]
    fn only_idle_users_of_a_fast_chain_poll_less_often() {
        let in_hundreds = |block_ms: u128| {
            [Demand::Work, Demand::Events, Demand::Background]
                .map(|demand| polls_per_day(demand, SECOND, |ms| ms / block_ms) / 100)
        };
        assert_eq!(in_hundreds(200), [864, 432, 57]);
        assert_eq!(in_hundreds(2_000), [864, 864, 57]);
        assert_eq!(in_hundreds(20_000), [864, 864, 864]);
    }

    #[test]
    fn pauses_end_when_the_chain_slows_down_or_halts_and_never_shorten_the_interval() {
        let noon = 43_200_000;
        let halts = |ms: u128| ms.min(noon) / 200;
        let slows_down = |ms: u128| halts(ms) + ms.saturating_sub(noon) / 12_000;
        assert_eq!(polls_per_day(Demand::Events, SECOND, halts) / 1_000, 64);
        assert_eq!(polls_per_day(Demand::Events, SECOND, slows_down) / 1_000, 64);
        assert_eq!(polls_per_day(Demand::Events, 10 * SECOND, |ms| ms / 200), 8_640);
    }

    #[test]
    fn the_highest_demand_counts_and_a_user_without_one_needs_every_block() {
        let demands = Demands::default();
        let highest = || demands.highest(|demand| *demand);
        let follower = Arc::new(Demand::Background);
        let leader = Arc::new(Demand::Events);
        demands.add(&leader);
        demands.add(&follower);
        assert_eq!(highest(), Demand::Events);
        drop(leader);
        assert_eq!(highest(), Demand::Background);
        drop(follower);
        assert_eq!(highest(), Demand::Work);
    }
}
