//! The AVS's logic behind one interface: a WebAssembly plugin or native Rust callbacks.
//!
//! # Layout
//! - this file: [`Callbacks`], and the optional parts of an AVS's logic.
//! - [`signer`]: how a callback requests a signature.
//! - [`versions`]: the store that provides other versions.
//! - [`observed`]: signed observations and their validation.
//! - [`payloads`]: shows requests and responses in their declared types.
//! - [`shared_map`]: the steps of the shared map, and its files. [`state`] exports them.
//! - [`triggers`]: the logic's events and schedules, and its plans for them. [`numbering`]: the task indexes that it may use.
//! - [`base`]: the types of an `AvsBase`, and how it binds an answer to its block. `pages`: reads many of its questions at once.
//! - [`long_calls`]: runs the calls that may take minutes.
//! - `wasm`: implements the callbacks with a plugin. `reader` serves its chain reads, and `memo` saves repeated calls. These
//!   need the feature `wasm`.
//!
//! # Guarantees
//! - This crate holds no key. A callback gets a signature only from the [`signer`] that its caller passes in.
//! - It cannot read the ledger, so the signing authority can rely on it. A callback gets its arguments, and what it reads from this
//!   node's own endpoints.
//!
//! # Not here
//! The sandbox and its limits (`eigenshift-plugin`); which versions may run (`eigenshift-engine-authority`); fetching and activating
//! them (`eigenshift-engine`).

pub mod base;
pub mod long_calls;
#[cfg(feature = "wasm")]
mod memo;
pub mod numbering;
pub mod observed;
mod pages;
pub mod payloads;
#[cfg(feature = "wasm")]
mod reader;
pub mod shared_map;
pub mod signer;
pub mod triggers;
pub mod versions;
#[cfg(feature = "wasm")]
pub mod wasm;

use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use eigenshift_chain::source::SourceChain;
use eigenshift_config::Cron;
use eigenshift_types::logic::{
    AggregateKey, ApplicationSettings, BatchSettings, BudgetUse, CallError, Candidate, DEFAULT_CALL_TIME, EventFilter,
    MAX_CALL_TIME, Observation, ObserveSettings, PeerResponse, ProcessError, Question, Signable, SubmissionCertificate,
    SubmissionDecision, Task, Transaction, TransactionError, Trigger, TriggerPlan, Usage,
};
pub use eigenshift_types::logic::{Numbering, Subscription};
use eigenshift_types::{Address, B256, BlockRef, Bytes, EventLog, OperatorId, TaskIndex, U256};
use futures::FutureExt;

use base::Binding;
use shared_map::SharedState;
use signer::{DryRunSigner, Signer};

/// Begins the text of a [`CallError`] about a plugin that was built for other structs.
pub(crate) const SCHEMA_MISMATCH: &str = "schema-mismatch";
/// Begins the text of a [`CallError`] about a shared map that this node lacks.
pub(crate) const STATE_MISSING: &str = "state-missing";

/// What an AVS's logic needs for a shared map: its steps and its files.
pub mod state {
    pub use eigenshift_state::{Draft, Options, Settings};

    pub use super::shared_map::{Meter, SharedState, Store};
}

