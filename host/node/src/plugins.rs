//! The plugins of an AVS: their bundles (manifest and component) on disk, and the callbacks that are compiled from them.

mod payer;
mod store;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use eigenshift_chain::Chain;
use eigenshift_engine::logic::state::{Meter, Store};
use eigenshift_engine::logic::versions::LoadFailure;
use eigenshift_engine::logic::wasm::WasmCallbacks;
use eigenshift_env::{Disk, Env, Pool};
use eigenshift_ledger::apply::bundles::{MAX_COMPONENT_BYTES, MAX_MANIFEST_BYTES};
use eigenshift_plugin::conflicts::{Deployment, conflicts};
use eigenshift_plugin::manifest::Ask;
use eigenshift_plugin::{
    Compiler, Grants, Host, HostOptions, KeyValueStore, LoadError, Manifest, Plugin, Tenant, TenantLimits,
    TenantOptions,
};
use eigenshift_types::{Address, B256, Bundle, Service};
use parking_lot::RwLock;
use serde::Deserialize;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio_util::sync::CancellationToken;

use crate::NodeError;
use crate::error::{directory_error, transient_disk_error};
use crate::launch::{BUNDLES, KEYVALUE, STATE};
use crate::load_failure::{BundleError, load_failure};
use crate::node::Inner;
use crate::quarantine::Quarantine;
use crate::requests::LoadedPlugins;

/// Maximum size of a bundle file: component, manifest, and the manifest's length.
const MAX_BUNDLE_FILE_BYTES: u64 = 4 + MAX_COMPONENT_BYTES as u64 + MAX_MANIFEST_BYTES as u64;

const BUNDLE_SUFFIX: &str = ".bundle";
/// An empty file with this suffix marks a bundle as approved.
const APPROVED_SUFFIX: &str = ".approved";
/// The marker of a load. See [`Quarantine`].
const LOADING_SUFFIX: &str = ".loading";
/// An empty file with this name means that every approved bundle has a marker file. Older releases recorded only manual approvals. If the
/// approval mode is [`Approval::Automatic`], all bundles that an older release left on disk count as approved, because that release already
/// ran them.
const APPROVALS_RECORDED_FILE: &str = "approvals-recorded";
/// Holds the digest of the last configured bundle that loaded.
const CONFIGURED_FILE: &str = "configured";
/// Holds the count for the daily limit on HTTP requests, in the AVS's directory.
const HTTP_COUNT_FILE: &str = "http-requests";

/// Cache size of one plugin's key-value store.
const KEYVALUE_CACHE_BYTES: usize = 1024 * 1024;

/// Threads for the plugins' key-value stores. The signing guard uses other threads: it must never wait for a plugin.
const KEYVALUE_THREADS: usize = 2;
/// Maximum number of jobs queued for these threads.
const MAX_QUEUED_JOBS: usize = 256;

/// Maximum number of AVSs that load their plugins concurrently.
const MAX_CONCURRENT_LOADS: usize = 4;

const EVICTION_INTERVAL: Duration = Duration::from_secs(20);

/// The operator's source chains, by chain id.
pub(crate) type SourceChains = BTreeMap<u64, Arc<dyn Chain>>;

/// A plugin, and what the operator lets it use.
#[derive(Clone)]
pub struct PluginOptions {
    /// The plugin's component and manifest. The bundle counts as approved. If it does not load on a node that is already a member, the node
    /// starts with a bundle that it stored earlier.
    pub bundle: Bundle,
    /// Imports that the plugin may use.
    pub grants: Grants,
    /// Whether the operator must approve new versions.
    pub approval: Approval,
    /// Configuration, secrets and limits. If these options have no key-value store and the `keyvalue` import is granted, the node opens a
    /// store in the AVS's directory.
    pub provided: TenantOptions,
}

impl PluginOptions {
    /// Returns the value for [`PluginOptions::bundle`] if the plugin's files cannot be read. Only a member can start with it.
    #[must_use]
    pub fn no_bundle() -> Bundle {
        Bundle::new(Vec::new(), "")
    }
}

