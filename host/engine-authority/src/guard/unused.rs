//! Finds task indexes under which the operator has never signed.

use std::ops::RangeInclusive;

use eigenshift_types::ids::CLUSTER_INDEX_FLAG;
use eigenshift_types::{TaskIndex, frame};

use super::floor::{FLAGGED_FLOOR_PREFIX, FLOOR_PREFIX};
use super::{Floor, Guard, GuardError, MAX_RECORD_BYTES, SIGNED, SIGNED_BY_BLOCK, VERSION, storage};

impl Guard {
    /// Whether these indexes are above the floor and have no record, both with and without [`CLUSTER_INDEX_FLAG`].
    pub fn is_unused(&self, indexes: &RangeInclusive<TaskIndex>) -> Result<bool, GuardError> {
        let database = self.database.get().ok_or(GuardError::Closed)?;
        let read = database.begin_read().map_err(storage)?;
        let signed = read.open_table(SIGNED).map_err(storage)?;
        let by_block = read.open_table(SIGNED_BY_BLOCK).map_err(storage)?;
        for (flag, floor_prefix) in [(0, FLOOR_PREFIX), (CLUSTER_INDEX_FLAG, FLAGGED_FLOOR_PREFIX)] {
            let first = *indexes.start() | flag;
            if let Some(record) = signed.get(self.floor_key(floor_prefix).as_slice()).map_err(storage)? {
                let floor: Floor = frame::decode(VERSION, record.value(), MAX_RECORD_BYTES)?;
                if floor.index > first {
                    return Ok(false);
                }
            }
            let from = self.index_prefix(first);
            let to = self.index_prefix(*indexes.end() | flag);
            for table in [&signed, &by_block] {
                let next = table.range(from.as_slice()..).map_err(storage)?.next().transpose().map_err(storage)?;
                if next.is_some_and(|(key, _)| key.value() < to.as_slice() || key.value().starts_with(&to)) {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }
}
