//! Compile each component once, however many bundles contain it.

use std::collections::{BTreeSet, HashMap};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use eigenshift_env::Pool;
use eigenshift_types::{B256, Bytes, sha256};
use parking_lot::Mutex;
use wasmtime::component::Component;

use super::{ComponentLoader, Origin};
use crate::error::LoadError;

/// A component that is in use or being loaded. The first load holds the lock, so that a second load waits for it. The reference is `Weak`,
/// so the component stays in memory only while a plugin uses it.
type SharedComponent = Arc<tokio::sync::Mutex<Weak<Component>>>;

/// The components of a host, keyed by digest.
pub(crate) struct Components {
    loader: Arc<ComponentLoader>,
    pool: Pool,
    known: Mutex<HashMap<B256, SharedComponent>>,
}

impl Components {
    pub(crate) fn new(loader: ComponentLoader, pool: Pool) -> Self {
        Self { loader: Arc::new(loader), pool, known: Mutex::default() }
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
    pub(crate) async fn load(&self, bytes: Bytes) -> Result<(Arc<Component>, Origin), LoadError> {
        let digest = sha256(&bytes);
        let shared = Arc::clone(self.known.lock().entry(digest).or_default());
        let mut known = shared.lock().await;
        if let Some(component) = known.upgrade() {
            return Ok((component, Origin::Memory));
        }
        let loader = Arc::clone(&self.loader);
        let in_use = self.in_use();
        let cancel = CancelOnDrop::default();
        let cancelled = Arc::clone(&cancel.0);
        let loaded = self.run(move || loader.load(digest, &bytes, &in_use, &cancelled)).await;
        drop(cancel);
        let result = loaded.map(|(component, origin)| {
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

    /// Returns the components that a loaded plugin uses or that are being loaded.
    fn in_use(&self) -> BTreeSet<B256> {
        self.known.lock().iter().filter(|(_, shared)| is_in_use(shared)).map(|(digest, _)| *digest).collect()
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
