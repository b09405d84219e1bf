//! Decide where a plugin's HTTP requests may go. Pure: this module does no DNS lookups and opens no connections.
//!
//! The HTTP client calls [`decide`] before it resolves the name, and [`filter`] on the resolved addresses. It then
//! dials one of those addresses without resolving the name again, which prevents DNS rebinding.
//!
//! URLs are parsed strictly. A URL is refused if parsers could disagree about it, or if some would silently correct it:
//! most allow-list bypasses exploit such a difference.
//!
//! - `rule`: the entries of an allow-list.
//! - `address`: which addresses are blocked.
//! - here: the decision on a URL.

mod address;
mod rule;

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

pub use address::{Blocked, Network, NetworkError, Policy, filter};
pub use rule::{Pattern, Rule, RuleError};

use crate::text::clean;

pub const MAX_URL_BYTES: usize = 8 * 1024;
/// RFC 1035.
const MAX_NAME_BYTES: usize = 253;
/// RFC 1035: the part of a name between two dots.
const MAX_LABEL_BYTES: usize = 63;
/// Errors quote at most this much of the rejected text.
const SHOWN_BYTES: usize = 64;

/// CONNECT is missing because it opens a tunnel past every check, TRACE because its response contains headers that the
/// guest must not see.
const METHODS: [&str; 7] = ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"];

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
    /// Lower-case ASCII without a dot at the end. Never a number: some resolvers read `127.1` as an address.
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
    pub fn of(url: &str) -> Result<(Self, &str), Denied> {
        if url.len() > MAX_URL_BYTES {
            return Err(Denied::Url("it is longer than 8 KiB"));
        }
        // Browsers drop tabs and line ends and read `\` as `/`. Other parsers do not.
        if url.bytes().any(|byte| !byte.is_ascii_graphic() || byte == b'\\') {
            return Err(Denied::Url(
                "it may have only visible ASCII characters and no `\\`: write names in punycode, the rest \
                 percent-encoded",
            ));
        }
        let (scheme, rest) = url.split_once("://").ok_or(Denied::Url("it has no scheme: write http:// or https://"))?;
        let scheme = match scheme.to_ascii_lowercase().as_str() {
            "http" => Scheme::Http,
            "https" => Scheme::Https,
            _ => return Err(Denied::Scheme(shown(scheme))),
        };
        let (authority, after) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
        if after.contains('#') {
            return Err(Denied::Url("it has a fragment (`#`), which is never sent: remove it"));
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

    /// Returns the host, with the port when it is not the scheme's default, as the `Host` header has it.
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

/// Why a plugin's HTTP request is not sent. Texts that come from the guest are shortened and escaped.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Denied {
    /// The plugin used an HTTP method that the host never sends. CONNECT and TRACE are among these, because they would
    /// get around the checks of this host.
    #[error("the method {0:?} is not allowed: use GET, HEAD, POST, PUT, PATCH, DELETE or OPTIONS")]
    Method(String),
    /// This bundle version is not active: the node runs it alongside the active version to compare them. It may only
    /// read, because the active version already sends the requests that have side effects.
    #[error("the method {0:?} is not allowed while this version of the bundle is not active: use GET or HEAD")]
    ReadsOnly(String),
    /// The URL is malformed, or two programs could read it in two different ways.
    #[error("the URL is refused: {0}")]
    Url(&'static str),
    /// The URL's scheme is neither `http` nor `https`.
    #[error("the scheme {0:?} is not supported: write http:// or https://")]
    Scheme(String),
    /// The URL has a user name or a password before its host, as in `https://user:password@example.org`.
    #[error("the URL has a user name or password before its host: send them in a header")]
    UserInfo,
    /// The host in the URL is neither a valid name nor an address in its usual notation. Other notations of an address,
    /// such as `127.1` or `0x7f000001`, are refused because programs read them differently.
    #[error("the host {host:?} is refused: {why}")]
    Host { host: String, why: &'static str },
    /// The URL has a colon after its host, but no valid port number follows.
    #[error("the port {0:?} is invalid: write a number from 1 to 65535, or leave the colon out")]
    Port(String),
    /// The request's scheme, host and port match no entry of the allow-list in the bundle's `avs.toml`.
    #[error("{0} is not on the allow-list: add it to http.allow in avs.toml, and ask the operator to allow it")]
    NotAllowed(String),
    /// The operator has an allow-list of its own, and the request's scheme, host and port match no entry of it.
    #[error("{0} is not on the operator's allow-list: the operator can add it to `http-allow`")]
    NotGranted(String),
    /// The call has reached its request limit.
    #[error("a call may send {0} requests: raise `http.requests-per-call` in avs.toml")]
    TooMany(u32),
    /// The request body is too large. Both `avs.toml` and the operator's configuration set a limit; the lower one applies.
    #[error(
        "a request's body may have {0} bytes: raise `http.request-bytes` in avs.toml, or the operator's `http-request-bytes` if that is lower"
    )]
    RequestSize(u64),
    /// The response body is too large. Both `avs.toml` and the operator's configuration set a limit; the lower one applies.
    #[error(
        "a response's body may have {0} bytes: raise `http.response-bytes` in avs.toml, or the operator's `http-response-bytes` if that is lower"
    )]
    ResponseSize(u64),
    /// The host name resolves only to addresses that plugins must not reach: the machine itself, a private network, a
    /// cloud metadata service, or other addresses outside the public internet.
    #[error("{target} resolves to {address}, which is {why}: the operator can allow it with `http-addresses`")]
    AddressBlocked {
        target: String,
        /// The first blocked address that the name resolved to.
        address: IpAddr,
        why: Blocked,
    },
    /// The DNS lookup of the host name returned no address.
    #[error("{0} has no address: check the name and this machine's DNS")]
    NoAddress(String),
}

