//! The leader's main loop: proposes the commands that are due, and transfers leadership.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use eigenshift_consensus::TransferError;
use eigenshift_engine_diagnosis::counters::Counter;
use eigenshift_env::Backoff;
use eigenshift_ledger::state::TaskId;
use eigenshift_ledger::{Command, Task};
use eigenshift_types::NodeId;
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::task::JoinHandle;

use super::next::{LeaderState, LeaderView, next, next_check_delay, successor};
use super::rotation::choose_next;
use crate::context::fees::FeeHold;
use crate::context::{AvsContext, Timeouts};
use crate::peers::approvals;

/// Maximum number of reassignments that the leader proposes at once.
const MAX_REASSIGNMENTS: usize = 64;
/// Maximum number of tasks for which the leader concurrently collects voter approvals to end them.
const MAX_ENDINGS: usize = 32;
/// Retry delay after the voters have refused to end a task.
const ENDING_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Number of failed leadership transfers to one member after which the leader marks that member as down.
const MAX_TRANSFER_ATTEMPTS: u32 = 3;

/// How long a member stays marked as down after it could not be elected, because it reaches too few voters. The time doubles with each
/// further failure.
const COOLDOWN: Backoff = Backoff::new(Duration::from_secs(60), Duration::from_secs(3600));

/// How long a successful check that a member can win an election is cached. Leadership may change many times a second.
const ELECTABILITY_TTL: Duration = Duration::from_secs(10);

/// This node's record of leadership transfer targets. It is kept across terms. Times are monotonic.
#[derive(Default)]
struct Successors {
    /// Failed transfers in this term.
    failed: BTreeMap<NodeId, u32>,
    /// Members that could not be elected.
    unelected: BTreeMap<NodeId, Cooldown>,
    /// When each member last reached enough voters.
    electable_at: BTreeMap<NodeId, Duration>,
}

/// A period during which a member is not a transfer target.
struct Cooldown {
    backoff: Backoff,
    end: Duration,
}

fn leader_view(ctx: &AvsContext, fee_hold: &Mutex<FeeHold>) -> LeaderView {
    let head = *ctx.chain.heads().borrow();
    let extra_times = ctx.extra_times();
    let mut working = BTreeSet::new();
    if !extra_times.is_empty() {
        let is_working = |task: &&Task| {
            extra_times.contains_key(&task.spec.bundle_digest)
                && ctx.long_calls.is_working_on(&task.trigger, &task.spec)
        };
        ctx.ledger.read(|state| working.extend(state.live_tasks().filter(is_working).map(Task::id)));
    }
    let mut stopped = ctx.group.stopped_members();
    // Any `down_after` but the default is somebody's lower bound.
    if ctx.timeouts.down_after == Timeouts::default().down_after {
        stopped.extend(ctx.group.abandoned_leader());
    }
    let fees_calm_for = fee_hold.lock().calm_for(ctx.now());
    LeaderView {
        node: ctx.identity.node,
        peers: ctx.group.health().members,
        stopped,
        predecessor: ctx.group.predecessor(),
        batch_wait: ctx.batch_wait(),
        head: head.block,
        pace: ctx.chain.pace(),
        head_time: head.timestamp,
        extra_times,
        working,
        first_seen: ctx.sightings.tasks.lock().clone(),
        fees_calm_for,
        now: ctx.now(),
    }
}

pub(crate) async fn run(ctx: Arc<AvsContext>, fee_hold: Arc<Mutex<FeeHold>>) {
    let mut changes = ctx.ledger.changes();
    let mut successors = Successors::default();
    let mut local = LeaderState::default();
    let mut endings = Endings::default();
    loop {
        let Some(term) = ctx.wait_to_lead().await else { return };
        let view = leader_view(&ctx, &fee_hold);
        if local.lead(term, view.now) {
            successors.failed.clear();
        }
        changes.borrow_and_update();
        let in_cooldown = |node| successors.in_cooldown(node, view.now);
        let commands = ctx.ledger.read(|state| next(state, &view, &mut local, &ctx.timeouts, in_cooldown));
        let mut all_committed = true;
        let (reassignments, others): (Vec<Command>, Vec<Command>) =
            commands.into_iter().partition(|command| matches!(command, Command::Assign { .. }));
        for command in others {
            if let Command::EndTask(end) = &command {
                endings.begin(&ctx, (end.task, end.created_at), command);
            } else {
                all_committed &= commit(&ctx, &command).await;
            }
        }
        // One after the other, each task of a failed aggregator would cost a round trip.
        for chunk in reassignments.chunks(MAX_REASSIGNMENTS) {
            let commits: Vec<_> = chunk.iter().map(|command| commit(&ctx, command)).collect();
            all_committed &= !join_all(commits).await.contains(&false);
        }
        choose_next(&ctx).await;
        successors.transfer_leadership(&ctx).await;
        let view = leader_view(&ctx, &fee_hold);
        let delay = ctx.ledger.read(|state| next_check_delay(state, &view, &local, &ctx.timeouts));
        tokio::select! {
            changed = changes.changed() => if changed.is_err() { return },
            () = ctx.env.clock.sleep(if all_committed { delay } else { ctx.timeouts.tick }) => {}
        }
    }
}

/// Returns whether the ledger has accepted the command.
async fn commit(ctx: &AvsContext, command: &Command) -> bool {
    let proposed = ctx.ledger.propose(command).await;
    if let Err(error) = &proposed {
        ctx.counters().add(Counter::Duty, "refused");
        tracing::debug!(?command, "not committed yet: {error}");
    }
    proposed.is_ok()
}

