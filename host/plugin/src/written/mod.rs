//! Parse hand-written values: in the node's configuration, in project files, and in command-line options.
//!
//! `avs.toml` has stricter rules of its own: its text must mean the same to the nodes of all releases.
//!
//! - `toml`: reads a TOML file.
//! - here: the values that are text.

pub mod toml;

use std::fmt::Display;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::str::FromStr;
use std::time::Duration;

use ::toml::de::{DeTable, DeValue};
use eigenshift_types::{Address, Amount, B256, ClusterId};
use serde::{Deserialize, Deserializer, de};

use self::toml::{TomlError, TomlErrorKind, line};
use crate::egress::{Rule, RuleError, Target};

/// A value that people write as text. The error says what to write instead.
pub trait Written: Sized {
    fn read(text: &str) -> Result<Self, String>;
}

/// Reads a value, for `#[serde(with = "written")]`. The field may also be an `Option` or a `Vec`.
pub fn deserialize<'de, T: WrittenField, D: Deserializer<'de>>(deserializer: D) -> Result<T, D::Error> {
    T::read_from(deserializer)
}

/// The type of a field that holds [`Written`] values: a single one, an `Option` or a `Vec`.
pub trait WrittenField: Sized {
    fn read_from<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error>;
}

impl<T: Written> WrittenField for T {
    fn read_from<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // Treat an unquoted number as text too, so that the value's own parser can say what is missing.
        #[derive(Deserialize)]
        #[serde(untagged, expecting = "write text in quotes")]
        enum Scalar {
            Text(String),
            Number(i64),
        }
        let text = match Scalar::deserialize(deserializer)? {
            Scalar::Text(text) => text,
            Scalar::Number(number) => number.to_string(),
        };
        T::read(text.trim()).map_err(de::Error::custom)
    }
}

impl<T: WrittenField> WrittenField for Option<T> {
    fn read_from<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        T::read_from(deserializer).map(Some)
    }
}

impl<T: Written> WrittenField for Vec<T> {
    fn read_from<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct One<T>(T);
        impl<'de, T: Written> Deserialize<'de> for One<T> {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                T::read_from(deserializer).map(Self)
            }
        }
        Ok(Vec::<One<T>>::deserialize(deserializer)?.into_iter().map(|One(value)| value).collect())
    }
}

impl Written for Duration {
    /// Reads a whole number and its unit, such as `5s`, `2 h` or `1d`.
    fn read(text: &str) -> Result<Self, String> {
        let wrong =
            || format!("{text:?} is not a duration: write a whole number and ms, s, m, h or d, like 2s or 500ms");
        let digits = text.find(|c: char| !c.is_ascii_digit()).ok_or_else(wrong)?;
        let (number, unit) = text.split_at(digits);
        let number: u64 = number.parse().map_err(|_| wrong())?;
        let unit_ms: u64 = match unit.trim_start() {
            "ms" => 1,
            "s" => 1000,
            "m" | "min" => 60_000,
            "h" => 3_600_000,
            "d" => 86_400_000,
            _ => return Err(wrong()),
        };
        number.checked_mul(unit_ms).map(Self::from_millis).ok_or_else(wrong)
    }
}

/// Returns a parser for a command-line option that takes an integer in a range.
pub fn number<T: Copy + FromStr + PartialOrd + Display>(
    min: T,
    max: Option<T>,
) -> impl Fn(&str) -> Result<T, String> + Clone {
    move |text| {
        let number = text.trim().parse().ok().filter(|number| min <= *number && max.is_none_or(|max| *number <= max));
        let end = max.map_or_else(|| "up".to_owned(), |max| format!("to {max}"));
        number.ok_or_else(|| format!("write a whole number from {min} {end}"))
    }
}

/// Implements [`Written`] for types whose `FromStr` errors already say what to write.
macro_rules! parsed {
    ($($of:ty),*) => {$(
        impl $crate::written::Written for $of {
            fn read(text: &str) -> Result<Self, String> {
                text.parse().map_err(|error| format!("{text:?}: {error}"))
            }
        }
    )*};
}

parsed!(Amount);
pub(crate) use parsed;

impl Written for Rule {
    fn read(text: &str) -> Result<Self, String> {
        text.parse().map_err(|error| match error {
            RuleError::Form { .. } => error.to_string(),
            _ => format!("{text:?}: {error}"),
        })
    }
}

/// Reads an address, and leaves its checksum to [`mistyped_addresses`].
impl Written for Address {
    fn read(text: &str) -> Result<Self, String> {
        let digits = text.strip_prefix("0x").or_else(|| text.strip_prefix("0X")).unwrap_or(text);
        digits.parse().map_err(|_| match digits.len() {
            40 => format!("{text:?} is not an address: only the digits 0 to 9 and a to f are allowed"),
            found => format!("{text:?} is not an address: write 0x and 40 hexadecimal digits, not {found}"),
        })
    }
}

