//! A rate that busy AVSs share equally.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::sandbox::tenant::TenantId;

/// An AVS may use its rate this far in advance, so an occasional burst is never delayed.
const BURST: Duration = Duration::from_secs(5);

/// When each busy AVS's token bucket is full again (monotonic).
#[derive(Default)]
pub(super) struct SharedRate(BTreeMap<TenantId, Duration>);

impl SharedRate {
    pub(super) fn delay(&self, avs: TenantId, now: Duration) -> Duration {
        self.0.get(&avs).map_or(Duration::ZERO, |full_at| full_at.saturating_sub(now + BURST))
    }

    /// Both rates are per second. The AVS's `own` one replaces its part of the `shared` one.
    pub(super) fn charge(&mut self, avs: TenantId, amount: u64, own: Option<u64>, shared: u64, now: Duration) {
        let full_at = self.0.remove(&avs).unwrap_or_default().max(now);
        self.0.retain(|_, full_at| *full_at > now);
        let (rate, parts) = own.map_or((shared, self.0.len() as u64 + 1), |own| (own, 1));
        self.0.insert(avs, full_at + Duration::from_nanos(amount.saturating_mul(parts * 1_000_000_000) / rate.max(1)));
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
