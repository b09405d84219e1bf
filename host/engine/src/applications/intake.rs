//! Admits the requests of applications at the leader, and tracks them on every member.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_engine_logic::triggers;
use eigenshift_ledger::{State, TriggerId};
use eigenshift_types::Bytes;
use eigenshift_types::logic::Trigger;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::rate::RecentRequests;
use crate::context::AvsContext;
use crate::context::applications::key_of;
use crate::peers::bodies::Admission;
use crate::tasks::create::admission::{ApplicationShare, Work};
use crate::tasks::create::{Firing, TaskCreator, TriggerError, Triggered};

/// How long a request waits for capacity, or for its turn to be sent to the leader.
const CAPACITY_TIMEOUT: Duration = Duration::from_secs(3);

/// Maximum number of requests that a member has at the leader. They share a connection with its responses to tasks.
const MAX_SENT_REQUESTS: usize = 16;

/// Maximum number of requests at the leader, from all members. Further ones are refused at once.
const MAX_RECEIVED_REQUESTS: usize = 64;

/// Maximum number of requests that a member keeps repeating after their clients have stopped waiting.
const MAX_FOLLOWED_REQUESTS: usize = 256;

pub(crate) struct Intake {
    ctx: Arc<AvsContext>,
    creator: TaskCreator,
    /// Whether this node's own configuration has timers.
    has_own_timers: bool,
    recent: Mutex<RecentRequests>,
    /// The keys of the requests that are becoming a task or a plan. Two concurrent requests with one key would send two transactions.
    creating: Mutex<BTreeSet<String>>,
    /// The keys of the requests that this member repeats until their slow gathers end.
    followed: Mutex<BTreeSet<String>>,
    sent: Semaphore,
    received: Semaphore,
}

/// Holds a key in one of the sets of [`Intake`].
pub(crate) struct HeldKey<'a>(&'a Mutex<BTreeSet<String>>, &'a str);

impl Drop for HeldKey<'_> {
    fn drop(&mut self) {
        self.0.lock().remove(self.1);
    }
}

impl Intake {
    pub fn new(ctx: Arc<AvsContext>, creator: TaskCreator, has_own_timers: bool) -> Self {
        Self {
            ctx,
            creator,
            has_own_timers,
            recent: Mutex::default(),
            creating: Mutex::default(),
            followed: Mutex::default(),
            sent: Semaphore::new(MAX_SENT_REQUESTS),
            received: Semaphore::new(MAX_RECEIVED_REQUESTS),
        }
    }

    /// The AVS's limit of tasks per minute. None if it takes no requests from applications.
    pub fn allowed_rate(&self) -> Result<Option<u32>, TriggerError> {
        let logic = self.ctx.active_logic();
        let logic = logic.ok_or_else(|| TriggerError::not_now("the active bundle is not loaded here yet"))?;
        Ok(logic.applications().map(|settings| settings.tasks_per_minute))
    }

