//! HTTP proxies: selects the proxy for a URL, and opens `CONNECT` tunnels.

use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use http::header::{HOST, PROXY_AUTHORIZATION};
use http::uri::{Authority, Scheme};
use http::{HeaderValue, Request, StatusCode, Uri};
use http_body_util::Empty;
use hyper::client::conn::http1;
use hyper_util::client::proxy::matcher::Matcher;
use hyper_util::rt::TokioIo;
use percent_encoding::percent_decode_str;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use zeroize::Zeroizing;

use super::HttpError;
use crate::{Clock, Net, Stream};

/// The environment variables that specify a proxy. Their lower-case forms are read too.
pub const VARIABLES: [&str; 3] = ["HTTPS_PROXY", "HTTP_PROXY", "ALL_PROXY"];

const TUNNEL_TIMEOUT: Duration = Duration::from_secs(4);

/// Why a proxy URL is invalid. Errors never contain the URL, because it may include a password.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidProxy {
    #[error("only http:// proxies are supported; https requests pass through them in a tunnel")]
    Scheme,
    #[error("invalid proxy URL: write it like http://proxy.example.org:3128 or http://user:password@10.0.0.1:3128")]
    Url,
    #[error("{0}: {1}")]
    Variable(&'static str, Box<InvalidProxy>),
}

/// An HTTP proxy. `Display` and `Debug` never show its credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proxy {
    /// Host and port.
    authority: String,
    authorization: Option<HeaderValue>,
}

impl fmt::Display for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.authority)
    }
}

/// Returns a sensitive `Basic` header for the credentials in a URL, which may be percent-encoded.
#[must_use]
pub fn basic_authorization(user: &str, password: &str) -> Option<HeaderValue> {
    let plain = percent_decode_str(user).chain(*b":").chain(percent_decode_str(password));
    let encoded = Zeroizing::new(BASE64_STANDARD.encode(Zeroizing::new(plain.collect::<Vec<u8>>())));
    let mut value = HeaderValue::try_from(format!("Basic {}", *encoded)).ok()?;
    value.set_sensitive(true);
    Some(value)
}

impl std::str::FromStr for Proxy {
    type Err = InvalidProxy;

    /// The credentials end at the last `@`, so only a `%` in them needs an escape.
    fn from_str(url: &str) -> Result<Self, InvalidProxy> {
        let rest = match url.split_once("://") {
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("http") => rest,
            Some(_) => return Err(InvalidProxy::Scheme),
            None => url,
        };
        let (credentials, address) = rest.rsplit_once('@').map_or((None, rest), |(left, right)| (Some(left), right));
        let address: Authority = address.trim_end_matches('/').parse().map_err(|_| InvalidProxy::Url)?;
        let port = match address.port_u16() {
            None if address.as_str() == address.host() => 80,
            Some(port @ 1..) if !address.host().is_empty() => port,
            _ => return Err(InvalidProxy::Url),
        };
        let credentials = credentials.map(|text| text.split_once(':').unwrap_or((text, "")));
        let authorization = credentials.and_then(|(user, password)| basic_authorization(user, password));
        Ok(Self { authority: format!("{}:{port}", address.host()), authorization })
    }
}

impl Proxy {
    pub(crate) const fn authorization(&self) -> Option<&HeaderValue> {
        self.authorization.as_ref()
    }

    /// Connects to the proxy itself.
    pub async fn connect(&self, net: &dyn Net) -> Result<Box<dyn Stream>, HttpError> {
        net.connect(&self.authority).await.map_err(|error| self.failure(error))
    }

    fn failure(&self, cause: impl fmt::Display) -> HttpError {
        HttpError::Connection(format!("the proxy at {self} failed: {cause}"))
    }

