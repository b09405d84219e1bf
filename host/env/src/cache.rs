//! A shared LRU cache.

use std::hash::Hash;
use std::num::NonZeroUsize;

use lru::LruCache;
use parking_lot::{Mutex, MutexGuard};

/// Holds at most `N` entries, and allocates only for those that it holds.
pub struct Cache<K, V, const N: usize>(Mutex<LruCache<K, V>>);

impl<K: Hash + Eq, V, const N: usize> Default for Cache<K, V, N> {
    fn default() -> Self {
        Self(Mutex::new(LruCache::sparse(NonZeroUsize::new(N).unwrap_or(NonZeroUsize::MIN))))
    }
}

impl<K: Hash + Eq, V: Clone, const N: usize> Cache<K, V, N> {
    pub fn get(&self, key: &K) -> Option<V> {
        self.lock().get(key).cloned()
    }

    pub fn put(&self, key: K, value: V) {
        self.lock().put(key, value);
    }

    /// Does not count as a use.
    pub fn contains(&self, key: &K) -> bool {
        self.lock().contains(key)
    }

    pub fn lock(&self) -> MutexGuard<'_, LruCache<K, V>> {
        self.0.lock()
    }
}