/// The AVS's logic. The engine may make many calls concurrently.
#[async_trait]
pub trait Callbacks: Send + Sync + 'static {
    /// SHA-256 of the plugin bundle (manifest and component). Each task uses this digest to identify the logic that must run it.
    fn bundle_digest(&self) -> B256;

    /// Human-readable name and version. None for native logic.
    fn name(&self) -> Option<String> {
        None
    }

    /// The plugin's human-readable description of how requests and results are encoded. None for native logic.
    fn schema(&self) -> Option<String> {
        None
    }

    /// For a plugin of `AvsBase`: the `avsSchemaHash` that it was built for, which is zero if its contract states none.
    fn schema_hash(&self) -> Option<B256> {
        None
    }

    /// For a plugin of `AvsBase`: the types and field names of the contract's structs, if its build has recorded them.
    fn schema_fields(&self) -> Option<String> {
        None
    }

    /// The permissions and limits that a plugin's manifest requests, as operators review them.
    fn requested_permissions(&self) -> Vec<String> {
        Vec::new()
    }

    /// Maximum number of response keys per task.
    fn max_keys(&self) -> usize;

    /// How long [`Callbacks::on_task_request`] and [`Observer::observe`] may take: at most 15 minutes, and the same on
    /// all nodes. Above the default, they are *long calls*, which survive their attempt.
    fn call_time(&self) -> Duration {
        DEFAULT_CALL_TIME
    }

    /// How many long calls this node runs at once. It may change over time.
    fn long_call_capacity(&self) -> usize {
        32
    }

    /// Does the AVS's work for a task. Returns the operator's responses, each encoded by the AVS (`K`).
    async fn on_task_request(&self, task: &Task) -> Result<Vec<Bytes>, CallError>;

    /// Returns what the operator must sign for its responses. Must be a pure function of its arguments.
    ///
    /// The engine signs what this callback returns. If the logic needs the signature itself, it can request it from `signer`, which applies
    /// the same rules.
    async fn on_submit_task_to_leader(
        &self,
        task: &Task,
        responses: &[Bytes],
        signer: &dyn Signer,
    ) -> Result<Vec<Signable>, CallError>;

    /// Validates a response, and returns the response key and digest under which it is aggregated. Must be a pure function of its
    /// arguments, so that every node gets the same result. The aggregator sends a [`ProcessError::Rejected`] to the operator as the HTTP
    /// reply.
    async fn on_leader_process_task_response(
        &self,
        task: &Task,
        response: &PeerResponse,
    ) -> Result<AggregateKey, ProcessError>;

    /// How the task's contract binds an answer to its block. The two callbacks above must return [`Binding::message`].
    async fn binding(&self, _: &Task) -> Result<Binding, CallError> {
        Ok(Binding::Unbound)
    }

    /// The digest of a certified payload before [`Binding::message`]. Only logic with a binding needs it.
    async fn unbound_digest(&self, _: &Task, _payload: &Bytes) -> Result<B256, ProcessError> {
        Err(CallError::Unsupported.into())
    }

    /// Rejects a transaction from the logic that this node must not sign. Native logic may send any transaction, because it is the
    /// operator's own program.
    fn check_transaction(&self, _: &Transaction) -> Result<(), TransactionError> {
        Ok(())
    }

    /// The contracts other than the service manager to which the logic sends transactions. Nodes check their work against those that
    /// are an `AvsBase`.
    fn other_contracts(&self) -> Vec<Address> {
        Vec::new()
    }

    /// The lowest gas limit of a transaction from the logic, and of its replacements. With 0, the estimate decides.
    fn min_gas(&self, _: &Transaction) -> u64 {
        0
    }

    /// Says why a transaction from the logic reverted with this data.
    fn explain_revert(&self, data: &Bytes) -> String {
        eigenshift_chain::revert::explain(data)
    }

    /// The part that combines differing observations into one result, if the AVS has one. If it does, the engine never calls
    /// [`Callbacks::on_task_request`].
    fn observer(&self) -> Option<&dyn Observer> {
        None
    }

    /// The part that creates tasks, if the AVS has one.
    fn source(&self) -> Option<&dyn TaskSource> {
        None
    }

    /// The part that submits results on chain, if the AVS has one.
    fn submission(&self) -> Option<&dyn TaskSubmission> {
        None
    }

    /// Whether a task ends with a transaction. [`Callbacks::submission`] builds the transaction. If that returns `None`, the AVS's
    /// developers send the transaction separately and report it to the node.
    fn submits(&self) -> bool {
        self.submission().is_some()
    }

    /// How results share a transaction. None if each has its own.
    fn batch(&self) -> Option<BatchSettings> {
        None
    }

    /// Whether a result waits only for those of its own block, for at most 500 ms. The `wait` of [`Callbacks::batch`] is then only
    /// what this node grants other aggregators, which may run an earlier release.
    fn batches_by_block(&self) -> bool {
        false
    }

    /// Which tasks applications may request. None if they may request none.
    fn applications(&self) -> Option<ApplicationSettings> {
        None
    }

    /// Whether only contract events create tasks, whatever the operator's `events-only` says.
    fn is_events_only(&self) -> bool {
        false
    }

    /// Who assigns task indexes. If none, nodes infer it from the logic's tasks.
    fn numbering(&self) -> Option<Numbering> {
        None
    }

    /// With [`Numbering::Contract`], the lowest index that the logic returns.
    fn first_index(&self) -> TaskIndex {
        0
    }

    /// Whether the cluster may roll this version back automatically. False marks the earlier versions as faulty, and
    /// operators sign nothing new under them.
    fn allows_rollback(&self) -> bool {
        true
    }

    /// The other chains that the logic reads, or whose events create tasks.
    fn source_chains(&self) -> &[Arc<SourceChain>] {
        &[]
    }

    /// The map that the operators share, if the AVS has one. [`Callbacks::on_task_request`] must then call [`SharedState::step`].
    fn shared_state(&self) -> Option<&SharedState> {
        None
    }

    /// The part that chooses the next leader or aggregator, if the AVS has one.
    fn rotation(&self) -> Option<&dyn Rotation> {
        None
    }

    /// Resources that all versions of the AVS's plugin have used on this node. None for native logic.
    fn usage(&self) -> Option<Usage> {
        None
    }

    /// What all versions use of the node's budget. None for native logic.
    fn budget_use(&self) -> Option<BudgetUse> {
        None
    }

    /// The size of this version's compiled code in memory. Zero for native logic.
    fn code_bytes(&self) -> u64 {
        0
    }

    /// The directory of operators, if the AVS has one. If there is none, the engine queries the registry contract.
    fn directory(&self) -> Option<&dyn OperatorDirectory> {
        None
    }
}

