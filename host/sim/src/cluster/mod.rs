//! Starts one cluster: its chain, its contracts, its settings and its operators.

mod access;
mod attack;
mod chain_threads;
pub mod limits;
mod operating;
mod operator;
mod pace;

use std::collections::BTreeMap;
use std::future::Future;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use eigenshift_aggregation::{Operators, contract_parts};
use eigenshift_bls::{Scheme, Signature};
use eigenshift_chain::deploy::Setup;
use eigenshift_chain::registry::ProofForm;
use eigenshift_chain::{Chain, EmbeddedChain, EmbeddedOptions, Wallet};
use eigenshift_env::Env;
use eigenshift_env::sim::{Dice, Machine, World};
use eigenshift_ledger::settings::{Expiry, Mode, Policy, RotationSettings};
use eigenshift_ledger::{Member, Settings, State};
use eigenshift_node::OperatorKeys;
use eigenshift_node::local::setup;
use eigenshift_types::logic::BatchSettings;
use eigenshift_types::{
    Address, B256, Bitmap, BlockRef, Bytes, Certificate, NodeId, OperatorSet, Quorums, Registry, Service, SigningDomain,
};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::sleep;
use tracing::Instrument;

use self::limits::{FeeSettings, Limits};
use crate::contract::{self, THRESHOLD};
use crate::cosigners::Cosigners;
use crate::endpoint::Endpoint;
use crate::notes::{self, Notebook};
use crate::questions::{self, Digests};
use crate::reads::{self, Reader};
use crate::registry;
use crate::releases::Catalogue;
use crate::report::{fail, untested};
use crate::slow_service::SlowService;
use crate::source_chain::{self, Source};
use crate::truth::Truth;
pub use attack::{Attack, CustomAvs, Forgery};
pub use operating::observe;
pub use operator::{ALL_BUT_KEY, EVERYTHING, LOG, Operator, Order, Ports};
pub use pace::Pace;

/// The block time, unless the run has a [`Pace`] of its own. In all runs, also the interval at which the judges read the chain.
pub const BLOCK_INTERVAL: Duration = Duration::from_secs(1);
/// The length of an attempt in a run with changes. With shared state, also the response window of a step.
pub const SHORT_EXPIRY: Duration = Duration::from_secs(30);
pub const FINALITY_DEPTH: u64 = 4;
/// Ethereum's finality depth, in blocks.
pub const LATE_FINALITY_DEPTH: u64 = 64;
/// The number of operators with open ports in a cluster with outbound-only members, counted from the first.
const REACHABLE: u64 = 3;
/// The limit of open tasks in a run with batches: enough for two of the largest.
const MAX_OPEN_TASKS_WITH_BATCHES: u32 = 16;
/// Only the runs with hundreds of questions allow this many open tasks.
const LARGE_CAPACITY: u32 = 256;

/// The operators of [`Kind::Large`] join in groups of this size. A member looks up as many accounts at once.
const CONCURRENT_JOINS: usize = 4;

/// The data directory of every node.
const DATA: &str = "/data";

/// What kind of cluster to start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The seed determines the settings.
    Drawn,
    /// All operators vote, and the bootstrap node leads. It aggregates all tasks, or they are assigned round-robin. Requests create tasks
    /// directly, and the answers go to an account that accepts every transaction.
    Steady(Mode),
    /// Like [`Kind::Steady`], but leadership also moves after each task.
    Rotating(Mode),
    /// Any number of operators with the default settings, and the AVS of [`Kind::Steady`].
    Large,
    /// Like [`Kind::Drawn`], on a chain with slow finality. Each node runs a second AVS, with the same account.
    Shared,
    /// The contract of [`Kind::Drawn`] with the settings of [`Kind::Steady`]. All but the first three operators are outbound-only.
    OutboundOnly(Mode),
    /// Some operators are malicious, or there are outages. The AVS is that of `questions`.
    Attacked(Attack),
}

