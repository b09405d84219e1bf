//! The demo's chain with the price oracle's contracts, and the cluster of operators.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use alloy_primitives::U256;
use eigenshift_chain::ethereum::anvil::{self, AnvilNode, AnvilOptions};
use eigenshift_chain::{Chain, EmbeddedChain, Error as ChainError, EthereumChain, EthereumOptions, Wallet};
use eigenshift_env::Env;
use eigenshift_env::files::file_error;
use eigenshift_ledger::settings::Mode;
use eigenshift_ledger::{Phase, State};
use eigenshift_node::local::setup;
use eigenshift_node::{Logic, OperatorKeys};
use eigenshift_plugin::{Grants, files};
use eigenshift_types::{Address, B256, Bundle, Bytes, Outcome, TaskIndex};
use serde_json::{Value, json};

use super::contracts::{self, Deployment};
use super::prices::{Prices, Row};
use super::{ChainKind, DemoArgs, batch, differing, eigenlayer};
use crate::cluster::{
    ClusterSpec, LocalCluster, STEP_TIMEOUT, Signers, embedded_chain, local_settings, shared_plugins,
};
use crate::{Error, author, note};

/// The price oracle's plugin. `cargo xtask demo-plugin` rebuilds it.
const COMPONENT: &[u8] = include_bytes!("../../demo/price-oracle.wasm");
const MANIFEST: &str = include_str!("../../demo/price-oracle.avs.toml");
const LIVE_COMPONENT: &[u8] = include_bytes!("../../demo/price-oracle-live.wasm");
const LIVE_MANIFEST: &str = include_str!("../../demo/price-oracle-live.avs.toml");

pub(super) struct Stage {
    cluster: LocalCluster,
    /// Deploys the contracts, and writes prices to them.
    owner: Wallet,
    deployment: Deployment,
    start_block: u64,
    /// The indices of all tasks seen so far. A task whose index is not in this set belongs to the newest request.
    seen: BTreeSet<TaskIndex>,
    /// Stops the chain when dropped.
    local: LocalChain,
}

/// How a task was answered.
pub(super) struct Answered {
    pub leader: usize,
    pub tx: B256,
    pub sources: Vec<String>,
    pub signers: Signers,
}

/// The price oracle's plugin, which is embedded in this program.
pub fn plugin() -> Bundle {
    Bundle::new(COMPONENT.to_vec(), MANIFEST)
}

/// Reads the price oracle's plugin from a folder.
fn read(folder: &Path, name: &str) -> Result<Bundle, Error> {
    let component = folder.join(format!("{name}.wasm"));
    if !component.exists() {
        return Err(file_error(&component, "there is no such file: `cargo xtask setup` builds the plugins").into());
    }
    Ok(files::bundle(&component, &folder.join(format!("{name}.avs.toml")))?)
}

/// The demo's chain. Until [`LocalChain::start_interval_mining`], it mines each transaction immediately, to speed up deployment.
enum LocalChain {
    Embedded(EmbeddedChain),
    Anvil {
        chain: EthereumChain,
        /// Dropping it stops anvil.
        _node: AnvilNode,
    },
}

impl LocalChain {
    async fn start(kind: ChainKind, env: &Env, accounts: Vec<Address>) -> Result<Self, ChainError> {
        if kind == ChainKind::Embedded {
            let chain = embedded_chain(env, accounts)?;
            chain.set_automine(true).await?;
            return Ok(Self::Embedded(chain));
        }
        let program = std::env::var_os("ANVIL").map_or_else(|| PathBuf::from("anvil"), PathBuf::from);
        let node = AnvilNode::start(&AnvilOptions::new(program), env).await?;
        let options = EthereumOptions { poll_interval: Duration::from_millis(100), ..EthereumOptions::default() };
        let chain = node.connect(options, env).await?;
        // 100 ether for each account, in wei.
        anvil::fund(&chain, &accounts, U256::from(10).pow(U256::from(20))).await?;
        Ok(Self::Anvil { chain, _node: node })
    }

    fn chain(&self) -> Arc<dyn Chain> {
        match self {
            Self::Embedded(chain) => Arc::new(chain.clone()),
            Self::Anvil { chain, .. } => Arc::new(chain.clone()),
        }
    }

    /// Returns a transaction's receipt as JSON. [`Chain::receipt`] has the fee, but not the gas.
    async fn raw_receipt(&self, tx: B256) -> Result<Value, ChainError> {
        const METHOD: &str = "eth_getTransactionReceipt";
        match self {
            Self::Embedded(chain) => {
                let request = json!({ "jsonrpc": "2.0", "id": 1, "method": METHOD, "params": [tx] }).to_string();
                Ok(chain.answer(request.as_bytes()).await.get("result").cloned().unwrap_or_default())
            }
            Self::Anvil { chain, .. } => chain.raw_request(METHOD, json!([tx])).await,
        }
    }

