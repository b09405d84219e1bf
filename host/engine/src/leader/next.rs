//! Decides which commands a leader must propose now. These rules are pure functions of the ledger and the leader's view and state.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use eigenshift_chain::pace::Pace;
use eigenshift_consensus::PeerHealth;
use eigenshift_engine_reads::confirmed::MAX_ENDPOINT_LAG;
use eigenshift_ledger::command::{Command, ComplaintKind, HealthIssue};
use eigenshift_ledger::settings::{Expiry, Mode, Order, Policy};
use eigenshift_ledger::state::{Complaints, TaskId};
use eigenshift_ledger::{Member, Phase, State, Task, rotation};
use eigenshift_types::{B256, BlockRef, NodeId, Outcome, TaskIndex};

use crate::context::Timeouts;
use crate::context::since::Since;
use crate::context::slow::{Elapsed, extend};

/// Members notice a change of the gas price at slightly different times. A task leaves an aggregator that cannot pay only
/// after another member has been able to for this long.
const PAYMENT_REPORT_SKEW: Duration = Duration::from_secs(5);

/// What the leader knows in addition to the ledger.
pub(super) struct LeaderView {
    pub node: NodeId,
    /// The members of the Raft group, and when each last replied.
    pub peers: BTreeMap<NodeId, PeerHealth>,
    /// The members whose processes have evidently ended, and a predecessor that the voters gave up on. They are down without a wait.
    pub stopped: BTreeSet<NodeId>,
    /// The previous leader, and how long it has been silent.
    pub predecessor: Option<(NodeId, Duration)>,
    /// The chain's newest block.
    pub head: BlockRef,
    /// Its timestamp.
    pub head_time: u64,
    pub pace: Option<Pace>,
    /// The time limits of the slow bundles.
    pub extra_times: BTreeMap<B256, Duration>,
    /// The tasks whose long call is queued or running on this node.
    pub working: BTreeSet<TaskId>,
    /// When this node first saw each unsettled task, even if that was before it led.
    pub first_seen: Since<TaskId>,
    /// How long a certified answer may wait for its batch.
    pub batch_wait: Duration,
    /// Time since fees last held up all members.
    pub fees_calm_for: Duration,
    /// The current monotonic time.
    pub now: Duration,
}

impl LeaderView {
    fn extra_time(&self, task: &Task) -> Duration {
        self.extra_times.get(&task.spec.bundle_digest).copied().unwrap_or_default()
    }

    fn expiry_of(&self, task: &Task, expiry: Expiry) -> Expiry {
        extend(expiry, self.extra_time(task), || {
            Elapsed::since(&task.spec, self.first_seen.age(&task.id(), self.now), self.head.number, self.head_time)
        })
    }

    /// Whether operators are probably still working on a task, so that its aggregator cannot make progress.
    fn awaits_calls(&self, task: &Task) -> bool {
        self.working.contains(&task.id())
            && task.certificates.is_empty()
            && self.first_seen.age(&task.id(), self.now) < self.extra_time(task)
    }
}

/// The state that a leader keeps during one term. Times are monotonic.
#[derive(Default)]
pub(super) struct LeaderState {
    term: u64,
    /// When the leader first saw each member.
    members: Since<NodeId>,
    /// When the leader first saw each open task.
    open: Since<TaskId>,
    /// When the leader first saw each task open for twice its lifetime. Kept across terms, because a malicious member may keep terms short.
    old: Since<TaskId>,
    /// The open tasks, keyed by the values that change when an aggregator makes progress.
    progress: Since<(TaskIndex, u64, usize)>,
    /// Like `progress`, for tasks that have a transaction. Kept across terms, because a term may be shorter than the wait for a
    /// transaction.
    submitting: Since<(TaskIndex, u64, usize)>,
    /// The members that cannot pay, while another member can.
    unpaid: Since<NodeId>,
    /// When the leader last proposed a rotation because the rotation interval had elapsed.
    rotated: Duration,
    /// Index of the last state digest that this leader proposed.
    digest_index: u64,
}

