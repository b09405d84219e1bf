//! Reuse instances across calls, for plugin bundles that enable this (`runtime.reuse-calls` in `avs.toml`).
//!
//! JavaScript and Python plugins contain an interpreter, which takes longer to start than most calls take. Earlier
//! calls leave data in the memory of a kept instance, and later calls can read it. So an instance serves only one callback of one
//! bundle. It is dropped after a limited number of calls, or as soon as a call fails.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use wasmtime::Store;
use wasmtime::component::Instance;

use crate::budget::{Account, Lease};
use crate::capability::CallState;
use crate::sandbox::tenant::TenantId;

/// An instance between two calls.
pub(crate) struct KeptInstance {
    pub store: Store<CallState>,
    pub instance: Instance,
    /// Fuel consumed by instantiation. Every later call is charged for it again, so that it has the same budget as in a fresh instance.
    pub start_fuel: u64,
    /// Number of calls served so far.
    pub served: u32,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct KeepLimits {
    pub instances: usize,
    pub instances_per_tenant: usize,
    /// Total memory of all kept instances.
    pub bytes: u64,
}

struct Entry {
    bundle: Arc<ReusingBundle>,
    export: &'static str,
    bytes: u64,
    kept: KeptInstance,
    _lease: Lease,
}

/// All kept instances of a host, oldest first.
pub(crate) struct KeptInstances {
    limits: KeepLimits,
    entries: Mutex<Vec<Entry>>,
}

impl KeptInstances {
    pub(crate) fn new(limits: KeepLimits) -> Arc<Self> {
        Arc::new(Self { limits, entries: Mutex::default() })
    }

    /// Returns the index of the next instance to evict, or `None` if all limits are met. If the tenant (AVS) `newest` has too many
    /// instances, its oldest one is evicted. If the host-wide instance or memory limit is exceeded, the tenant with the most instances
    /// loses its oldest one.
    fn next_to_evict(&self, entries: &[Entry], newest: TenantId) -> Option<usize> {
        let mut counts = BTreeMap::<TenantId, usize>::new();
        for entry in entries {
            *counts.entry(entry.bundle.tenant).or_default() += 1;
        }
        let bytes = entries.iter().fold(0_u64, |sum, entry| sum.saturating_add(entry.bytes));
        let tenant = if counts.get(&newest).is_some_and(|count| *count > self.limits.instances_per_tenant) {
            newest
        } else if entries.len() > self.limits.instances || bytes > self.limits.bytes {
            counts.iter().max_by_key(|(_, count)| **count).map(|(tenant, _)| *tenant)?
        } else {
            return None;
        };
        entries.iter().position(|entry| entry.bundle.tenant == tenant)
    }

    fn put(&self, entry: Entry) {
        // Dropping an instance takes time, so drop the removed ones after the lock is released.
        let mut removed = Vec::new();
        let mut entries = self.entries.lock();
        let tenant = entry.bundle.tenant;
        entries.push(entry);
        while let Some(position) = self.next_to_evict(&entries, tenant) {
            removed.push(entries.remove(position));
        }
        drop(entries);
    }
}

struct ReusingBundle {
    account: Arc<Account>,
    tenant: TenantId,
    /// Maximum number of calls per instance.
    calls: u32,
}

/// Keeps instances of one bundle between calls. Dropping this also drops the instances. It outlives all calls of the bundle.
pub(crate) struct Reuse {
    all: Arc<KeptInstances>,
    bundle: Arc<ReusingBundle>,
}

impl Drop for Reuse {
    fn drop(&mut self) {
        self.clear();
    }
}

impl Reuse {
    pub(super) fn clear(&self) {
        let mut entries = self.all.entries.lock();
        let removed: Vec<Entry> = entries.extract_if(.., |entry| Arc::ptr_eq(&entry.bundle, &self.bundle)).collect();
        drop(entries);
        drop(removed);
    }

    /// `calls` is how many calls one instance serves. Returns `None` if that is at most 1, so that every call gets a fresh instance.
    pub(crate) fn new(all: &Arc<KeptInstances>, tenant: TenantId, account: &Arc<Account>, calls: u32) -> Option<Self> {
        let bundle = Arc::new(ReusingBundle { account: Arc::clone(account), tenant, calls });
        (calls > 1).then(|| Self { all: Arc::clone(all), bundle })
    }

    pub(crate) fn for_call(&self, export: &'static str) -> CallReuse {
        CallReuse { all: Arc::clone(&self.all), bundle: Arc::clone(&self.bundle), export }
    }
}

/// Takes a kept instance for one call, and keeps the call's instance afterwards.
pub(crate) struct CallReuse {
    all: Arc<KeptInstances>,
    bundle: Arc<ReusingBundle>,
    export: &'static str,
}

impl CallReuse {
    /// Takes the most recently used instance, whose memory is the most likely to be in the CPU cache.
    pub(crate) fn take(&self) -> Option<KeptInstance> {
        let mut entries = self.all.entries.lock();
        let is_matching = |entry: &Entry| entry.export == self.export && Arc::ptr_eq(&entry.bundle, &self.bundle);
        let position = entries.iter().rposition(is_matching)?;
        Some(entries.remove(position).kept)
    }

    /// Keeps an instance after a successful call, unless it has served all its calls.
    pub(crate) fn keep(self, mut kept: KeptInstance) {
        kept.served = kept.served.saturating_add(1);
        let state = kept.store.data_mut();
        if kept.served >= self.bundle.calls || !state.end() {
            return;
        }
        let bytes = u64::try_from(state.memory.used).unwrap_or(u64::MAX);
        let Self { all, bundle, export } = self;
        let lease = bundle.account.cache(bytes + state.handle_bytes());
        all.put(Entry { bundle, export, bytes, kept, _lease: lease });
    }
}
