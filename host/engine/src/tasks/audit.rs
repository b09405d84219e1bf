//! Watches, at each voter, whether the leader gets questions answered. It accuses a leader that withholds an event or a timer, lets a task
//! that this operator has signed go unanswered, or keeps an expired task.
//!
//! The cause may not be the leader's fault. An honest leader then hands over, which costs nothing, and the accusations become rarer.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_chain::{Error, LogFilter};
use eigenshift_ledger::settings::Expiry;
use eigenshift_ledger::state::TaskId;
use eigenshift_ledger::{Phase, State, Task, TriggerId};
use eigenshift_types::logic::{Trigger, TriggerPlan};
use eigenshift_types::{BlockRef, EventLog, Outcome};
use parking_lot::Mutex;

use super::create::free_places;
use super::events::{LOG_RANGE, OVERLAP};
use super::submission::is_complete;
use super::triggers::{newest_slot, slot_at};
use crate::blocks::confirmed_number;
use crate::desk::Desk;
use crate::health::Health;
use crate::logic::{TaskSource, caught};

/// Looks in each [`Timeouts::overdue`](crate::Timeouts::overdue). At most one signed task is picked between two looks.
const LOOKS: u32 = 12;
/// Tasks and events that are watched at a time.
const MAX_WATCHED: usize = 32;
/// Events about which the plugin is asked in one scan.
const MAX_CALLS: usize = 64;
/// Accusations for one event. After that, no leader can make its task.
const MAX_ROUNDS: u32 = 3;
const MAX_WAIT: Duration = Duration::from_secs(600);

/// When undone work becomes a reason to accuse. Each further accusation waits twice as long. Times are monotonic.
#[derive(Clone, Copy)]
struct Deadline {
    at: Duration,
    wait: Duration,
    rounds: u32,
}

impl Deadline {
    const fn after(wait: Duration, now: Duration) -> Self {
        Self { at: now.saturating_add(wait), wait, rounds: 0 }
    }

    fn next(self, now: Duration) -> Self {
        Self { rounds: self.rounds.saturating_add(1), ..Self::after(self.wait.saturating_mul(2).min(MAX_WAIT), now) }
    }
}

#[derive(Clone, Copy)]
struct Watched {
    deadline: Deadline,
    /// The assignment epoch under which this node has found the task's certificate or receipt false.
    doubted: Option<u64>,
}

/// What the ledger says about a watched task.
#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    /// It is answered, or the voters have agreed that it cannot be.
    Settled,
    /// Only the contract can say.
    Unknown,
}

fn verdict(state: &State, task: &Task, doubted: Option<u64>) -> Verdict {
    let is_settled = match task.phase {
        Phase::Closed(Outcome::Done | Outcome::Finalized { .. }) => {
            !task.disputed && doubted != Some(task.assignment_epoch)
        }
        Phase::Closed(Outcome::Failed { .. }) => state.version() >= 4,
        _ => false,
    };
    if is_settled { Verdict::Settled } else { Verdict::Unknown }
}

pub(crate) struct Audit {
    pub desk: Arc<Desk>,
    pub health: Arc<Health>,
    tasks: Mutex<BTreeMap<TaskId, Watched>>,
    /// When the next signed task is picked (monotonic).
    next_pick: Mutex<Duration>,
    /// Confirmed events of which this node's plugin makes tasks, and which had none when it read them.
    events: Mutex<BTreeMap<TriggerId, (BlockRef, Deadline)>>,
}

/// What the loop remembers between two looks.
#[derive(Default)]
struct Memory {
    /// Block and index of the first event that is not read yet.
    cursor: Option<(u64, u32)>,
    next_scan: Duration,
    /// For each timer whose slot is unused: when its last used slot began.
    timers: BTreeMap<String, (Option<u64>, Deadline)>,
    /// A task that the leader should have closed.
    expired: Option<(TaskId, Deadline)>,
}

impl Audit {
    pub fn new(desk: Arc<Desk>, health: Arc<Health>) -> Self {
        Self { desk, health, tasks: Mutex::default(), next_pick: Mutex::default(), events: Mutex::default() }
    }

