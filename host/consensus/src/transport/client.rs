//! Connections to peers. They are opened on demand and shared by all groups.
//!
//! Pings check each connection, even when it is idle. An unresponsive connection is closed, and the next call opens a new one. A host with
//! many peers also closes the connections that it does not use.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use eigenshift_env::{Env, Stream};
use eigenshift_types::{AvsId, CollectTree, NodePublicKey, frame};
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio_rustls::TlsConnector;

use super::error::ConnectionError;
use super::reverse::ReversedConnections;
use super::rpc::{CallReply, CallResult, HEARTBEATS_PATH, MAX_BODY_BYTES, PATH, Refusal, Request, WIRE_VERSION};
use super::tls::{self, Credentials};
use crate::raft::Member;

/// Timeout for the TCP, TLS and HTTP/2 handshakes together. Most callers give up earlier. The client still finishes connecting, so that the
/// next call over a slow network finds an open connection.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// If the peer disappears without closing the connection, the connection ends after this interval plus [`PING_TIMEOUT`].
pub(super) const PING_INTERVAL: Duration = Duration::from_secs(2);
pub(super) const PING_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a connection for [`Lane::Discovery`] stays open.
const DISCOVERY_CONNECTION_TTL: Duration = Duration::from_secs(5);
/// How long a heartbeat is held back, so that it can be batched with other groups' heartbeats to the same peer.
const HEARTBEAT_BATCH_DELAY: Duration = Duration::from_millis(2);
/// Once the pool has this many entries, the client prunes closed connections before it opens a new one.
const PRUNE_THRESHOLD: usize = 256;

/// A class of traffic. Each lane has its own connection, so that a snapshot or a large append does not delay a heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lane {
    /// Heartbeats, votes, leadership transfers and probes.
    Control,
    Log,
    Snapshot,
    /// Proposals, and requests of [`crate::Group::ask`].
    Application,
    /// Queries that a new node sends to all members while it does not know the voters. These connections are short-lived, because a large
    /// group would otherwise keep a full mesh open.
    Discovery,
}

/// Why a call returned no [`CallReply`].
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum CallError {
    /// The peer has not seen the request.
    #[error("unreachable: {0}")]
    Unreachable(String),
    /// Like `Unreachable`, and the peer's host has refused the TCP connection.
    #[error("unreachable: {0}")]
    NotListening(String),
    #[error("no reply within {0:?}")]
    Timeout(Duration),
    /// The peer may have seen the request.
    #[error("the connection broke: {0}")]
    Broken(String),
    #[error("refused ({}): {}", .0.code, .0.message)]
    Refused(Refusal),
}

pub(super) type Sender = SendRequest<Full<Bytes>>;
/// A connection that is being opened, or is open. Several callers can wait for it.
type Connection = Shared<BoxFuture<'static, Result<Sender, Arc<ConnectionError>>>>;

struct Pooled {
    connection: Connection,
    /// Whether a call has used it since the last [`Client::close_unused`].
    is_used: bool,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Destination {
    url: Arc<str>,
    key: NodePublicKey,
    lane: Lane,
}

impl Destination {
    fn new(to: &Member, lane: Lane) -> Self {
        Self { url: to.url.clone(), key: to.key, lane }
    }
}

/// The replies to a batch of heartbeats, by group.
type Replies = Result<Arc<BTreeMap<AvsId, CallResult>>, CallError>;

/// Heartbeats of several groups that are sent in one request.
struct Batch {
    heartbeats: BTreeMap<AvsId, Request>,
    replies: Shared<BoxFuture<'static, Replies>>,
}

#[derive(Clone)]
pub(super) struct Client {
    env: Env,
    /// `None` in insecure mode.
    credentials: Option<Arc<Credentials>>,
    connections: Arc<Mutex<BTreeMap<Destination, Pooled>>>,
    /// The pending heartbeat batch for each peer.
    batches: Arc<Mutex<BTreeMap<Destination, Batch>>>,
    /// Connections that outbound-only peers have opened to this host.
    pub(super) reversed_connections: Arc<ReversedConnections>,
}

impl Client {
    pub(super) fn new(env: Env, credentials: Option<Arc<Credentials>>) -> Self {
        Self {
            env,
            credentials,
            connections: Arc::default(),
            batches: Arc::default(),
            reversed_connections: Arc::default(),
        }
    }

    pub(super) async fn call(
        &self,
        to: &Member,
        lane: Lane,
        request: &Request,
        timeout: Duration,
    ) -> Result<CallReply, CallError> {
        // Boxed, because otherwise every future that may send a request would hold these 2 KB while it waits for something else.
        let reply = Box::pin(async {
            if lane == Lane::Control
                && request.call.is_heartbeat()
                && let Some(reply) = self.send_batched(to, request, timeout).await?
            {
                return Ok(reply);
            }
            self.post::<_, CallResult>(to, lane, PATH, request).await
        });
        self.env.timeout(timeout, reply).await.ok_or(CallError::Timeout(timeout))??.map_err(CallError::Refused)
    }

