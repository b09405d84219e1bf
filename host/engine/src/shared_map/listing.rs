//! Lists a version of the shared map in pages.
//!
//! A cursor is an offset in the version's file, which is the same on all members. A page therefore costs one bounded read, and the
//! node remembers nothing about its readers.

use eigenshift_engine_logic::shared_map::part_of;
use eigenshift_state::{FIRST_ENTRY, MAX_KEY_BYTES, MAX_VALUE_BYTES, read_entries};
use eigenshift_types::{B256, Bytes};

use super::{MapKeeper, ProofError};
use crate::status::{StateEntry, StatePage};

/// The part of the file that one page covers at most. It holds several of the largest entries.
const PAGE_BYTES: usize = 4 * (MAX_KEY_BYTES + MAX_VALUE_BYTES);

impl MapKeeper {
    pub async fn list(&self, root: Option<B256>, cursor: Option<u32>, limit: usize) -> Result<StatePage, ProofError> {
        let (store, _) = self.store().ok_or(ProofError::NoState)?;
        if cursor.is_some() && root.is_none() {
            return Err(ProofError::InvalidCursor);
        }
        let offset = cursor.map_or(FIRST_ENTRY, |cursor| cursor as usize);
        let current = self.view.lock().map.clone();
        let root = root.or_else(|| current.as_ref().map(|map| map.root())).ok_or(ProofError::Missing)?;
        let (part, length) = if let Some(map) = current.filter(|map| map.root() == root) {
            part_of(&map, offset, PAGE_BYTES)
        } else {
            // The keeper reports a failing disk.
            let read = store.read_part(root, offset, PAGE_BYTES).await.map_err(|_| ProofError::Missing)?;
            read.ok_or(ProofError::UnknownRoot(root))?
        };
        let (entries, cursor) = page(&part, offset, length, limit)?;
        let (key_type, value_type) = self.types();
        Ok(StatePage { root, key_type, value_type, entries, cursor })
    }
}

/// Returns the first entries of `part`, and the next cursor. `part` begins at `offset` in a file of `length` bytes.
fn page(part: &[u8], offset: usize, length: usize, limit: usize) -> Result<(Vec<StateEntry>, Option<u32>), ProofError> {
    let (entries, bytes) = read_entries(part, limit.max(1));
    let is_empty_map = offset == FIRST_ENTRY && length == FIRST_ENTRY;
    if offset < FIRST_ENTRY || (entries.is_empty() && !is_empty_map) {
        return Err(ProofError::InvalidCursor);
    }
    let entries = entries
        .into_iter()
        .map(|(key, value)| StateEntry { key: Bytes::copy_from_slice(key), value: Bytes::copy_from_slice(value) });
    let end = offset + bytes;
    Ok((entries.collect(), (end < length).then_some(end as u32)))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use eigenshift_state::{Draft, MAX_BYTES, Map};

    use super::*;

    fn page_of(map: &Map, offset: usize, limit: usize) -> Result<(Vec<StateEntry>, Option<u32>), ProofError> {
        let (part, length) = part_of(map, offset, PAGE_BYTES);
        page(&part, offset, length, limit)
    }

    #[test]
    fn the_pages_hold_each_entry_once_and_in_order() {
        let entry = |number: u8| StateEntry {
            key: vec![number; MAX_KEY_BYTES].into(),
            value: vec![number; usize::from(number % 3) * MAX_VALUE_BYTES / 2].into(),
        };
        for (count, limit) in [(0, 1), (1, 1), (40, 0), (40, 3), (40, 1000)] {
            let expected: Vec<StateEntry> = (0..count).map(entry).collect();
            let mut draft = Draft::new(Arc::default(), MAX_BYTES);
            for entry in &expected {
                draft.set(entry.key.to_vec(), Some(entry.value.to_vec())).unwrap();
            }
            let map = draft.commit();
            let mut listed = Vec::new();
            let mut offset = Some(FIRST_ENTRY);
            while let Some(start) = offset {
                let (entries, cursor) = page_of(&map, start, limit).unwrap();
                assert!(entries.len() <= limit.max(1));
                listed.extend(entries);
                offset = cursor.map(|cursor| cursor as usize);
            }
            assert_eq!(listed, expected);
            for outside in [0, map.file().len() + 1, u32::MAX as usize] {
                assert_eq!(page_of(&map, outside, limit), Err(ProofError::InvalidCursor));
            }
        }
    }
}
