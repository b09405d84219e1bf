//! The kinds of values in `avs.toml`: how the host reads each, and how editors check it.
//!
//! Text that a release accepts never changes its meaning, because nodes of all releases parse the same text. Newer syntax, such as days,
//! is allowed only for the keys that need it.

use std::collections::BTreeSet;
use std::fmt;
use std::marker::PhantomData;
use std::str::FromStr;
use std::time::Duration;

use alloy_primitives::FixedBytes;
use eigenshift_config::{FromText, ValueError};
use eigenshift_types::{Amount, InvalidAmount, duration};
#[cfg(feature = "schema")]
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, de};
#[cfg(feature = "schema")]
use serde::{Serialize, Serializer, ser};

use super::Import;
use super::event::EventSignature;
use super::transactions::{Function, Receiver};
use crate::egress::{Rule, RuleError};

/// Why a value in `avs.toml` is rejected. The message states the expected format.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidValue {
    #[error("{len} bytes are too many: write at most {max}")]
    TooLong { len: usize, max: usize },
    #[error("write 1 to {max} bytes without control characters")]
    Line { max: u64 },
    #[error("write 1 to {max} bytes of a-z, 0-9 and `-`")]
    Name { max: u64 },
    #[error("write \"0x\" and 0 to {max} bytes in hexadecimal")]
    Hex { max: u64 },
    #[error("write \"0x\" and {len} bytes in hexadecimal")]
    FixedHex { len: usize },
    #[error("write one of \"{}\"", Import::ALL.map(Import::as_str).join("\", \""))]
    Import,
    #[error(transparent)]
    Rule(#[from] RuleError),
    #[error("write \"service-manager\", \"any\", or 0x and 20 bytes in hexadecimal")]
    Receiver,
    #[error(
        "write an event like Transfer(address,address,uint256): not anonymous, and with ABI types only, a struct as (uint32,bytes)"
    )]
    Event,
    #[error("write a function like respond(uint32,bytes)")]
    Function,
    #[error("write an amount like 0.5 ether or 20 gwei")]
    AmountUnit,
    #[error(transparent)]
    Amount(#[from] InvalidAmount),
    #[error("write a whole number and ms, s, m or h")]
    DurationUnit,
    #[error(transparent)]
    Duration(ValueError),
    #[error("choose a name of 1 to 64 bytes of a-z, 0-9, `-`, `_` and `.`")]
    ConfigName,
    #[error("write a default of at most 4096 bytes without control characters")]
    DefaultText,
    #[error("write a default of the type that `type` names")]
    DefaultType,
}

/// Parses an integer with a unit, such as `5s`, in the syntax that release 0.1 accepts.
pub fn parse_duration(text: &str) -> Result<Duration, InvalidValue> {
    let is_newer_syntax = text.contains(' ') || text.ends_with('d') || text.ends_with("min");
    if is_newer_syntax {
        Err(InvalidValue::DurationUnit)
    } else {
        Duration::from_text(text).map_err(InvalidValue::Duration)
    }
}

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
const MAX_PERIOD_DAYS: u32 = 366;
const MAX_PERIOD_BLOCKS: u64 = 10_000_000;
const MAX_LAG_DAYS: u32 = 7;
#[cfg(feature = "schema")]
const DAYS_PATTERN: &str = "^[0-9]+(ms|s|m|h|d)$";

/// The largest integer that every JSON parser represents exactly.
pub(super) const MAX_CHAIN_ID: u64 = (1 << 53) - 1;

/// Parses a duration from 1 s to `max_days`. Unlike [`parse_duration`], it accepts the unit `d`.
fn duration_with_days(text: &str, max_days: u32) -> Option<Duration> {
    let is_days = text.ends_with('d') && !text.contains(' ');
    let time = if is_days { Duration::from_text(text).ok() } else { parse_duration(text).ok() };
    time.filter(|time| (Duration::from_secs(1)..=DAY * max_days).contains(time))
}

/// `every` of a trigger.
#[derive(Clone, Copy)]
pub(super) enum Every {
    Period(Duration),
    Blocks(u64),
}

