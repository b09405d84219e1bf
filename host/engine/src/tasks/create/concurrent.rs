//! Creates the tasks of many triggers at once, if they wait for observations. So a slow service holds up only its own tasks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_ledger::TriggerId;
use eigenshift_types::BlockRef;
use eigenshift_types::logic::Trigger;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::sync::oneshot::{self, error::TryRecvError};

use crate::context::AvsContext;
use crate::tasks::create::{TaskCreator, TriggerError, Triggered, free_places, has_room};

/// When to ask again for the result of a trigger. Its task does not wait for that.
pub(crate) const LOOK_AGAIN: Duration = Duration::from_millis(250);
/// Triggers for which the leader gathers at a time.
const MOST: usize = 64;
/// How many more than there is room for. These keep a slow service from holding up a cluster that has one task open at a time.
const SPARE: usize = 4;
/// Nobody asks for the result of a trigger that has its task, or of a timer's past slot.
const MOST_RESULTS: usize = 2048;

type Created = Result<Triggered, TriggerError>;

pub(crate) struct AtOnce {
    pub creator: TaskCreator,
    places: Arc<Semaphore>,
    begun: Mutex<BTreeMap<TriggerId, oneshot::Receiver<Created>>>,
}

impl AtOnce {
    pub fn new(creator: TaskCreator) -> Self {
        Self { creator, places: Arc::new(Semaphore::new(MOST)), begun: Mutex::default() }
    }

    /// Creates a trigger's task as [`TaskCreator::create`] does. Returns none while that goes on in the background.
    pub async fn create(
        &self,
        ctx: &AvsContext,
        id: TriggerId,
        trigger: Trigger,
        block: Option<BlockRef>,
    ) -> Option<Created> {
        let ended = self.begun.lock().get_mut(&id).map(oneshot::Receiver::try_recv);
        match ended {
            Some(Err(TryRecvError::Empty)) => return None,
            Some(ended) => {
                self.begun.lock().remove(&id);
                return Some(ended.unwrap_or_else(|_| Err(TriggerError::not_now("the creation panicked"))));
            }
            None => {}
        }
        if ctx.active_logic().is_none_or(|logic| logic.observer().is_none()) || !ctx.ledger.read(has_room) {
            return Some(self.creator.create(&id, &trigger, block, Duration::ZERO).await);
        }
        let free = ctx.ledger.read(free_places);
        let is_useful = MOST - self.places.available_permits() < free + SPARE;
        if let Some(place) = Arc::clone(&self.places).try_acquire_owned().ok().filter(|_| is_useful) {
            let mut begun = self.begun.lock();
            if begun.len() >= MOST_RESULTS {
                begun.retain(|_, result| matches!(result.try_recv(), Err(TryRecvError::Empty)));
            }
            let ((sender, result), creator) = (oneshot::channel(), self.creator.clone());
            begun.insert(id.clone(), result);
            ctx.spawn(async move {
                let created = creator.create(&id, &trigger, block, Duration::ZERO).await;
                if let Err(error @ TriggerError::NotObserved(_)) = &created {
                    tracing::warn!(trigger = ?id, "{error}");
                }
                drop((place, sender.send(created)));
            });
        }
        None
    }
}