/// The optional features of the AVS's logic and of the chain.
#[derive(Clone, Copy)]
pub struct Features {
    pub observes: bool,
    /// If set, the cluster also gets the settings that batches need, whatever its [`Kind`].
    pub batch: Option<BatchSettings>,
    /// Whether questions also come from a second chain. Only for [`Kind::Attacked`].
    pub has_source_chain: bool,
    pub fees: FeeSettings,
    /// If set, it replaces the block interval of `fees`, and the settings and the judges' deadlines follow it.
    pub pace: Option<Pace>,
}

impl Features {
    pub const NONE: Self =
        Self { observes: false, batch: None, has_source_chain: false, fees: FeeSettings::DEFAULT, pace: None };
}

impl Kind {
    const fn is_drawn(self) -> bool {
        matches!(self, Self::Drawn | Self::Shared | Self::OutboundOnly(_))
    }
}

/// The second AVS. Requests create its tasks, and its answers go to an account that accepts every transaction.
pub struct Neighbour {
    pub settings: Settings,
    /// One for each operator.
    pub endpoints: Vec<Endpoint>,
}

pub struct Cluster {
    pub world: World,
    pub truth: Truth,
    pub chain: EmbeddedChain,
    /// Owns the contracts.
    pub owner: Wallet,
    pub publisher: Wallet,
    /// If set, a version needs the signatures of two publishers.
    pub cosigners: Option<Cosigners>,
    pub env: Env,
    pub service: Service,
    /// Whether answers go to the contract.
    pub submits: bool,
    kind: Kind,
    pub attack: Option<Attack>,
    pub digests: Digests,
    pub catalogue: Arc<Mutex<Catalogue>>,
    pub notebook: Arc<Mutex<Notebook>>,
    pub certificate_checker: Address,
    pub web_service: Arc<Mutex<questions::Service>>,
    pub slow_service: Arc<Mutex<SlowService>>,
    observes: bool,
    pub batch: Option<BatchSettings>,
    pub settings: Settings,
    pub operators: Vec<Operator>,
    pub neighbour: Option<Neighbour>,
    pub source: Option<Arc<Source>>,
    /// One for each operator, if the logic reads from the endpoints of `providers`.
    pub readers: Vec<Reader>,
    /// While set, no faults are injected into the AVS's logic, and timers create no tasks.
    pub calm: Arc<AtomicBool>,
    /// Whether the AVS's logic returns a different result on each call.
    pub nondeterministic: Arc<AtomicBool>,
    /// Whether one result in 40 differs at random.
    pub noisy: Arc<AtomicBool>,
    /// Whether a node has lost durable files. That happens at most once in a run.
    has_lost: AtomicBool,
    /// Restored files that a node refused to start with.
    pub refused_files: Mutex<Vec<PathBuf>>,
    pub dice: Dice,
    pub fees: FeeSettings,
    /// Draws the limits and the faults of `--fees`, so that they change no other choice of the seed.
    pub fee_dice: Dice,
    pub pace: Mutex<Pace>,
}

/// Polls until `holds` returns `None`. If it still reports a problem after `limit`, the run fails with a violation of the invariant `rule`.
pub async fn until(rule: &str, limit: Duration, holds: impl Fn() -> Option<String>) {
    let deadline = tokio::time::Instant::now() + limit;
    while let Some(problem) = holds() {
        if tokio::time::Instant::now() >= deadline {
            fail(rule, format_args!("still after {limit:?}: {problem}"));
        }
        sleep(Duration::from_millis(100)).await;
    }
}

/// Fails the run if a setup step fails. No fault has been injected at that point.
async fn set_up<T, E: std::fmt::Display>(what: &str, work: impl Future<Output = Result<T, E>>) -> T {
    match work.await {
        Ok(done) => done,
        Err(error) => fail("a cluster starts", format_args!("{what}: {error}")),
    }
}