/// Handles tasks for which operators observe different values.
#[async_trait]
pub trait Observer: Send + Sync {
    /// Returns the observation settings, which must be the same on all nodes.
    fn settings(&self) -> ObserveSettings {
        ObserveSettings::default()
    }

    /// Whether a task needs equal values from the threshold's stake. [`Observer::combine`] then gets only those. While
    /// the values differ, nobody signs, and the operators observe again.
    fn requires_agreement(&self) -> bool {
        false
    }

    /// How many calls of [`Observer::observe`] a node runs at once, unless they are long calls. It should be the same on
    /// all nodes, because the leader paces its requests by its own number.
    fn max_concurrent_calls(&self) -> usize {
        64
    }

    /// Returns this operator's observation.
    async fn observe(&self, question: &Question) -> Result<Bytes, CallError>;

    /// Returns the responses, as [`Callbacks::on_task_request`] would. Must be a pure function of its arguments, and must not fail because
    /// of a single bad value: any one observer may be malicious. `seen` is sorted by operator id.
    async fn combine(&self, task: &Task, seen: &[Observation]) -> Result<Vec<Bytes>, CallError>;
}

/// A timer that creates tasks while this node leads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Timer {
    /// The plugin sees this name.
    pub name: String,
    pub every: Duration,
}

/// A timer whose slots do not follow a fixed period.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Schedule {
    /// Fires at the times of a cron expression, in UTC. The slot is the Unix time of the firing, in seconds.
    Cron { name: String, schedule: Cron },
    /// Fires at each block of the AVS's chain whose number is a multiple of `every`. The slot is that number, divided by `every`.
    Blocks { name: String, every: u64 },
}

/// Creates tasks from triggers. The leader calls it, and every operator calls it again to check a task's origin.
#[async_trait]
pub trait TaskSource: Send + Sync {
    /// Timers that every node has. The leader's own configuration may add more.
    fn timers(&self) -> Vec<Timer> {
        Vec::new()
    }

    /// Cron and block schedules. They reach [`TaskSource::on_trigger`] as timers.
    fn schedules(&self) -> Vec<Schedule> {
        Vec::new()
    }

    /// Whether [`TaskSource::on_trigger`] gives every operator the same plan for a block and a trigger.
    fn is_reproducible(&self) -> bool {
        false
    }

    /// Contract events that create tasks.
    async fn event_filters(&self) -> Result<Vec<EventFilter>, CallError>;

    /// The blocks in which events count, on all chains. An event that matches no subscription counts in every block.
    fn subscriptions(&self) -> Vec<Subscription> {
        Vec::new()
    }

    /// Turns a trigger into a plan. Chain reads see the state after `block`.
    async fn on_trigger(&self, block: BlockRef, trigger: &Trigger) -> Result<TriggerPlan, CallError>;

    /// Events of one of the [source chains](Callbacks::source_chains) that create tasks.
    fn chain_event_filters(&self, _chain_id: u64) -> Vec<EventFilter> {
        Vec::new()
    }

    /// Turns an event of a source chain into a plan, which must be to ignore it, or to create a task without an index. `block` is the
    /// first block of the AVS's chain whose anchor includes the event.
    async fn on_chain_event(
        &self,
        _block: BlockRef,
        _chain_id: u64,
        _event: &EventLog,
    ) -> Result<TriggerPlan, CallError> {
        Err(CallError::Unsupported)
    }
}

