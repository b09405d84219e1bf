//! Adds, pauses, resumes and removes the AVSs of a node.
//!
//! Only one operation runs on an AVS at a time; other AVSs are not blocked. An operation runs to completion even if its caller stops
//! waiting.
//!
//! - `starting` becomes `running`, or `failed_state` with the reason. A pause cancels the start.
//! - `running` becomes `stopping`, then `paused`. It becomes `failed_state` when the cluster removes this node, or when the
//!   Raft group stops.
//! - `paused` and `failed_state` become `starting` again, or the AVS is removed and leaves the list. The node retries automatically after a
//!   transient failure, such as a full disk.

use std::future::Future;
use std::sync::{Arc, Weak};
use std::time::Duration;

use eigenshift_api::avss::{AvsEntry, AvsState};
use eigenshift_api::error::ErrorBody;
use eigenshift_engine::{AvsHandle, BlsKey};
use eigenshift_env::Backoff;
use eigenshift_types::AvsId;
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tracing::Instrument;

use crate::error::NodeError;
use crate::key_claim::KeyClaim;
use crate::launch::{AvsResources, Start};
use crate::node::{AvsOptions, Inner, Node};
use crate::setup::AvsSetup;

/// How long pausing an AVS waits for the tasks that this node aggregates to end.
pub(crate) const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// Initial backoff before a failed AVS is restarted. It doubles with each further failure.
const MIN_RESTART_BACKOFF: Duration = Duration::from_secs(10);
const MAX_RESTART_BACKOFF: Duration = Duration::from_secs(60);

/// The lock that an operation on an AVS holds while it runs.
type Operation = OwnedMutexGuard<()>;

/// Yields what an AVS starts with. Boxed, so that the start of an AVS is compiled once, and not for each caller.
pub(crate) type PendingSetup = BoxFuture<'static, Result<AvsSetup, NodeError>>;

/// One AVS on this node.
pub(crate) struct Slot {
    pub avs: AvsId,
    operation_lock: Arc<tokio::sync::Mutex<()>>,
    /// Cancels the start in progress.
    cancel_start: Mutex<CancellationToken>,
    running: Mutex<Option<RunningAvs>>,
    /// Stays set while the AVS is paused, so that no other AVS takes the key.
    claim: Mutex<Option<KeyClaim>>,
    last_retry: Mutex<Option<Retry>>,
}

/// The most recent automatic restart of a failed AVS.
#[derive(Clone, Copy)]
struct Retry {
    /// Gives the delay before the next restart.
    backoff: Backoff,
    /// When it happened (monotonic).
    at: Duration,
}

struct RunningAvs {
    resources: AvsResources,
    /// Cancels [`Inner::watch`].
    ended: CancellationToken,
}

impl Slot {
    fn new(avs: &AvsId) -> Arc<Self> {
        Arc::new(Self {
            avs: avs.clone(),
            operation_lock: Arc::default(),
            cancel_start: Mutex::default(),
            running: Mutex::new(None),
            claim: Mutex::new(None),
            last_retry: Mutex::new(None),
        })
    }

    fn begin_operation(&self) -> Result<Operation, NodeError> {
        Arc::clone(&self.operation_lock).try_lock_owned().map_err(|_| NodeError::Busy)
    }
}

fn failed_state(error: &NodeError) -> AvsState {
    AvsState::Failed(ErrorBody { code: error.code().to_owned(), message: error.to_string() })
}

/// Waits for an operation and returns its result.
async fn join_operation<T>(task: JoinHandle<Result<T, NodeError>>) -> Result<T, NodeError> {
    // The task is never aborted, so an error means that the runtime is shutting down.
    task.await.unwrap_or(Err(NodeError::Stopping))
}

impl Node {
    /// Starts an AVS and returns when the node is a member of its cluster.
    ///
    /// After an error the AVS stays listed as failed until it is resumed or removed. An AVS that was paused before a restart stays paused.
    /// An AVS that was removed from this node does not start: use [`Node::rejoin`].
    pub async fn add(&self, options: impl Into<AvsSetup>) -> Result<AvsHandle, NodeError> {
        let setup = options.into();
        let avs = setup.options.service.avs.clone();
        self.add_setup_with(&avs, async { Ok(setup) }).await
    }

