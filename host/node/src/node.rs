//! The node: options, startup and shutdown.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use eigenshift_api::admin::{self, Token};
use eigenshift_api::{Avss, Logs, public};
use eigenshift_bls::SecretKey;
use eigenshift_chain::{Chain, Signer};
use eigenshift_consensus::{Security, Store, Timing, Transport, TransportOptions};
use eigenshift_engine::logic::versions::BundleStore;
use eigenshift_engine::spending::default_limit;
use eigenshift_engine::{AvsHandle, Callbacks, HostServices, Timeouts, Timer, Urls};
use eigenshift_env::disk::{Lock, remove_temporary};
use eigenshift_env::http::serve;
use eigenshift_env::{Disk, Env, Pool};
use eigenshift_ledger::Settings;
#[cfg(feature = "wasm")]
use eigenshift_plugin::{Grants, TenantOptions};
#[cfg(feature = "wasm")]
use eigenshift_types::Bundle;
use eigenshift_types::{Address, Amount, AvsId, NodeKey, Registry, Service};
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::control::{Control, Source};
use crate::error::{NodeError, corrupt_file_error, directory_error};
use crate::hosting::{DRAIN_TIMEOUT, Slot};
use crate::identity;
use crate::launch::BUNDLES;
use crate::local::OperatorKeys;
#[cfg(feature = "wasm")]
use crate::plugins::{Approval, PluginHost, PluginOptions, Plugins};
use crate::totals::Totals;

/// When a node stores a snapshot of an AVS's ledger and deletes older log entries.
#[derive(Clone, Copy, Debug)]
pub struct Snapshots {
    /// Log entries between two snapshots.
    pub every: u64,
    /// Log entries retained before the latest snapshot, for members that lag slightly.
    pub keep_logs: u64,
}

impl Default for Snapshots {
    fn default() -> Self {
        Self { every: 4096, keep_logs: 1024 }
    }
}

/// The configuration of a node, shared by all its AVSs.
#[derive(Clone, Debug)]
pub struct NodeOptions {
    /// The directory for everything that the node stores.
    pub data_dir: PathBuf,
    /// Listener for other nodes. Port 0 picks a free port.
    pub raft: SocketAddr,
    /// Public HTTP listener. Port 0 picks a free port.
    pub http: SocketAddr,
    /// Admin listener; must be on loopback. `None` disables the admin API.
    pub admin: Option<SocketAddr>,
    /// Advertised URL of the Raft listener. Defaults to its address.
    pub raft_url: Option<String>,
    /// Advertised URL of the public listener. Defaults to its address.
    pub http_url: Option<String>,
    /// Uses plaintext instead of TLS between nodes. Allowed on loopback only.
    pub insecure_dev: bool,
    /// Compiles and runs the plugins.
    #[cfg(feature = "wasm")]
    pub plugins: PluginHost,
    /// How often the node takes a snapshot of the ledger.
    pub snapshots: Snapshots,
    /// Raft's timeouts. They must be the same on all nodes of a cluster.
    pub timing: Timing,
    /// Local timeouts, which may differ between nodes.
    pub timeouts: Timeouts,
    /// Buffers the latest log lines of each AVS. The program that installs the log subscriber writes to it.
    pub logs: Logs,
}

/// How a node becomes a member of its cluster. Ignored if its data directory already belongs to a cluster.
#[derive(Clone, Debug)]
pub enum Entrance {
    /// The node bootstraps the cluster. Exactly one node may do that. See also [`Entrance::bootstrap`].
    Found {
        /// The cluster's initial settings.
        settings: Box<Settings>,
        /// The first block whose events create tasks.
        start_block: u64,
    },
    /// The node asks these members to admit it.
    Join {
        /// Public URLs of members, as `http://host:port`. One reachable member is enough.
        urls: Vec<String>,
        /// The operator registry contract. The node checks that the members' operators are registered in it.
        registry: Registry,
    },
}

/// How a node becomes a member of its cluster: it bootstraps the cluster or joins it. The same type as [`Entrance`].
pub type JoinMode = Entrance;

impl Entrance {
    /// The node bootstraps a cluster with these settings. Events create tasks from `start_block` on.
    #[must_use]
    pub fn bootstrap(settings: Settings, start_block: u64) -> Self {
        Self::Found { settings: Box::new(settings), start_block }
    }

    pub(crate) fn registry(&self) -> Registry {
        match self {
            Self::Found { settings, .. } => settings.registry,
            Self::Join { registry, .. } => *registry,
        }
    }
}

