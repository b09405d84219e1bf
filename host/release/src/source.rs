//! Where a release is kept: a file, an OCI registry or a web server.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use eigenshift_config::FromText;
use eigenshift_config::url::{Host, Scheme, Target, split_authority};
use eigenshift_types::B256;

use crate::error::InvalidSource;

/// The limits of the OCI distribution specification.
const MAX_NAME_BYTES: usize = 255;
const MAX_TAG_BYTES: usize = 128;

/// A place to pull from. Text without `://` is the path of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    File(PathBuf),
    /// `oci://HOST/NAME:TAG` or `oci://HOST/NAME@sha256:DIGEST`. A registry on loopback is reached over plain http.
    Registry(Reference),
    /// `https://HOST/PATH`, optionally followed by `#sha256=DIGEST`. Only a server on loopback may use `http://`.
    Web(WebUrl),
}

/// An artifact in an OCI registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reference {
    pub(crate) server: Target,
    pub(crate) name: String,
    pub(crate) selector: Selector,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Selector {
    Tag(String),
    /// The digest of the artifact's manifest.
    Digest(B256),
}

/// Displays the last segment of the manifest's URL.
impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tag(tag) => f.write_str(tag),
            Self::Digest(digest) => write!(f, "sha256:{digest:x}"),
        }
    }
}

/// A file on a web server.
#[derive(Clone, PartialEq, Eq)]
pub struct WebUrl {
    pub(crate) server: Target,
    /// Path and query.
    pub(crate) path: String,
    pub(crate) digest: Option<B256>,
}

impl Source {
    /// Whether the source names a digest, so that its content cannot change.
    #[must_use]
    pub const fn is_pinned(&self) -> bool {
        matches!(
            self,
            Self::Registry(Reference { selector: Selector::Digest(_), .. }) | Self::Web(WebUrl { digest: Some(_), .. })
        )
    }

    #[must_use]
    pub const fn is_file(&self) -> bool {
        matches!(self, Self::File(_))
    }

    /// Returns the server's host, or `None` for a file.
    #[must_use]
    pub const fn host(&self) -> Option<&Host> {
        match self {
            Self::File(_) => None,
            Self::Registry(Reference { server, .. }) | Self::Web(WebUrl { server, .. }) => Some(&server.host),
        }
    }

    /// Returns the tag for the descriptor of an AVS with this channel: `TAG-descriptor`, in the same repository. `None` unless this is a
    /// tag in a registry.
    #[must_use]
    pub fn descriptor_tag(&self) -> Option<Self> {
        const SUFFIX: &str = "-descriptor";
        let Self::Registry(reference @ Reference { selector: Selector::Tag(tag), .. }) = self else { return None };
        // A registry refuses a tag that is too long. Truncating it could yield the channel's own tag.
        Some(Self::Registry(Reference { selector: Selector::Tag(format!("{tag}{SUFFIX}")), ..reference.clone() }))
    }

    /// Whether the host is `localhost` or a loopback address.
    #[must_use]
    pub fn is_loopback(&self) -> bool {
        self.host().is_some_and(is_loopback)
    }
}

pub(crate) fn is_loopback(host: &Host) -> bool {
    match host {
        Host::Name(name) => name == "localhost",
        Host::Address(address) => address.is_loopback(),
    }
}

/// Parses `prefix` followed by 64 hexadecimal digits.
pub(crate) fn parse_digest(text: &str, prefix: &str) -> Option<B256> {
    text.strip_prefix(prefix).filter(|digits| digits.len() == 64)?.parse().ok()
}

fn is_name(name: &str) -> bool {
    let is_alphanumeric = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let is_segment = |segment: &str| {
        segment.starts_with(is_alphanumeric)
            && segment.ends_with(is_alphanumeric)
            && segment.chars().all(|c| is_alphanumeric(c) || "._-".contains(c))
    };
    name.len() <= MAX_NAME_BYTES && name.split('/').all(is_segment)
}

fn is_tag(tag: &str) -> bool {
    (1..=MAX_TAG_BYTES).contains(&tag.len())
        && !tag.starts_with(['.', '-'])
        && tag.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
}

