//! Decide whether a call fits into the host's slots and memory.
//!
//! A call reserves all memory that its manifest allows. Otherwise growing within that limit could fail on one operator and succeed on
//! another. No call is preempted, so these rules keep capacity for AVSs that are not running yet:
//!
//! - Only a tenant's first call of a class may use the last quarter of any resource.
//! - Long calls get half of the memory, in equal shares. Round-robin alone would favour the tenant whose calls take longest.
//! - An AVS with neighbours borrows at most half of the memory.
//! - One short and one long call always fit, however small the budget is.
//!
//! Shared maps and events count like running calls. Kept instances and the code of idle versions use what is left, and keep no call
//! waiting.
//!
//! A compiler gets up to three quarters of the memory. While it waits for them, calls cannot take them, except a tenant's first long
//! call, which could otherwise wait for minutes. Short calls give way only once the long calls leave enough.

use std::collections::BTreeMap;

use eigenshift_types::B256;

use crate::sandbox::tenant::TenantId;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Class {
    Short,
    Long,
}

/// What `HostOptions` allows the calls of one class, whatever the budget is. All sizes in this module are in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ceilings {
    /// The engine's pool must have this many.
    pub slots: u64,
    pub slots_per_tenant: u64,
    pub guest_bytes: u64,
    pub guest_bytes_per_tenant: u64,
}

/// What one call needs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Claim {
    pub avs: TenantId,
    /// Differs from `avs` in a shadow test, which has its own slots.
    pub tenant: TenantId,
    pub class: Class,
    pub guest_bytes: u64,
    /// For arguments, handles and HTTP bodies.
    pub host_bytes: u64,
    /// The component's code cannot be evicted during the call. Concurrent calls pay for it once.
    pub component: B256,
    pub code_bytes: u64,
}

impl Claim {
    const fn bytes(&self) -> u64 {
        self.guest_bytes + self.host_bytes
    }
}