    /// This operator has signed a task.
    pub(super) fn signed(&self, task: &Task) {
        let now = self.desk.now();
        let mut next_pick = self.next_pick.lock();
        if now >= *next_pick {
            *next_pick = now + self.desk.timeouts.overdue / LOOKS;
            drop(next_pick);
            self.watch(task, None);
        }
    }

    /// This node has found a task's certificate or receipt false. The leader may not log its complaint.
    pub(super) fn doubt(&self, task: &Task) {
        self.watch(task, Some(task.assignment_epoch));
    }

    fn watch(&self, task: &Task, doubted: Option<u64>) {
        let desk = &self.desk;
        let extra = desk.setting(|settings| match settings.expiry {
            // A plugin may wait for further response keys until the task is about to expire.
            Expiry::Ms(ms) if task.spec.keys_expected > 1 => ms,
            _ => settings.window_ms,
        });
        let deadline = Deadline::after(desk.timeouts.overdue.saturating_add(Duration::from_millis(extra)), desk.now());
        let mut tasks = self.tasks.lock();
        if tasks.len() < MAX_WATCHED || tasks.contains_key(&task.id()) {
            let watched = tasks.entry(task.id()).or_insert(Watched { deadline, doubted });
            watched.doubted = doubted.or(watched.doubted);
        }
    }

    /// The block of the oldest event that a leader may have withheld. This node reads events from there when it leads.
    pub(super) fn oldest_withheld(&self) -> Option<u64> {
        let events = self.events.lock().clone();
        let unused = |state: &State| {
            events.iter().filter(|(id, _)| !state.is_used(id)).map(|(_, (block, _))| block.number).min()
        };
        self.desk.ledger.read(unused)
    }

    pub async fn run(self: Arc<Self>) {
        let desk = &self.desk;
        let mut memory = Memory::default();
        loop {
            desk.env.clock.sleep(desk.timeouts.overdue / LOOKS).await;
            let is_auditor =
                desk.ledger.read(|state| state.voters.len() > 2 && state.voters.contains(&desk.identity.node));
            if !is_auditor {
                self.tasks.lock().clear();
                continue;
            }
            self.judge_tasks().await;
            self.judge_expiry(&mut memory);
            let logic = desk.active_logic();
            let Some(source) = logic.as_ref().and_then(|logic| logic.source()) else { continue };
            self.judge_timers(source, &mut memory).await;
            self.judge_events().await;
            if !desk.leads()
                && desk.now() >= memory.next_scan
                && let Err(error) = self.scan(source, &mut memory).await
            {
                tracing::debug!("events not compared with the ledger: {error}");
            }
        }
    }

    fn accuse(&self, deadline: Deadline, why: &str) -> Deadline {
        if !self.desk.leads() {
            self.health.accuse_recent(deadline.wait, why);
        }
        deadline.next(self.desk.now())
    }

    async fn judge_tasks(&self) {
        let (desk, now) = (&self.desk, self.desk.now());
        let due: Vec<_> = self.tasks.lock().extract_if(.., |_, watched| watched.deadline.at <= now).collect();
        for (id, Watched { deadline, doubted }) in due {
            let unknown = |state: &State| {
                let task = state.tasks.get(&id.0).filter(|task| task.id() == id)?;
                (verdict(state, task, doubted) == Verdict::Unknown).then(|| task.clone())
            };
            let Some(task) = desk.ledger.read(unknown) else { continue };
            if !self.lacks_answer(&task).await {
                continue;
            }
            let deadline =
                self.accuse(deadline, &format!("task {} has had no result for {} s", id.0, deadline.wait.as_secs()));
            if task.is_unsettled() {
                self.tasks.lock().insert(id, Watched { deadline, doubted });
            }
        }
    }

    async fn lacks_answer(&self, task: &Task) -> bool {
        let Some(logic) = self.desk.logic_of(&task.spec) else { return false };
        let head = self.desk.chain.heads().borrow().block;
        match logic.submission() {
            Some(submission) => caught(submission.is_answered(&self.desk.task(&task.spec), head)).await == Ok(false),
            // If the AVS's team sends the transaction, the cluster's work ends with the certificates.
            None => !(task.submits && !task.certificates.is_empty() && is_complete(task)),
        }
    }