/// The AVS's logic.
pub enum Logic {
    /// A WebAssembly plugin.
    #[cfg(feature = "wasm")]
    Plugin(Box<PluginOptions>),
    /// Native Rust callbacks.
    Native(Arc<dyn Callbacks>),
    /// Versioned native Rust callbacks. A publisher rolls out a new version as it would a plugin.
    NativeVersions {
        /// The initial version of a new cluster.
        first: Arc<dyn Callbacks>,
        /// Loads versions from their bundles. Must also hold the bundle of the initial version.
        others: Arc<dyn BundleStore>,
    },
}

#[cfg(feature = "wasm")]
impl Logic {
    /// A plugin without configuration and secrets. New versions do not need the operator's approval.
    #[must_use]
    pub fn plugin(bundle: Bundle, grants: Grants) -> Self {
        let approval = Approval::default();
        let provided = TenantOptions::default();
        Self::Plugin(Box::new(PluginOptions { bundle, grants, approval, provided }))
    }
}

/// The account that sends the AVS's transactions, and its spending limit.
#[derive(Clone, Debug)]
pub struct TransactionOptions {
    /// The account that sends the transactions and pays for them. Defaults to the operator's account.
    pub sender: Option<Arc<dyn Signer>>,
    /// Spending limit per day (UTC). Once it is reached, other members take over.
    pub max_per_day: Amount,
}

impl Default for TransactionOptions {
    fn default() -> Self {
        Self { sender: None, max_per_day: default_limit() }
    }
}

/// The configuration of one AVS on a node. For a BLS key in a remote signer, see [`AvsSetup::new`](crate::AvsSetup::new).
pub struct AvsOptions<Key = Arc<SecretKey>> {
    /// Name, chain and service manager of the AVS.
    pub service: Service,
    /// How the node becomes a member.
    pub entrance: Entrance,
    /// The operator's BLS key for this AVS.
    pub bls: Key,
    /// Whether other AVSs on this node may use the same BLS key. They must allow it too. The risk is that a signature for one AVS could be
    /// valid for the other.
    pub share_bls_key: bool,
    /// The operator's account.
    pub wallet: Arc<dyn Signer>,
    /// The account that sends the AVS's transactions, and its spending limit.
    pub transactions: TransactionOptions,
    /// The AVS's chain.
    pub chain: Arc<dyn Chain>,
    /// The chain on which operators register with EigenLayer. Defaults to the AVS's chain.
    pub source: Option<Arc<dyn Chain>>,
    /// The plugin or native callbacks that compute responses.
    pub logic: Logic,
    /// Accounts that this node trusts to publish new versions of the logic. The node does not run a version signed by any other account,
    /// even if the cluster's settings allow it.
    pub publishers: Vec<Address>,
    /// Timers that create tasks while this node is the leader, in addition to the plugin's.
    pub timers: Vec<Timer>,
}

impl AvsOptions {
    /// Creates options with defaults for everything that is not an argument.
    #[must_use]
    pub fn new(service: Service, entrance: Entrance, keys: OperatorKeys, chain: Arc<dyn Chain>, logic: Logic) -> Self {
        Self {
            service,
            entrance,
            bls: keys.bls,
            share_bls_key: false,
            wallet: Arc::new(keys.wallet),
            transactions: TransactionOptions::default(),
            chain,
            source: None,
            logic,
            publishers: Vec::new(),
            timers: Vec::new(),
        }
    }
}

/// Threads for blocking disk I/O. Each waits for one fsync at a time.
const IO_THREADS: usize = 2;
/// Maximum number of queued jobs in each thread pool.
const MAX_QUEUED_JOBS: usize = 256;

/// State shared by all AVSs of a node.
pub(crate) struct Inner {
    pub env: Env,
    pub options: NodeOptions,
    pub urls: Urls,
    pub key: Arc<NodeKey>,
    pub transport: Transport,
    #[cfg(feature = "wasm")]
    pub plugins: Plugins,
    pub services: HostServices,
    pub bls_pool: Pool,
    pub io_pool: Pool,
    pub avss: Avss,
    pub totals: Arc<Totals>,
    pub slots: Mutex<BTreeMap<AvsId, Arc<Slot>>>,
    /// Provides the options of AVSs that are added or resumed by name.
    pub source: OnceLock<Arc<dyn Source>>,
    pub stop: CancellationToken,
    /// The accept loops of the HTTP listeners, and the loops that save the totals and evict idle plugins. They end after `stop`.
    pub listener_tasks: Mutex<Vec<JoinHandle<()>>>,
    /// None once the node has stopped.
    pub open: Mutex<Option<OpenStore>>,
    admin: Option<SocketAddr>,
    pub fatal: Arc<watch::Sender<Option<String>>>,
}

