//! The changes of one step.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use crate::map::{Entry, Map, entry_bytes, is_valid};
use crate::tree::leaf;
use crate::{MAX_BYTES, MAX_KEY_BYTES, MAX_KEYS, MAX_VALUE_BYTES};

/// Why a change is refused. The draft stays as it was.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SetError {
    #[error("a key must have 1 to {MAX_KEY_BYTES} bytes, and a value at most {MAX_VALUE_BYTES}")]
    Invalid,
    #[error(
        "the shared map is full: raise `bytes` under [state] in avs.toml, or remove entries; it holds at most {MAX_KEYS} keys"
    )]
    Full,
}

/// A map with uncommitted changes.
#[derive(Clone)]
pub struct Draft {
    base: Arc<Map>,
    /// `None` removes a key of the base. So the size of both maps bounds that of the changes.
    changes: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    /// The size of the resulting file.
    bytes: usize,
    keys: usize,
    max_bytes: u64,
}

impl Draft {
    /// The map's file cannot grow beyond `max_bytes`. If it is larger already, it can still shrink.
    #[must_use]
    pub fn new(base: Arc<Map>, max_bytes: u64) -> Self {
        let bytes = base.file().len();
        let keys = base.key_count();
        Self { base, changes: BTreeMap::new(), bytes, keys, max_bytes: max_bytes.min(MAX_BYTES) }
    }

    #[must_use]
    pub fn get(&self, key: &[u8]) -> Option<&[u8]> {
        self.changes.get(key).map_or_else(|| self.base.get(key), Option::as_deref)
    }

    /// Without a value, removes the key.
    pub fn set(&mut self, key: Vec<u8>, value: Option<Vec<u8>>) -> Result<(), SetError> {
        if !is_valid((&key, value.as_deref().unwrap_or_default())) {
            return Err(SetError::Invalid);
        }
        let size = |value: Option<&[u8]>| value.map_or(0, |value| entry_bytes((&key, value)));
        let old = self.get(&key);
        let bytes = self.bytes - size(old) + size(value.as_deref());
        let keys = self.keys - usize::from(old.is_some()) + usize::from(value.is_some());
        if keys > MAX_KEYS || (bytes > self.bytes && bytes as u64 > self.max_bytes) {
            return Err(SetError::Full);
        }
        self.bytes = bytes;
        self.keys = keys;
        if value.as_deref() == self.base.get(&key) {
            self.changes.remove(&key);
        } else {
            self.changes.insert(key, value);
        }
        Ok(())
    }

    /// The entries whose keys are at least `start`, in order.
    pub fn scan(&self, start: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.merged(start).map(|(entry, _)| entry)
    }

    /// Returns the changed map. Rebuilds the tree, so it must not run on an async thread.
    #[must_use]
    pub fn commit(self) -> Arc<Map> {
        if self.changes.is_empty() {
            return self.base;
        }
        let hashed = self.merged(&[]).map(|((key, value), number)| {
            ((key, value), number.and_then(|number| self.base.leaf(number)).unwrap_or_else(|| leaf(key, value)))
        });
        Arc::new(Map::of(hashed, self.bytes))
    }

    /// Like [`Draft::scan`]. An unchanged entry comes with its number in the base.
    fn merged<'a>(&'a self, start: &[u8]) -> impl Iterator<Item = (Entry<'a>, Option<usize>)> + use<'a> {
        let mut base = self.base.entries_from(start).peekable();
        let mut changes = self.changes.range::<[u8], _>((Bound::Included(start), Bound::Unbounded)).peekable();
        std::iter::from_fn(move || {
            loop {
                let changed = changes.peek().map(|(key, _)| key.as_slice());
                if let Some((number, entry)) =
                    base.next_if(|(_, (key, _))| changed.is_none_or(|changed| *key < changed))
                {
                    return Some((entry, Some(number)));
                }
                let (key, value) = changes.next()?;
                base.next_if(|(_, (replaced, _))| replaced == key);
                if let Some(value) = value {
                    return Some(((key.as_slice(), value.as_slice()), None));
                }
            }
        })
    }
}