    /// Sends a heartbeat in a batch with those of other groups. Returns `None` if it must be sent separately.
    async fn send_batched(
        &self,
        to: &Member,
        heartbeat: &Request,
        timeout: Duration,
    ) -> Result<Option<CallResult>, CallError> {
        let replies = {
            let mut batches = self.batches.lock();
            let batch =
                batches.entry(Destination::new(to, Lane::Control)).or_insert_with(|| self.start_batch(to, timeout));
            if batch.heartbeats.contains_key(&heartbeat.group) {
                return Ok(None);
            }
            batch.heartbeats.insert(heartbeat.group.clone(), heartbeat.clone());
            batch.replies.clone()
        };
        Ok(replies.await?.get(&heartbeat.group).cloned())
    }

    /// Starts a batch, and sends it after [`HEARTBEAT_BATCH_DELAY`].
    fn start_batch(&self, to: &Member, timeout: Duration) -> Batch {
        let client = self.clone();
        let to = to.clone();
        let task = self.env.spawn(async move {
            client.env.clock.sleep(HEARTBEAT_BATCH_DELAY).await;
            let batch = client.batches.lock().remove(&Destination::new(&to, Lane::Control));
            let heartbeats: Vec<Request> = batch.into_iter().flat_map(|batch| batch.heartbeats.into_values()).collect();
            let post = client.post(&to, Lane::Control, HEARTBEATS_PATH, &heartbeats);
            client.env.timeout(timeout, post).await.ok_or(CallError::Timeout(timeout))?.map(Arc::new)
        });
        let replies = async move { task.await.unwrap_or_else(|error| Err(CallError::Broken(error.to_string()))) };
        Batch { heartbeats: BTreeMap::new(), replies: replies.boxed().shared() }
    }

    async fn post<Q, A>(&self, to: &Member, lane: Lane, path: &str, message: &Q) -> Result<A, CallError>
    where
        Q: Serialize,
        A: DeserializeOwned,
    {
        let body = Bytes::from(frame::encode(WIRE_VERSION, message));
        if body.len() > MAX_BODY_BYTES {
            return Err(CallError::Unreachable(format!("a request of {} bytes is too large to send", body.len())));
        }
        let mut sender = self.ready_connection(to, lane).await?;
        let broken = |error: hyper::Error| CallError::Broken(error.to_string());
        let request = hyper::Request::post(format!("{}{path}", to.url.trim_end_matches('/')))
            .body(Full::new(body))
            .map_err(|error| CallError::Unreachable(error.to_string()))?;
        let response = sender.send_request(request).await.map_err(broken)?;
        let status = response.status();
        let limited = Limited::new(response.into_body(), MAX_BODY_BYTES).collect().await;
        let reply = limited.map_err(|error| CallError::Broken(error.to_string()))?.to_bytes();
        if !status.is_success() {
            return Err(CallError::Broken(format!("HTTP {status}")));
        }
        frame::decode(WIRE_VERSION, &reply, MAX_BODY_BYTES)
            .map_err(|error| CallError::Broken(format!("the reply does not decode: {error}")))
    }

    /// Returns a connection that is ready for requests.
    async fn ready_connection(&self, to: &Member, lane: Lane) -> Result<Sender, CallError> {
        // Prefer a reversed connection, whatever the URL: a peer that has just become outbound-only must stay reachable until that change
        // is committed.
        if let Some(sender) = self.reversed_connections.sender(&to.key) {
            return Ok(sender);
        }
        if to.is_outbound_only() {
            return Err(CallError::Unreachable("it is outbound-only, and has no connection to this node".into()));
        }
        // The existing connection may turn out to be closed. The second attempt opens a new one.
        for _ in 0..2 {
            let connected = self.connection(to, lane).await;
            let mut sender = connected.map_err(|error| match &*error {
                ConnectionError::Io(cause) if cause.kind() == std::io::ErrorKind::ConnectionRefused => {
                    CallError::NotListening(error.to_string())
                }
                _ => CallError::Unreachable(error.to_string()),
            })?;
            if sender.ready().await.is_ok() {
                return Ok(sender);
            }
        }
        Err(CallError::Unreachable("the other host closes the connection at once".into()))
    }

