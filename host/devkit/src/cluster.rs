//! A cluster of operators in this process, for `eigenshift demo`, `eigenshift dev` and benchmarks.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use eigenshift_chain::{Chain, EmbeddedChain, EmbeddedOptions, Error as ChainError};
use eigenshift_engine::AvsHandle;
use eigenshift_env::Env;
use eigenshift_env::files::file_error;
use eigenshift_ledger::{Settings, State, Task};
use eigenshift_node::local::loopback;
use eigenshift_node::{
    AvsOptions, AvsSetup, Curve, Deadline, JoinMode, Logic, Node, NodeOptions, OperatorKeys, PluginHost,
};
use eigenshift_plugin::Host;
use eigenshift_types::{Address, Certificate, NodeId, Registry, Service, Stake};
use tempfile::TempDir;
use tracing::Instrument;

use crate::{Error, note};

/// Timeout for one step of the cluster. Exceeding it means that something is broken.
pub(crate) const STEP_TIMEOUT: Duration = Duration::from_secs(60);

/// Block interval of the embedded chain.
const BLOCK_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) fn random_operators(env: &Env, count: usize) -> Result<Vec<OperatorKeys>, ChainError> {
    (0..count).map(|_| OperatorKeys::random(env, Curve::Bn254)).collect()
}

/// Settings for a local chain.
pub(crate) fn local_settings(registry: impl Into<Registry>) -> Settings {
    let mut settings = Settings::new(registry);
    settings.reassign_grace = 10;
    settings
}

/// Starts an EVM in this process, and funds these accounts.
pub(crate) fn embedded_chain(env: &Env, accounts: Vec<Address>) -> Result<EmbeddedChain, ChainError> {
    EmbeddedChain::start(embedded_options(env, accounts), env)
}

/// Options for a chain that funds these accounts, and whose timestamps follow the wall clock.
pub(crate) fn embedded_options(env: &Env, accounts: Vec<Address>) -> EmbeddedOptions {
    EmbeddedOptions {
        block_interval: BLOCK_INTERVAL,
        funded: accounts,
        start_time: env.clock.unix_ms() / 1000,
        ..EmbeddedOptions::default()
    }
}

/// What all operators of a cluster have in common.
pub struct ClusterSpec {
    pub avs: &'static str,
    /// The contract that receives the results.
    pub service_manager: Address,
    pub settings: Settings,
    /// Creates an operator's logic. Called once for each operator.
    pub logic: Box<dyn Fn() -> Logic + Send + Sync>,
    /// Adjusts a node's options, starting from [`loopback`].
    pub node: ChangeNode,
}

type ChangeNode = Box<dyn Fn(&mut NodeOptions) + Send + Sync>;

/// Makes all nodes share one plugin host, so that each plugin is compiled once.
pub(crate) fn shared_plugins(host: &Host) -> ChangeNode {
    let host = host.clone();
    Box::new(move |options| options.plugins = PluginHost::Shared(host.clone()))
}

struct Operator {
    id: NodeId,
    account: Address,
    /// `None` after the operator was stopped.
    running: Option<(Node, AvsHandle)>,
}

/// The operators' nodes, with their data in one temporary folder. Operators are counted from 1.
pub struct LocalCluster {
    pub(crate) env: Env,
    pub(crate) chain: Arc<dyn Chain>,
    source_chains: Vec<Arc<dyn Chain>>,
    operators: Vec<Operator>,
    /// Takes effect when the first operator starts.
    pub(crate) deadline: Deadline,
    long_call_seconds: AtomicU64,
    directory: TempDir,
}

/// The operators whose signatures are in a certificate, and their share of the stake.
#[derive(Clone, Debug, Default)]
pub struct Signers {
    pub operators: Vec<usize>,
    pub stake_percent: u64,
}

impl LocalCluster {
    /// A cluster without operators.
    pub fn new(env: Env, chain: Arc<dyn Chain>) -> Result<Self, Error> {
        let directory = tempfile::Builder::new().prefix("eigenshift-").tempdir();
        let directory = directory.map_err(|error| file_error(&std::env::temp_dir(), error))?;
        Ok(Self {
            env,
            chain,
            source_chains: Vec::new(),
            operators: Vec::new(),
            deadline: Deadline::Default,
            long_call_seconds: AtomicU64::new(0),
            directory,
        })
    }

    /// Gives the operators that start from now on a source chain.
    pub(crate) fn add_source_chain(&mut self, chain: Arc<dyn Chain>) {
        self.source_chains.push(chain);
    }

    /// Starts a node for each operator, and waits until all of them vote. The first operator bootstraps the cluster.
    pub async fn start(&mut self, operators: Vec<OperatorKeys>, spec: &ClusterSpec) -> Result<(), Error> {
        for keys in operators {
            // Tag the operator's log lines with its number.
            let span = tracing::error_span!("operator", number = self.operators.len() + 1);
            let url = self.add(keys, spec).instrument(span).await?;
            let id = self.operators.last().map_or(NodeId(0), |operator| operator.id);
            note(&format!("operator {} is node {id} at {url}", self.operators.len()));
        }
        let wanted = self.operators.len();
        self.wait("every operator votes", |state| (state.voters.len() >= wanted).then_some(())).await
    }