/// The part of an AVS's options that the operator can change while the AVS runs. See [`Source::provided`](crate::Source::provided).
#[derive(Clone)]
pub struct Provided {
    /// Replaces [`PluginOptions::grants`].
    pub grants: Grants,
    /// Replaces [`PluginOptions::provided`]. The AVS keeps its key-value store, and its limit on concurrent HTTP requests.
    pub options: TenantOptions,
    /// Replaces [`AvsOptions::publishers`](crate::AvsOptions::publishers).
    pub publishers: Vec<Address>,
    /// Replaces [`AvsSetup::first_bundle`](crate::AvsSetup::first_bundle).
    pub first_bundle: Option<B256>,
    /// Replaces [`AvsSetup::source_chains`](crate::AvsSetup::source_chains). A loaded version keeps the chains that it has.
    pub source_chains: BTreeMap<u64, Arc<dyn Chain>>,
}

impl fmt::Debug for Provided {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Provided")
            .field("grants", &self.grants)
            .field("options", &self.options)
            .field("publishers", &self.publishers)
            .field("first_bundle", &self.first_bundle)
            .field("source_chains", &self.source_chains.keys())
            .finish()
    }
}

/// Which new versions of a plugin need the operator's approval.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Approval {
    /// Only versions that request more permissions than the last approved version need approval. For other versions, a trusted publisher's
    /// signature is enough.
    #[default]
    Automatic,
    /// Every new version needs approval.
    Manual,
    /// No version needs approval. This mode is for nodes that a development tool runs; a configuration file cannot select it.
    #[serde(skip)]
    Unneeded,
}

/// The plugin host of a node.
#[derive(Clone, Debug)]
pub enum PluginHost {
    /// The node has its own plugin host. In production, a child process compiles the plugins.
    Own(Compiler),
    /// Several nodes in one process share a host, which compiles each component once.
    Shared(Host),
}

/// What a node needs to run plugins.
pub(crate) struct Plugins {
    pub host: Host,
    keyvalue_pool: Pool,
    /// Hashes and writes shared maps.
    state_pool: Pool,
    loads: Semaphore,
    quarantine: Quarantine,
    pub loaded: Arc<LoadedPlugins>,
}

impl Plugins {
    pub fn start(env: &Env, host: &PluginHost, directory: &Path, io_pool: Pool) -> Result<Self, NodeError> {
        let host = match host {
            PluginHost::Shared(host) => host.clone(),
            PluginHost::Own(compiler) => {
                let options = HostOptions {
                    cache_dir: Some(directory.join("plugins")),
                    compiler: compiler.clone(),
                    // The budget alone limits the memory.
                    guest_memory_bytes: u64::MAX,
                    memory_bytes_per_tenant: u64::MAX,
                    kept_memory_bytes: u64::MAX,
                    ..HostOptions::default()
                };
                Host::new(options, env)?
            }
        };
        let keyvalue_pool =
            env.threads.pool("keyvalue", KEYVALUE_THREADS, MAX_QUEUED_JOBS).map_err(NodeError::Threads)?;
        Ok(Self {
            host,
            keyvalue_pool,
            state_pool: env.threads.pool("state", 1, MAX_QUEUED_JOBS).map_err(NodeError::Threads)?,
            loads: Semaphore::new(MAX_CONCURRENT_LOADS),
            quarantine: Quarantine::new(env, io_pool),
            loaded: Arc::default(),
        })
    }

    /// Frees the memory of idle versions until `stop`.
    pub fn evict_periodically(&self, env: Env, stop: CancellationToken) -> impl Future<Output = ()> + use<> {
        let host = self.host.clone();
        let pool = self.keyvalue_pool.clone();
        async move {
            while env.timeout(EVICTION_INTERVAL, stop.cancelled()).await.is_none() {
                let host = host.clone();
                let _ = pool.run(move || host.evict_idle_versions()).await;
            }
        }
    }

    /// Waits while [`MAX_CONCURRENT_LOADS`] other AVSs load their plugins. Hold the permit while loading.
    pub async fn permit_to_load(&self) -> Result<SemaphorePermit<'_>, NodeError> {
        self.loads.acquire().await.map_err(|_| NodeError::Stopping)
    }

    /// Opens the key-value store in an AVS's directory.
    pub async fn open_keyvalue(&self, env: &Env, directory: &Path) -> Result<KeyValueStore, NodeError> {
        let env = env.clone();
        let pool = self.keyvalue_pool.clone();
        let directory = directory.to_owned();
        let opened = self.keyvalue_pool.run(move || {
            env.disk.create_dir_all(&directory).map_err(|error| directory_error(&directory, &error))?;
            let path = directory.join(KEYVALUE);
            let opened = KeyValueStore::open(&env, &path, pool, KEYVALUE_CACHE_BYTES);
            opened.map_err(|source| NodeError::Keyvalue { path, source })
        });
        opened.await.unwrap_or(Err(NodeError::Stopping))
    }

    pub async fn close_keyvalue(&self, store: KeyValueStore) {
        // An error means that the pool has shut down, so nothing uses the store any more.
        let _ = self.keyvalue_pool.run(move || store.close()).await;
    }
}

