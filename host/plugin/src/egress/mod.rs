//! Decide where a plugin's HTTP requests may go. This module does no DNS lookups and opens no connections.
//!
//! The HTTP client calls [`decide`] before it resolves the name, and [`filter`] on the resolved addresses. It then
//! dials one of those addresses without resolving the name again, which prevents DNS rebinding.
//!
//! URLs are parsed by the strict parser in [`eigenshift_config::url`].
//!
//! - `rule`: the entries of an allow-list.
//! - `address`: which addresses are blocked.
//! - this module: decides whether a method and URL are allowed.

mod address;
mod rule;

use std::net::IpAddr;

pub use address::{Blocked, Network, NetworkError, Policy, filter};
pub use eigenshift_config::url::{Host, MAX_URL_BYTES, Scheme, Target};
use eigenshift_config::url::{InvalidHost, MalformedUrl, UrlError};
pub use rule::{Pattern, Rule, RuleError};

use crate::text::clean;

/// Errors quote at most this much of the rejected text.
const MAX_QUOTED_BYTES: usize = 64;

/// The allowed methods. CONNECT is excluded because its tunnel would bypass every check. TRACE is excluded because its response
/// contains headers that the guest must not see.
const METHODS: [&str; 7] = ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"];

/// Why a plugin's HTTP request is not sent, or its response is refused. Text that comes from the guest is truncated and escaped.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Denied {
    /// The plugin used an HTTP method that the host never sends. CONNECT and TRACE are among these, because they would
    /// bypass the checks of this host.
    #[error("the method {0:?} is not allowed: use GET, HEAD, POST, PUT, PATCH, DELETE or OPTIONS")]
    Method(String),
    /// This bundle version is not active: the node runs it alongside the active version to compare them. The inactive version may send
    /// only GET and HEAD, because the active version already sends the requests that have side effects.
    #[error("the method {0:?} is not allowed while this version of the bundle is not active: use GET or HEAD")]
    ReadsOnly(String),
    /// The URL is malformed, or two programs could read it in two different ways.
    #[error("the URL is refused: {0}")]
    Url(MalformedUrl),
    /// The URL's scheme is neither `http` nor `https`.
    #[error("the scheme {0:?} is not supported: write http:// or https://")]
    Scheme(String),
    /// The URL has a user name or a password before its host, as in `https://user:password@example.org`.
    #[error("the URL has a user name or password before its host: send them in a header")]
    UserInfo,
    /// The host in the URL is neither a valid name nor an address in its usual notation. Other notations of an address,
    /// such as `127.1` or `0x7f000001`, are refused because programs read them differently.
    #[error("the host {host:?} is refused: {why}")]
    Host { host: String, why: InvalidHost },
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
    /// A request was redirected more often than `http.redirects` in `avs.toml` allows. The redirects may form a loop.
    #[error("a request may follow {0} redirects: request the final URL, or raise `http.redirects` in avs.toml")]
    TooManyRedirects(u32),
    /// The `Location` header of a redirect is neither an absolute nor a relative URL.
    #[error("the server's `Location` header is not a valid URL: request the final URL")]
    RedirectLocation,
    /// A request over https was redirected to http, where anybody on the path could read it and forge the response.
    #[error("{0} is not encrypted, but the request was: request an https URL that does not redirect to http")]
    RedirectDowngrade(String),
    /// A redirect leads to another scheme, host or port, and its URL contains one of the plugin's secrets. Or it would send the request's
    /// body there, and the plugin has secrets: the host cannot tell whether a body is derived from one.
    #[error("{0} is another origin, and the URL or the body may contain a secret: request the final URL")]
    RedirectSecret(String),
    /// `http.gzip` is set, and a response with `Content-Encoding: gzip` is corrupt or ends early.
    #[error("the response is not valid gzip: retry, or remove `http.gzip` from avs.toml")]
    Gzip,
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
            Self::TooManyRedirects(_) => "egress-too-many-redirects",
            Self::RedirectLocation => "egress-redirect-location",
            Self::RedirectDowngrade(_) => "egress-redirect-downgrade",
            Self::RedirectSecret(_) => "egress-redirect-secret",
            Self::Gzip => "egress-gzip",
        }
    }
}

impl From<UrlError> for Denied {
    fn from(error: UrlError) -> Self {
        match error {
            UrlError::Malformed(why) => Self::Url(why),
            UrlError::Scheme(scheme) => Self::Scheme(truncate_for_error(&scheme)),
            UrlError::UserInfo => Self::UserInfo,
            UrlError::Host { host, why } => Self::Host { host: truncate_for_error(&host), why },
            UrlError::Port(port) => Self::Port(truncate_for_error(&port)),
        }
    }
}

fn truncate_for_error(text: &str) -> String {
    clean(text, MAX_QUOTED_BYTES)
}

/// Checks a request's method and URL against the rules, before the DNS lookup.
pub fn decide(method: &str, url: &str, rules: &[Rule]) -> Result<Target, Denied> {
    if !METHODS.contains(&method) {
        return Err(Denied::Method(truncate_for_error(method)));
    }
    let (target, _) = Target::of(url)?;
    if rules.iter().any(|rule| rule.allows(&target)) { Ok(target) } else { Err(Denied::NotAllowed(target.to_string())) }
}
