//! Accept connections, within limits that nobody can turn against the others.
//!
//! A full listener that refuses newcomers can be closed by one host: it opens connections and holds them. So a full
//! listener closes a connection instead. The owner with the most places loses the one that has waited longest for its
//! peer. An owner is a stranger's address, or a member that has proved its key.
//!
//! Many strangers can have one address, for example that of a reverse proxy. They may use all places that nobody else
//! needs, so the address needs no exception.

use std::cmp::Reverse;
use std::collections::BTreeMap;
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

/// Longest time in which a peer takes nothing of what this node sends. Then the connection ends.
const UNREAD_LIMIT: Duration = Duration::from_secs(10);

/// Most bytes of answers that peers may leave unread, on all connections of a listener together.
const UNREAD_BYTES: usize = 64 << 20;

/// Pause after a failed accept, for example when the process has no file descriptor left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Where a stranger's connection comes from: an IPv4 address, or the first 64 bits of an IPv6 address. One host can use
/// all IPv6 addresses that begin with the same 64 bits.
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

/// The open connections of a listener. Each has a [`Place`].
pub struct Places<O> {
    clock: Arc<dyn Clock>,
    most: usize,
    table: Mutex<Table<O>>,
}

struct Table<O> {
    next: u64,
    taken: BTreeMap<u64, Taken<O>>,
}

struct Taken<O> {
    owner: O,
    /// Since when this node waits for the peer. None while the peer waits for this node: such a connection stays open.
    waits_since: Option<Duration>,
    /// Size of the last answer. The peer may not have read it yet.
    answer: usize,
    close: Arc<Notify>,
}

/// One connection among the [`Places`]. It counts until this value is dropped.
pub struct Place<O: Copy + Ord> {
    places: Arc<Places<O>>,
    number: u64,
    close: Arc<Notify>,
}

impl<O: Copy + Ord> Places<O> {
    /// At most `most` connections at a time.
    #[must_use]
    pub fn new(env: &Env, most: usize) -> Arc<Self> {
        let table = Mutex::new(Table { next: 0, taken: BTreeMap::new() });
        Arc::new(Self { clock: Arc::clone(&env.clock), most, table })
    }

    /// Takes a place for a new connection. If all are taken, another connection is told to close. Returns `None` if
    /// there is none to close, because this node has to answer all peers.
    #[must_use]
    pub fn take(self: &Arc<Self>, owner: O) -> Option<Place<O>> {
        let mut table = self.table.lock();
        if table.taken.len() >= self.most && !table.close_one(|_, _| 1) {
            return None;
        }
        let number = table.next;
        let close = Arc::<Notify>::default();
        table.next += 1;
        let waits_since = Some(self.clock.monotonic());
        table.taken.insert(number, Taken { owner, waits_since, answer: 0, close: Arc::clone(&close) });
        Some(Place { places: Arc::clone(self), number, close })
    }
}

impl<O: Copy + Ord> Table<O> {
    /// Closes a connection that waits for its peer: the one that has waited longest, of the owner whose connections
    /// cost the most. A connection that costs nothing stays open.
    fn close_one(&mut self, cost: impl Fn(u64, &Taken<O>) -> usize) -> bool {
        let mut costs: BTreeMap<O, usize> = BTreeMap::new();
        let mut waiting = Vec::new();
        for (number, taken) in &self.taken {
            let cost = cost(*number, taken);
            *costs.entry(taken.owner).or_default() += cost;
            if let Some(since) = taken.waits_since.filter(|_| cost > 0) {
                waiting.push((taken.owner, (since, *number)));
            }
        }
        let costliest = waiting.into_iter().max_by_key(|(owner, since)| (costs.get(owner), Reverse(*since)));
        let closed = costliest.and_then(|(_, (_, number))| self.taken.remove(&number));
        closed.inspect(|closed| closed.close.notify_one()).is_some()
    }
}

impl<O: Copy + Ord> Place<O> {
    /// Returns when another connection needs this place. The caller then closes this one.
    pub fn closed(&self) -> impl Future<Output = ()> + Send + use<O> {
        let close = Arc::clone(&self.close);
        async move { close.notified().await }
    }

