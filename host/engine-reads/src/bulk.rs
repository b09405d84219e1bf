//! Replaces many small reads by one large read, once a second item shows that it pays.

use std::hash::Hash;
use std::sync::Arc;

use eigenshift_env::cache::Cache;
use tokio::sync::OnceCell;

struct Slot<I, V> {
    first: I,
    all: OnceCell<Option<Arc<V>>>,
}

/// Holds the large reads `V` of at most `N` keys. Each key stands for many items `I`.
pub struct Bulk<K, I, V, const N: usize>(Cache<K, Arc<Slot<I, V>>, N>);

impl<K: Hash + Eq, I, V, const N: usize> Default for Bulk<K, I, V, N> {
    fn default() -> Self {
        Self(Cache::default())
    }
}

impl<K: Hash + Eq, I: Copy + PartialEq, V, const N: usize> Bulk<K, I, V, N> {
    /// Returns the result of `read_all`, which runs once for a key. With `None`, the caller reads its item alone: it is the only one
    /// so far, or `read_all` has failed.
    pub async fn get(&self, key: K, item: I, read_all: impl Future<Output = Option<V>>) -> Option<Arc<V>> {
        let slot =
            Arc::clone(self.0.lock().get_or_insert(key, || Arc::new(Slot { first: item, all: OnceCell::new() })));
        if slot.first == item {
            return slot.all.get()?.clone();
        }
        slot.all.get_or_init(async || read_all.await.map(Arc::new)).await.clone()
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures::executor::block_on;

    use super::*;

    #[test]
    fn only_a_second_item_starts_the_large_read_which_runs_once_even_if_it_fails() {
        for result in [Some(7), None] {
            let bulk = Bulk::<u8, u8, u8, 2>::default();
            let reads = Cell::new(0);
            let get = |key, item| {
                let read = async {
                    reads.set(reads.get() + 1);
                    result
                };
                block_on(bulk.get(key, item, read)).map(|all| *all)
            };
            assert_eq!(([get(0, 1), get(0, 1), get(1, 2)], reads.get()), ([None; 3], 0));
            assert_eq!(([get(0, 2), get(0, 3), get(0, 1)], reads.get()), ([result; 3], 1));
        }
    }
}
