//! Compile each component once, however many bundles contain it.

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use eigenshift_env::Pool;
use eigenshift_types::{B256, Bytes, CollectTree, sha256};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use wasmtime::component::Component;

use super::{CompileLimits, ComponentLoader, ComponentSource, MemoryForCompiler, Origin};
use crate::error::LoadError;

/// Maximum number of jobs queued for a compile thread.
const MAX_QUEUED_JOBS: usize = 32;

/// The memory of a first attempt: this much, and the factor times the component's size. Reserving the whole limit would slow down the
/// calls of all AVSs during each compilation.
const USUAL_BASE_BYTES: u64 = 192 * 1024 * 1024;
const USUAL_FACTOR: u64 = 64;

/// A component that is in use or being loaded. The first load holds the lock, so that a second load waits for it. The reference is `Weak`,
/// so the component stays in memory only while a plugin uses it.
type SharedComponent = Arc<tokio::sync::Mutex<Weak<Component>>>;

/// The components of a host, keyed by digest.
pub(crate) struct Components {
    loader: Arc<ComponentLoader>,
    pool: Pool,
    /// Has one permit less than the pool has threads, so that a cached component never waits for a compilation.
    compilers: Arc<Semaphore>,
    known: Mutex<HashMap<B256, SharedComponent>>,
}

impl Components {
    /// Starts the threads for this many concurrent compilations.
    pub(crate) fn start(loader: ComponentLoader, compilers: usize) -> io::Result<Self> {
        let pool = loader.env.threads.pool("compile", compilers.saturating_add(1), MAX_QUEUED_JOBS)?;
        let compilers = Arc::new(Semaphore::new(compilers));
        Ok(Self { loader: Arc::new(loader), pool, compilers, known: Mutex::default() })
    }

    pub(crate) fn has_cache(&self) -> bool {
        self.loader.cache.is_some()
    }

    pub(crate) fn set_limits(&self, limits: CompileLimits) {
        *self.loader.limits.lock() = limits;
    }

    /// Runs work on a compile thread, because it would block an async thread for too long.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, LoadError> + Send + 'static,
    ) -> Result<T, LoadError> {
        let done = self.pool.run(work).await;
        done.unwrap_or_else(|closed| Err(LoadError::Internal(closed.to_string())))
    }

    /// Returns a component's machine code: from memory, from the cache, or newly compiled.
    pub(crate) async fn load(
        &self,
        digest: B256,
        source: &ComponentSource,
        memory: MemoryForCompiler,
    ) -> Result<(Arc<Component>, Origin), LoadError> {
        let shared = Arc::clone(self.known.lock().entry(digest).or_default());
        let mut known = shared.lock().await;
        if let Some(component) = known.upgrade() {
            return Ok((component, Origin::Memory));
        }
        let result = self.read_or_compile(digest, source, memory).await.map(|(component, origin)| {
            let component = Arc::new(component);
            *known = Arc::downgrade(&component);
            (component, origin)
        });
        drop(known);
        drop(shared);
        // Drop the entries that no plugin uses and no load waits for.
        self.known.lock().retain(|_, shared| Arc::strong_count(shared) > 1 || is_in_use(shared));
        result
    }

    async fn read_or_compile(
        &self,
        digest: B256,
        source: &ComponentSource,
        memory: MemoryForCompiler,
    ) -> Result<(Component, Origin), LoadError> {
        let loader = Arc::clone(&self.loader);
        if let Some(component) = self.run(move || Ok(loader.cached(digest))).await? {
            return Ok((component, Origin::Disk));
        }
        if self.compilers.available_permits() == 0 {
            tracing::info!(component = %digest, "waiting for the compiler, which is busy with another plugin");
        }
        let permit = Arc::clone(&self.compilers).acquire_owned().await;
        let permit = Arc::new(permit.map_err(|closed| LoadError::Internal(closed.to_string()))?);
        let source = Arc::clone(source);
        let bytes = self.run(move || Ok(source().filter(|bytes| sha256(bytes) == digest))).await?;
        let bytes =
            bytes.ok_or_else(|| LoadError::Internal("the component's file is missing or damaged".to_owned()))?;
        tracing::info!(component = %digest, bytes = bytes.len(), "compiling the plugin; a large one can take minutes");
        let usual = USUAL_BASE_BYTES + USUAL_FACTOR * bytes.len() as u64;
        let mut compiled = self.compile(digest, bytes.clone(), usual, memory.clone(), Arc::clone(&permit)).await;
        if matches!(compiled, Err(LoadError::CompilerLacksMemory { free_mib }) if free_mib == usual >> 20) {
            compiled = self.compile(digest, bytes, u64::MAX, memory, permit).await;
        }
        Ok((compiled?, Origin::Compiled))
    }

    /// Waits for up to `wanted` bytes of memory, and makes one attempt with them.
    async fn compile(
        &self,
        digest: B256,
        bytes: Bytes,
        wanted: u64,
        memory: MemoryForCompiler,
        permit: Arc<OwnedSemaphorePermit>,
    ) -> Result<Component, LoadError> {
        let max_memory = self.loader.limits.lock().memory_bytes;
        let (lease, reserved) = memory.account.reserve_for_compiler(wanted.min(max_memory), memory.max_wait).await;
        let loader = Arc::clone(&self.loader);
        let in_use = self.in_use();
        let cancel = CancelOnDrop::default();
        let cancelled = Arc::clone(&cancel.0);
        let compiling = self.run(move || {
            // A cancelled compilation keeps both until it has ended. The lease also covers this process's copies of the code.
            let _held = (permit, lease);
            (memory.reclaim)(&memory.account);
            loader.compile(digest, &bytes, &in_use, &cancelled, reserved)
        });
        compiling.await
    }

    /// Returns the components that a loaded plugin uses or that are being loaded.
    fn in_use(&self) -> BTreeSet<B256> {
        self.known.lock().iter().filter(|(_, shared)| is_in_use(shared)).map(|(digest, _)| *digest).collect_tree()
    }
}

/// Returns true if a loaded plugin uses the component, or if the component is being compiled.
fn is_in_use(shared: &SharedComponent) -> bool {
    shared.try_lock().map_or(true, |component| component.strong_count() > 0)
}

/// Stops the compiler when the load that waits for it is dropped.
#[derive(Default)]
struct CancelOnDrop(Arc<AtomicBool>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Release);
    }
}
