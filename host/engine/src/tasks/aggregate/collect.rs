//! Validates and counts the operators' responses. Runs on a task's aggregator.
//!
//! [`Collector::receive`] runs the cheap checks first: envelope, duplicate, open task, operator set, the digest that the plugin derives
//! from the payload, and finally the BLS signature. The HTTP server has already checked the response's size. The *envelope* wraps a
//! response with the ids of its cluster, task and sending node.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use eigenshift_aggregation::{Accepted, KeyProgress, KeyStage, Response, ResponseError, TaskAggregation};
use eigenshift_engine_logic::catch_panic;
use eigenshift_ledger::state::first_index;
use eigenshift_types::logic::{AggregateKey, Blame, PeerResponse, ProcessError};
use eigenshift_types::{
    B256, Certificate, NodeId, OperatorId, ResponseEnvelope, ResponseKey, TaskIndex, TaskSpec, frame, keccak256,
};
use parking_lot::Mutex;

use crate::context::AvsContext;
pub use crate::peers::bodies::Ack;
use eigenshift_engine_diagnosis::counters::Counter;
use eigenshift_env::coalescer::MAX_GROUP_ITEMS;

use crate::peers::charges::{INVALID_RESPONSE_FINE, RESPONSES};
use crate::rpc::requests::RequestCode;

/// Why an aggregator rejected a response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// The sender belongs to another cluster, or to an epoch of this cluster from before a recovery.
    #[error("the response is for another cluster or epoch")]
    WrongCluster,
    /// The aggregator has no member with this node id. The member may have been removed.
    #[error("node {0} is not a member; join the cluster first")]
    NotAMember(NodeId),
    /// The envelope's signature does not match the node key of the sender.
    #[error("the envelope is not signed by node {0}")]
    BadEnvelope(NodeId),
    /// The operator sent too many invalid responses to this task, or too many for tasks that the aggregator does not know yet.
    #[error("node {0} exceeded the per-operator response limit; retry later")]
    TooMany(NodeId),
    /// The task has ended: its result is confirmed on chain, its off-chain result is certified, or it has expired or failed.
    #[error("task {0} has ended")]
    TaskEnded(TaskIndex),
    /// The task was reassigned to another aggregator. The operator resends its response there.
    #[error("node {aggregator} aggregates this task (assignment epoch {assignment_epoch})")]
    NotAggregator { aggregator: NodeId, assignment_epoch: u64 },
    /// The operator has no stake in the task's quorums, so its signature would not count.
    #[error("the operator has no stake in the task's quorums at its reference block")]
    NotInOperatorSet,
    /// The plugin rejects the response, with its own code and message.
    #[error("{message}")]
    Plugin { code: String, message: String },
    /// The aggregator's plugin or its aggregation service failed.
    #[error("the response could not be processed ({code}); retry later")]
    Unprocessed {
        /// The code of the failure.
        code: String,
        /// Whether the payload caused the failure by trapping the plugin or exhausting its limits.
        payload: bool,
    },
    /// The response key or digest that the plugin derives from the payload differs from the one in the envelope.
    #[error("the payload yields key {key} and digest {digest}, which do not match the envelope")]
    WrongDigest { key: ResponseKey, digest: B256 },
    /// The aggregation service rejects the signature.
    #[error("{message}")]
    Aggregation { code: &'static str, message: String },
    /// The aggregator's node is shutting down.
    #[error("this node is shutting down")]
    Stopping,
}

impl Rejection {
    /// Stable machine-readable name; the plugin's own code for [`Rejection::Plugin`].
    #[must_use]
    pub fn code(&self) -> &str {
        match self {
            Self::WrongCluster => "wrong-cluster",
            Self::NotAMember(_) => "not-a-member",
            Self::BadEnvelope(_) => "bad-envelope",
            Self::TooMany(_) => "too-many-responses",
            Self::TaskEnded(_) => "task-ended",
            Self::NotAggregator { .. } => "not-aggregator",
            Self::NotInOperatorSet => "not-in-operator-set",
            Self::Plugin { code, .. } | Self::Unprocessed { code, .. } => code,
            Self::WrongDigest { .. } => "wrong-digest",
            Self::Aggregation { code, .. } => code,
            Self::Stopping => "stopping",
        }
    }

