//! The nonces of one sender account on one chain. All AVSs of a host that send from the account share this state.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use eigenshift_chain::{Fees, SignedTransaction};
use eigenshift_types::{AvsId, B256};
use parking_lot::{Mutex, MutexGuard};

/// A point in time by both clocks that matter to a transaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Moment {
    pub block: u64,
    /// Monotonic.
    pub time: Duration,
}

impl Moment {
    /// Whether both `blocks` and `time` have passed since `earlier`. Blocks alone say little if they come every 250 ms,
    /// and time alone says little if the chain has halted.
    pub(crate) fn is_past(self, earlier: Self, blocks: u64, time: Duration) -> bool {
        self.block.saturating_sub(earlier.block) >= blocks && self.time.saturating_sub(earlier.time) >= time
    }
}

/// The latest transaction that this host has sent with a nonce.
#[derive(Clone, Debug)]
pub(crate) struct Slot {
    /// The AVS that pays for it.
    pub owner: AvsId,
    pub tx: B256,
    /// None if it was sent before a restart.
    pub signed: Option<SignedTransaction>,
    pub fees: Option<Fees>,
    /// Number of earlier transactions with this nonce.
    pub replacements: u32,
    /// Zero for a contract call. Otherwise this is the n-th empty transaction with this nonce.
    pub cancellations: u32,
    pub sent_at: Moment,
    pub broadcast_at: Moment,
    pub rebroadcasts: u32,
    pub has_broadcast_failed: bool,
    /// When its owner last wanted it to be mined.
    pub wanted_at: Moment,
    pub underpriced_since: Option<Moment>,
    /// If this is set and the nonce is unused, a reorg has dropped the transaction.
    pub was_mined: bool,
}

impl Slot {
    pub const fn new(owner: AvsId, tx: B256, fees: Option<Fees>, now: Moment) -> Self {
        Self {
            owner,
            tx,
            signed: None,
            fees,
            replacements: 0,
            cancellations: 0,
            sent_at: now,
            broadcast_at: now,
            rebroadcasts: 0,
            has_broadcast_failed: false,
            wanted_at: now,
            underpriced_since: None,
            was_mined: false,
        }
    }
}

#[derive(Default)]
pub(crate) struct Nonces {
    /// A nonce that is in neither collection may belong to another program.
    pub slots: BTreeMap<u64, Slot>,
    pub leased: BTreeSet<u64>,
}

/// Never read the ledger while holding its lock.
#[derive(Default)]
pub struct Account(Mutex<Nonces>);

/// Reserves a nonce while its transaction is being signed and recorded.
pub(crate) struct Lease<'a> {
    account: &'a Account,
    pub nonce: u64,
}

impl Drop for Lease<'_> {
    fn drop(&mut self) {
        let was_leased = self.account.nonces().leased.remove(&self.nonce);
        debug_assert!(was_leased, "nonce {} had two leases", self.nonce);
    }
}

impl Account {
    pub(crate) fn nonces(&self) -> MutexGuard<'_, Nonces> {
        self.0.lock()
    }

    /// Leases the lowest free nonce, so that a failed attempt leaves no gap. `first` is the endpoint's pending count,
    /// which may be stale. `recorded` has the nonces of this node's intents in the ledger.
    pub(crate) fn lease(&self, first: u64, recorded: &BTreeSet<u64>) -> Lease<'_> {
        let mut nonces = self.nonces();
        let is_free = |nonce: &u64| {
            !nonces.leased.contains(nonce)
                && !recorded.contains(nonce)
                && nonces.slots.get(nonce).is_none_or(|slot| slot.signed.is_none())
        };
        let nonce = (first..u64::MAX).find(is_free).unwrap_or(first);
        nonces.leased.insert(nonce);
        Lease { account: self, nonce }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;
    use crate::fixtures::slot;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        /// Workers lease nonces with fresh or stale counts, then either send their transaction or are cancelled.
        #[test]
        fn no_interleaving_reuses_a_nonce_or_leaves_a_gap(
            steps in proptest::collection::vec((0..3_u8, any::<prop::sample::Index>()), 1..80)
        ) {
            let account = Account::default();
            let recorded = BTreeSet::from([7]);
            let mut used = recorded.clone();
            let mut leases = Vec::new();
            for (step, which) in steps {
                let pending = (0..81).position(|nonce| !used.contains(&nonce)).unwrap();
                match step {
                    0 => leases.push(account.lease(which.index(pending + 1) as u64, &recorded)),
                    _ if leases.is_empty() => {}
                    1 => drop(leases.swap_remove(which.index(leases.len()))),
                    _ => {
                        let lease = leases.swap_remove(which.index(leases.len()));
                        prop_assert!(used.insert(lease.nonce));
                        account.nonces().slots.insert(lease.nonce, slot("a", lease.nonce, 1, Moment::default()));
                    }
                }
            }
            leases.clear();
            for open in (0..80).filter(|nonce| !used.contains(nonce)) {
                let lease = account.lease(0, &recorded);
                prop_assert_eq!(lease.nonce, open);
                leases.push(lease);
            }
        }
    }
}
