//! The plugins of an AVS: their bundles (manifest and component) on disk, and the callbacks that are compiled from them.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use eigenshift_chain::Chain;
use eigenshift_engine::Callbacks;
use eigenshift_engine::logic::versions::{Asks, BundleStore, LoadFailure, PART_BYTES, ShadowLogic};
use eigenshift_engine::logic::wasm::WasmCallbacks;
use eigenshift_env::{Env, Pool};
use eigenshift_ledger::apply::bundles::{MAX_COMPONENT_BYTES, MAX_MANIFEST_BYTES};
use eigenshift_plugin::manifest::Ask;
use eigenshift_plugin::{
    Compiler, Grants, Host, HostOptions, KeyValueStore, LoadError, Manifest, Tenant, TenantOptions,
};
use eigenshift_types::logic::CallError;
use eigenshift_types::{B256, Bundle, Bytes, Service};
use parking_lot::RwLock;
use serde::Deserialize;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::NodeError;
use crate::error::directory_error;
use crate::launch::{BUNDLES, KEYVALUE};
use crate::node::Inner;
use crate::requests::LoadedPlugins;

/// Maximum size of a bundle file: component, manifest, and the manifest's length.
const MAX_BUNDLE_FILE_BYTES: u64 = 4 + MAX_COMPONENT_BYTES as u64 + MAX_MANIFEST_BYTES as u64;

const BUNDLE_SUFFIX: &str = ".bundle";
/// An empty file with this suffix marks a bundle as approved.
const APPROVED_SUFFIX: &str = ".approved";
/// An empty file with this name means that every approved bundle has a marker file. Older releases recorded only manual approvals. If the
/// approval mode is [`Approval::Automatic`], all bundles that an older release left on disk count as approved, because that release already
/// ran them.
const APPROVALS_RECORDED_FILE: &str = "approvals-recorded";

/// Cache size of one plugin's key-value store.
const KEYVALUE_CACHE_BYTES: usize = 1024 * 1024;

/// Threads for the plugins' key-value stores. The signing guard uses other threads: it must never wait for a plugin.
const KEYVALUE_THREADS: usize = 2;
/// Maximum number of jobs queued for these threads.
const MAX_QUEUED_JOBS: usize = 256;

/// Maximum number of AVSs that load their plugins concurrently.
const MAX_CONCURRENT_LOADS: usize = 4;

/// A plugin, and what the operator lets it use.
#[derive(Clone)]
pub struct PluginOptions {
    /// The plugin's component and manifest.
    pub bundle: Bundle,
    /// Imports that the plugin may use.
    pub grants: Grants,
    /// Whether the operator must approve new versions.
    pub approval: Approval,
    /// Configuration, secrets and limits. If these options have no key-value store and the `keyvalue` import is granted, the node opens a
    /// store in the AVS's directory.
    pub provided: TenantOptions,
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
    host: Host,
    keyvalue_pool: Pool,
    loads: Semaphore,
    pub loaded: Arc<LoadedPlugins>,
}

