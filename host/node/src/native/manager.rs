//! Runs one AVS with native callbacks on a dedicated node.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_chain::Chain;
use eigenshift_config::listener_url;
use eigenshift_consensus::Timing;
use eigenshift_engine::ledger::CommandError;
use eigenshift_engine::{AvsHandle, Callbacks, RequestError, Timeouts, Triggered};
use eigenshift_env::Env;
use eigenshift_ledger::Settings;
use eigenshift_types::logic::{DEFAULT_CALL_TIME, MAX_CALL_TIME};
use eigenshift_types::{Address, B256, BlockRef, Certificate, ResponseKey, Service, TaskIndex, frame};
use futures::Stream;
use tokio::sync::{Mutex, watch};

use super::callbacks::{Bridge, Payload, SignedResponse, TaskConsensusCallbacks};
use super::observe::ObserveCallbacks;
use crate::local::loopback;
use crate::{AvsOptions, Entrance, Logic, Node, NodeError, NodeOptions, OperatorKeys};

/// The node's listeners, directory and timeouts.
#[derive(Clone, Debug)]
pub struct OperatorRaftConfig {
    /// Listener for other nodes. Port 0 picks a free port.
    pub raft: SocketAddr,
    /// Public HTTP listener. Port 0 picks a free port.
    pub http: SocketAddr,
    /// The directory for everything that the node stores.
    pub storage: PathBuf,
    /// Raft's timeouts. They must be the same on all nodes of a cluster.
    pub timing: Timing,
    /// Local timeouts, which may differ between nodes.
    pub timeouts: Timeouts,
}

impl OperatorRaftConfig {
    /// Returns a configuration with the timing and the timeouts of the `eigenshift` program.
    #[must_use]
    pub fn new(raft: SocketAddr, http: SocketAddr, storage: impl Into<PathBuf>) -> Self {
        Self { raft, http, storage: storage.into(), timing: Timing::default(), timeouts: Timeouts::default() }
    }
}

/// The AVS that the callbacks are for.
#[derive(Clone, Debug)]
pub struct NativeAvs {
    /// Name, chain and service manager.
    pub service: Service,
    /// The cluster's initial settings. Only the settings of the bootstrap node are used.
    /// [`Settings::recommended`] has the defaults of the `eigenshift` program.
    pub settings: Settings,
}

