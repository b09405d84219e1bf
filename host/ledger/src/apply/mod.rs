//! The rules of the ledger: who may log a command, and when it is accepted. `docs/protocol.md`, "Commands", lists them.
//!
//! Each entry first updates the index, the term and the leader in the state. A command must then pass these checks, in
//! this order: its bytes can be decoded, its author is a member, the signature is right, the id is new, the author may
//! log this command, and the command's conditions hold.
//!
//! A refused command changes only the author's used ids, with one exception: a certificate that contradicts an earlier one
//! is recorded as a fault.

pub mod bundles;
mod complaints;
mod members;
mod questions;
pub(crate) mod tasks;

use alloy_primitives::B256;
use eigenshift_types::{NodeId, OperatorId};

use crate::command::{Command, SignedCommand};
use crate::machine::{Cache, Halt, LedgerEntry, Payload};
use crate::reply::{Accepted, Refusal, Reply};
use crate::rotation;
use crate::settings::{Mode, Order, Settings};
use crate::state::{Cluster, State};
use crate::window::Seen;

/// The reply to a command that creates nothing with an id.
const ACCEPTED: Reply = Reply::Accepted(Accepted::Plain);

/// Largest size of a text for people, such as a reason, in bytes.
const MAX_TEXT: usize = 1024;

/// A state of this size takes only small commands that begin nothing, such as those that end tasks. Snapshots may have 64 MiB.
const FULL: u64 = 56 << 20;
const SMALL: usize = 4096;

/// Whether a command may need room for long.
const fn begins_something(command: &Command) -> bool {
    matches!(
        command,
        Command::CreateTask(_) | Command::PlanTask(_) | Command::OperatorSet(_) | Command::ProposeBundle(_)
    )
}

/// The part of a log entry that rules may read besides the command.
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

/// Applies one entry. Fails if this node must stop working on the AVS.
pub fn entry(state: &mut State, cache: &mut Cache, entry: &LedgerEntry) -> Result<Reply, Halt> {
    let reply = payload(state, cache, entry)?;
    pass_over_unfit(state);
    Ok(reply)
}

fn payload(state: &mut State, cache: &mut Cache, entry: &LedgerEntry) -> Result<Reply, Halt> {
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
    let version = state.version();
    let Some(author) = state.members.get_mut(&signed.author) else {
        return Ok(Refusal::UnknownAuthor { author: signed.author }.into());
    };
    if !signed.is_signed_by(author.key(), id, epoch) {
        return Ok(Refusal::BadSignature.into());
    }
    // The ledger version says which commands exist. So every node refuses this one, also a node with newer software.
    let command = signed.command().ok().filter(|command| command.since() <= version);
    let Some(command) = command else { return Ok(Refusal::UnknownCommand.into()) };
    match author.commands.take(signed.id) {
        Seen::New if state.size > FULL && (signed.body.len() > SMALL || begins_something(&command)) => {
            author.commands.refuse(signed.id);
            Ok(Refusal::TooLarge { what: "the ledger's state with this command" }.into())
        }
        Seen::New => {
            let result = apply(state, cache, context, command)?;
            if let Some(author) = state.members.get_mut(&signed.author).filter(|_| result.is_err()) {
                author.commands.refuse(signed.id);
            }
            Ok(to_reply(result))
        }
        Seen::Before => Ok(Reply::NoOp),
        Seen::Refused => Ok(Refusal::RefusedBefore.into()),
        Seen::TooOld => Ok(Refusal::StaleId { id: signed.id }.into()),
    }
}

