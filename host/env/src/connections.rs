//! Accept connections, with limits that keep one client from locking out the others.
//!
//! If a full listener refused new connections, one client could block it by holding connections open. So a full listener evicts a
//! connection instead. Each connection has an *owner*: the address of an unauthenticated client, or the key of an authenticated member. The
//! owner with the most idle connections loses its longest-idle connection.
//!
//! Many clients can share one address, for example behind a reverse proxy. An address may use all capacity that is otherwise unused, so a
//! shared address needs no special treatment.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::io::{self, IoSlice};
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tracing::Instrument;

use crate::{Clock, Env, Listener, Stream};

/// A connection is closed if its peer reads nothing for this long while a write is pending.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum total size of replies that peers may leave unread, across all connections of a listener.
const MAX_UNREAD_BYTES: usize = 64 << 20;

/// Delay after a failed accept, for example when the process is out of file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// The source of an unauthenticated connection: an IPv4 address or an IPv6 /64 prefix. One host can use every address in a /64.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Origin(IpAddr);

impl From<SocketAddr> for Origin {
    fn from(address: SocketAddr) -> Self {
        Self(match address.ip().to_canonical() {
            IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() & (u128::MAX << 64)).into(),
            ip => ip,
        })
    }
}

/// The open connections of a listener. Each has a [`ConnectionPermit`].
pub struct ConnectionLimiter<O> {
    clock: Arc<dyn Clock>,
    max: usize,
    table: Mutex<Table<O>>,
}

/// Invariant: `idle` and `reply_bytes` summarize `taken`. An overloaded listener has thousands of connections, and would
/// fall further behind if it scanned them for each request.
struct Table<O> {
    next: u64,
    taken: BTreeMap<u64, Entry<O>>,
    /// Each owner's idle connections, by `idle_since` and number. No set is empty.
    idle: BTreeMap<O, BTreeSet<(Duration, u64)>>,
    reply_bytes: usize,
}

struct Entry<O> {
    owner: O,
    /// The monotonic time at which the connection became idle. `None` while a request is being served: such a connection is never evicted.
    idle_since: Option<Duration>,
    /// Size of the last reply. The peer may not have read it yet.
    reply_bytes: usize,
    close: Arc<Notify>,
}

/// The permit of one connection in [`ConnectionLimiter`]. Dropping it frees the capacity.
pub struct ConnectionPermit<O: Copy + Ord> {
    permits: Arc<ConnectionLimiter<O>>,
    number: u64,
    close: Arc<Notify>,
}

impl<O: Copy + Ord> ConnectionLimiter<O> {
    /// Allows at most `max` concurrent connections.
    #[must_use]
    pub fn new(env: &Env, max: usize) -> Arc<Self> {
        let table = Mutex::new(Table { next: 0, taken: BTreeMap::new(), idle: BTreeMap::new(), reply_bytes: 0 });
        Arc::new(Self { clock: Arc::clone(&env.clock), max, table })
    }

    /// Admits a new connection, evicting another one if the listener is full. Returns `None` if the listener is full and every connection
    /// is waiting for a reply, so that none can be evicted.
    #[must_use]
    pub fn take(self: &Arc<Self>, owner: O) -> Option<ConnectionPermit<O>> {
        self.take_within(self.max, owner)
    }

    fn take_within(self: &Arc<Self>, max: usize, owner: O) -> Option<ConnectionPermit<O>> {
        let mut table = self.table.lock();
        if table.taken.len() >= max && !table.evict_idlest() {
            return None;
        }
        let number = table.next;
        let close = Arc::<Notify>::default();
        table.next += 1;
        let idle_since = Some(self.clock.monotonic());
        table.insert(number, Entry { owner, idle_since, reply_bytes: 0, close: Arc::clone(&close) });
        Some(ConnectionPermit { permits: Arc::clone(self), number, close })
    }
}

impl<O: Copy + Ord> Table<O> {
    fn insert(&mut self, number: u64, entry: Entry<O>) {
        if let Some(since) = entry.idle_since {
            self.idle.entry(entry.owner).or_default().insert((since, number));
        }
        self.reply_bytes += entry.reply_bytes;
        self.taken.insert(number, entry);
    }

    fn remove(&mut self, number: u64) -> Option<Entry<O>> {
        let entry = self.taken.remove(&number)?;
        if let Some((since, idle)) = entry.idle_since.zip(self.idle.get_mut(&entry.owner)) {
            idle.remove(&(since, number));
            if idle.is_empty() {
                self.idle.remove(&entry.owner);
            }
        }
        self.reply_bytes -= entry.reply_bytes;
        Some(entry)
    }

    fn evict(&mut self, number: u64) -> bool {
        self.remove(number).inspect(|evicted| evicted.close.notify_one()).is_some()
    }

