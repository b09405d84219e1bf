//! Parse cron expressions, and find their firing times. All times are Unix seconds, and the calendar is that of UTC.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::Offset;
use serde::{Deserialize, Deserializer, de};

const MAX_BYTES: usize = 256;
const DAY_SECONDS: u64 = 86_400;
/// The 28 years from 1970 contain every combination of month, day, weekday and leap year.
const CALENDAR_CYCLE_DAYS: u64 = 28 * 365 + 7;
/// The start of the year 5000, at which `croner`'s calendar ends.
const END_OF_CALENDAR: u64 = 95_617_584_000;

/// A cron expression: minute, hour, day of month, month and day of week, optionally after a field for the second.
///
/// Invariant: it fires in every cycle of the calendar, so a search visits at most the days of a few decades.
#[derive(Clone, PartialEq, Eq)]
pub struct Cron {
    /// The fields as written, separated by one space.
    text: String,
    parsed: Arc<croner::Cron>,
}

/// Why a text is not a [`Cron`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CronError {
    #[error("the cron expression is too long: write at most {MAX_BYTES} bytes")]
    TooLong,
    #[error(
        "write a cron expression with five fields (minute, hour, day of month, month, day of week), like \"0 0 * * *\"; a sixth field in front is the second"
    )]
    Fields,
    #[error(
        "invalid cron expression: {0}; in each field write *, a value, a range (1-5), a list (1,15) or a step (*/10)"
    )]
    Syntax(String),
    #[error("the cron expression never fires: choose a day that exists in one of its months")]
    NeverFires,
}

fn utc(time: u64) -> Option<DateTime> {
    let seconds = i64::try_from(time).ok().filter(|_| time < END_OF_CALENDAR)?;
    Some(Offset::UTC.to_datetime(Timestamp::from_second(seconds).ok()?))
}

impl Cron {
    #[must_use]
    pub fn fires_at(&self, time: u64) -> bool {
        utc(time).is_some_and(|time| self.parsed.is_time_matching(&time) == Ok(true))
    }

    /// The last firing at or before `time`. None if there was none since 1970.
    #[must_use]
    pub fn last_firing(&self, time: u64) -> Option<u64> {
        let found = self.parsed.find_previous_occurrence(&utc(time)?, true).ok()?;
        u64::try_from(Offset::UTC.to_timestamp(found).ok()?.as_second()).ok()
    }

    /// `croner`'s own search gives up only after thousands of years.
    fn ever_fires(&self) -> bool {
        let pattern = &self.parsed.pattern;
        let hour = (0..24).find(|hour| pattern.hour_match(*hour) == Ok(true));
        let minute = (0..60).find(|minute| pattern.minute_match(*minute) == Ok(true));
        let second = (0..60).find(|second| pattern.second_match(*second) == Ok(true));
        let (Some(hour), Some(minute), Some(second)) = (hour, minute, second) else { return false };
        let time_of_day = u64::from(hour * 3600 + minute * 60 + second);
        (0..CALENDAR_CYCLE_DAYS).any(|day| self.fires_at(day * DAY_SECONDS + time_of_day))
    }
}

impl FromStr for Cron {
    type Err = CronError;

    fn from_str(text: &str) -> Result<Self, CronError> {
        if text.len() > MAX_BYTES {
            return Err(CronError::TooLong);
        }
        let fields: Vec<&str> = text.split_whitespace().collect();
        // A field for the year would allow an expression that stops firing.
        if !matches!(fields.len(), 5 | 6) {
            return Err(CronError::Fields);
        }
        // The parser's errors quote the text, which must not control a terminal.
        if !fields.iter().flat_map(|field| field.bytes()).all(|byte| byte.is_ascii_graphic()) {
            return Err(CronError::Syntax("it has a character that is not printable ASCII".to_owned()));
        }
        let text = fields.join(" ");
        let parsed = croner::Cron::from_str(&text)
            .map_err(|error| CronError::Syntax(error.to_string().trim_end_matches('.').to_owned()))?;
        Some(Self { text, parsed: Arc::new(parsed) }).filter(Self::ever_fires).ok_or(CronError::NeverFires)
    }
}

impl fmt::Display for Cron {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl fmt::Debug for Cron {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Cron").field(&self.text).finish()
    }
}

impl<'de> Deserialize<'de> for Cron {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn time(text: &str) -> u64 {
        let parsed: Timestamp = format!("{text}Z").parse().unwrap();
        parsed.as_second().try_into().unwrap()
    }

    /// Nodes must agree on these, so a new version of `croner` must not change them.
    #[test]
    fn the_last_firing_follows_the_calendar_of_utc() {
        // A Wednesday.
        let now = time("2026-03-18T10:20:30");
        for (text, expected) in [
            ("0 0 * * *", "2026-03-18T00:00:00"),
            ("*/15 * * * *", "2026-03-18T10:15:00"),
            ("30 20 10 * * *", "2026-03-18T10:20:30"),
            ("31 20 10 * * *", "2026-03-17T10:20:31"),
            ("0 17 * * mon-fri", "2026-03-17T17:00:00"),
            ("0 0 * * 0", "2026-03-15T00:00:00"),
            ("0 0 * * 7", "2026-03-15T00:00:00"),
            ("0 0 1 * MON", "2026-03-16T00:00:00"),
            ("0 0 17 * MON", "2026-03-17T00:00:00"),
            ("0 0 */2 * MON", "2026-03-17T00:00:00"),
            ("0 0 */2 * +MON", "2026-03-09T00:00:00"),
            ("0 0 L * *", "2026-02-28T00:00:00"),
            ("0 0 29 FEB *", "2024-02-29T00:00:00"),
            ("0 0 29 2 +SUN", "2004-02-29T00:00:00"),
        ] {
            let cron: Cron = text.parse().unwrap();
            let expected = time(expected);
            assert_eq!(cron.last_firing(now), Some(expected), "{text}");
            assert!(cron.fires_at(expected) && !cron.fires_at(expected + 1), "{text}");
            assert_eq!(cron.to_string(), text);
        }
    }

    #[test]
    fn an_expression_that_never_fires_is_refused() {
        for text in ["0 0 30 2 *", "0 0 31 4,6,9,11 *", "* * * 31 FEB *", "0 0 1 * +MON#2"] {
            assert_eq!(text.parse::<Cron>(), Err(CronError::NeverFires), "{text}");
        }
    }

    #[test]
    fn malformed_expressions_are_refused() {
        for text in ["", "@daily", "* * * *", "0 0 0 * * * 2030"] {
            assert_eq!(text.parse::<Cron>(), Err(CronError::Fields), "{text}");
        }
        for text in ["60 * * * *", "*/0 * * * *", "* * 0 * *", "* * * * day", "* * * * \u{1b}", "* * * * ß"] {
            assert!(matches!(text.parse::<Cron>(), Err(CronError::Syntax(_))), "{text}");
        }
        assert_eq!(format!("{}1 * * * *", "1,".repeat(200)).parse::<Cron>(), Err(CronError::TooLong));
    }

    #[test]
    fn times_outside_the_calendar_have_no_firing() {
        let cron: Cron = "0 12 * * *".parse().unwrap();
        assert_eq!([0, END_OF_CALENDAR, u64::MAX].map(|time| cron.last_firing(time)), [None; 3]);
        assert!(!cron.fires_at(u64::MAX));
    }
}
