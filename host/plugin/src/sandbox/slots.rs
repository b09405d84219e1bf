//! Share call slots and the memory for calls among tenants. A tenant is one AVS on this host.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;

use super::tenant::TenantId;

#[derive(Clone, Copy, Debug)]
pub(crate) struct SlotLimits {
    /// Maximum number of concurrent calls. The engine's pool must be at least this large.
    pub slots: usize,
    pub slots_per_tenant: usize,
    /// Total memory for all calls. All sizes in this module are in bytes.
    pub memory: u64,
    pub memory_per_tenant: u64,
}

/// Call slots and their memory. A call takes a slot together with all the memory that its manifest allows, so that a
/// growth within the manifest's limit never fails for lack of memory.
///
/// Waiting tenants are served round-robin, and no tenant holds more than its share. The last free quarter of the slots and of the memory is
/// reserved for tenants that have no running call, so that one tenant's calls cannot starve the others. A call that needs a lot of
/// memory may be overtaken by smaller calls of other tenants.
///
/// Invariants: `free` and the sum of `running` add up to the limits. The first call in a tenant's queue waits only
/// while it cannot be served.
pub(crate) struct CallSlots {
    state: Mutex<State>,
    limits: SlotLimits,
    /// Whether the tenants with running calls get equal shares of what is not reserved. Round-robin alone would favour
    /// the tenant whose calls take longest.
    has_equal_shares: bool,
}

#[derive(Default)]
struct State {
    free: SlotUsage,
    running: BTreeMap<TenantId, SlotUsage>,
    waiting: BTreeMap<TenantId, VecDeque<WaitingCall>>,
    /// The tenants that have waiting calls, each listed once. The first one is served next.
    turns: VecDeque<TenantId>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct SlotUsage {
    slots: usize,
    memory: u64,
}

struct WaitingCall {
    sender: oneshot::Sender<CallSlot>,
    memory: u64,
}

/// A slot with its memory. Dropping it returns both.
pub(crate) struct CallSlot {
    all: Arc<CallSlots>,
    tenant: TenantId,
    memory: u64,
}

impl Drop for CallSlot {
    fn drop(&mut self) {
        let mut state = self.all.state.lock();
        state.free.slots += 1;
        state.free.memory += self.memory;
        if let Some(running) = state.running.get_mut(&self.tenant) {
            running.slots -= 1;
            running.memory -= self.memory;
            if running.slots == 0 {
                state.running.remove(&self.tenant);
            }
        }
        self.all.serve(state);
    }
}

impl CallSlots {
    pub(crate) fn new(limits: SlotLimits) -> Arc<Self> {
        Self::create(limits, false)
    }

    /// Creates slots for long calls. A tenant above its share keeps its running calls, but starts no more.
    pub(crate) fn with_equal_shares(limits: SlotLimits) -> Arc<Self> {
        Self::create(limits, true)
    }

    fn create(limits: SlotLimits, has_equal_shares: bool) -> Arc<Self> {
        let free = SlotUsage { slots: limits.slots, memory: limits.memory };
        let limits = SlotLimits { slots_per_tenant: limits.slots_per_tenant.max(1), ..limits };
        Arc::new(Self { state: Mutex::new(State { free, ..State::default() }), limits, has_equal_shares })
    }

    fn reserve(&self) -> SlotUsage {
        SlotUsage { slots: self.limits.slots / 4, memory: self.limits.memory / 4 }
    }

    /// Returns the most that a tenant may hold now, unless it has only one call.
    fn allowance(&self, state: &State, tenant: TenantId) -> SlotUsage {
        let own = state.running.get(&tenant).copied().unwrap_or_default();
        let reserve = self.reserve();
        let tenants = if self.has_equal_shares { state.running.len() + usize::from(own.slots == 0) } else { 1 };
        let slots = self.limits.slots_per_tenant.min((self.limits.slots - reserve.slots) / tenants);
        let memory = self.limits.memory_per_tenant.min((self.limits.memory - reserve.memory) / tenants as u64);
        SlotUsage {
            slots: slots.min((own.slots + state.free.slots).saturating_sub(reserve.slots)),
            memory: memory.min((own.memory + state.free.memory).saturating_sub(reserve.memory)),
        }
    }

    /// Whether the tenant may now take one more slot with `memory` bytes.
    fn may_take(&self, state: &State, tenant: TenantId, memory: u64) -> bool {
        let Some(own) = state.running.get(&tenant) else {
            return state.free.slots > 0 && memory <= state.free.memory.min(self.limits.memory_per_tenant);
        };
        let allowance = self.allowance(state, tenant);
        own.slots < allowance.slots && own.memory.saturating_add(memory) <= allowance.memory
    }

    /// Returns how many calls of `memory` bytes the tenant may run now, including those that it runs. At least 1.
    pub(crate) fn capacity(&self, tenant: TenantId, memory: u64) -> usize {
        let allowance = self.allowance(&self.state.lock(), tenant);
        let fitting = usize::try_from(allowance.memory / memory.max(1)).unwrap_or(usize::MAX);
        allowance.slots.min(fitting).max(1)
    }