    /// Evicts the longest-idle connection of the owner with the most idle connections. Busy ones do not count, or an owner
    /// with many open streams would lose each new connection first.
    fn evict_idlest(&mut self) -> bool {
        let largest = self.idle.values().filter_map(|idle| Some((idle.len(), Reverse(*idle.first()?)))).max();
        largest.is_some_and(|(_, Reverse((_, number)))| self.evict(number))
    }

    /// Like [`Self::evict_idlest`], but weighs connections by their last replies. Spares those without one, and `except`.
    fn evict_unread(&mut self, except: u64) -> bool {
        let bytes = |(_, number): &(Duration, u64)| {
            self.taken.get(number).filter(|_| *number != except).map_or(0, |entry| entry.reply_bytes)
        };
        let weigh = |idle: &BTreeSet<(Duration, u64)>| {
            let oldest = idle.iter().find(|connection| bytes(connection) > 0)?;
            Some((idle.iter().map(bytes).sum::<usize>(), Reverse(*oldest)))
        };
        let largest = self.idle.values().filter_map(weigh).max();
        largest.is_some_and(|(_, Reverse((_, number)))| self.evict(number))
    }
}

impl<O: Copy + Ord> ConnectionPermit<O> {
    /// Resolves when this connection is evicted. The caller must then close it.
    pub fn closed(&self) -> impl Future<Output = ()> + Send + use<O> {
        let close = Arc::clone(&self.close);
        async move { close.notified().await }
    }

    /// Records that a complete request has arrived. The connection cannot be evicted until [`ConnectionPermit::answered`].
    pub fn requested(&self) {
        let mut table = self.permits.table.lock();
        if let Some(entry) = table.remove(self.number) {
            table.insert(self.number, Entry { idle_since: None, ..entry });
        }
    }

    /// Records that a reply of this size is being sent. Evicts other connections if too many bytes may be unread.
    pub fn answered(&self, bytes: usize) {
        let mut table = self.permits.table.lock();
        if let Some(entry) = table.remove(self.number) {
            let idle_since = Some(self.permits.clock.monotonic());
            // The cap keeps the total from overflowing.
            table.insert(self.number, Entry { idle_since, reply_bytes: bytes.min(MAX_UNREAD_BYTES), ..entry });
        }
        while table.reply_bytes > MAX_UNREAD_BYTES && table.evict_unread(self.number) {}
    }
}

impl<O: Copy + Ord> Drop for ConnectionPermit<O> {
    fn drop(&mut self) {
        self.permits.table.lock().remove(self.number);
    }
}

/// Accepts at most `max` concurrent connections until `stop` resolves, and runs `serve` for each in its own task. Then
/// closes the listener and all connections.
pub async fn accept<F: Future<Output = ()> + Send + 'static>(
    env: &Env,
    listener: Box<dyn Listener>,
    max: usize,
    stop: impl Future<Output = ()>,
    serve: impl Fn(Box<dyn Stream>, SocketAddr, ConnectionPermit<Origin>) -> F,
) {
    accept_within(env, listener, || max, stop, serve).await;
}

/// Like [`accept`], with a limit that is evaluated for each new connection.
pub async fn accept_within<F: Future<Output = ()> + Send + 'static>(
    env: &Env,
    listener: Box<dyn Listener>,
    max: impl Fn() -> usize,
    stop: impl Future<Output = ()>,
    serve: impl Fn(Box<dyn Stream>, SocketAddr, ConnectionPermit<Origin>) -> F,
) {
    let permits = ConnectionLimiter::new(env, max());
    let mut connections = JoinSet::new();
    let mut stop = pin!(stop);
    loop {
        let accepted = tokio::select! {
            biased;
            () = &mut stop => return,
            accepted = listener.accept() => accepted,
        };
        while connections.try_join_next().is_some() {}
        let (stream, peer) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!("cannot accept a connection: {error}");
                env.clock.sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            }
        };
        let Some(permit) = permits.take_within(max(), peer.into()) else { continue };
        let closed = permit.closed();
        let stream = TimedWrites { stream, clock: Arc::clone(&env.clock), stalled: None };
        let served = serve(Box::new(stream), peer, permit);
        let connection = async move {
            tokio::select! {
                () = closed => {}
                () = served => {}
            }
        };
        connections.spawn(connection.in_current_span());
    }
}

/// A stream whose writes fail when the peer reads nothing for [`WRITE_TIMEOUT`].
struct TimedWrites {
    stream: Box<dyn Stream>,
    clock: Arc<dyn Clock>,
    /// The timer that runs while a write waits for the peer.
    stalled: Option<BoxFuture<'static, ()>>,
}

