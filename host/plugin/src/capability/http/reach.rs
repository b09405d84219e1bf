//! Look a server up and dial it. If a request fails, decide whether this node or the service is at fault.
//!
//! Each step of a request records its [`Suspect`] before it waits, so that a timeout is attributed like an error.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use eigenshift_env::Stream;
use eigenshift_env::dial::race;
use eigenshift_env::proxy::Proxy;
use futures::future::{BoxFuture, Either, Shared, select};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use http::Uri;
use parking_lot::Mutex;
use rustix::io::Errno;
use wasmtime_wasi_http::Error;

use super::{Client, MAX_LOOKUPS};
use crate::egress::{Host, Pattern, Target};
use crate::manifest::Http;

/// Maximum number of addresses checked per DNS lookup. The rest are ignored.
const MAX_RESOLVED_ADDRESSES: usize = 64;
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// This machine cannot open a socket.
const EXHAUSTED: [Errno; 5] = [Errno::MFILE, Errno::NFILE, Errno::NOBUFS, Errno::NOMEM, Errno::NOSPC];
/// This machine cannot send to one address, such as any IPv6 address in a default Docker container. `EHOSTUNREACH` is missing, because a
/// dead server's router causes it.
const UNROUTABLE: [Errno; 6] =
    [Errno::NETUNREACH, Errno::NETDOWN, Errno::ADDRNOTAVAIL, Errno::AFNOSUPPORT, Errno::ACCESS, Errno::PERM];

/// Why this node cannot send a plugin's HTTP request. The messages become public, so they name nothing in the operator's network.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub(super) enum LocalFailure {
    /// A lookup failed without a reply that the name does not exist, and nothing shows that only this name fails.
    #[error("this node cannot resolve names: check its name servers and its limit on open files")]
    Resolver,
    /// The operator's proxy is unreachable or silent, or refuses the tunnel with a status other than 502, 503 or 504.
    #[error(
        "the proxy in `http-proxy` fails: check that it runs, accepts the credentials, and allows CONNECT to addresses"
    )]
    Proxy,
    /// The node cannot open a socket, or has no route to any address of the service.
    #[error("this node cannot connect: check its routes, its firewall and its limit on open files")]
    Network,
    /// The request timed out while the node stored its count for the daily limit.
    #[error("the count for `max-http-requests-per-day` was not stored in time: check the disk")]
    Count,
}

impl LocalFailure {
    pub(super) const fn code(self) -> &'static str {
        match self {
            Self::Resolver => "egress-resolver",
            Self::Proxy => "egress-proxy",
            Self::Network => "egress-network",
            Self::Count => "egress-count",
        }
    }
}

/// Who is at fault if a request fails now.
pub(super) enum Suspect {
    Service,
    Node(LocalFailure),
    /// This node's resolver, or the name servers of this name.
    Resolver(String),
    /// This proxy, or the service behind it.
    Proxy(Proxy),
}

/// An error has one of the kinds that [`Net::resolve`](eigenshift_env::Net::resolve) describes.
pub(super) type Lookup = Shared<BoxFuture<'static, Result<Vec<IpAddr>, ErrorKind>>>;

impl Client {
    /// Starts a lookup, or joins the one in progress, so that a name whose lookups hang cannot take all permits.
    pub(super) async fn start_lookup(&self, name: &str, is_probe: bool) -> Lookup {
        let key = (name.to_owned(), is_probe);
        let joined = self.running_lookups.lock().get(&key).cloned();
        if let Some(lookup) = joined {
            return lookup;
        }
        let permit = Arc::clone(if is_probe { &self.probes } else { &self.lookups }).acquire_owned().await;
        let start = |key: &(String, bool)| {
            let lookup = if is_probe { self.net.resolve_fresh(name) } else { self.net.resolve(name, 0) };
            let running = Arc::clone(&self.running_lookups);
            let key = key.clone();
            // Run the lookup in its own task, so that it continues and keeps its permit if the request times out.
            let task = tokio::spawn(async move {
                let _permit = permit;
                let found = lookup.await;
                running.lock().remove(&key);
                found
            });
            let addresses = async move {
                let found = task.await.map_err(|_| ErrorKind::Other)?.map_err(|error| error.kind())?;
                let addresses: Vec<IpAddr> = found.iter().take(MAX_RESOLVED_ADDRESSES).map(SocketAddr::ip).collect();
                Ok::<_, ErrorKind>(addresses)
            };
            addresses.boxed().shared()
        };
        self.running_lookups.lock().entry(key).or_insert_with_key(start).clone()
    }

    pub(super) async fn resolve(&self, name: &str, suspect: &Mutex<Suspect>) -> Result<Vec<IpAddr>, Error> {
        *suspect.lock() = Suspect::Node(LocalFailure::Resolver);
        let lookup = self.start_lookup(name, false).await;
        *suspect.lock() = Suspect::Resolver(name.to_owned());
        let found = lookup.await;
        match found {
            Ok(_) | Err(ErrorKind::NotFound) => *suspect.lock() = Suspect::Service,
            Err(ErrorKind::TimedOut) => {}
            Err(_) => *suspect.lock() = Suspect::Node(LocalFailure::Resolver),
        }
        found.map_err(|_| Error::DnsError { rcode: None, info_code: None })
    }

