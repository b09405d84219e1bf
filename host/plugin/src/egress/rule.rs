//! The entries of an allow-list: scheme, host and port.

use std::fmt;
use std::str::FromStr;

use eigenshift_config::url::split_authority;
use eigenshift_config::{FromText, InvalidText};

use super::{Denied, Host, Scheme, Target, truncate_for_error};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Pattern {
    Exact(Host),
    /// Every subdomain of this name, at any depth, but not the name itself: `*.example.org`.
    Below(String),
}

impl Pattern {
    #[must_use]
    pub fn matches(&self, host: &Host) -> bool {
        match (self, host) {
            (Self::Exact(exact), host) => exact == host,
            (Self::Below(suffix), Host::Name(name)) => {
                name.strip_suffix(suffix.as_str()).is_some_and(|front| front.len() > 1 && front.ends_with('.'))
            }
            (Self::Below(_), Host::Address(_)) => false,
        }
    }
}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exact(host) => host.fmt(f),
            Self::Below(suffix) => write!(f, "*.{suffix}"),
        }
    }
}

/// One entry, such as `https://api.example.org`, `http://10.0.0.5:8080` or `https://*.example.org:8443`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Rule {
    pub scheme: Scheme,
    pub pattern: Pattern,
    /// The scheme's default port when the entry has none.
    pub port: u16,
}

impl Rule {
    #[must_use]
    pub fn allows(&self, target: &Target) -> bool {
        self.scheme == target.scheme && self.port == target.port && self.pattern.matches(&target.host)
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}:{}", self.scheme.as_str(), self.pattern, self.port)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RuleError {
    #[error("{text:?} is not a valid entry: {why}")]
    Form {
        /// Shortened to 64 bytes.
        text: String,
        why: &'static str,
    },
    /// The host or the port would be refused in a URL, too.
    #[error(transparent)]
    Part(#[from] Denied),
    /// Like [`Self::Part`], but quotes the entry.
    #[error(transparent)]
    Quoted(InvalidText<Denied>),
}

impl FromText for Rule {
    type Error = RuleError;

    fn from_text(text: &str) -> Result<Self, RuleError> {
        text.parse().map_err(|error| match error {
            RuleError::Part(why) => RuleError::Quoted(InvalidText::new(text, why)),
            RuleError::Form { .. } | RuleError::Quoted(_) => error,
        })
    }
}

impl FromStr for Rule {
    type Err = RuleError;

    fn from_str(text: &str) -> Result<Self, RuleError> {
        let refuse = |why| RuleError::Form { text: truncate_for_error(text), why };
        let (scheme, authority) = match text.split_once("://") {
            Some(("http", authority)) => (Scheme::Http, authority),
            Some(("https", authority)) => (Scheme::Https, authority),
            _ => return Err(refuse("write http:// or https:// first")),
        };
        if authority.contains(['/', '?', '#']) {
            return Err(refuse("remove everything after the host and port: an entry allows every path"));
        }
        let (is_wildcard, rest) = match authority.strip_prefix("*.") {
            Some(rest) => (true, rest),
            None => (false, authority),
        };
        if rest.contains('*') {
            return Err(refuse("`*` may only be at the beginning of the host, before a dot"));
        }
        let (host, port) = split_authority(rest).map_err(Denied::from)?;
        let port = port.unwrap_or(scheme.default_port());
        let pattern = match (is_wildcard, host) {
            (false, host) => Pattern::Exact(host),
            (true, Host::Address(_)) => return Err(refuse("`*.` may be before a name, not before an address")),
            // `*.org` would allow a whole top-level domain.
            (true, Host::Name(name)) if !name.contains('.') => {
                return Err(refuse("at least two parts must follow `*.`, as in *.example.org"));
            }
            (true, Host::Name(name)) => Pattern::Below(name),
        };
        Ok(Self { scheme, pattern, port })
    }
}
