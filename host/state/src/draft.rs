//! The changes of one step.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use crate::map::{Entry, Map, entry_bytes, is_valid};
use crate::step::Timestamps;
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

/// A map with uncommitted changes: all that a call of `step` can read besides its events. Clones share the changes until one writes.
#[derive(Clone)]
pub struct Draft {
    base: Arc<Map>,
    /// New and replaced entries.
    changes: Arc<BTreeMap<Vec<u8>, Vec<u8>>>,
    /// The numbers of the base's removed and replaced entries, as ranges from start to exclusive end. Ranges never touch, so a scan
    /// skips at most one for each entry that it returns. No fuel would pay for skipping them one by one.
    hidden: Arc<BTreeMap<usize, usize>>,
    /// The size of the resulting file.
    bytes: usize,
    keys: usize,
    max_bytes: u64,
    pub(crate) timestamps: Option<Arc<Timestamps>>,
}

impl Draft {
    /// The map's file cannot grow beyond `max_bytes`. If it is larger already, it can still shrink.
    #[must_use]
    pub fn new(base: Arc<Map>, max_bytes: u64) -> Self {
        let bytes = base.file().len();
        let keys = base.key_count();
        Self {
            base,
            changes: Arc::default(),
            hidden: Arc::default(),
            bytes,
            keys,
            max_bytes: max_bytes.min(MAX_BYTES),
            timestamps: None,
        }
    }

    /// Those of the current call's events. `None` without [`Options::timestamps`](crate::Options::timestamps).
    #[must_use]
    pub fn timestamps(&self) -> Option<&Timestamps> {
        self.timestamps.as_deref()
    }

    #[must_use]
    pub fn get(&self, key: &[u8]) -> Option<&[u8]> {
        self.changes.get(key).map(Vec::as_slice).or_else(|| self.find_unchanged(key).map(|(_, value)| value))
    }

    /// Without a value, removes the key.
    pub fn set(&mut self, key: Vec<u8>, value: Option<Vec<u8>>) -> Result<(), SetError> {
        if !is_valid((&key, value.as_deref().unwrap_or_default())) {
            return Err(SetError::Invalid);
        }
        let size = |value: Option<&[u8]>| value.map_or(0, |value| entry_bytes((&key, value)));
        let old = self.get(&key);
        if old == value.as_deref() {
            return Ok(());
        }
        let bytes = self.bytes - size(old) + size(value.as_deref());
        let keys = self.keys - usize::from(old.is_some()) + usize::from(value.is_some());
        if keys > MAX_KEYS || (bytes > self.bytes && bytes as u64 > self.max_bytes) {
            return Err(SetError::Full);
        }
        self.bytes = bytes;
        self.keys = keys;
        if let Some((number, _)) = self.find_unchanged(&key) {
            self.hide(number);
        }
        let changes = Arc::make_mut(&mut self.changes);
        if let Some(value) = value {
            changes.insert(key, value);
        } else {
            changes.remove(&key);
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
        if self.changes.is_empty() && self.hidden.is_empty() {
            return self.base;
        }
        let hashed = self.merged(&[]).map(|((key, value), number)| {
            ((key, value), number.and_then(|number| self.base.leaf(number)).unwrap_or_else(|| leaf(key, value)))
        });
        Arc::new(Map::of(hashed, self.bytes))
    }

    fn find_unchanged(&self, key: &[u8]) -> Option<(usize, &[u8])> {
        self.base.find(key).filter(|(number, _)| self.skip_hidden(*number) == *number)
    }

    /// Returns the first number from this one on that is not hidden.
    fn skip_hidden(&self, number: usize) -> usize {
        self.hidden.range(..=number).next_back().map_or(number, |(_, end)| number.max(*end))
    }

    fn hide(&mut self, number: usize) {
        let hidden = Arc::make_mut(&mut self.hidden);
        let end = hidden.remove(&(number + 1)).unwrap_or(number + 1);
        let touching = hidden.range(..number).next_back().filter(|(_, end)| **end == number);
        let start = touching.map_or(number, |(start, _)| *start);
        hidden.insert(start, end);
    }

    /// Like [`Draft::scan`]. An unchanged entry comes with its number in the base.
    fn merged<'a>(&'a self, start: &[u8]) -> impl Iterator<Item = (Entry<'a>, Option<usize>)> + use<'a> {
        let first = self.skip_hidden(self.base.position(start));
        let numbers = std::iter::successors(Some(first), move |number| Some(self.skip_hidden(*number + 1)));
        let mut base = numbers.map_while(move |number| Some((self.base.entry(number)?, Some(number)))).peekable();
        let mut changes = self.changes.range::<[u8], _>((Bound::Included(start), Bound::Unbounded)).peekable();
        std::iter::from_fn(move || {
            let changed = changes.peek().map(|(key, _)| key.as_slice());
            let unchanged = base.next_if(|((key, _), _)| changed.is_none_or(|changed| *key < changed));
            unchanged.or_else(|| changes.next().map(|(key, value)| ((key.as_slice(), value.as_slice()), None)))
        })
    }
}
