//! Does the curve arithmetic for a batch of entries before they are applied.
//!
//! The results only fill the cache: `apply` computes whatever is missing. Any member can get an entry into the log, so a
//! command is skipped if the state already shows that it will be refused for its author, id or version.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use eigenshift_aggregation::{Operators, check_certificate, recent};
use eigenshift_types::{Certificate, TaskIndex, TaskSpec};

use crate::cache::{Cache, certificate_id};
use crate::command::{Command, CreateTask, SignedCommand};
use crate::entry::{LedgerEntry, Payload};
use crate::group::MAX_GROUP_COMMANDS;
use crate::state::{State, Task};
use crate::window::Seen;

/// The command of an entry, or those of its group.
struct Proposal {
    signed: SignedCommand,
    commands: Vec<Command>,
    /// Whether the state's ledger version has the command.
    is_known: bool,
    /// Unverified until [`Self::is_authentic`] holds.
    is_from_leader: bool,
    is_authentic: OnceCell<bool>,
}

impl Proposal {
    fn decode(state: &State, entry: &LedgerEntry) -> Option<Self> {
        let Payload::Command(bytes) = &entry.payload else { return None };
        let signed = SignedCommand::decode(bytes).ok()?;
        if state.members.get(&signed.author).is_some_and(|author| author.commands.seen(signed.id) != Seen::New) {
            return None;
        }
        let command = signed.command().ok()?;
        let is_known = state.rules().includes(command.since());
        let commands = match command {
            Command::Group(group) if group.0.len() <= MAX_GROUP_COMMANDS => group.commands().flatten().collect(),
            command => vec![command],
        };
        // An entry that is not committed yet names no leader.
        let is_from_leader = [entry.leader, state.leader].contains(&signed.author);
        Some(Self { signed, commands, is_known, is_from_leader, is_authentic: OnceCell::new() })
    }

    fn is_authentic(&self, state: &State) -> bool {
        *self.is_authentic.get_or_init(|| {
            let known = state.members.get(&self.signed.author).zip(state.cluster.as_ref());
            known.is_some_and(|(author, cluster)| self.signed.is_signed_by(author.key(), cluster.id, cluster.epoch))
        })
    }
}

/// Whether a command of the leader can change members, aggregators or the ledger version.
const fn changes_roles(command: &Command) -> bool {
    matches!(
        command,
        Command::AddOperator { .. }
            | Command::ClusterSettings { .. }
            | Command::SettingsWithDeadline { .. }
            | Command::SettingsWithThreshold { .. }
            | Command::Assign { .. }
            | Command::RetryTask { .. }
            | Command::ReplaceTask { .. }
            | Command::Attempt { .. }
    )
}

/// Whether `apply` would get as far as the signature of the aggregator's certificate.
fn needs_verification(state: &State, task: &Task, certificate: &Certificate) -> bool {
    state.settings.as_ref().is_some_and(|settings| {
        let has_capacity = task.certificates.len() < settings.keys_per_task as usize;
        task.certificates.get(&certificate.key).map_or(has_capacity, |known| known.digest != certificate.digest)
            && certificate.payload.len() <= settings.max_response_bytes as usize
    })
}

/// A task that the batch creates. Its aggregator is not known yet, so its first certificates are prepared, from any member.
struct NewTask<'a> {
    spec: &'a TaskSpec,
    creation: &'a Proposal,
    certificates: u64,
}

/// Returns the results that `cache` lacks.
pub(crate) fn batch(state: &State, cache: &Cache, entries: &[LedgerEntry]) -> Cache {
    let mut prepared = Cache::default();
    let mut ids = Vec::new();
    let mut checks = Vec::new();
    let mut proposals: Vec<Proposal> = entries.iter().filter_map(|entry| Proposal::decode(state, entry)).collect();
    let mut used_ids = BTreeSet::new();
    proposals.retain(|proposal| used_ids.insert((proposal.signed.author, proposal.signed.id.0)));
    // A wrong guess about a task is harmless: the cached id covers everything that the verdict depends on.
    let mut new_tasks: BTreeMap<TaskIndex, NewTask<'_>> = BTreeMap::new();
    // Once set, the state cannot judge the rest of the batch, so nothing is skipped.
    let mut is_stale = state.cluster.is_none();
    for (proposal, command) in proposals.iter().flat_map(|proposal| std::iter::repeat(proposal).zip(&proposal.commands))
    {
        let may_apply = move |proposal: &Proposal| is_stale || (proposal.is_known && proposal.is_authentic(state));
        match command {
            Command::Certificate { certificate, assignment_epoch } => {
                let live = state.live_task(certificate.task);
                let assignment = (proposal.signed.author, *assignment_epoch);
                let live = live.filter(|task| {
                    is_stale
                        || ((task.aggregator, task.assignment_epoch) == assignment
                            && needs_verification(state, task, certificate))
                });
                let spec = live.map(|task| &task.spec).or_else(|| {
                    let task = new_tasks.get_mut(&certificate.task)?;
                    task.certificates += 1;
                    (task.certificates <= u64::from(task.spec.keys_expected) && may_apply(task.creation))
                        .then_some(task.spec)
                });
                let Some(spec) = spec else { continue };
                let id = certificate_id(spec, certificate);
                if cache.verified.contains(&id) || !may_apply(proposal) {
                    continue;
                }
                let known = cache.operators.get(&spec.set_digest).cloned();
                let Some(operators) = known.or_else(|| prepared.operators(state, spec.set_digest)) else { continue };
                if let Ok(check) = check_certificate(&operators, &spec.quorums, certificate) {
                    ids.push((id, check.signatures.len()));
                    checks.extend(check.items());
                }
            }
            _ if !proposal.is_from_leader => {}
            Command::OperatorSet(set) => {
                if !cache.operators.contains_key(&set.digest)
                    && !prepared.operators.contains_key(&set.digest)
                    && may_apply(proposal)
                    && let Ok(operators) = Operators::from_set(set)
                {
                    prepared.operators.insert(set.digest, Arc::new(operators));
                }
            }
            _ if changes_roles(command) => is_stale = may_apply(proposal),
            _ => {
                if let Some(CreateTask { spec, .. }) = command.created_task() {
                    new_tasks.insert(spec.index, NewTask { spec, creation: proposal, certificates: 0 });
                }
            }
        }
    }
    let mut verdicts = recent::verify_each(&checks).into_iter();
    for (id, signatures) in ids {
        if verdicts.by_ref().take(signatures).filter(|valid| *valid).count() == signatures {
            prepared.verified.insert(id);
        }
    }
    prepared
}
