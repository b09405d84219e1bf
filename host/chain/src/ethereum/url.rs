//! The URL and the headers of an endpoint or a signer. Both often hold an access key.

use std::fmt;
use std::str::FromStr;

use alloy_primitives::bytes::Bytes;
use eigenshift_env::Env;
use eigenshift_env::http::{Client, HttpError, Tls};
use eigenshift_env::proxy::{Proxies, basic_authorization};
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request};
use url::{Position, Url};
use zeroize::Zeroizing;

use crate::Error;

/// URL parts shorter than this are not treated as access keys.
const MIN_KEY_BYTES: usize = 16;

/// The URL of a JSON-RPC endpoint, `http://` or `https://`.
///
/// Providers put the access key in the path, the query or the user name, so `Display` and `Debug` show only scheme, host and port.
#[derive(Clone, PartialEq, Eq)]
pub struct RpcUrl {
    full_url: Zeroizing<String>,
    redacted: String,
    /// All values are marked as sensitive.
    headers: HeaderMap,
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
        // After an unescaped `/`, `?` or `#` in a password, a part of the credentials is parsed as host and port.
        let is_ambiguous = url[Position::BeforePath..].contains('@');
        let server = if is_ambiguous { "...".to_owned() } else { format!("{host}{port}") };
        let mut headers = HeaderMap::new();
        if !url.username().is_empty() || url.password().is_some() {
            let authorization = basic_authorization(url.username(), url.password().unwrap_or_default());
            headers.insert(AUTHORIZATION, authorization.ok_or_else(wrong)?);
        }
        Ok(Self {
            redacted: format!("{}://{server}", url.scheme()),
            full_url: Zeroizing::new(text.to_owned()),
            headers,
        })
    }
}

impl fmt::Display for RpcUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.redacted)
    }
}

impl fmt::Debug for RpcUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RpcUrl({self})")
    }
}

impl RpcUrl {
    /// Adds a header to each request. No error contains its value.
    pub fn with_header(mut self, name: &str, value: &[u8]) -> Result<Self, Error> {
        let invalid = |why: &str| Error::InvalidInput(format!("header {name:?}: {why}"));
        let name = HeaderName::try_from(name).map_err(|_| invalid("use letters, digits and hyphens in its name"))?;
        let value = HeaderValue::from_bytes(value).ok().filter(|value| !value.is_empty());
        let mut value = value.ok_or_else(|| invalid("write its value on one line"))?;
        value.set_sensitive(true);
        self.headers.try_insert(name, value).map_err(|_| invalid("there are too many headers"))?;
        Ok(self)
    }

    /// Returns a client for this URL. Loads the system's root certificates only for `https`.
    pub(crate) fn client(&self, env: &Env, extra_roots_pem: &str, proxies: &Proxies) -> Result<Client, HttpError> {
        let tls = self.redacted.starts_with("https:").then(|| Tls::new(extra_roots_pem)).transpose()?;
        Ok(Client::new(env, tls, proxies.clone()))
    }

    /// Returns a POST of `json`, or a GET without it. `route` is appended to the URL's path.
    pub(crate) fn request(&self, route: &str, json: Option<Vec<u8>>) -> Result<Request<Bytes>, Error> {
        let invalid = || Error::InvalidInput("the URL is too long, or has a character that needs an escape".to_owned());
        let mut url = Url::parse(&self.full_url).map_err(|_| invalid())?;
        if !route.is_empty() {
            url.set_path(&format!("{}{route}", url.path().trim_end_matches('/')));
        }
        let uri = format!("{}://{}", url.scheme(), &url[Position::BeforeHost..Position::AfterQuery]);
        let request = Request::builder().uri(uri).header(ACCEPT, "*/*");
        let request = match json {
            Some(json) => request.method(Method::POST).header(CONTENT_TYPE, "application/json").body(json.into()),
            None => request.body(Bytes::new()),
        };
        let mut request = request.map_err(|_| invalid())?;
        request.headers_mut().extend(self.headers.clone());
        Ok(request)
    }

    /// Whether the URL has an unexpanded shell variable, like `${KEY}`, in place of an access key.
    #[must_use]
    pub fn has_variable(&self) -> bool {
        ["/${", "=${"].iter().any(|variable| self.full_url.contains(variable))
    }

    /// Redacts possible access keys from a reply: an endpoint can echo its URL or a header in an error, and errors are logged.
    pub(super) fn redact(&self, reply: String) -> String {
        let of_headers = self.headers.values().filter_map(|value| value.to_str().ok()).flat_map(|text| text.split(' '));
        let parts = self.full_url.split(['/', '?', '&', '=', '@', ':', '#']).chain(of_headers);
        let secret = parts.filter(|part| part.len() >= MIN_KEY_BYTES && !self.redacted.contains(part));
        secret.fold(reply, |reply, part| if reply.contains(part) { reply.replace(part, "...") } else { reply })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_scheme_host_and_port_are_shown() {
        for (text, redacted) in [
            ("https://rpc.example.org/v3/0123456789abcdef", "https://rpc.example.org"),
            ("https://0123456789abcdef@rpc.example.org:8545/?key=0123456789abcdef", "https://rpc.example.org:8545"),
            ("http://user:0123456789abcdef@[::1]:80/#0123456789abcdef", "http://[::1]"),
            ("http://user:12/0123456789abcdef@rpc.example.org", "http://..."),
        ] {
            let url: RpcUrl = text.parse().unwrap();
            assert_eq!((url.to_string(), format!("{url:?}")), (redacted.to_owned(), format!("RpcUrl({redacted})")));
            let reply = url.redact(format!("no access to {text}, v3"));
            assert!(!reply.contains("0123456789abcdef") && reply.ends_with(", v3"), "{reply}");
        }
        for wrong in ["0123456789abcdef", "ws://a.example/0123456789abcdef", "https://a b/0123456789abcdef"] {
            let error = wrong.parse::<RpcUrl>().unwrap_err();
            assert!(!format!("{error} {error:?}").contains("0123456789abcdef"), "{error:?}");
        }
    }

    #[test]
    fn credentials_and_headers_travel_as_headers_and_are_hidden_in_replies() {
        let url: RpcUrl = "https://me:p%40ss%2F@rpc.example.org:8545/v3/?key=1#note".parse().unwrap();
        let url = url.with_header("X-Token", b"Bearer 0123456789abcdef").unwrap();
        let request = url.request("/sign", Some(b"{}".to_vec())).unwrap();
        assert_eq!(request.uri(), "https://rpc.example.org:8545/v3/sign?key=1");
        assert_eq!(request.headers()["authorization"], "Basic bWU6cEBzcy8=");
        assert_eq!(request.headers()["x-token"], "Bearer 0123456789abcdef");
        assert_eq!(url.redact("bad token 0123456789abcdef".to_owned()), "bad token ...");
        let error = url.with_header("X-Token", b"0123456789abcdef\nHost: a").unwrap_err().to_string();
        assert!(error.contains("one line") && !error.contains("0123"), "{error}");
    }
}
