//! A cluster of nodes in this process.

pub mod forgetful;
pub mod logic;
pub mod rounds;
pub mod versions;

use std::collections::BTreeMap;
use std::future::Future;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use eigenshift_chain::ethereum::anvil::fund;
use eigenshift_chain::{Chain, EmbeddedChain, EmbeddedOptions, EthereumChain, Wallet};
use eigenshift_engine::answers::Answer;
use eigenshift_engine::logic::Callbacks;
use eigenshift_engine::{AvsHandle, Timeouts, Timer, Triggered};
use eigenshift_env::{Clock, Env};
use eigenshift_ledger::command::Claim;
use eigenshift_ledger::settings::{Expiry, Policy, RotationSettings};
use eigenshift_ledger::{Command, Phase, Settings, State, Task};
use eigenshift_node::local::{deploy_registry, loopback, register_operators, setup};
use eigenshift_node::{
    Approval, AvsOptions, AvsSetup, Curve, Deadline, JoinMode, Logic, Node, NodeError, NodeOptions, OperatorKeys,
    PluginHost, TransactionOptions,
};
use eigenshift_plugin::{BlockHeader, ChainReadError, ChainReader, Compiler, Host, HostOptions};
use eigenshift_types::{Address, B256, BlockRef, Bytes, EventLog, NodeId, Outcome, Registry, Service, TaskIndex, U256};
use futures::FutureExt;
use futures::future::select_all;
use serde_json::json;
use tempfile::TempDir;

use self::forgetful::{Forgetful, Sight};
use self::logic::Probe;
use crate::wait::Wait;

/// Timeout of one step, far longer than any step takes. A test that hangs fails here and names the step.
///
/// It stays below a minute: some tests show that a node does not wait for one of its timers of that length.
const STEP_TIMEOUT: Duration = Duration::from_secs(50);

/// Timeout of a step whose duration grows with the load on the machine, such as compiling a plugin.
pub const LONG_LIMIT: Duration = Duration::from_secs(300);

/// No task expires while a test runs, unless the test wants that.
pub const EXPIRY: Duration = Duration::from_secs(600);

/// The polling interval for conditions that have no notification channel.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

const BLOCK_INTERVAL: Duration = Duration::from_millis(100);

pub const AVS: &str = "echo";

pub async fn within<T>(what: &str, future: impl Future<Output = T>) -> T {
    tokio::time::timeout(STEP_TIMEOUT, future).await.unwrap_or_else(|_| panic!("{what}: not within {STEP_TIMEOUT:?}"))
}

/// Like [`within`], with [`LONG_LIMIT`].
pub async fn within_long<T>(what: &str, future: impl Future<Output = T>) -> T {
    tokio::time::timeout(LONG_LIMIT, future).await.unwrap_or_else(|_| panic!("{what}: not within {LONG_LIMIT:?}"))
}

/// Polls a condition that has no notification channel until it is true.
pub async fn until(what: &str, holds: impl Fn() -> bool) {
    let polling = Wait { timeout: STEP_TIMEOUT, interval: POLL_INTERVAL };
    polling.until_async(what, async || holds().then_some(())).await.unwrap();
}

/// Waits until `check` returns a value for a node's ledger, and returns that value.
pub async fn wait<T>(handle: &AvsHandle, what: &str, check: impl Fn(&State) -> Option<T>) -> T {
    let mut changes = handle.changes();
    let find = async {
        loop {
            changes.borrow_and_update();
            if let Some(found) = handle.read(&check) {
                return found;
            }
            changes.changed().await.unwrap();
        }
    };
    within(what, find).await
}

/// Waits until nobody listens at an address any more. The tasks of a killed node end a moment after it.
pub async fn until_free(address: SocketAddr) {
    until(&format!("{address} is free"), || std::net::TcpListener::bind(address).is_ok()).await;
}

