//! Checks on each voter that the leader makes progress. Accuses a leader that withholds a timer, leaves a task that this operator signed
//! without a result, or keeps an expired task open. [`backlog`](crate::tasks::verify::backlog) does the same for events.
//!
//! The leader may not be at fault. An honest leader then transfers leadership, which is harmless, and further accusations back off.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_ledger::settings::Expiry;
use eigenshift_ledger::state::TaskId;
use eigenshift_ledger::{Phase, State, Task};
use eigenshift_types::Outcome;
use eigenshift_types::logic::{Trigger, TriggerPlan};
use parking_lot::Mutex;

use crate::context::AvsContext;
use crate::context::blocks::confirmed_number;
use crate::health::Health;
use crate::logic::{TaskSource, caught};
use crate::tasks::common::slots::{newest_slot, slot_at};
use crate::tasks::create::free_capacity;
use crate::tasks::submit::submission::is_complete;

/// Number of checks per [`Timeouts::overdue`](crate::Timeouts::overdue). At most one signed task is sampled between two checks.
pub(crate) const CHECKS_PER_PERIOD: u32 = 12;
/// Maximum number of tasks watched at a time.
const MAX_WATCHED: usize = 32;
const MAX_ACCUSATION_DELAY: Duration = Duration::from_secs(600);

/// When outstanding work leads to an accusation. The wait doubles after each accusation. Times are monotonic.
#[derive(Clone, Copy)]
pub(crate) struct Deadline {
    pub at: Duration,
    pub wait: Duration,
    pub rounds: u32,
}

impl Deadline {
    pub const fn after(wait: Duration, now: Duration) -> Self {
        Self { at: now.saturating_add(wait), wait, rounds: 0 }
    }

    pub fn next(self, now: Duration) -> Self {
        Self {
            rounds: self.rounds.saturating_add(1),
            ..Self::after(self.wait.saturating_mul(2).min(MAX_ACCUSATION_DELAY), now)
        }
    }
}

#[derive(Clone, Copy)]
struct Watched {
    deadline: Deadline,
    /// The assignment epoch in which this node found the task's certificate or receipt invalid.
    doubted: Option<u64>,
}

/// What the ledger says about a watched task.
#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    /// It is answered, or the voters have agreed that it cannot be.
    Settled,
    /// Only the contract can tell.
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
    pub ctx: Arc<AvsContext>,
    pub health: Arc<Health>,
    tasks: Mutex<BTreeMap<TaskId, Watched>>,
    /// When the next signed task is sampled (monotonic).
    next_pick: Mutex<Duration>,
}

/// State that the audit loop keeps between checks.
#[derive(Default)]
struct AuditState {
    /// For each timer whose current slot is unused: the start of its last used slot, and the deadline.
    timers: BTreeMap<String, (Option<u64>, Deadline)>,
    /// A task that the leader should have closed.
    expired: Option<(TaskId, Deadline)>,
}

impl Audit {
    pub fn new(ctx: Arc<AvsContext>, health: Arc<Health>) -> Self {
        Self { ctx, health, tasks: Mutex::default(), next_pick: Mutex::default() }
    }

    /// Notes that this operator has signed a task, and watches it if a sample is due.
    pub(crate) fn signed(&self, task: &Task) {
        let now = self.ctx.now();
        let mut next_pick = self.next_pick.lock();
        if now >= *next_pick {
            *next_pick = now + self.ctx.timeouts.overdue / CHECKS_PER_PERIOD;
            drop(next_pick);
            self.watch(task, None);
        }
    }

    /// Watches a task whose certificate or receipt this node found invalid. The leader might censor the complaint.
    pub(crate) fn doubt(&self, task: &Task) {
        self.watch(task, Some(task.assignment_epoch));
    }

    fn watch(&self, task: &Task, doubted: Option<u64>) {
        let ctx = &self.ctx;
        let extra = ctx.setting(|settings| match settings.expiry {
            // A plugin may wait for further response keys until the task is about to expire.
            Expiry::Ms(ms) if task.spec.keys_expected > 1 => ms,
            _ => settings.window_ms,
        });
        let deadline = Deadline::after(ctx.timeouts.overdue.saturating_add(Duration::from_millis(extra)), ctx.now());
        let mut tasks = self.tasks.lock();
        if tasks.len() < MAX_WATCHED || tasks.contains_key(&task.id()) {
            let watched = tasks.entry(task.id()).or_insert(Watched { deadline, doubted });
            watched.doubted = doubted.or(watched.doubted);
        }
    }

    pub async fn run(self: Arc<Self>) {
        let ctx = &self.ctx;
        let mut memory = AuditState::default();
        loop {
            ctx.env.clock.sleep(ctx.timeouts.overdue / CHECKS_PER_PERIOD).await;
            if !self.is_auditor() {
                self.tasks.lock().clear();
                continue;
            }
            self.judge_tasks().await;
            self.judge_expiry(&mut memory);
            let logic = ctx.active_logic();
            let Some(source) = logic.as_ref().and_then(|logic| logic.source()) else { continue };
            self.judge_timers(source, &mut memory).await;
        }
    }

    fn is_auditor(&self) -> bool {
        self.ctx.ledger.read(|state| state.voters.len() > 2 && state.voters.contains(&self.ctx.identity.node))
    }

