//! Timer slots. A slot is one period of a timer, counted from the Unix epoch so that all members agree.

use std::time::Duration;

use eigenshift_ledger::{State, TriggerId};

use crate::telemetry::times::millis;

/// Maximum sleep before a timer's next slot, because the system clock may be adjusted meanwhile.
pub(crate) const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Start time of a timer's latest slot that has a task, or a recorded transaction that will create one.
pub(crate) fn newest_slot(state: &State, name: &str) -> Option<u64> {
    let starts = state.triggers.iter().chain(state.plans.keys()).filter_map(|trigger| match trigger {
        TriggerId::Timer { name: other, start } if other == name => Some(*start),
        _ => None,
    });
    starts.max()
}

/// A timer's slot at `unix_ms`: its number, its start time, and the delay until the next check.
pub(crate) fn slot_at(every: Duration, unix_ms: u64) -> (u64, u64, Duration) {
    let every = millis(every).max(1);
    (
        unix_ms / every,
        unix_ms - unix_ms % every,
        Duration::from_millis(every - unix_ms % every).min(CLOCK_CHECK_INTERVAL),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_count_from_the_unix_epoch_and_sleeps_are_capped() {
        let hour = Duration::from_secs(3600);
        let ms = Duration::from_millis;
        assert_eq!(slot_at(hour, 7_200_000), (2, 7_200_000, ms(1000)));
        assert_eq!(slot_at(hour, 10_799_800), (2, 7_200_000, ms(200)));
    }
}