/// Whether an address is mixed-case but fails its EIP-55 checksum, which indicates a typo.
fn is_mistyped(text: &str) -> bool {
    let digits = text.trim_start_matches("0x").trim_start_matches("0X");
    let has = |of: fn(&u8) -> bool| digits.bytes().any(|digit| of(&digit));
    digits.len() == 40
        && has(u8::is_ascii_uppercase)
        && has(u8::is_ascii_lowercase)
        && digits.parse::<Address>().is_ok_and(|address| !address.to_checksum(None).ends_with(digits))
}

/// The error for an address with a wrong checksum.
const MISTYPED: &str = "this address fails its EIP-55 checksum, so it probably has a typo; copy it again";

/// Reads an address in an option or an argument.
pub fn address(text: &str) -> Result<Address, String> {
    if is_mistyped(text) { Err(MISTYPED.to_owned()) } else { Address::read(text) }
}

/// Checks the addresses in the text of a value. `of` is the value's ABI type, such as `(uint8,address[])`.
pub fn checksums(of: &str, text: &str) -> Result<(), String> {
    let mistyped = text.split(|c: char| !c.is_ascii_alphanumeric()).find(|word| is_mistyped(word));
    mistyped.filter(|_| of.contains("address")).map_or(Ok(()), |address| Err(format!("{address}: {MISTYPED}")))
}

/// Finds the addresses in a TOML file that fail their EIP-55 checksum. Release 0.1 accepted them.
#[must_use]
pub fn mistyped_addresses(text: &str) -> Vec<TomlError> {
    fn find(text: &str, value: &DeValue<'_>, at: usize, key: &str, found: &mut Vec<TomlError>) {
        let error =
            || TomlError { line: line(text, at), key: key.to_owned(), what: TomlErrorKind::Value(MISTYPED.to_owned()) };
        match value {
            DeValue::String(list) if list.split(',').map(str::trim).any(is_mistyped) => found.push(error()),
            DeValue::Integer(digits) if is_mistyped(digits.as_str()) => found.push(error()),
            DeValue::Array(items) => {
                for (number, item) in items.iter().enumerate() {
                    find(text, item.get_ref(), item.span().start, &format!("{key}[{number}]"), found);
                }
            }
            DeValue::Table(table) => {
                for (name, value) in table {
                    let gap = if key.is_empty() { "" } else { "." };
                    find(text, value.get_ref(), value.span().start, &format!("{key}{gap}{}", name.get_ref()), found);
                }
            }
            _ => {}
        }
    }
    let mut found = Vec::new();
    if let Ok(document) = DeTable::parse(text) {
        find(text, &DeValue::Table(document.into_inner()), 0, "", &mut found);
    }
    found
}

impl Written for B256 {
    fn read(text: &str) -> Result<Self, String> {
        text.trim().parse().map_err(|_| "copy the whole digest: 0x and 64 hexadecimal digits".to_owned())
    }
}

impl Written for ClusterId {
    fn read(text: &str) -> Result<Self, String> {
        text.parse().map(Self).map_err(|_| format!("{text:?} is not a cluster id: write 0x and 64 hexadecimal digits"))
    }
}

impl Written for SocketAddr {
    /// Reads the address and the port of a listener.
    fn read(text: &str) -> Result<Self, String> {
        let local = text.strip_prefix("localhost:").and_then(|port| port.parse().ok());
        let local = local.map(|port| Self::new(IpAddr::V4(Ipv4Addr::LOCALHOST), port));
        local.or_else(|| text.parse().ok()).ok_or_else(|| {
            format!("{text:?} is not a listen address: write an IP address and a port, like 0.0.0.0:7101")
        })
    }
}

/// Parses the URL of a listener, and adds its scheme's default port. Errors suggest the first of `schemes`.
pub fn listener_url(text: &str, schemes: &[&str]) -> Result<String, String> {
    let target = Target::of(text).ok().filter(|(target, _)| schemes.contains(&target.scheme.as_str()));
    let usual = schemes.first().unwrap_or(&"http");
    let (target, path) = target.ok_or_else(|| format!("{text:?} is not a URL: start with {usual}:// and a host"))?;
    if !matches!(path, "" | "/") {
        return Err(format!("{text:?} has a path: other nodes accept only a URL with a host and a port"));
    }
    let has_port = text.trim_end_matches('/').ends_with(&format!(":{}", target.port));
    Ok(if has_port { text.to_owned() } else { target.to_string() })
}
