//! Connections between simulated machines. They can be delayed, partitioned in one direction, or reset.
//!
//! As with TCP, bytes arrive once and in order, or the connection breaks. A lost packet therefore shows up as a delay.
//! A message is duplicated or reordered when a connection breaks after it arrived, and the sender retries on a new one.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::future::Future;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::{Buf, Bytes};
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc;
use tokio::time::{Instant, Sleep, sleep};

use super::{World, digest};
use crate::{Listener, Net, Stream};

/// A writer waits once this many bytes are in flight.
const WINDOW_BYTES: usize = 256 << 10;
/// Maximum number of connections that wait to be accepted, per listener.
const BACKLOG: usize = 128;
/// The first port that a listener on port 0 gets.
const FIRST_PORT: u16 = 49_152;
/// Retransmission timeout. A connection over a cut link also checks at this interval whether the link is restored.
const RETRANSMIT_DELAY: Duration = Duration::from_millis(200);

/// One incarnation of a machine, from one crash to the next.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Life {
    pub machine: u64,
    pub life: u64,
}

/// What a machine has sent and received. A message is one write to a connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    pub messages: u64,
    pub bytes: u64,
}

/// A long connection between two machines. Both directions have the same properties.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Link {
    /// One way.
    pub latency: Duration,
    /// Each message takes up to this much longer.
    pub jitter: Duration,
    /// Each loss delays a message, and those behind it, by a round trip and the retransmission timeout. It must be below 1,000.
    pub loss_per_1000: u64,
}

type Incoming = (Box<dyn Stream>, SocketAddr);

#[derive(Clone)]
struct Listening {
    owner: Life,
    incoming: mpsc::Sender<Incoming>,
}

#[derive(Default)]
pub(super) struct State {
    listeners: BTreeMap<SocketAddr, Listening>,
    /// Partitioned links, which deliver nothing, as (sender, receiver).
    cut: BTreeSet<(u64, u64)>,
    /// Keyed by (sender, receiver). The other machines have the world's usual delay.
    links: BTreeMap<(u64, u64), Link>,
    /// Machines that refuse all new connections.
    firewalled: BTreeSet<u64>,
    /// Packets lost per 1,000.
    loss: u64,
    /// Number of messages to or from lossy machines so far.
    messages: u64,
    ended: BTreeSet<Life>,
    pipes: Vec<Weak<Mutex<Pipe>>>,
    /// Keyed by machine.
    traffic: BTreeMap<u64, Traffic>,
}

/// One direction of a connection.
struct Pipe {
    from: Life,
    to: Life,
    /// Bytes in flight, with their arrival time.
    packets: VecDeque<(Instant, Bytes)>,
    bytes: usize,
    /// The writer has finished.
    ended: bool,
    /// The connection is broken, or the reader is gone.
    broken: bool,
    /// The writer's machine has lost power, so the reader gets neither data nor an end.
    silent: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

impl Pipe {
    fn wake(&mut self) {
        for waker in [self.reader.take(), self.writer.take()].into_iter().flatten() {
            waker.wake();
        }
    }

    fn reset(&mut self) {
        self.broken = true;
        self.wake();
    }
}

impl World {
    /// Cuts or restores the link from one machine to another. The other direction is unaffected.
    pub fn cut(&self, from: u64, to: u64, cut: bool) {
        self.note(("link", from, to, cut));
        let mut state = self.0.net.lock();
        if cut {
            state.cut.insert((from, to))
        } else {
            state.cut.remove(&(from, to))
        };
    }

    /// Returns the traffic of each machine since the last call.
    #[must_use]
    pub fn take_traffic(&self) -> BTreeMap<u64, Traffic> {
        std::mem::take(&mut self.0.net.lock().traffic)
    }

    fn count_message(&self, from: Life, to: Life, bytes: usize) {
        let mut state = self.0.net.lock();
        for machine in [from.machine, to.machine] {
            let traffic = state.traffic.entry(machine).or_default();
            traffic.messages += 1;
            traffic.bytes += bytes as u64;
        }
    }