/// Commands that end a task and still await voter approval. The approvals are collected in the background, so that a slow voter blocks no
/// other work.
#[derive(Default)]
struct Endings(BTreeMap<TaskId, JoinHandle<Option<()>>>);

impl Endings {
    fn begin(&mut self, ctx: &Arc<AvsContext>, task: TaskId, command: Command) {
        self.0.retain(|_, ending| !ending.is_finished());
        if self.0.len() >= MAX_ENDINGS || self.0.contains_key(&task) {
            return;
        }
        let task_ctx = Arc::clone(ctx);
        let ending = ctx.spawn(async move {
            if let Err(error) = approvals::propose_task_end(&task_ctx, command).await {
                task_ctx.counters().add(Counter::Duty, "refused");
                tracing::debug!(task = task.0, "task not ended yet: {error}");
                task_ctx.env.clock.sleep(ENDING_RETRY_INTERVAL).await;
            }
        });
        self.0.insert(task, ending);
    }
}

fn outcome(result: &Result<(), TransferError>) -> &'static str {
    match result {
        Ok(()) => "completed",
        Err(
            TransferError::InFlight | TransferError::NotLeader | TransferError::Stopped | TransferError::Elsewhere(_),
        ) => "superseded",
        Err(_) => "failed",
    }
}

impl Successors {
    fn in_cooldown(&self, node: NodeId, now: Duration) -> bool {
        self.unelected.get(&node).is_some_and(|cooldown| now < cooldown.end)
    }

    /// Transfers leadership to the target that the ledger has selected. After [`MAX_TRANSFER_ATTEMPTS`] failures, marks that member as
    /// down, and the ledger selects another target.
    async fn transfer_leadership(&mut self, ctx: &AvsContext) {
        let next = ctx.ledger.read(|state| successor(state).filter(|next| *next != ctx.identity.node));
        let Some(next) = next else { return };
        if !self.can_win(ctx, next).await {
            ctx.counters().add(Counter::HandOver, "failed");
            return self.start_cooldown(next, &"it does not reach more than half of the voters", ctx.now());
        }
        let result = ctx.group.transfer_leadership(next).await;
        ctx.counters().add(Counter::HandOver, outcome(&result));
        if let Some(command) = self.record_transfer(next, &result, ctx.now())
            && let Err(error) = ctx.ledger.propose(&command).await
        {
            tracing::debug!("{next} not marked as down: {error}");
        }
    }

    /// Records the outcome of a transfer. Returns the command that marks the member as down after [`MAX_TRANSFER_ATTEMPTS`] failures.
    fn record_transfer(&mut self, next: NodeId, result: &Result<(), TransferError>, now: Duration) -> Option<Command> {
        match result {
            Ok(()) => {
                self.failed.clear();
                self.unelected.remove(&next);
            }
            Err(error @ TransferError::TimedOut(_)) => self.start_cooldown(next, error, now),
            Err(error) if outcome(result) == "failed" => {
                tracing::warn!("leadership transfer failed: {error}");
                let failed = self.failed.entry(next).or_default();
                *failed += 1;
                if *failed >= MAX_TRANSFER_ATTEMPTS {
                    self.failed.remove(&next);
                    return Some(Command::Down { node: next });
                }
            }
            Err(_) => {}
        }
        None
    }

    /// Whether a member reaches enough voters to be elected, or did so within the last [`ELECTABILITY_TTL`].
    async fn can_win(&mut self, ctx: &AvsContext, next: NodeId) -> bool {
        let clock = &ctx.env.clock;
        if self.electable_at.get(&next).is_some_and(|since| clock.monotonic().saturating_sub(*since) < ELECTABILITY_TTL)
        {
            return true;
        }
        let can_win = ctx.group.can_win(next).await;
        if can_win {
            self.electable_at.insert(next, clock.monotonic());
        }
        can_win
    }

    /// Starts a member's cooldown.
    fn start_cooldown(&mut self, next: NodeId, why: &dyn std::fmt::Display, now: Duration) {
        self.electable_at.remove(&next);
        let mut backoff = self.unelected.get(&next).map_or(COOLDOWN, |cooldown| cooldown.backoff);
        let length = backoff.next_delay();
        tracing::warn!(
            "node {next} is excluded from leadership for {} s: {why}; check its connections",
            length.as_secs()
        );
        self.unelected.insert(next, Cooldown { backoff, end: now + length });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failing_transfer_target_gets_a_growing_cooldown_or_is_marked_down() {
        let mut successors = Successors::default();
        let node = NodeId(2);
        let at = Duration::from_secs;
        let silent = Err(TransferError::Unreachable { node, silent_for: None });
        let mut record_transfer = |result: &_, now| successors.record_transfer(node, result, at(now));
        assert_eq!((record_transfer(&silent, 0), record_transfer(&silent, 1)), (None, None));
        assert_eq!(record_transfer(&Err(TransferError::Elsewhere(NodeId(3))), 1), None, "that is no failure");
        assert_eq!(record_transfer(&silent, 2), Some(Command::Down { node }));
        assert_eq!(record_transfer(&silent, 3), None, "it counts from the beginning");

        assert_eq!(record_transfer(&Err(TransferError::TimedOut(node)), 10), None);
        assert_eq!([69, 70].map(|now| successors.in_cooldown(node, at(now))), [true, false]);
        successors.record_transfer(node, &Err(TransferError::TimedOut(node)), at(100));
        assert_eq!([219, 220].map(|now| successors.in_cooldown(node, at(now))), [true, false]);
        successors.record_transfer(node, &Ok(()), at(200));
        assert!(!successors.in_cooldown(node, at(201)));
    }
}
