//! The rules of the ledger: who may propose a command, and when it is accepted. `docs/internals/protocol.md`, "Commands", lists them.
//!
//! Each entry first updates the index, term and leader in the state. A command must then pass these checks, in order: it decodes, its
//! author is a member, its signature is valid, its id is new, the author is authorized, and the command's preconditions hold.
//!
//! A refused command changes only the author's used command ids, with one exception: a certificate that contradicts an earlier one
//! is recorded as a fault.

mod attempts;
pub mod bundles;
mod complaints;
mod intents;
mod legacy;
mod members;
mod questions;
pub(crate) mod retention;
mod retries;
mod sweep;
pub(crate) mod tasks;

use std::collections::BTreeSet;

use alloy_primitives::B256;
use eigenshift_types::{NodeId, OperatorId};

use crate::cache::Cache;
use crate::command::{Command, SignedCommand};
use crate::entry::{Halt, LedgerEntry, Payload};
use crate::group::{CommandGroup, MAX_GROUP_COMMANDS};
use crate::reply::{Accepted, Refusal, Reply};
use crate::rotation;
use crate::settings::{Mode, Order, Settings};
use crate::state::{Cluster, State};
use bundles::Report;

/// The reply to an accepted command that creates neither a member nor a task.
const ACCEPTED: Reply = Reply::Accepted(Accepted::Plain);

/// Limit for human-readable text, such as a reason.
const MAX_TEXT_BYTES: usize = 1024;

/// If the state exceeds this size, the ledger accepts only small commands that do not start new work, such as those that end tasks. The
/// snapshot limit is 64 MiB.
const FULL_STATE_BYTES: u64 = 56 << 20;
const SMALL_COMMAND_BYTES: usize = 4096;

/// A task takes more space in the state than its command's body. For a single command, the envelope accounts for that.
const GROUPED_OVERHEAD_BYTES: usize = 256;

/// Whether a command adds long-lived data to the state.
const fn starts_new_work(command: &Command) -> bool {
    matches!(
        command,
        Command::CreateTask(_)
            | Command::CreateBatchedTask { .. }
            | Command::ReplaceTask { .. }
            | Command::Attempt { .. }
            | Command::PlanTask(_)
            | Command::OperatorSet(_)
            | Command::ProposeBundle(_)
    )
}

/// The metadata of a log entry that the rules may read.
#[derive(Clone, Copy)]
struct Context {
    index: u64,
    term: u64,
    leader: NodeId,
    /// The member that signed the command.
    author: NodeId,
}

impl Context {
    fn leader_only(self) -> Result<(), Refusal> {
        if self.author == self.leader { Ok(()) } else { Err(Refusal::NotLeader) }
    }

    fn leader_or(self, node: NodeId) -> Result<(), Refusal> {
        if self.author == self.leader || self.author == node { Ok(()) } else { Err(Refusal::NotYours) }
    }
}

/// Applies one entry. Fails if this node must halt the AVS.
pub fn entry(state: &mut State, cache: &mut Cache, entry: &LedgerEntry) -> Result<Reply, Halt> {
    let reply = apply_payload(state, cache, entry)?;
    avoid_unhealthy_leader(state);
    Ok(reply)
}

fn apply_payload(state: &mut State, cache: &mut Cache, entry: &LedgerEntry) -> Result<Reply, Halt> {
    state.applied = entry.index;
    state.term = entry.term;
    if state.leader != entry.leader {
        state.leader = entry.leader;
        leader_changed(state);
    }
    match &entry.payload {
        Payload::Blank => Ok(Reply::NoOp),
        Payload::Voters(voters) => {
            state.voters.clone_from(voters);
            Ok(Reply::NoOp)
        }
        Payload::Command(bytes) => match SignedCommand::decode(bytes) {
            Ok(signed) => signed_command(state, cache, entry, &signed),
            Err(_) => Ok(Refusal::Malformed.into()),
        },
    }
}

fn signed_command(
    state: &mut State,
    cache: &mut Cache,
    entry: &LedgerEntry,
    signed: &SignedCommand,
) -> Result<Reply, Halt> {
    let context = Context { index: entry.index, term: entry.term, leader: entry.leader, author: signed.author };
    let Some(cluster) = &state.cluster else {
        return match signed.command() {
            Ok(Command::Bootstrap(bootstrap)) => members::bootstrap(state, context, signed, &bootstrap).map(to_reply),
            _ => Ok(Refusal::Bootstrapped.into()),
        };
    };
    let id = cluster.id;
    let epoch = cluster.epoch;
    let rules = state.rules();
    let Some(author) = state.members.get_mut(&signed.author) else {
        return Ok(Refusal::UnknownAuthor { author: signed.author }.into());
    };
    if !signed.is_signed_by(author.key(), id, epoch) {
        return Ok(Refusal::BadSignature.into());
    }
    // The ledger version determines which commands exist, so even a node whose software knows this command must refuse it.
    let command = signed.command().ok().filter(|command| rules.includes(command.since()));
    let Some(command) = command else { return Ok(Refusal::UnknownCommand.into()) };
    if let Some(reply) = author.commands.take(signed.id).reply(signed.id) {
        return Ok(reply);
    }
    let result = apply(state, cache, context, command, signed.body.len())?;
    if let Some(author) = state.members.get_mut(&signed.author).filter(|_| result.is_err()) {
        author.commands.refuse(signed.id);
    }
    Ok(to_reply(result))
}

