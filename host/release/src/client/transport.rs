//! Send one request: resolve the host, filter its addresses, and read a bounded reply.

use std::net::{IpAddr, SocketAddr};

use bytes::Bytes;
use eigenshift_env::http::{self as stack, HttpError, Tls};
use eigenshift_env::{Env, Pool};
use eigenshift_plugin::egress::{Denied, Host, Scheme, Target, filter};
use eigenshift_types::{B256, sha256};
use http::header::{CONTENT_LENGTH, LOCATION, USER_AGENT};
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode};
use serde::Deserialize;
use tokio::sync::OnceCell;
use url::Url;

use super::ClientOptions;
use crate::error::{InvalidSource, SourceError, Unavailable};

/// Limit of every reply but the file itself: manifests, tokens and error pages.
pub(super) const MAX_REPLY_BYTES: usize = 1024 * 1024;
const MAX_ERROR_CODE_BYTES: usize = 40;

/// A request, which may be sent several times.
#[derive(Clone)]
pub(super) struct Call {
    pub method: Method,
    pub url: String,
    pub headers: HeaderMap,
    pub body: Bytes,
    /// Limit of a successful reply's body.
    pub max_bytes: usize,
}

impl Call {
    pub fn new(method: Method, url: String, max_bytes: usize) -> Self {
        Self { method, url, headers: HeaderMap::new(), body: Bytes::new(), max_bytes }
    }

    pub fn server(&self) -> Result<Target, InvalidSource> {
        Ok(Target::of(&self.url)?.0)
    }

    pub fn is_read(&self) -> bool {
        self.method == Method::GET || self.method == Method::HEAD
    }
}

pub(super) struct Reply {
    /// The server that replied.
    pub server: Target,
    /// The URL of the request, against which relative locations are resolved.
    url: String,
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Bytes,
}

impl Reply {
    /// Turns a status other than 2xx into an error.
    pub fn success(self) -> Result<Self, Unavailable> {
        let server = self.server.authority();
        match self.status.as_u16() {
            200..=299 => Ok(self),
            status @ (401 | 403) => Err(Unavailable::Denied { server, status }),
            404 => Err(Unavailable::NotFound(server)),
            429 => Err(Unavailable::RateLimited(server)),
            status => Err(Unavailable::Status { server, status, codes: error_code(&self.body).unwrap_or_default() }),
        }
    }

    /// Returns the error for a reply whose `what` is invalid.
    pub fn invalid(&self, what: &'static str) -> InvalidSource {
        InvalidSource::Reply { server: self.server.authority(), what }
    }

    /// Returns the `Location` header as an absolute URL.
    pub fn location(&self) -> Result<Url, InvalidSource> {
        let location = self.headers.get(LOCATION).and_then(|value| value.to_str().ok());
        location.and_then(|location| self.resolve(location)).ok_or_else(|| self.invalid("Location header"))
    }

    /// Resolves a reference, which may be relative to the request's URL.
    pub fn resolve(&self, reference: &str) -> Option<Url> {
        let mut url = Url::parse(&self.url).ok()?.join(reference).ok()?;
        url.set_fragment(None);
        Some(url)
    }
}

/// Returns the code in a registry's error, in parentheses. The error's message is left out, because it could repeat credentials.
fn error_code(body: &[u8]) -> Option<String> {
    #[derive(Deserialize)]
    struct Errors {
        errors: Vec<Entry>,
    }
    #[derive(Deserialize)]
    struct Entry {
        code: String,
    }
    let Entry { code } = serde_json::from_slice::<Errors>(body).ok()?.errors.into_iter().next()?;
    let is_code = code.len() <= MAX_ERROR_CODE_BYTES && code.chars().all(|c| c.is_ascii_uppercase() || c == '_');
    is_code.then(|| format!(" ({code})"))
}

pub(super) struct Transport {
    pub env: Env,
    pub options: ClientOptions,
    pool: Pool,
    /// Loaded on first use, so that files and loopback work on a machine without certificate authorities.
    tls: OnceCell<Tls>,
}