impl Plugins {
    pub fn start(env: &Env, host: &PluginHost, directory: &Path) -> Result<Self, NodeError> {
        let host = match host {
            PluginHost::Shared(host) => host.clone(),
            PluginHost::Own(compiler) => {
                let cache_dir = Some(directory.join("plugins"));
                Host::new(HostOptions { cache_dir, compiler: compiler.clone(), ..HostOptions::default() }, env)?
            }
        };
        let keyvalue_pool =
            env.threads.pool("keyvalue", KEYVALUE_THREADS, MAX_QUEUED_JOBS).map_err(NodeError::Threads)?;
        Ok(Self { host, keyvalue_pool, loads: Semaphore::new(MAX_CONCURRENT_LOADS), loaded: Arc::default() })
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
    loaded: Arc<LoadedPlugins>,
    /// All versions of the plugin share the limits of one tenant.
    tenant: Tenant,
    provided: TenantOptions,
    grants: Grants,
    approval: Approval,
    approved: RwLock<BTreeSet<B256>>,
    /// The bundle that the operator configured.
    configured: B256,
    service: Service,
    chain: Arc<dyn Chain>,
}

fn bundle_path(directory: &Path, digest: B256) -> PathBuf {
    directory.join(format!("{digest:x}{BUNDLE_SUFFIX}"))
}

fn approval_path(directory: &Path, digest: B256) -> PathBuf {
    directory.join(format!("{digest:x}{APPROVED_SUFFIX}"))
}

/// Parses the digest in a file name. Returns `None` for files with another suffix.
fn digest_of(path: &Path, suffix: &str) -> Option<B256> {
    path.file_name()?.to_str()?.strip_suffix(suffix)?.parse().ok()
}

fn disk_error(error: impl std::fmt::Display) -> LoadFailure {
    LoadFailure::NotNow(format!("the disk failed: {error}"))
}

fn load_failure(error: LoadError) -> LoadFailure {
    let is_transient = match &error {
        LoadError::Internal(_) => true,
        LoadError::Describe(error) => {
            matches!(error, CallError::Busy | CallError::Deadline | CallError::Internal(_))
        }
        _ => false,
    };
    if is_transient { LoadFailure::NotNow(error.to_string()) } else { LoadFailure::Refused(error.to_string()) }
}

impl BundleFiles {
    /// Opens the bundles in an AVS's directory. Stores the configured bundle, which counts as approved.
    pub async fn open(
        node: &Inner,
        service: Service,
        chain: Arc<dyn Chain>,
        options: &PluginOptions,
    ) -> Result<Self, LoadFailure> {
        let host = &node.plugins.host;
        let files = Self {
            env: node.env.clone(),
            directory: node.directory(&service.avs).join(BUNDLES),
            io_pool: node.io_pool.clone(),
            host: host.clone(),
            loaded: Arc::clone(&node.plugins.loaded),
            tenant: host.tenant_with(options.provided.clone()),
            provided: options.provided.clone(),
            grants: options.grants.clone(),
            approval: options.approval,
            approved: RwLock::default(),
            configured: options.bundle.digest(),
            service,
            // All versions of the plugin share one RPC quota.
            chain: chain.for_plugin().unwrap_or(chain),
        };
        files.write(&options.bundle).await?;
        files.read_approvals(options.bundle.digest()).await?;
        Ok(files)
    }