/// The bundles of one AVS, each in a file named after its digest, and the operator's approvals.
pub(crate) struct BundleFiles {
    env: Env,
    directory: PathBuf,
    io_pool: Pool,
    host: Host,
    quarantine: Quarantine,
    loaded: Arc<LoadedPlugins>,
    provision: RwLock<Provision>,
    approval: Approval,
    approved: RwLock<BTreeSet<B256>>,
    /// The bundle that the operator configured. None if it did not load.
    configured: RwLock<Option<B256>>,
    service: Service,
    chain: Arc<dyn Chain>,
    state: Arc<Store>,
}

/// What a version gets when it is loaded.
#[derive(Clone)]
struct Provision {
    /// All versions of the plugin share the limits of one tenant.
    tenant: Tenant,
    grants: Grants,
    source_chains: SourceChains,
    is_shadow: bool,
}

impl Provision {
    fn warn_of_conflicts(&self, manifest: &Manifest) {
        let http = self.tenant.options().http.clone();
        let deployment = Deployment { http, limits: self.tenant.limits(), ..Deployment::default() };
        for conflict in conflicts(manifest, &deployment) {
            tracing::warn!(version = %manifest.version, "{conflict}");
        }
    }

    /// Fails if the manifest declares a source chain that has no endpoint.
    fn check_source_chains(&self, manifest: &Manifest) -> Result<(), BundleError> {
        let missing = manifest.chains.iter().find(|chain| !self.source_chains.contains_key(&chain.id));
        missing.map_or(Ok(()), |chain| Err(BundleError::NoSourceChain(chain.id)))
    }
}

/// Gives all versions of the plugin one RPC quota on each chain.
fn for_plugin(chains: SourceChains) -> SourceChains {
    chains.into_iter().map(|(id, chain)| (id, chain.for_plugin().unwrap_or(chain))).collect()
}

/// Reads a bundle from the directory of an AVS. Returns none if it is missing or damaged. Blocks.
#[must_use]
pub fn stored_bundle(env: &Env, avs_directory: &Path, digest: B256) -> Option<Bundle> {
    let bytes = env.disk.read(&bundle_path(&avs_directory.join(BUNDLES), digest), MAX_BUNDLE_FILE_BYTES).ok()??;
    Bundle::from_bytes(&bytes.into()).filter(|bundle| bundle.digest() == digest)
}

fn bundle_path(directory: &Path, digest: B256) -> PathBuf {
    directory.join(format!("{digest:x}{BUNDLE_SUFFIX}"))
}

fn approval_path(directory: &Path, digest: B256) -> PathBuf {
    directory.join(format!("{digest:x}{APPROVED_SUFFIX}"))
}

fn marker_path(directory: &Path, digest: B256) -> PathBuf {
    directory.join(format!("{digest:x}{LOADING_SUFFIX}"))
}

/// Parses the digest in a file name. Returns `None` for files with another suffix.
fn digest_of(path: &Path, suffix: &str) -> Option<B256> {
    path.file_name()?.to_str()?.strip_suffix(suffix)?.parse().ok()
}

fn parse_manifest(bundle: &Bundle) -> Result<Manifest, LoadFailure> {
    Manifest::parse(bundle.manifest()).map_err(|error| load_failure(&error.into()))
}

fn texts(asks: &[Ask]) -> Vec<String> {
    asks.iter().map(Ask::to_string).collect()
}

fn disk_error(error: impl fmt::Display) -> LoadFailure {
    LoadFailure::NotNow(format!("the disk failed: {error}"))
}