pub struct Operator {
    pub keys: OperatorKeys,
    pub probe: Probe,
    /// What the operator sees of the chain.
    pub sight: Sight,
    pub directory: PathBuf,
    /// Whether the operator must approve new bundles.
    pub approval: Approval,
    pub running: Option<(Node, AvsHandle)>,
    /// Whether it runs the bundles of the cluster's publishers.
    pub trusting: bool,
    pub transactions: TransactionOptions,
    /// Changes the options with which its node starts.
    pub setup: Box<dyn Fn(&mut AvsSetup) + Send + Sync>,
    /// The operator's own access to the chain. `None` selects the cluster's.
    pub chain: Option<Arc<dyn Chain>>,
    /// The machine's clock. `None` selects the system clock.
    pub clock: Option<Arc<dyn Clock>>,
    /// Addresses of the Raft and HTTP listeners when the node was stopped. The node reuses them when it restarts.
    pub addresses: Option<(SocketAddr, SocketAddr)>,
    /// A dedicated loopback address, so that no other program takes the ports while the node is stopped.
    host: Ipv4Addr,
}

/// How a cluster is set up.
pub struct Plan {
    /// Number of operators in the registry. Each has a stake of 100.
    pub enrolled: usize,
    /// Number of operators that run a node, counted from the first.
    pub running: usize,
    pub settings: fn(&mut Settings),
    /// Curve of the operators' BLS keys.
    pub curve: Curve,
    /// Whether nodes have an admin listener.
    pub admin: bool,
    /// Whether the aggregator answers each task with a transaction.
    pub submits: bool,
    pub timeouts: fn(&mut Timeouts),
    /// Whether the last operator obeys the orders in [`logic::order`].
    pub last_obeys: bool,
    /// Timers that every node has.
    pub timers: Vec<Timer>,
    /// Where a node compiles its plugins.
    pub compiler: Compiler,
    /// A running anvil. `None` starts a chain in this process.
    pub anvil: Option<EthereumChain>,
    /// Time between two blocks of the chain in this process.
    pub block: Duration,
    /// Changes that chain's other options.
    pub chain: fn(&mut EmbeddedOptions),
    /// Whether that chain's timestamps match the system clock. Otherwise they begin at a fixed date in the past.
    pub real_time: bool,
    /// Whether the test waits for an election, or for a member to be marked as down. If so, both take about three seconds. Otherwise they
    /// take about ten seconds, so that a stalled machine triggers neither.
    pub failover: bool,
    /// Multiplies the heartbeat interval and the election timeouts, for a test whose own load delays heartbeats.
    pub timing_factor: u32,
}

impl Plan {
    pub fn of(operators: usize) -> Self {
        Self {
            enrolled: operators,
            running: operators,
            settings: |_| {},
            curve: Curve::Bn254,
            admin: false,
            submits: false,
            timeouts: |_| {},
            last_obeys: false,
            timers: Vec::new(),
            compiler: Compiler::InThisProcess,
            anvil: None,
            block: BLOCK_INTERVAL,
            chain: |_| {},
            real_time: false,
            failover: false,
            timing_factor: 1,
        }
    }
}

/// Switches rotation off: the leader stays the same as long as it is up.
pub fn keep_leader(settings: &mut Settings) {
    settings.rotation = RotationSettings { policy: Policy::Sticky, ..settings.rotation };
}

pub struct Cluster {
    pub env: Env,
    pub chain: Arc<dyn Chain>,
    /// The chain, if it is in this process. It mines a block immediately for each transaction until a node runs.
    pub embedded: Option<EmbeddedChain>,
    /// The account that owns the registry contract.
    pub owner: Wallet,
    pub registry: Registry,
    pub service: Service,
    pub settings: Settings,
    pub operators: Vec<Operator>,
    pub directory: TempDir,
    admin: bool,
    timeouts: fn(&mut Timeouts),
    timers: Vec<Timer>,
    pub plugins: PluginHost,
    /// See [`Plan::failover`]. Change it only while no node runs.
    pub failover: bool,
    timing_factor: u32,
}

/// A plugin host for all nodes of a test. It caches compiled plugins for later tests, because compiling one of the project's plugins takes
/// seconds.
pub fn shared_plugins(env: &Env) -> PluginHost {
    PluginHost::Shared(caching_host(env))
}

/// A plugin host with the tests' disk cache of compiled plugins.
pub fn caching_host(env: &Env) -> Host {
    let cache_dir = Some(crate::process::compiled());
    let options = HostOptions { cache_dir, compiler: Compiler::InThisProcess, ..HostOptions::default() };
    Host::new(options, env).unwrap()
}