    /// Sets the packet loss on all links, per 1,000 packets.
    pub fn set_loss(&self, loss: u64) {
        self.0.net.lock().loss = loss;
    }

    /// Replaces the usual delay between two machines. Only a [rough](World::rough) world has jitter and loss.
    pub fn set_link(&self, one: u64, other: u64, link: Link) {
        self.0.net.lock().links.extend([((one, other), link), ((other, one), link)]);
    }

    /// Resets all connections between two machines. Only part of the data already sent may have arrived.
    pub fn break_connections(&self, one: u64, other: u64) {
        self.note(("connections break", one, other));
        self.break_pipes(|pipe| {
            let ends = (pipe.from.machine, pipe.to.machine);
            ends == (one, other) || ends == (other, one)
        });
    }

    /// The kernel resets the connections of a killed process. After a power failure, a peer learns nothing until it writes.
    pub(super) fn end_life(&self, life: Life, has_power: bool) {
        let mut state = self.0.net.lock();
        state.ended.insert(life);
        state.listeners.retain(|_, listening| listening.owner != life);
        let pipes: Vec<Arc<Mutex<Pipe>>> = state.pipes.iter().filter_map(Weak::upgrade).collect();
        drop(state);
        for pipe in pipes {
            let mut pipe = pipe.lock();
            pipe.silent |= !has_power && pipe.from == life;
        }
        self.break_pipes(|pipe| pipe.to == life || (has_power && pipe.from == life));
    }

    fn break_pipes(&self, wanted: impl Fn(&Pipe) -> bool) {
        // A waker may call back into this network, so no lock is held meanwhile.
        let pipes: Vec<Arc<Mutex<Pipe>>> = self.0.net.lock().pipes.iter().filter_map(Weak::upgrade).collect();
        for pipe in pipes {
            let mut pipe = pipe.lock();
            if wanted(&pipe) {
                pipe.reset();
            }
        }
    }

    /// Returns the listener at `target`, if a caller on machine `from` can connect to it.
    fn listener(&self, from: Life, target: SocketAddr) -> io::Result<Listening> {
        let state = self.0.net.lock();
        if state.ended.contains(&from) {
            return Err(io::ErrorKind::NetworkDown.into());
        }
        let listening = state.listeners.get(&target).filter(|found| !state.firewalled.contains(&found.owner.machine));
        listening.cloned().ok_or_else(|| io::ErrorKind::ConnectionRefused.into())
    }

    /// Makes a machine refuse new connections, or accept them again. Its outgoing and existing connections still work.
    pub fn firewall(&self, machine: u64, is_closed: bool) {
        let firewalled = &mut self.0.net.lock().firewalled;
        if is_closed {
            firewalled.insert(machine);
        } else {
            firewalled.remove(&machine);
        }
    }

    fn is_cut(&self, from: Life, to: Life) -> bool {
        self.0.net.lock().cut.contains(&(from.machine, to.machine))
    }

    /// How long a message takes from one machine to another.
    fn delay(&self, from: Life, to: Life) -> Duration {
        let mut delay = self.link_delay(from, to).unwrap_or_else(|| self.usual_delay());
        for slow in [from, to].map(|life| self.slowness(life.machine)) {
            delay += slow.link;
            if slow.loses_one_in > 0 {
                let mut state = self.0.net.lock();
                state.messages += 1;
                if state.messages.is_multiple_of(slow.loses_one_in) {
                    delay += RETRANSMIT_DELAY;
                }
            }
        }
        delay
    }

    /// Returns `None`, and draws nothing, if the machines have no [`Link`].
    fn link_delay(&self, from: Life, to: Life) -> Option<Duration> {
        let link = *self.0.net.lock().links.get(&(from.machine, to.machine))?;
        let Some(dice) = &self.0.delays else { return Some(link.latency) };
        let mut delay = dice.between(link.latency, link.latency + link.jitter);
        while dice.below(1000) < link.loss_per_1000 {
            delay += link.latency * 2 + RETRANSMIT_DELAY;
        }
        Some(delay)
    }

