//! How long a leader may be silent before a voter suspects it. See [`super::failover`].

use std::time::Duration;

use super::Timing;

/// Two default heartbeat intervals.
pub(super) const MIN_TIMEOUT: Duration = Duration::from_secs(1);
/// After a longer gap, the default election timeout would have ended the leadership too. That was an outage, not a slow link.
pub(super) const MAX_GAP: Duration = Duration::from_secs(6);
/// How long a gap raises the timeout.
const GAP_TTL: Duration = Duration::from_secs(60);
/// The same for a gap that reached the timeout, and so may have caused a needless election.
const FALSE_ALARM_TTL: Duration = Duration::from_secs(600);

/// Whether silence may end a leadership before the election timeout. Any election timeout but the default is somebody's lower bound.
pub(super) fn is_adaptive(timing: Timing) -> bool {
    timing == Timing { heartbeat: timing.heartbeat, ..Timing::default() }
}

/// Twice the longest recent gap after which a leader proved alive. Each false alarm therefore at least doubles the timeout.
///
/// Holds each timeout with the monotonic time at which it expires.
#[derive(Default)]
pub(super) struct SilenceTimeout(Vec<(Duration, Duration)>);

impl SilenceTimeout {
    pub(super) fn get(&self, now: Duration) -> Duration {
        self.0.iter().filter(|(_, end)| now < *end).map(|(timeout, _)| *timeout).max().unwrap_or(MIN_TIMEOUT)
    }

    pub(super) fn record_gap(&mut self, gap: Duration, now: Duration) {
        if gap > MAX_GAP || gap * 2 <= MIN_TIMEOUT {
            return;
        }
        let timeout = gap * 2;
        let end = now + if gap >= self.get(now) { FALSE_ALARM_TTL } else { GAP_TTL };
        self.0.retain(|(other, other_end)| now < *other_end && (*other > timeout || *other_end > end));
        self.0.push((timeout, end));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_timeout_follows_recent_gaps_and_remembers_a_false_alarm_for_longer() {
        let mut timeout = SilenceTimeout::default();
        // The second, the gap that ends then, and the timeout afterwards. Both are in milliseconds.
        let cases = [
            (0, 100, 1000),
            (1, 700, 1400),
            (30, 600, 1400),
            (61, 0, 1200),
            (90, 0, 1000),
            (100, 1200, 2400),
            (110, 2000, 4000),
            (170, 0, 2400),
            (700, 0, 1000),
            (800, 60_000, 1000),
        ];
        for (second, gap, expected) in cases {
            let now = Duration::from_secs(second);
            timeout.record_gap(Duration::from_millis(gap), now);
            assert_eq!(timeout.get(now), Duration::from_millis(expected), "at second {second}");
        }
    }
}