eigenshift_env::thread_safe!(
    Inner: env, options, urls, key, transport, plugins if feature = "wasm", services, bls_pool, io_pool, avss, slots,
    totals, source, stop, listener_tasks, open, admin, fatal,
);

/// The Raft store and the lock of the data directory. Only one node can hold them at a time.
pub(crate) struct OpenStore {
    pub store: Store,
    _lock: Box<dyn Lock>,
}

/// A running node. Cheap to clone; all clones are the same node.
#[derive(Clone)]
pub struct Node(pub(crate) Arc<Inner>);

impl Node {
    /// Locks the data directory and starts the listeners. A failed start overwrites nothing.
    #[eigenshift_env::boxed]
    pub async fn start(env: Env, options: NodeOptions) -> Result<Self, NodeError> {
        let directory = options.data_dir.clone();
        env.disk.create_dir_all(&directory).map_err(|error| directory_error(&directory, &error))?;
        let lock = env.disk.lock(&directory).map_err(|error| directory_error(&directory, &error))?;
        let lock = lock.ok_or_else(|| NodeError::InUse(directory.clone()))?;
        remove_partial_files(env.disk.as_ref(), &directory);
        let key = Arc::new(identity::node_key(&env, &directory)?);
        let store = Store::open(&env, &directory.join("raft"))?;
        let security = if options.insecure_dev { Security::InsecureLoopback } else { Security::Tls(&key) };
        let transport = if options.is_outbound_only() {
            Transport::outbound_only(&key, &env)
        } else {
            Transport::start(TransportOptions { listen: options.raft, security }, &env).await
        };
        let transport = transport.map_err(|error| match error {
            eigenshift_consensus::Error::Io(why) => NodeError::Listen { address: options.raft, why: why.to_string() },
            error => error.into(),
        })?;
        let stop = CancellationToken::new();
        let avss = Avss::default();
        let listen = async |address: SocketAddr| {
            env.net.listen(address).await.map_err(|error| NodeError::Listen { address, why: error.to_string() })
        };
        let listener = listen(options.http).await?;
        let http = listener.local_addr();
        let admin = match options.admin {
            Some(address) if !admin::may_listen(address) => return Err(NodeError::AdminOffLoopback(address)),
            Some(address) => {
                let token = identity::admin_token(&env, &directory)?;
                let token = Token::new(token.to_string()).ok_or_else(|| {
                    corrupt_file_error(&directory.join("admin.token"), &"it is shorter than 32 characters")
                })?;
                Some((listen(address).await?, token))
            }
            None => None,
        };
        let urls = Urls {
            raft: options.raft_url.clone().unwrap_or_else(|| transport.local_url()),
            http: options.http_url.clone().unwrap_or_else(|| format!("http://{http}")),
        };
        let cores = env.threads.cores();
        let bls_pool = env.threads.pool("bls", cores, MAX_QUEUED_JOBS).map_err(NodeError::Threads)?;
        let io_pool = env.threads.pool("disk", IO_THREADS, MAX_QUEUED_JOBS).map_err(NodeError::Threads)?;
        #[cfg(feature = "wasm")]
        let plugins = Plugins::start(&env, &options.plugins, &directory, io_pool.clone())?;
        let services = HostServices::new(&env);
        let totals = Arc::new(Totals::open(&env, io_pool.clone(), &directory, admin.is_some()));
        let fatal = Arc::new(watch::Sender::new(None));
        watch_store(&env, &store, &fatal, &stop);
        // Start serving only once nothing can fail, so that an error leaves the port free.
        let public = public::router(env.clone(), avss.clone(), &directory, io_pool.clone());
        let listener_tasks = vec![
            env.spawn(serve::serve(env.clone(), listener, public, stop.clone())),
            #[cfg(feature = "wasm")]
            env.spawn(plugins.evict_periodically(env.clone(), stop.clone())),
        ];
        let inner = Arc::new(Inner {
            env,
            urls,
            key,
            transport,
            #[cfg(feature = "wasm")]
            plugins,
            services,
            bls_pool,
            io_pool,
            avss,
            totals,
            slots: Mutex::default(),
            listener_tasks: Mutex::new(listener_tasks),
            source: OnceLock::new(),
            stop,
            open: Mutex::new(Some(OpenStore { store, _lock: lock })),
            admin: admin.as_ref().map(|(listener, _)| listener.local_addr()),
            fatal,
            options,
        });
        if let Some((listener, token)) = admin {
            let control = Arc::new(Control::of(&inner));
            let router =
                admin::router(inner.env.clone(), inner.avss.clone(), inner.options.logs.clone(), control, token);
            let serving = inner.env.spawn(serve::serve_admin(inner.env.clone(), listener, router, inner.stop.clone()));
            let saving = inner.env.spawn(Arc::clone(&inner.totals).save_periodically(inner.stop.clone()));
            inner.listener_tasks.lock().extend([serving, saving]);
        }
        Ok(Self(inner))
    }

