//! A shared map in memory, and events to fold into it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use alloy_sol_types::SolEvent;

use crate::shared_state::{Abi, Entry, Map, StateError};
use crate::{Address, B256, BlockId, ChainError, EventLog};

/// Returns an empty map for [`Fold::step`](crate::shared_state::Fold::step). It is never full.
#[must_use]
pub fn shared_map<K: Abi, V: Abi>() -> Map<K, V> {
    Map::new()
}

/// Sets what [`Map::timestamp`] returns for the events of the block `number`.
pub fn set_timestamp<K, V>(map: &mut Map<K, V>, number: u64, timestamp: u64) {
    map.store.timestamps.insert(number, timestamp);
}

/// Returns the log of an event in the block `number`. Its other fields, such as the contract's address, are zero.
#[must_use]
pub fn event(number: u64, event: &impl SolEvent) -> EventLog {
    let (topics, data) = event.encode_log_data().split();
    let block = BlockId { number, hash: B256::ZERO };
    EventLog { address: Address::ZERO, topics, data: data.into(), block, transaction_hash: B256::ZERO, log_index: 0 }
}

#[derive(Clone, Default)]
pub(crate) struct MemoryStore {
    entries: Rc<RefCell<BTreeMap<Vec<u8>, Vec<u8>>>>,
    timestamps: BTreeMap<u64, u64>,
}

impl MemoryStore {
    pub(crate) fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StateError> {
        Ok(self.entries.borrow().get(key).cloned())
    }

    pub(crate) fn set(&self, key: &[u8], value: Option<&[u8]>) -> Result<(), StateError> {
        if !(1..=256).contains(&key.len()) || value.is_some_and(|value| value.len() > 16 << 10) {
            return Err(StateError::Invalid);
        }
        match value {
            Some(value) => self.entries.borrow_mut().insert(key.to_vec(), value.to_vec()),
            None => self.entries.borrow_mut().remove(key),
        };
        Ok(())
    }

    pub(crate) fn timestamp(&self, block: u64) -> Result<u64, ChainError> {
        let unknown =
            || ChainError::InvalidArgument(format!("block {block} has no timestamp: call `testing::set_timestamp`"));
        self.timestamps.get(&block).copied().ok_or_else(unknown)
    }

    pub(crate) fn first_from(&self, start: &[u8]) -> Result<Option<Entry>, StateError> {
        let map = self.entries.borrow();
        Ok(map.range(start.to_vec()..).next().map(|(key, value)| (key.clone(), value.clone())))
    }
}
