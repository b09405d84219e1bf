//! Parse HTTP URLs.
//!
//! URLs are parsed strictly. A URL is refused if parsers could disagree about it, or if some parsers would silently correct it:
//! most allow-list bypasses exploit such a difference.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

pub const MAX_URL_BYTES: usize = 8 * 1024;
/// RFC 1035.
const MAX_NAME_BYTES: usize = 253;
/// Maximum length of a label, the part of a DNS name between two dots (RFC 1035).
const MAX_LABEL_BYTES: usize = 63;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Scheme {
    Http,
    Https,
}

impl Scheme {
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::Https => "https",
        }
    }

    #[must_use]
    pub const fn default_port(self) -> u16 {
        match self {
            Self::Http => 80,
            Self::Https => 443,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Host {
    /// A DNS name in lower-case ASCII, without a trailing dot. It is never numeric, because some resolvers read `127.1` as an address.
    Name(String),
    /// Canonical: an IPv4-mapped IPv6 address is stored as the IPv4 address.
    Address(IpAddr),
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Name(name) => f.write_str(name),
            Self::Address(IpAddr::V4(address)) => address.fmt(f),
            Self::Address(IpAddr::V6(address)) => write!(f, "[{address}]"),
        }
    }
}

/// The server that a request is for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    pub scheme: Scheme,
    pub host: Host,
    pub port: u16,
}

impl Target {
    /// Splits a URL into its target and the rest: path and query.
    pub fn of(url: &str) -> Result<(Self, &str), UrlError> {
        if url.len() > MAX_URL_BYTES {
            return Err(MalformedUrl::TooLong.into());
        }
        // Browsers drop tabs and line ends and read `\` as `/`. Other parsers do not.
        if url.bytes().any(|byte| !byte.is_ascii_graphic() || byte == b'\\') {
            return Err(MalformedUrl::Characters.into());
        }
        let (scheme, rest) = url.split_once("://").ok_or(MalformedUrl::NoScheme)?;
        let scheme = match scheme.to_ascii_lowercase().as_str() {
            "http" => Scheme::Http,
            "https" => Scheme::Https,
            _ => return Err(UrlError::Scheme(scheme.to_owned())),
        };
        let (authority, after) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
        if after.contains('#') {
            return Err(MalformedUrl::Fragment.into());
        }
        let (host, port) = split_authority(authority)?;
        Ok((Self { scheme, host, port: port.unwrap_or(scheme.default_port()) }, after))
    }

    /// Returns the full URL of a path and query on this target.
    #[must_use]
    pub fn url(&self, after: &str) -> String {
        let root = if after.starts_with('/') { "" } else { "/" };
        format!("{}://{}{root}{after}", self.scheme.as_str(), self.authority())
    }

    /// Returns the host, with the port when it is not the scheme's default, in the format of the `Host` header.
    #[must_use]
    pub fn authority(&self) -> String {
        if self.port == self.scheme.default_port() {
            self.host.to_string()
        } else {
            format!("{}:{}", self.host, self.port)
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}:{}", self.scheme.as_str(), self.host, self.port)
    }
}

/// Why a URL is refused. The quoted text is not truncated. If the URL is untrusted, truncate the text before logging the error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UrlError {
    #[error("the URL is refused: {0}")]
    Malformed(MalformedUrl),
    #[error("the scheme {0:?} is not supported: write http:// or https://")]
    Scheme(String),
    #[error("the URL has a user name or password before its host: send them in a header")]
    UserInfo,
    #[error("the host {host:?} is refused: {why}")]
    Host { host: String, why: InvalidHost },
    #[error("the port {0:?} is invalid: write a number from 1 to 65535, or leave the colon out")]
    Port(String),
}

impl From<MalformedUrl> for UrlError {
    fn from(why: MalformedUrl) -> Self {
        Self::Malformed(why)
    }
}

/// What is wrong with a URL as a whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum MalformedUrl {
    #[error("it is longer than 8 KiB")]
    TooLong,
    #[error("it may have only visible ASCII characters and no `\\`: write names in punycode, the rest percent-encoded")]
    Characters,
    #[error("it has no scheme: write http:// or https://")]
    NoScheme,
    #[error("it has a fragment (`#`), which is never sent: remove it")]
    Fragment,
}