    /// Waits until this member may send another request to the leader.
    pub async fn turn_to_send(&self) -> Result<SemaphorePermit<'_>, TriggerError> {
        let permit = self.ctx.env.timeout(CAPACITY_TIMEOUT, self.sent.acquire()).await;
        permit.and_then(Result::ok).ok_or(TriggerError::NoRoom(CAPACITY_TIMEOUT))
    }

    /// Allows one job for each key to repeat a request without its client.
    pub fn follow<'a>(&'a self, key: &'a str) -> Option<HeldKey<'a>> {
        let mut followed = self.followed.lock();
        (followed.len() < MAX_FOLLOWED_REQUESTS && followed.insert(key.to_owned()))
            .then(|| HeldKey(&self.followed, key))
    }

    /// Creates the task of a request, as the leader.
    pub async fn admit(&self, key: &str, payload: Bytes) -> Result<Admission, TriggerError> {
        let ctx = &self.ctx;
        let id = TriggerId::Request { key: key.to_owned() };
        if !ctx.leads() {
            return Err(TriggerError::NotLeader);
        }
        if key_of(&id).is_none() {
            return Err(TriggerError::invalid("the idempotency key is not that of an application"));
        }
        if ctx.authority.is_events_only() {
            return Err(TriggerError::invalid(
                "the leader has `events-only` set, so only contract events create tasks",
            ));
        }
        let Some(per_minute) = self.allowed_rate()? else { return Ok(Admission::NotAllowed) };
        if ctx.ledger.read(|state| state.is_used(&id)) {
            return Ok(Admission::Admitted(Triggered::Used));
        }
        if self.creator.gathers.is_pending(&id) {
            return Err(TriggerError::Observing);
        }
        let _permit = self.received.try_acquire().map_err(|_| TriggerError::NoRoom(Duration::ZERO))?;
        if ctx.setting(|settings| settings.max_open_tasks) < 2 && self.has_other_triggers().await? {
            return Ok(Admission::NoSpareCapacity);
        }
        // A request with a slow gather was counted when that began.
        let is_counted = self.creator.gathers.has_started(&id);
        let admitted = if is_counted { Ok(()) } else { self.recent.lock().admit(key, per_minute, ctx.now()) };
        if let Err(delay) = admitted {
            return Ok(Admission::OverRate { per_minute, seconds: delay.as_secs() + 1 });
        }
        let created = self.create(key, &id, &Trigger::Request(payload)).await;
        // The operators have been asked for observations, which is most of a task's work.
        if matches!(created, Err(TriggerError::NotObserved(_))) {
            self.recent.lock().charge_failure(ctx.now());
        }
        // After `NotNow`, the task may still be committed.
        if !matches!(
            created,
            Ok(Triggered::Task { .. } | Triggered::Planned { .. })
                | Err(TriggerError::NotNow(_) | TriggerError::Observing)
        ) {
            ctx.ledger.read(|state| {
                if !state.is_used(&id) {
                    self.recent.lock().refund(key);
                }
            });
        }
        created.map(Admission::Admitted)
    }

    /// Whether events or timers create tasks too.
    async fn has_other_triggers(&self) -> Result<bool, TriggerError> {
        let logic = self.ctx.active_logic();
        let logic = logic.ok_or_else(|| TriggerError::not_now("the active bundle is not loaded here yet"))?;
        let Some(source) = logic.source() else { return Ok(false) };
        if self.has_own_timers || !source.timers().is_empty() || !source.schedules().is_empty() {
            return Ok(true);
        }
        let feeds = triggers::feeds(logic.as_ref()).await.map_err(TriggerError::Plugin)?;
        Ok(feeds.iter().any(|feed| !feed.is_empty()))
    }

    async fn create(&self, key: &str, id: &TriggerId, trigger: &Trigger) -> Result<Triggered, TriggerError> {
        let ctx = &self.ctx;
        let deadline = ctx.now() + CAPACITY_TIMEOUT;
        let mut changes = ctx.ledger.changes();
        loop {
            changes.mark_unchanged();
            if !ctx.leads() {
                return Err(TriggerError::NotLeader);
            }
            if ctx.ledger.read(|state| state.is_used(id)) {
                return Ok(Triggered::Used);
            }
            if let Some(_creating) = self.start_creating(key) {
                match self.creator.create(Firing::new(id.clone(), trigger.clone(), None), Duration::ZERO).await {
                    Err(TriggerError::NoRoom(_)) => {}
                    done => return done,
                }
            }
            if ctx.now() >= deadline {
                return Err(TriggerError::NoRoom(CAPACITY_TIMEOUT));
            }
            // Other triggers can stop waiting without a change of the ledger.
            if matches!(ctx.env.timeout(ctx.timeouts.tick, changes.changed()).await, Some(Err(_))) {
                return Err(TriggerError::NotLeader);
            }
        }
    }

    fn start_creating<'a>(&'a self, key: &'a str) -> Option<HeldKey<'a>> {
        let is_contested = self.creator.is_contested();
        let may_start = self.ctx.ledger.read(|state| {
            let mut creating = self.creating.lock();
            let share = ApplicationShare {
                tasks: state.live_tasks().filter(|task| self.ctx.application_tasks.contains(&task.trigger)).count(),
                plans: state.plans.keys().filter_map(key_of).count(),
                creating: creating.len(),
                is_contested,
            };
            !state.is_request_quota_full()
                && self.creator.admits(state, Work::Application(share))
                && creating.insert(key.to_owned())
        });
        may_start.then(|| HeldKey(&self.creating, key))
    }

    /// Notes the applications' tasks and plans as they enter the ledger.
    pub async fn run(self: Arc<Self>) {
        let ledger = &self.ctx.ledger;
        let mut changes = ledger.changes();
        ledger.read(|state| self.note_closed_plans(state));
        let mut seen = ledger.read(|state| (state.applied, state.ends));
        while changes.changed().await.is_ok() {
            seen = ledger.read(|state| {
                self.note_closed_plans(state);
                self.note_since(state, seen);
                (state.applied, state.ends)
            });
        }
    }

    /// Notes the plans that have closed without this process seeing them, as before a restart.
    fn note_closed_plans(&self, state: &State) {
        let known = &self.ctx.application_tasks;
        let links = &state.queue.durable.request_transactions;
        let missed = links.iter().rev().take_while(|(_, txs)| !txs.iter().any(|tx| known.has_transaction(tx))).count();
        for (key, txs) in links.iter().skip(links.len() - missed) {
            for tx in txs {
                known.note_transaction(*tx, key);
            }
        }
    }

    fn note_since(&self, state: &State, (applied, ends): (u64, u64)) {
        let now = self.ctx.now();
        let new_tasks =
            state.live_tasks().chain(state.ended_since(ends)).filter(|task| task.first_created_at > applied);
        for key in new_tasks.filter_map(|task| key_of(&task.trigger)) {
            self.recent.lock().note(key, now);
        }
        for (key, plan) in state.plans.iter().filter_map(|(id, plan)| Some((key_of(id)?, plan))) {
            for tx in &plan.txs {
                if self.ctx.application_tasks.note_transaction(*tx, key) {
                    self.recent.lock().note(key, now);
                }
            }
        }
    }
}