    /// Sets the source of options for AVSs that are added or resumed by name. Only the first call has an effect.
    pub fn configured_by(&self, source: Arc<dyn Source>) {
        let _ = self.0.source.set(source);
    }

    /// Replaces the limits of later compilations. A [shared](crate::PluginHost::Shared) host applies them to all its
    /// nodes.
    #[cfg(feature = "wasm")]
    pub fn set_compile_limits(&self, limits: eigenshift_plugin::CompileLimits) {
        self.0.plugins.host.set_compile_limits(limits);
    }

    /// The host of all plugins, whose [budget](eigenshift_plugin::Host::set_budget) the AVSs share.
    #[cfg(feature = "wasm")]
    #[must_use]
    pub fn plugin_host(&self) -> &eigenshift_plugin::Host {
        &self.0.plugins.host
    }

    /// Returns the handle of a running AVS. The handle changes when the node restarts the AVS after a transient failure.
    #[must_use]
    pub fn running(&self, avs: &AvsId) -> Option<AvsHandle> {
        self.0.avss.state(avs)?.handle().cloned()
    }

    /// URL at which others reach the public listener.
    #[must_use]
    pub fn http_url(&self) -> &str {
        &self.0.urls.http
    }

    /// URL at which others reach the Raft listener.
    #[must_use]
    pub fn raft_url(&self) -> &str {
        &self.0.urls.raft
    }

    /// Address of the admin listener, if there is one.
    #[must_use]
    pub fn admin_addr(&self) -> Option<SocketAddr> {
        self.0.admin
    }

    /// Receives the reason for a fatal error: the node can no longer persist what it acknowledges, so the process must exit.
    #[must_use]
    pub fn fatal(&self) -> watch::Receiver<Option<String>> {
        self.0.fatal.subscribe()
    }

    /// Transfers the leadership of all AVSs and drains this node's tasks, for up to ten seconds. Call it before [`Node::shutdown`] for a
    /// graceful shutdown: otherwise new tasks wait until the other members detect that this node is down.
    pub async fn retire(&self) {
        join_all(self.0.avss.handles().iter().map(|avs| avs.retire(DRAIN_TIMEOUT))).await;
    }

    /// Stops the node and closes its files. The other members elect new leaders.
    #[eigenshift_env::boxed]
    pub async fn shutdown(self) {
        self.0.stop.cancel();
        self.0.close_all().await;
        self.0.transport.shutdown().await;
        let listener_tasks = std::mem::take(&mut *self.0.listener_tasks.lock());
        // Once the listener tasks have ended, another node can bind the same addresses.
        join_all(listener_tasks).await;
        let open = self.0.open.lock().take();
        if let Some(OpenStore { store, _lock }) = open {
            self.0.totals.save().await;
            store.close().await;
        }
    }

    /// Stops the node as a crash would, for tests and demos.
    pub fn kill(self) {
        self.0.stop.cancel();
        self.0.transport.stop();
        self.0.kill_all();
        drop(self.0.open.lock().take());
    }
}

/// Removes partially written files that a crash left in the AVSs' directories. These files may have filled the disk, so this runs before
/// any database is opened.
fn remove_partial_files(disk: &dyn Disk, directory: &Path) {
    for avs in disk.list(&directory.join("avs")).unwrap_or_default() {
        for directory in [avs.join(BUNDLES), avs] {
            if let Err(error) = remove_temporary(disk, &directory) {
                tracing::warn!("cannot remove temporary files in {}: {error}", directory.display());
            }
        }
    }
}

/// Reports the failure of the Raft store in `fatal`.
fn watch_store(env: &Env, store: &Store, fatal: &Arc<watch::Sender<Option<String>>>, stop: &CancellationToken) {
    let mut poisoned = store.poisoned();
    let fatal = Arc::clone(fatal);
    let stopping = stop.clone();
    env.spawn(async move {
        tokio::select! {
            poison = poisoned.wait_for(Option::is_some) => {
                let why = poison.ok().and_then(|why| why.clone()).unwrap_or_default();
                fatal.send_replace(Some(format!("the Raft store can no longer be written: {why}; repair the disk, then restart the node")));
            }
            () = stopping.cancelled() => {}
        }
    });
}