    /// Starts a node for the next operator, which bootstraps the cluster or joins it. Returns the node's public URL.
    pub async fn add(&mut self, keys: OperatorKeys, spec: &ClusterSpec) -> Result<String, Error> {
        let mut options = loopback(&self.directory.path().join(format!("operator-{}", self.operators.len() + 1)));
        (spec.node)(&mut options);
        let account = keys.wallet.address();
        let node = Node::start(self.env.clone(), options).await?;
        let bootstrap_node = self.operators.first().and_then(|bootstrap_node| bootstrap_node.running.as_ref());
        let join_mode = match bootstrap_node {
            None => JoinMode::Found {
                settings: Box::new(spec.settings.clone()),
                start_block: self.chain.head().await?.block.number,
            },
            Some((bootstrap_node, _)) => {
                JoinMode::Join { urls: vec![bootstrap_node.http_url().to_owned()], registry: spec.settings.registry }
            }
        };
        let avs = spec.avs.parse().map_err(Error::AvsId)?;
        let service = Service { avs, chain_id: self.chain.chain_id(), service_manager: spec.service_manager };
        let options = AvsOptions::new(service, join_mode, keys, Arc::clone(&self.chain), (spec.logic)());
        let options = AvsOptions { publishers: spec.settings.publishers.clone(), ..options };
        let mut setup = self.source_chains.iter().cloned().fold(AvsSetup::from(options), AvsSetup::with_source_chain);
        setup.deadline = self.deadline;
        let handle = node.add(setup).await?;
        let url = node.http_url().to_owned();
        self.operators.push(Operator { id: handle.identity().node, account, running: Some((node, handle)) });
        Ok(url)
    }

    /// The running operators, each with its number.
    pub fn running(&self) -> impl Iterator<Item = (usize, &AvsHandle)> {
        let operators = self.operators.iter().zip(1..);
        operators.filter_map(|(operator, number)| Some((number, &operator.running.as_ref()?.1)))
    }

    /// How many operators were started.
    pub const fn size(&self) -> usize {
        self.operators.len()
    }

    /// The number of the operator that runs this node.
    pub fn operator_number(&self, node: NodeId) -> Option<usize> {
        self.operators.iter().position(|operator| operator.id == node).map(|index| index + 1)
    }

    /// Returns a running node, through which the caller reads the ledger and creates tasks. Prefers a node that is not
    /// the leader, because the demo stops the leader.
    pub fn observer(&self) -> Result<&AvsHandle, Error> {
        let follower = self.running().find(|(_, handle)| !handle.leads());
        let observer = follower.or_else(|| self.running().next());
        observer.map(|(_, handle)| handle).ok_or(Error::NoOperator)
    }

    /// Extends all later waits for a slow plugin. Observing, waiting for late observations and the attempt may each
    /// take `call_time`.
    pub(crate) fn allow_long_calls(&self, call_time: Duration) {
        self.long_call_seconds.fetch_max(call_time.as_secs(), Ordering::Relaxed);
    }

    /// Zero unless a plugin is slow.
    pub(crate) fn long_call_time(&self) -> Duration {
        Duration::from_secs(self.long_call_seconds.load(Ordering::Relaxed))
    }

    /// Waits until `check` returns a value for the state of the ledger (the Raft state machine).
    pub async fn wait<T>(&self, what: &str, check: impl Fn(&State) -> Option<T>) -> Result<T, Error> {
        self.wait_at(self.observer()?, what, check).await
    }

    /// Does the same as [`LocalCluster::wait`], but reads the ledger of the given node.
    pub async fn wait_at<T>(
        &self,
        handle: &AvsHandle,
        what: &str,
        check: impl Fn(&State) -> Option<T>,
    ) -> Result<T, Error> {
        let mut changes = handle.changes();
        let timeout = STEP_TIMEOUT + 3 * self.long_call_time();
        // In real time, because an author may advance the clock of `env`.
        let deadline = tokio::time::sleep(timeout);
        tokio::pin!(deadline);
        loop {
            changes.borrow_and_update();
            if let Some(found) = handle.read(&check) {
                return Ok(found);
            }
            tokio::select! {
                changed = changes.changed() => if changed.is_err() {
                    return Err(Error::WaitInterrupted { condition: what.to_owned() });
                },
                () = &mut deadline => return Err(Error::WaitTimedOut { condition: what.to_owned(), timeout }),
            }
        }
    }

    /// Returns who signed a task's result. A task has one certificate for each response key; this uses the certificate with the least
    /// signed stake.
    pub fn signers(&self, state: &State, task: &Task) -> Signers {
        let Some(set) = state.sets.get(&task.spec.set_digest) else { return Signers::default() };
        let total = set.quorums.first().map(|quorum| quorum.total_stake).unwrap_or_default();
        let signers = |certificate: &Certificate| {
            let mut operators = Vec::new();
            let mut stake = Stake::default();
            for (position, record) in set.operators.iter().enumerate() {
                if certificate.signers.contains(position) {
                    let own = record.stakes.first().copied().unwrap_or_default();
                    stake = stake.checked_add(own).unwrap_or(stake);
                    let index = self.operators.iter().position(|operator| operator.account == record.address);
                    operators.extend(index.map(|index| index + 1));
                }
            }
            Signers { operators, stake_percent: stake.percent_of(total).into() }
        };
        task.certificates.values().map(signers).min_by_key(|signers| signers.stake_percent).unwrap_or_default()
    }

    /// Stops an operator's node as a crash would.
    pub fn kill(&mut self, number: usize) {
        let operator = number.checked_sub(1).and_then(|index| self.operators.get_mut(index));
        if let Some((node, _)) = operator.and_then(|operator| operator.running.take()) {
            node.kill();
        }
    }

    /// Stops all nodes, and deletes their data. If `keep` is true, keeps the data and returns its folder.
    pub async fn stop(mut self, keep: bool) -> Option<PathBuf> {
        for operator in &mut self.operators {
            if let Some((node, handle)) = operator.running.take() {
                drop(handle);
                node.shutdown().await;
            }
        }
        keep.then(|| self.directory.keep())
    }
}
