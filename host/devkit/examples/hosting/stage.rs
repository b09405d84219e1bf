//! The chain, the contracts, the nodes and the AVSs on them.

use std::sync::Arc;
use std::time::Duration;

use eigenshift_chain::{Chain, EmbeddedChain, EmbeddedOptions, Wallet};
use eigenshift_consensus::Timing;
use eigenshift_engine::{AvsHandle, Timeouts};
use eigenshift_env::Env;
use eigenshift_ledger::Settings;
use eigenshift_ledger::settings::{Expiry, Mode};
use eigenshift_node::local::{deploy_registry, loopback, register_operators, setup};
use eigenshift_node::{AvsOptions, Curve, JoinMode, Logic, Node, NodeOptions, OperatorKeys, PluginHost};
use eigenshift_plugin::{Compiler, Grants};
use eigenshift_testing::sandbox::guest::{ANSWER, Guest, SCRATCH, result};
use eigenshift_testing::sandbox::shipped;
use eigenshift_types::{Address, Bundle, Service};
use futures::future::{join_all, try_join_all};
use tokio::sync::watch;

use eigenshift_devkit::demo::contracts;
use eigenshift_devkit::demo::prices::Prices;

const NODES: usize = 3;

/// The argument with which this program is started to compile a plugin.
pub const COMPILE: &str = "compile-plugin";

/// The limit on open tasks for each AVS.
const MAX_OPEN_TASKS: u32 = 64;

const BLOCK_INTERVAL: Duration = Duration::from_millis(200);

/// The feed that the price oracles are asked for, and its sources.
pub const FEED: &str = "EUR/USD";
const PRICES: &str = "unix_seconds,EUR/USD@ecb,EUR/USD@fed\n1767225600,1.17,1.18\n";

/// The plugin that an AVS runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Squaring,
    Oracle,
    Hand,
}

impl Kind {
    pub const ALL: [Self; 3] = [Self::Squaring, Self::Oracle, Self::Hand];

    pub const fn name(self) -> &'static str {
        match self {
            Self::Squaring => "squaring",
            Self::Oracle => "oracle",
            Self::Hand => "hand_written",
        }
    }

    fn bundle(self) -> Bundle {
        match self {
            Self::Squaring => shipped("incredible-squaring"),
            Self::Oracle => shipped("price-oracle"),
            Self::Hand => hand_written(),
        }
    }
}

/// Commands to the hand-written plugin. They are the first byte of a request.
pub mod order {
    pub const ANSWER: u8 = 0;
    pub const LOOP: u8 = 1;
    pub const BOMB: u8 = 2;
}

/// Builds a plugin that always returns the same response, unless the request tells it to attack.
fn hand_written() -> Bundle {
    let fill = "(drop (memory.grow (i32.const 900)))
        (memory.fill (i32.const 131072) (i32.const 7) (i32.const 58000000))";
    let body = format!(
        "(if (i32.eq (i32.load8_u (local.get 1)) (i32.const {})) (then (loop $l (br $l))))
        (if (i32.eq (i32.load8_u (local.get 1)) (i32.const {})) (then {fill} unreachable))
        {}",
        order::LOOP,
        order::BOMB,
        result(&[0, SCRATCH + 12, 1, ANSWER, 4])
    );
    Guest::with("on-task-request", &body).limits("fuel = 100_000_000_000\nmemory-bytes = 67_108_864").bundle()
}

/// An AVS, with the keys of its operators and the addresses of its contracts.
struct Tenant {
    name: String,
    kind: Kind,
    owner: Wallet,
    operators: Vec<OperatorKeys>,
    registry: Address,
    service_manager: Address,
    start_block: u64,
}

impl Tenant {
    fn new(env: &Env, number: usize, kind: Kind) -> Self {
        Self {
            name: format!("avs-{number}"),
            kind,
            owner: Wallet::random(env).unwrap(),
            operators: (0..NODES).map(|_| OperatorKeys::random(env, Curve::Bn254).unwrap()).collect(),
            registry: Address::ZERO,
            service_manager: Address::ZERO,
            start_block: 0,
        }
    }

    async fn deploy(&mut self, env: &Env, chain: &dyn Chain, prices: &Prices) {
        (self.registry, self.service_manager) = if self.kind == Kind::Oracle {
            let deployed = contracts::deploy(chain, env, &self.owner, &self.operators, prices).await.unwrap();
            contracts::write_row(chain, env, &self.owner, &deployed, &prices.rows[0]).await.unwrap();
            (deployed.registry.address(), deployed.oracle)
        } else {
            let by_owner = setup(chain, env, &self.owner);
            let registry = deploy_registry(&by_owner, Curve::Bn254).await.unwrap();
            register_operators(&by_owner, registry, &self.operators).await.unwrap();
            (registry, registry)
        };
        self.start_block = chain.head().await.unwrap().block.number;
    }

    fn settings(&self) -> Settings {
        let mut settings = Settings::new(self.registry);
        settings.rotation.mode = Mode::Assignment;
        settings.max_open_tasks = MAX_OPEN_TASKS;
        settings.retention = MAX_OPEN_TASKS;
        settings.confirmations = Some(0);
        settings.expiry = Expiry::Ms(30_000);
        settings
    }
}

/// The handles of one AVS, one for each node.
pub struct Hosted {
    pub kind: Kind,
    pub handles: Vec<AvsHandle>,
}