    /// HTTP status of the reply.
    #[must_use]
    pub const fn status(&self) -> u16 {
        match self {
            Self::NotAMember(_) | Self::BadEnvelope(_) | Self::NotInOperatorSet => 403,
            Self::WrongCluster | Self::NotAggregator { .. } => 409,
            Self::TaskEnded(_) => 410,
            Self::Plugin { .. } | Self::WrongDigest { .. } | Self::Aggregation { .. } => 422,
            Self::TooMany(_) => 429,
            Self::Unprocessed { .. } | Self::Stopping => 503,
        }
    }

    /// Whether the sender is at fault. These rejections occur only after the sender is authenticated.
    fn blames_sender(&self) -> bool {
        match self {
            Self::Plugin { .. } | Self::WrongDigest { .. } | Self::Aggregation { .. } => true,
            Self::Unprocessed { payload, .. } => *payload,
            _ => false,
        }
    }
}

/// Responses that arrive before their task are parked (buffered). These constants limit the number and size of parked responses per
/// operator, and their lifetime.
const MAX_PARKED_PER_OPERATOR: usize = MAX_GROUP_ITEMS;
const MAX_PARKED_BYTES_PER_OPERATOR: usize = 1 << 20;
const PARKED_TIMEOUT: Duration = Duration::from_secs(60);

/// Maximum number of invalid responses per operator and task. Each may cost a plugin call and a signature check.
const MAX_REFUSED_PER_OPERATOR: u32 = 256;

/// Maximum number of cached plugin results per task, in total and per operator.
const MAX_DERIVED: usize = 512;
const MAX_DERIVED_PER_OPERATOR: usize = 32;

/// The resources that one operator has used for one task.
#[derive(Clone, Copy, Default)]
struct OperatorUsage {
    refused: u32,
    /// Responses being checked. They count towards [`MAX_REFUSED_PER_OPERATOR`], so that concurrent requests cannot bypass that limit.
    in_flight: u32,
    /// Number of entries in [`OpenTask::derived`] that were added for this operator's responses.
    cached_results: usize,
}

/// An open task that this node aggregates.
#[derive(Default)]
struct OpenTask {
    /// If the ledger already has a later assignment epoch, this entry is about to be dropped.
    assignment_epoch: u64,
    /// Responses that were counted.
    counted: BTreeSet<(NodeId, ResponseKey, B256)>,
    /// What the plugin derived from each payload, keyed by the hash of the payload. For a rejection, the hash also covers the operator.
    derived: BTreeMap<B256, Result<AggregateKey, Rejection>>,
    usage_by_node: BTreeMap<NodeId, OperatorUsage>,
}

impl OpenTask {
    /// Caches a plugin result, unless the cache or the sender's share of it is full.
    fn cache_result(&mut self, sender: NodeId, hash: B256, derived: &Result<AggregateKey, Rejection>) {
        let usage = self.usage_by_node.entry(sender).or_default();
        if self.derived.len() < MAX_DERIVED && usage.cached_results < MAX_DERIVED_PER_OPERATOR {
            usage.cached_results += 1;
            self.derived.insert(hash, derived.clone());
        }
    }
}

/// A response that arrived before its task.
struct ParkedResponse {
    /// Monotonic time.
    since: Duration,
    envelope: ResponseEnvelope,
}

#[derive(Default)]
struct Tasks {
    open: BTreeMap<TaskIndex, OpenTask>,
    parked: BTreeMap<NodeId, VecDeque<ParkedResponse>>,
}

impl Tasks {
    /// The open task that would count a response.
    fn task_for(&self, envelope: &ResponseEnvelope) -> Option<&OpenTask> {
        self.in_epoch(envelope.task, envelope.assignment_epoch)
    }

