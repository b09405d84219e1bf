//! Lets concurrent misses of a cache share one read.

use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_env::Env;
use eigenshift_env::cache::Cache;
use tokio::sync::{Mutex, OwnedMutexGuard};

/// Keys that are tracked at once. An evicted key costs at most a repeated read.
const MAX_KEYS: usize = 32;
/// A read that hangs delays the others by at most this long.
const MAX_WAIT: Duration = Duration::from_secs(2);

/// The reads in flight, by key.
pub(crate) struct Flights<K> {
    env: Env,
    locks: Cache<K, Arc<Mutex<()>>, MAX_KEYS>,
}

impl<K: Hash + Eq> Flights<K> {
    pub fn new(env: Env) -> Self {
        Self { env, locks: Cache::default() }
    }

    /// The first caller gets a guard, which it holds until it has filled the cache. The others wait for that, and then check
    /// the cache again. If the read has failed, they all read at once, so that timeouts do not add up.
    pub async fn join(&self, key: K) -> Option<OwnedMutexGuard<()>> {
        let lock = Arc::clone(self.locks.lock().get_or_insert(key, Arc::default));
        let guard = Arc::clone(&lock).try_lock_owned().ok();
        if guard.is_none() {
            drop(self.env.timeout(MAX_WAIT, lock.lock_owned()).await);
        }
        guard
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_env::sim::{Machine, World};
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn later_callers_wait_for_the_first_read_of_the_same_key() {
        let flights = Flights::new(Machine::new(&World::default(), 1).env());
        let first = flights.join(1_u8).await;
        assert!(first.is_some() && flights.join(2).await.is_some());
        let mut second = Box::pin(flights.join(1));
        assert!(second.as_mut().now_or_never().is_none());
        drop(first);
        assert!(second.await.is_none());
        assert!(flights.join(1).await.is_some());
    }
}
