//! All commands, and the signed form in which they are stored in the Raft log.

use alloy_primitives::{Address, B256, Bytes};
use eigenshift_types::logic::Trigger;
pub use eigenshift_types::publishers::{Publication, Shadow, activation_hash, shadow_hash};
use eigenshift_types::{
    BlockRef, Certificate, ClusterId, CommandId, Epoch, NodeId, NodeKey, NodePublicKey, NodeSignature, OperatorId,
    OperatorSet, Outcome, ResponseKey, Service, SignedJoin, TaskIndex, TaskSpec, frame,
};
use serde::{Deserialize, Serialize};

use crate::Settings;
pub use crate::claims::Claim;
use crate::failure::FailureReport;
use crate::group::CommandGroup;
pub use crate::health::HealthIssue;
use crate::queue::{QuestionId, Queue, QueueUpdate};
use crate::state::{State, TaskId, TriggerId};

/// A change to the ledger, proposed by a member. [`crate::apply`] decides whether to accept it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Initializes the ledger with its first member.
    Bootstrap(Box<Bootstrap>),
    /// Makes an operator's node a member. The entry's log index becomes the node's id.
    AddOperator {
        join: Box<SignedJoin>,
        /// Voters with their signatures over [`Claim::Join`].
        approvals: Vec<(NodeId, NodeSignature)>,
    },
    /// Replaces the URLs of the author's node. The operator signs them in a new join authorization.
    ChangeUrls {
        join: Box<SignedJoin>,
    },
    RemoveOperator {
        node: NodeId,
        reason: String,
        /// Voters with their signatures over [`Claim::Removal`]. A member that removes itself needs none.
        approvals: Vec<(NodeId, NodeSignature)>,
    },
    ClusterSettings {
        settings: Box<Settings>,
        /// One above the current revision.
        revision: u64,
        /// Voters with their signatures over [`Claim::Settings`].
        approvals: Vec<(NodeId, NodeSignature)>,
    },
    /// Adds an operator set: the AVS's operators with their keys and stakes at one block.
    OperatorSet(Box<OperatorSet>),
    /// Records a signed but unsent transaction that creates a task on chain. This crate calls the record a *plan*. It is committed before
    /// the transaction is sent.
    PlanTask(Box<PlanTask>),
    /// Removes a planned task, because its transaction was mined or the leader abandoned it.
    ClosePlan {
        trigger: TriggerId,
        /// Voters with their signatures over [`Claim::Mined`]. If the list is empty, the trigger is not consumed and may be planned again.
        approvals: Vec<(NodeId, NodeSignature)>,
    },
    /// Marks all timer slots (periods) that begin after this Unix time, in milliseconds, as unused. This is needed because a malicious
    /// leader can consume future slots, which would keep the timer from firing. From version 4, `after` may instead be a block number,
    /// which frees only the slots of block schedules; see [`MIN_SLOT_TIME_MS`](crate::state::MIN_SLOT_TIME_MS).
    FreeTimers {
        after: u64,
    },
    CreateTask(Box<CreateTask>),
    /// Reassigns a task to another aggregator.
    Assign {
        task: TaskIndex,
        aggregator: NodeId,
        /// One above the task's current assignment epoch.
        assignment_epoch: u64,
        /// Whether the current aggregator is up, but made no progress for too long.
        idle: bool,
    },
    /// Adds the certificate for one response key of a task.
    Certificate {
        assignment_epoch: u64,
        certificate: Box<Certificate>,
    },
    /// Records a *transaction intent*: a signed but unsent transaction that submits a task's result. It is committed before the transaction
    /// is sent.
    Intent(Intent),
    /// Ends a task. From ledger version 4, this command can only end a task that has a result. Expiry and failure need
    /// [`Command::EndTask`].
    Close {
        task: TaskIndex,
        outcome: Outcome,
        /// Required only if tasks expire by block number: the expiry block or a later one. Members check that it is on chain.
        at: Option<BlockRef>,
    },
    /// Proposes a plugin bundle, which tells all members to load it.
    ProposeBundle(Box<ProposeBundle>),
    /// The author has loaded the bundle.
    BundleReady {
        digest: B256,
    },
    /// The author will not run the bundle.
    BundleRefused {
        digest: B256,
        why: String,
    },
    /// Activates a bundle for all new tasks. It is either a proposed bundle that operators with enough stake have reported ready, or a
    /// previous bundle, if the active one fails and is rolled back.
    Activate {
        digest: B256,
        /// Voters with their signatures over [`Claim::Activation`].
        approvals: Vec<(NodeId, NodeSignature)>,
    },
    /// Reports that the active bundle produced no response to a task on the author's node.
    NoAnswer {
        task: TaskIndex,
        reason: String,
    },
    /// Reports the author's response to an ended task of the active bundle. Proposed only if the response differs from the certified
    /// result, or if nothing was certified.
    Disagreement {
        task: TaskIndex,
        key: ResponseKey,
        digest: B256,
    },
    /// Marks an unresponsive member as down. It cannot become leader or aggregator until it is up again.
    Down {
        node: NodeId,
    },
    Up {
        node: NodeId,
    },
    /// Reports a health issue of the author or another member, or clears it with `None`. Replaces the author's previous report about that
    /// member.
    Fitness {
        node: NodeId,
        obstacle: Option<HealthIssue>,
    },
    /// Records the plugin's choice of the next leader.
    Turn {
        /// Seed of the choice, see [`Rotation::undecided`](crate::rotation::Rotation::undecided).
        seed: B256,
        operator: OperatorId,
    },
    /// Ends the current operator's turn, because an administrator asked for it or the rotation interval has passed.
    Rotate,
    /// Accuses the leader, or reports that something recorded in the ledger is wrong.
    Complaint {
        /// Raft term in which the author saw the problem.
        term: u64,
        kind: ComplaintKind,
        task: Option<TaskIndex>,
        /// Human-readable text, at most 1,024 bytes.
        evidence: String,
    },
    /// Records the digest of the author's state, to detect divergence. The leader proposes this at each checkpoint. Other members propose
    /// it only if a recorded digest differs from their own. A member halts if a majority of voters agrees on a different digest.
    StateDigest {
        /// Log index after which the author computed the digest.
        index: u64,
        /// keccak256 of the state's canonical encoding.
        digest: B256,
    },
    /// Ends a task. Unlike [`Command::Close`], it cannot affect a later task with the same index, and it carries the approvals required to
    /// end a task without a result.
    EndTask(Box<EndTask>),
    /// Retries the task of a question on the waiting list; see [`crate::queue`].
    RetryTask {
        task: TaskIndex,
        /// Log index at which the last attempt began.
        created_at: u64,
    },
    UpdateQueue {
        update: QueueUpdate,
        /// Voters with their signatures over [`Claim::Queue`].
        approvals: Vec<(NodeId, NodeSignature)>,
    },
    /// Votes to abandon a waiting question, on behalf of the author's operator.
    Abandon(QuestionId),
    /// Like [`Command::ClusterSettings`], but also replaces the deadline for questions.
    SettingsWithDeadline {
        settings: Box<Settings>,
        /// See [`Queue::deadline_ms`].
        deadline_ms: u64,
        revision: u64,
        /// Voters with their signatures over [`Claim::SettingsWithDeadline`].
        approvals: Vec<(NodeId, NodeSignature)>,
    },
    /// The author cannot run the bundle yet, usually because its operator must act. Replaces the author's previous report on the bundle.
    BundleWaiting {
        digest: B256,
        why: String,
    },
    /// Like [`Command::Intent`], for a transaction that submits the results of several tasks. It is recorded for all of them, or for none.
    Intents(Intents),
    /// Like [`Command::CreateTask`], for a task whose result may share a transaction with others. It is a command of its own, because
    /// release 0.2 would ignore a new field.
    CreateBatchedTask {
        create: Box<CreateTask>,
        /// See [`Task::batch_size`](crate::Task::batch_size).
        batch_size: u32,
    },
    /// Like [`Command::CreateBatchedTask`], for a task that takes the index of [another one](State::contested_task).
    ReplaceTask {
        create: Box<CreateTask>,
        batch_size: u32,
        /// Signatures over [`Claim::Replaceable`].
        approvals: Vec<(NodeId, NodeSignature)>,
    },
    /// Replaces a question's task. Needs approvals of [`Claim::Attempt`].
    Attempt {
        attempt: Box<Attempt>,
        approvals: Vec<(NodeId, NodeSignature)>,
    },
    /// A voter has checked the first `ends` of [`State::ends`], and none of its complaints about them is outstanding.
    Verified {
        ends: u64,
    },
    /// The active bundle has failed on the author's node, in a way that counts toward a rollback.
    BundleFailure(Box<FailureReport>),
    /// Like [`Command::ClusterSettings`], but also replaces [`State::publisher_threshold`], and the deadline if one is given.
    SettingsWithThreshold {
        settings: Box<Settings>,
        deadline_ms: Option<u64>,
        publisher_threshold: u32,
        revision: u64,
        /// Voters with their signatures over [`Claim::SettingsWithThreshold`].
        approvals: Vec<(NodeId, NodeSignature)>,
    },
    /// Creates or certifies many tasks under one signature. Each command is accepted or refused on its own.
    Group(CommandGroup),
}

