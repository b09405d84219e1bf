//! The HTTP client for chain RPC endpoints, remote signers and other members' public APIs.
//!
//! It keeps connections open between requests, and never follows a redirect, which could point into the node's own network. It has no
//! timeout of its own. When a caller abandons a slow request, all connections to that server are replaced: a load balancer can stall them
//! without closing them.
//!
//! [`Client::send_to`] is for servers that another party chooses: it connects only to addresses that the caller has checked.

mod connector;
mod pinned;
pub mod proxy;
pub mod serve;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::PROXY_AUTHORIZATION;
use http::uri::Scheme;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper_util::client::legacy;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use parking_lot::Mutex;

use self::connector::Connector;
pub use self::connector::Tls;
use self::pinned::Pinned;
use self::proxy::Proxies;
use crate::Env;
use crate::dial::KEEPALIVE_INTERVAL;

/// A request that is abandoned after this long counts as stalled. A request that is dropped sooner counts as an ordinary cancellation.
const STALL_TIMEOUT: Duration = Duration::from_secs(1);
const MAX_IDLE_PER_SERVER: usize = 32;
/// Members choose their URLs, so the number of servers needs a bound.
const MAX_SERVERS: usize = 1024;

/// Why an HTTP request failed. Errors never contain a URL's path or credentials.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum HttpError {
    #[error("{0}")]
    Connection(String),
    #[error("the reply has more than {0} bytes")]
    TooLarge(usize),
    #[error(
        "its certificate is self-signed, or from an unknown authority; add the issuer's certificate to the system's, or name it in SSL_CERT_FILE"
    )]
    UnknownIssuer,
    #[error(
        "its certificate is marked as an authority's, which a server cannot use; reissue it with basicConstraints=CA:FALSE and a subjectAltName, then add it to the system's certificates, or name it in SSL_CERT_FILE"
    )]
    AuthorityAsServer,
    #[error("the TLS handshake failed: {0}; check the URL's scheme, host and port, and this machine's clock")]
    Handshake(String),
    #[error("no usable certificate authorities: {0}; install ca-certificates, or correct SSL_CERT_FILE")]
    Roots(String),
    #[error("the proxy at {0} requires credentials; check the user name and password in its URL")]
    ProxyCredentials(String),
    #[error("the proxy at {0} forbids the connection; allow the host there, or list it in `no-proxy`")]
    ProxyForbids(String),
}

impl HttpError {
    /// Whether a retry can succeed without a change of the configuration.
    #[must_use]
    pub const fn is_transient(&self) -> bool {
        matches!(self, Self::Connection(_))
    }

    /// Returns the connector's error if it is among the causes of `error`. Otherwise joins the messages of all causes.
    fn of(error: &(dyn std::error::Error + 'static)) -> Self {
        let causes = || std::iter::successors(Some(error), |error| error.source());
        let known = causes().find_map(|cause| cause.downcast_ref::<Self>()).cloned();
        known.unwrap_or_else(|| Self::Connection(causes().map(ToString::to_string).collect::<Vec<_>>().join(": ")))
    }
}

type Pool = legacy::Client<Connector, Full<Bytes>>;

/// Clones share their connections.
#[derive(Clone)]
pub struct Client {
    connector: Connector,
    /// Keyed by host and port.
    pools: Arc<Mutex<BTreeMap<String, Arc<Pool>>>>,
}

crate::thread_safe!(Client: connector, pools);

/// Discards the server's connection pool if the request is abandoned after [`STALL_TIMEOUT`].
struct InFlight<'a> {
    client: &'a Client,
    pool: Arc<Pool>,
    started_at: Option<Duration>,
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        let now = self.client.connector.env.clock.monotonic();
        if self.started_at.is_some_and(|started_at| now.saturating_sub(started_at) >= STALL_TIMEOUT) {
            self.client.pools.lock().retain(|_, pool| !Arc::ptr_eq(pool, &self.pool));
        }
    }
}

impl Client {
    /// If `tls` is `None`, only `http://` URLs work.
    #[must_use]
    pub fn new(env: &Env, tls: Option<Tls>, proxies: Proxies) -> Self {
        let connector = Connector { env: env.clone(), tls, proxies: Arc::new(proxies), pinned: None };
        Self { connector, pools: Arc::default() }
    }