    /// Like [`Node::add`], but lists the AVS as starting while `options` is still being prepared.
    pub async fn add_with(
        &self,
        avs: &AvsId,
        options: impl Future<Output = Result<AvsOptions, NodeError>> + Send + 'static,
    ) -> Result<AvsHandle, NodeError> {
        self.add_setup_with(avs, async { options.await.map(AvsSetup::from) }).await
    }

    /// Like [`Node::add_with`], with the additional options of [`AvsSetup`].
    pub async fn add_setup_with(
        &self,
        avs: &AvsId,
        options: impl Future<Output = Result<AvsSetup, NodeError>> + Send + 'static,
    ) -> Result<AvsHandle, NodeError> {
        join_operation(self.0.begin_add(avs, false, Box::pin(options))?).await
    }

    /// Like [`Node::add`], but also starts an AVS that was removed from this node. The node then rejoins the cluster under a new node id.
    /// It never signs a response that conflicts with an earlier one.
    pub async fn rejoin(&self, options: impl Into<AvsSetup>) -> Result<AvsHandle, NodeError> {
        let setup = options.into();
        let avs = setup.options.service.avs.clone();
        join_operation(self.0.begin_add(&avs, true, Box::pin(async { Ok(setup) }))?).await
    }

    /// Restarts a paused or failed AVS.
    ///
    /// [`NodeError::Busy`], [`NodeError::NotPaused`] and [`NodeError::Unknown`] leave the AVS unchanged. After any other error, the AVS is
    /// in the `failed_state` phase.
    pub async fn resume(&self, options: impl Into<AvsSetup>) -> Result<AvsHandle, NodeError> {
        let setup = options.into();
        let avs = setup.options.service.avs.clone();
        join_operation(self.0.begin_resume(&avs, Box::pin(async { Ok(setup) }))?).await
    }

    /// Stops an AVS on this node until it is resumed. The AVS stays paused when the process restarts.
    ///
    /// The node transfers leadership, waits up to ten seconds for the tasks that it aggregates, and frees the AVS's memory. The AVS's files
    /// are kept. A pause cancels a start in progress. After an error the AVS keeps running.
    pub async fn pause(&self, avs: &AvsId) -> Result<(), NodeError> {
        self.0.pause(avs).await
    }

    /// Removes a paused or failed AVS. The cluster removes this node, and the node deletes the AVS's Raft log, plugin bundles and key-value
    /// store. It keeps the signing guard (its record of signed responses, for slashing protection), in case the operator rejoins.
    ///
    /// If `force` is true, the node does not ask the cluster to remove it. The cluster then treats the node as a member that is down.
    /// If the call fails with [`NodeError::LastMember`] or [`NodeError::NotLeft`], nothing has changed.
    pub async fn remove(&self, avs: &AvsId, force: bool) -> Result<(), NodeError> {
        self.0.remove(avs, force).await
    }

    /// Rereads what the operator provides to the plugin of a running AVS from the node's [`Source`](crate::Source), and retries the versions
    /// that wait. Versions that are already loaded keep what they were loaded with. The admin listener calls this before each approval.
    ///
    /// Does nothing if the AVS is not running, or has native logic. After an error the AVS keeps what it had.
    #[cfg(feature = "wasm")]
    pub async fn reconfigure(&self, avs: &AvsId) -> Result<(), NodeError> {
        self.0.reconfigure(avs).await
    }

    /// The AVSs of this node with their states.
    #[must_use]
    pub fn list(&self) -> Vec<AvsEntry> {
        self.0.avss.entries()
    }
}

impl Inner {
    fn slot(&self, avs: &AvsId) -> Result<Arc<Slot>, NodeError> {
        let slot = self.slots.lock().get(avs).cloned();
        slot.ok_or_else(|| NodeError::Unknown(avs.clone()))
    }

