//! The replicated state and its parts.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use alloy_primitives::{Address, B256, keccak256};
pub use eigenshift_types::ids::{CLUSTER_INDEX_FLAG, first_index};
pub use eigenshift_types::question::{MIN_SLOT_TIME_MS, TriggerId};
use eigenshift_types::{
    Certificate, ClusterId, CollectTree, Epoch, Join, NodeId, NodePublicKey, OperatorSet, Outcome, ResponseKey,
    Service, SignedJoin, TaskIndex, TaskSpec, frame,
};
use serde::{Deserialize, Serialize};

use crate::command::{ComplaintKind, HealthIssue, Intent, PlanTask, Publication};
use crate::durable::{Departures, is_default};
use crate::failure::FailureReport;
use crate::queue::{QuestionId, Queue};
use crate::rotation::Rotation;
use crate::rules::{Rules, majority};
use crate::settings::{LEDGER_VERSION, Settings};
use crate::triggers::TriggerHashes;
use crate::window::Window;

/// Maximum length of [`State::newest_slots`].
pub const MAX_TIMERS: usize = 256;

/// One node of one operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The operator's signed join authorization.
    pub join: SignedJoin,
    /// The node signs only tasks created after this log index, because a previous node of its operator may have signed earlier ones. This
    /// is normally the log index of the join. In a successor cluster, it is the value that [`State::last_departure`] had at the join.
    /// From version 5, it is the last [departure](Departures) of the operator's account.
    pub joined_at: u64,
    /// Whether the leader marked the member as down, because it did not respond.
    pub down: bool,
    /// Health issues of this member, by reporter: the member itself or a voter.
    pub obstacles: BTreeMap<NodeId, HealthIssue>,
    /// The command ids that the member has used.
    pub commands: Window,
    /// The [join's block](Self::join_block), if a delegate has changed the URLs since. None before version 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pinned_block: Option<u64>,
}

impl Member {
    pub(crate) const fn new(join: SignedJoin, joined_at: u64, commands: Window) -> Self {
        Self { join, joined_at, down: false, obstacles: BTreeMap::new(), commands, pinned_block: None }
    }

    #[must_use]
    pub const fn operator(&self) -> Address {
        self.join.join.operator
    }

    #[must_use]
    pub const fn key(&self) -> &NodePublicKey {
        &self.join.join.node_key
    }

    /// The block number that orders this member among its operator's joins. A delegate's new URLs do not change it.
    #[must_use]
    pub const fn join_block(&self) -> u64 {
        match self.pinned_block {
            Some(number) => number,
            None => self.join.join.block.number,
        }
    }

    /// Whether this member's join authorization refers to a later block than `other`.
    #[must_use]
    pub const fn supersedes(&self, other: &Join) -> bool {
        self.join_block() > other.block.number
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// The aggregator collects responses.
    Open,
    /// The aggregator has recorded a transaction that submits the result; see [`Intent`].
    Submitting,
    /// The task has ended.
    Closed(Outcome),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Task {
    pub spec: TaskSpec,
    pub trigger: TriggerId,
    /// Log index of the entry that created the task, or began its latest attempt. The tasks of a [group](crate::group) share it.
    pub created_at: u64,
    /// Log index of the first creation. It is lower than `created_at` if a reorg moved the task's event to another block, or if this is a
    /// retry.
    pub first_created_at: u64,
    /// Whether the result is submitted on chain.
    pub submits: bool,
    pub aggregator: NodeId,
    /// How often the task was reassigned.
    pub assignment_epoch: u64,
    pub phase: Phase,
    /// The certificates so far. They are dropped only if a majority of voters finds one of them invalid.
    pub certificates: BTreeMap<ResponseKey, Certificate>,
    /// The transactions that submit the result, oldest first. Each is recorded before it is sent.
    pub intents: Vec<Intent>,
    /// Whether a majority reports that the task's receipt is not on chain. The aggregator must then resubmit the result.
    pub disputed: bool,
    /// How many answers the task's bundle puts into one transaction, or 0 without batches. An aggregator keeps its turn until it has that
    /// many tasks.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub batch_size: u32,
}

const fn is_zero(number: &u32) -> bool {
    *number == 0
}

/// Identifies a task on a node: its index, and the log index of its creation. A task whose event moved to another block
/// is created again, with the same index.
pub type TaskId = (TaskIndex, u64);

impl Task {
    /// `None` unless an event has caused the task.
    #[must_use]
    pub const fn question_id(&self) -> Option<QuestionId> {
        QuestionId::of_trigger(&self.trigger, self.spec.reference_block.number)
    }

    #[must_use]
    pub const fn id(&self) -> TaskId {
        (self.spec.index, self.created_at)
    }

    /// Returns whether the task has not ended.
    #[must_use]
    pub const fn is_live(&self) -> bool {
        !matches!(self.phase, Phase::Closed(_))
    }

    /// Returns whether the aggregator still has work to do: the task has not ended, or its receipt is disputed.
    #[must_use]
    pub const fn is_unsettled(&self) -> bool {
        self.is_live() || self.disputed
    }
}

/// A task that a transaction will create on chain. The event of that transaction then creates it in the ledger.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedTask {
    /// The most recent transaction intent.
    pub latest: PlanTask,
    /// Hashes of all recorded transactions, oldest first. Any of them may be mined.
    pub txs: Vec<B256>,
}

/// Evidence that a member or an operator is faulty.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fault {
    /// Operators with enough stake signed a second digest for a response key that was certified already.
    ConflictingCertificate {
        /// The member that proposed the second certificate.
        author: NodeId,
        task: TaskIndex,
        key: ResponseKey,
        /// The second digest.
        digest: B256,
    },
}