    fn pool(&self, server: &str) -> Arc<Pool> {
        let mut pools = self.pools.lock();
        if let Some(pool) = pools.get(server) {
            return Arc::clone(pool);
        }
        if pools.len() >= MAX_SERVERS {
            pools.clear();
        }
        let pool = legacy::Client::builder(TokioExecutor::new())
            .timer(TokioTimer::new())
            .pool_timer(TokioTimer::new())
            .pool_max_idle_per_host(MAX_IDLE_PER_SERVER)
            .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
            .http2_keep_alive_timeout(KEEPALIVE_INTERVAL)
            .http2_keep_alive_while_idle(true)
            .build(self.connector.clone());
        Arc::clone(pools.entry(server.to_owned()).or_insert(Arc::new(pool)))
    }

    /// Sends a request with an absolute URL, and reads a reply of at most `max_bytes`.
    #[crate::boxed]
    pub async fn send(&self, mut request: Request<Bytes>, max_bytes: usize) -> Result<Response<Bytes>, HttpError> {
        // An `https` request goes through a `CONNECT` tunnel, and its server must not see the proxy's credentials.
        let is_plain = request.uri().scheme() == Some(&Scheme::HTTP);
        let proxy = self.connector.proxies.of(request.uri()).filter(|_| is_plain);
        if let Some(authorization) = proxy.and_then(|proxy| proxy.authorization()) {
            request.headers_mut().insert(PROXY_AUTHORIZATION, authorization.clone());
        }
        let pool = self.pool(request.uri().authority().map_or("", |authority| authority.as_str()));
        let mut in_flight = InFlight { client: self, pool, started_at: Some(self.connector.env.clock.monotonic()) };
        let outcome = exchange(&in_flight.pool, request, max_bytes).await;
        in_flight.started_at = None;
        match (outcome?, proxy) {
            (reply, Some(proxy)) if reply.status() == StatusCode::PROXY_AUTHENTICATION_REQUIRED => {
                Err(proxy.refusal(reply.status()))
            }
            (reply, _) => Ok(reply),
        }
    }

    /// Like [`Self::send`], but on a new connection to one of `addresses`. Neither this client nor a proxy resolves the URL's host, because a
    /// second lookup could return an address that was not checked. Fails if no byte is sent or received for `stall_timeout`.
    #[crate::boxed]
    pub async fn send_to(
        &self,
        addresses: Vec<SocketAddr>,
        request: Request<Bytes>,
        max_bytes: usize,
        stall_timeout: Duration,
    ) -> Result<Response<Bytes>, HttpError> {
        let pinned = Pinned::new(&self.connector.env, addresses);
        let connector = Connector { pinned: Some(pinned.clone()), ..self.connector.clone() };
        let pool: Pool = legacy::Client::builder(TokioExecutor::new()).pool_max_idle_per_host(0).build(connector);
        tokio::select! {
            biased;
            outcome = exchange(&pool, request, max_bytes) => outcome,
            () = pinned.stalled(stall_timeout) => {
                Err(HttpError::Connection(format!("the connection stalled for {stall_timeout:?}")))
            }
        }
    }
}

async fn exchange(pool: &Pool, request: Request<Bytes>, max_bytes: usize) -> Result<Response<Bytes>, HttpError> {
    let reply = pool.request(request.map(Full::new)).await.map_err(|error| HttpError::of(&error))?;
    let (head, body) = reply.into_parts();
    let mut body = Limited::new(body, max_bytes);
    // `collect` would keep every frame, so a reply in one-byte chunks would take over 30 times `max_bytes` of memory.
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        match frame {
            Ok(frame) => bytes.extend_from_slice(&frame.into_data().unwrap_or_default()),
            Err(error) if error.is::<LengthLimitError>() => return Err(HttpError::TooLarge(max_bytes)),
            Err(error) => return Err(HttpError::of(error.as_ref())),
        }
    }
    Ok(Response::from_parts(head, Bytes::from(bytes)))
}
