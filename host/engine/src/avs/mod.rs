//! One AVS on this node: start it, use it, stop it.
//!
//! # Layout
//! - this file: [`AvsHandle`].
//! - `options`: what a start needs. `host`: resources that all AVSs on a host share. `open`: opens the files, and builds the context.
//! - `start`: wires up the components. `intents`: connects the outbox. `loops`: starts them, and `old_ledger` holds some back.
//! - [`start_block`], [`confirmations`]: where a new cluster starts to read events, and how long it waits for them.
//! - `leader_requests`: requests that only the leader can serve. `serve`: other members' requests to this node.
//! - `applications`: what the application listener asks of the AVS.
//! - `repeats`: refuses an idempotency key that is repeated with another payload.
//! - `request_errors`: whether a client should retry a rejected request.
//! - [`join`]: how an operator becomes a member. `join_limits`: bounds the cost of unauthenticated join requests.
//! - [`statement`]: joins with an authorization that the operator signed in a wallet. `urls`: publishes a member's new URLs.
//! - `view`: the status that operators see. [`questions`]: the open questions (contract events that become tasks, and are not answered on
//!   chain yet).
//! - `examiner`: collects the evidence for why a question is held up. `stories`: searches and explains questions.
//! - [`unlock`]: the questions that the signing guard holds up, and the operator's exceptions to its rules.
//! - `costs`: the figures for the operator's overview of all AVSs.
//! - `demand`: whether the AVS is idle, so that its chain may be polled less often.
//! - `source_chains`: the state of the other chains that the AVS reads.
//! - [`succession`]: plans the recovery from a lost majority. [`captured`]: from a ledger that may be forged.
//! - `restored_copy`: the recovery from an old copy of the data directory.
//! - `retire`: graceful shutdown.

mod applications;
pub mod captured;
pub mod confirmations;
mod costs;
mod demand;
mod examiner;
mod host;
mod intents;
pub mod join;
mod join_limits;
mod leader_requests;
mod loops;
mod old_ledger;
mod open;
mod options;
pub mod questions;
mod repeats;
mod request_errors;
mod restored_copy;
mod retire;
mod serve;
mod source_chains;
mod start;
pub mod start_block;
pub mod statement;
mod stories;
pub mod succession;
mod tables;
pub mod unlock;
mod urls;
mod view;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_aggregation::Evidence;
use eigenshift_consensus::Group;
use eigenshift_engine_authority::control::OperatorControl;
use eigenshift_engine_diagnosis::evidence::EvidenceStore;
use eigenshift_engine_diagnosis::times::Times;
use eigenshift_engine_outbox::Funds;
use eigenshift_ledger::command::{Intent, Publication};
use eigenshift_ledger::reply::CommandError;
use eigenshift_ledger::{Accepted, Command, Publishers, State};
use eigenshift_types::{Address, B256, Bytes, Identity, NodeId, ResponseEnvelope, Service, TaskIndex};
use futures::FutureExt;
use parking_lot::Mutex;
use tokio::sync::watch;
use tracing::{Instrument, Span};

use crate::applications::intake::Intake;
use crate::bundles::{Bundles, propose};
use crate::context::AvsContext;
use crate::health::Health;
use crate::questions::Queue;
use crate::questions::backlog::Backlog;
use crate::replication::replica::Replica;
use crate::results::reader::ResultReader;
use crate::rpc::requests::{RequestCode, RequestError};
use crate::settings::{Ballot, Proposal, SettingsError};
use crate::shared_map::MapKeeper;
use crate::status::{ChannelStatus, UpkeepStatus};
use crate::tasks::aggregate::collect::{Ack, Collector, Rejection};
use crate::tasks::create::TaskCreator;
use crate::tasks::observe::service::ObservationService;
use crate::tasks::submit::batch::Batcher;
use crate::tasks::verify::endings::EndingApprover;
pub use host::HostServices;
use join::Joins;
pub use options::{AvsOptions, StartError};
pub use start::start;