impl BundleFiles {
    /// Creates the store for an AVS's directory. Call [`BundleFiles::start`] next.
    pub fn new(
        node: &Inner,
        service: Service,
        chain: Arc<dyn Chain>,
        source_chains: SourceChains,
        options: &PluginOptions,
    ) -> Self {
        let host = &node.plugins.host;
        let tenant = host.tenant_with(options.provided.clone());
        let http_count = node.directory(&service.avs).join(HTTP_COUNT_FILE);
        tenant.persist_http_count(http_count, node.plugins.keyvalue_pool.clone());
        let source_chains = for_plugin(source_chains);
        payer::charge_to(&tenant, &chain, &source_chains);
        let charged = tenant.clone();
        let meter: Meter = Box::new(move |bytes| charged.charge_memory(bytes));
        let state_directory = node.directory(&service.avs).join(STATE);
        Self {
            state: Store::new(node.env.clone(), node.plugins.state_pool.clone(), state_directory, meter),
            env: node.env.clone(),
            directory: node.directory(&service.avs).join(BUNDLES),
            io_pool: node.io_pool.clone(),
            host: host.clone(),
            quarantine: node.plugins.quarantine.clone(),
            loaded: Arc::clone(&node.plugins.loaded),
            provision: RwLock::new(Provision {
                tenant,
                grants: options.grants.clone(),
                source_chains,
                is_shadow: false,
            }),
            approval: options.approval,
            approved: RwLock::default(),
            configured: RwLock::new(Some(options.bundle.digest())),
            service,
            // All versions of the plugin share one RPC quota.
            chain: chain.for_plugin().unwrap_or(chain),
        }
    }