impl LeaderState {
    /// Records that this node leads in `term`. Returns whether the term is new. If so, resets most state, because other nodes may have led
    /// in between.
    pub fn lead(&mut self, term: u64, now: Duration) -> bool {
        let is_new = self.term != term;
        if is_new {
            *self = Self {
                term,
                rotated: now,
                submitting: std::mem::take(&mut self.submitting),
                old: std::mem::take(&mut self.old),
                ..Self::default()
            };
        }
        is_new
    }
}

/// The commands that the leader must propose now, in order. `in_cooldown` tells whether a member is skipped because it could not be
/// elected.
pub(super) fn next(
    state: &State,
    view: &LeaderView,
    local: &mut LeaderState,
    timeouts: &Timeouts,
    in_cooldown: impl Fn(NodeId) -> bool,
) -> Vec<Command> {
    local.members.see(state.members.keys().copied(), view.now);
    let mut commands: Vec<Command> = mark(state, view, local, timeouts, in_cooldown).into_iter().collect();
    commands.extend(reassign_orphans(state, view, local));
    commands.extend(reassign_idle(state, view, local, timeouts));
    commands.extend(expire(state, view, local, timeouts));
    if let Some(Policy::IntervalMs(ms)) = state.settings.as_ref().map(|settings| settings.rotation.policy)
        && view.now.saturating_sub(local.rotated) >= Duration::from_millis(ms)
    {
        local.rotated = view.now;
        commands.push(Command::Rotate);
    }
    // Members compare this digest with their own, and propose their own digest if it differs.
    let (index, digest) = state.checkpoint;
    if index > local.digest_index {
        local.digest_index = index;
        commands.push(Command::StateDigest { index, digest });
    }
    commands
}

/// How long the leader may sleep if the state does not change. While there is work, this is one tick. Otherwise it is the time until
/// the next member could be marked as down, or until the next rotation.
pub(super) fn next_check_delay(state: &State, view: &LeaderView, local: &LeaderState, timeouts: &Timeouts) -> Duration {
    let is_busy = state.rotation.is_moving()
        || state.checkpoint.0 > local.digest_index
        || state.members.keys().any(|node| !state.is_healthy(*node) && !state.is_outbound_only(*node))
        || state.unsettled_tasks().next().is_some();
    if is_busy {
        return timeouts.tick;
    }
    let others = state.members.keys().filter(|node| **node != view.node);
    let times_until_down = others.map(|node| timeouts.down_after.saturating_sub(silence(view, local, *node)));
    let rotation = match state.settings.as_ref().map(|settings| settings.rotation.policy) {
        Some(Policy::IntervalMs(ms)) => {
            Some(Duration::from_millis(ms).saturating_sub(view.now.saturating_sub(local.rotated)))
        }
        _ => None,
    };
    times_until_down.chain(rotation).min().unwrap_or(timeouts.down_after).max(timeouts.tick)
}

/// How long the leader has not heard from a member. If the member has never replied: how long the leader has known it or, for its
/// predecessor, since that fell silent.
fn silence(view: &LeaderView, local: &LeaderState, node: NodeId) -> Duration {
    let known = view.now.saturating_sub(local.members.get(&node).unwrap_or(view.now));
    let inherited =
        view.predecessor.filter(|(former, _)| *former == node).map_or(Duration::ZERO, |(_, silence)| silence);
    view.peers.get(&node).and_then(|peer| peer.silent_for).unwrap_or(known.max(inherited))
}

/// Marks an unresponsive member as down, or a recovered one as up. Marks only one member at a time, because other members may reply while
/// the command is being committed.
fn mark(
    state: &State,
    view: &LeaderView,
    local: &LeaderState,
    timeouts: &Timeouts,
    in_cooldown: impl Fn(NodeId) -> bool,
) -> Option<Command> {
    let mark = |(node, member): (&NodeId, &Member)| {
        if *node == view.node {
            return member.down.then_some(Command::Up { node: *node });
        }
        if in_cooldown(*node) || view.stopped.contains(node) || silence(view, local, *node) >= timeouts.down_after {
            (!member.down).then_some(Command::Down { node: *node })
        } else {
            let heard = view.peers.get(node).is_some_and(|peer| peer.silent_for.is_some());
            (member.down && heard).then_some(Command::Up { node: *node })
        }
    };
    state.members.iter().find_map(mark)
}