    async fn read_approvals(&self, configured: B256) -> Result<(), LoadFailure> {
        let (paths, are_recorded) = self
            .blocking(|env, directory| {
                let paths = env.disk.list(directory)?;
                let are_recorded = paths.contains(&directory.join(APPROVALS_RECORDED_FILE));
                Ok((paths, are_recorded))
            })
            .await?;
        self.approved.write().extend(paths.iter().filter_map(|path| digest_of(path, APPROVED_SUFFIX)));
        let has_run = |digest: &B256| !are_recorded && self.approval == Approval::Automatic && *digest != configured;
        let earlier = paths.iter().filter_map(|path| digest_of(path, BUNDLE_SUFFIX)).filter(has_run);
        for digest in earlier.chain([configured]) {
            if !self.approved.read().contains(&digest) {
                self.approve(digest).await?;
            }
        }
        if !are_recorded {
            self.blocking(|env, directory| env.disk.write_atomic(&directory.join(APPROVALS_RECORDED_FILE), &[]))
                .await?;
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

    async fn write(&self, bundle: &Bundle) -> Result<(), LoadFailure> {
        let digest = bundle.digest();
        let bytes = bundle.to_bytes();
        self.blocking(move |env, directory| {
            env.disk.create_dir_all(directory)?;
            env.disk.write_atomic(&bundle_path(directory, digest), &bytes)
        })
        .await
    }

    /// Compiles a bundle and wraps it in callbacks.
    pub async fn callbacks(&self, bundle: Bundle) -> Result<Arc<WasmCallbacks>, LoadError> {
        self.callbacks_for(&self.tenant, bundle).await.inspect(|logic| self.loaded.add(&self.service.avs, logic))
    }

    async fn callbacks_for(&self, tenant: &Tenant, bundle: Bundle) -> Result<Arc<WasmCallbacks>, LoadError> {
        let plugin = self.host.load_for(tenant, bundle, &self.grants).await?;
        Ok(Arc::new(WasmCallbacks::new(plugin, self.service.clone(), Arc::clone(&self.chain))))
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

#[async_trait]
impl BundleStore for BundleFiles {
    async fn has(&self, digest: B256) -> bool {
        let listed = self
            .blocking(move |env, directory| Ok(env.disk.list(directory)?.contains(&bundle_path(directory, digest))));
        listed.await.unwrap_or(false)
    }

    async fn part(&self, digest: B256, offset: u64) -> Option<(u64, Bytes)> {
        let reading = self.blocking(move |env, directory| {
            let path = bundle_path(directory, digest);
            // `open` would create a missing file.
            if !env.disk.list(directory)?.contains(&path) {
                return Ok(None);
            }
            let file = env.disk.open(&path)?;
            let length = file.len()?;
            let left = usize::try_from(length.saturating_sub(offset)).unwrap_or(usize::MAX);
            let mut part = vec![0; left.min(PART_BYTES)];
            file.read_at(offset, &mut part)?;
            Ok((!part.is_empty()).then(|| (length, part.into())))
        });
        reading.await.ok().flatten()
    }

    async fn keep(&self, digest: B256, bytes: Bytes) -> Result<(), LoadFailure> {
        match Bundle::from_bytes(&bytes).filter(|bundle| bundle.digest() == digest) {
            Some(bundle) => self.write(&bundle).await,
            // Retryable: the member that sent the bytes is at fault, not the bundle.
            None => Err(LoadFailure::NotNow(format!("the fetched bytes do not match bundle {digest}"))),
        }
    }

    async fn is_configured(&self, digest: B256) -> Result<bool, LoadFailure> {
        Ok(self.read(digest).await?.means_the_same_as(&self.read(self.configured).await?))
    }

    async fn review(&self, digest: B256, before: B256) -> Result<Option<Asks>, LoadFailure> {
        let bundle = self.read(digest).await?;
        let manifest = self.host.check_manifest(&self.tenant, bundle.manifest(), &self.grants).map_err(load_failure)?;
        let last = Manifest::parse(self.read(before).await?.manifest()).map_err(|error| load_failure(error.into()))?;
        let new = manifest.asks_beyond(&last);
        if new.is_empty() && self.approval == Approval::Automatic {
            self.approve(digest).await?;
            return Ok(None);
        }
        let texts = |asks: Vec<Ask>| asks.iter().map(Ask::to_string).collect();
        Ok(Some(Asks { all: texts(manifest.asks()), new: texts(new), before }))
    }

    async fn load(&self, digest: B256) -> Result<Arc<dyn Callbacks>, LoadFailure> {
        Ok(self.callbacks(self.read(digest).await?).await.map_err(load_failure)?)
    }

    async fn load_shadow(&self, digest: B256, is_new: bool) -> Result<Arc<dyn ShadowLogic>, LoadFailure> {
        let mut provided = self.provided.clone();
        if let Some(store) = &provided.keyvalue {
            let copy = store.copy(&self.env, &self.directory.join(format!("{digest:x}.trial"))).await;
            provided.keyvalue = Some(copy.map_err(disk_error)?);
        }
        // Only a new version is limited to GET and HEAD: a previously active version has already sent its HTTP requests.
        let tenant = self.host.shadow_tenant(provided, is_new);
        Ok(self.callbacks_for(&tenant, self.read(digest).await?).await.map_err(load_failure)?)
    }

    async fn kept(&self) -> Result<Vec<B256>, LoadFailure> {
        let paths = self.blocking(|env, directory| env.disk.list(directory)).await?;
        // Older releases let an operator approve a bundle before the node had fetched it.
        let digest = |path: &PathBuf| digest_of(path, BUNDLE_SUFFIX).or_else(|| digest_of(path, APPROVED_SUFFIX));
        Ok(paths.iter().filter_map(digest).collect::<BTreeSet<_>>().into_iter().collect())
    }

    async fn remove(&self, digest: B256) -> Result<(), LoadFailure> {
        self.blocking(move |env, directory| {
            env.disk.remove(&approval_path(directory, digest))?;
            env.disk.remove(&bundle_path(directory, digest))
        })
        .await?;
        self.approved.write().remove(&digest);
        Ok(())
    }

    fn is_approved(&self, digest: B256) -> bool {
        self.approval == Approval::Unneeded || self.approved.read().contains(&digest)
    }

    async fn approve(&self, digest: B256) -> Result<(), LoadFailure> {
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
}

#[cfg(test)]
mod tests {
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
