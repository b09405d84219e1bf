//! Answers the steps of a contract that inherits `SharedState`: reads the events, lets the logic fold them, and stores the new map.

mod store;

use std::sync::Arc;

use eigenshift_chain::Chain;
use eigenshift_env::threads::PoolClosed;
use eigenshift_ledger::queue::Position;
use eigenshift_state::{Draft, Page, Settings, Step};
use eigenshift_types::logic::{CallError, Task};
use eigenshift_types::{B256, BlockRef, Bytes, EventLog};
use tokio::sync::Mutex;

pub use self::store::{Meter, Store};
use crate::chain::event_log::Pager;
use crate::chain::feed::Feed;
use crate::diagnosis::causes::Cause;
use crate::diagnosis::reason;

/// Why this node cannot take part in shared state at the moment. None of these is the logic's fault.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MapError {
    #[error("this node does not have the shared map {0}; it abstains until it has a copy from another member")]
    Missing(B256),
    #[error("the shared map cannot be stored or read: {0}; check the disk")]
    Disk(#[from] std::io::Error),
    #[error("the versions of the shared map take {0} bytes; old ones are deleted when the chain finalizes blocks")]
    TooManyVersions(u64),
    #[error("the disk has only {0} bytes free, too few for the shared map; free some space")]
    DiskFull(u64),
    #[error(transparent)]
    Chain(#[from] eigenshift_chain::Error),
    #[error(transparent)]
    Stopped(#[from] PoolClosed),
}

impl From<MapError> for CallError {
    fn from(error: MapError) -> Self {
        match error {
            MapError::Missing(_) => Self::Internal(reason::encode(Cause::StateMissing, error)),
            MapError::Chain(_) => Self::Unavailable(error.to_string()),
            _ => Self::Internal(error.to_string()),
        }
    }
}

/// The events of the latest step that has no result. A retry continues with them, so a slow endpoint only delays the step.
#[derive(Default)]
struct Reading {
    pager: Pager,
    page: Option<((Step, BlockRef), Page)>,
}

/// The shared state of one version of an AVS's logic.
pub struct SharedState {
    pub(crate) store: Arc<Store>,
    pub(crate) settings: Settings,
    chain: Arc<dyn Chain>,
    is_shadow: bool,
    /// Held during a step, which bounds the memory.
    reading: Mutex<Reading>,
}

impl SharedState {
    /// All versions of an AVS's logic must have the same `store`. A shadow, whose responses are never signed, stores nothing.
    #[must_use]
    pub fn new(store: Arc<Store>, settings: Settings, chain: Arc<dyn Chain>, is_shadow: bool) -> Self {
        Self { store, settings, chain, is_shadow, reading: Mutex::default() }
    }

    /// Returns the response to a step, whose map is then durable. `fold` applies the events; it is not called without any.
    pub async fn step(
        &self,
        task: &Task,
        fold: impl AsyncFnOnce(&[EventLog], Draft) -> Result<Draft, CallError>,
    ) -> Result<Bytes, CallError> {
        let step = Step::of_request(&task.request, task.service.service_manager).ok_or_else(|| {
            CallError::InvalidTask("expected a Step of the service manager, which must inherit SharedState".to_owned())
        })?;
        let mut reading = self.reading.lock().await;
        let start = self.store.load(step.start.root).await?.ok_or(MapError::Missing(step.start.root))?;
        let page = self.read(&mut reading, step, task.reference_block).await?;
        let mut draft = Draft::new(start, self.settings.bytes);
        if !page.events().is_empty() {
            draft = fold(page.events(), draft).await?;
        }
        let block = (!self.is_shadow).then_some(task.reference_block.number);
        let response = page.response(self.store.commit(draft, step.start.root, block, self.settings.bytes).await?);
        reading.page = None;
        Ok(response)
    }

    #[eigenshift_env::boxed]
    async fn read<'a>(&self, reading: &'a mut Reading, step: Step, asked_in: BlockRef) -> Result<&'a Page, MapError> {
        let chain = &*self.chain;
        let Reading { pager, page } = reading;
        page.take_if(|(known, _)| *known != (step, asked_in));
        let (_, page) =
            page.get_or_insert_with(|| ((step, asked_in), Page::new(&step, asked_in.number, &self.settings)));
        let feed = Feed { filters: self.settings.filters.clone(), ..Feed::default() };
        // Logs are read by block number. They belong to the signed parent hash only while it is canonical.
        let parent = BlockRef { number: asked_in.number.saturating_sub(1), hash: step.parentHash };
        let check_parent = async || match chain.is_canonical(parent).await {
            Ok(false) => Err(eigenshift_chain::Error::UnknownBlock(parent.hash)),
            checked => checked.map(drop),
        };
        check_parent().await?;
        while let Some(unread) = page.unread() {
            let read = pager.read(chain, &feed, Position::start_of(*unread.start()), *unread.end()).await?;
            check_parent().await?;
            page.add(read.events.into_iter().map(|event| event.log), read.last_block);
        }
        Ok(&*page)
    }
}
