//! Answers the steps of a contract that inherits `SharedState`: reads the events, lets the logic fold them, and stores the new map.

mod events;
mod store;

use std::sync::Arc;

use eigenshift_chain::Chain;
use eigenshift_env::threads::PoolClosed;
use eigenshift_state::{Calls, Draft, Options, Page, Settings, Step};
use eigenshift_types::logic::{CallError, Task};
use eigenshift_types::{B256, Bytes, EventLog};
use tokio::sync::Mutex;

use self::events::Reading;
pub use self::store::part_of;
pub use self::store::{Meter, Store};
use crate::STATE_MISSING;

/// Why this node cannot take part in shared state at the moment. None of these is the logic's fault.
#[derive(Debug, thiserror::Error)]
pub enum MapError {
    #[error("this node does not have the shared map {0}; it abstains until it has a copy from another member")]
    Missing(B256),
    #[error("the shared map cannot be stored or read: {0}; check the disk")]
    Disk(#[from] std::io::Error),
    #[error("the versions of the shared map take {0} bytes; old ones are deleted when the chain finalizes blocks")]
    TooManyVersions(u64),
    #[error(transparent)]
    Chain(#[from] eigenshift_chain::Error),
    #[error(transparent)]
    Stopped(#[from] PoolClosed),
}

impl From<MapError> for CallError {
    fn from(error: MapError) -> Self {
        match error {
            MapError::Missing(_) => Self::Internal(format!("{STATE_MISSING}: {error}")),
            MapError::Chain(_) => Self::Unavailable(error.to_string()),
            _ => Self::Internal(error.to_string()),
        }
    }
}

/// The shared state of one version of an AVS's logic.
pub struct SharedState {
    pub store: Arc<Store>,
    pub settings: Settings,
    /// The Solidity types in which users see keys and values.
    pub key_type: Option<String>,
    pub value_type: Option<String>,
    chain: Arc<dyn Chain>,
    is_shadow: bool,
    /// Held during a step, which bounds the memory.
    reading: Mutex<Reading>,
}

impl SharedState {
    /// All versions of an AVS's logic must have the same `store`. A shadow, whose responses are never signed, stores nothing.
    #[must_use]
    pub fn new(store: Arc<Store>, settings: Settings, chain: Arc<dyn Chain>, is_shadow: bool) -> Self {
        Self { store, settings, key_type: None, value_type: None, chain, is_shadow, reading: Mutex::default() }
    }

    /// Declares the Solidity types of keys and values, such as `address`. They affect only how entries are shown.
    #[must_use]
    pub fn with_types(self, key_type: Option<String>, value_type: Option<String>) -> Self {
        Self { key_type, value_type, ..self }
    }

    /// Of these, timestamps and the division of a large transaction need [`SharedState::step_in_calls`].
    #[must_use]
    pub fn with_options(mut self, options: Options) -> Self {
        self.reading.get_mut().set_options(options);
        self
    }

    /// Returns the response to a step, whose map is then durable. `fold` applies the events; it is not called without any.
    pub async fn step(
        &self,
        task: &Task,
        fold: impl AsyncFnOnce(&[EventLog], Draft) -> Result<Draft, CallError>,
    ) -> Result<Bytes, CallError> {
        let mut reading = self.reading.lock().await;
        let (start, page, mut draft) = self.read(&mut reading, task).await?;
        if !page.events().is_empty() {
            draft = fold(page.events(), draft).await?;
        }
        let response = page.response(self.commit(task, start, draft).await?);
        reading.finish();
        Ok(response)
    }

    /// Like [`SharedState::step`], but `fold` may be called several times, each time with some of the events: see [`Calls`].
    pub async fn step_in_calls(
        &self,
        task: &Task,
        fold: impl AsyncFnOnce(&[EventLog], Draft) -> Result<Draft, CallError> + Copy,
    ) -> Result<Bytes, CallError> {
        let mut reading = self.reading.lock().await;
        let (start, page, draft) = self.read(&mut reading, task).await?;
        let mut calls = Calls::new(page, draft);
        while let Some((events, draft)) = calls.next_call() {
            let result = fold(events, draft).await;
            calls.record(result)?;
        }
        let response = page.response(self.commit(task, start, calls.into_draft()).await?);
        reading.finish();
        Ok(response)
    }

    /// Returns the root that a step starts from, its events, and a draft of that root's map.
    async fn read<'a>(&'a self, reading: &'a mut Reading, task: &Task) -> Result<(B256, &'a Page, Draft), CallError> {
        let step = Step::of_request(&task.request, task.service.service_manager).ok_or_else(|| {
            CallError::InvalidTask("expected a Step of the service manager, which must inherit SharedState".to_owned())
        })?;
        let root = step.start.root;
        let map = self.store.load(root).await?.ok_or(MapError::Missing(root))?;
        let page =
            reading.read(&*self.chain, &self.settings, step, task.reference_block).await.map_err(MapError::Chain)?;
        Ok((root, page, Draft::new(map, self.settings.bytes)))
    }

    async fn commit(&self, task: &Task, start: B256, draft: Draft) -> Result<B256, MapError> {
        let block = (!self.is_shadow).then_some(task.reference_block.number);
        self.store.commit(draft, start, block, self.settings.bytes).await
    }
}