/// Why a call of [`TaskConsensusManager`] failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ManagerError {
    /// The node failed to start.
    #[error(transparent)]
    Node(#[from] NodeError),
    /// Calls were made in the wrong order, for example before the node was started.
    #[error("{0}")]
    Order(&'static str),
    /// The keys belong to a different operator.
    #[error("the keys belong to operator {found}, not {asked}")]
    OtherOperator {
        /// The operator of the keys.
        found: Address,
        /// The operator that the caller named.
        asked: Address,
    },
    /// The node's chain endpoint is behind, so members would refuse the node.
    #[error("this node's head {head} is behind the block {latest} that the caller knows; check its chain endpoint")]
    Behind {
        /// Number of this node's head.
        head: u64,
        /// Number of the block that the caller knows.
        latest: u64,
    },
    /// The leader rejected the request, or there is no leader. [`RequestError::is_transient`] says whether a retry can help.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// The request's `Serialize` implementation failed.
    #[error(transparent)]
    Encode(#[from] frame::EncodeError),
    /// The ledger rejected the command, or there is no leader.
    #[error(transparent)]
    Command(#[from] CommandError),
    /// The chain endpoint is unreachable, or returns an error.
    #[error("the chain: {0}")]
    Chain(#[from] eigenshift_chain::Error),
    /// The Raft group returned an error.
    #[error("consensus: {0}")]
    Consensus(#[from] eigenshift_consensus::Error),
}

/// A certificate, and the certified result in the application's type.
#[derive(Clone, Debug)]
pub struct Certified<K> {
    /// The certificate as it is in the ledger.
    pub certificate: Certificate,
    /// The certified result. `None` if it does not decode as `K`; honest operators never sign such bytes.
    pub response: Option<K>,
}

struct RunningNode {
    node: Node,
    handle: AvsHandle,
}

/// Runs one AVS with native callbacks: bootstraps or joins its cluster, creates tasks, and returns certificates.
pub struct TaskConsensusManager<T, K, S> {
    env: Env,
    config: OperatorRaftConfig,
    avs: NativeAvs,
    keys: OperatorKeys,
    chain: Arc<dyn Chain>,
    bridge: Arc<Bridge<T, K, S>>,
    raft_url: Option<String>,
    http_url: Option<String>,
    running: Mutex<Option<RunningNode>>,
}

/// Creates a manager from callbacks, configuration and keys, without starting the node.
pub fn new_avs_consensus_engine<T: Payload, K: Payload, S: SignedResponse<Response = K>>(
    env: Env,
    callbacks: TaskConsensusCallbacks<T, K, S>,
    config: OperatorRaftConfig,
    avs: NativeAvs,
    keys: OperatorKeys,
    chain: Arc<dyn Chain>,
) -> TaskConsensusManager<T, K, S> {
    let bridge = Arc::new(Bridge::new(callbacks));
    TaskConsensusManager {
        env,
        config,
        avs,
        keys,
        chain,
        bridge,
        raft_url: None,
        http_url: None,
        running: Mutex::new(None),
    }
}

impl<T: Payload, K: Payload, S: SignedResponse<Response = K>> TaskConsensusManager<T, K, S> {
    /// Computes responses from the observations of all operators, instead of with `on_task_request`. Call it once, before the node starts.
    #[must_use]
    pub fn with_observe_callbacks<O: Payload>(self, callbacks: ObserveCallbacks<T, K, O>) -> Self {
        self.bridge.observer.get_or_init(|| Box::new(callbacks));
        self
    }

    /// Lets `on_task_request` and `observe` take this long, clamped to between 10 seconds and 15 minutes.
    /// Call it once, before the node starts, with the same time on all nodes.
    #[must_use]
    pub fn with_call_time(self, time: Duration) -> Self {
        self.bridge.call_time.get_or_init(|| time.clamp(DEFAULT_CALL_TIME, MAX_CALL_TIME));
        self
    }

    /// Advertises these URLs instead of the listeners' addresses, for example `https://node.example.org:7100` and
    /// `http://node.example.org:8100`. A node needs them behind NAT, or if it listens on `0.0.0.0`.
    ///
    /// They apply from the next start, which fails with [`NodeError::Configuration`] if one of them is invalid.
    #[must_use]
    pub fn with_urls(self, raft_url: impl Into<String>, http_url: impl Into<String>) -> Self {
        Self { raft_url: Some(raft_url.into()), http_url: Some(http_url.into()), ..self }
    }

    /// Starts the node. If `should_bootstrap_cluster` is true, the node bootstraps the cluster; exactly one node may do that. If it is
    /// false, the node resumes in the cluster that its data directory belongs to. A new node has no cluster, and must call
    /// [`Self::join_existing_operator_cluster`] instead.
    pub async fn initialize_raft_rpc_server(
        &self,
        should_bootstrap_cluster: bool,
        operator_id: Address,
    ) -> Result<(), ManagerError> {
        let found = self.keys.wallet.address();
        if found != operator_id {
            return Err(ManagerError::OtherOperator { found, asked: operator_id });
        }
        let entrance = if should_bootstrap_cluster {
            let start_block = self.chain.head().await?.block.number;
            Entrance::bootstrap(self.avs.settings.clone(), start_block)
        } else {
            // A node that already has a cluster ignores these values. For any other node, the start fails.
            Entrance::Join { urls: Vec::new(), registry: self.avs.settings.registry }
        };
        self.start(entrance).await
    }

    /// Starts the node and joins the cluster through a member's public URL. `latest_block` is any recent block that the
    /// caller knows: members refuse a node whose chain endpoint is behind.
    pub async fn join_existing_operator_cluster(
        &self,
        join_http_url: &str,
        latest_block: BlockRef,
    ) -> Result<(), ManagerError> {
        let head = self.chain.head().await?.block.number;
        if head < latest_block.number {
            return Err(ManagerError::Behind { head, latest: latest_block.number });
        }
        self.start(Entrance::Join { urls: vec![join_http_url.to_owned()], registry: self.avs.settings.registry }).await
    }

    async fn start(&self, entrance: Entrance) -> Result<(), ManagerError> {
        let mut running = self.running.lock().await;
        if running.is_some() {
            return Err(ManagerError::Order("the node is already started"));
        }
        let options = NodeOptions {
            raft: self.config.raft,
            http: self.config.http,
            raft_url: checked_url(self.raft_url.as_deref(), "https")?,
            http_url: checked_url(self.http_url.as_deref(), "http")?,
            timing: self.config.timing,
            timeouts: self.config.timeouts,
            ..loopback(&self.config.storage)
        };
        let node = Node::start(self.env.clone(), options).await?;
        let logic = Logic::Native(Arc::clone(&self.bridge) as Arc<dyn Callbacks>);
        let service = self.avs.service.clone();
        let chain = Arc::clone(&self.chain);
        let options = AvsOptions::new(service, entrance, self.keys.clone(), chain, logic);
        match self.add(&node, options).await {
            Ok(handle) => {
                *running = Some(RunningNode { node, handle });
                Ok(())
            }
            Err(error) => {
                // Without this, the node would keep its ports and its directory.
                node.shutdown().await;
                Err(error)
            }
        }
    }

    async fn add(&self, node: &Node, options: AvsOptions) -> Result<AvsHandle, ManagerError> {
        let has_no_join_urls = matches!(&options.entrance, Entrance::Join { urls, .. } if urls.is_empty());
        if has_no_join_urls && node.0.read_record(&options.service.avs).await?.is_none() {
            return Err(ManagerError::Order(
                "the data directory has no cluster yet; bootstrap one, or call join_existing_operator_cluster",
            ));
        }
        let mut setup = crate::AvsSetup::from(options);
        setup.min_threshold = self.avs.settings.quorums.thresholds.iter().copied().min();
        Ok(node.add(setup).await?)
    }

    async fn handle(&self) -> Result<AvsHandle, ManagerError> {
        let running = self.running.lock().await;
        let running = running.as_ref().ok_or(ManagerError::Order("the node is not started"))?;
        Ok(running.handle.clone())
    }

    /// Returns whether this node leads, and the public URL of the leader, if there is one.
    pub async fn is_leader(&self) -> Result<(bool, Option<String>), ManagerError> {
        let handle = self.handle().await?;
        let leader = handle.group().leadership().borrow().leader;
        let url = handle.read(|state| Some(state.members.get(&leader?)?.join.join.http_url.clone()));
        Ok((handle.leads(), url))
    }

    /// Passes the rotating role to the next operator: leadership, or in the mode `assignment` the aggregation of new
    /// tasks. Without a leader, this node starts an election.
    pub async fn trigger_election(&self) -> Result<(), ManagerError> {
        let handle = self.handle().await?;
        let leader = handle.group().leadership().borrow().leader;
        match leader {
            Some(_) => Ok(handle.rotate().await?),
            None => Ok(handle.group().trigger_election().await?),
        }
    }

    /// Creates a task, on this node or through the leader. All operators respond to it. `key` is an idempotency key: a second call with the
    /// same key fails, and does not create a task.
    pub async fn leader_send_task_request_to_followers(
        &self,
        key: &str,
        request: &T,
    ) -> Result<TaskIndex, ManagerError> {
        let handle = self.handle().await?;
        match handle.request_task(key.to_owned(), frame::try_canonical(request)?.into()).await? {
            Triggered::Task { index } => Ok(index),
            Triggered::Used => Err(ManagerError::Order("this key has already created a task")),
            Triggered::Planned { .. } | Triggered::Ignored { .. } => {
                Err(ManagerError::Order("native callbacks have no task source"))
            }
        }
    }

    /// The public URL of this node's HTTP listener.
    pub async fn http_binding_url(&self) -> Result<String, ManagerError> {
        let running = self.running.lock().await;
        running
            .as_ref()
            .map(|running| running.node.http_url().to_owned())
            .ok_or(ManagerError::Order("the node is not started"))
    }

    /// Returns a stream of certificates: first those in the ledger, then each new one, once this node has verified it. The stream ends
    /// when the node stops.
    pub async fn certificates(&self) -> Result<impl Stream<Item = Certified<K>> + Send + use<T, K, S>, ManagerError> {
        let handle = self.handle().await?;
        let certificates = NewCertificates {
            env: self.env.clone(),
            changes: handle.changes(),
            handle,
            returned: BTreeSet::new(),
            ends: 0,
            waiting: Vec::new(),
            unverified: Vec::new(),
        };
        Ok(futures::stream::unfold(certificates, async |mut certificates| {
            let certificate = certificates.next().await?;
            let response = frame::from_canonical(&certificate.payload).ok();
            Some((Certified { certificate, response }, certificates))
        }))
    }

    /// Reports the transaction with which the application submitted a task's result. The task's outcome becomes `finalized` when the
    /// transaction is confirmed. Call this on the task's aggregator, and only if the callbacks set `reports_submissions`.
    pub async fn report_submitted(&self, task: TaskIndex, tx: B256) -> Result<(), ManagerError> {
        Ok(self.handle().await?.report_submitted(task, tx).await?)
    }

    /// The engine's handle of the AVS, for everything that this type does not offer.
    pub async fn avs(&self) -> Result<AvsHandle, ManagerError> {
        self.handle().await
    }

    /// Stops the node and closes its files. It can be started again.
    pub async fn shutdown(&self) {
        if let Some(RunningNode { node, handle }) = self.running.lock().await.take() {
            drop(handle);
            node.shutdown().await;
        }
    }
}

fn checked_url(url: Option<&str>, scheme: &str) -> Result<Option<String>, NodeError> {
    let checked = url.map(|url| listener_url(url, &[scheme])).transpose();
    checked.map_err(|why| NodeError::Configuration(format!("with_urls: {why}")))
}

const VERIFY_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Finds the certificates in the ledger and returns each one once.
struct NewCertificates {
    env: Env,
    handle: AvsHandle,
    changes: watch::Receiver<u64>,
    /// Task and response key of each certificate seen so far.
    returned: BTreeSet<(TaskIndex, ResponseKey)>,
    /// Value of `State::ends` when the ledger was last read.
    ends: u64,
    /// Certificates not yet returned, in reverse order.
    waiting: Vec<Certificate>,
    /// Those that this node could not verify yet.
    unverified: Vec<Certificate>,
}

impl NewCertificates {
    /// Returns `None` when the node stops.
    async fn next(&mut self) -> Option<Certificate> {
        loop {
            while let Some(certificate) = self.waiting.last() {
                match self.handle.verify_certificate(certificate).await {
                    Ok(()) => return self.waiting.pop(),
                    Err(error) if error.is_transient() => self.unverified.extend(self.waiting.pop()),
                    Err(error) => {
                        tracing::warn!("a certificate is left out: {error}");
                        self.waiting.pop();
                    }
                }
            }
            self.changes.borrow_and_update();
            let returned = &mut self.returned;
            let ends = &mut self.ends;
            self.waiting = self.handle.read(|state| {
                let ended = state.ended_since(std::mem::replace(ends, state.ends));
                let all = state.unsettled_tasks().chain(ended).flat_map(|task| task.certificates.values());
                let new: Vec<_> =
                    all.filter(|found| returned.insert((found.task, found.key.clone()))).cloned().collect();
                if !new.is_empty() {
                    returned.retain(|(task, _)| state.tasks.contains_key(task));
                }
                new
            });
            self.waiting.sort_by(|one, other| (other.task, &other.key).cmp(&(one.task, &one.key)));
            if self.waiting.is_empty() {
                tokio::select! {
                    changed = self.changes.changed() => changed.ok()?,
                    () = self.env.clock.sleep(VERIFY_RETRY_INTERVAL), if !self.unverified.is_empty() => {}
                }
                self.waiting.extend(self.unverified.drain(..).rev());
            }
        }
    }
}
