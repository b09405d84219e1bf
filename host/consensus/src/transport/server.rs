//! Accepts connections and requests from peers, and enforces limits on their number, size and duration.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use eigenshift_env::connections::{self, ConnectionLimiter, ConnectionPermit, Origin};
use eigenshift_env::{Env, Listener, Stream};
use eigenshift_types::frame::{self, FrameError};
use eigenshift_types::{AvsId, CollectTree, NodePublicKey};
use futures::FutureExt;
use futures::future::join_all;
use http::{Method, StatusCode};
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::body::{Body, Incoming};
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio_rustls::TlsAcceptor;

use super::error::ConnectionError;
use super::reverse::ReversedConnections;
use super::rpc::{CallResult, HEARTBEATS_PATH, MAX_BODY_BYTES, PATH, Refusal, Request, WIRE_VERSION, code};
use super::{Routes, client, tls};

/// Maximum number of authenticated connections. Unauthenticated clients do not count against it. A member usually opens up to three.
const MAX_CONNECTIONS: usize = 1024;
/// Maximum number of connections that have not finished the TLS handshake, beyond one for each member of the largest group.
/// All members may connect to a task's aggregator at once.
const SPARE_HANDSHAKES: usize = 128;
/// What the requests of one host may hold in memory at once, over all its connections.
const MAX_PENDING_BYTES: usize = 128 << 20;
/// A request counts as at least this large. Requests of this size have an allowance of their own, so that heartbeats pass beside appends.
const SMALL_REQUEST_BYTES: usize = 16 << 10;
const MAX_HEADERS_BYTES: u32 = 16 << 10;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// Longer than any caller waits: the longest call, the last chunk of a snapshot, times out after 55 seconds.
const HANDLER_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a batch of heartbeats waits for its slowest group.
const BATCHED_HEARTBEAT_TIMEOUT: Duration = Duration::from_millis(20);

/// The HTTP/2 settings of one kind of connection.
#[derive(Clone, Copy)]
pub(super) struct Limits {
    streams: u32,
    ping_interval: Duration,
    ping_timeout: Duration,
}

const DIRECT: Limits =
    Limits { streams: 64, ping_interval: Duration::from_secs(5), ping_timeout: Duration::from_secs(5) };
/// A reversed connection carries all lanes. Only the dialling side can reopen it, so that side must detect a stall as fast as the calling
/// side does.
pub(super) const REVERSED: Limits =
    Limits { streams: 256, ping_interval: client::PING_INTERVAL, ping_timeout: client::PING_TIMEOUT };

/// Why an HTTP request was refused before it reached a group.
#[derive(Debug, thiserror::Error)]
enum InvalidRequest {
    #[error("only {} and {} are served", PATH, HEARTBEATS_PATH)]
    Path,
    #[error("only POST is served")]
    Method,
    #[error("the body took too long")]
    BodyTimeout,
    #[error("at most {} bytes are allowed", MAX_BODY_BYTES)]
    TooLarge,
    #[error("too many of your requests are pending; try again")]
    TooMany,
    #[error("{0}")]
    Body(Box<dyn std::error::Error + Send + Sync>),
    #[error(transparent)]
    Frame(#[from] FrameError),
}

impl InvalidRequest {
    const fn status(&self) -> StatusCode {
        match self {
            Self::Path => StatusCode::NOT_FOUND,
            Self::Method => StatusCode::METHOD_NOT_ALLOWED,
            Self::BodyTimeout => StatusCode::REQUEST_TIMEOUT,
            Self::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            Self::TooMany => StatusCode::TOO_MANY_REQUESTS,
            Self::Body(_) | Self::Frame(_) => StatusCode::BAD_REQUEST,
        }
    }
}

/// The memory that each host's requests may still take, for small and for large ones.
#[derive(Default)]
struct PendingBytes(Mutex<BTreeMap<Allowance, Arc<Semaphore>>>);

/// A host, and whether the request is small.
type Allowance = (Option<NodePublicKey>, bool);

impl PendingBytes {
    fn reserve(&self, key: Option<NodePublicKey>, declared: Option<u64>) -> Option<OwnedSemaphorePermit> {
        let bytes = declared.unwrap_or(u64::MAX).clamp(SMALL_REQUEST_BYTES as u64, MAX_BODY_BYTES as u64);
        let mut hosts = self.0.lock();
        if hosts.len() > 4 * MAX_CONNECTIONS {
            hosts.retain(|_, allowance| Arc::strong_count(allowance) > 1);
        }
        let allowance = hosts.entry((key, bytes == SMALL_REQUEST_BYTES as u64));
        let allowance = allowance.or_insert_with(|| Arc::new(Semaphore::new(MAX_PENDING_BYTES)));
        Arc::clone(allowance).try_acquire_many_owned(bytes.try_into().ok()?).ok()
    }
}

pub(super) struct Server {
    env: Env,
    routes: Arc<Routes>,
    /// `None` in insecure mode.
    tls: Option<TlsAcceptor>,
    stop: watch::Receiver<bool>,
    /// The peers' connections, by node key. In insecure mode, the key is always `None`.
    hosts: Arc<ConnectionLimiter<Option<NodePublicKey>>>,
    pending: PendingBytes,
    reversed_connections: Arc<ReversedConnections>,
}

impl Server {
    pub(super) fn new(
        env: Env,
        routes: Arc<Routes>,
        tls: Option<TlsAcceptor>,
        stop: watch::Receiver<bool>,
        reversed_connections: Arc<ReversedConnections>,
    ) -> Self {
        let hosts = ConnectionLimiter::new(&env, MAX_CONNECTIONS);
        Self { env, routes, tls, stop, hosts, pending: PendingBytes::default(), reversed_connections }
    }