    /// The round trip that opens a connection.
    fn handshake_delay(&self, from: Life, target: SocketAddr) -> Duration {
        let owner = self.listener(from, target).ok().map(|listening| listening.owner);
        let one_way = || owner.and_then(|to| self.link_delay(from, to)).unwrap_or_else(|| self.usual_delay());
        one_way() + one_way()
    }

    fn usual_delay(&self) -> Duration {
        let Some(dice) = &self.0.delays else { return self.0.one_way };
        let max = if dice.once_in(100) { 80_000 } else { 3_000 };
        let mut delay = Duration::from_micros(200 + dice.below(max));
        let loss = self.0.net.lock().loss;
        while dice.below(1000) < loss {
            delay += RETRANSMIT_DELAY;
        }
        delay
    }

    fn pipe(&self, from: Life, to: Life) -> Arc<Mutex<Pipe>> {
        let pipe = Arc::new(Mutex::new(Pipe {
            from,
            to,
            packets: VecDeque::new(),
            bytes: 0,
            ended: false,
            broken: false,
            silent: false,
            reader: None,
            writer: None,
        }));
        let mut state = self.0.net.lock();
        // Pruning at each connection would take quadratic time in a large cluster.
        if state.pipes.len() == state.pipes.capacity() {
            state.pipes.retain(|pipe| pipe.strong_count() > 0);
            let open = state.pipes.len();
            state.pipes.reserve(open);
        }
        state.pipes.push(Arc::downgrade(&pipe));
        pipe
    }
}

/// One end of a connection.
struct End {
    world: World,
    input: Arc<Mutex<Pipe>>,
    output: Arc<Mutex<Pipe>>,
    sleep: Pin<Box<Sleep>>,
}

impl End {
    fn new(world: &World, input: &Arc<Mutex<Pipe>>, output: &Arc<Mutex<Pipe>>) -> Self {
        let sleep = Box::pin(sleep(Duration::ZERO));
        Self { world: world.clone(), input: Arc::clone(input), output: Arc::clone(output), sleep }
    }
}

impl AsyncRead for End {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        loop {
            let mut pipe = this.input.lock();
            if pipe.broken {
                return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
            }
            pipe.reader = Some(cx.waker().clone());
            if pipe.silent {
                return Poll::Pending;
            }
            let now = Instant::now();
            let Some((due, _)) = pipe.packets.front() else {
                return if pipe.ended { Poll::Ready(Ok(())) } else { Poll::Pending };
            };
            let next_poll = if *due > now {
                *due
            } else if this.world.is_cut(pipe.from, pipe.to) || this.world.is_paused(pipe.to.machine) {
                now + RETRANSMIT_DELAY
            } else {
                let mut taken = 0;
                if let Some((_, bytes)) = pipe.packets.front_mut() {
                    taken = bytes.len().min(buffer.remaining());
                    buffer.put_slice(&bytes.split_to(taken));
                    if !bytes.has_remaining() {
                        pipe.packets.pop_front();
                    }
                }
                pipe.bytes -= taken;
                if let Some(writer) = pipe.writer.take() {
                    writer.wake();
                }
                return Poll::Ready(Ok(()));
            };
            drop(pipe);
            this.sleep.as_mut().reset(next_poll);
            if this.sleep.as_mut().poll(cx).is_pending() {
                return Poll::Pending;
            }
        }
    }
}

