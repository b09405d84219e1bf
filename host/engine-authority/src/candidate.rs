//! Everything that reaches the authority from the ledger or from other members. None of it is trusted.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use eigenshift_bls::Scheme;
use eigenshift_engine_reads::delegations::Credential;
use eigenshift_types::logic::{CallError, Trigger};
use eigenshift_types::publishers::Publication;
use eigenshift_types::{B256, BlockRef, NodeId, OperatorId, Registry, TaskIndex, TaskSpec, TriggerId};
use futures::stream::BoxStream;

use super::refusal::NoResponse;
use super::terms::Terms;
use crate::guard::locks::Question;

/// What the ledger says about the cluster. Each field names what limits a false claim.
#[derive(Clone, Debug)]
pub struct Claims {
    /// They count where they are stricter than the pinned terms.
    pub terms: Terms,
    /// Whether this node has applied its own join. Until then, `terms` may be outdated, and are not pinned.
    pub is_member: bool,
    /// Must be the configured one.
    pub registry: Registry,
    /// Must be that of the operator's key.
    pub scheme: Scheme,
    /// The plugin's own limit applies too.
    pub keys_per_task: usize,
    /// A larger lag admits older blocks for slots and requests. The pinned terms limit it.
    pub reference_lag: u64,
    /// It counts if it is later than the pinned one.
    pub start_block: u64,
    /// The voters' time in Unix milliseconds, unless their clocks disagree. See [`Authority::time`](super::Authority::time).
    pub time: Option<u64>,
}

/// One attempt at a task, copied from the ledger.
#[derive(Clone, Debug)]
pub struct Candidate {
    pub trigger: TriggerId,
    pub spec: TaskSpec,
    pub submits: bool,
    pub batch_size: u32,
    /// Tells the attempt from others with its index.
    pub created_at: u64,
    /// Tells a request from a later one with the same idempotency key.
    pub first_created_at: u64,
    pub is_later_attempt: bool,
    /// Whether the question has waited for this attempt. Its observations may then be as old as the question.
    pub is_retry: bool,
    /// Whether the cluster's own indexes have a flag.
    pub has_split_indexes: bool,
    /// Whether another task has had the index. It only leads to a refusal.
    pub has_recycled_index: bool,
    /// The operator's key in the task's set. The set on chain must list the same one.
    pub listed_key: Option<OperatorId>,
    /// The time since this node first saw the attempt.
    pub age: Duration,
    pub claims: Claims,
}

impl Candidate {
    pub fn question(&self) -> Question {
        Question::new(&self.trigger, &self.spec, self.first_created_at)
    }

    /// The first attempt at a request, without a ledger.
    #[cfg(test)]
    pub(crate) fn sample() -> Self {
        let mut sim = eigenshift_testing::ledger::Sim::with(|_| {});
        sim.log_as(0, &sim.create(0, true));
        let task = &sim.state().tasks[&0];
        let claims = Claims {
            terms: Terms {
                quorums: task.spec.quorums.clone(),
                confirmations: Some(0),
                ledger_version: 6,
                max_reference_lag: 64,
            },
            is_member: true,
            registry: eigenshift_types::Address::ZERO.into(),
            scheme: Scheme::default(),
            keys_per_task: 1,
            reference_lag: 1,
            start_block: 0,
            time: None,
        };
        Self {
            trigger: task.trigger.clone(),
            spec: task.spec.clone(),
            submits: true,
            batch_size: 0,
            created_at: task.created_at,
            first_created_at: task.first_created_at,
            is_later_attempt: false,
            is_retry: false,
            has_split_indexes: true,
            has_recycled_index: false,
            listed_key: None,
            age: Duration::ZERO,
            claims,
        }
    }
}

/// Supplies evidence that only some checks need, and receives their findings. The authority verifies whatever it gets.
#[async_trait]
pub trait Cluster: Sync {
    /// The triggers from which the task's creator, or any voter, says that it has made a task.
    fn triggers<'a>(
        &'a self,
        id: &'a TriggerId,
        asks_voters: bool,
    ) -> BoxStream<'a, Result<Option<Trigger>, NoResponse>>;

    /// The newest events that have a task.
    fn recent_events(&self, count: usize) -> Vec<(TriggerId, BlockRef)>;

    fn publication(&self, bundle: B256) -> Option<Publication>;

    /// The bundles under which a later attempt's observations may have been made, the likeliest first.
    fn observing_bundles(&self) -> Vec<B256>;

    /// The members' signed joins. Only those with a pinned key count.
    fn credentials(&self) -> BTreeMap<NodeId, Credential>;

    /// How long a read or write of the signing guard may wait for others. `None` unless the cluster is under load.
    fn linger(&self) -> Option<Duration>;

    /// The plugin has failed on an event in the block with this number.
    fn report_failure(&self, trigger: &TriggerId, block: u64, error: &CallError);

    /// A task names another operator set than the chain.
    async fn report_set(&self, index: TaskIndex, evidence: String);
}