    /// Runs an operation in the AVS's tracing span.
    fn run<T: Send + 'static>(&self, avs: &AvsId, work: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
        // `error` is the highest level, so no level filter drops this span.
        self.env.spawn(work.instrument(tracing::error_span!("avs", %avs)))
    }

    /// Starts an AVS in the background. If `rejoin` is true, an AVS that left its cluster rejoins it.
    pub fn begin_add(
        self: &Arc<Self>,
        avs: &AvsId,
        rejoin: bool,
        options: PendingSetup,
    ) -> Result<JoinHandle<Result<AvsHandle, NodeError>>, NodeError> {
        let slot = Slot::new(avs);
        let operation = slot.begin_operation()?;
        let cancel = self.stop.child_token();
        *slot.cancel_start.lock() = cancel.clone();
        {
            let mut slots = self.slots.lock();
            if self.stop.is_cancelled() {
                return Err(NodeError::Stopping);
            }
            if slots.contains_key(avs) {
                return Err(NodeError::Duplicate);
            }
            slots.insert(avs.clone(), Arc::clone(&slot));
            self.options.logs.open(avs);
            self.avss.set(avs, AvsState::Starting);
        }
        let node = Arc::clone(self);
        let start = Start { node: Arc::clone(self), rejoin, cancel };
        Ok(self.run(avs, async move {
            let _operation = operation;
            match node.is_paused(&slot.avs).await {
                Ok(false) => node.launch(&slot, &start, options).await,
                Ok(true) => {
                    tracing::info!("not started: the AVS is paused");
                    node.avss.set(&slot.avs, AvsState::Paused);
                    Err(NodeError::Paused)
                }
                Err(error) => {
                    node.fail(&slot, &error);
                    Err(error)
                }
            }
        }))
    }

    /// Removes an AVS from the list.
    fn forget(&self, avs: &AvsId) {
        let mut slots = self.slots.lock();
        slots.remove(avs);
        self.avss.remove(avs);
        self.options.logs.close(avs);
        self.totals.forget(avs);
    }

    /// Returns the slot of a paused or failed AVS, locked for one operation.
    pub fn lock_inactive(&self, avs: &AvsId) -> Result<(Arc<Slot>, Operation), NodeError> {
        let slot = self.slot(avs)?;
        let operation = slot.begin_operation()?;
        if self.stop.is_cancelled() {
            return Err(NodeError::Stopping);
        }
        match self.avss.state(avs) {
            Some(AvsState::Paused | AvsState::Failed(_)) => Ok((slot, operation)),
            Some(state) => Err(NodeError::NotPaused(state.phase().as_str())),
            None => Err(NodeError::Unknown(avs.clone())),
        }
    }

    pub fn begin_resume(
        self: &Arc<Self>,
        avs: &AvsId,
        options: PendingSetup,
    ) -> Result<JoinHandle<Result<AvsHandle, NodeError>>, NodeError> {
        let (slot, operation) = self.lock_inactive(avs)?;
        Ok(self.restart(slot, operation, options))
    }

    fn restart(
        self: &Arc<Self>,
        slot: Arc<Slot>,
        operation: Operation,
        options: PendingSetup,
    ) -> JoinHandle<Result<AvsHandle, NodeError>> {
        let avs = slot.avs.clone();
        let cancel = self.stop.child_token();
        // Set this before the list shows the AVS as starting, so that a pause always cancels this start.
        *slot.cancel_start.lock() = cancel.clone();
        self.avss.set(&avs, AvsState::Starting);
        let node = Arc::clone(self);
        let start = Start { node: Arc::clone(self), rejoin: true, cancel };
        self.run(&avs, async move {
            let _operation = operation;
            if let Err(error) = node.set_paused(&slot.avs, false).await {
                node.fail(&slot, &error);
                return Err(error);
            }
            node.launch(&slot, &start, options).await
        })
    }

    /// Marks an AVS as failed. If the error is transient, schedules a restart, unless the operator intervenes first.
    fn fail(self: &Arc<Self>, slot: &Arc<Slot>, why: &NodeError) {
        self.avss.set(&slot.avs, failed_state(why));
        let Some(source) = self.source.get().cloned().filter(|_| why.is_transient()) else { return };
        let clock = Arc::clone(&self.env.clock);
        let recent = slot.last_retry.lock().filter(|last| clock.monotonic() < last.at + MAX_RESTART_BACKOFF * 2);
        let mut backoff = recent.map_or(Backoff::new(MIN_RESTART_BACKOFF, MAX_RESTART_BACKOFF), |last| last.backoff);
        let after = backoff.next_delay();
        tracing::info!("restarting in {} s", after.as_secs());
        let node: Weak<Self> = Arc::downgrade(self);
        let slot = Arc::clone(slot);
        let stop = self.stop.clone();
        self.env.spawn(async move {
            tokio::select! {
                () = clock.sleep(after) => {}
                () = stop.cancelled() => return,
            }
            let Some(node) = node.upgrade() else { return };
            let Ok((current, operation)) = node.lock_inactive(&slot.avs) else { return };
            if Arc::ptr_eq(&current, &slot) && matches!(node.avss.state(&slot.avs), Some(AvsState::Failed(_))) {
                *slot.last_retry.lock() = Some(Retry { backoff, at: clock.monotonic() });
                let avs = slot.avs.clone();
                drop(node.restart(slot, operation, Box::pin(async move { source.setup(&avs).await })));
            }
        });
    }

    /// Starts an AVS. After a failure, closes all resources opened so far.
    async fn launch(
        self: &Arc<Self>,
        slot: &Arc<Slot>,
        start: &Start,
        options: PendingSetup,
    ) -> Result<AvsHandle, NodeError> {
        let mut resources = AvsResources::default();
        let starting = async {
            let options = start.unless_cancelled(options).await?;
            self.claim(slot, &options.options, &options.retired_keys).await?;
            start.run(options, &mut resources).await
        };
        match starting.await {
            Ok((handle, record)) => {
                let ended = CancellationToken::new();
                self.watch(slot, record, &resources, ended.clone());
                *slot.running.lock() = Some(RunningAvs { resources, ended });
                self.avss.set(&slot.avs, AvsState::Running(handle.clone()));
                tracing::info!(node = %handle.identity().node, cluster = %handle.identity().cluster, "running");
                Ok(handle)
            }
            Err(error) => {
                self.close(&slot.avs, resources).await;
                *slot.claim.lock() = None;
                match error {
                    NodeError::Left => self.forget(&slot.avs),
                    NodeError::Cancelled => self.avss.set(&slot.avs, failed_state(&error)),
                    _ => {
                        tracing::error!(code = error.code(), "not started: {error}");
                        self.fail(slot, &error);
                    }
                }
                Err(error)
            }
        }
    }

    /// Claims the AVS's signing keys. Fails if one is unfit for the AVS, or conflicts with the keys of another AVS.
    async fn claim(&self, slot: &Slot, options: &AvsOptions<BlsKey>, retired: &[BlsKey]) -> Result<(), NodeError> {
        let all = [std::slice::from_ref(&options.bls), retired].concat();
        let derive = move || all.iter().map(BlsKey::contract_key).collect::<Vec<_>>();
        let keys = self.bls_pool.run(derive).await.map_err(|_| NodeError::Stopping)?;
        let claim = KeyClaim::new(keys, options)?;
        // Hold the lock throughout: of two AVSs that start concurrently, the second must see the first one's key.
        let slots = self.slots.lock();
        for other in slots.values().filter(|other| other.avs != slot.avs) {
            if let Some(other_claim) = other.claim.lock().as_ref() {
                claim.check_against(other_claim, &other.avs)?;
            }
        }
        *slot.claim.lock() = Some(claim);
        Ok(())
    }

    pub async fn pause(self: &Arc<Self>, avs: &AvsId) -> Result<(), NodeError> {
        let slot = self.slot(avs)?;
        let operation = if matches!(self.avss.state(avs), Some(AvsState::Starting)) {
            // The start operation holds the lock. Cancel the start, and wait for it to finish.
            slot.cancel_start.lock().cancel();
            Arc::clone(&slot.operation_lock).lock_owned().await
        } else {
            slot.begin_operation()?
        };
        let node = Arc::clone(self);
        join_operation(self.run(avs, async move {
            let _operation = operation;
            // The AVS may have left the list while this call waited for the lock.
            if !node.slots.lock().contains_key(&slot.avs) {
                return Err(NodeError::Unknown(slot.avs.clone()));
            }
            // Persist this first, so that the AVS stays paused if the process crashes midway.
            node.set_paused(&slot.avs, true).await?;
            let running = slot.running.lock().take();
            if let Some(RunningAvs { resources, ended }) = running {
                if let Some(handle) = resources.handle() {
                    node.avss.set(&slot.avs, AvsState::Stopping(Some(handle.clone())));
                    tokio::select! {
                        () = handle.retire(DRAIN_TIMEOUT) => {}
                        () = node.stop.cancelled() => {}
                    }
                }
                node.avss.set(&slot.avs, AvsState::Stopping(None));
                ended.cancel();
                node.close(&slot.avs, resources).await;
                tracing::info!("paused");
            }
            node.avss.set(&slot.avs, AvsState::Paused);
            Ok(())
        }))
        .await
    }

    #[cfg(feature = "wasm")]
    pub async fn reconfigure(self: &Arc<Self>, avs: &AvsId) -> Result<(), NodeError> {
        let slot = self.slot(avs)?;
        let Some(source) = self.source.get().cloned() else { return Ok(()) };
        let operation = slot.begin_operation()?;
        let node = Arc::clone(self);
        join_operation(self.run(avs, async move {
            let _operation = operation;
            let plugin = slot.running.lock().as_ref().and_then(|RunningAvs { resources, ended }| {
                Some((resources.bundles.clone()?, resources.handle()?.clone(), ended.clone()))
            });
            let Some((bundles, handle, ended)) = plugin else { return Ok(()) };
            let Some(mut provided) = source.provided(&slot.avs).await? else { return Ok(()) };
            let publishers = source.publishers(&slot.avs).await?;
            if let Some(limits) = source.plugin_limits(&slot.avs).await? {
                bundles.set_limits(limits);
            }
            // All versions share one store. The first one that uses it may arrive after the AVS has started.
            provided.options.keyvalue = bundles.keyvalue().or(provided.options.keyvalue);
            node.open_granted_keyvalue(&slot.avs, &provided.grants, &mut provided.options).await?;
            if let (None, Some(store)) = (bundles.keyvalue(), &provided.options.keyvalue) {
                node.watch_keyvalue(&slot.avs, store, ended);
            }
            node.totals.add_chains(&slot.avs, provided.source_chains.values().cloned().collect());
            bundles.provide(provided.grants, provided.options, provided.source_chains);
            match publishers {
                Some(publishers) => handle.trust_changed(publishers, provided.first_bundle),
                None => handle.configuration_changed(provided.publishers, provided.first_bundle),
            }
            tracing::info!("reread the plugin's configuration");
            Ok(())
        }))
        .await
    }

    pub async fn remove(self: &Arc<Self>, avs: &AvsId, force: bool) -> Result<(), NodeError> {
        let (slot, operation) = self.lock_inactive(avs)?;
        let before = self.avss.state(avs).unwrap_or(AvsState::Paused);
        self.avss.set(avs, AvsState::Stopping(None));
        let node = Arc::clone(self);
        join_operation(self.run(avs, async move {
            let _operation = operation;
            if let Err(error) = node.leave(&slot.avs, force).await {
                node.avss.set(&slot.avs, before);
                return Err(error);
            }
            tracing::info!("removed");
            node.forget(&slot.avs);
            Ok(())
        }))
        .await
    }

    /// Closes an AVS that stopped on its own, and marks it as failed. Does nothing if it was paused in the meantime.
    pub async fn ended(self: &Arc<Self>, slot: &Arc<Slot>, ended: &CancellationToken, why: NodeError) {
        let _operation = Arc::clone(&slot.operation_lock).lock_owned().await;
        if ended.is_cancelled() {
            return;
        }
        let running = slot.running.lock().take();
        if let Some(RunningAvs { resources, .. }) = running {
            self.close(&slot.avs, resources).await;
        }
        self.fail(slot, &why);
    }

    /// Closes all AVSs concurrently. Starts in progress are cancelled.
    pub async fn close_all(&self) {
        let slots: Vec<Arc<Slot>> = self.slots.lock().values().cloned().collect();
        let closing = slots.iter().map(|slot| {
            let closing = async {
                // Wait for the operation in progress, which `stop` has already cancelled.
                let _operation = slot.operation_lock.lock().await;
                let running = slot.running.lock().take();
                if let Some(RunningAvs { resources, ended }) = running {
                    ended.cancel();
                    self.close(&slot.avs, resources).await;
                }
                self.avss.remove(&slot.avs);
            };
            closing.instrument(tracing::error_span!("avs", avs = %slot.avs))
        });
        join_all(closing).await;
    }

    pub fn kill_all(&self) {
        for slot in self.slots.lock().values() {
            if let Some(running) = slot.running.lock().take() {
                running.resources.kill();
            }
            self.totals.end_run(&slot.avs);
            self.avss.remove(&slot.avs);
        }
    }
}