/// What is wrong with the host of a URL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidHost {
    #[error("it has `[` without `]`")]
    UnclosedBracket,
    #[error("only a colon and a port may follow `]`")]
    AfterBracket,
    #[error("write an IPv6 address between `[` and `]`")]
    BareIpv6,
    #[error("remove the zone after `%`: a plugin must not choose one of this machine's networks")]
    Zone,
    #[error("it is not a valid IPv6 address")]
    Ipv6,
    #[error("write an IPv4 address as four decimal numbers without leading zeros")]
    Ipv4,
    #[error("it is empty")]
    Empty,
    #[error("a name has at most 253 bytes")]
    NameTooLong,
    #[error("it has two dots with nothing between them")]
    EmptyLabel,
    #[error("a part of a name has at most 63 bytes")]
    LabelTooLong,
    #[error("a name may have a-z, 0-9, `-`, `_` and dots: write other characters in punycode (xn--)")]
    Characters,
    #[error("a part of a name must not begin or end with `-`")]
    Hyphen,
}

/// Splits `host` or `host:port`.
pub fn split_authority(authority: &str) -> Result<(Host, Option<u16>), UrlError> {
    if authority.contains('@') {
        return Err(UrlError::UserInfo);
    }
    let refuse = |why| UrlError::Host { host: authority.to_owned(), why };
    let (host, port) = if let Some(rest) = authority.strip_prefix('[') {
        let (inside, after) = rest.split_once(']').ok_or_else(|| refuse(InvalidHost::UnclosedBracket))?;
        let host = parse_ipv6(inside).map_err(refuse)?;
        match after.strip_prefix(':') {
            Some(port) => (host, Some(port)),
            None if after.is_empty() => (host, None),
            None => return Err(refuse(InvalidHost::AfterBracket)),
        }
    } else {
        match authority.split_once(':') {
            Some((_, port)) if port.contains(':') => return Err(refuse(InvalidHost::BareIpv6)),
            Some((host, port)) => (parse_name_or_ipv4(host).map_err(refuse)?, Some(port)),
            None => (parse_name_or_ipv4(authority).map_err(refuse)?, None),
        }
    };
    Ok((host, port.map(parse_port).transpose()?))
}

fn parse_port(text: &str) -> Result<u16, UrlError> {
    let refuse = || UrlError::Port(text.to_owned());
    // `parse` alone would accept a plus sign and leading zeros.
    if !text.bytes().all(|byte| byte.is_ascii_digit()) || text.starts_with('0') {
        return Err(refuse());
    }
    text.parse().map_err(|_| refuse())
}

fn parse_ipv6(text: &str) -> Result<Host, InvalidHost> {
    if text.contains('%') {
        return Err(InvalidHost::Zone);
    }
    let address: Ipv6Addr = text.parse().map_err(|_| InvalidHost::Ipv6)?;
    Ok(Host::Address(IpAddr::V6(address).to_canonical()))
}

fn is_number(label: &str) -> bool {
    let digits = label.strip_prefix("0x").or_else(|| label.strip_prefix("0X"));
    match digits {
        Some(digits) => digits.bytes().all(|byte| byte.is_ascii_hexdigit()),
        None => label.bytes().all(|byte| byte.is_ascii_digit()),
    }
}

fn parse_name_or_ipv4(text: &str) -> Result<Host, InvalidHost> {
    // A trailing dot makes a name absolute. It still names the same host.
    let text = text.strip_suffix('.').unwrap_or(text);
    if text.is_empty() {
        return Err(InvalidHost::Empty);
    }
    if text.len() > MAX_NAME_BYTES {
        return Err(InvalidHost::NameTooLong);
    }
    // Some resolvers read a name whose last label is a number as an address: 127.1, 0x7f000001, 017700000001.
    let last = text.rsplit('.').next().unwrap_or_default();
    if is_number(last) {
        let address: Ipv4Addr = text.parse().map_err(|_| InvalidHost::Ipv4)?;
        return Ok(Host::Address(address.into()));
    }
    for label in text.split('.') {
        check_label(label)?;
    }
    Ok(Host::Name(text.to_ascii_lowercase()))
}

fn check_label(label: &str) -> Result<(), InvalidHost> {
    if label.is_empty() {
        return Err(InvalidHost::EmptyLabel);
    }
    if label.len() > MAX_LABEL_BYTES {
        return Err(InvalidHost::LabelTooLong);
    }
    // No percent signs: the resolver must look up exactly the name that was checked.
    if !label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_') {
        return Err(InvalidHost::Characters);
    }
    if label.starts_with('-') || label.ends_with('-') {
        return Err(InvalidHost::Hyphen);
    }
    Ok(())
}
