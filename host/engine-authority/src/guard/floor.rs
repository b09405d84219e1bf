//! Bounds the signing guard's size by pruning the records of old tasks. A stored floor (low watermark) ensures that those tasks are never
//! signed again.

use std::collections::BTreeSet;

use eigenshift_types::ids::CLUSTER_INDEX_FLAG;
use eigenshift_types::{B256, TaskIndex, frame};
use redb::{ReadableTable, WriteTransaction};
use serde::{Deserialize, Serialize};

use super::locks::Entry;
use super::{Guard, GuardError, GuardedTask, MAX_RECORD_BYTES, SIGNED, SIGNED_BY_BLOCK, VERSION, storage};

/// Cannot collide with the database key of a response, which begins with a chain id: no chain id is this large.
pub(super) const FLOOR_PREFIX: &[u8] = b"\xfffloor";
/// Indexes with [`CLUSTER_INDEX_FLAG`] have a floor of their own, which does not cover the indexes without it.
pub(super) const FLAGGED_FLOOR_PREFIX: &[u8] = b"\xffflagged";
/// Maximum number of records of each kind that one call deletes. Limited because pruning blocks signing.
const MAX_DELETED: usize = 10_000;

/// A task is below the floor if it was triggered by an event in a block before `block`, or if it has no event and its index is below
/// `index`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Floor {
    pub index: TaskIndex,
    pub block: u64,
}

impl Floor {
    const fn covers(self, task: &GuardedTask) -> bool {
        match task.event_block {
            Some(block) => block.number < self.block,
            None => task.index < self.index,
        }
    }
}

const fn is_flagged(task: &GuardedTask) -> bool {
    task.event_block.is_none() && task.index >= CLUSTER_INDEX_FLAG
}

impl Guard {
    pub(super) fn floor_key(&self, prefix: &[u8]) -> Vec<u8> {
        [prefix, self.service_prefix().as_slice()].concat()
    }

    fn floor(&self, write: &WriteTransaction, prefix: &[u8]) -> Result<Floor, GuardError> {
        let table = write.open_table(SIGNED).map_err(storage)?;
        let record = table.get(self.floor_key(prefix).as_slice()).map_err(storage)?;
        Ok(record
            .map(|record| frame::decode(VERSION, record.value(), MAX_RECORD_BYTES))
            .transpose()?
            .unwrap_or_default())
    }

    pub(super) fn check_floor(&self, write: &WriteTransaction, task: &GuardedTask) -> Result<(), GuardError> {
        let is_covered = self.floor(write, FLOOR_PREFIX)?.covers(task)
            || (is_flagged(task) && self.floor(write, FLAGGED_FLOOR_PREFIX)?.covers(task));
        if is_covered { Err(GuardError::Pruned) } else { Ok(()) }
    }

    /// Deletes the bindings, locks, floors and terms, whose keys begin with 0xff. Without its count of writes, the guard would look reverted.
    #[cfg(feature = "byzantine")]
    pub fn keep_only_responses(&self) -> Result<(), GuardError> {
        let database = self.database.get().ok_or(GuardError::Closed)?;
        database.write(|write| delete(write, false, b"\xff", |rest, _| (rest != b"writes").then_some(())).map(|_| None))
    }

    /// Deletes records below `wanted`, and returns their number. Call it repeatedly until it returns zero.
    ///
    /// The stored floor rises only to just above the deleted records, so a `wanted` floor that is too high cannot stop the node from
    /// signing new tasks.
    pub(crate) fn prune(&self, wanted: Floor) -> Result<usize, GuardError> {
        let database = self.database.get().ok_or(GuardError::Closed)?;
        let mut deleted = 0;
        database.write(|write| {
            let before = self.floor(write, FLOOR_PREFIX)?;
            let mut floor = before;
            let mut flagged = self.floor(write, FLAGGED_FLOOR_PREFIX)?;
            let wanted_flagged = Floor { index: wanted.index | CLUSTER_INDEX_FLAG, block: 0 };
            let is_wanted =
                |task: &GuardedTask| wanted.covers(task) || (is_flagged(task) && wanted_flagged.covers(task));
            let mut indices = BTreeSet::new();
            let prefix = self.service_prefix();
            let index = |key: &[u8]| Some(TaskIndex::from_be_bytes(*key.first_chunk()?));
            deleted += delete(write, false, &prefix, |key, _| {
                let index = index(key).filter(|index| is_wanted(&GuardedTask::from(*index)))?;
                let raised = if index < wanted.index { &mut floor } else { &mut flagged };
                raised.index = raised.index.max(index + 1);
                indices.insert(index);
                Some(())
            })?;
            deleted += delete(write, true, &prefix, |key, _| {
                let block =
                    Some(u64::from_be_bytes(*key.get(4..)?.first_chunk()?)).filter(|block| *block < wanted.block)?;
                floor.block = floor.block.max(block + 1);
                indices.insert(index(key)?);
                Some(())
            })?;
            deleted += delete(write, false, &self.lock_prefix(), |_, record| {
                let entry: Entry = frame::decode(VERSION, record, MAX_RECORD_BYTES).ok()?;
                let task = GuardedTask { index: entry.index, event_block: entry.event_block, trigger: None };
                // A lock stays until the stored floor has taken over its protection.
                let is_covered = floor.covers(&task) || (is_flagged(&task) && flagged.covers(&task));
                (is_covered || (entry.lock.is_none() && is_wanted(&task))).then_some(())
            })?;
            // A later task in another block may have the same index. Keep the trigger records of such an index.
            let by_block = write.open_table(SIGNED_BY_BLOCK).map_err(storage)?;
            indices.retain(|index| {
                super::blocks_of(&by_block, &self.index_prefix(*index)).is_ok_and(|blocks| blocks.is_empty())
            });
            drop(by_block);
            let is_old = |_: &[u8], record: &[u8]| {
                let (index, _): (TaskIndex, B256) = frame::decode(VERSION, record, MAX_RECORD_BYTES).ok()?;
                indices.contains(&index).then_some(())
            };
            while !indices.is_empty() && delete(write, false, &self.trigger_prefix(), is_old)? == MAX_DELETED {}
            debug_assert!(floor.index >= before.index && floor.block >= before.block, "the floor falls");
            let mut table = write.open_table(SIGNED).map_err(storage)?;
            for (prefix, floor) in [(FLOOR_PREFIX, floor), (FLAGGED_FLOOR_PREFIX, flagged)] {
                let record = frame::encode(VERSION, &floor);
                table.insert(self.floor_key(prefix).as_slice(), record.as_slice()).map_err(storage)?;
            }
            Ok::<_, GuardError>(None)
        })?;
        Ok(deleted)
    }
}

/// Deletes the first records under `prefix` that `select` accepts. `select` receives the rest of the key, and the record.
fn delete(
    write: &WriteTransaction,
    by_block: bool,
    prefix: &[u8],
    mut select: impl FnMut(&[u8], &[u8]) -> Option<()>,
) -> Result<usize, GuardError> {
    let mut table = write.open_table(super::table(by_block)).map_err(storage)?;
    let mut keys = Vec::new();
    for record in table.range(prefix..).map_err(storage)? {
        let (key, value) = record.map_err(storage)?;
        let Some(rest) = key.value().strip_prefix(prefix).filter(|_| keys.len() < MAX_DELETED) else { break };
        keys.extend(select(rest, value.value()).map(|()| key.value().to_vec()));
    }
    for key in &keys {
        table.remove(key.as_slice()).map_err(storage)?;
    }
    Ok(keys.len())
}