impl<'de> Deserialize<'de> for Every {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let every = match ConfigValue::deserialize(deserializer) {
            Ok(ConfigValue::Text(text)) => duration_with_days(&text, MAX_PERIOD_DAYS).map(Self::Period),
            Ok(ConfigValue::Number(number)) => {
                u64::try_from(number).ok().filter(|blocks| (1..=MAX_PERIOD_BLOCKS).contains(blocks)).map(Self::Blocks)
            }
            _ => None,
        };
        every.ok_or_else(|| {
            de::Error::custom(format_args!(
                "write a duration in quotes, from \"1s\" to \"{MAX_PERIOD_DAYS}d\", or with type = \"blocks\" a whole number from 1 to {MAX_PERIOD_BLOCKS}"
            ))
        })
    }
}

/// `lag` of a source chain, for `#[serde(with)]`. It has whole seconds, as the timestamps of blocks do.
pub(super) struct Lag;

impl Lag {
    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Duration, D::Error> {
        let lag = String::deserialize(deserializer).ok().and_then(|text| duration_with_days(&text, MAX_LAG_DAYS));
        lag.filter(|lag| lag.subsec_nanos() == 0).ok_or_else(|| {
            de::Error::custom(format_args!(
                "write a duration of whole seconds in quotes, from \"1s\" to \"{MAX_LAG_DAYS}d\""
            ))
        })
    }
}

/// A value that an operator gives to a plugin. The plugin receives it as text.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(untagged, expecting = "write text, a whole number, true or false")]
pub enum ConfigValue {
    Text(String),
    Number(i64),
    Flag(bool),
}

impl fmt::Display for ConfigValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(text) => f.write_str(text),
            Self::Number(number) => number.fmt(f),
            Self::Flag(flag) => flag.fmt(f),
        }
    }
}

/// A kind of string value.
pub(super) trait Kind {
    type Value;
    fn parse(text: &str) -> Result<Self::Value, InvalidValue>;
    /// Returns the JSON schema that editors validate the value against.
    #[cfg(feature = "schema")]
    fn schema() -> Schema;
}

/// Text without control characters.
pub(super) struct Line<const MAX: u64>;
/// A name made of lower-case letters, digits and `-`.
pub(super) struct Name<const MAX: u64>;
/// 0x-prefixed hex of at most `MAX` bytes.
pub(super) struct Hex<const MAX: u64>;
pub(super) struct Fixed<const BYTES: usize>;

macro_rules! kinds {
    ($([$($generic:tt)*] $kind:ty => $value:ty, $parse:expr, $schema:expr;)*) => {$(
        impl<$($generic)*> Kind for $kind {
            type Value = $value;

            fn parse(text: &str) -> Result<$value, InvalidValue> {
                $parse(text)
            }

            #[cfg(feature = "schema")]
            fn schema() -> Schema {
                $schema
            }
        }
    )*};
}

#[cfg(feature = "schema")]
const HEX: &str = "^0x([0-9a-fA-F]{2})*$";

kinds! {
    [const MAX: u64] Line<MAX> => String,
        |text| checked_string(text, MAX, |letter| !letter.is_control()).ok_or(InvalidValue::Line { max: MAX }),
        pattern(1, MAX, r"^[^\u0000-\u001f\u007f]*$");
    [const MAX: u64] Name<MAX> => String,
        |text| checked_string(text, MAX, is_name_letter).ok_or(InvalidValue::Name { max: MAX }),
        pattern(1, MAX, "^[a-z0-9-]*$");
    [const MAX: u64] Hex<MAX> => Vec<u8>,
        |text| bytes(text, 0, MAX).ok_or(InvalidValue::Hex { max: MAX }),
        pattern(2, 2 + 2 * MAX, HEX);
    [const BYTES: usize] Fixed<BYTES> => FixedBytes<BYTES>,
        fixed_bytes::<BYTES>,
        pattern(2 + 2 * BYTES as u64, 2 + 2 * BYTES as u64, HEX);
    [] Import => Self, import, json_schema!({ "enum": Import::ALL.map(Import::as_str) });
    [] Rule => Self, |text| parse_bounded(text, 300), pattern(1, 300, r"^https?://[^/?#@\s]+$");
    [] Receiver => Self, |text| parse_bounded(text, 42), pattern(3, 42, "^(service-manager|any|0x[0-9a-fA-F]{40})$");
    [] EventSignature => Self, |text| parse_bounded(text, 1024), pattern(3, 1024, r"^(event )?[A-Za-z_$][A-Za-z0-9_$]*\(.*\)$");
    [] Function => Self, |text| parse_bounded(text, 1024), pattern(3, 1024, r"^[A-Za-z_$][A-Za-z0-9_$]*\(.*\)$");
    [] Amount => Self, amount, pattern(5, 96, "^[0-9][0-9.]* (ether|gwei|wei)$");
}