/// Prints the nodes' logs with the test's output if `RUST_LOG` is set.
fn init_logging() {
    if let Ok(filter) = tracing_subscriber::EnvFilter::try_from_default_env() {
        // Fails if another test in this process has already installed a subscriber.
        let _ = tracing_subscriber::fmt().with_test_writer().with_env_filter(filter).try_init();
    }
}

/// A random address of 127.0.0.0/8, but not 127.0.0.1.
fn loopback_host(env: &Env) -> Ipv4Addr {
    let [one, two, three, ..] = env.random_32();
    Ipv4Addr::new(127, one.max(1), two, three.clamp(1, 254))
}

impl Cluster {
    pub async fn start(plan: Plan) -> Self {
        let mut cluster = Self::prepare(&plan).await;
        for number in 0..plan.running {
            let callbacks = cluster.operators[number].probe.callbacks();
            cluster.run(number, Logic::Native(callbacks)).await;
        }
        cluster.wait_voters(plan.running).await;
        cluster
    }

    /// Sets up everything, but starts no node.
    pub async fn prepare(plan: &Plan) -> Self {
        init_logging();
        let env = Env::real();
        let directory = tempfile::tempdir().unwrap();
        let owner = Wallet::random(&env).unwrap();
        let probe = |number: usize| {
            let probe = Probe::new(plan.last_obeys && number + 1 == plan.enrolled);
            let probe = if plan.timers.is_empty() { probe } else { probe.timed() };
            if plan.submits { probe.submitting() } else { probe }
        };
        let sight = Sight::default();
        let operator = |number: usize| Operator {
            keys: OperatorKeys::random(&env, plan.curve).unwrap(),
            probe: probe(number),
            sight: sight.for_another_operator(),
            directory: directory.path().join(format!("operator-{number}")),
            approval: Approval::default(),
            running: None,
            trusting: true,
            setup: Box::new(|_| {}),
            transactions: TransactionOptions::default(),
            chain: None,
            clock: None,
            addresses: None,
            host: loopback_host(&env),
        };
        let operators: Vec<Operator> = (0..plan.enrolled).map(operator).collect();
        let mut funded: Vec<Address> = operators.iter().map(|operator| operator.keys.wallet.address()).collect();
        funded.push(owner.address());
        let (chain, embedded): (Arc<dyn Chain>, Option<EmbeddedChain>) = if let Some(anvil) = &plan.anvil {
            fund(anvil, &funded, U256::from(10).pow(U256::from(21))).await.unwrap();
            (Arc::new(anvil.clone()), None)
        } else {
            let mut options = EmbeddedOptions { block_interval: plan.block, funded, ..EmbeddedOptions::default() };
            (plan.chain)(&mut options);
            if plan.real_time {
                options.start_time = env.clock.unix_ms() / 1000;
            }
            let chain = EmbeddedChain::start(options, &env).unwrap();
            chain.set_automine(true).await.unwrap();
            (Arc::new(chain.clone()), Some(chain))
        };
        let by_owner = setup(chain.as_ref(), &env, &owner);
        let registry = within("the registry", deploy_registry(&by_owner, plan.curve)).await.unwrap();
        let keys: Vec<OperatorKeys> = operators.iter().map(|operator| operator.keys.clone()).collect();
        within("the operators' registration", register_operators(&by_owner, registry, &keys)).await.unwrap();
        // A task's reference block is older than the head. The stakes must be known at that block too.
        let known = chain.head().await.unwrap().block.number + 2;
        if let Some(anvil) = &plan.anvil {
            anvil.raw_request("anvil_mine", json!(["0x2"])).await.unwrap();
        }
        if let Some(embedded) = &embedded {
            embedded.mine_now().await.unwrap();
            embedded.mine_now().await.unwrap();
        }
        let mut heads = chain.heads();
        within("blocks", heads.wait_for(|head| head.block.number >= known)).await.unwrap();
        let mut settings = Settings { curve: plan.curve, ..Settings::new(registry) };
        settings.confirmations = Some(1);
        settings.expiry = Expiry::Ms(EXPIRY.as_secs() * 1000);
        (plan.settings)(&mut settings);
        let service =
            Service { avs: AVS.parse().unwrap(), chain_id: chain.chain_id(), service_manager: Address::repeat_byte(5) };
        Self {
            env,
            chain,
            embedded,
            owner,
            registry: registry.into(),
            service,
            settings,
            operators,
            directory,
            admin: plan.admin,
            timeouts: plan.timeouts,
            timers: plan.timers.clone(),
            plugins: PluginHost::Own(plan.compiler.clone()),
            failover: plan.failover,
            timing_factor: plan.timing_factor,
        }
    }

