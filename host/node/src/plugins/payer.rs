//! Charges what an AVS's chains send and hold to its budget.

use std::sync::Arc;

use eigenshift_chain::{Chain, Payer};
use eigenshift_plugin::{BudgetHandle, Tenant};

use super::SourceChains;

struct BudgetPayer(BudgetHandle);

impl Payer for BudgetPayer {
    fn charge(&self, requests: u64, may_wait: bool) {
        self.0.charge_requests(requests, may_wait);
    }

    fn hold(&self, bytes: u64) -> Box<dyn Send + Sync> {
        self.0.charge_memory(bytes)
    }
}

/// Makes `tenant` pay for these handles, and for the node's handles from which they were derived.
pub(super) fn charge_to(tenant: &Tenant, chain: &Arc<dyn Chain>, source_chains: &SourceChains) {
    let budget = tenant.budget_handle();
    let payer: Arc<dyn Payer> = Arc::new(BudgetPayer(budget.clone()));
    let mut chains_charge = chain.set_payer(Arc::clone(&payer));
    for source in source_chains.values() {
        chains_charge &= source.set_payer(Arc::clone(&payer));
    }
    budget.set_chains_charge(chains_charge);
}