impl Transport {
    pub fn new(env: &Env, options: ClientOptions) -> Result<Self, Unavailable> {
        let pool = env.threads.pool("release", 1, 1).map_err(|_| Unavailable::Worker)?;
        Ok(Self { env: env.clone(), options, pool, tls: OnceCell::new() })
    }

    /// Runs `work` on the client's thread.
    pub async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Unavailable> {
        self.pool.run(work).await.map_err(|_| Unavailable::Worker)
    }

    /// Returns the digest of `bytes`. Fails if it differs from `expected`.
    pub async fn digest(&self, bytes: &Bytes, expected: Option<B256>) -> Result<B256, SourceError> {
        let bytes = bytes.clone();
        let found = self.blocking(move || sha256(&bytes)).await?;
        match expected {
            Some(expected) if expected != found => Err(InvalidSource::Digest { found, expected }.into()),
            _ => Ok(found),
        }
    }

    async fn tls(&self, server: &Target) -> Result<Tls, Unavailable> {
        let load = || async {
            let extra_roots = self.options.extra_roots.clone();
            let loaded = self.blocking(move || Tls::new(&extra_roots)).await?;
            loaded.map_err(|why| Unavailable::Connection { server: server.authority(), why })
        };
        self.tls.get_or_try_init(load).await.cloned()
    }

    /// Returns the addresses of the server that may be dialled.
    async fn addresses(&self, server: &Target) -> Result<Vec<SocketAddr>, SourceError> {
        let no_address = || Unavailable::NoAddress(server.host.to_string());
        let resolved: Vec<IpAddr> = match &server.host {
            Host::Address(address) => vec![*address],
            Host::Name(name) => {
                let found = self.env.net.resolve(name, server.port).await.map_err(|_| no_address())?;
                found.iter().map(|address| address.ip().to_canonical()).collect()
            }
        };
        let mut addresses = filter(server, &resolved, &self.options.addresses).map_err(|denied| match denied {
            Denied::AddressBlocked { address, why, .. } => {
                SourceError::from(InvalidSource::AddressBlocked { server: server.authority(), address, why })
            }
            _ => no_address().into(),
        })?;
        addresses.retain(|address| server.scheme == Scheme::Https || address.ip().is_loopback());
        if addresses.is_empty() {
            return Err(InvalidSource::PlainHttp(server.authority()).into());
        }
        Ok(addresses)
    }

    /// Sends the request once. Does not follow a redirect.
    pub async fn send(&self, call: &Call) -> Result<Reply, SourceError> {
        let server = call.server()?;
        let addresses = self.addresses(&server).await?;
        let tls = if server.scheme == Scheme::Https { Some(self.tls(&server).await?) } else { None };

        let mut request = Request::new(call.body.clone());
        *request.method_mut() = call.method.clone();
        *request.uri_mut() = call.url.parse().map_err(|_| InvalidSource::Syntax)?;
        let headers = request.headers_mut();
        headers.clone_from(&call.headers);
        headers.insert(USER_AGENT, HeaderValue::from_static(concat!("eigenshift/", env!("CARGO_PKG_VERSION"))));
        if !call.is_read() {
            // hyper omits the length of an empty body, but some registries require it.
            headers.insert(CONTENT_LENGTH, HeaderValue::from(call.body.len()));
        }

        let client = stack::Client::new(&self.env, tls, self.options.proxies.clone());
        // An error page may be larger than a small file, and should still be reported by its status.
        let limit = call.max_bytes.max(MAX_REPLY_BYTES);
        let (head, body) = match client.send_to(addresses, request, limit, self.options.stall_timeout).await {
            Ok(response) => response.into_parts(),
            Err(HttpError::TooLarge(_)) => return Err(InvalidSource::TooLarge(call.max_bytes).into()),
            Err(why) => return Err(Unavailable::Connection { server: server.authority(), why }.into()),
        };
        if head.status.is_success() && body.len() > call.max_bytes {
            return Err(InvalidSource::TooLarge(call.max_bytes).into());
        }
        Ok(Reply { server, url: call.url.clone(), status: head.status, headers: head.headers, body })
    }
}
