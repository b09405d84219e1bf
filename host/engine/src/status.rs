//! What an operator sees of an AVS. Served as JSON.

use std::collections::BTreeMap;
use std::time::Duration;

use eigenshift_chain::EndpointStatus;
use eigenshift_ledger::apply::bundles::dissents;
use eigenshift_ledger::command::Obstacle;
use eigenshift_ledger::queue::Closing;
use eigenshift_ledger::settings::Settings;
use eigenshift_ledger::{Member, Phase, State, Task, TriggerId};
use eigenshift_types::join::OUTBOUND_HTTP_URL;
use eigenshift_types::{
    Address, B256, BlockRef, Bytes, Certificate, ClusterId, Epoch, NodeId, OperatorId, OperatorSet, Outcome, Quorums,
    Service, TaskIndex, U256,
};
use serde::{Deserialize, Serialize};

use crate::health::Contacts;
use crate::logic::versions::Asks;
pub use crate::outbox::spending::SpendingStatus;
use crate::telemetry::times::{TaskTimes, millis};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberStatus {
    pub node: NodeId,
    pub operator: Address,
    /// URL of its public listener.
    pub http_url: String,
    /// Whether it votes in the Raft group. Other members are learners.
    pub voter: bool,
    /// Whether the leader has marked it as down.
    pub down: bool,
    /// Whether it can lead and aggregate.
    pub fit: bool,
    /// Why it cannot, as itself and the voters say.
    pub obstacles: BTreeMap<NodeId, Obstacle>,
    /// Its part of the stake in the first quorum. None if the operator has no stake.
    #[serde(default)]
    pub stake_percent: Option<u8>,
    /// What is wrong with it, in words. None if nothing is.
    #[serde(default)]
    pub trouble: Option<String>,
    /// For how long it has not answered this node. None for this node itself, and on a learner for outbound-only members.
    #[serde(default)]
    pub silent_ms: Option<u64>,
    /// The release that it runs, as it says. None until it has answered this node.
    #[serde(default)]
    pub release: Option<String>,
}

impl MemberStatus {
    /// Whether it has no listener. Then it is not `fit`, although nothing is wrong with it.
    #[must_use]
    pub fn is_outbound_only(&self) -> bool {
        self.http_url == OUTBOUND_HTTP_URL
    }
}

/// What is wrong with a member.
fn trouble(node: NodeId, member: &Member, is_fit: bool, contacts: &Contacts) -> Option<String> {
    if member.down {
        return Some("down: the leader does not hear from it, or it cannot be elected".to_owned());
    }
    if !contacts.answers(node) {
        return Some("it does not answer this node".to_owned());
    }
    let mut reasons: Vec<String> = member.obstacles.values().map(ToString::to_string).collect();
    reasons.dedup();
    if reasons.is_empty() {
        return contacts.slowness(node);
    }
    let reasons = reasons.join("; ");
    Some(if is_fit { format!("some say: {reasons}") } else { format!("it does not lead: {reasons}") })
}

/// The members of a state, and how well they answer.
pub(crate) fn members(
    state: &State,
    contacts: &Contacts,
    release: impl Fn(NodeId) -> Option<String>,
    now: Duration,
) -> Vec<MemberStatus> {
    let set = state.latest_set.and_then(|digest| state.sets.get(&digest));
    let stake = |operator: Address| {
        let set = set?;
        let own = set.operators.iter().find(|record| record.address == operator)?.stakes.first()?;
        Some(own.percent_of(set.quorums.first()?.total_stake))
    };
    let status = |(node, member): (&NodeId, &Member)| MemberStatus {
        node: *node,
        operator: member.operator(),
        http_url: member.join.join.http_url.clone(),
        voter: state.voters.contains(node),
        down: member.down,
        fit: state.is_fit(*node),
        obstacles: member.obstacles.clone(),
        stake_percent: stake(member.operator()),
        trouble: trouble(*node, member, state.is_fit(*node), contacts),
        silent_ms: contacts.silence(*node, now).map(millis),
        release: release(*node),
    };
    state.members.iter().map(status).collect()
}

/// The operators of a task, and who signed its answer. A task has a certificate for each response key: the one with the fewest signers
/// counts.
pub(crate) struct Signers<'a> {
    certificate: Option<&'a Certificate>,
    pub set: &'a OperatorSet,
}