/// Deploys the contract that this kind of cluster answers, and returns its address.
async fn deploy_avs(kind: Kind, has_source_chain: bool, by_owner: &Setup<'_>, checker: Address) -> Address {
    let attack = if let Kind::Attacked(attack) = kind { Some(attack) } else { None };
    let step_window = attack.and_then(|attack| attack.state).map(|_| SHORT_EXPIRY);
    if has_source_chain {
        set_up("the contract", source_chain::deploy(by_owner, checker)).await
    } else if let Some(window) = attack.and_then(|attack| attack.custom?.response_window()).or(step_window) {
        set_up("the contract", notes::deploy(by_owner, checker, window)).await
    } else if attack.is_some() {
        set_up("the contract", questions::deploy(by_owner, checker)).await
    } else if kind.is_drawn() {
        set_up("the contract", contract::deploy(by_owner, checker)).await
    } else {
        Address::repeat_byte(5)
    }
}

/// Draws the settings of a cluster.
fn settings(registry: Registry, publisher: Address, dice: &Dice) -> Settings {
    let mode = if dice.once_in(2) { Mode::Assignment } else { Mode::Leadership };
    let policy = match dice.below(3) {
        0 => Policy::AfterTask,
        1 => Policy::Every(3),
        _ => Policy::Sticky,
    };
    let defaults = Settings::new(registry);
    Settings {
        quorums: Quorums { numbers: vec![0], thresholds: vec![THRESHOLD] },
        expiry: if dice.once_in(2) { Expiry::Ms(30_000) } else { Expiry::Blocks(30) },
        confirmations: [Some(0), Some(1), Some(2), None].get(dice.below(4) as usize).copied().flatten(),
        rotation: RotationSettings { policy, mode, ..defaults.rotation },
        max_open_tasks: if mode == Mode::Assignment { 8 } else { 1 },
        max_voters: if dice.once_in(2) { 3 } else { 7 },
        publishers: vec![publisher],
        ..defaults
    }
}

/// The settings of [`Kind::Steady`].
fn steady(mode: Mode, registry: Registry, publisher: Address, nodes: u64) -> Settings {
    let defaults = Settings::new(registry);
    let policy = if mode == Mode::Leadership { Policy::Sticky } else { Policy::AfterTask };
    Settings {
        quorums: Quorums { numbers: vec![0], thresholds: vec![THRESHOLD] },
        rotation: RotationSettings { policy, mode, ..defaults.rotation },
        confirmations: Some(0),
        max_voters: u32::try_from(nodes).unwrap_or(u32::MAX),
        window_ms: 0,
        max_open_tasks: if mode == Mode::Assignment { 8 } else { 1 },
        publishers: vec![publisher],
        ..defaults
    }
}

fn settings_of(kind: Kind, registry: Registry, publisher: Address, nodes: u64, dice: &Dice) -> Settings {
    match kind {
        Kind::Drawn => settings(registry, publisher, dice),
        Kind::Attacked(attack) => attack.settings(registry, publisher, dice),
        Kind::Shared => Settings { confirmations: Some(1), ..settings(registry, publisher, dice) },
        Kind::Steady(mode) | Kind::OutboundOnly(mode) => steady(mode, registry, publisher, nodes),
        Kind::Large => Settings { publishers: vec![publisher], ..Settings::recommended(registry) },
        Kind::Rotating(mode) => {
            let steady = steady(mode, registry, publisher, nodes);
            Settings { rotation: RotationSettings { policy: Policy::AfterTask, ..steady.rotation }, ..steady }
        }
    }
}

/// Returns a description of the membership, unless all operators are healthy members.
pub fn missing_members(state: &State, everybody: usize) -> Option<String> {
    let is_healthy = |node: NodeId, member: &Member| {
        state.is_healthy(node)
            || (state.is_outbound_only(node) && !member.down && !member.obstacles.contains_key(&node))
    };
    let unhealthy = state.members.iter().filter(|(node, member)| !is_healthy(**node, member));
    let unhealthy: Vec<_> = unhealthy.map(|(node, member)| (node, member.down, &member.obstacles)).collect();
    let members = state.members.len();
    let voters = &state.voters;
    let leader = state.leader;
    (members != everybody || !unhealthy.is_empty()).then(|| {
        format!(
            "{members} of {everybody} members; unhealthy: {unhealthy:?}, voters: {voters:?}, leader: {leader}, {:?}",
            state.rotation
        )
    })
}