/// Applies the commands of a group in order.
fn apply_group(
    state: &mut State,
    cache: &mut Cache,
    context: Context,
    group: &CommandGroup,
) -> Result<Result<Reply, Refusal>, Halt> {
    if group.0.len() > MAX_GROUP_COMMANDS {
        return Ok(Err(Refusal::TooLarge { what: "the group of commands" }));
    }
    let mut created = BTreeSet::new();
    let mut replies = Vec::new();
    for (command, body) in group.commands().zip(&group.0) {
        let index = command.as_ref().and_then(Command::created_task).map(|create| create.spec.index);
        let result = match (command, index) {
            (None, _) => Err(Refusal::UnknownCommand),
            // Both tasks would have the same `TaskId`.
            (_, Some(index)) if created.contains(&index) => Err(Refusal::IndexUsed { index }),
            (Some(command), _) => apply(state, cache, context, command, body.len())?,
        };
        if let Ok(Reply::Accepted(_)) = result {
            created.extend(index);
            state.size = state.size.saturating_add((body.len() + GROUPED_OVERHEAD_BYTES) as u64);
        }
        replies.push(to_reply(result).encode().into());
    }
    Ok(Ok(Reply::Group(replies)))
}

/// Applies a command. The inner error refuses the command. The outer error halts this node.
fn apply(
    state: &mut State,
    cache: &mut Cache,
    context: Context,
    command: Command,
    body_bytes: usize,
) -> Result<Result<Reply, Refusal>, Halt> {
    Ok(match command {
        Command::Group(group) => return apply_group(state, cache, context, &group),
        _ if state.size > FULL_STATE_BYTES && (body_bytes > SMALL_COMMAND_BYTES || starts_new_work(&command)) => {
            Err(Refusal::TooLarge { what: "the ledger's state with this command" })
        }
        Command::Bootstrap(_) => Err(Refusal::Bootstrapped),
        Command::StateDigest { index, digest } => return state_digest(state, context, index, digest).map(Ok),
        Command::ClusterSettings { settings, revision, approvals } => {
            return members::replace_settings(state, context, *settings, None, None, revision, &approvals);
        }
        Command::SettingsWithDeadline { settings, deadline_ms, revision, approvals } => {
            return members::replace_settings(state, context, *settings, Some(deadline_ms), None, revision, &approvals);
        }
        Command::SettingsWithThreshold { settings, deadline_ms, publisher_threshold, revision, approvals } => {
            let threshold = Some(publisher_threshold);
            return members::replace_settings(state, context, *settings, deadline_ms, threshold, revision, &approvals);
        }
        Command::AddOperator { join, approvals } => members::add(state, context, *join, &approvals),
        Command::ChangeUrls { join } => members::change_urls(state, context, *join),
        Command::RemoveOperator { node, reason, approvals } => {
            members::remove(state, context, node, &reason, &approvals)
        }
        Command::Down { node } => members::down(state, context, node),
        Command::Up { node } => members::up(state, context, node),
        Command::Fitness { node, obstacle } => members::report_health(state, context, node, obstacle),
        Command::Rotate => members::rotate(state, context),
        Command::Turn { seed, operator } => members::turn(state, context, seed, operator),
        Command::Complaint { term, kind, task, evidence } => {
            complaints::complain(state, context, term, kind, task, evidence)
        }
        Command::OperatorSet(set) => tasks::operator_set(state, cache, context, *set),
        Command::PlanTask(plan) => tasks::plan(state, context, *plan),
        Command::ClosePlan { trigger, approvals } => tasks::close_plan(state, context, trigger, &approvals),
        Command::FreeTimers { after } => tasks::free_timers(state, context, after),
        Command::CreateTask(create) => tasks::create(state, context, *create, 0, &[]),
        Command::CreateBatchedTask { create, batch_size } => tasks::create(state, context, *create, batch_size, &[]),
        Command::ReplaceTask { create, batch_size, approvals } => {
            tasks::create(state, context, *create, batch_size, &approvals)
        }
        Command::Assign { task, aggregator, assignment_epoch, idle } => {
            tasks::assign(state, context, task, aggregator, assignment_epoch, idle)
        }
        Command::Certificate { assignment_epoch, certificate } => {
            tasks::certify(state, cache, context, assignment_epoch, *certificate)
        }
        Command::Intent(intent) => intents::record(state, context, intent),
        Command::Intents(intents) => intents::record_all(state, context, &intents),
        Command::Close { task, outcome, at } => tasks::close(state, context, task, outcome, at, &[]),
        Command::EndTask(end) => tasks::end_task(state, context, *end),
        Command::RetryTask { task, created_at } => tasks::retry(state, context, (task, created_at)),
        Command::Attempt { attempt, approvals } => attempts::replace(state, context, *attempt, &approvals),
        Command::UpdateQueue { update, approvals } => questions::update(state, context, update, &approvals),
        Command::Verified { ends } => retention::verified(state, context, ends),
        Command::Abandon(id) => questions::abandon(state, context, id),
        Command::BundleReady { digest } => bundles::report(state, context, digest, Report::Ready),
        Command::BundleRefused { digest, why } => bundles::report(state, context, digest, Report::Refused(why)),
        Command::BundleWaiting { digest, why } => bundles::report(state, context, digest, Report::Waiting(why)),
        Command::ProposeBundle(bundle) => bundles::propose(state, context, *bundle),
        Command::Activate { digest, approvals } => bundles::activate(state, context, digest, &approvals),
        Command::BundleFailure(report) => bundles::failure(state, context, *report),
        Command::NoAnswer { task, reason } => bundles::no_answer(state, context, task, reason),
        Command::Disagreement { task, key, digest } => bundles::disagreement(state, context, task, key, digest),
    })
}