    fn take(self: &Arc<Self>, state: &mut State, tenant: TenantId, memory: u64) -> CallSlot {
        state.free.slots -= 1;
        state.free.memory -= memory;
        let running = state.running.entry(tenant).or_default();
        running.slots += 1;
        running.memory += memory;
        CallSlot { all: Arc::clone(self), tenant, memory }
    }

    /// Returns a slot with `memory` bytes. When there is none, returns a receiver that gets the slot later. Dropping
    /// the receiver ends the wait.
    pub(crate) fn enter(
        self: &Arc<Self>,
        tenant: TenantId,
        memory: u64,
    ) -> Result<CallSlot, oneshot::Receiver<CallSlot>> {
        let mut state = self.state.lock();
        if !state.waiting.contains_key(&tenant) && self.may_take(&state, tenant, memory) {
            return Ok(self.take(&mut state, tenant, memory));
        }
        let (sender, receiver) = oneshot::channel();
        let own = state.waiting.entry(tenant).or_default();
        own.push_back(WaitingCall { sender, memory });
        if own.len() == 1 {
            state.turns.push_back(tenant);
        }
        Err(receiver)
    }

    /// Gives free slots to waiting calls, round-robin, one slot per tenant in each round. Ends when no waiting tenant can take a slot.
    fn serve(self: &Arc<Self>, mut state: MutexGuard<'_, State>) {
        let mut granted_slots = Vec::new();
        let mut skipped_tenants = 0;
        while skipped_tenants < state.turns.len()
            && let Some(tenant) = state.turns.pop_front()
        {
            let Some(own) = state.waiting.get_mut(&tenant) else { continue };
            own.retain(|waiting| !waiting.sender.is_closed());
            let Some(memory) = own.front().map(|waiting| waiting.memory) else {
                state.waiting.remove(&tenant);
                continue;
            };
            state.turns.push_back(tenant);
            if !self.may_take(&state, tenant, memory) {
                skipped_tenants += 1;
                continue;
            }
            skipped_tenants = 0;
            let first = state.waiting.get_mut(&tenant).and_then(VecDeque::pop_front);
            let slot = self.take(&mut state, tenant, memory);
            granted_slots.extend(first.map(|first| (first.sender, slot)));
            if state.waiting.get(&tenant).is_some_and(VecDeque::is_empty) {
                state.waiting.remove(&tenant);
                state.turns.pop_back();
            }
        }
        // Release the lock before sending. When a caller has just stopped waiting, sending drops the slot, and that
        // takes the lock.
        drop(state);
        for (sender, slot) in granted_slots {
            let _ = sender.send(slot);
        }
    }

    /// Returns the number of slots and the bytes of memory that a tenant holds.
    pub(crate) fn held(&self, tenant: TenantId) -> (usize, u64) {
        let own = self.state.lock().running.get(&tenant).copied().unwrap_or_default();
        (own.slots, own.memory)
    }

