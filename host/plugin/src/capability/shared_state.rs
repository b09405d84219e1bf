//! Let `step` read and change its draft of the shared map. Nothing here touches a disk, so every result is deterministic.
//!
//! These calls do not count towards `MAX_HOST_CALLS`: a step has at least one event, which may concern every entry. The gate
//! bounds their time, and the size of the map their memory.

use eigenshift_state::{Draft, MAX_KEYS, MAX_PAGE_BYTES, SetError};

use super::CallState;
use super::bindings::eigenshift::state::store::{Entry, Host, StoreError};
use crate::manifest::Import;

pub(crate) const VERSION: &str = "0.1.0";

/// A scan ends with the entry that reaches this size.
const MAX_SCAN_BYTES: usize = 1 << 20;
/// What a change or a scanned entry takes in memory, besides its key and value.
const ENTRY_OVERHEAD_BYTES: usize = 128;
const MIN_ENTRY_BYTES: u64 = 5;

/// Host memory that a step reserves: for the page and its copies, and for changes that replace every entry of the map.
pub(crate) fn step_bytes(map_bytes: u64) -> u64 {
    let entries = (MAX_KEYS as u64).min(map_bytes / MIN_ENTRY_BYTES);
    4 * MAX_PAGE_BYTES as u64 + 2 * (map_bytes + entries * ENTRY_OVERHEAD_BYTES as u64)
}

/// The outer error would abort the plugin call; the inner error is returned to the guest.
type Reply<T> = wasmtime::Result<Result<T, StoreError>>;

impl CallState {
    fn with_draft<T>(&mut self, work: impl FnOnce(&mut Draft) -> Result<T, SetError>) -> Reply<T> {
        let Some(draft) = &mut self.draft else {
            self.log.hint.set_denied(Import::State);
            return Ok(Err(StoreError::AccessDenied));
        };
        Ok(work(draft).map_err(|error| {
            self.log.hint.set(&error.to_string());
            match error {
                SetError::Invalid => StoreError::Invalid,
                SetError::Full => StoreError::Full,
            }
        }))
    }
}

impl Host for CallState {
    fn get(&mut self, key: Vec<u8>) -> Reply<Option<Vec<u8>>> {
        self.with_draft(|draft| Ok(draft.get(&key).map(<[u8]>::to_vec)))
    }

    fn set(&mut self, key: Vec<u8>, value: Option<Vec<u8>>) -> Reply<()> {
        self.with_draft(|draft| draft.set(key, value))
    }

    fn scan(&mut self, start: Vec<u8>, limit: u32) -> Reply<Vec<Entry>> {
        let mut bytes = 0;
        let has_space = |(key, value): &(&[u8], &[u8])| {
            let before = bytes;
            bytes += key.len() + value.len() + ENTRY_OVERHEAD_BYTES;
            before < MAX_SCAN_BYTES
        };
        self.with_draft(|draft| {
            let entries = draft.scan(&start).take(limit as usize).take_while(has_space);
            Ok(entries.map(|(key, value)| Entry { key: key.to_vec(), value: value.to_vec() }).collect())
        })
    }
}