/// Reassigns tasks whose aggregator makes no progress. An aggregator may record a transaction intent (a signed transaction that is about to
/// be sent) and never send it. So an intent counts as progress only for as long as it takes to replace a stuck transaction once.
fn reassign_idle(state: &State, view: &LeaderView, local: &mut LeaderState, timeouts: &Timeouts) -> Vec<Command> {
    let is_open = |task: &Task| task.phase == Phase::Open;
    let progress_key = |task: &Task| (task.spec.index, task.assignment_epoch, task.certificates.len());
    let can_progress = |task: &&Task| is_open(task) && !view.awaits_calls(task);
    local.progress.see(state.unsettled_tasks().filter(can_progress).map(progress_key), view.now);
    local.submitting.see(state.unsettled_tasks().filter(|task| !is_open(task)).map(progress_key), view.now);
    let is_idle = |task: &&Task| {
        if is_open(task) {
            let awaits_batch = task.batch_size > 1 && !task.certificates.is_empty();
            let may_wait = awaits_batch && !is_batch_overdue(state, view, task, timeouts);
            let limit = timeouts.idle_after + if may_wait { view.batch_wait } else { Duration::ZERO };
            // Fees are no excuse for a missing certificate.
            let is_excused = !task.certificates.is_empty() && view.fees_calm_for < timeouts.idle_after;
            task.aggregator != view.node && !is_excused && local.progress.age(&progress_key(task), view.now) >= limit
        } else {
            local.submitting.age(&progress_key(task), view.now).min(view.fees_calm_for)
                >= timeouts.stuck_after.saturating_add(timeouts.idle_after * 2)
        }
    };
    let moves = state.unsettled_tasks().filter(is_idle).filter_map(|task| {
        let next = next_aggregator(state, view.node, task, true);
        (next != task.aggregator && state.is_healthy(next)).then(|| assign(task, next, true))
    });
    moves.collect()
}

/// Whether an honest aggregator would have sent the task's batch by now, whatever the bundle's `wait`. It does so at half of the task's
/// lifetime, which leaves time for another aggregator.
fn is_batch_overdue(state: &State, view: &LeaderView, task: &Task, timeouts: &Timeouts) -> bool {
    let age = view.first_seen.age(&task.id(), view.now).saturating_sub(timeouts.final_call);
    state.settings.as_ref().is_some_and(|settings| {
        let head = view.head.number.saturating_sub(settings.reassign_grace);
        view.expiry_of(task, settings.expiry).is_half_over(task.spec.reference_block.number, age, head)
    })
}

/// Closes open tasks that have expired.
fn expire(state: &State, view: &LeaderView, local: &mut LeaderState, timeouts: &Timeouts) -> Vec<Command> {
    let open = || state.live_tasks().filter(|task| task.phase == Phase::Open);
    local.open.see(open().map(Task::id), view.now);
    let Some(expiry) = state.settings.as_ref().map(|settings| settings.expiry) else { return Vec::new() };
    let is_old = |task: &&Task| match view.expiry_of(task, expiry) {
        Expiry::Ms(ms) => view.first_seen.age(&task.id(), view.now) / 2 >= Duration::from_millis(ms),
        Expiry::Blocks(_) => false,
    };
    local.old.see(open().filter(is_old).map(Task::id), view.now);
    let close = |task: &Task| {
        let open_for = local.open.age(&task.id(), view.now);
        // Each leader restarts the expiry timer, because the cluster may have been leaderless. But leader changes must not keep a task open
        // forever.
        let is_overdue = is_old(&task) && open_for.max(local.old.age(&task.id(), view.now)) >= timeouts.idle_after;
        let (outcome, at) = match view.expiry_of(task, expiry) {
            Expiry::Ms(ms) if open_for >= Duration::from_millis(ms) || is_overdue => (Outcome::Expired, None),
            Expiry::Ms(_) => return None,
            Expiry::Blocks(blocks) => {
                let reference = task.spec.reference_block.number;
                let head = view.head.number;
                // A faulty leader may have chosen a reference block so far in the future that the task would never expire.
                let is_far_ahead = reference > head.saturating_add(MAX_ENDPOINT_LAG.blocks(view.pace));
                if head >= reference.saturating_add(blocks) {
                    (Outcome::Expired, Some(view.head))
                } else if is_far_ahead && open_for >= timeouts.idle_after {
                    let reason = "the chain does not have the task's reference block".to_owned();
                    (Outcome::Failed { reason }, Some(view.head))
                } else {
                    return None;
                }
            }
        };
        Some(Command::ending(state, task.id(), outcome, at))
    };
    open().filter_map(close).collect()
}