    fn in_epoch(&self, task: TaskIndex, assignment_epoch: u64) -> Option<&OpenTask> {
        self.open.get(&task).filter(|open| open.assignment_epoch == assignment_epoch)
    }

    /// Holds a response until this node opens its task. Returns false if the task is open already.
    fn park(&mut self, envelope: &ResponseEnvelope, now: Duration) -> Result<bool, Rejection> {
        if self.task_for(envelope).is_some() {
            return Ok(false);
        }
        let parked = self.parked.entry(envelope.node).or_default();
        parked.retain(|parked| now.saturating_sub(parked.since) < PARKED_TIMEOUT);
        if parked.iter().any(|parked| parked.envelope == *envelope) {
            return Ok(true);
        }
        let size = |it: &ResponseEnvelope| it.payload.len() + it.extension.len() + it.signature.len();
        let bytes: usize = parked.iter().map(|parked| size(&parked.envelope)).sum();
        if parked.len() >= MAX_PARKED_PER_OPERATOR || bytes >= MAX_PARKED_BYTES_PER_OPERATOR {
            return Err(Rejection::TooMany(envelope.node));
        }
        parked.push_back(ParkedResponse { since: now, envelope: envelope.clone() });
        Ok(true)
    }
}

/// Counts a response as in flight until dropped.
struct InFlight<'a> {
    tasks: &'a Mutex<Tasks>,
    task: TaskIndex,
    sender: NodeId,
}

impl<'a> InFlight<'a> {
    fn begin(tasks: &'a Mutex<Tasks>, task: TaskIndex, sender: NodeId) -> Self {
        if let Some(open) = tasks.lock().open.get_mut(&task) {
            open.usage_by_node.entry(sender).or_default().in_flight += 1;
        }
        Self { tasks, task, sender }
    }
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        let mut tasks = self.tasks.lock();
        // If the task was closed and reopened, its usage counters do not include this response.
        if let Some(usage) = tasks.open.get_mut(&self.task).and_then(|open| open.usage_by_node.get_mut(&self.sender)) {
            usage.in_flight = usage.in_flight.saturating_sub(1);
        }
    }
}

/// Receives responses to the tasks that this node aggregates. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Collector {
    ctx: Arc<AvsContext>,
    aggregation: eigenshift_aggregation::Handle,
    tasks: Arc<Mutex<Tasks>>,
    /// See [`Ack::boot_id`].
    boot_id: B256,
}

impl Collector {
    pub fn new(ctx: Arc<AvsContext>, aggregation: eigenshift_aggregation::Handle) -> Self {
        Self { boot_id: B256::from(ctx.env.random_32()), ctx, aggregation, tasks: Arc::default() }
    }

    /// Validates and counts a response. A response that arrives before its task is parked and counted later. `from` is the authenticated
    /// member if the response came over a peer connection.
    pub async fn receive(&self, envelope: ResponseEnvelope, from: Option<NodeId>) -> Result<Ack, Rejection> {
        let task = envelope.task;
        let sender = envelope.node;
        let result = self.check(envelope, from).await;
        match &result {
            Ok(ack) => self.ctx.counters().add(Counter::Response, if ack.counted { "counted" } else { "parked" }),
            Err(rejection) => {
                if let Rejection::Plugin { code, .. } = rejection {
                    self.ctx.counters().add_foreign(Counter::ResponseRefused, code);
                } else {
                    self.ctx.counters().add(Counter::ResponseRefused, rejection.code());
                }
                if rejection.blames_sender() {
                    self.record_invalid(task, sender);
                    // This node's plugin may reject an honest response, which is then resent.
                    let is_forged = matches!(rejection, Rejection::WrongDigest { .. })
                        || rejection.code() == ResponseError::Incorrect.code();
                    if let Some(from) = from.filter(|_| is_forged) {
                        self.ctx.group.fine(from, RESPONSES.account, INVALID_RESPONSE_FINE);
                    }
                }
            }
        }
        result
    }