/// Parses what follows `oci://`. If there are both a tag and a digest, the digest counts.
fn parse_reference(text: &str) -> Result<Reference, InvalidSource> {
    let (authority, rest) = text.split_once('/').ok_or(InvalidSource::Reference)?;
    let (host, port) = split_authority(authority)?;
    let (tagged, digest) = rest.split_once('@').map_or((rest, None), |(tagged, digest)| (tagged, Some(digest)));
    let (name, tag) = tagged.split_once(':').map_or((tagged, None), |(name, tag)| (name, Some(tag)));
    if !is_name(name) || !tag.is_none_or(is_tag) {
        return Err(InvalidSource::Reference);
    }
    let selector = match digest {
        Some(digest) => Selector::Digest(parse_digest(digest, "sha256:").ok_or(InvalidSource::DigestSyntax)?),
        None => Selector::Tag(tag.ok_or(InvalidSource::Reference)?.to_owned()),
    };
    let scheme = if is_loopback(&host) { Scheme::Http } else { Scheme::Https };
    let server = Target { scheme, host, port: port.unwrap_or(scheme.default_port()) };
    Ok(Reference { server, name: name.to_owned(), selector })
}

fn parse_url(text: &str) -> Result<WebUrl, InvalidSource> {
    let (url, digest) = match text.split_once('#') {
        Some((url, fragment)) => (url, Some(parse_digest(fragment, "sha256=").ok_or(InvalidSource::DigestSyntax)?)),
        None => (text, None),
    };
    let (server, path) = Target::of(url)?;
    if server.scheme == Scheme::Http && !is_loopback(&server.host) {
        return Err(InvalidSource::PlainHttp(server.authority()));
    }
    Ok(WebUrl { server, path: path.to_owned(), digest })
}

impl FromStr for Source {
    type Err = InvalidSource;

    fn from_str(text: &str) -> Result<Self, InvalidSource> {
        match text.split_once("://") {
            Some(("oci", rest)) => parse_reference(rest).map(Self::Registry),
            Some(("https" | "http", _)) => parse_url(text).map(Self::Web),
            None if !text.is_empty() => Ok(Self::File(text.into())),
            _ => Err(InvalidSource::Syntax),
        }
    }
}

impl FromText for Source {
    type Error = InvalidSource;

    fn from_text(text: &str) -> Result<Self, InvalidSource> {
        text.parse()
    }
}

/// Omits path and query, which may contain an access key: `doctor --report` prints this output.
impl fmt::Debug for WebUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.server.url(""))
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => write!(f, "{}", path.display()),
            Self::Registry(Reference { server, name, selector }) => {
                let separator = if self.is_pinned() { '@' } else { ':' };
                write!(f, "oci://{}/{name}{separator}{selector}", server.authority())
            }
            Self::Web(WebUrl { server, path, digest: None }) => f.write_str(&server.url(path)),
            Self::Web(WebUrl { server, path, digest: Some(digest) }) => {
                write!(f, "{}#sha256={digest:x}", server.url(path))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_is_displayed_as_it_was_written() {
        let digest = "0b".repeat(32);
        for (text, is_pinned) in [
            ("out/release.wasm".to_owned(), false),
            ("oci://registry.example/team/price-oracle:v1.2_RC".to_owned(), false),
            ("oci://[::1]:5000/oracle:main".to_owned(), false),
            (format!("oci://registry.example:8443/oracle@sha256:{digest}"), true),
            ("http://localhost:8000/release.wasm?v=2".to_owned(), false),
            (format!("https://web.example/release.wasm#sha256={digest}"), true),
        ] {
            let source: Source = text.parse().unwrap();
            assert_eq!((source.to_string(), source.is_pinned()), (text, is_pinned));
        }
    }

    #[test]
    fn a_malformed_source_is_refused_without_its_password_or_control_characters() {
        for text in [
            "",
            "ftp://web.example/a",
            "http://web.example/a",
            "https://web.example/a#top",
            "https://me:s3cret@web.example/a",
            "oci://me:s3cret@registry.example/a:b",
            "oci://registry.example",
            "oci://registry.example/a",
            "oci://registry.example/A:b",
            "oci://registry.example/a/../b:c",
            "oci://registry.example/a:b?c",
            "oci://registry.example/a@sha256:0b",
            "oci://\u{1b}[2J/a:b",
        ] {
            let message = text.parse::<Source>().unwrap_err().to_string();
            assert!(!message.contains("s3cret") && !message.contains(char::is_control), "{message}");
        }
    }
}