/// Reassigns tasks whose aggregator is down, unhealthy or no longer a member.
fn reassign_orphans(state: &State, view: &LeaderView, local: &mut LeaderState) -> Vec<Command> {
    let own_issue = |node: NodeId| state.members.get(&node)?.obstacles.get(&node).copied();
    let has_alternative = state.members.keys().any(|node| state.is_healthy(*node));
    let unpaid =
        state.members.keys().copied().filter(|node| own_issue(*node).is_some_and(HealthIssue::prevents_payment));
    local.unpaid.see(unpaid.filter(|_| has_alternative), view.now);
    let orphans = state.unsettled_tasks().filter(|task| !state.is_healthy(task.aggregator));
    let moves = orphans.filter_map(|task| {
        let aggregator = state.members.get(&task.aggregator);
        let is_gone = aggregator.is_none_or(|member| member.down);
        let is_recent = local.unpaid.age(&task.aggregator, view.now) < PAYMENT_REPORT_SKEW;
        let keeps_task = match own_issue(task.aggregator) {
            // A node that is shutting down drains its own tasks.
            Some(HealthIssue::Stopping) => true,
            Some(HealthIssue::ConfigurationRefuses) => is_recent,
            Some(HealthIssue::NoFunds) => is_recent && task.phase != Phase::Open,
            _ => false,
        };
        if keeps_task && !is_gone {
            return None;
        }
        let next = next_aggregator(state, view.node, task, false);
        // An unhealthy aggregator keeps the task if no other member is healthy.
        (is_gone || state.is_healthy(next)).then(|| assign(task, next, false))
    });
    moves.collect()
}

fn assign(task: &Task, aggregator: NodeId, idle: bool) -> Command {
    Command::Assign { task: task.spec.index, aggregator, assignment_epoch: task.assignment_epoch + 1, idle }
}

/// The task's next aggregator: the leader or, in the rotation mode `assignment`, the next member in the rotation order (the ring).
fn next_aggregator(state: &State, leader: NodeId, task: &Task, idle: bool) -> NodeId {
    let next = || {
        let set = state.sets.get(&task.spec.set_digest)?;
        let settings = state.settings.as_ref().filter(|settings| settings.rotation.mode == Mode::Assignment)?;
        let ring = rotation::ring(state, set, Mode::Assignment);
        let current = state.members.get(&task.aggregator).and_then(|member| set.by_address(member.operator()));
        // An idle aggregator is still in the ring: its task goes to the operator after it. Otherwise the usual rotation
        // decides.
        let last = current.map(|record| record.id).filter(|_| idle).or(state.rotation.last);
        let order = if idle { Order::RoundRobin } else { settings.rotation.order };
        rotation::next(&ring, last, order, task.spec.reference_block.hash)
    };
    next().map_or(leader, |candidate| candidate.node)
}

/// The member that should lead next. If a majority of voters has complained about the leader, it transfers leadership even if the ledger
/// has no transfer target, because the ledger clears the target after a failed transfer.
pub(super) fn successor(state: &State) -> Option<NodeId> {
    let accuses = |known: &&Complaints| known.term == state.term && known.kind == ComplaintKind::Withholding;
    let is_accused = state.complaints.iter().filter(accuses).any(|known| state.is_majority(known.by.keys()));
    state.rotation.due.or_else(|| state.next_voter().filter(|_| is_accused && !state.rotation.is_moving()))
}