/// A question's next attempt, under today's bundle, operator table and settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempt {
    /// The `created_at` of [`State::former_attempt`]. With `activations`, it keeps approvals from being replayed.
    pub previous: u64,
    pub activations: u64,
    pub create: CreateTask,
    pub batch_size: u32,
    /// Requires the former task's index, request, quorums, operator set and table.
    pub keeps_certificates: bool,
}

impl Command {
    /// Returns the command that the cluster's ledger version uses to end a task. The command has no approvals yet.
    #[must_use]
    pub fn ending(state: &State, (task, created_at): TaskId, outcome: Outcome, at: Option<BlockRef>) -> Self {
        if state.rules().endings_need_approval() {
            Self::EndTask(Box::new(EndTask { task, created_at, outcome, at, approvals: Vec::new() }))
        } else {
            Self::Close { task, outcome, at }
        }
    }

    /// Returns the command that creates a task. `batch_size` is 0 without batches.
    #[must_use]
    pub fn creating(create: CreateTask, batch_size: u32) -> Self {
        let create = Box::new(create);
        if batch_size == 0 { Self::CreateTask(create) } else { Self::CreateBatchedTask { create, batch_size } }
    }

    /// The first ledger version that has this command. If the cluster runs a lower version, every node refuses the command, because older
    /// nodes cannot decode it.
    #[must_use]
    pub const fn since(&self) -> u32 {
        // The match has no wildcards, so that the compiler demands a version for each new command or nested variant.
        match self {
            Self::ClusterSettings { settings, .. } => settings.since(),
            Self::Bootstrap(bootstrap) => bootstrap.settings.since(),
            Self::AddOperator { .. }
            | Self::ChangeUrls { .. }
            | Self::RemoveOperator { .. }
            | Self::OperatorSet(_)
            | Self::PlanTask(_)
            | Self::ClosePlan { .. }
            | Self::FreeTimers { .. }
            | Self::CreateTask(_)
            | Self::Assign { .. }
            | Self::Certificate { .. }
            | Self::Intent(_)
            | Self::Close {
                outcome: Outcome::Finalized { .. } | Outcome::Done | Outcome::Expired | Outcome::Failed { .. },
                ..
            }
            | Self::ProposeBundle(_)
            | Self::BundleReady { .. }
            | Self::BundleRefused { .. }
            | Self::Activate { .. }
            | Self::NoAnswer { .. }
            | Self::Disagreement { .. }
            | Self::Down { .. }
            | Self::Up { .. }
            | Self::Fitness {
                obstacle:
                    None
                    | Some(
                        HealthIssue::Stopping
                        | HealthIssue::ChainSilent
                        | HealthIssue::ChainBehind
                        | HealthIssue::NoFunds
                        | HealthIssue::NoBundle
                        | HealthIssue::Unreachable,
                    ),
                ..
            }
            | Self::Turn { .. }
            | Self::Rotate
            | Self::Complaint {
                kind:
                    ComplaintKind::Withholding
                    | ComplaintKind::OperatorSet
                    | ComplaintKind::Certificate
                    | ComplaintKind::Receipt
                    | ComplaintKind::Expiry
                    | ComplaintKind::Rotation,
                ..
            }
            | Self::StateDigest { .. } => 2,
            Self::EndTask(_)
            | Self::RetryTask { .. }
            | Self::Abandon(_)
            | Self::SettingsWithDeadline { .. }
            | Self::BundleWaiting { .. }
            | Self::Intents(_)
            | Self::CreateBatchedTask { .. }
            | Self::ReplaceTask { .. }
            | Self::Fitness {
                obstacle:
                    Some(
                        HealthIssue::Obstructive
                        | HealthIssue::WrongClock
                        | HealthIssue::SignerFails
                        | HealthIssue::EndpointRefuses
                        | HealthIssue::ConfigurationRefuses,
                    ),
                ..
            }
            | Self::Complaint { kind: ComplaintKind::InvalidTask, .. } => 4,
            Self::UpdateQueue { update, .. } => update.since(),
            Self::Attempt { .. }
            | Self::Verified { .. }
            | Self::BundleFailure(_)
            | Self::SettingsWithThreshold { .. }
            | Self::Group(_) => 5,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProposeBundle {
    pub digest: B256,
    pub component_bytes: u32,
    pub manifest_bytes: u32,
    pub publication: Publication,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bootstrap {
    pub service: Service,
    pub epoch: Epoch,
    pub settings: Settings,
    pub join: SignedJoin,
    /// The first active bundle.
    pub bundle_digest: B256,
    /// Contract events before this block create no tasks.
    pub start_block: u64,
    /// From version 4: the deadline for questions, and the open questions that a successor cluster inherits from a predecessor that lost
    /// its majority.
    #[serde(default, skip_serializing_if = "Queue::is_default", deserialize_with = "Queue::decode_inherited")]
    pub queue: Queue,
    /// From version 4: the publication that activated the bundle in the predecessor.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub publication: Option<Publication>,
    /// From version 5: see [`State::publisher_threshold`]. Only [`SignedCommand::command`] decodes it.
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    pub publisher_threshold: Option<u32>,
}

/// The fields that release 0.3 ignores, whatever they hold. They are decoded separately, because all releases must
/// agree on whether a command decodes.
#[derive(Deserialize)]
enum LaterFields {
    Bootstrap { publisher_threshold: Option<u32> },
}

/// The trigger of an on-chain task creation, with what the plugin needs to build the transaction. The ledger does not store the call
/// itself: a node sends only transactions that its own plugin has built.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cause {
    pub id: TriggerId,
    pub trigger: Trigger,
    /// The plugin's chain reads see the state after this block.
    pub block: BlockRef,
}

/// A transaction that creates a task on chain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlanTask {
    pub cause: Cause,
    pub sender: Address,
    pub nonce: u64,
    pub tx: B256,
}

/// A new task. It does not name the aggregator: `apply` computes it from the rotation, so that the leader cannot choose the aggregator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateTask {
    pub trigger: TriggerId,
    pub spec: TaskSpec,
    /// Whether the result is submitted on chain, because the bundle exports `task-submission`.
    pub submits: bool,
}

/// A transaction intent: the record of a transaction that submits a task's result, committed after the transaction is signed and before it
/// is sent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Intent {
    pub task: TaskIndex,
    pub assignment_epoch: u64,
    pub sender: Address,
    /// The sender's account nonce. A replacement transaction reuses it, and a retry after a failed transaction has a higher nonce.
    pub nonce: u64,
    /// keccak256 of the calldata.
    pub calldata_hash: B256,
    pub tx: B256,
}