    /// Connects to one of the checked addresses. A proxy is given the IP address too, not the host name, because the proxy might
    /// resolve the name to a blocked address.
    pub(super) async fn dial(
        &self,
        target: &Target,
        addresses: Vec<SocketAddr>,
        suspect: &Mutex<Suspect>,
    ) -> Result<Box<dyn Stream>, Error> {
        let url = Uri::try_from(target.url("/")).map_err(|_| Error::HttpRequestUriInvalid)?;
        let proxy = self.policy.proxies.of(&url);
        let far_end = || proxy.cloned().map_or(Suspect::Service, Suspect::Proxy);
        *suspect.lock() = far_end();
        // Counts the attempts for which this machine has a route.
        let routed = &AtomicU32::new(0);
        let attempt = |address: SocketAddr| async move {
            routed.fetch_add(1, Ordering::Relaxed);
            if let Some(proxy) = proxy {
                return self.tunnel(proxy, address, suspect).await;
            }
            let connected = self.net.dial(address).await;
            match connected.as_ref().err().and_then(Errno::from_io_error) {
                Some(errno) if EXHAUSTED.contains(&errno) => *suspect.lock() = Suspect::Node(LocalFailure::Network),
                Some(errno) if UNROUTABLE.contains(&errno) => {
                    routed.fetch_sub(1, Ordering::Relaxed);
                }
                _ => {}
            }
            connected
        };
        let stream = race(self.clock.as_ref(), addresses, attempt).await.map_err(|error| {
            tracing::debug!(%target, "the plugin's request failed: {error}");
            if routed.load(Ordering::Relaxed) == 0 {
                *suspect.lock() = Suspect::Node(LocalFailure::Network);
            }
            Error::ConnectionRefused
        })?;
        *suspect.lock() = far_end();
        Ok(stream)
    }

    async fn tunnel(
        &self,
        proxy: &Proxy,
        address: SocketAddr,
        suspect: &Mutex<Suspect>,
    ) -> io::Result<Box<dyn Stream>> {
        let reply = match proxy.connect(self.net.as_ref()).await {
            Ok(stream) => proxy.request_tunnel(stream, &address.to_string()).await,
            Err(error) => Err(error),
        };
        let mut suspect = suspect.lock();
        let error = match reply {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(status)) if matches!(status.as_u16(), 502..=504) => {
                // This does not excuse the proxy's failure with another address, at which the service may be up.
                if matches!(*suspect, Suspect::Proxy(_)) {
                    *suspect = Suspect::Service;
                }
                return Err(io::Error::other(proxy.refusal(status)));
            }
            Ok(Err(status)) => proxy.refusal(status),
            Err(error) => error,
        };
        *suspect = Suspect::Node(LocalFailure::Proxy);
        Err(io::Error::other(error))
    }

    /// Returns this node's failure, or `None` if the service has failed. In doubt it blames the node, which only costs a retry.
    pub(super) async fn blame(&self, suspect: Suspect, limits: &Http) -> Option<LocalFailure> {
        match suspect {
            Suspect::Service => None,
            Suspect::Node(failure) => Some(failure),
            Suspect::Resolver(name) => (!self.fails_alone(&name, limits).await).then_some(LocalFailure::Resolver),
            Suspect::Proxy(proxy) => {
                (!self.passes(proxy.is_responsive(self.net.as_ref()).boxed()).await).then_some(LocalFailure::Proxy)
            }
        }
    }

    /// Whether the resolver replies about another name, and this one still fails afterwards.
    async fn fails_alone(&self, name: &str, limits: &Http) -> bool {
        let probes = FuturesUnordered::new();
        for other in self.names_to_probe(name, limits) {
            let probe = async move {
                let lookup = self.start_lookup(&other, true).await;
                matches!(lookup.await, Ok(_) | Err(ErrorKind::NotFound))
            };
            probes.push(probe);
        }
        let resolves = async move { self.start_lookup(name, true).await.await.is_ok() };
        self.passes(probes.any(std::future::ready).boxed()).await && !self.passes(resolves.boxed()).await
    }

    /// Returns other names that both the manifest and the operator allow. A name without a dot, like an invented one under
    /// `.invalid`, would prove nothing: a stub resolver replies about it even when it reaches no name server.
    fn names_to_probe(&self, failed: &str, limits: &Http) -> Vec<String> {
        let mut names = Vec::new();
        for rule in &limits.allow {
            if let Pattern::Exact(Host::Name(name)) = &rule.pattern
                && name != failed
                && name.contains('.')
                && !names.contains(name)
                && self.decide(limits, "GET", &rule.to_string()).is_ok()
            {
                names.push(name.clone());
            }
        }
        // A name whose lookup is pending may hang too.
        let running = self.running_lookups.lock();
        names.sort_by_key(|name| running.keys().any(|(pending, _)| pending == name));
        names.truncate(MAX_LOOKUPS - 1);
        names
    }

    async fn passes(&self, probe: BoxFuture<'_, bool>) -> bool {
        matches!(select(probe, self.clock.sleep(PROBE_TIMEOUT)).await, Either::Left((true, _)))
    }
}
