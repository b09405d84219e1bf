//! Allocates the nonces of a sender account, and detects gaps between them.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;

/// Largest nonce gap that this node fills. Ethereum nodes refuse transactions whose nonce is further ahead.
const MAX_GAP: u64 = 64;

/// Maximum number of fee bumps for an empty transaction. More bumps could exceed the operator's fee limit, and the transaction would then
/// never be signed.
const MAX_GAP_BUMP: u32 = 8;

/// Number of used nonces that this host (the process that runs the AVSs) remembers. This is far more than can be pending at once.
const MAX_SENT: usize = 1024;

/// The nonces of one account's unmined transactions. Every transaction that this host sends from the account gets its nonce here.
#[derive(Default)]
pub(crate) struct Nonces {
    /// For each reserved nonce, the monotonic time until which an AVS tracks its transaction.
    reserved: Mutex<BTreeMap<u64, Duration>>,
    /// None until an AVS has read the account's transaction count.
    mined: Mutex<Option<MinedCount>>,
    /// The highest nonces that this host's AVSs have used. Any other nonce may belong to another program.
    sent: Mutex<BTreeMap<u64, Sent>>,
}

/// The last transaction that this host has sent with a nonce.
#[derive(Clone, Copy)]
pub(super) enum Sent {
    Call,
    /// Fills a gap. `head` is the number of the latest block when it was sent.
    Empty {
        head: u64,
    },
}

/// The account's number of mined transactions, and when this host first saw that number.
#[derive(Clone, Copy)]
struct MinedCount {
    count: u64,
    /// Monotonic time.
    at: Duration,
    /// None until a transaction is blocked by a nonce gap while the count has this value. Then holds the block number at which the current
    /// grace period began, and the number of grace periods that have elapsed.
    gap: Option<(u64, u32)>,
}

/// A nonce whose transaction intent is not recorded yet. Dropping the lease frees the nonce.
pub(crate) struct Lease<'a> {
    nonces: &'a Nonces,
    pub nonce: u64,
}

impl Lease<'_> {
    /// Call this once the intent is recorded. The nonce stays reserved, and counts as tracked until `until` (monotonic).
    pub fn keep(self, until: Duration) {
        self.nonces.track(self.nonce, until);
        std::mem::forget(self);
    }
}

impl Drop for Lease<'_> {
    fn drop(&mut self) {
        self.nonces.reserved.lock().remove(&self.nonce);
    }
}