#[cfg(feature = "schema")]
fn pattern(min: u64, max: u64, pattern: &str) -> Schema {
    json_schema!({ "type": "string", "minLength": min, "maxLength": max, "pattern": pattern })
}

fn checked_string(text: &str, max: u64, is_allowed: impl Fn(char) -> bool) -> Option<String> {
    let is_valid = (1..=max).contains(&(text.len() as u64)) && text.chars().all(is_allowed);
    is_valid.then(|| text.to_owned())
}

const fn is_name_letter(letter: char) -> bool {
    matches!(letter, 'a'..='z' | '0'..='9' | '-')
}

fn bytes(text: &str, min: u64, max: u64) -> Option<Vec<u8>> {
    let bytes = text.strip_prefix("0x").and_then(|digits| hex::decode(digits).ok());
    bytes.filter(|bytes| (min..=max).contains(&(bytes.len() as u64)))
}

fn fixed_bytes<const BYTES: usize>(text: &str) -> Result<FixedBytes<BYTES>, InvalidValue> {
    let bytes = bytes(text, BYTES as u64, BYTES as u64).ok_or(InvalidValue::FixedHex { len: BYTES })?;
    Ok(FixedBytes::from_slice(&bytes))
}

fn import(text: &str) -> Result<Import, InvalidValue> {
    Import::ALL.into_iter().find(|import| import.as_str() == text).ok_or(InvalidValue::Import)
}

/// Parses a string of at most `max` bytes.
fn parse_bounded<T: FromStr<Err: Into<InvalidValue>>>(text: &str, max: usize) -> Result<T, InvalidValue> {
    if text.len() > max {
        return Err(InvalidValue::TooLong { len: text.len(), max });
    }
    text.parse::<T>().map_err(Into::into)
}

fn amount(text: &str) -> Result<Amount, InvalidValue> {
    let unit = text.split_once(' ').map_or("", |(_, unit)| unit);
    if ["ether", "gwei", "wei"].contains(&unit) { parse_bounded(text, 96) } else { Err(InvalidValue::AmountUnit) }
}

/// One value of a kind, for `#[serde(with)]`.
pub(super) struct One<K>(PhantomData<K>);

/// A value together with its lower-case text, which is used to detect duplicates in a list.
struct Item<K: Kind>(String, K::Value);

impl<'de, K: Kind> Deserialize<'de> for Item<K> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        let value = K::parse(&text).map_err(de::Error::custom)?;
        Ok(Self(text.to_ascii_lowercase(), value))
    }
}

/// A serializer that always fails, so that the schema gets no default for a string. The key's description states the default.
#[cfg(feature = "schema")]
fn no_default<S: Serializer>(_: S) -> Result<S::Ok, S::Error> {
    Err(ser::Error::custom("not written"))
}

impl<K: Kind> One<K> {
    pub fn deserialize<'de, T: From<K::Value>, D: Deserializer<'de>>(deserializer: D) -> Result<T, D::Error> {
        Item::<K>::deserialize(deserializer).map(|Item(_, value)| value.into())
    }

    #[cfg(feature = "schema")]
    pub fn serialize<T, S: Serializer>(_: &T, serializer: S) -> Result<S::Ok, S::Error> {
        no_default(serializer)
    }
}

/// A list of distinct values of one kind.
pub(super) struct List<K, const MAX: usize>(PhantomData<K>);