    pub fn node_options(&self, number: usize, directory: &Path) -> NodeOptions {
        let mut options = NodeOptions { plugins: self.plugins.clone(), ..loopback(directory) };
        let milliseconds = if self.failover { [250, 1_000, 2_000, 3_000] } else { [1_000, 4_000, 6_000, 10_000] };
        let [heartbeat, election_min, election_max, down_after] =
            milliseconds.map(|value| Duration::from_millis(value) * self.timing_factor);
        options.timing.heartbeat = heartbeat;
        options.timing.election_min = election_min;
        options.timing.election_max = election_max;
        options.timeouts.down_after = down_after;
        (self.timeouts)(&mut options.timeouts);
        let free = SocketAddr::from((self.operators[number].host, 0));
        (options.raft, options.http) = self.operators[number].addresses.unwrap_or((free, free));
        options.admin = self.admin.then(|| SocketAddr::from(([127, 0, 0, 1], 0)));
        options
    }

    /// The options with which operator `number` runs the AVS. Operator 0 bootstraps the cluster. The others join through the running nodes.
    pub async fn avs_options(&self, number: usize, logic: Logic) -> AvsOptions {
        let urls: Vec<String> = self.live().map(|at| self.node(at).http_url().to_owned()).collect();
        let join_mode = if number == 0 {
            let start_block = self.chain.head().await.unwrap().block.number;
            JoinMode::Found { settings: Box::new(self.settings.clone()), start_block }
        } else {
            JoinMode::Join { urls, registry: self.registry }
        };
        let keys = self.operators[number].keys.clone();
        let mut logic = logic;
        if let Logic::Plugin(plugin) = &mut logic {
            plugin.approval = self.operators[number].approval;
        }
        let chain = self.operators[number].chain.as_ref().unwrap_or(&self.chain);
        let chain = Forgetful { chain: Arc::clone(chain), sight: self.operators[number].sight.clone() };
        self.operators[number].probe.sees(chain.clone());
        AvsOptions {
            publishers: if self.operators[number].trusting { self.settings.publishers.clone() } else { Vec::new() },
            transactions: self.operators[number].transactions.clone(),
            timers: self.timers.clone(),
            ..AvsOptions::new(self.service.clone(), join_mode, keys, Arc::new(chain), logic)
        }
    }

    pub fn native(&self, number: usize) -> Logic {
        let callbacks: Arc<dyn Callbacks> = self.operators[number].probe.callbacks();
        Logic::Native(callbacks)
    }

    /// Starts an operator's node in its data directory.
    pub async fn run(&mut self, number: usize, logic: Logic) {
        let running = self.try_run(number, logic).await.unwrap();
        self.operators[number].running = Some(running);
    }

    pub async fn try_run(&self, number: usize, logic: Logic) -> Result<(Node, AvsHandle), NodeError> {
        let directory = self.operators[number].directory.clone();
        let options = self.node_options(number, &directory);
        let start = async {
            if let Some(chain) = &self.embedded {
                chain.set_automine(false).await.unwrap();
            }
            let mut env = self.env.clone();
            env.clock = self.operators[number].clock.clone().unwrap_or(env.clock);
            let node = Node::start(env, options).await?;
            let mut setup: AvsSetup = self.avs_options(number, logic).await.into();
            // A test that wants retries restores the default expiry.
            if self.settings.expiry != Settings::new(self.settings.registry).expiry {
                setup.deadline = Deadline::Expiry;
            }
            (self.operators[number].setup)(&mut setup);
            let added = node.add(setup).await;
            match added {
                Ok(handle) => Ok((node, handle)),
                Err(error) => {
                    node.shutdown().await;
                    Err(error)
                }
            }
        };
        within_long("a node's start", start).await
    }

