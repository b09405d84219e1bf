//! The clients that an operator admits, and how much of the listener each one uses.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use eigenshift_types::{B256, sha256};
use parking_lot::Mutex;
use subtle::ConstantTimeEq;
use tokio::sync::watch;

use super::bucket::Bucket;
use super::error::AccessError;

/// An application that may use the listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Client {
    /// Identifies the client in the log. Clients with the same name share their limits.
    pub name: String,
    /// SHA-256 of the API key's text.
    pub key_sha256: B256,
    /// The names of the AVSs that the client may use.
    pub avs: BTreeSet<String>,
    /// Every request counts, including the one that opens a stream.
    pub requests_per_minute: u32,
}

/// What a client holds while it is served. Streams have their own limits, so that they never block requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Resource {
    Request,
    Stream,
}

impl Resource {
    /// The limit for one client, and for all clients. The totals leave the listener 32 of its 256 connections for new requests.
    const fn limits(self) -> (usize, usize) {
        match self {
            Self::Request => (32, 128),
            Self::Stream => (8, 96),
        }
    }
}

#[derive(Debug, Default)]
struct Usage {
    buckets: BTreeMap<String, Bucket>,
    /// The number of permits of each client. Has no entries of zero.
    held: BTreeMap<(Resource, String), usize>,
}

/// The clients of a listener. Cheap to clone: clones share one list.
#[derive(Clone, Debug)]
pub struct Clients {
    list: watch::Sender<Vec<Client>>,
    usage: Arc<Mutex<Usage>>,
}

/// One request or stream of a client. Dropping it frees the capacity.
pub(super) struct Permit {
    usage: Arc<Mutex<Usage>>,
    holder: (Resource, String),
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut usage = self.usage.lock();
        if let Some(count) = usage.held.remove(&self.holder).filter(|count| *count > 1) {
            usage.held.insert(self.holder.clone(), count - 1);
        }
    }
}

impl Default for Clients {
    fn default() -> Self {
        Self::new(Vec::new())
    }
}

impl Clients {
    #[must_use]
    pub fn new(clients: Vec<Client>) -> Self {
        Self { list: watch::Sender::new(clients), usage: Arc::default() }
    }

    /// Replaces the list. Requests and streams that the new list does not allow end at once. Remaining clients keep their used rate.
    pub fn replace(&self, clients: Vec<Client>) {
        self.usage.lock().buckets.retain(|name, _| clients.iter().any(|client| client.name == *name));
        self.list.send_replace(clients);
    }

    /// Returns the client that has this API key.
    pub(super) fn authenticate(&self, key: &[u8]) -> Result<Client, AccessError> {
        let hash = sha256(key);
        let has_key = |client: &&Client| bool::from(client.key_sha256.as_slice().ct_eq(hash.as_slice()));
        self.list.borrow().iter().find(has_key).cloned().ok_or(AccessError::InvalidKey)
    }

    /// Counts a request against the client's rate, and takes a permit. A client gets one only while it holds fewer than are free, so some
    /// are always left for the next client.
    pub(super) fn admit(&self, client: &Client, resource: Resource, now: Duration) -> Result<Permit, AccessError> {
        let mut usage = self.usage.lock();
        let per_minute = client.requests_per_minute;
        usage.buckets.entry(client.name.clone()).or_default().take(per_minute, now).map_err(|delay| {
            AccessError::OverRate { per_minute, seconds: delay.as_secs() + u64::from(delay.subsec_nanos() > 0) }
        })?;
        let (max_each, max_total) = resource.limits();
        let holder = (resource, client.name.clone());
        let own = usage.held.get(&holder).copied().unwrap_or(0);
        let total: usize = usage.held.iter().filter(|((held, _), _)| *held == resource).map(|(_, count)| count).sum();
        if own >= max_each.min(max_total.saturating_sub(total)) {
            return Err(match resource {
                Resource::Request => AccessError::TooManyRequests,
                Resource::Stream => AccessError::TooManyStreams,
            });
        }
        usage.held.insert(holder.clone(), own + 1);
        Ok(Permit { usage: Arc::clone(&self.usage), holder })
    }

    /// Waits until the client's key is no longer valid for an AVS, and returns why.
    pub(super) async fn revoked(&self, client: &Client, avs: &str) -> AccessError {
        let mut list = self.list.subscribe();
        loop {
            let known = list.borrow_and_update().iter().find(|known| known.key_sha256 == client.key_sha256).cloned();
            match known {
                Some(known) if known.avs.contains(avs) => {}
                Some(_) => return AccessError::OtherAvs,
                None => return AccessError::InvalidKey,
            }
            if list.changed().await.is_err() {
                return AccessError::InvalidKey;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn client(name: &str, requests_per_minute: u32) -> Client {
        let avs = BTreeSet::from(["oracle".to_owned()]);
        Client { name: name.to_owned(), key_sha256: sha256(name.as_bytes()), avs, requests_per_minute }
    }

    #[test]
    fn greedy_clients_leave_capacity_for_the_next_one() {
        let clients = Clients::default();
        let take_all = |name: usize| -> Vec<Permit> {
            let client = client(&name.to_string(), 1_000);
            std::iter::from_fn(|| clients.admit(&client, Resource::Request, Duration::ZERO).ok()).collect()
        };
        let held: Vec<Vec<Permit>> = (0..8).map(take_all).collect();
        assert_eq!(held.iter().map(Vec::len).collect::<Vec<_>>(), [32, 32, 32, 16, 8, 4, 2, 1]);
        assert!(clients.admit(&client("0", 1_000), Resource::Stream, Duration::ZERO).is_ok());
        drop(held);
        assert!(clients.usage.lock().held.is_empty());
    }

    #[test]
    fn a_reload_does_not_reset_the_rate() {
        let shop = client("shop", 1);
        let clients = Clients::new(vec![shop.clone()]);
        assert!(clients.admit(&shop, Resource::Request, Duration::ZERO).is_ok());
        clients.replace(vec![shop.clone()]);
        let refusal = clients.admit(&shop, Resource::Request, Duration::from_millis(500)).err();
        assert_eq!(refusal, Some(AccessError::OverRate { per_minute: 1, seconds: 60 }));
    }

    #[test]
    fn a_client_is_revoked_when_its_key_or_its_avs_is_removed() {
        let shop = client("shop", 1);
        let clients = Clients::new(vec![shop.clone()]);
        assert_eq!(clients.authenticate(b"shop"), Ok(shop.clone()));
        assert_eq!(clients.revoked(&shop, "oracle").now_or_never(), None);
        clients.replace(vec![Client { avs: BTreeSet::new(), ..shop.clone() }]);
        assert_eq!(clients.revoked(&shop, "oracle").now_or_never(), Some(AccessError::OtherAvs));
        clients.replace(Vec::new());
        assert_eq!(clients.revoked(&shop, "oracle").now_or_never(), Some(AccessError::InvalidKey));
        assert_eq!(clients.authenticate(b"shop"), Err(AccessError::InvalidKey));
    }
}