/// All complaints of one kind about the same term and task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Complaints {
    pub term: u64,
    pub kind: ComplaintKind,
    pub task: Option<TaskIndex>,
    /// The members that complained, with their evidence.
    pub by: BTreeMap<NodeId, String>,
}

/// The members' reports on one bundle. A member is in at most one of the three collections.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BundleReports {
    /// Members that have loaded the bundle.
    pub ready: BTreeSet<NodeId>,
    /// Members that will not run the bundle, with their reasons.
    pub refused: BTreeMap<NodeId, String>,
    /// Members that cannot run the bundle yet, with their reasons. Empty before version 4.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub waiting: BTreeMap<NodeId, String>,
}

impl BundleReports {
    pub(crate) fn forget(&mut self, node: NodeId) {
        self.ready.remove(&node);
        self.refused.remove(&node);
        self.waiting.remove(&node);
    }
}

/// A proposed bundle.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposal {
    /// Log index of the proposal.
    pub proposed_at: u64,
    /// The member that proposed the bundle. Other members fetch the bundle from it.
    pub by: NodeId,
    pub component_bytes: u32,
    pub manifest_bytes: u32,
    pub publication: Publication,
}

/// Differences between the members' responses since the active bundle was activated.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BundleTrial {
    /// Number of tasks created since the activation.
    pub tasks: u32,
    /// For each member, the tasks in which its response differed from the certified result. At most
    /// [`TrialSettings::disagreements`](crate::settings::TrialSettings::disagreements) tasks per member are kept,
    /// because more have no effect.
    pub dissents: BTreeMap<NodeId, BTreeSet<TaskIndex>>,
    /// For each response key that expired without a certificate, the digests of the members' responses.
    pub uncertified: BTreeMap<(TaskIndex, ResponseKey), BTreeMap<NodeId, B256>>,
    /// Each member's latest report, with its log index. Empty before version 5.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub failures: BTreeMap<NodeId, (u64, FailureReport)>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cluster {
    pub id: ClusterId,
    pub epoch: Epoch,
    pub service: Service,
    /// Contract events before this block create no tasks.
    pub start_block: u64,
}