    /// Loads and stores the configured bundle, which counts as approved. If it does not load and the node is a member, loads a stored
    /// bundle instead: the ledger decides which version a member runs, so a damaged `component` file must not stop it.
    pub async fn start(&self, bundle: Bundle, is_member: bool) -> Result<Arc<WasmCallbacks>, NodeError> {
        let failed = |error: LoadFailure| transient_disk_error(&self.directory, &error);
        let digest = bundle.digest();
        self.read_approvals().await.map_err(failed)?;
        let previous = self.read_last_configured().await;
        let loaded = self.callbacks(bundle.clone()).await;
        if !loaded.as_ref().is_err_and(|error| matches!(error.failure(), LoadFailure::Refused(_))) {
            // The operator's own choice may use the disk's reserve: the AVS would not start otherwise.
            self.write(&bundle, |disk, path, bytes| disk.write_atomic(path, bytes)).await.map_err(failed)?;
            if !self.approved.read().contains(&digest) {
                self.warn_of_new_asks(&bundle, previous).await;
                self.record_approval(digest).await.map_err(failed)?;
            }
        }
        match loaded {
            Ok(logic) => {
                if previous != Some(digest) {
                    let recording = self.blocking(move |env, directory| {
                        env.disk.write_atomic(&directory.join(CONFIGURED_FILE), digest.to_string().as_bytes())
                    });
                    recording.await.map_err(failed)?;
                }
                self.warn_of_undeclared_values(&bundle);
                Ok(logic)
            }
            Err(error) if is_member => {
                let Some((stored, logic)) = self.load_stored(previous, digest).await else { return Err(error.into()) };
                tracing::warn!(
                    code = error.code(),
                    bundle = %stored,
                    "the configured plugin does not load, so this node starts with a stored version and follows its cluster: {error}"
                );
                *self.configured.write() = None;
                Ok(logic)
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Loads an approved bundle other than `failed`. Prefers the one that was configured before. Being chosen here does not make a bundle
    /// trusted.
    async fn load_stored(&self, previous: Option<B256>, failed: B256) -> Option<(B256, Arc<WasmCallbacks>)> {
        let mut candidates: Vec<B256> = self.approved.read().iter().copied().collect();
        candidates.retain(|digest| *digest != failed);
        candidates.sort_by_key(|digest| Some(*digest) != previous);
        for digest in candidates {
            if let Ok(bundle) = self.read(digest).await
                && let Ok(logic) = self.callbacks(bundle).await
            {
                return Some((digest, logic));
            }
        }
        None
    }

    /// Returns `None` if the file is missing or damaged. It is only a hint, and the next start that succeeds rewrites it.
    async fn read_last_configured(&self) -> Option<B256> {
        let bytes = self.blocking(|env, directory| env.disk.read(&directory.join(CONFIGURED_FILE), 128)).await;
        String::from_utf8(bytes.ok()??).ok()?.parse().ok()
    }

    /// Replacing the configured files approves their bundle, so the log must show what that adds.
    async fn warn_of_new_asks(&self, bundle: &Bundle, previous: Option<B256>) {
        let Some(previous) = previous else { return };
        let Ok(before) = self.read(previous).await else { return };
        let (Ok(manifest), Ok(before)) = (Manifest::parse(bundle.manifest()), Manifest::parse(before.manifest()))
        else {
            return;
        };
        let new = texts(&manifest.asks_beyond(&before));
        if !new.is_empty() {
            tracing::warn!(
                bundle = %bundle.digest(),
                "the configured plugin has changed and counts as approved; it asks for more than the one before: {}",
                new.join(", ")
            );
        }
    }

    /// An undeclared value is either meant for another version, or misspelled.
    fn warn_of_undeclared_values(&self, bundle: &Bundle) {
        let Ok(manifest) = Manifest::parse(bundle.manifest()) else { return };
        let grants = self.provision.read().grants.clone();
        for key in grants.config.keys().filter(|key| !manifest.config.contains_key(*key)) {
            tracing::warn!(
                "the configured plugin does not declare the value {key:?}; only versions that declare it get it"
            );
        }
    }

    /// The key-value store that all versions share.
    pub fn keyvalue(&self) -> Option<KeyValueStore> {
        self.provision.read().tenant.options().keyvalue.clone()
    }

    /// Replaces what versions get that are loaded from now on.
    pub fn provide(&self, grants: Grants, options: TenantOptions, source_chains: SourceChains) {
        let source_chains = for_plugin(source_chains);
        let mut provision = self.provision.write();
        payer::charge_to(&provision.tenant, &self.chain, &source_chains);
        *provision =
            Provision { tenant: provision.tenant.with_options(options), grants, source_chains, is_shadow: false };
    }

    /// Replaces the operator's caps, which all versions share.
    pub fn set_limits(&self, limits: TenantLimits) {
        self.provision.read().tenant.set_limits(limits);
    }

    /// Checks a manifest against the configuration, without running any code.
    fn check(&self, bundle: &Bundle, manifest: &Manifest) -> Result<(), LoadFailure> {
        manifest.check_own_chain(self.service.chain_id).map_err(|error| load_failure(&error))?;
        let provision = self.provision.read().clone();
        let grants = provision.grants.declared_by(manifest);
        self.host
            .check_manifest(&provision.tenant, bundle.manifest(), &grants)
            .map_err(|error| load_failure(&error))?;
        provision.check_source_chains(manifest).map_err(|error| error.failure())
    }

    /// Classifies an error of a load. The public reason for a wait omits the details, so they are logged here.
    fn failure(&self, digest: B256, error: &BundleError) -> LoadFailure {
        match error.failure() {
            // The node has no operator to wait for.
            LoadFailure::Waiting(_) if self.approval == Approval::Unneeded => LoadFailure::Refused(error.to_string()),
            waiting @ LoadFailure::Waiting(_) => {
                tracing::info!(bundle = %digest, code = error.code(), "bundle not loaded: {error}");
                waiting
            }
            other => other,
        }
    }

    async fn read_approvals(&self) -> Result<(), LoadFailure> {
        let (paths, are_recorded) = self
            .blocking(|env, directory| {
                env.disk.create_dir_all(directory)?;
                let paths = env.disk.list(directory)?;
                let are_recorded = paths.contains(&directory.join(APPROVALS_RECORDED_FILE));
                Ok((paths, are_recorded))
            })
            .await?;
        self.approved.write().extend(paths.iter().filter_map(|path| digest_of(path, APPROVED_SUFFIX)));
        let has_run = |_: &B256| !are_recorded && self.approval == Approval::Automatic;
        let earlier = paths.iter().filter_map(|path| digest_of(path, BUNDLE_SUFFIX)).filter(has_run);
        for digest in earlier {
            if !self.approved.read().contains(&digest) {
                self.record_approval(digest).await?;
            }
        }
        if !are_recorded {
            self.blocking(|env, directory| env.disk.write_atomic(&directory.join(APPROVALS_RECORDED_FILE), &[]))
                .await?;
        }
        Ok(())
    }

    async fn record_approval(&self, digest: B256) -> Result<(), LoadFailure> {
        self.blocking(move |env, directory| {
            env.disk.create_dir_all(directory)?;
            env.disk.write_atomic(&approval_path(directory, digest), &[])
        })
        .await?;
        if self.approved.write().insert(digest) {
            tracing::info!(target: "eigenshift::audit", event = "bundle-approved", bundle = %digest);
        }
        Ok(())
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Env, &Path) -> std::io::Result<T> + Send + 'static,
    ) -> Result<T, LoadFailure> {
        let env = self.env.clone();
        let directory = self.directory.clone();
        let done = self.io_pool.run(move || work(&env, &directory)).await.map_err(disk_error)?;
        done.map_err(disk_error)
    }

    async fn write(
        &self,
        bundle: &Bundle,
        write: fn(&dyn Disk, &Path, &[u8]) -> std::io::Result<()>,
    ) -> Result<(), LoadFailure> {
        let digest = bundle.digest();
        let bytes = bundle.to_bytes();
        self.blocking(move |env, directory| {
            env.disk.create_dir_all(directory)?;
            write(&*env.disk, &bundle_path(directory, digest), &bytes)
        })
        .await
    }

    /// Compiles a bundle and wraps it in callbacks.
    async fn callbacks(&self, bundle: Bundle) -> Result<Arc<WasmCallbacks>, BundleError> {
        let provision = self.provision.read().clone();
        self.callbacks_for(&provision, bundle).await.inspect(|logic| self.loaded.add(&self.service.avs, logic))
    }

    async fn callbacks_for(&self, provision: &Provision, bundle: Bundle) -> Result<Arc<WasmCallbacks>, BundleError> {
        self.quarantine
            .guard(marker_path(&self.directory, bundle.digest()), Box::pin(self.load_plugin(provision, bundle)))
            .await
    }

    /// Lets the host read the plugin's component again, so that it need not keep the code in memory.
    fn allow_eviction(&self, plugin: &Plugin) {
        let disk = Arc::clone(&self.env.disk);
        let path = bundle_path(&self.directory, plugin.digest());
        plugin.allow_eviction(move || {
            let bytes = disk.read(&path, MAX_BUNDLE_FILE_BYTES).ok()??;
            Some(Bundle::from_bytes(&bytes.into())?.component().clone())
        });
    }

    async fn load_plugin(&self, provision: &Provision, bundle: Bundle) -> Result<Arc<WasmCallbacks>, BundleError> {
        let manifest = Manifest::parse(bundle.manifest()).map_err(LoadError::from)?;
        manifest.check_own_chain(self.service.chain_id)?;
        provision.check_source_chains(&manifest)?;
        let grants = provision.grants.declared_by(&manifest);
        let plugin = self.host.load_for(&provision.tenant, bundle, &grants).await?;
        self.allow_eviction(&plugin);
        provision.warn_of_conflicts(&manifest);
        let logic = WasmCallbacks::new(plugin, self.service.clone(), Arc::clone(&self.chain));
        let logic = logic.with_state(&self.state, provision.is_shadow);
        Ok(Arc::new(logic.with_source_chains(&provision.source_chains, &self.env.clock)))
    }

    async fn read(&self, digest: B256) -> Result<Bundle, LoadFailure> {
        let reading =
            self.blocking(move |env, directory| env.disk.read(&bundle_path(directory, digest), MAX_BUNDLE_FILE_BYTES));
        let bytes = reading.await?.ok_or_else(|| LoadFailure::NotNow(format!("bundle {digest} is not on disk")))?;
        let bundle = Bundle::from_bytes(&bytes.into()).filter(|bundle| bundle.digest() == digest);
        let Some(bundle) = bundle else {
            // The next attempt fetches the bundle from another member.
            self.blocking(move |env, directory| env.disk.remove(&bundle_path(directory, digest))).await?;
            return Err(LoadFailure::NotNow(format!("the file of bundle {digest} was damaged")));
        };
        Ok(bundle)
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_types::Bytes;

    use super::*;

    #[test]
    fn a_bundle_survives_its_encoding_and_files_are_named_after_its_digest() {
        let bundle = Bundle::new(vec![1; 10], "name = \"x\"");
        assert_eq!(Bundle::from_bytes(&bundle.to_bytes()), Some(bundle.clone()));
        assert_eq!(Bundle::from_bytes(&bundle.to_bytes().slice(..13)), None, "cut within the manifest");
        assert_eq!(Bundle::from_bytes(&Bytes::from_static(&[0xff; 6])), None);
        let path = bundle_path(Path::new("/d"), bundle.digest());
        assert_eq!(path.parent(), Some(Path::new("/d")));
        assert_eq!(digest_of(&path, BUNDLE_SUFFIX), Some(bundle.digest()));
        assert_eq!(digest_of(&approval_path(Path::new("/d"), bundle.digest()), APPROVED_SUFFIX), Some(bundle.digest()));
        for other in ["/d/notes", "/d/x.bundle", "/d/.bundle"] {
            assert_eq!(digest_of(Path::new(other), BUNDLE_SUFFIX), None);
        }
    }
}
