//! The import and the export of `eigenshift:state`.

use super::Adapter;
use super::convert::event_log;
use crate::shared_state::{Entry, Fold, Map, StateError};
use crate::wit::lifecycle::eigenshift::avs::types as wire;
use crate::wit::shared_state::eigenshift::state::store;
use crate::wit::shared_state::exports::eigenshift::state::fold;
use crate::{ChainError, TaskError, log};

impl<A: Fold> fold::Guest for Adapter<A> {
    fn step(events: Vec<wire::EventLog>) -> Result<(), wire::TaskError> {
        log::report_panics();
        let events: Result<Vec<_>, _> = events.into_iter().map(event_log).collect();
        Ok(A::step(&events.map_err(|bad| TaskError::Other(bad.to_string()))?, &mut Map::new())?)
    }
}

impl From<store::StoreError> for StateError {
    fn from(error: store::StoreError) -> Self {
        match error {
            store::StoreError::AccessDenied => Self::AccessDenied,
            store::StoreError::Invalid => Self::Invalid,
            store::StoreError::Full => Self::Full,
        }
    }
}

/// The host's map.
#[derive(Clone, Default)]
pub(crate) struct Store(());

impl Store {
    pub(crate) fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StateError> {
        Ok(store::get(key)?)
    }

    pub(crate) fn set(&self, key: &[u8], value: Option<&[u8]>) -> Result<(), StateError> {
        Ok(store::set(key, value)?)
    }

    pub(crate) fn timestamp(&self, block: u64) -> Result<u64, ChainError> {
        Ok(super::chain::header(Some(block))?.timestamp)
    }

    pub(crate) fn first_from(&self, start: &[u8]) -> Result<Option<Entry>, StateError> {
        Ok(store::scan(start, 1)?.pop().map(|entry| (entry.key, entry.value)))
    }
}
