//! A destination's files in the data directory: its cursor, and the request to skip an answer.
//!
//! Only the relay that holds the directory's lock writes a cursor. It replaces the file atomically, so `status` and `skip` need no lock.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use eigenshift_env::Disk;
use eigenshift_env::disk::is_corruption;
use eigenshift_types::{Address, B256, keccak256};
use serde::{Deserialize, Serialize};

use crate::destination::{Answer, Outcome, Position};
use crate::error::RelayError;

const FORMAT: u32 = 1;
const MAX_FILE_BYTES: u64 = 1 << 20;
/// The log has the older ones.
const MAX_REFUSALS: usize = 100;

/// Whose deliveries a cursor counts. A webhook may change its URL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Owner {
    pub chain_id: u64,
    pub contract: Address,
    pub mirror: Option<Address>,
}

/// An answer that a destination has not received.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Undelivered {
    pub index: u32,
    pub transaction: B256,
    pub position: Position,
}

impl Undelivered {
    pub(crate) const fn of(answer: &Answer) -> Self {
        Self { index: answer.index, transaction: answer.transaction, position: answer.position }
    }
}

/// Invariant: each answer between the destination's first block and `next` counts once, in `delivered` or in `refused`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cursor {
    format: u32,
    pub(crate) owner: Owner,
    pub next: Position,
    pub delivered: u64,
    /// Includes the skipped answers.
    pub refused: u64,
    /// The newest refused answers with their reasons, oldest first.
    pub refusals: Vec<(Undelivered, String)>,
    /// The answer that holds up the destination.
    pub waiting: Option<Undelivered>,
    /// Why the last attempt failed.
    pub failure: Option<String>,
}

impl Cursor {
    pub(crate) const fn new(owner: Owner, block: u64) -> Self {
        let next = Position { block, log: 0 };
        Self {
            format: FORMAT,
            owner,
            next,
            delivered: 0,
            refused: 0,
            refusals: Vec::new(),
            waiting: None,
            failure: None,
        }
    }

    /// Moves past the next answer.
    pub(crate) fn pass(&mut self, answer: Undelivered, outcome: Outcome) {
        debug_assert!(answer.position >= self.next, "an answer is counted twice");
        self.next = Position { log: answer.position.log.saturating_add(1), ..answer.position };
        self.waiting = None;
        match outcome {
            Outcome::Delivered => self.delivered += 1,
            Outcome::Refused(why) => {
                self.refused += 1;
                self.refusals.push((answer, why));
                if self.refusals.len() > MAX_REFUSALS {
                    self.refusals.remove(0);
                }
            }
        }
    }
}

/// Every call blocks.
#[derive(Clone)]
pub struct Store {
    disk: Arc<dyn Disk>,
    path: PathBuf,
}

pub(crate) fn disk_error(path: &Path, why: impl Display) -> RelayError {
    RelayError::Disk { path: path.to_owned(), why: why.to_string() }
}

impl Store {
    #[must_use]
    pub fn new(disk: &Arc<dyn Disk>, data_dir: &Path, name: &str) -> Self {
        Self { disk: Arc::clone(disk), path: data_dir.join(format!("{name}.cursor")) }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// `None` before the destination's first start.
    pub fn read(&self) -> Result<Option<Cursor>, RelayError> {
        let damaged = || RelayError::DamagedCursor(self.path.clone());
        let bytes = match self.disk.read(&self.path, MAX_FILE_BYTES) {
            Ok(Some(bytes)) => bytes,
            Ok(None) => return Ok(None),
            Err(error) if is_corruption(&error) => return Err(damaged()),
            Err(error) => return Err(disk_error(&self.path, error)),
        };
        let text = String::from_utf8_lossy(&bytes);
        let lines = text.split_once('\n').filter(|(checksum, json)| *checksum == keccak256(json).to_string());
        let cursor = lines.and_then(|(_, json)| serde_json::from_str::<Cursor>(json).ok());
        cursor.filter(|cursor| cursor.format == FORMAT).map(Some).ok_or_else(damaged)
    }

    pub(crate) fn write(&self, cursor: &Cursor) -> Result<(), RelayError> {
        let json = serde_json::to_string(cursor).map_err(|why| disk_error(&self.path, why))?;
        let text = format!("{}\n{json}", keccak256(&json));
        self.disk.write_atomic(&self.path, text.as_bytes()).map_err(|why| disk_error(&self.path, why))
    }

    /// The request is the file's name. It cannot hit a later answer, and the relay needs no permission to read the file.
    fn skip_path(&self, position: Position) -> PathBuf {
        self.path.with_extension(format!("skip-{}-{}", position.block, position.log))
    }

    /// Asks the relay to give up the waiting answer, and returns that. `None` if no answer is waiting.
    pub fn request_skip(&self) -> Result<Option<Undelivered>, RelayError> {
        let Some(waiting) = self.read()?.and_then(|cursor| cursor.waiting) else { return Ok(None) };
        let path = self.skip_path(waiting.position);
        self.disk.write_atomic(&path, &[]).map_err(|why| disk_error(&path, why))?;
        Ok(Some(waiting))
    }

    pub(crate) fn has_skip(&self, position: Position) -> Result<bool, RelayError> {
        let path = self.skip_path(position);
        Ok(self.disk.usage(&path).map_err(|why| disk_error(&path, why))?.is_some())
    }

    pub(crate) fn remove_skip(&self, position: Position) -> Result<(), RelayError> {
        let path = self.skip_path(position);
        self.disk.remove(&path).map_err(|why| disk_error(&path, why))
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_env::Env;

    use super::*;

    #[test]
    fn a_changed_or_truncated_cursor_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let store = Store::new(&Env::real().disk, folder.path(), "shop");
        assert_eq!(store.read().unwrap(), None);
        let cursor = Cursor::new(Owner { chain_id: 1, contract: Address::ZERO, mirror: None }, 700);
        store.write(&cursor).unwrap();
        assert_eq!(store.read().unwrap(), Some(cursor));
        let text = std::fs::read_to_string(store.path()).unwrap();
        for damaged in [text.replace(":700", ":900"), text[..text.len() - 1].to_owned(), String::new()] {
            std::fs::write(store.path(), damaged).unwrap();
            assert_eq!(store.read().unwrap_err().code(), "relay-cursor-damaged");
        }
    }

    eigenshift_testing::test_each_release!(V0_6.., the_configuration_and_the_cursor_of_a_release_are_read_whole);

    fn the_configuration_and_the_cursor_of_a_release_are_read_whole(release: eigenshift_testing::releases::Release) {
        let config = crate::config::Config::read(&release.frozen().join("config/every-key.relay.toml")).unwrap();
        assert_eq!(Vec::from_iter(config.names()), ["shop", "base"]);
        let cursor = Store::new(&Env::real().disk, &release.frozen().join("relay"), "shop").read().unwrap().unwrap();
        assert_eq!((cursor.delivered, cursor.refused, cursor.refusals.len()), (1, 1, 1));
        assert_eq!(cursor.waiting.map(|answer| answer.index), Some(99));
    }
}