    /// Shuts down an operator's node. It can run again at the same addresses.
    pub async fn stop(&mut self, number: usize) {
        let node = self.take(number);
        within("a node's end", node.shutdown()).await;
    }

    /// Stops an operator's node as a crash would.
    pub fn kill(&mut self, number: usize) {
        self.take(number).kill();
    }

    fn take(&mut self, number: usize) -> Node {
        let (node, _) = self.operators[number].running.take().unwrap();
        let address = |url: &str| url.split_once("://").unwrap().1.parse().unwrap();
        self.operators[number].addresses = Some((address(node.raft_url()), address(node.http_url())));
        node
    }

    pub fn live(&self) -> impl Iterator<Item = usize> {
        self.operators.iter().enumerate().filter(|(_, operator)| operator.running.is_some()).map(|(number, _)| number)
    }

    pub fn node(&self, number: usize) -> &Node {
        &self.operators[number].running.as_ref().unwrap().0
    }

    pub fn handle(&self, number: usize) -> &AvsHandle {
        &self.operators[number].running.as_ref().unwrap().1
    }

    pub fn http_url(&self, number: usize) -> String {
        self.node(number).http_url().to_owned()
    }

    pub fn path(&self, rest: &str) -> String {
        format!("/v1/avs/{AVS}/{rest}")
    }

    /// Waits until the chain has mined `count` more blocks. Tests use this to give a node time to misbehave before they assert that it did
    /// not.
    pub async fn blocks(&self, count: u64) {
        let mut heads = self.chain.heads();
        let end = heads.borrow().block.number + count;
        within("blocks", heads.wait_for(|head| head.block.number >= end)).await.unwrap();
    }

    /// Holds back all operators' responses until [`Cluster::release_answers`].
    pub fn hold_answers(&self) {
        self.operators.iter().for_each(|operator| operator.probe.hold_answers());
    }

    pub fn release_answers(&self) {
        self.operators.iter().for_each(|operator| operator.probe.release_answers());
    }