    pub(crate) fn accuse(&self, deadline: Deadline, why: &str) -> Deadline {
        if !self.ctx.leads() && self.is_auditor() {
            self.health.accuse_recent(deadline.wait, why);
        }
        deadline.next(self.ctx.now())
    }

    async fn judge_tasks(&self) {
        let ctx = &self.ctx;
        let now = self.ctx.now();
        let due: Vec<_> = self.tasks.lock().extract_if(.., |_, watched| watched.deadline.at <= now).collect();
        for (id, Watched { deadline, doubted }) in due {
            let unknown = |state: &State| {
                let task = state.tasks.get(&id.0).filter(|task| task.id() == id)?;
                (verdict(state, task, doubted) == Verdict::Unknown).then(|| task.clone())
            };
            let Some(task) = ctx.ledger.read(unknown) else { continue };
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
        let Some(logic) = self.ctx.logic_of(&task.spec) else { return false };
        let head = self.ctx.chain.heads().borrow().block;
        match logic.submission() {
            Some(submission) => caught(submission.is_answered(&self.ctx.task(&task.spec), head)).await == Ok(false),
            // If the AVS's team sends the transaction, the cluster's work ends with the certificates.
            None => !(task.submits && !task.certificates.is_empty() && is_complete(task)),
        }
    }

    fn judge_expiry(&self, memory: &mut AuditState) {
        let ctx = &self.ctx;
        let now = self.ctx.now();
        let head = ctx.chain.heads().borrow().block.number;
        let expired = ctx.ledger.read(|state| {
            let expiry = state.settings.as_ref()?.expiry;
            let has_expired = |task: &&Task| match expiry {
                Expiry::Ms(ms) => ctx.age(task.id()) / 2 >= Duration::from_millis(ms),
                Expiry::Blocks(blocks) => head >= task.spec.reference_block.number.saturating_add(blocks),
            };
            let open = state.live_tasks().filter(|task| task.phase == Phase::Open);
            open.filter(has_expired).min_by_key(|task| task.created_at).map(Task::id)
        });
        memory.expired = match (expired, memory.expired) {
            (Some(id), Some((known, deadline))) if id == known && now >= deadline.at => {
                Some((id, self.accuse(deadline, &format!("task {} has expired but is still open", id.0))))
            }
            (Some(id), Some((known, deadline))) if id == known => Some((id, deadline)),
            (expired, _) => expired.map(|id| (id, Deadline::after(ctx.timeouts.overdue / 2, now))),
        };
    }

    async fn judge_timers(&self, source: &dyn TaskSource, memory: &mut AuditState) {
        let ctx = &self.ctx;
        let now = self.ctx.now();
        let mut before = std::mem::take(&mut memory.timers);
        let Some(unix_ms) = self.health.agreed_time() else { return };
        for timer in source.timers() {
            let (slot, start, _) = slot_at(timer.every, unix_ms);
            let newest = ctx.ledger.read(|state| newest_slot(state, &timer.name));
            // Compare for equality: using a future slot does not excuse the leader.
            if newest == Some(start) {
                continue;
            }
            let known = before.remove(&timer.name).filter(|(known, _)| *known == newest);
            let mut deadline = known.map_or(Deadline::after(ctx.timeouts.overdue, now), |(_, deadline)| deadline);
            if now >= deadline.at && self.is_queued(|_| true).await {
                deadline.at = now + deadline.wait;
            } else if now >= deadline.at {
                let head = ctx.chain.heads().borrow().block;
                let trigger = Trigger::Timer { name: timer.name.clone(), slot };
                deadline = match caught(source.on_trigger(head, &trigger)).await {
                    Ok(TriggerPlan::Create(_)) if ctx.events_only => deadline.next(now),
                    Ok(TriggerPlan::Create(_) | TriggerPlan::Transact(_)) => {
                        self.accuse(deadline, &format!("the timer {:?} has not fired", timer.name))
                    }
                    _ => deadline.next(now),
                };
            }
            memory.timers.insert(timer.name, (newest, deadline));
        }
    }

    /// Whether a trigger is legitimately queued: at least half of the capacity is in use, and a task that `goes_first` is in progress. A
    /// task that has run longer than a result and its confirmation take is no excuse, because the leader may keep it open on purpose.
    pub(crate) async fn is_queued(&self, goes_first: impl Fn(&Task) -> bool) -> bool {
        let ctx = &self.ctx;
        let youngest = ctx.ledger.read(|state| {
            let ages = state.live_tasks().filter(|task| goes_first(task)).map(|task| ctx.age(task.id()));
            ages.min().filter(|_| free_capacity(state) <= state.live_tasks().count())
        });
        let Some(beyond) = youngest.map(|age| age.saturating_sub(ctx.timeouts.overdue)) else { return false };
        beyond.is_zero() || self.confirmation_time().await.is_some_and(|time| beyond < time)
    }

    async fn confirmation_time(&self) -> Option<Duration> {
        let chain = &self.ctx.chain;
        let confirmed = chain.header_by_number(confirmed_number(&self.ctx).await.ok()??).await.ok()??;
        Some(Duration::from_secs(chain.heads().borrow().timestamp.saturating_sub(confirmed.timestamp)))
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
