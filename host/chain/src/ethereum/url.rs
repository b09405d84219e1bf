//! The URL of an endpoint. It often holds an access key.

use std::fmt;
use std::str::FromStr;

use reqwest::Url;
use zeroize::Zeroizing;

use crate::Error;

/// Parts of a URL that are shorter than this are not taken for an access key.
const SHORTEST_KEY: usize = 16;

/// The URL of a JSON-RPC endpoint, `http://` or `https://`.
///
/// Providers put the access key into the path, the query or the user's name. So `Display` and `Debug` show only scheme, host
/// and port.
#[derive(Clone, PartialEq, Eq)]
pub struct RpcUrl {
    whole: Zeroizing<String>,
    shown: String,
}

impl FromStr for RpcUrl {
    type Err = Error;

    /// No error contains the URL.
    fn from_str(text: &str) -> Result<Self, Error> {
        let why = "the endpoint's URL must begin with http:// or https:// and name a host, like http://127.0.0.1:8545";
        let wrong = || Error::InvalidInput(why.to_owned());
        let url = Url::parse(text).map_err(|error| match error.to_string().contains("port") {
            true => Error::InvalidInput("the endpoint's URL needs a port from 1 to 65535, or none".to_owned()),
            false => wrong(),
        })?;
        let host = url.host_str().filter(|_| matches!(url.scheme(), "http" | "https")).ok_or_else(wrong)?;
        let port = url.port().map(|port| format!(":{port}")).unwrap_or_default();
        Ok(Self { shown: format!("{}://{host}{port}", url.scheme()), whole: Zeroizing::new(text.to_owned()) })
    }
}

impl fmt::Display for RpcUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.shown)
    }
}

impl fmt::Debug for RpcUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RpcUrl({self})")
    }
}

impl RpcUrl {
    /// The whole URL, for requests only.
    pub(crate) fn whole(&self) -> &str {
        &self.whole
    }

    /// Whether the URL has a variable of the shell, like `${KEY}`, in the place of an access key.
    #[must_use]
    pub fn has_variable(&self) -> bool {
        ["/${", "=${"].iter().any(|variable| self.whole.contains(variable))
    }

    pub(super) fn is_https(&self) -> bool {
        self.shown.starts_with("https:")
    }

    /// Removes what may be an access key from an answer: an endpoint can repeat its URL in an error, and errors are logged.
    pub(super) fn hide_in(&self, answer: String) -> String {
        let parts = self.whole.split(['/', '?', '&', '=', '@', ':', '#']);
        let secret = parts.filter(|part| part.len() >= SHORTEST_KEY && !self.shown.contains(part));
        secret.fold(answer, |answer, part| if answer.contains(part) { answer.replace(part, "...") } else { answer })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_scheme_host_and_port_are_shown() {
        for (text, shown) in [
            ("https://rpc.example.org/v3/0123456789abcdef", "https://rpc.example.org"),
            ("https://0123456789abcdef@rpc.example.org:8545/?key=0123456789abcdef", "https://rpc.example.org:8545"),
            ("http://user:0123456789abcdef@[::1]:80/#0123456789abcdef", "http://[::1]"),
        ] {
            let url: RpcUrl = text.parse().unwrap();
            assert_eq!((url.to_string(), format!("{url:?}")), (shown.to_owned(), format!("RpcUrl({shown})")));
            assert_eq!(url.whole(), text);
            let answer = url.hide_in(format!("no access to {text}, v3"));
            assert!(!answer.contains("0123456789abcdef") && answer.ends_with(", v3"), "{answer}");
        }
        for wrong in ["0123456789abcdef", "ws://a.example/0123456789abcdef", "https://a b/0123456789abcdef"] {
            let error = wrong.parse::<RpcUrl>().unwrap_err();
            assert!(!format!("{error} {error:?}").contains("0123456789abcdef"), "{error:?}");
        }
    }
}