impl TimedWrites {
    fn timed<T>(
        &mut self,
        cx: &mut Context<'_>,
        write: impl FnOnce(Pin<&mut Box<dyn Stream>>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        let written = write(Pin::new(&mut self.stream), cx);
        if written.is_ready() {
            self.stalled = None;
            return written;
        }
        let stalled = self.stalled.get_or_insert_with(|| self.clock.sleep(WRITE_TIMEOUT));
        stalled.poll_unpin(cx).map(|()| Err(io::ErrorKind::TimedOut.into()))
    }
}

impl AsyncRead for TimedWrites {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for TimedWrites {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.timed(cx, |stream, cx| stream.poll_write(cx, bytes))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.timed(cx, |stream, cx| stream.poll_write_vectored(cx, parts))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.timed(cx, |stream, cx| stream.poll_flush(cx))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.timed(cx, |stream, cx| stream.poll_shutdown(cx))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_closed(permit: &ConnectionPermit<char>) -> bool {
        permit.closed().now_or_never().is_some()
    }

    fn take(permits: &Arc<ConnectionLimiter<char>>, owners: &str) -> Vec<ConnectionPermit<char>> {
        owners.chars().map(|owner| permits.take(owner).unwrap()).collect()
    }

    #[test]
    fn a_full_listener_evicts_the_idlest_connection_of_the_largest_owner() {
        let permits = ConnectionLimiter::new(&Env::real(), 5);
        let held = take(&permits, "abbab");
        let _newcomer = permits.take('c').unwrap();
        let closed: Vec<bool> = held.iter().map(is_closed).collect();
        assert_eq!(closed, [false, true, false, false, false]);
    }

    #[test]
    fn a_connection_whose_peer_waits_for_a_reply_stays_open() {
        let permits = ConnectionLimiter::new(&Env::real(), 2);
        let held = take(&permits, "aa");
        held[0].requested();
        let newcomer = permits.take('b').unwrap();
        assert!(!is_closed(&held[0]) && is_closed(&held[1]));
        newcomer.requested();
        assert!(permits.take('c').is_none(), "both wait for a reply");
        held[0].answered(10);
        assert!(permits.take('c').is_some() && is_closed(&held[0]));
    }

    #[test]
    fn connections_that_are_being_served_do_not_count_against_their_owner() {
        let permits = ConnectionLimiter::new(&Env::real(), 5);
        let held = take(&permits, "aaabb");
        held[0].requested();
        held[1].requested();
        let _newcomer = permits.take('c').unwrap();
        let closed: Vec<bool> = held.iter().map(is_closed).collect();
        assert_eq!(closed, [false, false, false, true, false]);
    }

    #[test]
    fn too_many_unread_reply_bytes_evict_the_largest_owner() {
        let permits = ConnectionLimiter::new(&Env::real(), 9);
        let held = take(&permits, "abbc");
        for (permit, bytes) in held.iter().zip([MAX_UNREAD_BYTES / 4, MAX_UNREAD_BYTES / 2, MAX_UNREAD_BYTES / 4, 1]) {
            permit.answered(bytes);
        }
        let closed: Vec<bool> = held.iter().map(is_closed).collect();
        assert_eq!(closed, [false, true, false, false]);
    }

    #[test]
    fn closed_connections_leave_nothing_behind() {
        let permits = ConnectionLimiter::new(&Env::real(), 4);
        let held = take(&permits, "aabbcc");
        for (permit, bytes) in held.iter().zip([1, 2, 3, usize::MAX, 0, 5]) {
            permit.answered(bytes);
            permit.requested();
            permit.answered(bytes);
        }
        held[5].requested();
        drop(held);
        let table = permits.table.lock();
        assert_eq!((table.taken.len(), table.idle.len(), table.reply_bytes), (0, 0, 0));
    }

    #[test]
    fn one_host_cannot_have_many_origins() {
        let origin = |address: &str| Origin::from(address.parse::<SocketAddr>().unwrap());
        assert_eq!(origin("[2001:db8:1:2::1]:1"), origin("[2001:db8:1:2:ffff::9]:2"));
        assert_ne!(origin("[2001:db8:1:2::1]:1"), origin("[2001:db8:1:3::1]:1"));
        assert_eq!(origin("[::ffff:192.0.2.1]:1"), origin("192.0.2.1:2"));
        assert_ne!(origin("192.0.2.1:1"), origin("192.0.2.2:1"));
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_ends_when_its_peer_stops_reading() {
        let (ours, _theirs) = tokio::io::duplex(16);
        let mut stream = TimedWrites { stream: Box::new(ours), clock: Env::real().clock, stalled: None };
        let sent = tokio::io::AsyncWriteExt::write_all(&mut stream, &[0; 64]).await;
        assert_eq!(sent.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }
}