    fn judge_expiry(&self, memory: &mut Memory) {
        let (desk, now) = (&self.desk, self.desk.now());
        let head = desk.chain.heads().borrow().block.number;
        let expired = desk.ledger.read(|state| {
            let expiry = state.settings.as_ref()?.expiry;
            let has_expired = |task: &&Task| match expiry {
                Expiry::Ms(ms) => desk.age(task.id()) / 2 >= Duration::from_millis(ms),
                Expiry::Blocks(blocks) => head >= task.spec.reference_block.number.saturating_add(blocks),
            };
            let open = state.live_tasks().filter(|task| task.phase == Phase::Open);
            open.filter(has_expired).min_by_key(|task| task.created_at).map(Task::id)
        });
        memory.expired = match (expired, memory.expired) {
            (Some(id), Some((known, deadline))) if id == known && now >= deadline.at => {
                Some((id, self.accuse(deadline, &format!("task {} has expired, and is still open", id.0))))
            }
            (Some(id), Some((known, deadline))) if id == known => Some((id, deadline)),
            (expired, _) => expired.map(|id| (id, Deadline::after(desk.timeouts.overdue / 2, now))),
        };
    }

    async fn judge_timers(&self, source: &dyn TaskSource, memory: &mut Memory) {
        let (desk, now) = (&self.desk, self.desk.now());
        let mut before = std::mem::take(&mut memory.timers);
        let Some(unix_ms) = self.health.agreed_time() else { return };
        for timer in source.timers() {
            let (slot, start, _) = slot_at(timer.every, unix_ms);
            let newest = desk.ledger.read(|state| newest_slot(state, &timer.name));
            // A slot that has not begun is no excuse.
            if newest == Some(start) {
                continue;
            }
            let known = before.remove(&timer.name).filter(|(known, _)| *known == newest);
            let mut deadline = known.map_or(Deadline::after(desk.timeouts.overdue, now), |(_, deadline)| deadline);
            if now >= deadline.at && self.is_queued(|_| true).await {
                deadline.at = now + deadline.wait;
            } else if now >= deadline.at {
                let head = desk.chain.heads().borrow().block;
                let trigger = Trigger::Timer { name: timer.name.clone(), slot };
                deadline = match caught(source.on_trigger(head, &trigger)).await {
                    Ok(TriggerPlan::Create(_)) if desk.events_only => deadline.next(now),
                    Ok(TriggerPlan::Create(_) | TriggerPlan::Transact(_)) => {
                        self.accuse(deadline, &format!("the timer {:?} has not fired", timer.name))
                    }
                    _ => deadline.next(now),
                };
            }
            memory.timers.insert(timer.name, (newest, deadline));
        }
    }

    async fn judge_events(&self) {
        let (desk, now) = (&self.desk, self.desk.now());
        let due: Vec<_> = self
            .events
            .lock()
            .iter()
            .filter(|(_, (_, due))| due.at <= now)
            .map(|(id, due)| (id.clone(), *due))
            .collect();
        for (id, (block, deadline)) in due {
            let is_used = desk.ledger.read(|state| state.is_used(&id));
            let is_earlier = |task: &Task| {
                matches!(task.trigger, TriggerId::Event { .. }) && task.spec.reference_block.number <= block.number
            };
            let next = if is_used || deadline.rounds >= MAX_ROUNDS {
                None
            } else if self.is_queued(is_earlier).await {
                Some(Deadline { at: now + deadline.wait, ..deadline })
            } else if desk.chain.is_canonical(block).await == Ok(true) {
                Some(self.accuse(deadline, &format!("an event in block {block} has no task")))
            } else {
                None
            };
            match next {
                Some(deadline) => self.events.lock().insert(id, (block, deadline)),
                None => self.events.lock().remove(&id),
            };
        }
    }

    /// Whether a trigger waits its turn: the cluster is full, and a task that `goes_first` is under way. A task that has lasted longer
    /// than an answer and its confirmation take is no excuse: the leader may keep it open on purpose.
    async fn is_queued(&self, goes_first: impl Fn(&Task) -> bool) -> bool {
        let desk = &self.desk;
        let youngest = desk.ledger.read(|state| {
            let ages = state.live_tasks().filter(|task| goes_first(task)).map(|task| desk.age(task.id()));
            ages.min().filter(|_| free_places(state) == 0)
        });
        let Some(beyond) = youngest.map(|age| age.saturating_sub(desk.timeouts.overdue)) else { return false };
        beyond.is_zero() || self.confirmation_time().await.is_some_and(|time| beyond < time)
    }