    /// Runs until the transport stops. Then it closes the listener and every connection.
    pub(super) async fn run(self: Arc<Self>, listener: Box<dyn Listener>) {
        let mut stop = self.stop.clone();
        let stopped = stop.wait_for(|stop| *stop).map(drop);
        let max_handshakes = || SPARE_HANDSHAKES + self.routes.largest_group_size();
        connections::accept_within(&self.env, listener, max_handshakes, stopped, |stream, peer, handshake_permit| {
            let server = Arc::clone(&self);
            async move {
                if let Err(why) = server.serve_connection(stream, handshake_permit).await {
                    tracing::debug!(%peer, %why, "a connection ended");
                }
            }
        })
        .await;
    }

    async fn serve_connection(
        self: &Arc<Self>,
        stream: Box<dyn Stream>,
        handshake_permit: ConnectionPermit<Origin>,
    ) -> Result<(), ConnectionError> {
        let (stream, key, is_reversed) = match &self.tls {
            None => (stream, None, false),
            Some(acceptor) => {
                let handshake = self.env.timeout(HANDSHAKE_TIMEOUT, acceptor.accept(stream)).await;
                let stream = handshake.ok_or(ConnectionError::HandshakeTimeout)??;
                let key = stream.get_ref().1.peer_certificates().and_then(<[_]>::first).and_then(tls::key_of);
                let is_reversed = stream.get_ref().1.alpn_protocol() == Some(tls::REVERSED);
                (Box::new(stream) as Box<dyn Stream>, Some(key.ok_or(ConnectionError::NoPeerKey)?), is_reversed)
            }
        };
        let host = self.hosts.take(key).ok_or(ConnectionError::TooManyConnections)?;
        drop(handshake_permit);
        let serving = async move {
            match key {
                Some(key) if is_reversed => self.reversed_connections.keep(key, stream).await,
                _ => self.serve_http(stream, key, DIRECT).await,
            }
        };
        tokio::select! {
            () = host.closed() => Err(ConnectionError::Evicted),
            ended = serving => {
                self.routes.connection_closed(key.as_ref());
                ended
            }
        }
    }

    pub(super) async fn serve_http(
        self: &Arc<Self>,
        stream: Box<dyn Stream>,
        key: Option<NodePublicKey>,
        limits: Limits,
    ) -> Result<(), ConnectionError> {
        let service = service_fn(|request| {
            let server = Arc::clone(self);
            async move { Ok::<_, Infallible>(server.respond(key, request).await) }
        });
        http2::Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .max_concurrent_streams(limits.streams)
            .max_header_list_size(MAX_HEADERS_BYTES)
            .keep_alive_interval(limits.ping_interval)
            .keep_alive_timeout(limits.ping_timeout)
            .serve_connection(TokioIo::new(stream), service)
            .await
            .map_err(ConnectionError::Http)
    }