/// Everything that the cluster has agreed on.
///
/// Invariants:
/// - A task is created only while fewer than `max_open_tasks` are live.
/// - A closed task becomes live again only if its event gets a new task or, from version 4, if a majority of voters finds its certificate
///   invalid or its question is retried.
/// - `ended` holds the indices of the closed tasks: at most `retention`, and one more for each waiting question.
///   From version 5, eviction runs in batches, and spares disputed and [unverified](crate::verified) tasks.
/// - `unsettled` holds the indices of the unsettled tasks.
/// - `sets` holds the operator set of every retained task. From version 5, a waiting task may lose its set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    /// Index of the last applied entry.
    pub applied: u64,
    /// Raft term of the last applied entry.
    pub term: u64,
    /// The leader that appended the last applied entry.
    pub leader: NodeId,
    /// None before the bootstrap.
    pub cluster: Option<Cluster>,
    /// None before the bootstrap.
    pub settings: Option<Settings>,
    /// How often the settings were replaced.
    pub settings_revision: u64,
    pub members: BTreeMap<NodeId, Member>,
    /// Members that vote in Raft.
    pub voters: BTreeSet<NodeId>,
    /// Hashes of used join challenges, oldest first, at most 4,096.
    pub challenges: VecDeque<B256>,
    pub sets: BTreeMap<B256, OperatorSet>,
    /// Digest of the operator set that was added or used last. The set is kept for the next task.
    pub latest_set: Option<B256>,
    /// All live tasks, and the retained ended ones.
    pub tasks: BTreeMap<TaskIndex, Task>,
    /// Ended tasks, in the order in which they ended. When a new receipt replaces a disputed one, the task moves to the back.
    pub ended: VecDeque<TaskIndex>,
    /// How many times a task has ended so far.
    pub ends: u64,
    /// The tasks whose aggregator still has work to do. This set saves readers a scan of all retained tasks. Not part of a snapshot:
    /// [`State::restore`] rebuilds it from `tasks`.
    #[serde(skip)]
    pub unsettled: BTreeSet<TaskIndex>,
    /// Where the search for a free index starts when the cluster, not a contract, assigns a task's index. A task advances it by at most
    /// [`MAX_INDEX_STEP`], so that a leader cannot exhaust the indices.
    pub next_index: TaskIndex,
    /// The cluster never assigns an index below this one, because such an index may belong to an evicted task.
    pub index_floor: TaskIndex,
    /// Consumed triggers, oldest first. At most `max(4 * retention, 1024)` are kept. From version 4 on, events are in
    /// `queue` instead.
    pub triggers: VecDeque<TriggerId>,
    /// Not part of a snapshot: [`State::restore`] rebuilds it from `triggers`.
    #[serde(skip)]
    pub trigger_hashes: TriggerHashes,
    /// Block of the last event that created a task. The scan for new events starts there. Not updated from version 4.
    pub event_block: u64,
    pub plans: BTreeMap<TriggerId, PlannedTask>,
    pub rotation: Rotation,
    /// Digest of the active bundle. New tasks run it.
    pub bundle: B256,
    /// Digests of bundles that were active before, at most 16. If the active bundle fails, the leader activates the
    /// last bundle in this list.
    pub former_bundles: VecDeque<B256>,
    /// The publications that activated the current and former bundles. The cluster's first bundle has none.
    pub publications: BTreeMap<B256, Publication>,
    pub activations: u64,
    /// Bundles that publishers proposed for the next activation, by digest, at most 8.
    pub proposals: BTreeMap<B256, Proposal>,
    /// Members' reports on proposed, active and former bundles, by digest.
    pub bundle_reports: BTreeMap<B256, BundleReports>,
    /// Members on which the active bundle failed to produce a response, with the reason.
    pub no_answers: BTreeMap<NodeId, String>,
    pub trial: BundleTrial,
    /// The newest complaints: at most 64 combinations of term, kind and task. From version 4 on, 64 for each voter.
    pub complaints: VecDeque<Complaints>,
    /// The newest faults, at most 256.
    pub faults: VecDeque<Fault>,
    /// The last checkpoint: its log index, a multiple of [`CHECKPOINT_INTERVAL`], and the digest of the state after that entry.
    pub checkpoint: (u64, B256),
    /// The digests that members have reported for the last checkpoint.
    pub digests: BTreeMap<NodeId, B256>,
    /// Upper bound on the encoded size of this state, in bytes: the last measured size plus the size of all commands accepted since.
    pub size: u64,
    /// Empty before version 4.
    #[serde(default, skip_serializing_if = "Queue::is_default")]
    pub queue: Queue,
    /// The log index at which a member last left or was replaced, or 0 if that has not happened. Set only in a successor, which is a
    /// cluster that replaces one that lost its majority. The successor's first tasks may need the stake of operators that join later,
    /// because surviving operators that signed a question in the predecessor cannot sign it again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_departure: Option<u64>,
    /// The newest consumed slot of each timer, least recently used first, at most [`MAX_TIMERS`]. Other tasks can push a slot out of
    /// `triggers` before it is over. Empty before version 4.
    #[serde(default, skip_serializing_if = "VecDeque::is_empty")]
    pub newest_slots: VecDeque<TriggerId>,
    /// Empty before version 5.
    #[serde(default, skip_serializing_if = "is_default")]
    pub departures: Departures,
    /// How many publishers must sign a proposal, if more than one. It is a setting, but [`Settings`] cannot gain fields, because embedders
    /// construct it. None before version 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub publisher_threshold: Option<u32>,
}

/// How far an index may be above `next_index` if the cluster assigns the index.
pub const MAX_INDEX_STEP: TaskIndex = 1024;

/// Maximum number of transaction intents per task or plan.
pub const MAX_INTENTS: usize = 64;

/// Maximum number of tasks that share a transaction.
pub const MAX_BATCH_SIZE: u32 = 64;