    /// Returns the error for a status with which the proxy refuses a request.
    #[must_use]
    pub fn refusal(&self, status: StatusCode) -> HttpError {
        match status {
            StatusCode::PROXY_AUTHENTICATION_REQUIRED => HttpError::ProxyCredentials(self.to_string()),
            StatusCode::FORBIDDEN | StatusCode::METHOD_NOT_ALLOWED => HttpError::ProxyForbids(self.to_string()),
            _ => self.failure(format_args!("HTTP status {}", status.as_u16())),
        }
    }

    /// Opens a tunnel to `target`, which is `host:port`.
    pub async fn tunnel(&self, net: &dyn Net, clock: &dyn Clock, target: &str) -> Result<Box<dyn Stream>, HttpError> {
        let stream = self.connect(net).await?;
        tokio::select! {
            biased;
            reply = self.request_tunnel(stream, target) => reply?.map_err(|status| self.refusal(status)),
            () = clock.sleep(TUNNEL_TIMEOUT) => {
                Err(self.failure(format_args!("it did not reply to CONNECT within {} s", TUNNEL_TIMEOUT.as_secs())))
            }
        }
    }

    /// Sends `CONNECT` over a connection to the proxy. Returns the tunnel, or the status of a refusal. The caller sets the timeout.
    pub async fn request_tunnel(
        &self,
        stream: Box<dyn Stream>,
        target: &str,
    ) -> Result<Result<Box<dyn Stream>, StatusCode>, HttpError> {
        let mut request = Request::connect(target).header(HOST, target);
        if let Some(authorization) = &self.authorization {
            request = request.header(PROXY_AUTHORIZATION, authorization);
        }
        let request = request.body(Empty::<Bytes>::new()).map_err(|error| self.failure(error))?;
        let stream = TokioIo::new(stream);
        let (mut sender, connection) = http1::handshake(stream).await.map_err(|error| self.failure(error))?;
        let upgrading = async {
            let response = sender.send_request(request).await.map_err(|error| self.failure(error))?;
            if !response.status().is_success() {
                return Ok(Err(response.status()));
            }
            let upgraded = hyper::upgrade::on(response).await.map_err(|error| self.failure(error))?;
            Ok::<_, HttpError>(Ok(Box::new(TokioIo::new(upgraded)) as Box<dyn Stream>))
        };
        let driving = async {
            // `upgrading` reports the connection's errors.
            let _ = connection.with_upgrades().await;
            std::future::pending().await
        };
        tokio::select! {
            biased;
            reply = upgrading => reply,
            never = driving => never,
        }
    }

    /// Whether the proxy replies, with any status, to a request that it must not forward (RFC 9110, section 7.6.2). The caller sets the
    /// timeout.
    pub async fn is_responsive(&self, net: &dyn Net) -> bool {
        let Ok(mut stream) = self.connect(net).await else { return false };
        let request = format!("OPTIONS * HTTP/1.1\r\nhost: {self}\r\nmax-forwards: 0\r\nconnection: close\r\n\r\n");
        let mut reply = [0_u8; 5];
        stream.write_all(request.as_bytes()).await.is_ok()
            && stream.read_exact(&mut reply).await.is_ok()
            && reply == *b"HTTP/"
    }
}

/// Which proxy each request uses. The default is none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Proxies {
    http: Option<Proxy>,
    https: Option<Proxy>,
    /// Hosts that are reached directly, in the syntax of `NO_PROXY`.
    exempt: String,
}

/// Returns the value of an environment variable, in lower or upper case, unless it is empty.
pub fn variable(name: &str) -> Option<String> {
    [name.to_lowercase().as_str(), name]
        .into_iter()
        .filter_map(|name| std::env::var(name).ok())
        .find(|value| !value.is_empty())
}

impl Proxies {
    /// Uses one proxy for both schemes.
    #[must_use]
    pub fn all(proxy: Proxy) -> Self {
        Self { http: Some(proxy.clone()), https: Some(proxy), exempt: String::new() }
    }