    /// Returns the existing connection, or begins to open one.
    fn connection(&self, to: &Member, lane: Lane) -> Connection {
        let is_usable = |connection: &Connection| match connection.peek() {
            None => true,
            Some(Ok(sender)) => !sender.is_closed(),
            Some(Err(_)) => false,
        };
        let mut connections = self.connections.lock();
        let destination = Destination::new(to, lane);
        match connections.get_mut(&destination) {
            Some(pooled) if is_usable(&pooled.connection) => {
                pooled.is_used = true;
                pooled.connection.clone()
            }
            _ => {
                if connections.len() >= PRUNE_THRESHOLD {
                    connections.retain(|_, pooled| is_usable(&pooled.connection));
                }
                let connection = self.open(to.clone());
                if lane == Lane::Discovery {
                    self.close_soon(destination.clone());
                }
                connections.insert(destination, Pooled { connection: connection.clone(), is_used: true });
                connection
            }
        }
    }

    /// Closes the connections that no call has used since this was last called. Requests in flight keep theirs open. A peer that gets
    /// heartbeats keeps its [`Lane::Log`] too, so that the next entry does not cost a leader a handshake with every member.
    pub(super) fn close_unused(&self) {
        let mut connections = self.connections.lock();
        let with_heartbeats: BTreeSet<NodePublicKey> = connections
            .iter()
            .filter(|(to, pooled)| to.lane == Lane::Control && pooled.is_used)
            .map(|(to, _)| to.key)
            .collect_tree();
        connections.retain(|to, pooled| {
            std::mem::take(&mut pooled.is_used) || (to.lane == Lane::Log && with_heartbeats.contains(&to.key))
        });
    }

    /// Closes a connection after [`DISCOVERY_CONNECTION_TTL`]. Requests in flight keep it open.
    fn close_soon(&self, destination: Destination) {
        let connections = Arc::downgrade(&self.connections);
        let closing = self.env.clock.sleep(DISCOVERY_CONNECTION_TTL);
        self.env.spawn(async move {
            closing.await;
            if let Some(connections) = connections.upgrade() {
                connections.lock().remove(&destination);
            }
        });
    }

    fn open(&self, to: Member) -> Connection {
        let env = self.env.clone();
        let credentials = self.credentials.clone();
        let task = self.env.spawn(async move {
            let connected = env.timeout(CONNECT_TIMEOUT, connect(&env, credentials.as_deref(), &to)).await;
            connected.unwrap_or(Err(ConnectionError::ConnectTimeout))
        });
        async move { task.await.unwrap_or_else(|error| Err(ConnectionError::Task(error))).map_err(Arc::new) }
            .boxed()
            .shared()
    }
}

async fn connect(env: &Env, credentials: Option<&Credentials>, to: &Member) -> Result<Sender, ConnectionError> {
    let stream = dial(env, credentials, to, tls::DIRECT).await?;
    let (sender, connection) = handshake(stream).await?;
    env.spawn(async move {
        if let Err(error) = connection.await {
            tracing::debug!(%error, "a connection to a peer ended");
        }
    });
    Ok(sender)
}

/// Opens a stream to a member. `protocol` is an ALPN name.
pub(super) async fn dial(
    env: &Env,
    credentials: Option<&Credentials>,
    to: &Member,
    protocol: &[u8],
) -> Result<Box<dyn Stream>, ConnectionError> {
    let uri: http::Uri = to.url.parse()?;
    let authority = uri.authority().ok_or(ConnectionError::NoHost)?.as_str().to_owned();
    let stream: Box<dyn Stream> = match (credentials, uri.scheme_str()) {
        (Some(credentials), Some("https")) => {
            let connector = TlsConnector::from(credentials.client(to.key, protocol)?);
            let name = tls::server_name()?;
            let plain = env.net.connect(&authority).await?;
            Box::new(connector.connect(name, plain).await?)
        }
        (None, Some("http")) if is_loopback(uri.host()) => env.net.connect(&authority).await?,
        (Some(_), _) => return Err(ConnectionError::NotHttps(to.url.clone())),
        (None, _) => return Err(ConnectionError::PlainText(to.url.clone())),
    };
    Ok(stream)
}

/// Drives a connection until it ends.
type Driver = BoxFuture<'static, Result<(), ConnectionError>>;

/// Performs the HTTP/2 client handshake on a stream.
pub(super) async fn handshake(stream: Box<dyn Stream>) -> Result<(Sender, Driver), ConnectionError> {
    let (sender, connection) = http2::Builder::new(TokioExecutor::new())
        .timer(TokioTimer::new())
        .keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_TIMEOUT)
        .keep_alive_while_idle(true)
        .handshake(TokioIo::new(stream))
        .await?;
    Ok((sender, async move { connection.await.map_err(ConnectionError::Http) }.boxed()))
}

