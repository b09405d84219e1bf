//! Resolve host names, and use their last known addresses while DNS does not reply (as in RFC 8767).
//!
//! This is not a cache: every call waits for a lookup. Only addresses are remembered, never a verdict on them, so a
//! caller that filters addresses checks remembered ones like fresh ones.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// How long a lookup may take before the last known addresses are used. The lookup continues in the background.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(1);
const MAX_AGE: Duration = Duration::from_secs(3 * 24 * 60 * 60);
/// Also bounds the lookups in the background, each of which occupies one of tokio's 512 blocking threads.
const MAX_NAMES: usize = 128;

type Lookup = dyn Fn(String) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>> + Send + Sync;

/// Ends after [`MAX_AGE`], when DNS replies that the name has no address, or when newer names displace it.
struct Entry {
    addresses: Vec<SocketAddr>,
    resolved_at: Instant,
    refresh: Option<Refresh>,
    /// Limits the log to one warning per outage.
    has_warned: bool,
}

#[derive(Clone)]
struct Refresh {
    deadline: Instant,
    /// Closes when the lookup ends.
    ended: watch::Receiver<()>,
}

impl Entry {
    fn is_refreshing(&self) -> bool {
        self.refresh.as_ref().is_some_and(|refresh| refresh.ended.has_changed().is_ok())
    }
}

/// Clones share the addresses.
#[derive(Clone)]
pub(crate) struct Resolver {
    lookup: Arc<Lookup>,
    names: Arc<Mutex<BTreeMap<String, Entry>>>,
}

fn system_lookup(host: String) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>> {
    async move { Ok(tokio::net::lookup_host((host, 0_u16)).await?.collect()) }.boxed()
}

/// Returns the kind that [`Net::resolve`](crate::Net::resolve) has for an error of `getaddrinfo`. Except for `EAI_SYSTEM`, the standard
/// library keeps only the text, of glibc or of musl.
fn classify(error: &io::Error) -> io::ErrorKind {
    let text = error.to_string().to_lowercase();
    if ["temporary failure", "try again", "non-recoverable"].iter().any(|part| text.contains(part)) {
        io::ErrorKind::TimedOut
    } else if error.raw_os_error().is_some() || text.contains("memory") {
        io::ErrorKind::Other
    } else {
        io::ErrorKind::NotFound
    }
}

impl Resolver {
    pub fn system() -> Self {
        Self { lookup: Arc::new(system_lookup), names: Arc::default() }
    }

    /// For an unknown name, returns only when the lookup has ended, so that the caller can limit its lookups.
    pub async fn resolve(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        if let Ok(address) = host.parse::<IpAddr>() {
            return Ok(vec![SocketAddr::new(address, port)]);
        }
        let mut addresses = match self.resolve_known(host).await {
            Some(addresses) => addresses,
            // In a task, so that a reply after the caller's timeout still serves its next attempt.
            None => tokio::spawn(self.clone().look_up(host.to_owned())).await.map_err(io::Error::other)??,
        };
        addresses.iter_mut().for_each(|address| address.set_port(port));
        Ok(addresses)
    }

    async fn resolve_known(&self, host: &str) -> Option<Vec<SocketAddr>> {
        let mut refresh = self.refresh(host)?;
        // The entry shows the outcome: a successful lookup replaces it, and so clears `refresh`.
        let _ = timeout_at(refresh.deadline, refresh.ended.changed()).await;
        let mut names = self.names.lock();
        let entry = names.get_mut(host)?;
        let is_stale = entry.refresh.as_ref().is_some_and(|last| last.ended.same_channel(&refresh.ended));
        if is_stale && !std::mem::replace(&mut entry.has_warned, true) {
            tracing::warn!(host, "DNS does not reply, so the last known addresses are used: check the name servers");
        }
        Some(entry.addresses.clone())
    }

    /// Starts a lookup of a known name, or joins the one in progress.
    fn refresh(&self, host: &str) -> Option<Refresh> {
        let mut names = self.names.lock();
        let entry = names.get_mut(host).filter(|entry| entry.resolved_at.elapsed() < MAX_AGE)?;
        if !entry.is_refreshing() {
            let (running, ended) = watch::channel(());
            entry.refresh = Some(Refresh { deadline: Instant::now() + REFRESH_TIMEOUT, ended });
            tokio::spawn(self.clone().look_up(host.to_owned()).map(move |_| drop(running)));
        }
        entry.refresh.clone()
    }

