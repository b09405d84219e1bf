//! Calendar days in UTC, the unit in which EigenLayer calculates rewards.

use std::fmt;
use std::str::FromStr;

use jiff::Timestamp;
use jiff::civil::Date;
use jiff::tz::Offset;
use serde::{Deserialize, Serialize};

pub(super) const DAY_SECONDS: u32 = 86_400;
/// The last day whose end fits into the coordinator's 32-bit timestamps.
const LAST_DAY: u32 = u32::MAX / DAY_SECONDS - 1;

/// A day in UTC, written as `2026-01-31`. Holds the days since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Day(u32);

/// The text is not a valid day.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("write a date between 1970 and 2105 as year-month-day, like 2026-01-31")]
pub struct InvalidDay;

impl Day {
    /// Returns the day that contains a Unix timestamp. Saturates in 2106.
    #[must_use]
    pub fn containing(timestamp: u64) -> Self {
        Self((u32::try_from(timestamp).unwrap_or(u32::MAX) / DAY_SECONDS).min(LAST_DAY))
    }

    /// Returns the day's first second.
    #[must_use]
    pub const fn start(self) -> u32 {
        self.0 * DAY_SECONDS
    }

    /// Returns the first second of the next day.
    #[must_use]
    pub const fn end(self) -> u32 {
        self.start() + DAY_SECONDS
    }

    /// Returns the days from this one to `last`, both included.
    pub(super) fn through(self, last: Self) -> impl Iterator<Item = Self> {
        (self.0..=last.0).map(Self)
    }
}

impl FromStr for Day {
    type Err = InvalidDay;

    fn from_str(text: &str) -> Result<Self, InvalidDay> {
        let date = Date::strptime("%Y-%m-%d", text.trim()).map_err(|_| InvalidDay)?;
        let start = Offset::UTC.to_timestamp(date.into()).map_err(|_| InvalidDay)?;
        let days = u32::try_from(start.as_second()).map_err(|_| InvalidDay)? / DAY_SECONDS;
        if days <= LAST_DAY { Ok(Self(days)) } else { Err(InvalidDay) }
    }
}

impl fmt::Display for Day {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let start = Timestamp::from_second(i64::from(self.start())).map_err(|_| fmt::Error)?;
        write!(f, "{}", Offset::UTC.to_datetime(start).date())
    }
}

impl TryFrom<String> for Day {
    type Error = InvalidDay;

    fn try_from(text: String) -> Result<Self, InvalidDay> {
        text.parse()
    }
}

impl From<Day> for String {
    fn from(day: Day) -> Self {
        day.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_day_runs_from_midnight_to_midnight_in_utc() {
        let day: Day = "2024-02-29".parse().unwrap();
        assert_eq!((day.start(), day.end()), (1_709_164_800, 1_709_251_200));
        assert_eq!(Day::containing(1_709_251_199).to_string(), "2024-02-29");
        assert_eq!(Day::containing(1_709_251_200).to_string(), "2024-03-01");
        assert!(Day::containing(u64::MAX).end() > u32::MAX - DAY_SECONDS);
    }

    #[test]
    fn impossible_and_ambiguous_dates_are_refused() {
        for text in ["", "2025-02-29", "01/02/2026", "26-01-02", "1969-12-31", "2106-02-07", "2026-01-01T12:00"] {
            assert_eq!(text.parse::<Day>(), Err(InvalidDay), "{text:?}");
        }
    }
}
