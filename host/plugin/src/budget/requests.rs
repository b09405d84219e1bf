//! Charge an AVS's requests to chains, and make its work wait for the debt.
//!
//! *Work* is a response, an observation or a step. Running work never waits, because it could all time out together. Nothing else waits
//! at all: neither the node's own requests, nor the other callbacks. Those are charged at most half of the AVS's rate, so they never
//! stop its work for good. While work runs, the other callbacks' requests cannot be told from its own, and are charged in full.

use std::sync::{Arc, Weak};
use std::time::Duration;

use super::rate::BURST;
use super::{Account, AccountState, CHAIN_READS};

/// While one exists, the requests of the AVS's plugin are charged in full.
pub(crate) type Working = Arc<()>;

impl AccountState {
    fn is_working(&self) -> bool {
        Arc::strong_count(&self.working) > 1
    }
}

impl Account {
    /// Returns how long further work has to wait.
    pub(crate) fn chain_delay(&self) -> Duration {
        self.delay_of(&self.own.lock())
    }

    /// Lets work begin, unless it has to wait.
    pub(crate) fn start_work(&self) -> Option<Working> {
        let own = self.own.lock();
        self.delay_of(&own).is_zero().then(|| Arc::clone(&own.working))
    }

    fn delay_of(&self, own: &AccountState) -> Duration {
        // What work costs is known only afterwards. Close to the limit, a backlog starts one by one, or it would overdraw all at once.
        let allowed = if own.is_working() { BURST / 2 } else { BURST };
        self.budget.state.lock().chain_reads.debt(self.id, self.budget.clock.monotonic()).saturating_sub(allowed)
    }

    /// Called for each read of a plugin, in the AVS's span. It counts as one request, unless the chains charge what they send.
    pub(crate) fn charge_chain_read(&self) {
        let chains_charge = self.own.lock().chains_charge;
        if !chains_charge {
            self.charge_requests(1, true);
        }
        let delay = self.budget.state.lock().callback_reads.delay(self.id, self.budget.clock.monotonic());
        if !delay.is_zero() {
            self.report(CHAIN_READS);
        }
    }

    pub(super) fn charge_requests(&self, requests: u64, is_plugin: bool) {
        let own = self.own.lock();
        let rate = own.limits.max_chain_reads_per_second;
        let now = self.budget.clock.monotonic();
        let mut state = self.budget.state.lock();
        let shared = state.limits.chain_reads_per_second;
        if is_plugin && own.is_working() {
            state.chain_reads.charge(self.id, requests, rate, shared, now);
            return;
        }
        state.chain_reads.charge_up_to_half(self.id, requests, rate, shared, now);
        // Nothing waits for this debt, so it needs a bound.
        if is_plugin && state.callback_reads.delay(self.id, now) < BURST {
            state.callback_reads.charge(self.id, requests, rate, shared, now);
        }
    }
}

/// Lets a chain charge an AVS's budget. It does nothing once the AVS's [`Tenant`](crate::Tenant) and plugins are dropped.
#[derive(Clone, Debug)]
pub struct BudgetHandle(pub(crate) Weak<Account>);

impl BudgetHandle {
    /// Charges requests that were sent for the AVS's plugin, or else for the node itself. Never waits.
    pub fn charge_requests(&self, requests: u64, is_plugin: bool) {
        if let Some(account) = self.0.upgrade() {
            account.charge_requests(requests, is_plugin);
        }
    }

    /// Like [`Tenant::charge_memory`](crate::Tenant::charge_memory).
    #[must_use]
    pub fn charge_memory(&self, bytes: u64) -> Box<dyn Send + Sync> {
        Box::new(self.0.upgrade().map(|account| account.hold(bytes)))
    }

    /// Says whether all of the AVS's chains call [`BudgetHandle::charge_requests`]. Otherwise, and by default, each read of a plugin is
    /// charged as one request.
    pub fn set_chains_charge(&self, chains_charge: bool) {
        if let Some(account) = self.0.upgrade() {
            account.own.lock().chains_charge = chains_charge;
        }
    }
}