    /// Counts an invalid response against its operator.
    fn record_invalid(&self, task: TaskIndex, sender: NodeId) {
        if let Some(open) = self.tasks.lock().open.get_mut(&task) {
            open.usage_by_node.entry(sender).or_default().refused += 1;
        }
    }

    async fn check(&self, envelope: ResponseEnvelope, from: Option<NodeId>) -> Result<Ack, Rejection> {
        let identity = &self.ctx.identity;
        if (envelope.cluster_id, envelope.epoch) != (identity.cluster, identity.epoch) {
            return Err(Rejection::WrongCluster);
        }
        let sender = envelope.node;
        let key = self.ctx.ledger.read(|state| state.members.get(&sender).map(|member| *member.key()));
        let key = key.ok_or(Rejection::NotAMember(sender))?;
        if from != Some(sender) && !envelope.is_signed_by(&key) {
            return Err(Rejection::BadEnvelope(sender));
        }
        let ack = |counted| Ack { boot_id: self.boot_id, counted };
        let counted = (sender, envelope.key.clone(), envelope.digest);
        if let Some(open) = self.tasks.lock().task_for(&envelope) {
            if open.counted.contains(&counted) {
                return Ok(ack(true));
            }
            let usage = open.usage_by_node.get(&sender).copied().unwrap_or_default();
            if usage.refused.saturating_add(usage.in_flight) >= MAX_REFUSED_PER_OPERATOR {
                return Err(Rejection::TooMany(sender));
            }
        }
        let mut found = self.look_up(&envelope)?;
        // Another thread may have opened the task since, and has then taken its parked responses already.
        if found.is_none() && !self.tasks.lock().park(&envelope, self.ctx.now())? {
            found = self.look_up(&envelope)?;
        }
        let Some((spec, operator)) = found else { return Ok(ack(false)) };
        let _in_flight = InFlight::begin(&self.tasks, envelope.task, sender);
        let derived = self.derive(&spec, operator, &envelope).await?;
        if (derived.task_index, &derived.key, derived.digest) != (envelope.task, &envelope.key, envelope.digest) {
            return Err(Rejection::WrongDigest { key: derived.key, digest: derived.digest });
        }
        // The task may have restarted with a different request during the plugin call.
        if self.tasks.lock().task_for(&envelope).is_none() {
            return Err(Rejection::Unprocessed {
                code: ResponseError::NotOpen(spec.index).code().to_owned(),
                payload: false,
            });
        }
        let response = Response {
            task: envelope.task,
            key: envelope.key,
            payload: envelope.payload,
            extension: envelope.extension,
            digest: envelope.digest,
            operator,
            signature: envelope.signature,
        };
        match self.aggregation.add(response).await {
            Ok(Accepted::AlreadyCertified { digest }) if digest != counted.2 => {
                // A different digest is already certified, so the aggregation service did not verify this signature. Count the response as
                // invalid: otherwise the operator could send any number of unverified digests.
                self.record_invalid(spec.index, sender);
                Ok(ack(true))
            }
            Ok(Accepted::Counted | Accepted::Duplicate | Accepted::AlreadyCertified { .. }) => {
                let mut tasks = self.tasks.lock();
                if let Some(open) =
                    tasks.open.get_mut(&spec.index).filter(|open| open.assignment_epoch == envelope.assignment_epoch)
                {
                    open.counted.insert(counted);
                }
                Ok(ack(true))
            }
            Err(error @ (ResponseError::Busy | ResponseError::Closed | ResponseError::NotOpen(_))) => {
                Err(Rejection::Unprocessed { code: error.code().to_owned(), payload: false })
            }
            Err(error) => Err(Rejection::Aggregation { code: error.code(), message: error.to_string() }),
        }
    }