    /// Waits until every running node sees at least `voters` voters. A learner is promoted only when it has replied to a heartbeat in
    /// time, which can take long on a loaded machine.
    pub async fn wait_voters(&self, voters: usize) {
        let deadline = tokio::time::Instant::now() + LONG_LIMIT;
        while self.live().any(|number| self.handle(number).read(|state| state.voters.len() < voters)) {
            let views = || self.live().map(|number| self.handle(number).group().health()).collect::<Vec<_>>();
            assert!(tokio::time::Instant::now() < deadline, "no {voters} voters within {LONG_LIMIT:?}: {:#?}", views());
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits for a leader that a Raft quorum has confirmed. Returns the number of its operator.
    pub async fn leader(&self) -> usize {
        let waiting = self.live().map(|number| {
            let mut leadership = self.handle(number).group().leadership();
            async move {
                leadership.wait_for(|leadership| leadership.ready).await.unwrap();
                number
            }
            .boxed()
        });
        within("a leader", select_all(waiting)).await.0
    }

    /// Returns the number of the operator that runs `node`.
    pub fn number_of(&self, node: NodeId) -> Option<usize> {
        self.live().find(|number| self.handle(*number).identity().node == node)
    }

    /// Requests a task, and waits until every running node knows it.
    pub async fn request(&self, key: &str, payload: impl Into<Bytes>) -> TaskIndex {
        let asked = self.live().next().unwrap();
        let payload = payload.into();
        let request = async {
            loop {
                match self.handle(asked).request_task(key.to_owned(), payload.clone()).await {
                    // A restarted operator counts as down until the leader has heard from it.
                    Err(error) if error.code() == "no-operators" => tokio::time::sleep(POLL_INTERVAL).await,
                    result => return result,
                }
            }
        };
        let triggered = within("a request", Box::pin(request)).await;
        let Ok(Triggered::Task { index }) = triggered else { panic!("no task was made: {triggered:?}") };
        for number in self.live() {
            let known = |state: &State| state.tasks.contains_key(&index).then_some(());
            wait(self.handle(number), "the task is known", known).await;
        }
        index
    }

    /// Waits until every running node sees the task's end. All must have the same task and outcome.
    pub async fn ended(&self, index: TaskIndex) -> (Task, Outcome) {
        let mut seen: Option<(Task, Outcome)> = None;
        for number in self.live() {
            let closed = |state: &State| {
                let task = state.tasks.get(&index)?;
                match &task.phase {
                    Phase::Closed(outcome) => Some((task.clone(), outcome.clone())),
                    Phase::Open | Phase::Submitting => None,
                }
            };
            let found = wait(self.handle(number), &format!("task {index} ends at operator {number}"), closed).await;
            if let Some(seen) = &seen {
                assert_eq!(*seen, found);
            }
            seen = Some(found);
        }
        seen.unwrap()
    }

    /// Makes the leader close an open task as expired, with the signatures of all members. Configuring a short expiry instead would race
    /// with the work that the test waits for.
    pub async fn expire(&self, index: TaskIndex) {
        let leader = self.handle(self.leader().await);
        let id = leader.read(|state| state.tasks[&index].id());
        let mut command = leader.read(|state| Command::ending(state, id, Outcome::Expired, None));
        if let Command::EndTask(end) = &mut command {
            let approve = |number: usize| {
                let identity = self.handle(number).identity();
                let key = eigenshift_node::identity::node_key(&self.env, &self.operators[number].directory).unwrap();
                (identity.node, key.sign(&Claim::Unanswered(id).approval(identity.cluster, identity.epoch)))
            };
            end.approvals = self.live().map(approve).collect();
        }
        leader.propose(&command).await.unwrap();
    }

    /// Asks all members what they did with a task, until `holds` accepts their replies. Returns the replies.
    pub async fn answers_when(
        &self,
        what: &str,
        index: TaskIndex,
        holds: impl Fn(&BTreeMap<NodeId, Answer>) -> bool,
    ) -> BTreeMap<NodeId, Answer> {
        let handle = self.handle(self.live().next().unwrap());
        let deadline = tokio::time::Instant::now() + STEP_TIMEOUT;
        loop {
            let answers = handle.answers(index).await;
            if holds(&answers) {
                return answers;
            }
            assert!(tokio::time::Instant::now() < deadline, "{what}: not within {STEP_TIMEOUT:?}: {answers:?}");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the numbers of the operators that signed the task's only certificate.
    pub fn signers(&self, task: &Task) -> Vec<usize> {
        let certificate = task.certificates.values().next().unwrap();
        let find = |state: &State| state.sets[&task.spec.set_digest].clone();
        let set = self.handle(self.live().next().unwrap()).read(find);
        let signed = |number: &usize| {
            let address = self.operators[*number].keys.wallet.address();
            let position = set.operators.iter().position(|record| record.address == address).unwrap();
            certificate.signers.contains(position)
        };
        (0..self.operators.len()).filter(signed).collect()
    }

    /// Lets all blocked callbacks finish, then stops all nodes.
    pub async fn end(mut self) {
        self.release_answers();
        self.operators.iter().for_each(|operator| operator.probe.release_checks());
        for number in 0..self.operators.len() {
            if self.operators[number].running.is_some() {
                self.stop(number).await;
            }
        }
    }
}

/// A chain reader for plugin calls that do not read the chain.
pub fn no_chain() -> Arc<dyn ChainReader> {
    struct NoChain;

    #[async_trait::async_trait]
    impl ChainReader for NoChain {
        async fn call(&self, _: Address, _: Bytes, _: BlockRef) -> Result<Bytes, ChainReadError> {
            Err(ChainReadError::UnknownBlock)
        }
        async fn logs(
            &self,
            _: Address,
            _: &[B256],
            _: u64,
            _: u64,
            _: BlockRef,
        ) -> Result<Vec<EventLog>, ChainReadError> {
            Err(ChainReadError::UnknownBlock)
        }
        async fn header(&self, _: Option<u64>, _: BlockRef) -> Result<BlockHeader, ChainReadError> {
            Err(ChainReadError::UnknownBlock)
        }
        async fn at_number(&self, _: u64, _: BlockRef) -> Result<BlockRef, ChainReadError> {
            Err(ChainReadError::UnknownBlock)
        }
    }

    Arc::new(NoChain)
}
