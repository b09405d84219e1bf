//! The status of an AVS as operators see it. Served as JSON.

mod questions;
mod rollout;
mod sender;
mod shared_map;
pub(crate) mod stakes;
mod terms;

use std::collections::BTreeMap;
use std::time::Duration;

use eigenshift_chain::EndpointStatus;
use eigenshift_chain::source::SourceStatus;
use eigenshift_ledger::apply::bundles::dissents;
use eigenshift_ledger::command::HealthIssue;
use eigenshift_ledger::settings::Settings;
use eigenshift_ledger::{FIRST_RUNNABLE_VERSION, Member, Phase, Publishers, State, Task, TriggerId};
use eigenshift_types::join::OUTBOUND_HTTP_URL;
#[cfg(feature = "openapi")]
use eigenshift_types::schemas;
use eigenshift_types::{
    Address, B256, BlockRef, Bytes, Certificate, ClusterId, CollectTree, Epoch, NodeId, OperatorId, OperatorSet,
    Outcome, Printable, Quorums, Service, TaskIndex, U256,
};
use serde::{Deserialize, Serialize};

pub use eigenshift_engine_diagnosis::causes::{Cause, Diagnosis, DiagnosisGroup, Headline, Party, Progress};
use eigenshift_engine_diagnosis::findings::one_line;
pub use eigenshift_engine_diagnosis::tally::{MissCause, MissedQuestions, TallyStatus};
use eigenshift_engine_logic::versions::Asks;

use crate::health::Contacts;
use eigenshift_engine_diagnosis::counters::outcome_name;
pub use eigenshift_engine_diagnosis::history::{Activation, History, HistoryPoint, Range};
pub use eigenshift_engine_diagnosis::stories::{
    AttemptRecord, Explanation, OperatorOutcome, OperatorState, QuestionKind, QuestionPage, QuestionRow,
    QuestionSearch, QuestionState, Story,
};
use eigenshift_engine_diagnosis::times::TaskTimes;
pub use eigenshift_engine_outbox::spending::{PendingStatus, SpendingStatus};
pub use eigenshift_ledger::apply::bundles::ReadyStake;
use eigenshift_types::duration::millis;
pub use questions::{
    ClosedQuestion, ClosedTrigger, DeclinedQuestion, LongCallsStatus, QuestionStatus, Questions, QuestionsStatus,
    SweepStatus, WaitingTrigger, archive_advice,
};
pub use rollout::{ChannelError, ChannelRelease, ChannelStatus, FilterStatus, ProposedStatus, Readiness};
pub use sender::SenderStatement;
pub use shared_map::{StateEntry, StatePage, StateProof, StateStatus};
pub use stakes::NeededOperator;
pub use terms::TermsStatus;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct MemberStatus {
    #[cfg_attr(feature = "openapi", schema(value_type = u64))]
    pub node: NodeId,
    #[cfg_attr(feature = "openapi", schema(value_type = schemas::Address))]
    pub operator: Address,
    /// The member's public API URL.
    pub http_url: String,
    /// Whether the member votes in the Raft group. Other members are learners.
    pub voter: bool,
    /// Whether the leader has marked it as down.
    pub down: bool,
    /// Whether it is healthy, and so eligible to lead and aggregate.
    pub fit: bool,
    /// Its health issues, by reporter: the member itself, or a voter.
    #[cfg_attr(feature = "openapi", schema(value_type = BTreeMap<String, HealthIssue>))]
    pub obstacles: BTreeMap<NodeId, HealthIssue>,
    /// Its share of the stake in the first quorum. None if the operator has no stake.
    #[serde(default)]
    pub stake_percent: Option<u8>,
    /// A human-readable description of its problem, if it has one.
    #[serde(default)]
    pub trouble: Option<String>,
    /// Time since its last reply to this node. None for this node itself. Also None for an outbound-only member if this node is a learner.
    #[serde(default)]
    pub silent_ms: Option<u64>,
    /// The release that it reports. None until it has replied to this node.
    #[serde(default)]
    pub release: Option<String>,
}

impl MemberStatus {
    /// Whether the member accepts no inbound connections. For such a member `fit` is always false, even when the member is healthy.
    #[must_use]
    pub fn is_outbound_only(&self) -> bool {
        self.http_url == OUTBOUND_HTTP_URL
    }
}

