//! The figures for the operator's overview of all AVSs. None of them needs a request.

use eigenshift_engine_outbox::spending::SpendingStatus;
use eigenshift_types::Amount;
use eigenshift_types::logic::BudgetUse;

use super::AvsHandle;

impl AvsHandle {
    /// The fees in the receipts of this node's transactions for the AVS, including cancellations, reverts and a rollup's
    /// L1 data fee. It excludes the ether that transactions transfer, and survives restarts.
    #[must_use]
    pub fn gas_paid(&self) -> Amount {
        self.funds.gas_paid()
    }

    /// What the called contracts have refunded to the sender account, according to their `Refunded` events in the same receipts.
    #[must_use]
    pub fn gas_refunded(&self) -> Amount {
        self.funds.refunded()
    }

    /// An estimate: the ledger, and what the plugin holds of the node's budget.
    #[must_use]
    pub fn memory_bytes(&self) -> u64 {
        self.read(|state| state.size) + self.budget_use().map_or(0, |budget| budget.memory_bytes)
    }

    /// What all versions of the plugin use of the node's budget. None for native logic.
    #[must_use]
    pub fn budget_use(&self) -> Option<BudgetUse> {
        let versions = self.ctx.versions();
        versions.digests().into_iter().find_map(|digest| versions.get(digest)?.budget_use())
    }

    /// The sender account, with its balance as last read.
    #[must_use]
    pub fn spending(&self) -> SpendingStatus {
        self.funds.status()
    }

    /// Number of plugin versions and settings proposals that await this operator's approval.
    #[must_use]
    pub fn pending_approvals(&self) -> usize {
        let own = self.ctx.identity.node;
        let bundles = self.bundles.waiting.lock().collect(|wait| wait.asks.clone()).len();
        let settings =
            self.read(|state| if state.voters.contains(&own) { self.ballot.proposed(state) } else { Vec::new() });
        bundles + settings.iter().filter(|proposal| !proposal.approved_by.contains(&own)).count()
    }
}