impl AsyncWrite for End {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        let mut pipe = self.output.lock();
        if pipe.broken || pipe.ended || pipe.silent {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        if pipe.bytes >= WINDOW_BYTES {
            pipe.writer = Some(cx.waker().clone());
            return Poll::Pending;
        }
        let due = Instant::now() + self.world.delay(pipe.from, pipe.to);
        let due = pipe.packets.back().map_or(due, |(last, _)| due.max(*last));
        pipe.bytes += data.len();
        pipe.packets.push_back((due, Bytes::copy_from_slice(data)));
        self.world.count_message(pipe.from, pipe.to, data.len());
        self.world.note(("bytes", pipe.from, pipe.to, digest(data)));
        if let Some(reader) = pipe.reader.take() {
            reader.wake();
        }
        Poll::Ready(Ok(data.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut pipe = self.output.lock();
        pipe.ended = true;
        pipe.wake();
        Poll::Ready(Ok(()))
    }
}

impl Drop for End {
    fn drop(&mut self) {
        let mut output = self.output.lock();
        output.ended = true;
        output.wake();
        drop(output);
        self.input.lock().reset();
    }
}

/// The network as one incarnation of a machine sees it.
pub(super) struct SimNet {
    pub world: World,
    pub life: Life,
    pub ip: IpAddr,
}

struct SimListener {
    address: SocketAddr,
    incoming: tokio::sync::Mutex<mpsc::Receiver<Incoming>>,
    world: World,
    owner: Life,
}

impl Drop for SimListener {
    fn drop(&mut self) {
        let mut state = self.world.0.net.lock();
        if state.listeners.get(&self.address).is_some_and(|listening| listening.owner == self.owner) {
            state.listeners.remove(&self.address);
        }
    }
}

impl Listener for SimListener {
    fn local_addr(&self) -> SocketAddr {
        self.address
    }

    fn accept(&self) -> BoxFuture<'_, io::Result<Incoming>> {
        async { self.incoming.lock().await.recv().await.ok_or_else(|| io::ErrorKind::ConnectionAborted.into()) }.boxed()
    }
}

impl Net for SimNet {
    fn connect(&self, authority: &str) -> BoxFuture<'static, io::Result<Box<dyn Stream>>> {
        match authority.parse() {
            Ok(address) => self.dial(address),
            Err(error) => std::future::ready(Err(io::Error::other(error))).boxed(),
        }
    }

    fn resolve(&self, host: &str, port: u16) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>> {
        // The simulation has no host names, only addresses.
        let address = host.parse().map(|ip| vec![SocketAddr::new(ip, port)]);
        std::future::ready(address.map_err(|_| io::ErrorKind::NotFound.into())).boxed()
    }

    fn is_own(&self, address: IpAddr) -> bool {
        address == self.ip
    }

    fn dial(&self, target: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Stream>>> {
        let world = self.world.clone();
        let life = self.life;
        let ip = self.ip;
        async move {
            let delay = world.handshake_delay(life, target);
            if !delay.is_zero() {
                sleep(delay).await;
            }
            let Listening { owner, incoming } = loop {
                let found = world.listener(life, target)?;
                if !world.is_cut(life, found.owner) && !world.is_cut(found.owner, life) {
                    break found;
                }
                sleep(RETRANSMIT_DELAY).await;
            };
            let there = world.pipe(life, owner);
            let back = world.pipe(owner, life);
            let near = End::new(&world, &back, &there);
            let far: Box<dyn Stream> = Box::new(End::new(&world, &there, &back));
            // The simulation does not assign source ports.
            let caller = SocketAddr::new(ip, 0);
            incoming.send((far, caller)).await.map_err(|_| io::ErrorKind::ConnectionRefused)?;
            Ok(Box::new(near) as Box<dyn Stream>)
        }
        .boxed()
    }

    fn listen(&self, mut address: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        let world = self.world.clone();
        let owner = self.life;
        async move {
            let (sender, incoming) = mpsc::channel(BACKLOG);
            {
                let mut state = world.0.net.lock();
                if address.port() == 0 {
                    let free = (FIRST_PORT..=u16::MAX)
                        .find(|port| !state.listeners.contains_key(&SocketAddr::new(address.ip(), *port)))
                        .ok_or(io::ErrorKind::AddrInUse)?;
                    address.set_port(free);
                } else if state.listeners.contains_key(&address) {
                    return Err(io::ErrorKind::AddrInUse.into());
                }
                state.listeners.insert(address, Listening { owner, incoming: sender });
            }
            let incoming = tokio::sync::Mutex::new(incoming);
            Ok(Box::new(SimListener { address, incoming, world, owner }) as Box<dyn Listener>)
        }
        .boxed()
    }
}