#[derive(Clone, Copy)]
pub(super) enum Held {
    Call(Claim),
    Compiler(TenantId, u64),
    /// What a compiler waits for.
    Promise(TenantId, u64),
    Cache(TenantId, u64),
    /// Maps and events.
    Data(TenantId, u64),
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Calls {
    slots: u64,
    guest_bytes: u64,
    bytes: u64,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Memory {
    calls: u64,
    compiler: u64,
    promised: u64,
    cached: u64,
    /// The part of `cached` that cannot be evicted: the code of running calls, and `data`.
    pinned: u64,
    data: u64,
}

/// One resource, as a call sees it.
struct Resource {
    total: u64,
    used: u64,
    /// What the call's tenant holds, and may hold.
    own: u64,
    max_own: u64,
    /// The number of tenants with equal shares.
    parts: u64,
    per_call: u64,
}

impl Resource {
    const fn fits_first_call(&self) -> bool {
        self.used + self.per_call <= self.total
    }

    fn further_calls(&self) -> u64 {
        let lendable = self.total - self.total / 4;
        let share = self.max_own.min(lendable / self.parts);
        share.saturating_sub(self.own).min(lendable.saturating_sub(self.used)) / self.per_call.max(1)
    }
}

/// Invariant: `all` is the sum of `by_avs`, and no map but `max_by_avs` has an entry that is zero.
pub(super) struct Shares {
    pub memory: u64,
    short: Ceilings,
    long: Ceilings,
    /// All AVSs, each with its operator's limit.
    max_by_avs: BTreeMap<TenantId, Option<u64>>,
    all: Memory,
    by_avs: BTreeMap<TenantId, Memory>,
    calls: BTreeMap<(Class, TenantId), Calls>,
    calls_by_code: BTreeMap<(TenantId, B256, u64), u64>,
}

fn update<K: Ord, V: Default + PartialEq>(map: &mut BTreeMap<K, V>, key: K, change: impl FnOnce(&mut V)) {
    let mut value = map.remove(&key).unwrap_or_default();
    change(&mut value);
    if value != V::default() {
        map.insert(key, value);
    }
}

impl Shares {
    pub(super) fn new(memory: u64, short: Ceilings, long: Ceilings) -> Self {
        Self {
            memory,
            short,
            long,
            max_by_avs: BTreeMap::new(),
            all: Memory::default(),
            by_avs: BTreeMap::new(),
            calls: BTreeMap::new(),
            calls_by_code: BTreeMap::new(),
        }
    }

    pub(super) fn set_max(&mut self, avs: TenantId, max: Option<u64>) {
        self.max_by_avs.insert(avs, max);
    }

    pub(super) fn close(&mut self, avs: TenantId) {
        self.max_by_avs.remove(&avs);
    }

    pub(super) fn max_of(&self, avs: TenantId) -> u64 {
        let default = if self.max_by_avs.len() > 1 { self.memory / 2 } else { self.memory };
        self.max_by_avs.get(&avs).copied().flatten().unwrap_or(default).min(self.memory)
    }

    pub(super) fn add(&mut self, held: &Held) {
        self.change(held, |sum, part| *sum += part);
    }

    pub(super) fn remove(&mut self, held: &Held) {
        self.change(held, |sum, part| *sum -= part);
    }

    fn change(&mut self, held: &Held, apply: fn(&mut u64, u64)) {
        let (avs, part) = match *held {
            Held::Compiler(avs, compiler) => (avs, Memory { compiler, ..Memory::default() }),
            Held::Promise(avs, promised) => (avs, Memory { promised, ..Memory::default() }),
            Held::Cache(avs, cached) => (avs, Memory { cached, ..Memory::default() }),
            Held::Data(avs, data) => (avs, Memory { cached: data, pinned: data, data, ..Memory::default() }),
            Held::Call(claim) => {
                update(&mut self.calls, (claim.class, claim.tenant), |calls| {
                    apply(&mut calls.slots, 1);
                    apply(&mut calls.guest_bytes, claim.guest_bytes);
                    apply(&mut calls.bytes, claim.bytes());
                });
                let before = self.unpinned_code(&claim);
                update(&mut self.calls_by_code, (claim.avs, claim.component, claim.code_bytes), |calls| {
                    apply(calls, 1)
                });
                let pinned = before.abs_diff(self.unpinned_code(&claim));
                (claim.avs, Memory { calls: claim.bytes(), pinned, ..Memory::default() })
            }
        };
        let change = |sum: &mut Memory| {
            apply(&mut sum.calls, part.calls);
            apply(&mut sum.compiler, part.compiler);
            apply(&mut sum.promised, part.promised);
            apply(&mut sum.cached, part.cached);
            apply(&mut sum.pinned, part.pinned);
            apply(&mut sum.data, part.data);
        };
        change(&mut self.all);
        update(&mut self.by_avs, avs, change);
    }

    fn unpinned_code(&self, claim: &Claim) -> u64 {
        if self.calls_by_code.contains_key(&(claim.avs, claim.component, claim.code_bytes)) {
            0
        } else {
            claim.code_bytes
        }
    }

    fn of_avs(&self, avs: TenantId) -> Memory {
        self.by_avs.get(&avs).copied().unwrap_or_default()
    }

    fn of_tenant(&self, class: Class, tenant: TenantId) -> Calls {
        self.calls.get(&(class, tenant)).copied().unwrap_or_default()
    }

    /// The tenant's running calls of the same class.
    pub(super) fn running(&self, claim: &Claim) -> u64 {
        self.of_tenant(claim.class, claim.tenant).slots
    }

    fn of_class(&self, class: Class) -> impl Iterator<Item = &Calls> {
        self.calls.iter().filter(move |((other, _), _)| *other == class).map(|(_, calls)| calls)
    }

    /// Returns what running and waiting compilers leave to a call.
    fn memory_for(&self, class: Class, is_first: bool) -> u64 {
        let memory = self.memory.saturating_sub(self.all.compiler);
        let rest = memory.saturating_sub(self.all.promised);
        let gives_way = match class {
            Class::Short => self.of_class(Class::Long).map(|calls| calls.bytes).sum::<u64>() + self.all.pinned <= rest,
            Class::Long => !is_first,
        };
        if gives_way { rest } else { memory }
    }

    /// Returns the slots of the call's class first, and then the kinds of memory.
    fn resources(&self, claim: &Claim, is_first: bool) -> [Resource; 4] {
        let class = || self.of_class(claim.class);
        let own = self.of_tenant(claim.class, claim.tenant);
        let memory = self.memory_for(claim.class, is_first);
        let (ceilings, class_memory, parts) = match claim.class {
            Class::Short => (self.short, memory, 1),
            Class::Long if is_first => (self.long, self.memory / 2, 1),
            Class::Long => (self.long, memory / 2, class().count() as u64 + u64::from(own.slots == 0)),
        };
        let of_class = |field: fn(&Calls) -> u64, total, max_own, per_call| Resource {
            total,
            used: class().map(field).sum(),
            own: field(&own),
            max_own,
            parts,
            per_call,
        };
        let reserved = |memory: Memory| memory.calls + memory.pinned + self.unpinned_code(claim);
        [
            of_class(|calls| calls.slots, ceilings.slots, ceilings.slots_per_tenant, 1),
            of_class(
                |calls| calls.guest_bytes,
                ceilings.guest_bytes,
                ceilings.guest_bytes_per_tenant,
                claim.guest_bytes,
            ),
            of_class(|calls| calls.bytes, class_memory, class_memory, claim.bytes()),
            Resource {
                total: memory,
                used: reserved(self.all),
                own: reserved(self.of_avs(claim.avs)),
                max_own: self.max_of(claim.avs),
                parts: 1,
                per_call: claim.bytes(),
            },
        ]
    }

    fn suffices(&self, resource: &Resource, claim: &Claim) -> bool {
        if self.running(claim) == 0 { resource.fits_first_call() } else { resource.further_calls() > 0 }
    }

    pub(super) fn fits(&self, claim: &Claim) -> bool {
        let is_alone = self.of_class(claim.class).next().is_none();
        let last_quarter = self.memory.saturating_sub(self.all.compiler + self.all.data) / 4;
        // A long call that fits into the last quarter need not exceed the budget, because short calls end soon.
        let cannot_wait = claim.class == Class::Short || claim.bytes() + claim.code_bytes > last_quarter;
        let is_first = self.running(claim) == 0;
        (is_alone && cannot_wait)
            || self.resources(claim, is_first).iter().all(|resource| self.suffices(resource, claim))
    }

    pub(super) fn has_slot(&self, claim: &Claim) -> bool {
        let [slots, ..] = self.resources(claim, false);
        self.suffices(&slots, claim)
    }

    pub(super) fn capacity(&self, claim: &Claim) -> u64 {
        let further = self.resources(claim, false).iter().map(Resource::further_calls).min();
        (self.running(claim) + further.unwrap_or(0)).max(1)
    }

    pub(super) fn calls_of(&self, tenant: TenantId) -> (u64, u64) {
        let [short, long] = [Class::Short, Class::Long].map(|class| self.of_tenant(class, tenant));
        (short.slots + long.slots, short.guest_bytes + long.guest_bytes)
    }

    pub(super) const fn max_for_compiler(&self) -> u64 {
        self.memory.saturating_sub(self.all.data) / 4 * 3
    }

    /// The memory that is unused, or that eviction can free.
    pub(super) const fn free(&self) -> u64 {
        self.memory.saturating_sub(self.all.calls + self.all.pinned + self.all.compiler)
    }

    pub(super) fn memory_of(&self, avs: TenantId) -> u64 {
        let own = self.of_avs(avs);
        own.calls + own.compiler + own.cached
    }

    pub(super) fn is_overdrawn(&self, avs: TenantId) -> bool {
        let own = self.of_avs(avs);
        own.calls + own.cached > self.max_of(avs) || self.all.calls + self.all.compiler + self.all.cached > self.memory
    }
}
