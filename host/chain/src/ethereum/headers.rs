//! Caches recent headers by hash. A hash commits to the whole block, so an entry never goes stale.

use std::num::NonZeroUsize;

use alloy_primitives::{B256, Bloom};
use lru::LruCache;
use parking_lot::Mutex;

use crate::Header;

/// Cache capacity. New heads must not evict the blocks of a backlog that is being read ahead.
const MAX_HEADERS: NonZeroUsize = NonZeroUsize::new(256).unwrap();

pub(super) struct HeaderCache(Mutex<LruCache<B256, (Header, Bloom)>>);

impl Default for HeaderCache {
    fn default() -> Self {
        Self(Mutex::new(LruCache::new(MAX_HEADERS)))
    }
}

impl HeaderCache {
    pub fn find(&self, hash: B256) -> Option<Header> {
        self.0.lock().peek(&hash).map(|(header, _)| *header)
    }

    pub fn find_with_bloom(&self, hash: B256) -> Option<(Header, Bloom)> {
        self.0.lock().peek(&hash).copied()
    }

    pub fn add(&self, header: Header, bloom: Bloom) {
        self.0.lock().get_or_insert(header.block.hash, || (header, bloom));
    }
}