/// The last check of a `StakeRegistry`. Empty for other registries.
#[derive(Clone, Debug, Default)]
pub struct UpkeepStatus {
    /// The last block time for a new question, in Unix seconds. `None` before the first refresh.
    pub expiry: Option<u64>,
    /// Whether at least the minimum stake counts.
    pub has_stake: Option<bool>,
    /// The balance for refunds, in percent of their daily cap.
    pub funded_percent: Option<u64>,
    pub warnings: Vec<String>,
}

/// Describes a member's problem, if it has one.
fn trouble(node: NodeId, member: &Member, state: &State, contacts: &Contacts) -> Option<String> {
    if member.down {
        return Some("down: the leader does not hear from it, or it cannot be elected".to_owned());
    }
    if !contacts.is_responsive(node) {
        return Some("it does not reply to this node".to_owned());
    }
    let mut reasons: Vec<&str> = member.obstacles.values().map(|issue| issue.describe()).collect();
    reasons.dedup();
    if reasons.is_empty() {
        return contacts.slowness(node);
    }
    let reasons = reasons.join("; ");
    Some(if state.is_healthy(node) {
        format!("some members report: {reasons}")
    } else {
        format!("it cannot lead: {reasons}")
    })
}

/// The status of each member, including how responsive it is.
pub(crate) fn members(
    state: &State,
    contacts: &Contacts,
    release: impl Fn(NodeId) -> Option<String>,
    now: Duration,
) -> Vec<MemberStatus> {
    let set = state.latest_set.and_then(|digest| state.sets.get(&digest));
    let records = set.map(|set| set.address_index()).unwrap_or_default();
    let stake = |operator: Address| {
        let set = set?;
        let own = records.get(&operator)?.stakes.first()?;
        Some(own.percent_of(set.quorums.first()?.total_stake))
    };
    let status = |(node, member): (&NodeId, &Member)| MemberStatus {
        node: *node,
        operator: member.operator(),
        http_url: member.join.join.http_url.clone(),
        voter: state.voters.contains(node),
        down: member.down,
        fit: state.is_healthy(*node),
        obstacles: member.obstacles.clone(),
        stake_percent: stake(member.operator()),
        trouble: trouble(*node, member, state, contacts),
        silent_ms: contacts.silence(*node, now).map(millis),
        release: release(*node),
    };
    state.members.iter().map(status).collect()
}

/// The operators of a task, and which of them signed its result. A task has one certificate per response key; this uses the one with the
/// fewest signers.
pub(crate) struct Signers<'a> {
    certificate: Option<&'a Certificate>,
    pub set: &'a OperatorSet,
}

impl<'a> Signers<'a> {
    /// None if the ledger no longer has the task's operator set.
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