    pub async fn look_up(self, host: String) -> io::Result<Vec<SocketAddr>> {
        let outcome = (self.lookup)(host.clone()).await;
        let outcome = outcome.map_err(|error| io::Error::new(classify(&error), format!("DNS: {error}")));
        match &outcome {
            Ok(addresses) => self.remember(host, addresses.clone()),
            Err(error) if error.kind() != io::ErrorKind::NotFound => {}
            Err(_) => drop(self.names.lock().remove(&host)),
        }
        outcome
    }

    fn remember(&self, host: String, addresses: Vec<SocketAddr>) {
        let mut names = self.names.lock();
        names.insert(host, Entry { addresses, resolved_at: Instant::now(), refresh: None, has_warned: false });
        if names.len() > MAX_NAMES {
            let idle = names.iter().filter(|(_, entry)| !entry.is_refreshing());
            let oldest = idle.min_by_key(|(_, entry)| entry.resolved_at).map(|(name, _)| name.clone());
            names.remove(&oldest.unwrap_or_default());
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    const OUTAGE: &str = "Temporary failure in name resolution";
    const SLOW: Duration = Duration::from_secs(20);

    fn addresses(last_byte: u8, port: u16) -> Vec<SocketAddr> {
        vec![SocketAddr::from(([192, 0, 2, last_byte], port))]
    }

    /// Each lookup takes the next reply, after its delay.
    fn scripted(replies: Vec<(Duration, Result<u8, &'static str>)>) -> Resolver {
        let replies = Mutex::new(replies.into_iter());
        let lookup = move |_: String| {
            let (delay, reply) = replies.lock().next().unwrap();
            sleep(delay).map(move |()| reply.map(|byte| addresses(byte, 0)).map_err(io::Error::other)).boxed()
        };
        Resolver { lookup: Arc::new(lookup), names: Arc::default() }
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_name_server_costs_one_short_wait_and_new_addresses_apply_when_it_returns() {
        let resolver = scripted(vec![(Duration::ZERO, Ok(1)), (SLOW, Err(OUTAGE)), (Duration::ZERO, Ok(2))]);
        let start = Instant::now();
        for port in 1..10 {
            assert_eq!(resolver.resolve("rpc.test", port).await.unwrap(), addresses(1, port));
        }
        assert!(start.elapsed() < 2 * REFRESH_TIMEOUT);
        sleep(SLOW).await;
        assert_eq!(resolver.resolve("rpc.test", 1).await.unwrap(), addresses(2, 1));
    }

    #[tokio::test(start_paused = true)]
    async fn addresses_end_with_their_name_or_their_age_and_the_error_names_dns() {
        for (age, failure) in [(Duration::ZERO, "Name or service not known"), (MAX_AGE, OUTAGE)] {
            let replies = [Ok(1), Err(OUTAGE), Err(failure), Err(failure)];
            let resolver = scripted(replies.map(|reply| (Duration::ZERO, reply)).to_vec());
            for _ in 0..2 {
                assert_eq!(resolver.resolve("rpc.test", 1).await.unwrap(), addresses(1, 1));
            }
            sleep(age).await;
            assert_eq!(resolver.resolve("rpc.test", 1).await.unwrap_err().to_string(), format!("DNS: {failure}"));
        }
    }

    #[test]
    fn only_a_reply_about_the_name_counts_as_not_found() {
        for (error, kind) in [
            (io::Error::other("Name or service not known"), io::ErrorKind::NotFound),
            (io::Error::other("No address associated with hostname"), io::ErrorKind::NotFound),
            (io::Error::other(OUTAGE), io::ErrorKind::TimedOut),
            (io::Error::other("Memory allocation failure"), io::ErrorKind::Other),
            (io::Error::from(rustix::io::Errno::MFILE), io::ErrorKind::Other),
        ] {
            assert_eq!(classify(&error), kind, "{error}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_oldest_name_makes_way_for_a_new_one() {
        let resolver = scripted(vec![(SLOW, Ok(1)); MAX_NAMES + 1]);
        for number in 0..=MAX_NAMES {
            resolver.resolve(&format!("{number}.test"), 1).await.unwrap();
        }
        let names = resolver.names.lock();
        assert!(names.len() == MAX_NAMES && !names.contains_key("0.test"));
    }
}