fn is_loopback(host: Option<&str>) -> bool {
    let Some(host) = host else { return false };
    let ip = host.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>();
    host == "localhost" || ip.is_ok_and(|ip| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use eigenshift_env::sim::World;
    use eigenshift_types::{B256, ClusterId, Epoch, NodeId, NodeKey};
    use hyper::server::conn::http2 as server;
    use hyper::service::service_fn;
    use tokio::io::AsyncReadExt;
    use tokio::net::TcpListener;

    use super::*;
    use crate::record::VoteRecord;
    use crate::transport::rpc::{AppendCall, AppendReply, Call};

    /// Starts a mock peer that accepts every append. Also returns a record of the requests that it receives.
    async fn start_peer() -> (Member, Arc<Mutex<Vec<(String, usize)>>>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap()).into();
        let received_requests = Arc::new(Mutex::new(Vec::new()));
        let request_log = Arc::clone(&received_requests);
        tokio::spawn(async move {
            let (stream, _) = listener.accept().await.unwrap();
            let service = service_fn(move |request: hyper::Request<hyper::body::Incoming>| {
                let request_log = Arc::clone(&request_log);
                async move {
                    let path = request.uri().path().to_owned();
                    let body = request.into_body().collect().await.unwrap().to_bytes();
                    let many: Vec<Request> = frame::decode(WIRE_VERSION, &body, MAX_BODY_BYTES).unwrap();
                    request_log.lock().push((path, many.len()));
                    let success = |request: Request| (request.group, Ok(CallReply::Append(AppendReply::Success)));
                    let replies: BTreeMap<_, CallResult> = many.into_iter().map(success).collect();
                    let body = Full::new(Bytes::from(frame::encode(WIRE_VERSION, &replies)));
                    Ok::<_, Infallible>(hyper::Response::new(body))
                }
            });
            server::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service).await
        });
        (Member { url, key: NodeKey::from_seed(&[2; 32]).public() }, received_requests)
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_connection_is_closed_while_idle_and_the_next_call_opens_another() {
        let world = World::steady(Duration::from_millis(1));
        let listener = Env::simulated(&world, 2).net.listen("127.0.0.1:7002".parse().unwrap()).await.unwrap();
        let to = Member { url: "http://127.0.0.1:7002".into(), key: NodeKey::from_seed(&[2; 32]).public() };
        let client = Client::new(Env::simulated(&world, 1), None);
        let timeout = PING_INTERVAL + PING_TIMEOUT + Duration::from_secs(1);
        for _ in 0..2 {
            client.ready_connection(&to, Lane::Application).await.unwrap();
            let (mut stalled, _) = tokio::time::timeout(timeout, listener.accept()).await.unwrap().unwrap();
            let closed = tokio::time::timeout(timeout, stalled.read_to_end(&mut Vec::new())).await.is_ok();
            assert!(closed, "the connection should close when the peer does not reply to pings");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn unused_connections_are_closed_except_the_log_lane_of_a_peer_that_gets_heartbeats() {
        let world = World::steady(Duration::from_millis(1));
        let _listener = Env::simulated(&world, 2).net.listen("127.0.0.1:7002".parse().unwrap()).await.unwrap();
        let to = Member { url: "http://127.0.0.1:7002".into(), key: NodeKey::from_seed(&[2; 32]).public() };
        let client = Client::new(Env::simulated(&world, 1), None);
        let lanes_after_sweep = || {
            client.close_unused();
            client.connections.lock().keys().map(|to| to.lane).collect::<Vec<_>>()
        };
        let lanes = [Lane::Control, Lane::Log, Lane::Application];
        for lane in lanes {
            client.ready_connection(&to, lane).await.unwrap();
        }
        assert_eq!(lanes_after_sweep(), lanes);
        client.ready_connection(&to, Lane::Control).await.unwrap();
        assert_eq!(lanes_after_sweep(), [Lane::Control, Lane::Log]);
        assert!(lanes_after_sweep().is_empty());
    }

    #[tokio::test]
    async fn heartbeats_of_several_groups_share_a_request() {
        let (to, received_requests) = start_peer().await;
        let client = Client::new(Env::real(), None);
        let vote = VoteRecord { term: 1, node: 1, committed: true };
        let heartbeat = |group: &str| Request {
            cluster: ClusterId(B256::ZERO),
            epoch: Epoch(0),
            group: group.parse().unwrap(),
            from: NodeId(1),
            to: NodeId(2),
            call: Call::Append(AppendCall { vote, prev: None, entries: Vec::new(), commit: None }),
        };
        let one = heartbeat("one");
        let two = heartbeat("two");
        let send = |request| client.call(&to, Lane::Control, request, CONNECT_TIMEOUT);
        let (first, second) = tokio::join!(send(&one), send(&two));
        assert_eq!(first.unwrap(), CallReply::Append(AppendReply::Success));
        assert_eq!(second.unwrap(), CallReply::Append(AppendReply::Success));
        assert_eq!(*received_requests.lock(), [(HEARTBEATS_PATH.to_owned(), 2)]);
    }
}
