//! Reversed connections, over which members call a host that has no listener.
//!
//! That host dials, with the usual mutual TLS and the ALPN name [`tls::REVERSED`]. After the handshake the roles swap: the dialling
//! side is the HTTP/2 server. One reversed connection carries all traffic of all groups.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use eigenshift_env::{Env, Stream};
use eigenshift_types::NodePublicKey;
use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::sync::{oneshot, watch};
use tokio::task::{AbortHandle, JoinSet};
use tracing::Instrument;

use super::client::{self, CONNECT_TIMEOUT, Sender};
use super::error::ConnectionError;
use super::server::{self, Server};
use super::tls::Credentials;
use super::{Routes, tls};
use crate::raft::Member;

/// How often a host without a listener tries to reopen missing connections.
const DIAL_INTERVAL: Duration = Duration::from_millis(500);

struct AcceptedConnection {
    sender: Sender,
    /// Dropping this closes the connection.
    _keep_open: oneshot::Sender<()>,
}

/// The reversed connections that outbound-only peers have opened to this host.
///
/// Invariant: there is at most one for each key. The newest wins, because a peer dials again only after it has lost its previous
/// connection.
#[derive(Default)]
pub(super) struct ReversedConnections(Mutex<BTreeMap<NodePublicKey, AcceptedConnection>>);

impl ReversedConnections {
    pub(super) fn sender(&self, key: &NodePublicKey) -> Option<Sender> {
        self.0.lock().get(key).map(|accepted| accepted.sender.clone()).filter(|sender| !sender.is_closed())
    }

    /// Uses a connection for calls to the owner of `key`, until it ends or a newer one replaces it.
    pub(super) async fn keep(&self, key: NodePublicKey, stream: Box<dyn Stream>) -> Result<(), ConnectionError> {
        let (sender, connection) = client::handshake(stream).await?;
        let (keep_open, replaced) = oneshot::channel();
        self.insert(key, AcceptedConnection { sender, _keep_open: keep_open });
        tokio::select! {
            biased;
            _ = replaced => Err(ConnectionError::Replaced),
            ended = connection => ended,
        }
    }

    fn insert(&self, key: NodePublicKey, accepted: AcceptedConnection) {
        let mut all = self.0.lock();
        all.retain(|_, known| !known.sender.is_closed());
        all.insert(key, accepted);
    }
}

/// Keeps a reversed connection open to each peer that may need to call this host.
pub(super) struct Dialer {
    pub(super) env: Env,
    pub(super) routes: Arc<Routes>,
    pub(super) server: Arc<Server>,
    pub(super) credentials: Arc<Credentials>,
}

impl Dialer {
    /// Runs until the transport stops. Then it closes every connection.
    pub(super) async fn run(self: Arc<Self>, mut stop: watch::Receiver<bool>) {
        tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => {}
            () = self.keep_connected() => {}
        }
    }

    async fn keep_connected(self: &Arc<Self>) {
        let mut tasks = JoinSet::new();
        let mut open: BTreeMap<NodePublicKey, AbortHandle> = BTreeMap::new();
        loop {
            while tasks.try_join_next().is_some() {}
            let wanted = self.routes.callers();
            open.retain(|key, task| {
                let is_wanted = wanted.contains_key(key);
                if !is_wanted {
                    task.abort();
                }
                is_wanted && !task.is_finished()
            });
            for (key, urls) in wanted {
                open.entry(key).or_insert_with(|| tasks.spawn(Arc::clone(self).serve(key, urls).in_current_span()));
            }
            self.env.clock.sleep(DIAL_INTERVAL).await;
        }
    }

    /// Different groups may have different URLs for the same peer. The peer keeps only one connection from this host, so the URLs are tried
    /// sequentially.
    async fn serve(self: Arc<Self>, key: NodePublicKey, urls: BTreeSet<Arc<str>>) {
        for url in urls {
            let member = Member { url, key };
            if let Err(why) = self.serve_at(&member).await {
                tracing::debug!(url = %member.url, %why, "a reversed connection ended");
            }
        }
    }

    async fn serve_at(&self, member: &Member) -> Result<(), ConnectionError> {
        let opened = self.env.timeout(CONNECT_TIMEOUT, self.open(member)).await;
        let stream = opened.ok_or(ConnectionError::ConnectTimeout)??;
        self.server.serve_http(stream, Some(member.key), server::REVERSED).await
    }

    async fn open(&self, member: &Member) -> Result<Box<dyn Stream>, ConnectionError> {
        let stream = client::dial(&self.env, Some(self.credentials.as_ref()), member, tls::REVERSED).await?;
        // Wait for the peer's HTTP/2 preface here, where a timeout applies. The HTTP/2 server starts its pings only after the preface, and
        // would wait for it indefinitely.
        let mut stream = BufReader::new(stream);
        stream.fill_buf().await?;
        Ok(Box::new(stream))
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_types::NodeKey;
    use tokio::io::{AsyncReadExt, DuplexStream};

    use super::*;

    /// Returns the dialling side, once the connection is in use.
    async fn connect(reversed: &Arc<ReversedConnections>, key: NodePublicKey) -> DuplexStream {
        let (near, mut far) = tokio::io::duplex(4096);
        let reversed = Arc::clone(reversed);
        tokio::spawn(async move { reversed.keep(key, Box::new(near)).await });
        far.read_u8().await.unwrap();
        far
    }

    /// Waits less than the ping timeout, which would also close the connection.
    async fn is_closed(far: &mut DuplexStream) -> bool {
        tokio::time::timeout(Duration::from_millis(1), far.read_to_end(&mut Vec::new())).await.is_ok()
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_newest_connection_per_key_stays_open() {
        let reversed = Arc::new(ReversedConnections::default());
        let [flooding, honest] = [1, 2].map(|seed| NodeKey::from_seed(&[seed; 32]).public());
        let mut of_honest = connect(&reversed, honest).await;
        let mut older = Vec::new();
        for _ in 0..999 {
            older.push(connect(&reversed, flooding).await);
        }
        let mut newest = connect(&reversed, flooding).await;
        for (number, far) in older.iter_mut().enumerate() {
            assert!(is_closed(far).await, "connection {number}");
        }
        assert!(!is_closed(&mut newest).await && !is_closed(&mut of_honest).await);
        assert!(reversed.sender(&flooding).is_some() && reversed.sender(&honest).is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_connection_is_closed_after_a_ping_timeout() {
        let reversed = Arc::new(ReversedConnections::default());
        let key = NodeKey::from_seed(&[1; 32]).public();
        let mut far = connect(&reversed, key).await;
        tokio::time::sleep(Duration::from_secs(6)).await;
        assert!(reversed.sender(&key).is_none() && is_closed(&mut far).await);
    }
}