impl<'a> Signers<'a> {
    /// None if the ledger has no operator set for the task any more.
    pub fn of(state: &'a State, task: &'a Task) -> Option<Self> {
        let set = state.sets.get(&task.spec.set_digest)?;
        let count = |certificate: &&Certificate| {
            (0..set.operators.len()).filter(|position| certificate.signers.contains(*position)).count()
        };
        Some(Self { certificate: task.certificates.values().min_by_key(count), set })
    }

    /// Whether the operator at this position of the set has signed.
    pub fn has_signed(&self, position: usize) -> bool {
        self.certificate.is_some_and(|certificate| certificate.signers.contains(position))
    }

    /// The accounts of those that have signed.
    pub fn accounts(&self) -> impl Iterator<Item = Address> {
        let operators = self.set.operators.iter().enumerate();
        operators.filter(|(position, _)| self.has_signed(*position)).map(|(_, operator)| operator.address)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskStatus {
    pub index: TaskIndex,
    /// `open`, `submitting`, `finalized`, `done`, `expired` or `failed`.
    pub phase: String,
    pub aggregator: NodeId,
    /// How often the task was given to another aggregator.
    pub assignment_epoch: u64,
    /// Index of the log entry that created the task.
    pub created_at: u64,
    /// Chain reads for the task see the state after this block.
    pub reference_block: BlockRef,
    /// The quorums and thresholds that the cluster had when the task began. None from nodes of release 0.1.
    #[serde(default)]
    pub quorums: Option<Quorums>,
    /// How many response keys must be certified.
    pub keys_expected: u32,
    pub certificates: Vec<Certificate>,
    /// None while the task is live.
    pub outcome: Option<Outcome>,
    /// Whether more than half of the members cannot find the receipt of the task's transaction.
    pub disputed: bool,
    /// Number of operators that could sign.
    #[serde(default)]
    pub operators: usize,
    /// Number of operators whose signatures are in the certificate. With several response keys, the one with the fewest counts.
    #[serde(default)]
    pub signed: usize,
    /// Accounts of these operators. Empty in a list of tasks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub signers: Vec<Address>,
    /// The transaction whose event made the task. None if no event did.
    #[serde(default)]
    pub event_tx: Option<B256>,
    /// How long the steps took, as this node saw them. None for a task that is older than the node's start.
    #[serde(default)]
    pub times: Option<TaskTimes>,
}

pub(crate) const fn outcome_name(outcome: &Outcome) -> &'static str {
    match outcome {
        Outcome::Finalized { .. } => "finalized",
        Outcome::Done => "done",
        Outcome::Expired => "expired",
        Outcome::Failed { .. } => "failed",
    }
}

impl TaskStatus {
    pub(crate) fn of(state: &State, task: &Task) -> Self {
        let signers = Signers::of(state, task);
        let (phase, outcome) = match &task.phase {
            Phase::Open => ("open", None),
            Phase::Submitting => ("submitting", None),
            Phase::Closed(outcome) => (outcome_name(outcome), Some(outcome.clone())),
        };
        Self {
            index: task.spec.index,
            phase: phase.to_owned(),
            aggregator: task.aggregator,
            assignment_epoch: task.assignment_epoch,
            created_at: task.created_at,
            reference_block: task.spec.reference_block,
            quorums: Some(task.spec.quorums.clone()),
            keys_expected: task.spec.keys_expected,
            certificates: task.certificates.values().cloned().collect(),
            outcome,
            disputed: task.disputed,
            operators: signers.as_ref().map_or(0, |signers| signers.set.operators.len()),
            signed: signers.map_or(0, |signers| signers.accounts().count()),
            signers: Vec::new(),
            event_tx: match task.trigger {
                TriggerId::Event { tx, .. } => Some(tx),
                _ => None,
            },
            times: None,
        }
    }
}

/// What one operator observed for a task, as the leader has logged it. The task's certificate shows that operators have checked it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObservationStatus {
    pub node: NodeId,
    pub operator: Address,
    pub operator_id: OperatorId,
    /// One for each of the task's quorums.
    pub stakes: Vec<U256>,
    /// In the AVS's own encoding.
    pub value: Bytes,
}

/// A proposed bundle. It becomes active when members with enough stake have loaded it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProposedStatus {
    pub digest: B256,
    /// The member that proposed it.
    pub by: NodeId,
    /// Members that have it loaded.
    pub ready: Vec<NodeId>,
    /// Members that will not run it, with their reasons.
    pub refused: BTreeMap<NodeId, String>,
}