/// Number of log entries between two checkpoints. At a checkpoint, members compare the digests of their states.
pub const CHECKPOINT_INTERVAL: u64 = 256;

const SNAPSHOT_VERSION: u8 = 1;

pub const MAX_SNAPSHOT_BYTES: usize = 64 * 1024 * 1024;

impl State {
    /// Encodes the state. Equal states give equal snapshots.
    #[must_use]
    pub fn snapshot(&self) -> Vec<u8> {
        frame::encode(SNAPSHOT_VERSION, self)
    }

    pub fn restore(bytes: &[u8]) -> Result<Self, frame::FrameError> {
        let mut state: Self = frame::decode(SNAPSHOT_VERSION, bytes, MAX_SNAPSHOT_BYTES)?;
        let unsettled = state.tasks.iter().filter(|(_, task)| task.is_unsettled());
        state.unsettled = unsettled.map(|(index, _)| *index).collect_tree();
        state.trigger_hashes = TriggerHashes::of(&state.triggers);
        Ok(state)
    }

    /// The version of the rules. Before the bootstrap, the newest one.
    #[must_use]
    pub fn version(&self) -> u32 {
        self.settings.as_ref().map_or(LEDGER_VERSION, |settings| settings.ledger_version)
    }

    #[must_use]
    pub fn rules(&self) -> Rules {
        Rules::of(self.version())
    }

    /// Whether the queue has a mark for each event that has had a task. Older ledgers have only the tasks.
    #[must_use]
    pub fn marks_events(&self) -> bool {
        self.rules().has_question_queue()
    }

    /// Contract events before this block create no tasks.
    #[must_use]
    pub fn start_block(&self) -> u64 {
        self.cluster.as_ref().map_or(0, |cluster| cluster.start_block)
    }

    /// The unsettled task with this id.
    #[must_use]
    pub fn unsettled_task(&self, id: TaskId) -> Option<&Task> {
        self.tasks.get(&id.0).filter(|task| task.id() == id && task.is_unsettled())
    }