    /// A response's task and operator. None if this node does not know the task or its new assignment yet, or has not opened the task.
    fn look_up(&self, envelope: &ResponseEnvelope) -> Result<Option<(TaskSpec, OperatorId)>, Rejection> {
        let node = self.ctx.identity.node;
        let is_open = self.tasks.lock().task_for(envelope).is_some();
        self.ctx.ledger.read(|state| {
            let Some(task) = state.tasks.get(&envelope.task) else {
                // In a successor cluster (one created by a recovery), the task indexes that a contract assigns are lower than those that
                // the cluster assigns.
                let is_contract_index = first_index(self.ctx.identity.epoch).is_some_and(|first| envelope.task < first);
                return if envelope.task >= state.index_floor || is_contract_index {
                    Ok(None)
                } else {
                    Err(Rejection::TaskEnded(envelope.task))
                };
            };
            if !task.is_live() {
                return Err(Rejection::TaskEnded(envelope.task));
            }
            if envelope.assignment_epoch > task.assignment_epoch {
                return Ok(None);
            }
            if task.aggregator != node || envelope.assignment_epoch < task.assignment_epoch {
                let aggregator = task.aggregator;
                let assignment_epoch = task.assignment_epoch;
                return Err(Rejection::NotAggregator { aggregator, assignment_epoch });
            }
            if !is_open {
                return Ok(None);
            }
            let set = state.sets.get(&task.spec.set_digest);
            let operator = state.members.get(&envelope.node).map(|member| member.operator());
            let record = set.zip(operator).and_then(|(set, operator)| set.by_address(operator));
            Ok(Some((task.spec.clone(), record.ok_or(Rejection::NotInOperatorSet)?.id)))
        })
    }

    /// Asks the plugin for the response key and digest of a payload, once per payload and task.
    async fn derive(
        &self,
        spec: &TaskSpec,
        operator: OperatorId,
        envelope: &ResponseEnvelope,
    ) -> Result<AggregateKey, Rejection> {
        // A payload's response key and digest are the same for all operators. A rejection may depend on the sender, so it is cached for
        // that operator only.
        let payload_hash = keccak256(frame::canonical(&(&envelope.payload, &envelope.extension)));
        let sender_hash = keccak256(frame::canonical(&(payload_hash, operator)));
        let cached = self
            .tasks
            .lock()
            .task_for(envelope)
            .and_then(|open| open.derived.get(&payload_hash).or_else(|| open.derived.get(&sender_hash)).cloned());
        if let Some(cached) = cached {
            return cached;
        }
        let response = PeerResponse {
            operator_id: operator,
            payload: envelope.payload.clone(),
            extension: envelope.extension.clone(),
        };
        let task = self.ctx.task(spec);
        let Some(logic) = self.ctx.logic_of(spec) else {
            return Err(Rejection::Unprocessed {
                code: RequestCode::BundleNotLoaded.code().to_owned(),
                payload: false,
            });
        };
        let derived = match catch_panic(logic.on_leader_process_task_response(&task, &response)).await {
            Ok(derived) => {
                Ok(AggregateKey { digest: self.ctx.signing_domain(spec).signed_digest(derived.digest), ..derived })
            }
            Err(ProcessError::Rejected { code, message }) => Err(Rejection::Plugin { code, message }),
            Err(ProcessError::Call(error)) => {
                let payload = error.blame() == Blame::Plugin;
                return Err(Rejection::Unprocessed { code: error.code().to_owned(), payload });
            }
        };
        // During the call, an attempt with another bundle or table may have replaced the task.
        if let Some(open) = self.tasks.lock().open.get_mut(&spec.index)
            && open.assignment_epoch == envelope.assignment_epoch
        {
            open.cache_result(envelope.node, if derived.is_ok() { payload_hash } else { sender_hash }, &derived);
        }
        derived
    }