    async fn respond(
        &self,
        key: Option<NodePublicKey>,
        request: hyper::Request<Incoming>,
    ) -> hyper::Response<Full<Bytes>> {
        let (status, body) = match self.handle(key, request).await {
            Ok(body) => (StatusCode::OK, body),
            Err(error) => {
                let refused: CallResult = Err(Refusal::new(code::MALFORMED, error.to_string()));
                (error.status(), frame::encode(WIRE_VERSION, &refused))
            }
        };
        let mut response = hyper::Response::new(Full::new(Bytes::from(body)));
        *response.status_mut() = status;
        response
    }

    /// Handles the request or heartbeat batch in a body, and returns the response body.
    async fn handle(
        &self,
        key: Option<NodePublicKey>,
        request: hyper::Request<Incoming>,
    ) -> Result<Vec<u8>, InvalidRequest> {
        let are_heartbeats = match request.uri().path() {
            PATH => false,
            HEARTBEATS_PATH => true,
            _ => return Err(InvalidRequest::Path),
        };
        if request.method() != Method::POST {
            return Err(InvalidRequest::Method);
        }
        let _reserved = self.pending.reserve(key, request.body().size_hint().upper()).ok_or(InvalidRequest::TooMany)?;
        let body = Limited::new(request.into_body(), MAX_BODY_BYTES).collect();
        let body = match self.env.timeout(BODY_TIMEOUT, body).await {
            None => return Err(InvalidRequest::BodyTimeout),
            Some(Err(error)) if error.is::<LengthLimitError>() => return Err(InvalidRequest::TooLarge),
            Some(Err(error)) => return Err(InvalidRequest::Body(error)),
            Some(Ok(body)) => body.to_bytes(),
        };
        if are_heartbeats {
            let heartbeats: Vec<Request> = frame::decode(WIRE_VERSION, &body, MAX_BODY_BYTES)?;
            return Ok(frame::encode(WIRE_VERSION, &self.dispatch_heartbeats(key.as_ref(), heartbeats).await));
        }
        let request: Request = frame::decode(WIRE_VERSION, &body, MAX_BODY_BYTES)?;
        drop(body);
        Ok(frame::encode(WIRE_VERSION, &self.dispatch(key.as_ref(), request).await))
    }

    /// Handles one heartbeat per group. Omits slow groups from the reply, so that they do not delay the others.
    async fn dispatch_heartbeats(
        &self,
        key: Option<&NodePublicKey>,
        heartbeats: Vec<Request>,
    ) -> BTreeMap<AvsId, CallResult> {
        let heartbeats = heartbeats.into_iter().filter(|request| request.call.is_heartbeat());
        let by_group: BTreeMap<AvsId, Request> =
            heartbeats.map(|request| (request.group.clone(), request)).collect_tree();
        let replies = by_group.into_iter().map(|(group, request)| async {
            let reply = self.env.timeout(BATCHED_HEARTBEAT_TIMEOUT, self.dispatch(key, request)).await?;
            Some((group, reply))
        });
        join_all(replies).await.into_iter().flatten().collect_tree()
    }

    async fn dispatch(&self, key: Option<&NodePublicKey>, request: Request) -> CallResult {
        let endpoint = self.routes.route(key, &request).inspect_err(|refusal| {
            tracing::debug!(from = %request.from, code = refusal.code, "request refused");
        })?;
        let result = self.env.timeout(HANDLER_TIMEOUT, endpoint.handle(request.from, request.call)).await;
        result.unwrap_or_else(|| Err(Refusal::new(code::STOPPED, "the group did not reply in time")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hosts_large_requests_block_neither_its_heartbeats_nor_other_hosts() {
        let pending = PendingBytes::default();
        let held: Vec<_> = std::iter::from_fn(|| pending.reserve(None, None)).take(1000).collect();
        assert_eq!(held.len(), MAX_PENDING_BYTES / MAX_BODY_BYTES);
        assert!(pending.reserve(None, Some(200)).is_some());
        assert!(pending.reserve(Some(NodePublicKey::default()), None).is_some());
        drop(held);
        assert!(pending.reserve(None, None).is_some());
    }
}