/// How far the comparison of a proposed bundle with the active one is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShadowStatus {
    /// Tasks on which this node must compare the two.
    pub tasks: u32,
    /// Largest number of tasks in which the answers may differ.
    pub differences: u32,
    /// Tasks compared so far.
    pub compared: u32,
    /// Tasks in which the answers differed so far.
    pub different: u32,
    /// The first difference.
    pub example: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BundlesStatus {
    /// The bundle of new tasks.
    pub active: B256,
    /// How long ago this node saw it become active. None if that was before the node's start.
    #[serde(default)]
    pub active_ms: Option<u64>,
    /// Who or what made it active.
    #[serde(default)]
    pub active_why: Option<String>,
    /// How many tasks it has had since then. During the cluster's first `trial-tasks`, members compare their answers.
    #[serde(default)]
    pub active_tasks: u32,
    /// Name and version of the bundles that are loaded on this node.
    #[serde(default)]
    pub names: BTreeMap<B256, String>,
    /// How the active bundle encodes requests and answers, as its plugin says.
    #[serde(default)]
    pub schema: Option<String>,
    /// Whether its plugin makes tasks of what people send. Otherwise they send a task's request.
    #[serde(default)]
    pub reads_input: bool,
    /// How many bundles have become active. The next publisher's signature must name this number.
    pub activations: u64,
    /// Bundles that were active before, the newest last.
    pub former: Vec<B256>,
    /// Bundles that are loaded on this node.
    pub loaded: Vec<B256>,
    pub proposed: Vec<ProposedStatus>,
    /// Bundles that wait for the approval of this node's operator. Nothing of them runs on this node, not even if the
    /// cluster has made one the active bundle.
    pub unapproved: Vec<B256>,
    /// What each of them asks for.
    #[serde(default)]
    pub asks: BTreeMap<B256, Asks>,
    /// Proposed bundles that run beside the active one on this node.
    pub shadows: BTreeMap<B256, ShadowStatus>,
    /// Members for which the active bundle gave no answer, with the reasons.
    pub no_answers: BTreeMap<NodeId, String>,
    /// Members whose answers differed from the others' since the last activation, with the number of tasks.
    pub disagreements: BTreeMap<NodeId, usize>,
}

impl BundlesStatus {
    /// Adds what the ledger knows to what only this node knows.
    pub(crate) fn with(self, state: &State) -> Self {
        let proposed = |(digest, proposal): (&B256, &eigenshift_ledger::state::Proposal)| {
            let reports = state.bundle_reports.get(digest).cloned().unwrap_or_default();
            let ready = reports.ready.into_iter().collect();
            ProposedStatus { digest: *digest, by: proposal.by, ready, refused: reports.refused }
        };
        Self {
            active: state.bundle,
            active_tasks: state.trial.tasks,
            activations: state.activations,
            former: state.former_bundles.iter().copied().collect(),
            proposed: state.proposals.iter().map(proposed).collect(),
            unapproved: self.asks.keys().copied().collect(),
            no_answers: state.no_answers.clone(),
            disagreements: dissents(state, |_| U256::from(1))
                .into_iter()
                .map(|(node, tasks)| (node, tasks.len()))
                .collect(),
            ..self
        }
    }
}

/// Other settings that members approve. The cluster takes them when more than half of its voters do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProposedSettings {
    /// Names the proposal in `eigenshift cluster approve`.
    pub digest: B256,
    /// The differences to today's settings, for people.
    pub changes: Vec<String>,
    pub approved_by: Vec<NodeId>,
    /// How many more voters must approve.
    pub voters_missing: usize,
    /// Why this node does not sign yet, if there is a reason besides its operator's approval.
    pub waits: Option<String>,
}

/// A question that has a task, or waits aside.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuestionStatus {
    /// `BLOCK:LOG_INDEX` of its event.
    pub id: String,
    /// The transaction that emitted the event.
    pub tx: B256,
    /// None while no task could be created.
    pub task: Option<TaskIndex>,
    /// Time since its block.
    pub age_seconds: u64,
    /// Failed attempts.
    pub attempts: u32,
    /// Whether an attempt is under way.
    pub is_running: bool,
    /// Why it has no result yet. Another member may have written this.
    pub reason: String,
    /// Voters whose operators want to give it up.
    pub abandoned_by: Vec<NodeId>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClosedQuestion {
    /// `BLOCK:LOG_INDEX` of its event.
    pub id: String,
    pub tx: B256,
    pub task: Option<TaskIndex>,
    pub why: Closing,
}