    /// From now on, blocks come on a timer, as on a real chain. Anvil makes one per second.
    async fn start_interval_mining(&self) -> Result<(), ChainError> {
        match self {
            Self::Embedded(chain) => chain.set_automine(false).await,
            Self::Anvil { chain, .. } => chain.raw_request("evm_setIntervalMining", json!([1])).await.map(drop),
        }
    }
}

impl Stage {
    pub async fn new(args: &DemoArgs, prices: &Prices) -> Result<Self, Error> {
        let folder = args.components.clone().or_else(|| std::env::var_os("EIGENSHIFT_COMPONENTS").map(PathBuf::from));
        let bundle = match (folder, args.differing) {
            (None, false) => plugin(),
            (None, true) => Bundle::new(LIVE_COMPONENT.to_vec(), LIVE_MANIFEST),
            (Some(folder), false) => read(&folder, "price-oracle")?,
            (Some(folder), true) => read(&folder, "price-oracle-live")?,
        };
        let bundle = if args.batch { batch::enable(bundle) } else { bundle };
        let codes = if args.eigenlayer { Some(crate::download::contracts(false).await?) } else { None };
        let env = Env::real();
        let owner = Wallet::random(&env)?;
        let operators = (0..args.operators).map(|_| OperatorKeys::generate(&env, args.scheme.into()));
        let operators = operators.collect::<Result<Vec<_>, _>>()?;
        let mut accounts: Vec<Address> = operators.iter().map(|operator| operator.wallet.address()).collect();
        accounts.push(owner.address());
        let local = LocalChain::start(args.chain, &env, accounts).await?;
        let chain = local.chain();
        let mut deployment = if let Some(codes) = &codes {
            eigenlayer::deploy(&setup(chain.as_ref(), &env, &owner), codes, args.scheme, &operators, prices).await?
        } else {
            contracts::deploy(chain.as_ref(), &env, &owner, &operators, prices).await?
        };
        note(&format!(
            "contracts on the chain: registry {}, price oracle {}",
            deployment.registry.address(),
            deployment.oracle
        ));
        let mut grants = vec![Grants::all(); operators.len()];
        if args.differing {
            for own in &mut grants {
                let feeds = contracts::deploy_columns(&setup(chain.as_ref(), &env, &owner), prices).await?;
                own.config.insert("sources".to_owned(), differing::sources(&prices.columns, &feeds));
                deployment.feeds.extend(feeds);
            }
        }
        local.start_interval_mining().await?;
        let start_block = chain.head().await?.block.number;
        let mut settings = local_settings(deployment.registry);
        settings.quorums.thresholds = vec![contracts::THRESHOLD];
        if args.batch {
            settings.rotation.mode = Mode::Assignment;
            settings.max_open_tasks = 2 * batch::SIZE;
        }
        // The cluster calls the logic factory once for each operator, in order.
        let started = AtomicUsize::new(0);
        let spec = ClusterSpec {
            avs: "price-oracle",
            service_manager: deployment.oracle,
            settings,
            logic: Box::new(move || {
                let own = grants.get(started.fetch_add(1, Ordering::Relaxed));
                Logic::plugin(bundle.clone(), own.cloned().unwrap_or_default())
            }),
            node: shared_plugins(&author::host(&env)?),
        };
        let mut cluster = LocalCluster::new(env, chain)?;
        cluster.start(operators, &spec).await?;
        Ok(Self { cluster, owner, start_block, deployment, seen: BTreeSet::new(), local })
    }

    pub fn now(&self) -> Duration {
        self.cluster.env.clock.monotonic()
    }

    pub async fn sleep_until(&self, moment: Duration) {
        self.cluster.env.clock.sleep(moment.saturating_sub(self.now())).await;
    }

    pub async fn write_row(&self, row: &Row) -> Result<(), Error> {
        let LocalCluster { env, chain, .. } = &self.cluster;
        Ok(contracts::write_row(chain.as_ref(), env, &self.owner, &self.deployment, row).await?)
    }

    pub async fn request(&self, number: u32, payload: Bytes) -> Result<(), Error> {
        let requested = self.cluster.observer()?.request_task(format!("demo-{number}"), payload).await;
        requested.map(drop).map_err(Error::Request)
    }