    async fn confirmation_time(&self) -> Option<Duration> {
        let chain = &self.desk.chain;
        let confirmed = chain.header_by_number(confirmed_number(&self.desk).await.ok()??).await.ok()??;
        Some(Duration::from_secs(chain.heads().borrow().timestamp.saturating_sub(confirmed.timestamp)))
    }

    /// Reads the events since the last scan, and watches those that lack their task.
    async fn scan(&self, source: &dyn TaskSource, memory: &mut Memory) -> Result<(), Error> {
        let desk = &self.desk;
        let wait = desk.timeouts.overdue / 2;
        memory.next_scan = desk.now() + wait;
        let filters = caught(source.event_filters()).await.unwrap_or_default();
        if filters.is_empty() {
            return Ok(());
        }
        let newest = match desk.setting(|settings| settings.confirmations) {
            Some(blocks) => desk.chain.heads().borrow().block.number.checked_sub(blocks),
            None => confirmed_number(desk).await?,
        };
        let Some(to) = newest else { return Ok(()) };
        let first = desk.ledger.read(|state| state.cluster.as_ref().map_or(0, |cluster| cluster.start_block));
        let cursor = memory.cursor.unwrap_or((to.saturating_sub(OVERLAP), 0));
        let cursor = cursor.max((first, 0)).max((to.saturating_sub(LOG_RANGE - 1), 0));
        if cursor.0 > to {
            return Ok(());
        }
        let mut events: Vec<EventLog> = Vec::new();
        for filter in filters {
            let filter = LogFilter { address: filter.address, topics0: filter.topics0, from: cursor.0, to };
            events.extend(desk.chain.logs(&filter).await?);
        }
        let place = |event: &EventLog| (event.block.number, event.index);
        events.retain(|event| place(event) >= cursor);
        events.sort_by_key(place);
        memory.cursor = Some((to.saturating_add(1), 0));
        let mut calls = 0;
        for event in events {
            let (block, id) = (event.block, TriggerId::of_event(desk.service.chain_id, &event));
            if desk.ledger.read(|state| state.is_used(&id)) {
                continue;
            }
            if calls >= MAX_CALLS || self.events.lock().len() >= MAX_WATCHED {
                memory.cursor = Some(place(&event));
                break;
            }
            calls += 1;
            let plan = caught(source.on_trigger(block, &Trigger::Event(event))).await;
            if let Ok(TriggerPlan::Create(_) | TriggerPlan::Transact(_)) = plan {
                self.events.lock().insert(id, (block, Deadline::after(wait, desk.now())));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_testing::ledger::{Sim, block};
    use eigenshift_types::B256;

    use super::*;

    #[test]
    fn an_end_counts_unless_this_node_doubts_it_or_one_member_can_log_it_alone() {
        for version in [3, 4] {
            let mut sim = Sim::with(|settings| settings.ledger_version = version);
            sim.log_as(0, &sim.create(0, true));
            let is_settled = |outcome, doubted| {
                let task = Task { phase: Phase::Closed(outcome), ..sim.state().tasks[&0].clone() };
                verdict(sim.state(), &task, doubted) == Verdict::Settled
            };
            let finalized = || Outcome::Finalized { tx: B256::ZERO, block: block(1) };
            assert_eq!([None, Some(0), Some(7)].map(|doubted| is_settled(finalized(), doubted)), [true, false, true]);
            assert!(!is_settled(Outcome::Expired, None));
            assert_eq!(is_settled(Outcome::Failed { reason: String::new() }, None), version == 4);
        }
    }

    #[test]
    fn accusations_for_the_same_work_become_rarer() {
        let first = Deadline::after(Duration::from_secs(60), Duration::ZERO);
        let deadlines = std::iter::successors(Some(first), |deadline| Some(deadline.next(deadline.at)));
        assert_eq!(
            deadlines.take(6).map(|deadline| deadline.wait.as_secs()).collect::<Vec<_>>(),
            [60, 120, 240, 480, 600, 600]
        );
    }
}