    /// Reads the proxies from the environment variables [`VARIABLES`] and `NO_PROXY`. `variable` looks up their values.
    pub fn from_variables(variable: impl Fn(&str) -> Option<String>) -> Result<Self, InvalidProxy> {
        let read = |name: &'static str| {
            let (name, url) = [name, "ALL_PROXY"].into_iter().find_map(|name| Some((name, variable(name)?)))?;
            Some(url.parse().map_err(|error| InvalidProxy::Variable(name, Box::new(error))))
        };
        Ok(Self {
            http: read("HTTP_PROXY").transpose()?,
            https: read("HTTPS_PROXY").transpose()?,
            exempt: variable("NO_PROXY").unwrap_or_default(),
        })
    }

    /// Adds domains, addresses or address ranges that are reached directly.
    #[must_use]
    pub fn except(mut self, hosts: &[String]) -> Self {
        self.exempt.extend(hosts.iter().flat_map(|host| [",", host]));
        self
    }

    /// Returns the proxy for a URL. Loopback is always reached directly, because a proxy would connect to its own loopback.
    #[must_use]
    pub fn of(&self, url: &Uri) -> Option<&Proxy> {
        let proxy = if url.scheme() == Some(&Scheme::HTTPS) { self.https.as_ref() } else { self.http.as_ref() }?;
        let host = url.host()?.trim_matches(['[', ']']);
        if host == "localhost" || host.parse().is_ok_and(|address: IpAddr| address.is_loopback()) {
            return None;
        }
        let matcher = Matcher::builder().all(proxy.authority.clone()).no(self.exempt.clone()).build_lossy();
        matcher.intercept(url).map(|_| proxy)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_with_special_characters_are_sent_whole_and_never_shown() {
        for (url, plain) in [
            ("http://me:s3#c/r?e@t:!@proxy.example:3128/", "me:s3#c/r?e@t:!"),
            ("me%40work:s3%25cret ä@proxy.example:3128", "me@work:s3%cret ä"),
        ] {
            let proxy: Proxy = url.parse().unwrap();
            let encoded = BASE64_STANDARD.encode(plain);
            assert_eq!(proxy.authorization().unwrap(), &format!("Basic {encoded}"));
            assert_eq!(proxy.to_string(), "proxy.example:3128");
            let shown = format!("{:?}", Proxies::all(proxy));
            assert!(!shown.contains("s3") && !shown.contains(&encoded), "{shown}");
        }
        for url in ["", "http://", "http://me:s3cret", "http://me:s3cret@:1", "socks5://me:s3cret@a:1", "http://a:0"] {
            assert!(!url.parse::<Proxy>().unwrap_err().to_string().contains("s3cret"), "{url}");
        }
    }

    #[test]
    fn the_variables_choose_a_proxy_by_scheme_and_exempt_hosts() {
        let variable = |name: &str| match name {
            "HTTPS_PROXY" => Some("http://secure:1".to_owned()),
            "ALL_PROXY" => Some("other:2".to_owned()),
            "NO_PROXY" => Some("internal.example, 10.0.0.0/8".to_owned()),
            _ => None,
        };
        let proxies = Proxies::from_variables(variable).unwrap().except(&["direct.example".to_owned()]);
        for (url, proxy) in [
            ("https://rpc.example", Some("secure:1")),
            ("http://rpc.example", Some("other:2")),
            ("https://rpc.internal.example", None),
            ("https://direct.example", None),
            ("http://10.1.2.3:8545", None),
            ("http://127.0.0.1:8545", None),
            ("http://[::1]:8545", None),
            ("http://localhost:8545", None),
        ] {
            assert_eq!(proxies.of(&url.parse().unwrap()).map(Proxy::to_string).as_deref(), proxy, "{url}");
        }
        let error = Proxies::from_variables(|_| Some("socks5://a:1".to_owned())).unwrap_err();
        assert!(error.to_string().starts_with("HTTP_PROXY: only http://"), "{error}");
    }
}
