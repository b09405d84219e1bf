//! The cluster that is measured: operators with native logic, in this process.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use eigenshift_chain::{Chain, EmbeddedChain, EmbeddedOptions, Wallet};
use eigenshift_devkit::cluster::{ClusterSpec, LocalCluster};
use eigenshift_engine::AvsHandle;
use eigenshift_engine::logic::Callbacks;
use eigenshift_engine::logic::signer::Signer;
use eigenshift_env::Env;
use eigenshift_ledger::{Settings, State};
use eigenshift_node::local::{deploy_registry, register_operators, setup};
use eigenshift_node::{Curve, Logic, NodeOptions, OperatorKeys, PluginHost};
use eigenshift_plugin::{Host, HostOptions};
use eigenshift_types::logic::{AggregateKey, CallError, PeerResponse, ProcessError, Signable, Task};
use eigenshift_types::{Address, B256, Bytes, ResponseKey, TaskIndex, U256, keccak256};

pub type Outcome<T> = Result<T, Box<dyn Error>>;

/// Echoes the request. It runs without a sandbox, so that the figures measure only the cluster.
struct Native;

#[async_trait]
impl Callbacks for Native {
    fn bundle_digest(&self) -> B256 {
        keccak256("bench")
    }

    fn max_keys(&self) -> usize {
        1
    }

    async fn on_task_request(&self, task: &Task) -> Result<Vec<Bytes>, CallError> {
        Ok(vec![task.request.clone()])
    }

    async fn on_submit_task_to_leader(
        &self,
        task: &Task,
        responses: &[Bytes],
        _: &dyn Signer,
    ) -> Result<Vec<Signable>, CallError> {
        let key = ResponseKey::new(b"k".to_vec()).map_err(|error| CallError::BadOutput(error.to_string()))?;
        let sign = |payload: &Bytes| Signable {
            key: key.clone(),
            payload: payload.clone(),
            digest: digest(task.index, payload),
            extension: Bytes::new(),
        };
        Ok(responses.iter().map(sign).collect())
    }

    async fn on_leader_process_task_response(
        &self,
        task: &Task,
        response: &PeerResponse,
    ) -> Result<AggregateKey, ProcessError> {
        let key = ResponseKey::new(b"k".to_vec()).map_err(|error| CallError::BadOutput(error.to_string()))?;
        Ok(AggregateKey { task_index: task.index, key, digest: digest(task.index, &response.payload) })
    }
}

fn digest(task: TaskIndex, payload: &[u8]) -> B256 {
    keccak256([&task.to_be_bytes(), payload].concat())
}

/// Operators with native logic. More operators can join later.
pub struct Cluster {
    pub local: LocalCluster,
    env: Env,
    chain: Arc<dyn Chain>,
    /// Owns the registry.
    owner: Wallet,
    registry: Address,
    spec: ClusterSpec,
    /// Operators that are not registered yet.
    unregistered: std::vec::IntoIter<OperatorKeys>,
}

impl Cluster {
    /// Deploys the registry and generates keys for `max` operators, but registers none.
    pub async fn prepare(
        env: &Env,
        max: usize,
        change: impl FnOnce(&mut Settings),
        options_of: fn(&mut NodeOptions),
    ) -> Outcome<Self> {
        let owner = Wallet::random(env)?;
        let unregistered = (0..max).map(|_| OperatorKeys::random(env, Curve::Bn254)).collect::<Result<Vec<_>, _>>()?;
        let accounts = unregistered.iter().map(|operator| operator.wallet.address());
        let funded = accounts.chain([owner.address()]).collect();
        let block_interval = Duration::from_millis(200);
        let options = EmbeddedOptions { funded, block_interval, ..EmbeddedOptions::default() };
        let chain: Arc<dyn Chain> = Arc::new(EmbeddedChain::start(options, env)?);
        let registry = deploy_registry(&setup(chain.as_ref(), env, &owner), Curve::Bn254).await?;
        let mut settings = Settings::new(registry);
        settings.confirmations = Some(0);
        change(&mut settings);
        let logic = Box::new(|| Logic::Native(Arc::new(Native)));
        // Each plugin host reserves so much address space that 200 of them do not fit into one process.
        let host = Host::new(HostOptions::default(), env)?;
        let node = Box::new(move |options: &mut NodeOptions| {
            options.plugins = PluginHost::Shared(host.clone());
            options_of(options);
        });
        let spec = ClusterSpec { avs: "bench", service_manager: registry, settings, logic, node };
        let local = LocalCluster::new(env.clone(), Arc::clone(&chain))?;
        Ok(Self { local, env: env.clone(), chain, owner, registry, spec, unregistered: unregistered.into_iter() })
    }

    /// Registers the next operators. Returns their keys.
    pub async fn register(&mut self, count: usize) -> Outcome<Vec<OperatorKeys>> {
        let operators: Vec<OperatorKeys> = self.unregistered.by_ref().take(count).collect();
        let by_owner = setup(self.chain.as_ref(), &self.env, &self.owner);
        register_operators(&by_owner, self.registry, &operators).await?;
        Ok(operators)
    }

    /// Starts an operator's node and adds the operator to the cluster.
    pub async fn join(&mut self, keys: OperatorKeys) -> Outcome<()> {
        Ok(self.local.add(keys, &self.spec).await.map(drop)?)
    }

    /// The handle of the first operator whose node runs.
    pub fn first(&self) -> Outcome<&AvsHandle> {
        Ok(self.local.running().next().ok_or("a node")?.1)
    }

    /// The leader's number, and its handle.
    pub fn leader(&self) -> Outcome<(usize, &AvsHandle)> {
        Ok(self.local.running().find(|(_, handle)| handle.leads()).ok_or("a leader")?)
    }
}

/// Waits until `check` returns a value for the ledger's state.
pub async fn wait<T>(handle: &AvsHandle, check: impl Fn(&State) -> Option<T>) -> Outcome<T> {
    let mut changes = handle.changes();
    loop {
        changes.borrow_and_update();
        if let Some(found) = handle.read(&check) {
            return Ok(found);
        }
        tokio::time::timeout(Duration::from_secs(60), changes.changed()).await??;
    }
}

pub fn request(number: u32) -> Bytes {
    Bytes::copy_from_slice(&U256::from(number).to_be_bytes::<32>())
}
