//! Durations in human-readable form: `90s`, `2h`.

use std::time::Duration;

/// Formats milliseconds in the largest exact unit. Never uses days, which release 0.1 and the `avs.toml` of 0.2 do not accept.
#[must_use]
pub fn text(ms: u64) -> String {
    let units = [(3_600_000, "h"), (60_000, "m"), (1000, "s")];
    let (length, unit) =
        units.into_iter().find(|(length, _)| ms > 0 && ms.is_multiple_of(*length)).unwrap_or((1, "ms"));
    format!("{}{unit}", ms / length)
}

/// Formats a duration as [`text`] does, rounded down to milliseconds.
#[must_use]
pub fn text_of(duration: Duration) -> String {
    text(millis(duration))
}

/// Whole milliseconds, saturating.
#[must_use]
pub fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