impl Nonces {
    /// Leases the lowest free nonce, so that a failed attempt leaves no gap. `first` is the lowest nonce that no known transaction of the
    /// account uses, and `recorded` lists the nonces of the transaction intents in the ledger.
    pub fn take(&self, first: u64, recorded: impl IntoIterator<Item = u64>, now: Duration) -> Lease<'_> {
        let mut reserved = self.reserved.lock();
        for nonce in recorded {
            reserved.entry(nonce).or_default();
        }
        // Keep tracked nonces below `first` reserved: another AVS may pass a lower `first`, because it read the value earlier or its
        // endpoint lags.
        reserved.retain(|nonce, until| *nonce >= first || now < *until);
        let free = (first..).find(|nonce| !reserved.contains_key(nonce)).unwrap_or(first);
        reserved.insert(free, Duration::MAX);
        Lease { nonces: self, nonce: free }
    }

    /// Notes that an AVS of this host will rebroadcast or replace the transaction with this nonce at least until `until` (monotonic).
    pub fn track(&self, nonce: u64, until: Duration) {
        self.reserved.lock().insert(nonce, until);
    }

    pub fn is_tracked(&self, nonce: u64, now: Duration) -> bool {
        self.reserved.lock().get(&nonce).is_some_and(|until| now < *until)
    }

    /// Records that a nonce is used. Call this before sending, because the endpoint may accept a transaction even if its reply is lost.
    pub(super) fn note_sent(&self, nonce: u64, transaction: Sent) {
        let mut sent = self.sent.lock();
        sent.insert(nonce, transaction);
        if sent.len() > MAX_SENT {
            sent.pop_first();
        }
    }

    /// Whether an empty transaction may replace the pending one with this nonce, provided that no AVS tracks it. Only this host's own
    /// transactions qualify. A previous empty transaction gets `grace` blocks to be mined, because the fee is bumped only after that.
    pub fn may_replace(&self, nonce: u64, head: u64, grace: u64) -> bool {
        self.sent.lock().get(&nonce).is_some_and(|sent| match *sent {
            Sent::Call => true,
            Sent::Empty { head: since } => head.saturating_sub(since) >= grace.max(1),
        })
    }

    /// Notes the account's number of mined transactions.
    pub fn record_mined_count(&self, count: u64, now: Duration) {
        let mut known = self.mined.lock();
        if known.is_none_or(|known| known.count != count) {
            *known = Some(MinedCount { count, at: now, gap: None });
        }
    }

    /// The monotonic time since which this nonce has been next in line. None if lower nonces are still unmined.
    pub fn next_in_line_since(&self, nonce: u64) -> Option<Duration> {
        self.mined.lock().filter(|mined| mined.count >= nonce).map(|mined| mined.at)
    }

    /// If a gap has blocked `nonce` for `grace` blocks, during which none of the account's transactions was mined, returns the number of
    /// fee bumps for filling the gap. An earlier transaction with one of the missing nonces may still be in some mempool, so each attempt
    /// to fill the gap pays a higher fee.
    pub fn gap_before(&self, nonce: u64, head: u64, grace: u64) -> Option<u32> {
        let mut mined = self.mined.lock();
        let mined = mined.as_mut().filter(|mined| (1..=MAX_GAP).contains(&nonce.saturating_sub(mined.count)))?;
        let (since, periods) = mined.gap.get_or_insert((head, 0));
        // However many blocks have passed since the last check, they count as only one grace period.
        if head.saturating_sub(*since) >= grace.max(1) {
            (*since, *periods) = (head, (*periods + 1).min(MAX_GAP_BUMP));
        }
        (*periods > 0).then_some(*periods)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    const fn at(second: u64) -> Duration {
        Duration::from_secs(second)
    }

    #[test]
    fn small_nonce_gaps_are_filled_with_rising_fees_after_the_grace_period() {
        let nonces = Nonces::default();
        let after = |head| {
            nonces.record_mined_count(5, at(0));
            nonces.gap_before(6, head, 5)
        };
        assert_eq!([100, 104, 105, 109, 110].map(after), [None, None, Some(1), Some(1), Some(2)]);
        assert_eq!([4, 5, 69, 70].map(|nonce| nonces.gap_before(nonce, 110, 5)), [None, None, Some(2), None]);
        nonces.record_mined_count(6, at(0));
        assert_eq!([120, 120, 121].map(|head| nonces.gap_before(8, head, 0)), [None, None, Some(1)], "one was mined");
    }

    #[test]
    fn fee_bumps_stay_bounded_after_idle_time_or_a_long_gap() {
        let nonces = Nonces::default();
        nonces.record_mined_count(6, at(0));
        assert_eq!(nonces.gap_before(6, 100, 5), None);
        assert_eq!([400, 900].map(|head| nonces.gap_before(7, head, 5)), [None, Some(1)]);
        assert_eq!((900..2000).filter_map(|head| nonces.gap_before(7, head, 5)).max(), Some(8));
    }

    #[test]
    fn a_leased_or_tracked_nonce_is_not_a_gap() {
        let nonces = Nonces::default();
        let lease = nonces.take(5, [], at(0));
        assert!(nonces.is_tracked(5, at(1000)));
        lease.keep(at(10));
        nonces.track(6, at(20));
        assert_eq!([9, 10].map(|now| nonces.is_tracked(5, at(now))), [true, false]);
        assert_eq!([19, 20].map(|now| nonces.is_tracked(6, at(now))), [true, false]);
        assert_eq!(nonces.take(5, [7], at(30)).nonce, 8, "the ledger has a transaction from before a restart");
    }

    #[test]
    fn only_this_hosts_transactions_are_replaced_and_an_empty_one_once_in_each_period() {
        let nonces = Nonces::default();
        nonces.note_sent(5, Sent::Call);
        assert_eq!([4, 5].map(|nonce| nonces.may_replace(nonce, 100, 5)), [false, true], "4 is another program's");
        nonces.note_sent(5, Sent::Empty { head: 100 });
        assert_eq!([99, 100, 104, 105].map(|head| nonces.may_replace(5, head, 5)), [false, false, false, true]);
        assert_eq!([100, 101].map(|head| nonces.may_replace(5, head, 0)), [false, true]);
        (6..2000).for_each(|nonce| nonces.note_sent(nonce, Sent::Call));
        assert_eq!([975, 976].map(|nonce| nonces.may_replace(nonce, 100, 5)), [false, true], "the last 1,024 are kept");
    }

    #[test]
    fn a_stale_transaction_count_never_yields_a_tracked_nonce() {
        let nonces = Nonces::default();
        let take = |first, now| {
            let lease = nonces.take(first, [], at(now));
            let nonce = lease.nonce;
            lease.keep(at(now + 15));
            nonce
        };
        assert_eq!([take(5, 0), take(6, 1), take(5, 2)], [5, 6, 7]);
        assert_eq!([take(8, 17), take(7, 18)], [8, 7], "the chain has dropped a transaction that nobody follows");
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        /// Workers lease nonces, then either record them or are cancelled. The chain mines what it can.
        #[test]
        fn no_interleaving_reuses_a_nonce_or_leaves_a_gap(
            steps in proptest::collection::vec((0..4_u8, any::<prop::sample::Index>()), 1..80)
        ) {
            let nonces = Nonces::default();
            let mut leases = Vec::new();
            let mut recorded = BTreeSet::new();
            let mut mined = 0;
            for (step, which) in steps {
                match step {
                    0 => leases.push(nonces.take(mined, [], at(0))),
                    1 => mined = (0..).find(|nonce| !recorded.contains(nonce)).unwrap(),
                    _ if leases.is_empty() => {}
                    2 => drop(leases.swap_remove(which.index(leases.len()))),
                    _ => {
                        let lease = leases.swap_remove(which.index(leases.len()));
                        prop_assert!(recorded.insert(lease.nonce));
                        lease.keep(at(0));
                    }
                }
            }
            drop(leases);
            for open in (0..80).filter(|nonce| !recorded.contains(nonce)) {
                let lease = nonces.take(mined, [], at(0));
                prop_assert_eq!(lease.nonce, open);
                lease.keep(at(0));
            }
        }
    }
}
