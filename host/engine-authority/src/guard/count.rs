//! Counts the writes that restrict what the node may sign. The Raft group keeps the count outside the guard, and so
//! detects an older copy.
//!
//! Pruning and unlocks are not counted: a guard that lacks them permits nothing more.

use eigenshift_types::frame;
use redb::{ReadableTable, WriteTransaction};
use tokio::sync::watch;

use super::{AddedRecord, Guard, GuardError, MAX_RECORD_BYTES, SIGNED, VERSION, storage};

/// The count is in [`SIGNED`], so that every release replays it from the journal. No chain id is large enough to collide with this key.
const COUNT_KEY: &[u8] = b"\xffwrites";

pub(super) fn read(write: &WriteTransaction) -> Result<u64, GuardError> {
    let table = write.open_table(SIGNED).map_err(storage)?;
    let Some(record) = table.get(COUNT_KEY).map_err(storage)? else { return Ok(0) };
    Ok(frame::decode(VERSION, record.value(), MAX_RECORD_BYTES)?)
}

impl Guard {
    /// The number of counted writes. A write appears here only once it is durable.
    #[must_use]
    pub fn writes(&self) -> watch::Receiver<u64> {
        self.writes.subscribe()
    }

    /// Commits a change and counts it atomically. `change` returns its records for the journal, or `None` for a full commit.
    pub(super) fn write_counted(
        &self,
        change: impl FnOnce(&WriteTransaction) -> Result<Option<Vec<AddedRecord>>, GuardError>,
    ) -> Result<(), GuardError> {
        self.write_counted_from(0, change)
    }

    /// Like [`Self::write_counted`], and raises the count to at least `min_count`.
    pub(super) fn write_counted_from(
        &self,
        min_count: u64,
        change: impl FnOnce(&WriteTransaction) -> Result<Option<Vec<AddedRecord>>, GuardError>,
    ) -> Result<(), GuardError> {
        let database = self.database.get().ok_or(GuardError::Closed)?;
        let mut count: u64 = 0;
        database.write(|write| {
            let records = change(write)?;
            count = read(write)?.saturating_add(1).max(min_count);
            let record = frame::encode(VERSION, &count);
            write.open_table(SIGNED).map_err(storage)?.insert(COUNT_KEY, record.as_slice()).map_err(storage)?;
            Ok::<_, GuardError>(records.map(|mut records| {
                records.push((false, COUNT_KEY.to_vec().into(), record.into()));
                frame::canonical(&records)
            }))
        })?;
        // Concurrent writers may arrive here in any order.
        self.writes.send_modify(|known| *known = count.max(*known));
        Ok(())
    }
}