/// A running AVS. Cheap to clone; [`AvsHandle::stop`] stops the AVS for all clones.
#[derive(Clone)]
pub struct AvsHandle {
    ctx: Arc<AvsContext>,
    operator: OperatorControl,
    replica: Replica,
    collector: Collector,
    creator: TaskCreator,
    intake: Arc<Intake>,
    results: Arc<ResultReader>,
    batcher: Arc<Batcher>,
    bundles: Arc<Bundles>,
    health: Arc<Health>,
    funds: Arc<Funds>,
    evidence: Arc<EvidenceStore>,
    times: Arc<Times>,
    filters: Arc<view::ShownFilters>,
    /// The members' latest reports about the questions that are held up.
    round: Arc<Mutex<Arc<examiner::Round>>>,
    /// Held while the members are asked for them.
    round_lock: Arc<tokio::sync::Mutex<()>>,
    joins: Arc<Joins>,
    ballot: Arc<Ballot>,
    observing: Arc<ObservationService>,
    endings: Arc<EndingApprover>,
    queue: Arc<Queue>,
    backlog: Arc<Backlog>,
    shared_map: Arc<MapKeeper>,
    channel: Arc<Mutex<Option<ChannelStatus>>>,
    upkeep: Arc<Mutex<UpkeepStatus>>,
    /// When each member last requested a leadership transfer from this node (monotonic).
    rotations: Arc<Mutex<BTreeMap<NodeId, Duration>>>,
    payloads: Arc<repeats::Payloads>,
    /// The tracing span in which the AVS was started. Later calls on the handle run in the same span.
    span: Span,
}

eigenshift_env::thread_safe!(
    AvsHandle: ctx, operator, filters, replica, collector, creator, intake, results, batcher, bundles, health, funds, evidence,
    times, joins, ballot, observing, endings, queue, backlog, channel, rotations, span, round, round_lock, shared_map, payloads,
    upkeep,
);

impl AvsHandle {
    #[must_use]
    pub fn service(&self) -> &Service {
        &self.ctx.service
    }

    #[must_use]
    pub fn identity(&self) -> Identity {
        self.ctx.identity
    }

    /// Reads the state of the ledger. Keep `read` short: it blocks the node from applying entries.
    pub fn read<R>(&self, read: impl FnOnce(&State) -> R) -> R {
        self.replica.read(read)
    }

    /// Overwrites this node's ledger, as a leader does that has forged a snapshot.
    #[cfg(feature = "byzantine")]
    pub fn forge(&self, change: impl FnOnce(&mut State)) -> Result<(), eigenshift_consensus::MachineError> {
        let mut state = self.read(State::clone);
        change(&mut state);
        eigenshift_consensus::StateMachine::restore(&mut self.replica.clone(), &state.snapshot())
    }

    /// Leaves only the responses in this node's guard, as releases 0.1 and 0.2 wrote it.
    #[cfg(feature = "byzantine")]
    pub fn strip_guard(&self) -> Result<(), eigenshift_engine_authority::guard::GuardError> {
        self.ctx.authority.guard().keep_only_responses()
    }