impl<K: Kind, const MAX: usize> List<K, MAX> {
    pub fn deserialize<'de, T: FromIterator<K::Value>, D: Deserializer<'de>>(deserializer: D) -> Result<T, D::Error> {
        let items = entries::<MAX, Item<K>, D>(deserializer)?;
        let mut seen = BTreeSet::new();
        if let Some(Item(duplicate, _)) = items.iter().find(|Item(text, _)| !seen.insert(text)) {
            return Err(de::Error::custom(format_args!("{duplicate:?} is listed twice")));
        }
        Ok(items.into_iter().map(|Item(_, value)| value).collect())
    }

    #[cfg(feature = "schema")]
    pub fn serialize<T, S: Serializer>(_: &T, serializer: S) -> Result<S::Ok, S::Error> {
        no_default(serializer)
    }
}

/// Reads a list with a limit on its length.
pub(super) fn entries<'de, const MAX: usize, T: Deserialize<'de>, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Vec<T>, D::Error> {
    let entries = Vec::<T>::deserialize(deserializer)?;
    if entries.len() > MAX {
        return Err(de::Error::custom(format_args!("{} entries are too many: write at most {MAX}", entries.len())));
    }
    Ok(entries)
}

/// A whole number.
pub(super) struct Number<const MIN: u64, const MAX: u64>;

impl<const MIN: u64, const MAX: u64> Number<MIN, MAX> {
    pub fn deserialize<'de, T: TryFrom<u64>, D: Deserializer<'de>>(deserializer: D) -> Result<T, D::Error> {
        let number = u64::deserialize(deserializer).ok().filter(|number| (MIN..=MAX).contains(number));
        let number = number.and_then(|number| T::try_from(number).ok());
        number.ok_or_else(|| de::Error::custom(format_args!("write a whole number from {MIN} to {MAX}")))
    }

    #[cfg(feature = "schema")]
    pub fn serialize<T: Serialize, S: Serializer>(number: &T, serializer: S) -> Result<S::Ok, S::Error> {
        number.serialize(serializer)
    }
}

/// A duration, with its limits in milliseconds.
pub(super) struct Period<const MIN: u64, const MAX: u64>;

impl<const MIN: u64, const MAX: u64> Period<MIN, MAX> {
    pub fn deserialize<'de, T: From<Duration>, D: Deserializer<'de>>(deserializer: D) -> Result<T, D::Error> {
        let time = String::deserialize(deserializer).ok().and_then(|text| parse_duration(&text).ok());
        let time = time.filter(|time| (u128::from(MIN)..=MAX.into()).contains(&time.as_millis()));
        let fix = || format!("write a duration in quotes, from {:?} to {:?}", duration::text(MIN), duration::text(MAX));
        time.map(Into::into).ok_or_else(|| de::Error::custom(fix()))
    }

    #[cfg(feature = "schema")]
    pub fn serialize<T, S: Serializer>(_: &T, serializer: S) -> Result<S::Ok, S::Error> {
        no_default(serializer)
    }
}

macro_rules! schemas {
    ($([$($generic:tt)*] $of:ty => $schema:expr;)*) => {$(
        #[cfg(feature = "schema")]
        impl<$($generic)*> JsonSchema for $of {
            fn inline_schema() -> bool {
                true
            }

            fn schema_name() -> std::borrow::Cow<'static, str> {
                "value".into()
            }

            fn json_schema(_: &mut SchemaGenerator) -> Schema {
                $schema
            }
        }
    )*};
}

schemas! {
    [K: Kind] One<K> => K::schema();
    [K: Kind, const MAX: usize] List<K, MAX> =>
        json_schema!({ "type": "array", "maxItems": MAX, "uniqueItems": true, "items": K::schema() });
    [const MIN: u64, const MAX: u64] Number<MIN, MAX> =>
        json_schema!({ "type": "integer", "minimum": MIN, "maximum": MAX });
    [const MIN: u64, const MAX: u64] Period<MIN, MAX> =>
        json_schema!({ "type": "string", "pattern": "^[0-9]+(ms|s|m|h)$" });
    [] Lag => json_schema!({ "type": "string", "pattern": DAYS_PATTERN });
    [] Every => json_schema!({ "anyOf": [
        { "type": "string", "pattern": DAYS_PATTERN },
        { "type": "integer", "minimum": 1, "maximum": MAX_PERIOD_BLOCKS },
    ] });
    [] ConfigValue => json_schema!({ "type": ["string", "integer", "boolean"], "maxLength": 4096 });
}
