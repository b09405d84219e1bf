//! Keep the machine code of loaded versions in memory while it is used, and while the budget allows it.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use eigenshift_types::B256;
use futures::future::{Either, select};
use parking_lot::Mutex;
use wasmtime::component::{Component, InstancePre};

use super::CallResources;
use super::exports::Exports;
use super::reuse::Reuse;
use crate::budget::{Account, Lease};
use crate::capability::CallState;
use crate::compile::{ComponentSource, MemoryForCompiler};
use crate::error::LoadError;
use crate::sandbox::tenant::TenantId;
use crate::text::engine_error;

/// A version leaves memory after this time without a call.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) fn image_bytes(component: &Component) -> u64 {
    let image = component.image_range();
    image.end.addr().saturating_sub(image.start.addr()) as u64
}

/// Code that is ready to run. Each running call holds a reference.
pub(crate) struct Linked {
    pub pre: InstancePre<CallState>,
    pub exports: Exports,
    /// `None` when each call gets a fresh instance.
    pub reuse: Option<Reuse>,
    /// Held so that another load of the same component finds it in memory.
    _component: Arc<Component>,
    _lease: Lease,
}

eigenshift_env::thread_safe!(Linked: pre, exports, reuse, _component, _lease);

/// The code of one loaded version.
pub(crate) struct Code {
    pub account: Arc<Account>,
    pub tenant: TenantId,
    /// The component's SHA-256.
    pub digest: B256,
    /// The memory that it takes while it is linked.
    pub bytes: u64,
    pub imports_wasi: bool,
    pub reuse_calls: u32,
    /// Code without a source is never evicted, because the disk cache may lose it.
    pub source: OnceLock<ComponentSource>,
    pub residence: Mutex<Residence>,
}

#[derive(Default)]
pub(crate) struct Residence {
    linked: Option<Arc<Linked>>,
    used_at: Duration,
    /// Whether it was called after it got its source, and so not only to be loaded.
    has_served: bool,
}

impl Code {
    pub(crate) fn link(&self, resources: &CallResources, component: Arc<Component>) -> Result<Arc<Linked>, LoadError> {
        let linker = if self.imports_wasi { &resources.wasi_linker } else { &resources.linker };
        let pre = linker.instantiate_pre(&component).map_err(|error| LoadError::WrongTypes(engine_error(&error)))?;
        let linked = Arc::new(Linked {
            exports: Exports::find(&pre)?,
            pre,
            reuse: Reuse::new(&resources.kept_instances, self.tenant, &self.account, self.reuse_calls),
            _component: component,
            _lease: self.account.cache(self.bytes),
        });
        Ok(Arc::clone(self.residence.lock().linked.get_or_insert(linked)))
    }

    pub(crate) fn resident_bytes(&self) -> u64 {
        self.residence.lock().linked.as_ref().map_or(0, |linked| image_bytes(linked.pre.component()))
    }

    /// Returns the code for a call. If it was evicted, reads it from the disk cache, or compiles it again.
    pub(super) async fn get(&self, resources: &CallResources) -> Result<Arc<Linked>, LoadError> {
        let linked = {
            let mut residence = self.residence.lock();
            residence.used_at = resources.env.clock.monotonic();
            residence.has_served = self.source.get().is_some();
            residence.linked.clone()
        };
        if let Some(linked) = linked {
            return Ok(linked);
        }
        let source = self.source.get().ok_or_else(|| LoadError::Internal("the code has no source".to_owned()))?;
        // The caller holds its lease, so the compiler might wait for the very call that waits for it.
        let memory = resources.versions.memory_for_compiler(&self.account, Duration::ZERO);
        let loading = Box::pin(resources.components.load(self.digest, source, memory));
        // So might another plugin's compiler, whose turn comes first.
        let Either::Left((loaded, _)) = select(loading, Box::pin(self.account.until_a_compiler_waits())).await else {
            return Err(LoadError::Internal("another plugin's compiler waits for this call's memory".to_owned()));
        };
        let (component, _) = loaded?;
        self.link(resources, component)
    }

    /// Drops the kept instances, and the code too if `is_needed` still holds and no call runs.
    fn evict(&self, is_needed: impl Fn() -> bool) {
        let mut residence = self.residence.lock();
        if let Some(reuse) = residence.linked.as_ref().and_then(|linked| linked.reuse.as_ref()) {
            reuse.clear();
        }
        residence.linked.take_if(|linked| Arc::strong_count(linked) == 1 && self.source.get().is_some() && is_needed());
    }
}

/// The code of all loaded versions on a host.
#[derive(Default)]
pub(crate) struct Versions(Mutex<Vec<Weak<Code>>>);

impl Versions {
    pub(crate) fn add(&self, code: &Arc<Code>) {
        let mut all = self.0.lock();
        all.retain(|code| code.strong_count() > 0);
        all.push(Arc::downgrade(code));
    }

    fn all(&self) -> Vec<Arc<Code>> {
        self.0.lock().iter().filter_map(Weak::upgrade).collect()
    }

    /// Evicts until `account` and the host are within their budgets. The AVS with the most memory pays first.
    pub(super) fn reclaim(&self, account: &Account) {
        if !account.is_overdrawn() {
            return;
        }
        let mut all = self.all();
        all.sort_by_cached_key(|code| (Reverse(code.account.memory_bytes()), code.residence.lock().used_at));
        for code in all.iter().filter(|code| code.account.is_overdrawn()) {
            code.evict(|| code.account.is_overdrawn());
        }
    }

    /// Evicts idle versions. Each AVS keeps the one that has served last, so that a rare question is answered at once.
    pub(crate) fn evict_idle(&self, now: Duration) {
        let mut all = self.all();
        all.sort_by_cached_key(|code| {
            let residence = code.residence.lock();
            Reverse((residence.has_served, residence.used_at))
        });
        let mut seen = BTreeSet::new();
        for code in all.iter().filter(|code| !seen.insert(code.tenant)) {
            if code.residence.lock().used_at + IDLE_TIMEOUT <= now {
                code.evict(|| true);
            }
        }
    }

    pub(crate) fn memory_for_compiler(
        self: &Arc<Self>,
        account: &Arc<Account>,
        max_wait: Duration,
    ) -> MemoryForCompiler {
        let versions = Arc::clone(self);
        MemoryForCompiler {
            account: Arc::clone(account),
            max_wait,
            reclaim: Arc::new(move |account: &Account| versions.reclaim(account)),
        }
    }
}
