//! Open TCP connections: race a name's addresses (Happy Eyeballs, RFC 8305), and probe idle connections.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use rustix::io::Errno;
use rustix::net::sockopt;
use tokio::net::TcpStream;

use crate::Clock;

/// Head start of each address over the next one. RFC 8305 recommends this value.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
/// Timeout of one connection attempt. Linux sends a SYN three times within this time.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_ADDRESSES: usize = 8;

/// An idle connection is probed this often, by TCP keepalive or by an HTTP/2 ping.
pub const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
const KEEPALIVE_PROBES: u32 = 3;

/// Returns the first connection that `dial` makes to one of `addresses`. The error lists each address that was tried.
pub async fn race<T, F: Future<Output = io::Result<T>>>(
    clock: &dyn Clock,
    addresses: Vec<SocketAddr>,
    dial: impl Fn(SocketAddr) -> F,
) -> io::Result<T> {
    let mut untried = interleave_families(addresses);
    let mut attempts = FuturesUnordered::new();
    let mut failures = Vec::new();
    let mut kind = io::ErrorKind::NotFound;
    loop {
        if let Some(address) = untried.pop_front() {
            let dialling = dial(address);
            attempts.push(async move {
                tokio::select! {
                    biased;
                    outcome = dialling => (address, outcome),
                    () = clock.sleep(ATTEMPT_TIMEOUT) => (address, Err(io::ErrorKind::TimedOut.into())),
                }
            });
        }
        tokio::select! {
            biased;
            ended = attempts.next() => match ended {
                Some((_, Ok(connection))) => return Ok(connection),
                Some((address, Err(error))) => {
                    if failures.is_empty() || !is_unroutable(&error) {
                        kind = error.kind();
                    }
                    failures.push(format!("{address}: {error}"));
                }
                None if failures.is_empty() => return Err(io::Error::new(kind, "the host has no address")),
                None => return Err(io::Error::new(kind, failures.join(", "))),
            },
            () = clock.sleep(ATTEMPT_DELAY), if !untried.is_empty() => {}
        }
    }
}

/// Whether this machine has no route to the address, as to any IPv6 address in a default Docker container. That says nothing about the
/// other host, and must not hide that it refuses connections.
fn is_unroutable(error: &io::Error) -> bool {
    let local = [Errno::NETUNREACH, Errno::HOSTUNREACH, Errno::ADDRNOTAVAIL, Errno::AFNOSUPPORT];
    Errno::from_io_error(error).is_some_and(|errno| local.contains(&errno))
}

/// Alternates between the address families, and otherwise keeps the resolver's order.
fn interleave_families(addresses: Vec<SocketAddr>) -> VecDeque<SocketAddr> {
    let prefers_ipv6 = addresses.first().is_some_and(SocketAddr::is_ipv6);
    let (mut preferred, mut others): (VecDeque<_>, VecDeque<_>) =
        addresses.into_iter().partition(|address| address.is_ipv6() == prefers_ipv6);
    let pairs = (0..MAX_ADDRESSES).flat_map(|_| [preferred.pop_front(), others.pop_front()]);
    pairs.flatten().take(MAX_ADDRESSES).collect()
}

/// Turns Nagle's algorithm off, and keepalive on. The probes also keep the mappings of NATs and firewalls alive.
pub(crate) fn configure(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, KEEPALIVE_INTERVAL)?;
    sockopt::set_tcp_keepintvl(stream, KEEPALIVE_INTERVAL)?;
    Ok(sockopt::set_tcp_keepcnt(stream, KEEPALIVE_PROBES)?)
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;
    use crate::real::SystemClock;

    /// Port 1 accepts, port 2 refuses, ports 4 and 5 have no route, and all others drop packets.
    async fn connect(addresses: &[&str]) -> (io::Result<SocketAddr>, Duration) {
        let dial = |address: SocketAddr| async move {
            match address.port() {
                1 => Ok(address),
                2 => Err(io::ErrorKind::ConnectionRefused.into()),
                4 => Err(Errno::NETUNREACH.into()),
                5 => Err(Errno::ADDRNOTAVAIL.into()),
                _ => std::future::pending().await,
            }
        };
        let addresses = addresses.iter().map(|address| address.parse().unwrap()).collect();
        let start = Instant::now();
        (race(&SystemClock::default(), addresses, dial).await, start.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn an_address_that_drops_packets_delays_the_next_one_only_by_its_head_start() {
        for (addresses, delay) in [
            (&["[2001:db8::1]:3", "[2001:db8::2]:3", "192.0.2.1:1"][..], ATTEMPT_DELAY),
            (&["192.0.2.3:3", "192.0.2.2:3", "192.0.2.1:1"], 2 * ATTEMPT_DELAY),
            (&["192.0.2.2:2", "192.0.2.1:1"], Duration::ZERO),
        ] {
            let (connected, elapsed) = connect(addresses).await;
            assert_eq!((connected.unwrap().port(), elapsed), (1, delay), "{addresses:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_unroutable_address_does_not_hide_a_refusal() {
        for (addresses, kind) in [
            (&["192.0.2.1:2", "[2001:db8::1]:4"][..], io::ErrorKind::ConnectionRefused),
            (&["[2001:db8::1]:4", "192.0.2.1:2", "[2001:db8::2]:5"], io::ErrorKind::ConnectionRefused),
            (&["192.0.2.1:2", "[2001:db8::1]:3"], io::ErrorKind::TimedOut),
            (&["[2001:db8::1]:4"], io::ErrorKind::NetworkUnreachable),
        ] {
            assert_eq!(connect(addresses).await.0.unwrap_err().kind(), kind, "{addresses:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_failure_lists_each_address_with_its_cause() {
        let (connected, elapsed) = connect(&["[2001:db8::1]:3", "192.0.2.1:2"]).await;
        assert_eq!(connected.unwrap_err().to_string(), "192.0.2.1:2: connection refused, [2001:db8::1]:3: timed out");
        assert_eq!(elapsed, ATTEMPT_TIMEOUT);
        assert_eq!(connect(&[]).await.0.unwrap_err().kind(), io::ErrorKind::NotFound);
    }

    #[tokio::test]
    async fn an_idle_connection_is_probed() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        configure(&stream).unwrap();
        assert!(sockopt::socket_keepalive(&stream).unwrap());
        assert_eq!(sockopt::tcp_keepidle(&stream).unwrap(), KEEPALIVE_INTERVAL);
    }
}
