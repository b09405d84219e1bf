//! Why a source cannot be used. No error contains credentials or the path of a URL, which may hold a token.

use std::net::IpAddr;
use std::time::Duration;

use eigenshift_config::url::UrlError;
use eigenshift_env::files::FileError;
use eigenshift_env::http::HttpError;
use eigenshift_env::proxy::InvalidProxy;
use eigenshift_plugin::egress::Blocked;
use eigenshift_types::{B256, Printable};

use crate::release::ReleaseError;

/// Errors quote at most this many characters of a server's text.
const MAX_QUOTED_CHARS: usize = 300;

/// A release or a descriptor cannot be pulled or pushed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SourceError {
    /// The source is malformed, or what it serves is too large, has another digest, or is not a Wasm artifact with one layer. A retry does
    /// not help until the source changes.
    #[error(transparent)]
    Invalid(#[from] InvalidSource),
    /// The server cannot be reached, is too slow, or refuses the request. A node retries its channel with backoff.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
    /// The source is a file that cannot be read, or the credentials file is unusable.
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Release(#[from] ReleaseError),
}

impl SourceError {
    /// Returns the stable, machine-readable name of the error.
    #[must_use]
    pub const fn code(&self) -> &'static str {
        match self {
            Self::Invalid(_) => "source-invalid",
            Self::Unavailable(_) | Self::File(_) => "source-unavailable",
            Self::Release(error) => error.code(),
        }
    }
}

/// What is wrong with a source, or with what it serves.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidSource {
    #[error("write a file's path, oci://HOST/NAME:TAG, oci://HOST/NAME@sha256:DIGEST or an https:// URL")]
    Syntax,
    #[error("write oci://HOST/NAME:TAG or oci://HOST/NAME@sha256:DIGEST, with a name in lower case")]
    Reference,
    #[error("write a digest as 64 hexadecimal digits, after `@sha256:` for a registry, or after `#sha256=` for a URL")]
    DigestSyntax,
    #[error("a source must not contain a user name or password: put them in a credentials file")]
    UserInfo,
    #[error("{0}")]
    Url(String),
    #[error("{0} does not use TLS: use https://; plain http is only for a source on loopback")]
    PlainHttp(String),
    #[error(
        "{server} resolves to {address}, which is {why}: if that is intended, allow it with `channel-addresses`, or `--channel-addresses` of `avs join`"
    )]
    AddressBlocked { server: String, address: IpAddr, why: Blocked },
    #[error("{0} redirects too often, or redirects an upload to another server: check the source")]
    Redirects(String),
    #[error("{server} sent an invalid {what}: check that the source names a registry or a release file")]
    Reply { server: String, what: &'static str },
    #[error("the source serves more than {0} bytes: check that it names the right file")]
    TooLarge(usize),
    #[error("the content has the digest sha256:{found:x}, not sha256:{expected:x}: check the source, or publish again")]
    Digest { found: B256, expected: B256 },
    #[error("this is an image index, not a release: push the release with `eigenshift plugin push`")]
    Index,
    #[error("the artifact has {0} layers, but a release has one: push it with `eigenshift plugin push`")]
    Layers(usize),
    #[error("the artifact's layer has the type {0}: push the release with the type application/wasm")]
    LayerType(String),
    #[error("a release can be pushed only to a tag in a registry: write oci://HOST/NAME:TAG")]
    NotATag,
    #[error("the release's component is invalid: {0}")]
    Component(String),
}

impl From<UrlError> for InvalidSource {
    fn from(error: UrlError) -> Self {
        match error {
            UrlError::UserInfo => Self::UserInfo,
            other => Self::Url(quote(&other.to_string())),
        }
    }
}

/// Why a source does not deliver at the moment.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Unavailable {
    #[error("{0} has no address: check the name and this machine's DNS")]
    NoAddress(String),
    #[error("the request to {server} failed: {why}")]
    Connection { server: String, why: HttpError },
    #[error("the transfer did not finish within {0:?}: check the connection, and retry")]
    Timeout(Duration),
    #[error(
        "{server} denies access (HTTP {status}): check the name, and the credentials from `docker login`, `--credentials` or `channel-credentials`"
    )]
    Denied { server: String, status: u16 },
    #[error(
        "{0} has no such name, tag or file (HTTP 404): check the source; a private file that is hidden this way, as on GitHub, needs a registry instead"
    )]
    NotFound(String),
    #[error("{0} limits the rate of requests (HTTP 429): retry later, or use credentials")]
    RateLimited(String),
    #[error("{server} replied with HTTP {status}{codes}: retry later, or ask its administrator")]
    Status { server: String, status: u16, codes: String },
    #[error("the credential helper {0} is missing or failed: repair it, or name another file with `--credentials`")]
    Helper(String),
    #[error("{0}")]
    Proxy(InvalidProxy),
    #[error("the client's worker thread failed: retry")]
    Worker,
}

/// Truncates a server's text, and escapes everything but printable ASCII.
pub(crate) fn quote(text: &str) -> String {
    Printable::Ascii.prefix(text, MAX_QUOTED_CHARS)
}