    /// Waits for the newest request's task, and returns its index.
    pub async fn wait_created(&mut self, number: u32) -> Result<TaskIndex, Error> {
        let new = |state: &State| state.tasks.keys().find(|index| !self.seen.contains(index)).copied();
        let index = self.cluster.wait(&format!("request {number} becomes a task"), new).await?;
        self.seen.insert(index);
        Ok(index)
    }

    pub async fn wait_for_task(&self, index: TaskIndex) -> Result<(), Error> {
        let exists = |state: &State| state.tasks.contains_key(&index).then_some(());
        self.cluster.wait(&format!("request {index} becomes a task"), exists).await
    }

    pub async fn wait_certified(&self, index: TaskIndex) -> Result<(), Error> {
        let certified = |state: &State| {
            let task = state.tasks.get(&index)?;
            let enough = task.certificates.len() >= task.spec.keys_expected as usize;
            (enough || !task.is_live()).then_some(())
        };
        self.cluster.wait(&format!("task {index} has its certificates"), certified).await
    }

    pub async fn wait_finalized(&self, index: TaskIndex) -> Result<Answered, Error> {
        let ended = |state: &State| {
            let task = state.tasks.get(&index)?;
            let Phase::Closed(outcome) = &task.phase else { return None };
            let Outcome::Finalized { tx, .. } = outcome else { return Some(Err(Error::NotConfirmed(outcome.clone()))) };
            Some(Ok(Answered {
                leader: self.cluster.operator_number(task.aggregator)?,
                tx: *tx,
                sources: task.certificates.keys().map(ToString::to_string).collect(),
                signers: self.cluster.signers(state, task),
            }))
        };
        self.cluster.wait(&format!("task {index} ends"), ended).await?
    }

    /// Reads the gas that a mined transaction used.
    pub async fn gas_used(&self, tx: B256) -> Result<u64, Error> {
        let receipt = self.local.raw_receipt(tx).await?;
        let digits = receipt.get("gasUsed").and_then(Value::as_str).and_then(|gas| gas.strip_prefix("0x"));
        let gas = digits.and_then(|digits| u64::from_str_radix(digits, 16).ok());
        gas.ok_or_else(|| Error::Chain(ChainError::Malformed(format!("the receipt of {tx} has no gasUsed"))))
    }

    /// Returns the numbers of a task's observers, each with its price.
    pub fn observed(&self, index: TaskIndex) -> Vec<(usize, i128)> {
        // A node that is behind does not have the task yet.
        let logged = self.cluster.running().map(|(_, node)| node.observations(index)).find(|all| !all.is_empty());
        let mut prices: Vec<(usize, i128)> = logged
            .unwrap_or_default()
            .iter()
            .filter_map(|seen| Some((self.cluster.operator_number(seen.node)?, differing::price(&seen.value)?)))
            .collect();
        prices.sort_unstable();
        prices
    }

    /// Reads the contract's answer to a task.
    pub async fn answer(&self, index: TaskIndex) -> Result<i128, Error> {
        let answer = contracts::answer(self.cluster.chain.as_ref(), self.deployment.oracle, index).await?;
        answer.ok_or(Error::NoAnswer(index))
    }

    /// Stops the leader's node as a crash would. Returns the number of the stopped operator and that of the next
    /// leader.
    pub async fn kill_leader(&mut self) -> Result<(usize, usize), Error> {
        let leader = self.wait_leader().await?;
        self.cluster.kill(leader);
        Ok((leader, self.wait_leader().await?))
    }

    async fn wait_leader(&self) -> Result<usize, Error> {
        let deadline = self.now() + STEP_TIMEOUT;
        loop {
            if let Some((number, _)) = self.cluster.running().find(|(_, handle)| handle.leads()) {
                return Ok(number);
            }
            if self.now() >= deadline {
                return Err(Error::NoLeader);
            }
            self.cluster.env.clock.sleep(Duration::from_millis(20)).await;
        }
    }

    /// Returns the tasks that the contract answered more than once. There must be none.
    pub async fn answered_twice(&self) -> Result<Vec<TaskIndex>, Error> {
        let chain = self.cluster.chain.as_ref();
        let counts = contracts::count_answer_events(chain, self.deployment.oracle, self.start_block).await?;
        Ok(counts.into_iter().filter(|(_, times)| *times > 1).map(|(index, _)| index).collect())
    }

    /// Stops everything. If `keep` is true, keeps the operators' data and returns its folder.
    pub async fn stop(self, keep: bool) -> Option<PathBuf> {
        self.cluster.stop(keep).await
    }
}