    /// Returns what is free and what all tenants hold together.
    #[cfg(test)]
    fn counts(&self) -> (SlotUsage, SlotUsage) {
        let state = self.state.lock();
        let running = state.running.values().fold(SlotUsage::default(), |sum, held| SlotUsage {
            slots: sum.slots + held.slots,
            memory: sum.memory + held.memory,
        });
        (state.free, running)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    const HOG: TenantId = TenantId(1);
    const OTHER: TenantId = TenantId(2);

    fn limited(slots: usize, slots_per_tenant: usize, memory: u64, memory_per_tenant: u64) -> Arc<CallSlots> {
        CallSlots::new(SlotLimits { slots, slots_per_tenant, memory, memory_per_tenant })
    }

    fn slots(slots: usize, per_tenant: usize) -> Arc<CallSlots> {
        limited(slots, per_tenant, 1000, 1000)
    }

    #[test]
    fn a_tenant_that_takes_all_it_can_leaves_a_quarter_for_new_tenants() {
        let all = slots(8, 8);
        let held: Vec<CallSlot> = std::iter::from_fn(|| all.enter(HOG, 1).ok()).collect();
        assert_eq!(held.len(), 6, "a quarter is kept");
        assert!(all.enter(OTHER, 1).is_ok());
        assert!(all.enter(TenantId(3), 1).is_ok());
    }

    #[test]
    fn a_quarter_of_memory_is_kept_for_new_tenants_and_no_tenant_exceeds_its_share() {
        let all = limited(100, 100, 80, 80);
        let held: Vec<CallSlot> = std::iter::from_fn(|| all.enter(HOG, 10).ok()).collect();
        assert_eq!(held.len(), 6, "a quarter is kept");
        assert!(all.enter(OTHER, 20).is_ok());
        let half = limited(100, 100, 80, 40);
        let held: Vec<CallSlot> = std::iter::from_fn(|| half.enter(HOG, 10).ok()).collect();
        assert_eq!(held.len(), 4, "its share");
    }

    #[test]
    fn a_call_that_waits_for_memory_is_served_when_enough_is_free() {
        let all = limited(100, 100, 80, 80);
        let mut held: Vec<CallSlot> = std::iter::from_fn(|| all.enter(HOG, 20).ok()).collect();
        assert_eq!(held.len(), 3);
        let mut large = all.enter(OTHER, 60).err().unwrap();
        let small = all.enter(TenantId(3), 20).unwrap_or_else(|_| unreachable!());
        drop(held.pop());
        assert!(large.try_recv().is_err(), "there are 20");
        drop(held.pop());
        drop(small);
        let slot = large.try_recv().expect("60 are free");
        assert_eq!(all.counts().0.memory, 0);
        drop((slot, held));
        assert_eq!(all.counts(), (SlotUsage { slots: 100, memory: 80 }, SlotUsage::default()));
    }

    #[test]
    fn tenants_that_wait_are_served_in_turn_however_many_calls_each_has() {
        let all = slots(1, 8);
        let first = all.enter(HOG, 1).unwrap_or_else(|_| unreachable!());
        let mut hogs: Vec<_> = (0..3).filter_map(|_| all.enter(HOG, 1).err()).collect();
        let mut other = all.enter(OTHER, 1).err().unwrap();
        drop(first);
        let slot = hogs[0].try_recv().unwrap();
        drop(slot);
        let slot = other.try_recv().expect("not behind the other two of the first tenant");
        drop(slot);
        assert!(hogs[1].try_recv().is_ok());
    }

    #[test]
    fn a_call_that_stops_waiting_takes_no_slot() {
        let all = slots(1, 1);
        let first = all.enter(HOG, 1).unwrap_or_else(|_| unreachable!());
        drop(all.enter(HOG, 1));
        let mut other = all.enter(OTHER, 1).err().unwrap();
        drop(first);
        assert!(other.try_recv().is_ok());
        assert_eq!(all.counts().0, SlotUsage { slots: 1, memory: 1000 });
    }

    #[test]
    fn a_tenant_that_came_first_falls_back_to_an_equal_share_as_its_calls_end() {
        // Slots are scarce in the first case, and memory in the second.
        for (slots, memory) in [(16, 1000), (1000, 16)] {
            let limits = SlotLimits { slots, slots_per_tenant: slots, memory, memory_per_tenant: memory };
            let all = CallSlots::with_equal_shares(limits);
            assert_eq!(all.capacity(HOG, 1), 12);
            let first: Vec<CallSlot> = std::iter::from_fn(|| all.enter(HOG, 1).ok()).collect();
            let _backlog: Vec<_> = [HOG, OTHER].repeat(20).into_iter().map(|tenant| all.enter(tenant, 1)).collect();
            assert_eq!((all.held(HOG).0, all.held(OTHER).0), (12, 1));
            drop(first);
            assert_eq!((all.held(HOG).0, all.held(OTHER).0), (6, 6));
            assert_eq!(all.capacity(OTHER, 1), 6);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn limits_hold_and_no_call_waits_that_could_be_served(steps in proptest::collection::vec((0..4_u64, 0..3_u8), 1..200)) {
            let all = limited(5, 3, 14, 9);
            let mut held: Vec<CallSlot> = Vec::new();
            let mut waiting: Vec<(TenantId, oneshot::Receiver<CallSlot>)> = Vec::new();
            for (tenant, what) in steps {
                // All calls of a tenant need the same memory. Otherwise a large call could keep smaller ones behind it
                // waiting.
                let memory = 1 + tenant;
                let tenant = TenantId(tenant);
                match what {
                    0 => match all.enter(tenant, memory) {
                        Ok(slot) => held.push(slot),
                        Err(receiver) => waiting.push((tenant, receiver)),
                    },
                    1 => drop(held.pop()),
                    _ => drop(waiting.pop()),
                }
                waiting = waiting
                    .into_iter()
                    .filter_map(|(tenant, mut receiver)| match receiver.try_recv() {
                        Ok(slot) => {
                            held.push(slot);
                            None
                        }
                        Err(_) => Some((tenant, receiver)),
                    })
                    .collect();
                let (free, running) = all.counts();
                prop_assert_eq!((free.slots + running.slots, free.memory + running.memory), (5, 14));
                prop_assert_eq!(running.slots, held.len());
                prop_assert_eq!(running.memory, held.iter().map(|slot| slot.memory).sum::<u64>());
                let state = all.state.lock();
                prop_assert!(state.running.values().all(|own| own.slots <= 3 && own.memory <= 9));
                for (tenant, receiver) in &waiting {
                    let could = all.may_take(&state, *tenant, 1 + tenant.0);
                    prop_assert!(!could || receiver.is_terminated(), "{:?} could be served", tenant);
                }
            }
        }
    }
}