/// Submits results on chain. Called at a task's aggregator.
#[async_trait]
pub trait TaskSubmission: Send + Sync {
    /// Decides what to do with the certificates so far. `is_final` means that there is no point in waiting for more: the task is about to
    /// expire, or has already had a transaction.
    async fn submit(
        &self,
        task: &Task,
        certificates: &[SubmissionCertificate],
        is_final: bool,
        block: BlockRef,
    ) -> Result<SubmissionDecision, CallError>;

    /// Whether the contract has an answer to the task in the state after `block`.
    async fn is_answered(&self, task: &Task, block: BlockRef) -> Result<bool, CallError>;
}

/// Chooses the next leader or aggregator.
#[async_trait]
pub trait Rotation: Send + Sync {
    /// Returns an index into `candidates`, which is never empty. Must be a pure function of its arguments.
    async fn next(&self, candidates: &[Candidate], last: Option<OperatorId>, seed: B256) -> Result<usize, CallError>;
}

/// The AVS's own directory of operators.
#[async_trait]
pub trait OperatorDirectory: Send + Sync {
    /// Whether an account is a registered operator at `block`.
    async fn is_registered_operator(&self, block: BlockRef, operator: Address) -> Result<bool, CallError>;

    /// The URL that the operator published, if the AVS keeps such a list.
    async fn fetch_operator_url(&self, block: BlockRef, operator: Address) -> Result<Option<String>, CallError>;
}

/// Whether the logic makes long calls.
pub fn is_slow(logic: &dyn Callbacks) -> bool {
    logic.call_time() > DEFAULT_CALL_TIME
}

/// The time limit of long calls, given a logic's [`Callbacks::call_time`]. Zero unless the logic is slow.
pub fn extra_time(call_time: Duration) -> Duration {
    if call_time > DEFAULT_CALL_TIME { call_time.min(MAX_CALL_TIME) } else { Duration::ZERO }
}

/// Asks the logic what the operator must sign for a task with these observations.
pub async fn answer(
    logic: &dyn Callbacks,
    task: &Task,
    seen: &[Observation],
    signer: &dyn Signer,
) -> Result<Vec<Signable>, CallError> {
    let responses = match logic.observer() {
        Some(observer) => catch_panic(observer.combine(task, seen)).await?,
        None => catch_panic(logic.on_task_request(task)).await?,
    };
    catch_panic(logic.on_submit_task_to_leader(task, &responses, signer)).await
}

/// Like [`answer`], but signs nothing. The logic observes for itself if there are no observations, or if it requires
/// agreement: `seen` then holds the response of another version.
pub async fn dry_run(logic: &dyn Callbacks, task: &Task, seen: &[Observation]) -> Result<Vec<Signable>, CallError> {
    let Some(observer) = logic.observer().filter(|observer| observer.requires_agreement() || seen.is_empty()) else {
        return answer(logic, task, seen, &DryRunSigner).await;
    };
    let value = catch_panic(observer.observe(&question_of(task))).await?;
    let own = Observation { operator_id: OperatorId::default(), stakes: vec![U256::from(1)], value };
    answer(logic, task, &[own], &DryRunSigner).await
}

fn question_of(task: &Task) -> Question {
    let Task { request, service, reference_block, reference_time, .. } = task.clone();
    Question { request, service, reference_block, reference_time }
}

/// Asks the logic for the response key and the digest of a certified payload.
pub async fn of_certified(logic: &dyn Callbacks, task: &Task, payload: &Bytes) -> Result<AggregateKey, ProcessError> {
    catch_panic(logic.on_leader_process_task_response(task, &certified_response(payload))).await
}

/// Several operators sent this payload, and only the aggregator knows their ids and extensions, so those are placeholders.
fn certified_response(payload: &Bytes) -> PeerResponse {
    PeerResponse { operator_id: OperatorId::default(), payload: payload.clone(), extension: Bytes::new() }
}

/// Awaits a callback and turns a panic of native logic into [`CallError::Trap`].
///
/// The engine's own state stays consistent when a callback unwinds, because the callback owns everything that it mutates.
pub async fn catch_panic<T, E: From<CallError>>(call: impl Future<Output = Result<T, E>>) -> Result<T, E> {
    let panicked = |_| Err(E::from(CallError::Trap("the logic panicked".to_owned())));
    AssertUnwindSafe(call).catch_unwind().await.unwrap_or_else(panicked)
}