impl Hosted {
    /// Returns the handle on the node that leads AVS `number`. Leaders are assigned round-robin, so each node leads a third of the AVSs.
    pub fn leader(&self, number: usize) -> &AvsHandle {
        &self.handles[number % NODES]
    }
}

pub struct Stage {
    chain: Arc<dyn Chain>,
    tenants: Vec<Tenant>,
    nodes: Vec<Node>,
    pub hosted: Vec<Hosted>,
    _folder: tempfile::TempDir,
}

impl Stage {
    /// Starts the chain with the AVSs' contracts, and the nodes. Adds no AVS yet.
    pub async fn set(env: &Env, count: usize) -> Self {
        let folder = tempfile::tempdir().unwrap();
        // The last AVS attacks, so it must have the hand-written plugin.
        let kind = |number: usize| Kind::ALL[(number + Kind::ALL.len() - count % Kind::ALL.len()) % Kind::ALL.len()];
        let mut tenants: Vec<_> = (0..count).map(|number| Tenant::new(env, number, kind(number))).collect();
        let accounts = |tenant: &Tenant| {
            let operators: Vec<Address> = tenant.operators.iter().map(|keys| keys.wallet.address()).collect();
            operators.into_iter().chain([tenant.owner.address()])
        };
        let funded = tenants.iter().flat_map(accounts).collect();
        let options = EmbeddedOptions { funded, block_interval: BLOCK_INTERVAL, ..EmbeddedOptions::default() };
        let chain: Arc<dyn Chain> = Arc::new(EmbeddedChain::start(options, env).unwrap());
        let prices = Prices::parse(PRICES).unwrap();
        join_all(tenants.iter_mut().map(|tenant| tenant.deploy(env, chain.as_ref(), &prices))).await;
        let mut nodes = Vec::new();
        for number in 0..NODES {
            let options = NodeOptions {
                timing: Timing::default(),
                timeouts: Timeouts::default(),
                plugins: PluginHost::Own(Compiler::this_executable([COMPILE.into()]).unwrap()),
                ..loopback(&folder.path().join(number.to_string()))
            };
            nodes.push(Node::start(env.clone(), options).await.unwrap());
        }
        Self { chain, tenants, nodes, hosted: Vec::new(), _folder: folder }
    }

    /// Adds all AVSs to all nodes. Node 0 bootstraps each cluster, then the other nodes join it.
    pub async fn start(&mut self) {
        let bundles: Vec<Bundle> = Kind::ALL.into_iter().map(Kind::bundle).collect();
        let bootstrapped = watch::Sender::new(0);
        let url = self.nodes[0].http_url().to_owned();
        let chain = &self.chain;
        let tenants = &self.tenants;
        let adding = self.nodes.iter().enumerate().map(|(number, node)| {
            let bundles = &bundles;
            let bootstrapped = &bootstrapped;
            let url = &url;
            async move {
                let mut handles = Vec::new();
                for (at, tenant) in tenants.iter().enumerate() {
                    let join_mode = if number == 0 {
                        let settings = Box::new(tenant.settings());
                        JoinMode::Found { settings, start_block: tenant.start_block }
                    } else {
                        bootstrapped.subscribe().wait_for(|bootstrapped| *bootstrapped > at).await.unwrap();
                        JoinMode::Join { urls: vec![url.clone()], registry: tenant.registry.into() }
                    };
                    let keys = &tenant.operators[number];
                    let service = Service {
                        avs: tenant.name.parse().unwrap(),
                        chain_id: chain.chain_id(),
                        service_manager: tenant.service_manager,
                    };
                    let logic = Logic::plugin(bundles[tenant.kind as usize].clone(), Grants::all());
                    let options = AvsOptions::new(service, join_mode, keys.clone(), Arc::clone(chain), logic);
                    handles.push(node.add(options).await?);
                    if number == 0 {
                        bootstrapped.send_replace(at + 1);
                    }
                }
                Ok::<_, eigenshift_node::NodeError>(handles)
            }
        });
        let by_node = try_join_all(adding).await.unwrap();
        for (at, tenant) in self.tenants.iter().enumerate() {
            let handles = by_node.iter().map(|handles| handles[at].clone()).collect();
            self.hosted.push(Hosted { kind: tenant.kind, handles });
        }
        join_all(self.hosted.iter().enumerate().map(|(number, hosted)| lead(number, hosted))).await;
    }

    pub async fn stop(self) {
        drop(self.hosted);
        join_all(self.nodes.into_iter().map(Node::shutdown)).await;
    }
}

/// Waits until all nodes vote, then transfers leadership to the node that [`Hosted::leader`] returns.
async fn lead(number: usize, hosted: &Hosted) {
    let wanted = hosted.leader(number);
    let mut changes = wanted.changes();
    while wanted.read(|state| state.voters.len() < NODES) {
        changes.changed().await.unwrap();
    }
    let mut leadership = wanted.group().leadership();
    while !leadership.borrow_and_update().ready {
        if let Some(leader) = hosted.handles.iter().find(|handle| handle.leads()) {
            // This fails while another leadership change is in progress. The loop retries.
            let _ = leader.group().transfer_leadership(wanted.identity().node).await;
        }
        let _ = tokio::time::timeout(Duration::from_millis(200), leadership.changed()).await;
    }
}
