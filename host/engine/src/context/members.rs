//! The members of the ledger, as far as their joins and the chain confirm them. Do not call these inside a ledger read.

use std::collections::BTreeMap;

use eigenshift_engine_reads::delegations::{Credential, Purpose, REFRESH_INTERVAL};
use eigenshift_ledger::State;
use eigenshift_types::{Address, B256, CollectTree, NodeId};

use super::AvsContext;

/// The accounts of the members and of the latest logged set.
pub(crate) fn known_accounts(state: &State) -> Vec<Address> {
    let logged = state.latest_set.and_then(|digest| state.sets.get(&digest)).into_iter().flat_map(|set| &set.operators);
    state.members.values().map(|member| member.operator()).chain(logged.map(|record| record.address)).collect()
}

/// Whether a member is worth waiting for: it is up, and has not reported that it refuses or cannot yet run the bundle.
pub(crate) fn is_expected_to_sign(state: &State, node: NodeId, bundle: B256) -> bool {
    let reports = state.bundle_reports.get(&bundle);
    let has_declined =
        reports.is_some_and(|reports| reports.refused.contains_key(&node) || reports.waiting.contains_key(&node));
    state.members.get(&node).is_some_and(|member| !member.down) && !has_declined
}

impl AvsContext {
    pub fn credentials(&self) -> BTreeMap<NodeId, Credential> {
        self.ledger.read(|state| {
            self.reads
                .delegations
                .credentials(&state.members.iter().map(|(node, member)| (*node, &member.join)).collect_tree())
        })
    }

    /// Returns the members whose word is known to count with their operators' stake.
    pub async fn counted_members(&self, purpose: Purpose) -> BTreeMap<NodeId, Credential> {
        let mut members = self.credentials();
        let uncounted = self.reads.delegations.uncounted(&members, purpose).await;
        let superseded = self.authority.pin_joins(&members).await.unwrap_or_default();
        members.retain(|node, _| !uncounted.contains_key(node) && !superseded.contains(node));
        members
    }

    /// Keeps the verdicts on delegated joins current, and checks and pins a new member as soon as it has joined. Never returns.
    pub async fn watch_delegations(&self) {
        // Node ids only grow.
        let newest_member = || self.ledger.read(|state| state.members.keys().next_back().copied());
        let mut changes = self.ledger.changes();
        loop {
            let checked = newest_member();
            // A failure is reported when the node is asked to sign.
            if let Ok(claims) = self.claims()
                && self.authority.pin_cluster(&claims, || self.credentials()).await.is_ok()
            {
                let members = self.credentials();
                self.authority.pin_joins(&members).await.ok();
                self.authority.evict_pins(&claims, &members).await.ok();
            }
            self.reads.delegations.refresh(self.credentials(), self.identity.node).await;
            let joined = async { while newest_member() == checked && changes.changed().await.is_ok() {} };
            let _ = self.env.timeout(REFRESH_INTERVAL, joined).await;
        }
    }
}
