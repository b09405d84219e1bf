//! A shared map in memory, and events to fold into it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use alloy_sol_types::SolEvent;

use crate::shared_state::{Abi, Entry, Map, StateError};
use crate::{Address, B256, BlockId, EventLog};

/// Returns an empty map for [`Fold::step`](crate::shared_state::Fold::step). It is never full.
#[must_use]
pub fn shared_map<K: Abi, V: Abi>() -> Map<K, V> {
    Map::new()
}

/// Returns the log of an event in the block `number`. Its other fields, such as the contract's address, are zero.
#[must_use]
pub fn event(number: u64, event: &impl SolEvent) -> EventLog {
    let (topics, data) = event.encode_log_data().split();
    let block = BlockId { number, hash: B256::ZERO };
    EventLog { address: Address::ZERO, topics, data: data.into(), block, transaction_hash: B256::ZERO, log_index: 0 }
}

#[derive(Clone, Default)]
pub(crate) struct MemoryStore(Rc<RefCell<BTreeMap<Vec<u8>, Vec<u8>>>>);

impl MemoryStore {
    pub(crate) fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StateError> {
        Ok(self.0.borrow().get(key).cloned())
    }

    pub(crate) fn set(&self, key: &[u8], value: Option<&[u8]>) -> Result<(), StateError> {
        if !(1..=256).contains(&key.len()) || value.is_some_and(|value| value.len() > 16 << 10) {
            return Err(StateError::Invalid);
        }
        match value {
            Some(value) => self.0.borrow_mut().insert(key.to_vec(), value.to_vec()),
            None => self.0.borrow_mut().remove(key),
        };
        Ok(())
    }

    pub(crate) fn first_from(&self, start: &[u8]) -> Result<Option<Entry>, StateError> {
        let map = self.0.borrow();
        Ok(map.range(start.to_vec()..).next().map(|(key, value)| (key.clone(), value.clone())))
    }
}