impl Denied {
    /// Returns the stable, machine-readable name of the error.
    #[must_use]
    pub const fn code(&self) -> &'static str {
        match self {
            Self::Method(_) => "egress-method",
            Self::ReadsOnly(_) => "egress-reads-only",
            Self::Url(_) => "egress-url",
            Self::Scheme(_) => "egress-scheme",
            Self::UserInfo => "egress-user-info",
            Self::Host { .. } => "egress-host",
            Self::Port(_) => "egress-port",
            Self::NotAllowed(_) => "egress-not-allowed",
            Self::NotGranted(_) => "egress-not-granted",
            Self::TooMany(_) => "egress-too-many",
            Self::RequestSize(_) => "egress-request-size",
            Self::ResponseSize(_) => "egress-response-size",
            Self::AddressBlocked { .. } => "egress-address-blocked",
            Self::NoAddress(_) => "egress-no-address",
        }
    }
}

fn shown(text: &str) -> String {
    clean(text, SHOWN_BYTES)
}

/// Checks a request's method and URL against the rules, before the DNS lookup.
pub fn decide(method: &str, url: &str, rules: &[Rule]) -> Result<Target, Denied> {
    if !METHODS.contains(&method) {
        return Err(Denied::Method(shown(method)));
    }
    let (target, _) = Target::of(url)?;
    if rules.iter().any(|rule| rule.allows(&target)) { Ok(target) } else { Err(Denied::NotAllowed(target.to_string())) }
}

/// Splits `host` or `host:port`.
fn split_authority(authority: &str) -> Result<(Host, Option<u16>), Denied> {
    if authority.contains('@') {
        return Err(Denied::UserInfo);
    }
    let refuse = |why| Denied::Host { host: shown(authority), why };
    let (host, port) = if let Some(rest) = authority.strip_prefix('[') {
        let (inside, after) = rest.split_once(']').ok_or_else(|| refuse("it has `[` without `]`"))?;
        let host = v6(inside).map_err(refuse)?;
        match after.strip_prefix(':') {
            Some(port) => (host, Some(port)),
            None if after.is_empty() => (host, None),
            None => return Err(refuse("only a colon and a port may follow `]`")),
        }
    } else {
        match authority.split_once(':') {
            Some((_, port)) if port.contains(':') => return Err(refuse("write an IPv6 address between `[` and `]`")),
            Some((host, port)) => (name_or_v4(host).map_err(refuse)?, Some(port)),
            None => (name_or_v4(authority).map_err(refuse)?, None),
        }
    };
    Ok((host, port.map(parse_port).transpose()?))
}

fn parse_port(text: &str) -> Result<u16, Denied> {
    let refuse = || Denied::Port(shown(text));
    // `parse` alone would accept a plus sign and leading zeros.
    if !text.bytes().all(|byte| byte.is_ascii_digit()) || text.starts_with('0') {
        return Err(refuse());
    }
    text.parse().map_err(|_| refuse())
}

fn v6(text: &str) -> Result<Host, &'static str> {
    if text.contains('%') {
        return Err("remove the zone after `%`: a plugin must not choose one of this machine's networks");
    }
    let address: Ipv6Addr = text.parse().map_err(|_| "it is not a valid IPv6 address")?;
    Ok(Host::Address(IpAddr::V6(address).to_canonical()))
}

fn is_number(label: &str) -> bool {
    let digits = label.strip_prefix("0x").or_else(|| label.strip_prefix("0X"));
    match digits {
        Some(digits) => digits.bytes().all(|byte| byte.is_ascii_hexdigit()),
        None => label.bytes().all(|byte| byte.is_ascii_digit()),
    }
}

fn name_or_v4(text: &str) -> Result<Host, &'static str> {
    // A dot at the end makes a name absolute. It still names the same host.
    let text = text.strip_suffix('.').unwrap_or(text);
    if text.is_empty() {
        return Err("it is empty");
    }
    if text.len() > MAX_NAME_BYTES {
        return Err("a name has at most 253 bytes");
    }
    // Some resolvers read a name whose last label is a number as an address: 127.1, 0x7f000001, 017700000001.
    let last = text.rsplit('.').next().unwrap_or_default();
    if is_number(last) {
        let address: Ipv4Addr =
            text.parse().map_err(|_| "write an IPv4 address as four decimal numbers without leading zeros")?;
        return Ok(Host::Address(address.into()));
    }
    for label in text.split('.') {
        check_label(label)?;
    }
    Ok(Host::Name(text.to_ascii_lowercase()))
}

fn check_label(label: &str) -> Result<(), &'static str> {
    if label.is_empty() {
        return Err("it has two dots with nothing between them");
    }
    if label.len() > MAX_LABEL_BYTES {
        return Err("a part of a name has at most 63 bytes");
    }
    // No percent signs: the resolver must look up exactly the name that was checked.
    if !label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_') {
        return Err("a name may have a-z, 0-9, `-`, `_` and dots: write other characters in punycode (xn--)");
    }
    if label.starts_with('-') || label.ends_with('-') {
        return Err("a part of a name must not begin or end with `-`");
    }
    Ok(())
}