fn to_reply(result: Result<Reply, Refusal>) -> Reply {
    result.unwrap_or_else(Reply::from)
}

/// Records a member's digest for the last checkpoint. Halts this node if a majority of voters agrees on a different digest.
fn state_digest(state: &mut State, context: Context, index: u64, digest: B256) -> Result<Reply, Halt> {
    let (checkpoint, ours) = state.checkpoint;
    if index != checkpoint {
        return Ok(Reply::NoOp);
    }
    state.digests.insert(context.author, digest);
    let same = state.voters.iter().filter(|voter| state.digests.get(voter) == Some(&digest));
    if digest != ours && state.is_majority(same) {
        return Err(Halt::Diverged { index, ours, theirs: digest });
    }
    Ok(ACCEPTED)
}

fn check_text(text: &str, what: &'static str) -> Result<(), Refusal> {
    if text.len() <= MAX_TEXT_BYTES { Ok(()) } else { Err(Refusal::TooLarge { what }) }
}

/// Returns the settings and the cluster. Refuses the command if the cluster has not been bootstrapped, because neither exists before then.
fn agreed(state: &State) -> Result<(&Settings, &Cluster), Refusal> {
    state.settings.as_ref().zip(state.cluster.as_ref()).ok_or(Refusal::Bootstrapped)
}

/// Starts the new leader's turn in the rotation. Any pending leadership transfer is cancelled, even if the election did not pick its
/// target.
fn leader_changed(state: &mut State) {
    state.rotation.due = None;
    state.rotation.undecided = None;
    if !leadership_rotates(state) {
        return;
    }
    state.rotation.tasks = 0;
    if let Some(operator) = operator_of(state, state.leader) {
        state.rotation.last = Some(operator);
    }
}

fn leadership_rotates(state: &State) -> bool {
    state.settings.as_ref().is_some_and(|settings| settings.rotation.mode == Mode::Leadership)
}

/// Schedules a leadership transfer away from an unhealthy leader or transfer target. If no voter is healthy, the leader stays.
fn avoid_unhealthy_leader(state: &mut State) {
    if state.rotation.due.is_some_and(|due| !state.is_healthy(due)) {
        state.rotation.due = None;
        if leadership_rotates(state) {
            end_turn(state, B256::ZERO);
        }
    }
    if !state.rotation.is_moving() && !state.is_healthy(state.leader) {
        state.rotation.due = state.next_voter();
    }
}

/// Ends the turn of a leader accused by a majority of voters.
fn replace_leader(state: &mut State) {
    if state.rotation.is_moving() {
        return;
    }
    if leadership_rotates(state) {
        end_turn(state, B256::ZERO);
    } else {
        state.rotation.due = state.next_voter();
    }
}

/// Returns a member's operator id in the latest operator set.
fn operator_of(state: &State, node: NodeId) -> Option<OperatorId> {
    let set = state.sets.get(&state.latest_set?)?;
    Some(set.by_address(state.members.get(&node)?.operator())?.id)
}

/// Ends the current operator's turn in the rotation. The next turn goes to the operator that follows the leader in the rotation order.
/// `seed` is the input to the random draw or to the plugin's choice.
///
/// If aggregators rotate, the operator is chosen when the next task is created. If the order is `Order::Plugin`, the leader calls the
/// plugin and proposes the plugin's choice.
fn end_turn(state: &mut State, seed: B256) {
    let Some(settings) = &state.settings else { return };
    let policy = settings.rotation;
    if policy.mode == Mode::Assignment {
        state.rotation.advance = true;
        return;
    }
    if policy.order == Order::Plugin {
        state.rotation.due = None;
        state.rotation.undecided = Some(seed);
        return;
    }
    let Some(set) = state.latest_set.and_then(|digest| state.sets.get(&digest)) else { return };
    let ring = rotation::ring(state, set, Mode::Leadership);
    let next = rotation::next(&ring, operator_of(state, state.leader), policy.order, seed);
    state.rotation.due = next.map(|next| next.node).filter(|node| *node != state.leader);
}