impl Cluster {
    /// Deploys the contracts, registers the operators and starts their nodes.
    pub async fn start(
        kind: Kind,
        scheme: Scheme,
        Features { observes, batch, has_source_chain, fees, pace }: Features,
        seed: u64,
        nodes: u64,
        world: World,
        truth: Truth,
    ) -> Arc<Self> {
        let dice = Dice::new(seed.wrapping_add(1));
        let fee_dice = Dice::new(seed ^ 0xfee5);
        let fees = FeeSettings { block_interval: pace.map_or(fees.block_interval, Pace::block_time), ..fees };
        let pace = pace.unwrap_or(Pace::USUAL);
        // The chain and its owner are on a machine that never fails.
        let env = Machine::new(&world, nodes.saturating_add(1).max(200)).env();
        let wallet = || async { Wallet::random(&env) };
        let owner = set_up("the owner", wallet()).await;
        let publisher = set_up("the publisher", wallet()).await;
        let front_runner = set_up("the front-runner", wallet()).await;
        let mut keys = Vec::new();
        for _ in 0..nodes {
            keys.push(set_up("keys", async { OperatorKeys::generate(&env, scheme) }).await);
        }
        let accounts = keys.iter().map(|keys| keys.wallet.address()).chain([owner.address(), front_runner.address()]);
        let attack = if let Kind::Attacked(attack) = kind { Some(attack) } else { None };
        let attack = attack.map(|attack| Attack { deadline: attack.deadline.map(|time| pace.stretch(time)), ..attack });
        let custom = attack.and_then(|attack| attack.custom);
        let usual_depth = if kind == Kind::Shared { LATE_FINALITY_DEPTH } else { FINALITY_DEPTH };
        let options = EmbeddedOptions {
            block_interval: fees.block_interval,
            finality_depth: custom.and_then(|avs| avs.finality_depth()).unwrap_or(usual_depth),
            funded: accounts.collect(),
            // The judges read the logs of all blocks.
            history: pace.blocks(EmbeddedOptions::default().history),
            ..EmbeddedOptions::default()
        };
        let is_large = matches!(kind, Kind::Attacked(attack) if attack.is_large());
        let chain_env = if is_large { chain_threads::concurrent(&env) } else { env.clone() };
        let chain = set_up("the chain", async { EmbeddedChain::start(options, &chain_env) }).await;
        let is_attacked = matches!(kind, Kind::Attacked(Attack { is_honest: false, .. }));
        let source = match has_source_chain {
            true => {
                Some(Arc::new(set_up("the source chain", Source::start(seed, nodes, is_attacked, &env, &owner)).await))
            }
            false => None,
        };
        let by_owner = setup(&chain, &env, &owner);
        let has_tables = matches!(kind, Kind::Attacked(Attack { has_tables: true, .. }));
        let (registry, certificate_checker) =
            set_up("the registry", registry::deploy(&by_owner, scheme, has_tables)).await;
        let submits = kind != Kind::Drawn || batch.is_some() || !dice.once_in(3);
        if has_source_chain || attack.is_some() {
            truth.expect_attacks();
        }
        let service_manager = deploy_avs(kind, has_source_chain, &by_owner, certificate_checker).await;
        let readers = match attack.and_then(|attack| attack.state).is_some_and(|shape| shape.has_providers) {
            true => set_up("the providers", Box::pin(reads::connect(seed, &world, &chain, &by_owner))).await,
            false => Vec::new(),
        };
        set_up("the operators", registry::register(&by_owner, registry, &keys)).await;
        // A task's reference block is older than the head, and the operators must be registered at that block.
        sleep(fees.block_interval * 3).await;
        let service = Service {
            avs: set_up("a name", async { "oracle".parse() }).await,
            chain_id: chain.chain_id(),
            service_manager,
        };
        let has_outbound_only = matches!(kind, Kind::OutboundOnly(_));
        let endpoint = |limits| Endpoint::new(Arc::new(chain.clone()), front_runner.clone()).with_limits(limits);
        let mut orders = Vec::new();
        let operator = |(number, keys): (u64, OperatorKeys)| {
            let (sender, receiver) = mpsc::unbounded_channel();
            orders.push(receiver);
            Operator {
                number,
                keys,
                new_key: Mutex::default(),
                endpoint: endpoint(if fees.has_faults { Limits::draw(&fee_dice) } else { fees.limits }),
                machine: Mutex::new(Machine::new(&world, number)),
                clock_error: Mutex::default(),
                running: Mutex::new(None),
                node: Mutex::default(),
                problem: Mutex::default(),
                cluster_id: Mutex::default(),
                raft_port: Mutex::new(9000),
                ports: Mutex::new(if has_outbound_only && number > REACHABLE {
                    Ports::OutboundOnly
                } else {
                    Ports::Open
                }),
                observer_mode: Arc::default(),
                is_keyless: AtomicBool::new(seed % 3 == 2 && number > 1 && attack.is_none() && !has_outbound_only),
                join_authorization: Mutex::default(),
                join_signer: Mutex::default(),
                backup: Mutex::default(),
                replaced: Mutex::default(),
                orders: sender,
            }
        };
        let operators = (1..).zip(keys).map(operator).collect();
        let mut settings = settings_of(kind, registry, publisher.address(), nodes, &dice);
        // The upgrade scenarios run seed 0.
        if matches!(kind, Kind::Drawn) && seed.is_multiple_of(7) {
            settings.ledger_version = eigenshift_ledger::rules::FIRST_RUNNABLE_VERSION;
        }
        pace.adjust(&mut settings);
        if batch.is_some() {
            tracing::info!("{batch:?}");
            settings.rotation.mode = Mode::Assignment;
            settings.max_open_tasks = settings.max_open_tasks.max(MAX_OPEN_TASKS_WITH_BATCHES);
        }
        let has_cosigners = seed % 2 == 1;
        let cosigners = has_cosigners.then(Cosigners::fixed).flatten();
        if let Some(Cosigners { honest, stolen }) = &cosigners {
            settings.publishers.extend([honest.address(), stolen.address()]);
            truth.expect_several_publishers();
        }
        let neighbour = (kind == Kind::Shared || fees.neighbour.is_some()).then(|| {
            let endpoints = (0..nodes).map(|_| endpoint(fees.neighbour.unwrap_or_default())).collect();
            Neighbour { settings: steady(Mode::Assignment, registry, publisher.address(), nodes), endpoints }
        });
        let cluster = Arc::new(Self {
            world,
            truth,
            chain: chain.clone(),
            owner: owner.clone(),
            publisher,
            cosigners,
            env: env.clone(),
            service,
            submits,
            kind,
            attack,
            digests: Digests::default(),
            catalogue: Arc::default(),
            notebook: Arc::default(),
            certificate_checker,
            web_service: Arc::default(),
            slow_service: Arc::default(),
            observes,
            batch,
            settings,
            operators,
            neighbour,
            source,
            readers,
            calm: Arc::new(AtomicBool::new(true)),
            nondeterministic: Arc::default(),
            noisy: Arc::default(),
            has_lost: AtomicBool::new(false),
            refused_files: Mutex::default(),
            dice,
            fees,
            fee_dice,
            pace: Mutex::new(pace),
        });
        cluster.start_operators(orders).await;
        if kind == Kind::Shared {
            // Wait, so that a reorg cannot move events into blocks before the cluster's start block.
            sleep(fees.block_interval * 64).await;
        }
        cluster.calm.store(!kind.is_drawn(), Ordering::Relaxed);
        cluster
    }