/// Applies a command. The inner error refuses the command. The outer error halts this node.
fn apply(
    state: &mut State,
    cache: &mut Cache,
    context: Context,
    command: Command,
) -> Result<Result<Reply, Refusal>, Halt> {
    Ok(match command {
        Command::Bootstrap(_) => Err(Refusal::Bootstrapped),
        Command::StateDigest { index, digest } => return state_digest(state, context, index, digest).map(Ok),
        Command::ClusterSettings { settings, revision, approvals } => {
            return members::replace_settings(state, context, *settings, None, revision, &approvals);
        }
        Command::SettingsWithDeadline { settings, deadline_ms, revision, approvals } => {
            return members::replace_settings(state, context, *settings, Some(deadline_ms), revision, &approvals);
        }
        Command::AddOperator { join, approvals } => members::add(state, context, *join, &approvals),
        Command::ChangeUrls { join } => members::change_urls(state, context, *join),
        Command::RemoveOperator { node, reason, approvals } => {
            members::remove(state, context, node, &reason, &approvals)
        }
        Command::Down { node } => members::down(state, context, node),
        Command::Up { node } => members::up(state, context, node),
        Command::Fitness { node, obstacle } => members::fitness(state, context, node, obstacle),
        Command::Rotate => members::rotate(state, context),
        Command::Turn { seed, operator } => members::turn(state, context, seed, operator),
        Command::Complaint { term, kind, task, evidence } => {
            complaints::complain(state, context, term, kind, task, evidence)
        }
        Command::OperatorSet(set) => tasks::operator_set(state, cache, context, *set),
        Command::PlanTask(plan) => tasks::plan(state, context, *plan),
        Command::ClosePlan { trigger, approvals } => tasks::close_plan(state, context, trigger, &approvals),
        Command::FreeTimers { after } => tasks::free_timers(state, context, after),
        Command::CreateTask(create) => tasks::create(state, context, *create),
        Command::Assign { task, aggregator, assignment_epoch, idle } => {
            tasks::assign(state, context, task, aggregator, assignment_epoch, idle)
        }
        Command::Certificate { assignment_epoch, certificate } => {
            tasks::certify(state, cache, context, assignment_epoch, *certificate)
        }
        Command::Intent(intent) => tasks::intent(state, context, intent),
        Command::Close { task, outcome, at } => tasks::close(state, context, task, outcome, at, &[]),
        Command::EndTask(end) => tasks::end_task(state, context, *end),
        Command::RetryTask { task, created_at } => tasks::retry(state, context, (task, created_at)),
        Command::UpdateQueue { update, approvals } => questions::update(state, context, update, &approvals),
        Command::Abandon(id) => questions::abandon(state, context, id),
        Command::BundleReady { digest } => bundles::report(state, context, digest, None),
        Command::BundleRefused { digest, why } => bundles::report(state, context, digest, Some(why)),
        Command::ProposeBundle(bundle) => bundles::propose(state, context, *bundle),
        Command::Activate { digest, approvals } => bundles::activate(state, context, digest, &approvals),
        Command::NoAnswer { task, reason } => bundles::no_answer(state, context, task, reason),
        Command::Disagreement { task, key, digest } => bundles::disagreement(state, context, task, key, digest),
    })
}

fn to_reply(result: Result<Reply, Refusal>) -> Reply {
    result.unwrap_or_else(Reply::from)
}

/// Stores a member's digest of the last checkpoint. Halts this node if more than half of the voters have logged the same
/// digest, and this node has another one.
fn state_digest(state: &mut State, context: Context, index: u64, digest: B256) -> Result<Reply, Halt> {
    let (checkpoint, ours) = state.checkpoint;
    if index != checkpoint {
        return Ok(Reply::NoOp);
    }
    state.digests.insert(context.author, digest);
    let same = state.voters.iter().filter(|voter| state.digests.get(voter) == Some(&digest)).count();
    if digest != ours && same * 2 > state.voters.len() {
        return Err(Halt::Diverged { index, ours, theirs: digest });
    }
    Ok(ACCEPTED)
}

fn check_text(text: &str, what: &'static str) -> Result<(), Refusal> {
    if text.len() <= MAX_TEXT { Ok(()) } else { Err(Refusal::TooLarge { what }) }
}

/// Returns the settings and the cluster. The bootstrap creates both, and all other commands are refused before it.
fn agreed(state: &State) -> Result<(&Settings, &Cluster), Refusal> {
    state.settings.as_ref().zip(state.cluster.as_ref()).ok_or(Refusal::Bootstrapped)
}

/// Starts the new leader's turn. No hand-over is due any more, even if an election chose another leader than the due
/// one.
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

/// Keeps leadership with a member that is fit. If none of the voters is, it stays where it is.
fn pass_over_unfit(state: &mut State) {
    if state.rotation.due.is_some_and(|due| !state.is_fit(due)) {
        state.rotation.due = None;
        if leadership_rotates(state) {
            end_turn(state, B256::ZERO);
        }
    }
    if !state.rotation.is_moving() && !state.is_fit(state.leader) {
        state.rotation.due = state.next_voter();
    }
}

/// Ends the turn of a leader that most voters accuse.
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

/// Ends the current turn. The next turn goes to the operator that follows the leader. `seed` is an input of the draw or of
/// the plugin's choice.
///
/// With rotating aggregators, the next task's creation chooses the operator. With the plugin's order, the leader asks
/// the plugin and logs its choice.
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
