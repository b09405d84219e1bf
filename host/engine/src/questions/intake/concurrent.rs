//! Gathers the observations (the operators' signed values) for several new tasks concurrently, so that a slow data source delays only the
//! tasks that use it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_ledger::TriggerId;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::sync::oneshot::{self, error::TryRecvError};

use crate::context::AvsContext;
use crate::tasks::create::admission::Capacity;
use crate::tasks::create::{Firing, TaskCreator, TriggerError, Triggered};
use crate::tasks::observe::schedule::SPARE_GATHERS;

/// How often callers poll for the outcome of a trigger. The task itself is not delayed by this.
pub(crate) const RESULT_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum number of events whose creations gather observations, or wait for their turn. Timer slots have as many.
const MAX_CONCURRENT: usize = 64;
/// Once this many task creations are tracked, the finished ones are discarded. Finished creations accumulate because no caller polls a
/// trigger that already has its task, or a timer slot that has passed.
const MAX_RESULTS: usize = 2048;

type CreationResult = Result<Triggered, TriggerError>;

pub(crate) struct ConcurrentCreator {
    pub creator: TaskCreator,
    event_permits: Arc<Semaphore>,
    /// A backlog of events would take each shared permit as soon as it is free.
    slot_permits: Arc<Semaphore>,
    started: Mutex<BTreeMap<TriggerId, oneshot::Receiver<CreationResult>>>,
}

impl ConcurrentCreator {
    pub fn new(creator: TaskCreator) -> Self {
        let permits = || Arc::new(Semaphore::new(MAX_CONCURRENT));
        Self { creator, event_permits: permits(), slot_permits: permits(), started: Mutex::default() }
    }

    /// Discards the outcomes for events, which may be the verdicts of a former bundle.
    pub fn forget_events(&self) {
        self.started.lock().retain(|id, _| !matches!(id, TriggerId::Event { .. }));
    }

    /// Like [`TaskCreator::create`], but returns none while the creation continues in the background.
    pub async fn create(&self, ctx: &AvsContext, mut firing: Firing) -> Option<CreationResult> {
        let id = firing.id.clone();
        let ended = self.started.lock().get_mut(&id).map(oneshot::Receiver::try_recv);
        match ended {
            Some(Err(TryRecvError::Empty)) => return None,
            Some(Ok(Err(TriggerError::Observing))) => drop(self.started.lock().remove(&id)),
            Some(ended) => {
                self.started.lock().remove(&id);
                return Some(ended.unwrap_or_else(|_| Err(TriggerError::not_now("task creation panicked"))));
            }
            None => {}
        }
        if self.creator.gathers.is_pending(&id) {
            return None;
        }
        let free = ctx.ledger.read(Capacity::of).available();
        if free == 0 || ctx.active_logic().is_none_or(|logic| logic.observer().is_none()) {
            let created = self.creator.create(firing, Duration::ZERO).await;
            return (created != Err(TriggerError::Observing)).then_some(created);
        }
        firing.prepared = None;
        let permits = if matches!(id, TriggerId::Event { .. }) { &self.event_permits } else { &self.slot_permits };
        let is_within_capacity = MAX_CONCURRENT - permits.available_permits() < free + SPARE_GATHERS;
        if let Some(permit) = Arc::clone(permits).try_acquire_owned().ok().filter(|_| is_within_capacity) {
            let mut started = self.started.lock();
            if started.len() >= MAX_RESULTS {
                started.retain(|_, result| matches!(result.try_recv(), Err(TryRecvError::Empty)));
            }
            let (sender, result) = oneshot::channel();
            let creator = self.creator.clone();
            started.insert(id.clone(), result);
            ctx.spawn(async move {
                let created = creator.create(firing, Duration::ZERO).await;
                if let Err(error @ TriggerError::NotObserved(_)) = &created {
                    tracing::warn!(trigger = ?id, "{error}");
                }
                drop((permit, sender.send(created)));
            });
        }
        None
    }
}