    async fn start_operators(self: &Arc<Self>, orders: Vec<mpsc::UnboundedReceiver<Order>>) {
        let group_size = if self.kind == Kind::Large { CONCURRENT_JOINS } else { 1 };
        let mut running = 0;
        for (at, orders) in orders.into_iter().enumerate() {
            let operating = Arc::clone(self);
            let span = tracing::error_span!("operator", operator = at + 1);
            tokio::spawn(async move { operating.operate(at, orders).await }.instrument(span));
            if at.is_multiple_of(group_size) || at + 1 == self.operators.len() {
                for starting in running..=at {
                    self.until_running(starting).await;
                }
                running = at + 1;
            }
        }
    }

    /// Whether the kind is [`Kind::Steady`].
    pub const fn is_steady(&self) -> bool {
        matches!(self.kind, Kind::Steady(_))
    }

    /// All endpoints of the AVS's chain, including those of the second AVS.
    pub fn endpoints(&self) -> impl Iterator<Item = &Endpoint> {
        let of_neighbour = self.neighbour.iter().flat_map(|neighbour| &neighbour.endpoints);
        self.operators.iter().map(|operator| &operator.endpoint).chain(of_neighbour)
    }

    /// Returns what operators sign for a digest of the AVS's logic.
    pub fn signed_digest(&self, digest: B256) -> B256 {
        SigningDomain::of(&self.settings.registry, None).signed_digest(digest)
    }