    /// The signers' accounts.
    pub fn accounts(&self) -> impl Iterator<Item = Address> {
        let operators = self.set.operators.iter().enumerate();
        operators.filter(|(position, _)| self.has_signed(*position)).map(|(_, operator)| operator.address)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TaskStatus {
    #[cfg_attr(feature = "openapi", schema(value_type = u32))]
    pub index: TaskIndex,
    /// `open`, `submitting`, `finalized`, `done`, `answered` (on chain, by somebody else), `expired` or `failed`.
    pub phase: String,
    #[cfg_attr(feature = "openapi", schema(value_type = u64))]
    pub aggregator: NodeId,
    /// Number of times that the task was reassigned to another aggregator.
    pub assignment_epoch: u64,
    /// Index of the log entry that created the task.
    pub created_at: u64,
    /// Chain reads for the task see the state after this block.
    pub reference_block: BlockRef,
    /// Set if the ledger has certificates for the task that this node has left out, because it cannot verify them. It says why.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unverified: Option<String>,
    /// The cluster's quorums and thresholds when the task was created.
    #[serde(default)]
    pub quorums: Option<Quorums>,
    /// How many response keys must be certified.
    pub keys_expected: u32,
    pub certificates: Vec<Certificate>,
    /// None while the task is live.
    pub outcome: Option<Outcome>,
    /// Whether more than half of the members cannot find the receipt of the task's transaction.
    pub disputed: bool,
    /// Number of operators that were eligible to sign.
    #[serde(default)]
    pub operators: usize,
    /// Number of signers in the certificate. If the task has several response keys, this is the lowest number among their certificates.
    #[serde(default)]
    pub signed: usize,
    /// The signers' accounts. Empty in task lists.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(feature = "openapi", schema(value_type = Vec<schemas::Address>))]
    pub signers: Vec<Address>,
    /// The transaction whose event created the task. None for other triggers.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<schemas::Hex32>))]
    pub event_tx: Option<B256>,
    /// Step latencies as this node measured them. None for a task that predates the node's start.
    #[serde(default)]
    pub times: Option<TaskTimes>,
    /// The bundle that runs the task's latest attempt.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<schemas::Hex32>))]
    pub bundle: Option<B256>,
}

impl TaskStatus {
    pub(crate) fn of(state: &State, task: &Task) -> Self {
        let signers = Signers::of(state, task);
        let (phase, outcome) = match &task.phase {
            Phase::Open => ("open", None),
            Phase::Submitting => ("submitting", None),
            // The ledger checks only the length of a member's reason.
            Phase::Closed(outcome @ Outcome::Failed { reason }) => {
                (outcome_name(outcome), Some(Outcome::Failed { reason: Printable::Blanked.of(reason) }))
            }
            Phase::Closed(outcome) => (outcome_name(outcome), Some(outcome.clone())),
        };
        Self {
            index: task.spec.index,
            phase: phase.to_owned(),
            aggregator: task.aggregator,
            assignment_epoch: task.assignment_epoch,
            created_at: task.created_at,
            reference_block: task.spec.reference_block,
            unverified: None,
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
            bundle: Some(task.spec.bundle_digest),
        }
    }
}

/// One operator's observation for a task, as the leader recorded it in the ledger. The task's certificate attests that operators verified
/// it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ObservationStatus {
    #[cfg_attr(feature = "openapi", schema(value_type = u64))]
    pub node: NodeId,
    #[cfg_attr(feature = "openapi", schema(value_type = schemas::Address))]
    pub operator: Address,
    #[cfg_attr(feature = "openapi", schema(value_type = schemas::Hex32))]
    pub operator_id: OperatorId,
    /// One for each of the task's quorums.
    #[cfg_attr(feature = "openapi", schema(value_type = Vec<schemas::Quantity>))]
    pub stakes: Vec<U256>,
    /// In the AVS's own encoding.
    #[cfg_attr(feature = "openapi", schema(value_type = schemas::Hex))]
    pub value: Bytes,
}

/// Progress of a shadow run, which compares a proposed bundle with the active one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ShadowStatus {
    /// Number of tasks on which this node must compare the two.
    pub tasks: u32,
    /// Maximum number of tasks whose responses may differ.
    pub differences: u32,
    /// Tasks compared so far.
    pub compared: u32,
    /// Tasks whose responses have differed so far.
    pub different: u32,
    /// The first difference.
    pub example: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BundlesStatus {
    /// The bundle that runs new tasks.
    #[cfg_attr(feature = "openapi", schema(value_type = schemas::Hex32))]
    pub active: B256,
    /// How long ago this node saw it become active. None if that was before the node's start.
    #[serde(default)]
    pub active_ms: Option<u64>,
    /// Who or what activated it.
    #[serde(default)]
    pub active_why: Option<String>,
    /// Number of tasks since its activation. Members compare their responses during the first `trial-tasks` tasks.
    #[serde(default)]
    pub active_tasks: u32,
    /// Name and version of the bundles that are loaded on this node.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(value_type = BTreeMap<String, String>))]
    pub names: BTreeMap<B256, String>,
    /// The plugin's description of how the active bundle encodes requests and results.
    #[serde(default)]
    pub schema: Option<String>,
    /// For a plugin of `AvsBase`: the `avsSchemaHash` that it was built for, which is zero if its contract states none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<schemas::Hex32>))]
    pub schema_hash: Option<B256>,
    /// For a plugin of `AvsBase`: the types and field names of the contract's structs, if its build has recorded them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schema_fields: Option<String>,
    /// The permissions and limits that the active bundle requests, if it is loaded on this node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub permissions: Vec<String>,
    /// False if the active bundle has `rollback = false`. Absent if this node has not loaded it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allows_rollback: Option<bool>,
    /// Whether the plugin turns user input into tasks. Otherwise users send the task's request directly.
    #[serde(default)]
    pub reads_input: bool,
    /// Number of activations so far. The next publisher signature must include this number.
    pub activations: u64,
    /// Previously active bundles, newest last.
    #[cfg_attr(feature = "openapi", schema(value_type = Vec<schemas::Hex32>))]
    pub former: Vec<B256>,
    /// Bundles that are loaded on this node.
    #[cfg_attr(feature = "openapi", schema(value_type = Vec<schemas::Hex32>))]
    pub loaded: Vec<B256>,
    pub proposed: Vec<ProposedStatus>,
    /// Bundles that await approval by this node's operator. This node runs none of their code, even if the cluster has activated one.
    #[cfg_attr(feature = "openapi", schema(value_type = Vec<schemas::Hex32>))]
    pub unapproved: Vec<B256>,
    /// The permissions and limits that each unapproved bundle requests.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(value_type = BTreeMap<String, Asks>))]
    pub asks: BTreeMap<B256, Asks>,
    /// What this node's configuration lacks for each bundle that waits. A bundle may also be unapproved.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(value_type = BTreeMap<String, String>))]
    pub waiting: BTreeMap<B256, String>,
    /// The former bundles that this node saw rolled back.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(value_type = Vec<schemas::Hex32>))]
    pub rolled_back: Vec<B256>,
    /// None if this node follows no release channel.
    #[serde(default)]
    pub channel: Option<ChannelStatus>,
    /// Proposed bundles that are in a shadow run on this node.
    #[cfg_attr(feature = "openapi", schema(value_type = BTreeMap<String, ShadowStatus>))]
    pub shadows: BTreeMap<B256, ShadowStatus>,
    /// Members for which the active bundle produced no response, with the reasons.
    #[cfg_attr(feature = "openapi", schema(value_type = BTreeMap<String, String>))]
    pub no_answers: BTreeMap<NodeId, String>,
    /// Members whose responses differed from the others' since the last activation, with the number of tasks.
    #[cfg_attr(feature = "openapi", schema(value_type = BTreeMap<String, usize>))]
    pub disagreements: BTreeMap<NodeId, usize>,
    /// Members that have not reported the active bundle as loaded. They sign nothing until they have loaded it.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(value_type = BTreeMap<String, Readiness>))]
    pub left_behind: BTreeMap<NodeId, Readiness>,
}

impl BundlesStatus {
    /// Adds the replicated state to this node's local view. `own_reasons` says why bundles wait on this node (`own`).
    pub(crate) fn with(self, state: &State, own: NodeId, own_reasons: &BTreeMap<B256, String>) -> Self {
        let proposed = |(digest, proposal): (&B256, &eigenshift_ledger::state::Proposal)| {
            ProposedStatus::of(state, *digest, proposal.by, own_reasons.get(digest).map(|why| (own, why.clone())))
        };
        Self {
            active: state.bundle,
            left_behind: rollout::left_behind(state, own, own_reasons.get(&state.bundle)),
            active_tasks: state.trial.tasks,
            activations: state.activations,
            former: state.former_bundles.iter().copied().collect(),
            proposed: state.proposals.iter().map(proposed).collect(),
            unapproved: self.asks.keys().copied().collect(),
            no_answers: state.no_answers.iter().map(|(node, why)| (*node, one_line(why))).collect_tree(),
            active_why: self.active_why.as_deref().map(one_line),
            disagreements: dissents(state, |_| U256::from(1))
                .into_iter()
                .map(|(node, tasks)| (node, tasks.len()))
                .collect_tree(),
            ..self
        }
    }
}

/// A proposed settings change. The cluster adopts it when a majority of voters approves.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ProposedSettings {
    /// Identifies the proposal in `eigenshift cluster approve`.
    #[cfg_attr(feature = "openapi", schema(value_type = schemas::Hex32))]
    pub digest: B256,
    /// Human-readable differences from the current settings.
    pub changes: Vec<String>,
    #[cfg_attr(feature = "openapi", schema(value_type = Vec<u64>))]
    pub approved_by: Vec<NodeId>,
    /// How many more voters must approve.
    pub voters_missing: usize,
    /// Why this node does not sign the proposal yet: a cooldown, or a blocked automatic upgrade. None if only the operator's approval
    /// is missing.
    pub waits: Option<String>,
}

