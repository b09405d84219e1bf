//! The host's budget, and each AVS's part of it. An exhausted budget delays a call, or fails it as the node's fault. It never changes
//! a result, so operators may have different budgets.
//!
//! - `limits`: what the operator sets.
//! - `shares`: the rules for call slots and memory.
//! - `rate`: the rates of chain reads and log bytes.
//! - `requests`: which requests to chains are charged, and who waits for them.
//! - this module: an AVS's [`Account`], and the [`Lease`]s that it takes.

mod limits;
mod rate;
mod requests;
mod shares;

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_env::Clock;
use eigenshift_types::logic::BudgetUse;
use futures::future::{Either, select};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Semaphore, oneshot};

pub use self::limits::{HostBudget, TenantLimits};
use self::rate::SharedRate;
pub use self::requests::BudgetHandle;
pub(crate) use self::requests::Working;
pub(crate) use self::shares::{Ceilings, Claim, Class};
use self::shares::{Held, Shares};
use crate::sandbox::tenant::TenantId;

/// How long a limit is reported after an AVS has reached it. It is logged at most this often, too.
const REPORT_PERIOD: Duration = Duration::from_secs(600);

/// The operator's limits, named by their configuration keys.
pub(crate) const MEMORY: &str = "max-memory-bytes";
pub(crate) const CALLS: &str = "max-concurrent-calls";
pub(crate) const CHAIN_READS: &str = "max-chain-reads-per-second";
const LOG_BYTES: &str = "max-log-bytes-per-second";

pub(crate) struct Budget {
    clock: Arc<dyn Clock>,
    state: Mutex<State>,
}

eigenshift_env::thread_safe!(Budget: clock, state);

/// Invariant: the first call in a queue waits only while it cannot start.
struct State {
    limits: HostBudget,
    shares: Shares,
    /// One queue for each tenant and class that has waiting calls. The first one is served next.
    waiting: VecDeque<VecDeque<(Claim, oneshot::Sender<Lease>)>>,
    /// Waiting compilers, each with the bytes that it needs. They are served before calls.
    compilers: VecDeque<(TenantId, u64, oneshot::Sender<Lease>)>,
    chain_reads: SharedRate,
    /// The requests of callbacks that never wait. It only tells when to report them.
    callback_reads: SharedRate,
    log_bytes: SharedRate,
}

impl State {
    /// A tenant's first call has precedence over the further calls of others, which could otherwise starve a large one.
    fn may_start(&self, claim: &Claim) -> bool {
        let has_precedence = |(other, sender): &(Claim, oneshot::Sender<Lease>)| {
            other.class == claim.class && self.shares.running(other) == 0 && !sender.is_closed()
        };
        self.shares.fits(claim)
            && (self.shares.running(claim) == 0 || !self.waiting.iter().filter_map(VecDeque::front).any(has_precedence))
    }
}

impl Budget {
    pub(crate) fn new(clock: Arc<dyn Clock>, limits: HostBudget, short: Ceilings, long: Ceilings) -> Arc<Self> {
        let state = State {
            limits,
            shares: Shares::new(limits.memory_bytes, short, long),
            waiting: VecDeque::new(),
            compilers: VecDeque::new(),
            chain_reads: SharedRate::default(),
            callback_reads: SharedRate::default(),
            log_bytes: SharedRate::default(),
        };
        Arc::new(Self { clock, state: Mutex::new(state) })
    }

    pub(crate) fn limits(&self) -> HostBudget {
        self.state.lock().limits
    }

    pub(crate) fn set_limits(self: &Arc<Self>, limits: HostBudget) {
        let mut state = self.state.lock();
        state.limits = limits;
        state.shares.memory = limits.memory_bytes;
        self.serve(state);
    }

    pub(crate) fn open_account(self: &Arc<Self>, id: TenantId) -> Arc<Account> {
        self.state.lock().shares.set_max(id, None);
        Arc::new(Account { id, budget: Arc::clone(self), own: Mutex::default() })
    }

    fn lease(self: &Arc<Self>, state: &mut State, held: Held) -> Lease {
        state.shares.add(&held);
        Lease { budget: Arc::clone(self), held }
    }