    /// The peer has sent a whole request. The connection stays open until [`Place::answered`].
    pub fn requested(&self) {
        if let Some(taken) = self.places.table.lock().taken.get_mut(&self.number) {
            taken.waits_since = None;
        }
    }

    /// The peer gets an answer of so many bytes now. If too many bytes are unread, other connections are closed.
    pub fn answered(&self, bytes: usize) {
        let mut table = self.places.table.lock();
        if let Some(taken) = table.taken.get_mut(&self.number) {
            taken.waits_since = Some(self.places.clock.monotonic());
            taken.answer = bytes;
        }
        while table.taken.values().map(|taken| taken.answer).sum::<usize>() > UNREAD_BYTES {
            if !table.close_one(|number, taken| if number == self.number { 0 } else { taken.answer }) {
                return;
            }
        }
    }
}

impl<O: Copy + Ord> Drop for Place<O> {
    fn drop(&mut self) {
        self.places.table.lock().taken.remove(&self.number);
    }
}

/// Accepts connections until `stop` returns, at most `most` at a time. Runs `serve` for each in a task of its own. At
/// the end it closes the listener and all connections.
pub async fn accept<F: Future<Output = ()> + Send + 'static>(
    env: &Env,
    listener: Box<dyn Listener>,
    most: usize,
    stop: impl Future<Output = ()>,
    serve: impl Fn(Box<dyn Stream>, SocketAddr, Place<Origin>) -> F,
) {
    let places = Places::new(env, most);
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
                env.clock.sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let Some(place) = places.take(peer.into()) else { continue };
        let closed = place.closed();
        let stream = TimedWrites { stream, clock: Arc::clone(&env.clock), stalled: None };
        let served = serve(Box::new(stream), peer, place);
        let connection = async move {
            tokio::select! {
                () = closed => {}
                () = served => {}
            }
        };
        connections.spawn(connection.in_current_span());
    }
}

/// A stream whose writes fail when the peer takes nothing for [`UNREAD_LIMIT`].
struct TimedWrites {
    stream: Box<dyn Stream>,
    clock: Arc<dyn Clock>,
    /// Runs while a write waits for the peer.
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
        let stalled = self.stalled.get_or_insert_with(|| self.clock.sleep(UNREAD_LIMIT));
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

    fn is_closed(place: &Place<char>) -> bool {
        place.closed().now_or_never().is_some()
    }

    fn take(places: &Arc<Places<char>>, owners: &str) -> Vec<Place<char>> {
        owners.chars().map(|owner| places.take(owner).unwrap()).collect()
    }

    #[test]
    fn a_full_listener_closes_the_longest_waiting_connection_of_the_owner_with_the_most() {
        let places = Places::new(&Env::real(), 5);
        let held = take(&places, "abbab");
        let _newcomer = places.take('c').unwrap();
        let closed: Vec<bool> = held.iter().map(is_closed).collect();
        assert_eq!(closed, [false, true, false, false, false]);
    }

    #[test]
    fn a_connection_whose_peer_waits_for_an_answer_stays_open() {
        let places = Places::new(&Env::real(), 2);
        let held = take(&places, "aa");
        held[0].requested();
        let newcomer = places.take('b').unwrap();
        assert!(!is_closed(&held[0]) && is_closed(&held[1]));
        newcomer.requested();
        assert!(places.take('c').is_none(), "both wait for an answer");
        held[0].answered(10);
        assert!(places.take('c').is_some() && is_closed(&held[0]));
    }

    #[test]
    fn unread_answers_have_a_limit_and_the_owner_with_the_most_bytes_loses_its_own() {
        let places = Places::new(&Env::real(), 9);
        let held = take(&places, "abbc");
        for (place, bytes) in held.iter().zip([UNREAD_BYTES / 4, UNREAD_BYTES / 2, UNREAD_BYTES / 4, 1]) {
            place.answered(bytes);
        }
        let closed: Vec<bool> = held.iter().map(is_closed).collect();
        assert_eq!(closed, [false, true, false, false]);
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
