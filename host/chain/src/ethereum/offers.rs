//! Remember the fees of recent transactions, so that a replacement offers more.

use std::num::NonZeroUsize;

use alloy_primitives::Address;
use lru::LruCache;

use crate::fees::Fees;

/// Maximum number of entries in [`Offers`].
const MAX_OFFERS: NonZeroUsize = NonZeroUsize::new(1024).unwrap();

/// The fees last offered for each account and nonce. A replacement must offer more, even if the base fee has fallen since.
///
/// These fees are lost on restart. The n-th replacement then offers the current fees, bumped n times.
pub(super) struct Offers {
    last: LruCache<(Address, u64), Offer>,
}

impl Default for Offers {
    fn default() -> Self {
        Self { last: LruCache::new(MAX_OFFERS) }
    }
}

/// The fees of a prepared transaction.
struct Offer {
    bump: u32,
    fees: Fees,
}

impl Offers {
    /// Returns the last fees for this nonce, raised once for each replacement since then. `None` if there are none, or
    /// if the last offer was for a later replacement.
    pub(super) fn min_fees(&self, from: Address, nonce: u64, bump: u32) -> Option<Fees> {
        let last = self.last.peek(&(from, nonce))?;
        Some(last.fees.bumped(bump.checked_sub(last.bump)?))
    }

    /// Adds the fees of a prepared transaction. Removes the oldest entry if there are too many.
    pub(super) fn add(&mut self, from: Address, nonce: u64, bump: u32, fees: Fees) {
        self.last.put((from, nonce), Offer { bump, fees });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offers_are_evicted_by_age_and_not_by_account() {
        let low = Address::repeat_byte(1);
        let high = Address::repeat_byte(2);
        let fees = Fees { max: 80, tip: 8 };
        let mut offers = Offers::default();
        offers.add(high, 0, 0, fees);
        for nonce in 0..MAX_OFFERS.get() as u64 {
            offers.add(low, nonce, 0, fees);
        }
        assert_eq!(offers.min_fees(high, 0, 0), None);
        assert_eq!(offers.min_fees(low, 0, 0), Some(fees));
        assert_eq!(offers.min_fees(low, 0, 1), Some(Fees { max: 90, tip: 9 }));
        assert_eq!(offers.last.len(), MAX_OFFERS.get());
    }
}