    /// Starts waiting compilers, and then waiting calls, round-robin, until none fits.
    fn serve(self: &Arc<Self>, mut state: MutexGuard<'_, State>) {
        let mut granted = Vec::new();
        state.compilers.retain(|(_, _, sender)| !sender.is_closed());
        while state.compilers.front().is_some_and(|(_, bytes, _)| *bytes <= state.shares.free())
            && let Some((avs, bytes, sender)) = state.compilers.pop_front()
        {
            granted.push((sender, self.lease(&mut state, Held::Compiler(avs, bytes))));
        }
        state.waiting.retain_mut(|queue| {
            while queue.front().is_some_and(|(_, sender)| sender.is_closed()) {
                queue.pop_front();
            }
            !queue.is_empty()
        });
        while let Some(next) =
            state.waiting.iter().position(|queue| queue.front().is_some_and(|(claim, _)| state.may_start(claim)))
            && let Some(mut queue) = state.waiting.remove(next)
            && let Some((claim, sender)) = queue.pop_front()
        {
            if !sender.is_closed() {
                granted.push((sender, self.lease(&mut state, Held::Call(claim))));
            }
            if !queue.is_empty() {
                state.waiting.push_back(queue);
            }
        }
        // If a caller has just stopped waiting, sending drops its lease, which takes the lock.
        drop(state);
        for (sender, lease) in granted {
            let _ = sender.send(lease);
        }
    }
}

/// A part of the budget that is in use. Dropping the lease returns it.
pub(crate) struct Lease {
    budget: Arc<Budget>,
    held: Held,
}

impl Lease {
    /// Adds host memory to a running call, if the call would be admitted with it. It cannot wait: all other calls might do the same.
    pub(crate) fn try_grow(&mut self, bytes: u64) -> bool {
        let Held::Call(claim) = self.held else { return false };
        let grown = Claim { host_bytes: claim.host_bytes + bytes, ..claim };
        let shares = &mut self.budget.state.lock().shares;
        shares.remove(&self.held);
        let fits = shares.fits(&grown);
        if fits {
            self.held = Held::Call(grown);
        }
        shares.add(&self.held);
        fits
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let mut state = self.budget.state.lock();
        state.shares.remove(&self.held);
        self.budget.serve(state);
    }
}

/// One AVS's part of the budget. All versions of its plugin share it, also those in a shadow test.
pub(crate) struct Account {
    pub id: TenantId,
    budget: Arc<Budget>,
    /// Whoever needs both locks takes this one before the budget's.
    own: Mutex<AccountState>,
}

eigenshift_env::thread_safe!(Account: id, budget, own);

#[derive(Default)]
struct AccountState {
    limits: TenantLimits,
    /// For `max_concurrent_calls`.
    permits: Option<Arc<Semaphore>>,
    reached: BTreeMap<&'static str, Reached>,
    /// Each piece of running work holds a clone.
    working: Working,
    /// See [`BudgetHandle::set_chains_charge`].
    chains_charge: bool,
}

#[derive(Default)]
struct Reached {
    reported_until: Duration,
    next_warning: Duration,
}

impl fmt::Debug for Account {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Account").field("limits", &self.limits()).finish_non_exhaustive()
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        self.budget.state.lock().shares.close(self.id);
    }
}

impl Account {
    pub(crate) fn limits(&self) -> TenantLimits {
        self.own.lock().limits
    }

    /// Calls that are already running do not count towards a changed `max_concurrent_calls`.
    pub(crate) fn set_limits(&self, limits: TenantLimits) {
        self.budget.state.lock().shares.set_max(self.id, limits.max_memory_bytes);
        let mut own = self.own.lock();
        if own.limits.max_concurrent_calls != limits.max_concurrent_calls {
            own.permits = limits.max_concurrent_calls.map(|max| Arc::new(Semaphore::new(max.max(1) as usize)));
        }
        own.limits = limits;
    }

    /// Returns the permits for concurrent calls, if the operator limits them.
    pub(crate) fn permits(&self) -> Option<Arc<Semaphore>> {
        self.own.lock().permits.clone()
    }

    /// Admits a call, or returns a receiver that gets its lease later. Dropping the receiver ends the wait.
    pub(crate) fn admit(&self, claim: Claim) -> Result<Lease, oneshot::Receiver<Lease>> {
        let mut state = self.budget.state.lock();
        if state.waiting.is_empty() && state.shares.fits(&claim) {
            return Ok(self.budget.lease(&mut state, Held::Call(claim)));
        }
        let (sender, receiver) = oneshot::channel();
        let is_own = |(first, _): &(Claim, _)| (first.tenant, first.class) == (claim.tenant, claim.class);
        match state.waiting.iter_mut().find(|queue| queue.front().is_some_and(is_own)) {
            Some(queue) => queue.push_back((claim, sender)),
            None => state.waiting.push_back([(claim, sender)].into()),
        }
        self.budget.serve(state);
        Err(receiver)
    }

