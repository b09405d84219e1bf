//! Parse single values: durations, numbers, Ethereum addresses, digests, and listen addresses and URLs.

use std::fmt::Display;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::str::FromStr;
use std::time::Duration;

use eigenshift_types::{Address, Amount, B256, ClusterId, InvalidAmount};

use crate::url::Target;

/// A value that people write as text. Like [`FromStr`], but also for foreign types, and with errors for end users.
pub trait FromText: Sized {
    /// The error's message states the expected format.
    type Error: std::error::Error + Send + Sync + 'static;

    fn from_text(text: &str) -> Result<Self, Self::Error>;
}

/// Adds the rejected text to an error that does not quote it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:?}: {why}")]
pub struct InvalidText<E> {
    pub text: String,
    pub why: E,
}

impl<E> InvalidText<E> {
    pub fn new(text: &str, why: E) -> Self {
        Self { text: text.to_owned(), why }
    }
}

const CHECKSUM_MESSAGE: &str = "this address fails its EIP-55 checksum, so it probably has a typo; copy it again";

/// Why a parser of this crate rejected a value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ValueError {
    #[error("{0:?} is not a duration: write a whole number and ms, s, m, h or d, like 2s or 500ms")]
    Duration(String),
    #[error("write a whole number from {min} to {max}")]
    NumberInRange { min: String, max: String },
    #[error("write a whole number from {min} up")]
    NumberAtLeast { min: String },
    #[error("{0:?} is not an address: only the digits 0 to 9 and a to f are allowed")]
    AddressDigits(String),
    #[error("{text:?} is not an address: write 0x and 40 hexadecimal digits, not {digits}")]
    AddressLength { text: String, digits: usize },
    #[error("{CHECKSUM_MESSAGE}")]
    Checksum,
    /// Holds the mistyped address, which is one part of a tuple or an array.
    #[error("{0}: {CHECKSUM_MESSAGE}")]
    NestedChecksum(String),
    #[error("copy the whole digest: 0x and 64 hexadecimal digits")]
    Digest,
    #[error("{0:?} is not a cluster id: write 0x and 64 hexadecimal digits")]
    ClusterId(String),
    #[error("{0:?} is not a listen address: write an IP address and a port, like 0.0.0.0:7101")]
    ListenAddress(String),
    #[error("{text:?} is not a URL: start with {scheme}:// and a host")]
    Url { text: String, scheme: String },
    #[error("{0:?} has a path: other nodes accept only a URL with a host and a port")]
    UrlPath(String),
}

impl FromText for Duration {
    type Error = ValueError;

    /// Parses a whole number and its unit, such as `5s`, `2 h` or `1d`.
    fn from_text(text: &str) -> Result<Self, ValueError> {
        let invalid = || ValueError::Duration(text.to_owned());
        let digits = text.find(|c: char| !c.is_ascii_digit()).ok_or_else(invalid)?;
        let (number, unit) = text.split_at(digits);
        let number: u64 = number.parse().map_err(|_| invalid())?;
        let unit_ms: u64 = match unit.trim_start() {
            "ms" => 1,
            "s" => 1000,
            "m" | "min" => 60_000,
            "h" => 3_600_000,
            "d" => 86_400_000,
            _ => return Err(invalid()),
        };
        number.checked_mul(unit_ms).map(Self::from_millis).ok_or_else(invalid)
    }
}

/// Returns a parser for a command-line option that takes an integer in a range.
pub fn number_parser<T: Copy + FromStr + PartialOrd + Display>(
    min: T,
    max: Option<T>,
) -> impl Fn(&str) -> Result<T, ValueError> + Clone {
    move |text| {
        let number = text.trim().parse().ok().filter(|number| min <= *number && max.is_none_or(|max| *number <= max));
        number.ok_or_else(|| match max {
            Some(max) => ValueError::NumberInRange { min: min.to_string(), max: max.to_string() },
            None => ValueError::NumberAtLeast { min: min.to_string() },
        })
    }
}

impl FromText for Amount {
    type Error = InvalidText<InvalidAmount>;

    fn from_text(text: &str) -> Result<Self, Self::Error> {
        text.parse().map_err(|why| InvalidText::new(text, why))
    }
}

impl FromText for Address {
    type Error = ValueError;

    /// Does not verify the checksum: see [`crate::parse_address`] and [`crate::mistyped_addresses`].
    fn from_text(text: &str) -> Result<Self, ValueError> {
        let digits = text.strip_prefix("0x").or_else(|| text.strip_prefix("0X")).unwrap_or(text);
        digits.parse().map_err(|_| match digits.len() {
            40 => ValueError::AddressDigits(text.to_owned()),
            digits => ValueError::AddressLength { text: text.to_owned(), digits },
        })
    }
}

impl FromText for B256 {
    type Error = ValueError;

    fn from_text(text: &str) -> Result<Self, ValueError> {
        text.trim().parse().map_err(|_| ValueError::Digest)
    }
}

impl FromText for ClusterId {
    type Error = ValueError;

    fn from_text(text: &str) -> Result<Self, ValueError> {
        text.parse().map(Self).map_err(|_| ValueError::ClusterId(text.to_owned()))
    }
}

impl FromText for SocketAddr {
    type Error = ValueError;

    /// Parses the address and the port of a listener.
    fn from_text(text: &str) -> Result<Self, ValueError> {
        let local = text.strip_prefix("localhost:").and_then(|port| port.parse().ok());
        let local = local.map(|port| Self::new(IpAddr::V4(Ipv4Addr::LOCALHOST), port));
        local.or_else(|| text.parse().ok()).ok_or_else(|| ValueError::ListenAddress(text.to_owned()))
    }
}

/// Parses the URL of a listener, and adds its scheme's default port. Error messages suggest the first entry of `schemes`.
pub fn listener_url(text: &str, schemes: &[&str]) -> Result<String, ValueError> {
    let target = Target::of(text).ok().filter(|(target, _)| schemes.contains(&target.scheme.as_str()));
    let scheme = schemes.first().copied().unwrap_or("http");
    let (target, path) = target.ok_or_else(|| ValueError::Url { text: text.to_owned(), scheme: scheme.to_owned() })?;
    if !matches!(path, "" | "/") {
        return Err(ValueError::UrlPath(text.to_owned()));
    }
    let has_port = text.trim_end_matches('/').ends_with(&format!(":{}", target.port));
    Ok(if has_port { text.to_owned() } else { target.to_string() })
}