    /// Whether `nodes` includes a majority of the voters.
    #[must_use]
    pub fn is_majority<'a>(&self, nodes: impl IntoIterator<Item = &'a NodeId>) -> bool {
        let voters: BTreeSet<&NodeId> = nodes.into_iter().filter(|node| self.voters.contains(node)).collect_tree();
        voters.len() >= majority(self.voters.len())
    }

    /// The next healthy voter after the leader, wrapping around.
    #[must_use]
    pub fn next_voter(&self) -> Option<NodeId> {
        let healthy = || self.voters.iter().filter(|voter| self.is_healthy(**voter) && **voter != self.leader);
        healthy().find(|voter| **voter > self.leader).or(healthy().next()).copied()
    }

    #[must_use]
    pub fn live_task(&self, index: TaskIndex) -> Option<&Task> {
        self.tasks.get(&index).filter(|task| task.is_live())
    }

    /// Returns all live tasks, ascending by index.
    pub fn live_tasks(&self) -> impl Iterator<Item = &Task> {
        self.unsettled_tasks().filter(|task| task.is_live())
    }

    /// Returns all tasks whose aggregator still has work to do, ascending by index.
    pub fn unsettled_tasks(&self) -> impl Iterator<Item = &Task> {
        self.unsettled.iter().filter_map(|index| self.tasks.get(index))
    }

    /// Returns the retained tasks that ended since [`State::ends`] had the value `ends`, most recent first.
    pub fn ended_since(&self, ends: u64) -> impl Iterator<Item = &Task> {
        let count = usize::try_from(self.ends.saturating_sub(ends)).unwrap_or(usize::MAX);
        self.ended.iter().rev().take(count).filter_map(|index| self.tasks.get(index))
    }

    #[must_use]
    pub fn member_of(&self, operator: Address) -> Option<(NodeId, &Member)> {
        self.members.iter().find(|(_, member)| member.operator() == operator).map(|(id, member)| (*id, member))
    }

    /// Whether a member is outbound-only, that is, accepts no inbound connections. Such a member signs responses, but never leads or
    /// aggregates. Always false before version 4.
    #[must_use]
    pub fn is_outbound_only(&self, node: NodeId) -> bool {
        self.rules().allows_outbound_only()
            && self.members.get(&node).is_some_and(|member| member.join.join.is_outbound_only())
    }

    /// Whether a voter other than `node` accepts inbound connections.
    #[must_use]
    pub fn has_reachable_voter_besides(&self, node: NodeId) -> bool {
        self.voters
            .iter()
            .any(|voter| *voter != node && self.members.contains_key(voter) && !self.is_outbound_only(*voter))
    }

    /// Returns whether a member can lead and aggregate: it is up, it is not outbound-only, and neither the member itself nor a majority of
    /// voters reports a health issue.
    #[must_use]
    pub fn is_healthy(&self, node: NodeId) -> bool {
        let Some(member) = self.members.get(&node) else { return false };
        let against = member.obstacles.keys().filter(|by| self.voters.contains(by)).count();
        let has_no_issue =
            !member.down && !member.obstacles.contains_key(&node) && against < majority(self.voters.len());
        has_no_issue && !self.is_outbound_only(node)
    }

    /// Digest of everything that a single member cannot change: the cluster's identity, members, settings and bundle.
    #[must_use]
    pub fn approved_digest(&self) -> B256 {
        let joins: BTreeMap<NodeId, &SignedJoin> =
            self.members.iter().map(|(node, member)| (*node, &member.join)).collect_tree();
        let digest =
            keccak256(frame::canonical(&(&self.cluster, &self.settings, self.settings_revision, joins, self.bundle)));
        let pinned = self.members.iter().filter_map(|(node, member)| Some((*node, member.pinned_block?)));
        let digest = pinned.fold(digest, |digest, pin| keccak256(frame::canonical(&(digest, pin))));
        self.publisher_threshold.map_or(digest, |threshold| keccak256(frame::canonical(&(digest, threshold))))
    }

    /// Returns a publisher's permission for a proposed, active or previously active bundle.
    #[must_use]
    pub fn publication(&self, digest: B256) -> Option<&Publication> {
        let proposed = self.proposals.get(&digest).map(|proposal| &proposal.publication);
        proposed.or_else(|| self.publications.get(&digest))
    }

    /// Returns a free index for a new task whose index the cluster assigns. `wanted` is the caller's preferred index, which should be above
    /// those of the tasks that it has proposed but that are not committed yet.
    #[must_use]
    pub fn free_index(&self, wanted: TaskIndex) -> TaskIndex {
        let near = self.next_index..self.next_index.saturating_add(MAX_INDEX_STEP / 2);
        let from = if near.contains(&wanted) { wanted } else { self.next_index };
        let is_free = |index: &TaskIndex| {
            !self.tasks.contains_key(index) && !self.tasks.contains_key(&(index | CLUSTER_INDEX_FLAG))
        };
        (from..TaskIndex::MAX).find(is_free).unwrap_or(TaskIndex::MAX)
    }

    /// An index without [`CLUSTER_INDEX_FLAG`], for comparison with `next_index` and `index_floor`.
    #[must_use]
    pub fn unflagged(&self, index: TaskIndex) -> TaskIndex {
        let is_split = self.rules().splits_task_indexes() && self.next_index < CLUSTER_INDEX_FLAG;
        if is_split { index & !CLUSTER_INDEX_FLAG } else { index }
    }

    /// Returns the task that a new task with this index and trigger would replace, if the voters must approve that.
    ///
    /// An operator signs one event under an index, and one index for an event. If a leader could replace a genuine task that only some
    /// operators have signed, neither event might reach the threshold any more.
    #[must_use]
    pub fn contested_task(&self, index: TaskIndex, trigger: &TriggerId) -> Option<TaskId> {
        crate::apply::tasks::contested_task(self, index, trigger)
    }

    /// How many recent triggers the ledger remembers.
    #[must_use]
    pub fn max_triggers(&self) -> usize {
        self.settings.as_ref().map_or(0, |settings| settings.retention as usize * 4).max(1024)
    }

    /// Returns whether a recent trigger has created a task, or a transaction for its task is planned. For an event, use
    /// [`State::is_used_at`].
    #[must_use]
    pub fn is_used(&self, trigger: &TriggerId) -> bool {
        self.plans.contains_key(trigger)
            || self.has_trigger(trigger)
            || self.newest_slots.contains(trigger)
            || self.queue.durable.retries.contains_key(trigger)
    }

    /// All triggers for which [`State::is_used`] is true. A trigger may occur twice.
    pub fn used_triggers(&self) -> impl Iterator<Item = &TriggerId> {
        self.triggers.iter().chain(self.plans.keys()).chain(&self.newest_slots).chain(self.queue.durable.retries.keys())
    }
}

/// Appends an item, then drops the oldest items until at most `max` remain.
pub(crate) fn push_bounded<T>(queue: &mut VecDeque<T>, item: T, max: usize) {
    queue.push_back(item);
    while queue.len() > max {
        queue.pop_front();
    }
}