/// The intent of a transaction that submits a batch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Intents {
    /// Each task with its assignment epoch, strictly ascending by index.
    pub tasks: Vec<(TaskIndex, u64)>,
    pub sender: Address,
    pub nonce: u64,
    pub calldata_hash: B256,
    pub tx: B256,
}

impl Intents {
    /// Returns the intent of each task.
    pub fn each(&self) -> impl Iterator<Item = Intent> {
        let Self { sender, nonce, calldata_hash, tx, .. } = *self;
        self.tasks.iter().map(move |&(task, assignment_epoch)| Intent {
            task,
            assignment_epoch,
            sender,
            nonce,
            calldata_hash,
            tx,
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndTask {
    pub task: TaskIndex,
    /// Log index of the task's creation.
    pub created_at: u64,
    pub outcome: Outcome,
    /// As in [`Command::Close`].
    pub at: Option<BlockRef>,
    /// Voters with their signatures over [`Claim::ending`]. Required if the task expires or fails.
    pub approvals: Vec<(NodeId, NodeSignature)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ComplaintKind {
    /// The leader does not propose tasks or results that it should.
    Withholding,
    /// The author's chain endpoint returns an operator set that differs from the one in the ledger.
    OperatorSet,
    /// A certificate's payload does not match its key and digest.
    Certificate,
    /// The author's chain endpoint does not have a receipt that the ledger records.
    Receipt,
    /// The author's chain endpoint does not have the block at which a task expired.
    Expiry,
    /// The author's plugin chooses a different next leader than the one in the ledger.
    Rotation,
    /// The author's chain endpoint and plugin do not derive this task from its trigger.
    InvalidTask,
}

/// A command in the form in which it is stored in the Raft log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignedCommand {
    pub author: NodeId,
    /// Chosen by the author. The ledger ignores a second command with the same author and id.
    pub id: CommandId,
    /// Canonical encoding of the [`Command`]. It stays as bytes, so that the signature covers exactly the bytes that
    /// are decoded.
    pub body: Bytes,
    /// Signature of the author's node key over cluster, epoch, author, id and body.
    pub signature: NodeSignature,
}

const DOMAIN: &str = "eigenshift command v1";
const FRAME_VERSION: u8 = 1;

pub const MAX_COMMAND_BYTES: usize = 1024 * 1024;

impl SignedCommand {
    fn signed_bytes(cluster: ClusterId, epoch: Epoch, author: NodeId, id: CommandId, body: &Bytes) -> Vec<u8> {
        frame::canonical(&(DOMAIN, cluster, epoch, author, id, body))
    }

    #[must_use]
    pub fn new(
        key: &NodeKey,
        cluster: ClusterId,
        epoch: Epoch,
        author: NodeId,
        id: CommandId,
        command: &Command,
    ) -> Self {
        let body = Bytes::from(frame::canonical(command));
        let signature = key.sign(&Self::signed_bytes(cluster, epoch, author, id, &body));
        Self { author, id, body, signature }
    }

    /// Returns whether `key` signed the command for this cluster and epoch.
    #[must_use]
    pub fn is_signed_by(&self, key: &NodePublicKey, cluster: ClusterId, epoch: Epoch) -> bool {
        key.verifies(&Self::signed_bytes(cluster, epoch, self.author, self.id, &self.body), &self.signature)
    }

    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        frame::encode(FRAME_VERSION, self)
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, frame::FrameError> {
        frame::decode(FRAME_VERSION, bytes, MAX_COMMAND_BYTES)
    }

    /// Decodes the command in `body`.
    pub fn command(&self) -> Result<Command, frame::FrameError> {
        let mut command: Command = frame::from_canonical(&self.body)?;
        if let Command::Bootstrap(bootstrap) = &mut command
            && let Ok(LaterFields::Bootstrap { publisher_threshold }) = frame::from_canonical::<LaterFields>(&self.body)
        {
            bootstrap.publisher_threshold = publisher_threshold;
        }
        Ok(command)
    }
}