impl AvsStatus {
    /// The publishers that the cluster's settings require.
    #[must_use]
    pub fn publishers(&self) -> Publishers {
        let accounts = self.settings.as_ref().map(|settings| settings.publishers.clone()).unwrap_or_default();
        Publishers { accounts, threshold: self.publisher_threshold.unwrap_or(1) }
    }

    /// Why the node does no work, if its ledger version is too old, and whose approval of the next version is missing.
    #[must_use]
    pub fn old_ledger_problem(&self) -> Option<String> {
        let version = self.settings.as_ref().filter(|settings| !settings.rules().is_runnable())?.ledger_version;
        // On such a ledger, the raise is the only valid proposal.
        let approves = |node| self.proposed_settings.iter().any(|raise| raise.approved_by.contains(node));
        let missing = self.members.iter().filter(|member| member.voter && !approves(&member.node));
        let missing: String = missing.map(|member| format!(" Node {} has not approved.", member.node)).collect();
        Some(format!(
            "the cluster has ledger version {version}, so this node signs and sends nothing until a majority of the voters has raised it \
             to {FIRST_RUNNABLE_VERSION}.{missing} Start the voters that are down. On those of release 0.6, run `eigenshift cluster \
             upgrade`, or install this release"
        ))
    }
}

/// One AVS on this node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AvsStatus {
    pub service: Service,
    #[cfg_attr(feature = "openapi", schema(value_type = u64))]
    pub node: NodeId,
    #[cfg_attr(feature = "openapi", schema(value_type = schemas::Hex32))]
    pub cluster_id: ClusterId,
    #[cfg_attr(feature = "openapi", schema(value_type = u64))]
    pub epoch: Epoch,
    /// Raft term.
    pub term: u64,
    /// None if there is no leader, if the leader does not reply to this node, or if this node reaches too few voters to know.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<u64>))]
    pub leader: Option<NodeId>,
    /// Whether this node leads and a majority has confirmed it.
    pub leads: bool,
    /// Index of the last log entry that this node has applied.
    pub applied: u64,
    pub members: Vec<MemberStatus>,
    /// None before the cluster's first entry is applied.
    pub settings: Option<Settings>,
    /// The cluster answers no question from before this block. Absent before its first entry is applied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start_block: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub terms: Option<TermsStatus>,
    /// How many of the settings' publishers must sign a release. Absent if one is enough.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub publisher_threshold: Option<u32>,
    /// Number of times that the settings have changed.
    #[serde(default)]
    pub settings_revision: u64,
    #[serde(default)]
    pub proposed_settings: Vec<ProposedSettings>,
    pub bundles: BundlesStatus,
    /// The target of the pending leadership transfer, if there is one.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<u64>))]
    pub hand_over_due: Option<NodeId>,
    pub live_tasks: usize,
    /// Ended tasks that the ledger still retains.
    pub ended_tasks: usize,
    #[serde(default)]
    pub questions: QuestionsStatus,
    /// One entry for each contract that is an `AvsBase`.
    #[serde(default)]
    pub tally: Vec<TallyStatus>,
    /// The timestamp that a block would have now, in Unix seconds.
    #[serde(default)]
    pub chain_time: u64,
    /// Events on this node since it started, as `event/code`.
    pub counters: BTreeMap<String, u64>,
    /// Why this node stopped applying entries, if it did.
    pub halted: Option<String>,
    /// What this node has spent on the AVS's transactions.
    #[serde(default)]
    pub spending: SpendingStatus,
    /// This node's sender, signed for `eigenshift team sync`. Absent before the node has joined.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sender_statement: Option<SenderStatement>,
    /// The newest block of the AVS's chain that this node knows.
    #[serde(default)]
    pub head: BlockRef,
    /// Time since this node last saw a new block.
    #[serde(default)]
    pub head_age_ms: u64,
    /// The endpoints of the AVS's chain.
    #[serde(default)]
    pub endpoints: Vec<EndpointStatus>,
    /// A warning, if a recent result differs from the response that this node has computed. It names the suspects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outvoted: Option<String>,
    /// The other chains that the active bundle reads.
    #[serde(default)]
    pub source_chains: Vec<SourceStatus>,
    /// Absent if the AVS has no shared state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<StateStatus>,
    /// Offset of this node's clock from the majority's: positive if ahead, negative if behind. None if it is within tolerance.
    #[serde(default)]
    pub clock_error_ms: Option<i64>,
    /// The remote signers (`sender`, `bls`), each with its current error, if any.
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