    /// Index of the last entry that this node has applied. The receiver wakes after each batch of entries.
    #[must_use]
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.replica.changes()
    }

    #[must_use]
    pub fn group(&self) -> &Group {
        &self.ctx.group
    }

    /// Whether this node leads: a majority has confirmed its leadership, and this node has applied all earlier entries.
    #[must_use]
    pub fn leads(&self) -> bool {
        self.ctx.leads()
    }

    /// Receives another operator's response to a task that this node aggregates.
    #[eigenshift_env::boxed]
    pub async fn receive(&self, envelope: ResponseEnvelope) -> Result<Ack, Rejection> {
        self.collector.receive(envelope, None).instrument(self.span.clone()).await
    }

    /// Signs and proposes a command without validating it. Each member's ledger validates it on apply.
    #[eigenshift_env::boxed]
    pub async fn propose(&self, command: &Command) -> Result<Option<Accepted>, CommandError> {
        self.ctx.ledger.propose(command).await
    }

    /// Records a transaction that the AVS's developers sent themselves, outside the engine, to submit a task's result. The task's outcome
    /// becomes `finalized` when the transaction is confirmed. Only the task's aggregator can record the transaction.
    #[eigenshift_env::boxed]
    pub async fn report_submitted(&self, task: TaskIndex, tx: B256) -> Result<(), CommandError> {
        let assignment_epoch = self.read(|state| state.tasks.get(&task).map_or(0, |task| task.assignment_epoch));
        let sender = self.funds.account;
        // The sender of the transaction chose the calldata and the nonce. The ledger does not need them.
        let intent = Intent { task, assignment_epoch, sender, nonce: 0, calldata_hash: B256::ZERO, tx };
        self.ctx.ledger.propose(&Command::Intent(intent)).await.map(drop)
    }

    /// Proposes a plugin bundle to all members, and returns its digest. Each member fetches and loads the bundle, and reports
    /// the result. The leader activates the bundle when members with enough stake have loaded it.
    #[eigenshift_env::boxed]
    pub async fn propose_bundle(&self, bundle: Bytes, publication: Publication) -> Result<B256, RequestError> {
        propose::propose(&self.bundles, bundle, publication).await
    }

    /// Proposes a rollback to a previously active bundle, whose bytes the members still store.
    #[eigenshift_env::boxed]
    pub async fn propose_former(&self, digest: B256, publication: Publication) -> Result<(), RequestError> {
        propose::propose_former(&self.ctx.ledger, digest, publication).await
    }

    /// Persists this operator's approval of a pending bundle. The node then loads the bundle.
    #[eigenshift_env::boxed]
    pub async fn approve_bundle(&self, digest: B256) -> Result<(), RequestError> {
        propose::approve(&self.bundles, digest).await
    }

    /// Tells the AVS that the operator's configuration has changed. Replaces the accounts of [`AvsOptions::publishers`], and
    /// [`AvsOptions::first_bundle`], and loads all waiting bundles again. Bundles that are loaded stay loaded.
    pub fn configuration_changed(&self, publishers: Vec<Address>, first_bundle: Option<B256>) {
        self.operator.set_publishers(publishers, None, first_bundle);
        self.bundles.retry();
    }

    /// Like [`AvsHandle::configuration_changed`], but also replaces the number of publishers that must sign.
    pub fn trust_changed(&self, publishers: Publishers, first_bundle: Option<B256>) {
        self.operator.set_publishers(publishers.accounts, Some(publishers.threshold), first_bundle);
        self.bundles.retry();
    }

    /// Sets the state of the stake registry, which the metrics and the warnings show. The engine does not refresh it.
    pub fn set_upkeep(&self, status: UpkeepStatus) {
        *self.upkeep.lock() = status;
    }

    #[must_use]
    pub fn upkeep(&self) -> UpkeepStatus {
        self.upkeep.lock().clone()
    }

    /// Sets the state of the release channel, which the status and the warnings show. The engine does not follow the channel itself.
    pub fn set_channel(&self, channel: Option<ChannelStatus>) {
        *self.channel.lock() = channel;
    }

    /// Proposes a settings change, with the approval of this node's operator. Returns the digest that other operators use to approve it.
    #[eigenshift_env::boxed]
    pub async fn propose_settings(&self, proposal: Proposal) -> Result<B256, SettingsError> {
        self.ballot.propose(proposal).instrument(self.span.clone()).await
    }

    /// Persists this operator's approval of settings that another member proposed.
    #[eigenshift_env::boxed]
    pub async fn approve_settings(&self, digest: B256) -> Result<(), SettingsError> {
        self.ballot.approve(digest).instrument(self.span.clone()).await
    }

    /// Withdraws this operator's approval of a settings change.
    #[eigenshift_env::boxed]
    pub async fn withdraw_settings(&self) -> Result<(), SettingsError> {
        self.ballot.withdraw().instrument(self.span.clone()).await
    }

    /// Returns a receiver that holds the error once the storage of the signing guard (slashing protection) has failed. See
    /// [`Guard::failure`](eigenshift_engine_authority::guard::Guard::failure).
    #[must_use]
    pub fn guard_failure(&self) -> watch::Receiver<Option<String>> {
        self.ctx.authority.guard().failure()
    }

    /// This node's evidence against operators that signed conflicting responses, oldest first.
    #[must_use]
    pub fn evidence(&self) -> Vec<Evidence> {
        self.evidence.all()
    }

    /// Stops the AVS as [`AvsHandle::stop`] does, and closes the signing guard. After that, another process may use the
    /// data directory.
    #[eigenshift_env::boxed]
    pub async fn shutdown(&self) {
        self.stop();
        let guard = self.ctx.authority.guard().clone();
        // An error means that the pool has shut down, so nothing uses the guard any more.
        let _ = self.ctx.pools.io.run(move || guard.close()).await;
    }

    /// Stops the AVS's loops and workers. The caller stops the Raft group.
    pub fn stop(&self) {
        self.ctx.stop.cancel();
        // Break a reference cycle: the request handler holds this handle, which holds the group, which holds the request handler.
        self.ctx.group.on_ask(Arc::new(|_, _, _| {
            async { Err(RequestCode::Stopping.refusal("the AVS is stopping here")) }.boxed()
        }));
    }
}