/// Both lists begin with the oldest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Questions {
    pub open: Vec<QuestionStatus>,
    /// The last 256 that ended without a result of this cluster.
    pub closed: Vec<ClosedQuestion>,
}

/// The contract events that the plugin makes tasks of, and that have no result yet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuestionsStatus {
    /// All of them, including `waiting` and `backlog`.
    pub open: usize,
    /// Those with a failed attempt.
    pub waiting: usize,
    /// About how many are on chain only. It may be half a minute old, and may include events that the plugin ignores.
    pub backlog: usize,
    pub oldest_age_seconds: Option<u64>,
    /// Why the oldest one has no result.
    pub reason: Option<String>,
    /// The ten oldest that the ledger knows.
    pub oldest: Vec<QuestionStatus>,
    /// For how long after its block a question gets attempts. None if it gets one.
    pub deadline_ms: Option<u64>,
    /// The block of a waiting question whose state this node's endpoints do not have.
    pub unreadable_block: Option<u64>,
}

/// What to tell an operator whose endpoints lack the state of a question's block.
#[must_use]
pub fn archive_advice(block: u64) -> String {
    format!(
        "a question waits for the state of block {block}, which no endpoint of this node has: add an archive endpoint to `rpc`"
    )
}

/// One AVS on this node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AvsStatus {
    pub service: Service,
    pub node: NodeId,
    pub cluster_id: ClusterId,
    pub epoch: Epoch,
    /// Raft term.
    pub term: u64,
    /// None if nobody leads, if the leader does not answer this node, or if this node reaches too few voters to know.
    pub leader: Option<NodeId>,
    /// Whether this node leads and a majority has confirmed it.
    pub leads: bool,
    /// Index of the last log entry that this node has applied.
    pub applied: u64,
    pub members: Vec<MemberStatus>,
    /// None before the cluster's first entry is applied.
    pub settings: Option<Settings>,
    /// How often the settings have changed.
    #[serde(default)]
    pub settings_revision: u64,
    #[serde(default)]
    pub proposed_settings: Vec<ProposedSettings>,
    pub bundles: BundlesStatus,
    /// The member that leadership goes to next, while a hand-over is due.
    pub hand_over_due: Option<NodeId>,
    pub live_tasks: usize,
    /// Ended tasks that the ledger still has.
    pub ended_tasks: usize,
    #[serde(default)]
    pub questions: QuestionsStatus,
    /// Events on this node since it started, as `event/code`.
    pub counters: BTreeMap<String, u64>,
    /// Why this node stopped applying entries, if it did.
    pub halted: Option<String>,
    /// Nodes of earlier versions do not say it.
    #[serde(default)]
    pub spending: SpendingStatus,
    /// The newest block of the AVS's chain that this node knows.
    #[serde(default)]
    pub head: BlockRef,
    /// How long the chain has had no newer one.
    #[serde(default)]
    pub head_age_ms: u64,
    /// The endpoints of the AVS's chain.
    #[serde(default)]
    pub endpoints: Vec<EndpointStatus>,
    /// By how much this node's clock is ahead of most members' clocks; less than zero if it is behind. None if it is right.
    #[serde(default)]
    pub clock_error_ms: Option<i64>,
    /// The signers outside this process (`sender`, `bls`), each with what is wrong with it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub signers: BTreeMap<String, Option<String>>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use eigenshift_testing::ledger::Sim;

    #[test]
    fn a_task_with_several_keys_shows_the_signers_of_one_whole_certificate() {
        let mut sim = Sim::with(|settings| settings.keys_per_task = 2);
        sim.log_as(0, &sim.create(0, true));
        sim.log_as(0, &sim.certify(0, "one", &[0, 1, 2], 1));
        sim.log_as(0, &sim.certify(0, "other", &[1, 2, 3], 1));
        let status = TaskStatus::of(sim.state(), &sim.state().tasks[&0]);
        assert_eq!((status.certificates.len(), status.signed, status.operators), (2, 3, 4));
    }
}