    /// Whether the aggregation in this assignment epoch has certified the response key and digest of `certificate`.
    pub fn has_certified(&self, certificate: &Certificate, assignment_epoch: u64) -> bool {
        let is_same = |progress: &KeyProgress| {
            (&progress.key, progress.digest, progress.stage)
                == (&certificate.key, certificate.digest, KeyStage::Certified)
        };
        self.tasks.lock().in_epoch(certificate.task, assignment_epoch).is_some()
            && self.aggregation.progress(certificate.task).is_some_and(|keys| keys.iter().any(is_same))
    }

    /// Accepts responses to a task until the returned guard is dropped. Also processes the task's parked responses.
    pub fn open(
        &self,
        aggregation: TaskAggregation,
        assignment_epoch: u64,
    ) -> Result<OpenTaskGuard<'_>, eigenshift_aggregation::Error> {
        let task = aggregation.task;
        self.aggregation.open(aggregation)?;
        let guard = OpenTaskGuard { collector: self, task };
        let early: Vec<ResponseEnvelope> = {
            let mut tasks = self.tasks.lock();
            tasks.open.insert(task, OpenTask { assignment_epoch, ..OpenTask::default() });
            let mut early = Vec::new();
            for parked in tasks.parked.values_mut() {
                let (matching, others): (VecDeque<_>, VecDeque<_>) =
                    parked.drain(..).partition(|parked| parked.envelope.task == task);
                *parked = others;
                early.extend(matching.into_iter().map(|parked| parked.envelope));
            }
            tasks.parked.retain(|_, parked| !parked.is_empty());
            early
        };
        for envelope in early {
            let collector = self.clone();
            let sender = envelope.node;
            self.ctx.env.spawn(async move {
                // A rejection can be ignored here: `receive` records it in the counters, and the operator resends its response.
                let _ = collector.receive(envelope, Some(sender)).await;
            });
        }
        Ok(guard)
    }
}

/// Keeps a task open for responses. Dropping it discards the task and its responses.
pub(crate) struct OpenTaskGuard<'a> {
    collector: &'a Collector,
    task: TaskIndex,
}

impl Drop for OpenTaskGuard<'_> {
    fn drop(&mut self) {
        self.collector.tasks.lock().open.remove(&self.task);
        self.collector.aggregation.close(self.task);
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_types::{Bytes, ClusterId, Epoch, NodeSignature};

    use super::*;

    #[test]
    fn a_response_counts_only_in_the_open_assignment_epoch() {
        let mut tasks = Tasks::default();
        tasks.open.insert(7, OpenTask { assignment_epoch: 1, ..OpenTask::default() });
        assert_eq!([0, 1, 2].map(|epoch| tasks.in_epoch(7, epoch).is_some()), [false, true, false]);
    }

    #[test]
    fn a_response_is_not_parked_once_its_task_is_open() {
        let envelope = ResponseEnvelope {
            cluster_id: ClusterId(B256::ZERO),
            epoch: Epoch(1),
            node: NodeId(1),
            task: 7,
            assignment_epoch: 1,
            key: eigenshift_testing::ledger::key("key"),
            payload: Bytes::new(),
            digest: B256::ZERO,
            extension: Bytes::new(),
            signature: Bytes::new(),
            envelope_signature: NodeSignature::default(),
        };
        for (assignment_epoch, is_parked) in [(0, true), (1, false)] {
            let mut tasks = Tasks::default();
            tasks.open.insert(7, OpenTask { assignment_epoch, ..OpenTask::default() });
            assert_eq!(tasks.park(&envelope, Duration::ZERO), Ok(is_parked));
            assert_eq!(tasks.parked.contains_key(&envelope.node), is_parked);
        }
    }

    #[test]
    fn the_plugin_result_cache_is_bounded_per_member_and_in_total() {
        let mut open = OpenTask::default();
        let mut after = |sender: u64| {
            for number in 0..40 {
                open.cache_result(
                    NodeId(sender),
                    eigenshift_testing::ledger::block(sender * 40 + number).hash,
                    &Err(Rejection::Stopping),
                );
            }
            open.derived.len()
        };
        assert_eq!((after(0), (1..20).map(&mut after).max()), (32, Some(512)));
    }
}