    /// Returns the limit that keeps such a call waiting.
    pub(crate) fn shortage(&self, claim: &Claim) -> &'static str {
        if self.budget.state.lock().shares.has_slot(claim) { MEMORY } else { CALLS }
    }

    /// Returns how many such calls the tenant may run now, including those that it runs. At least 1.
    pub(crate) fn capacity(&self, claim: &Claim) -> usize {
        usize::try_from(self.budget.state.lock().shares.capacity(claim)).unwrap_or(usize::MAX)
    }

    /// Returns the number of a tenant's running calls, and their guest memory in bytes.
    pub(crate) fn calls_of(&self, tenant: TenantId) -> (usize, u64) {
        let (calls, bytes) = self.budget.state.lock().shares.calls_of(tenant);
        (usize::try_from(calls).unwrap_or(usize::MAX), bytes)
    }

    /// Charges code or a kept instance. These are evicted while the account [is overdrawn](Account::is_overdrawn).
    pub(crate) fn cache(&self, bytes: u64) -> Lease {
        self.budget.lease(&mut self.budget.state.lock(), Held::Cache(self.id, bytes))
    }

    /// Charges memory that cannot be evicted. Never waits.
    pub(crate) fn hold(&self, bytes: u64) -> Lease {
        self.budget.lease(&mut self.budget.state.lock(), Held::Data(self.id, bytes))
    }

    /// Returns once a compiler is found waiting for memory, at the earliest after some seconds.
    pub(crate) async fn until_a_compiler_waits(&self) {
        loop {
            self.budget.clock.sleep(Duration::from_secs(5)).await;
            if self.budget.state.lock().compilers.iter().any(|(_, _, sender)| !sender.is_closed()) {
                return;
            }
        }
    }

    /// Reserves up to `wanted` bytes for a compiler, and returns how many that are. If its share is not free within `max_wait`, it
    /// gets three quarters of what is.
    pub(crate) async fn reserve_for_compiler(&self, wanted: u64, max_wait: Duration) -> (Lease, u64) {
        let (sender, receiver) = oneshot::channel();
        let (_promise, share) = {
            let mut state = self.budget.state.lock();
            let share = wanted.min(state.shares.max_for_compiler());
            let promise = self.budget.lease(&mut state, Held::Promise(self.id, share));
            state.compilers.push_back((self.id, share, sender));
            self.budget.serve(state);
            (promise, share)
        };
        let timeout = pin!(async {
            if !max_wait.is_zero() {
                tracing::info!(bytes = share, "the compiler waits until running calls have freed its memory");
                self.budget.clock.sleep(max_wait).await;
            }
        });
        if let Either::Left((Ok(lease), _)) = select(receiver, timeout).await {
            return (lease, share);
        }
        // Declared after the promise, so it is unlocked before that is dropped.
        let mut state = self.budget.state.lock();
        let bytes = share.min(state.shares.free() / 4 * 3);
        (self.budget.lease(&mut state, Held::Compiler(self.id, bytes)), bytes)
    }

    /// Whether this AVS, or the whole host, holds more memory than it may.
    pub(crate) fn is_overdrawn(&self) -> bool {
        self.budget.state.lock().shares.is_overdrawn(self.id)
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        self.budget.state.lock().shares.memory_of(self.id)
    }

    /// Charges a log line. Returns false if it must be dropped.
    pub(crate) fn charge_log(&self, bytes: u64) -> bool {
        let own = self.limits().max_log_bytes_per_second;
        let now = self.budget.clock.monotonic();
        let mut state = self.budget.state.lock();
        if !state.log_bytes.delay(self.id, now).is_zero() {
            drop(state);
            self.report(LOG_BYTES);
            return false;
        }
        let shared = state.limits.log_bytes_per_second;
        state.log_bytes.charge(self.id, bytes, own, shared, now);
        true
    }

    /// Tells the operator that the AVS has reached a limit: a configuration key, or an error code. The caller's span names the AVS.
    pub(crate) fn report(&self, limit: &'static str) {
        let now = self.budget.clock.monotonic();
        let mut own = self.own.lock();
        let reached = own.reached.entry(limit).or_default();
        reached.reported_until = now + REPORT_PERIOD;
        if reached.next_warning <= now {
            reached.next_warning = reached.reported_until;
            drop(own);
            tracing::warn!(limit, "the AVS's plugin has reached a limit; `eigenshift status --all` shows what it uses");
        }
    }

    pub(crate) fn usage(&self) -> BudgetUse {
        let now = self.budget.clock.monotonic();
        let mut usage = BudgetUse::default();
        usage.memory_bytes = self.memory_bytes();
        usage.max_memory_bytes = self.budget.state.lock().shares.max_of(self.id);
        let own = self.own.lock();
        let recent = own.reached.iter().filter(|(_, reached)| now < reached.reported_until);
        usage.limits_reached = recent.map(|(limit, _)| *limit).collect();
        usage
    }
}

#[cfg(test)]
mod tests;
