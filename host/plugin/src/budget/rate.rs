//! A rate that busy AVSs share equally.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::sandbox::tenant::TenantId;

/// An AVS may use its rate this far in advance, so an occasional burst is never delayed.
pub(super) const BURST: Duration = Duration::from_secs(5);

/// When an AVS's token buckets are full again (monotonic).
struct Buckets {
    whole: Duration,
    /// Refills at half the rate.
    half: Duration,
}

/// The buckets of each busy AVS.
#[derive(Default)]
pub(super) struct SharedRate(BTreeMap<TenantId, Buckets>);

impl SharedRate {
    /// How far in advance the AVS has used its rate.
    pub(super) fn debt(&self, avs: TenantId, now: Duration) -> Duration {
        self.0.get(&avs).map_or(Duration::ZERO, |buckets| buckets.whole.saturating_sub(now))
    }

    pub(super) fn delay(&self, avs: TenantId, now: Duration) -> Duration {
        self.debt(avs, now).saturating_sub(BURST)
    }

    /// Both rates are per second. The AVS's `own` one replaces its part of the `shared` one.
    pub(super) fn charge(&mut self, avs: TenantId, amount: u64, own: Option<u64>, shared: u64, now: Duration) {
        let (buckets, cost) = self.price(avs, amount, own, shared, now);
        buckets.whole += cost;
    }

    /// Like [`Self::charge`], but waives what exceeds half of the rate. Such charges alone never cause a debt above half of [`BURST`].
    pub(super) fn charge_up_to_half(
        &mut self,
        avs: TenantId,
        amount: u64,
        own: Option<u64>,
        shared: u64,
        now: Duration,
    ) {
        let (buckets, cost) = self.price(avs, amount, own, shared, now);
        let half = buckets.half.max(now);
        let cost = cost.min((now + BURST).saturating_sub(half) / 2);
        buckets.half = half + cost * 2;
        buckets.whole += cost;
    }

    /// Returns the AVS's buckets, and the time in which its rate pays for `amount`.
    fn price(
        &mut self,
        avs: TenantId,
        amount: u64,
        own: Option<u64>,
        shared: u64,
        now: Duration,
    ) -> (&mut Buckets, Duration) {
        self.0.retain(|_, buckets| buckets.whole > now);
        let busy = self.0.len() as u64 + u64::from(!self.0.contains_key(&avs));
        let (rate, parts) = own.map_or((shared, busy), |own| (own, 1));
        let cost = Duration::from_nanos(amount.saturating_mul(parts * 1_000_000_000) / rate.max(1));
        (self.0.entry(avs).or_insert(Buckets { whole: now, half: now }), cost)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each AVS takes what it can for 100 seconds, of a shared rate of 100.
    fn taken<const N: usize>(own: [Option<u64>; N]) -> [u64; N] {
        let mut rate = SharedRate::default();
        let mut taken = [0; N];
        for now in (0..100_000).map(Duration::from_millis) {
            for (number, own) in own.into_iter().enumerate() {
                if rate.delay(TenantId(number as u64), now).is_zero() {
                    rate.charge(TenantId(number as u64), 1, own, 100, now);
                    taken[number] += 1;
                }
            }
            assert!(rate.delay(TenantId(9), now).is_zero(), "a quiet AVS never waits");
        }
        taken.map(|amount| amount / 105)
    }

    #[test]
    fn busy_avss_share_the_rate_unless_they_have_their_own() {
        assert_eq!(taken([None]), [100]);
        assert_eq!(taken([None; 4]), [25; 4]);
        assert_eq!(taken([Some(2), Some(500)]), [2, 500]);
    }
}