    /// Returns the signers and the signature of a certificate. `signatures` is keyed by position in `set`.
    pub fn combine(&self, set: &OperatorSet, signatures: BTreeMap<usize, Signature>) -> (Bitmap, Bytes) {
        let signers = Bitmap::from_fn(set.operators.len(), |position| signatures.contains_key(&position));
        (signers, self.settings.scheme().combine(signatures.into_values().map(|signature| (signature, 1))))
    }

    /// Encodes a certificate for the contract. Returns `None` if the certificate is invalid.
    pub async fn proof(&self, set: &OperatorSet, certificate: &Certificate, reference: BlockRef) -> Option<Bytes> {
        let settings = &self.settings;
        let parts = contract_parts(&Operators::from_set(set).ok()?, &settings.quorums, certificate).ok()?;
        let form = ProofForm::read(&self.chain, settings.registry, settings.curve, &parts, reference).await.ok()?;
        form.encode(&parts).ok()
    }

    async fn until_running(&self, at: usize) {
        // The operator's registration may not be confirmed yet.
        until("a cluster starts", self.stretch(Duration::from_secs(60)), || self.operators.get(at)?.missing()).await;
    }

    /// Describes why some operator's node is not running, or does not see everybody as a healthy member.
    pub fn problem(&self) -> Option<String> {
        let alone = |operator: &Operator| operator.handle()?.read(|state| missing_members(state, self.operators.len()));
        let not_joined = || {
            self.operators
                .iter()
                .find_map(|operator| Some(format!("operator {} sees {}", operator.number, alone(operator)?)))
        };
        self.operators.iter().find_map(Operator::missing).or_else(not_joined)
    }

    /// Waits until all operators are healthy, and all eligible ones vote. Returns the first three.
    pub async fn settled(&self) -> [&Operator; 3] {
        self.calm.store(true, Ordering::Relaxed);
        self.until_healthy(Duration::from_secs(150)).await;
        let Some(first) = self.operators.first_chunk::<3>() else { untested("three operators run") };
        first.each_ref()
    }

    /// Waits until all operators run, and as many vote as the settings allow. Time bounds under attack hold only while fewer than a third
    /// of the voters are malicious.
    pub async fn until_seats_are_taken(&self) {
        let seats = self.operators.len().min(self.settings.max_voters as usize);
        let count = |state: &State| state.voters.iter().filter(|voter| state.members.contains_key(voter)).count();
        until("everybody recovers", Duration::from_secs(300), || {
            let seen = self.operators.iter().map(|operator| operator.handle().map_or(0, |avs| avs.read(count)));
            seen.min().filter(|voters| *voters < seats).map(|voters| format!("{voters} vote; {:?}", self.problem()))
        })
        .await;
    }

    /// Whether the cluster can afford to lose one disk: all operators are healthy, and at least three vote. No cluster survives the loss of
    /// half of its voters' disks.
    pub fn can_lose_one(&self) -> bool {
        let votes = |operator: &Operator| operator.handle().map_or(0, |handle| handle.read(|state| state.voters.len()));
        self.problem().is_none() && self.operators.iter().all(|operator| votes(operator) > 2)
    }
}
