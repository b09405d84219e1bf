//! Count the parts of a component, and check each count against its limit.

use std::collections::BTreeMap;

use crate::error::LoadError;
use crate::limits::Limit;

/// The counts of a component so far.
///
/// Invariant: no count is above its limit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Tally(BTreeMap<Limit, u64>);

impl Tally {
    pub(super) fn get(&self, limit: Limit) -> u64 {
        self.0.get(&limit).copied().unwrap_or(0)
    }

    /// Adds to a count.
    pub(super) fn add(&mut self, limit: Limit, more: u64) -> Result<(), LoadError> {
        self.raise_to(limit, self.get(limit).saturating_add(more))
    }

    /// Raises a count to `found` if the count is lower. Used for limits on the largest item.
    pub(super) fn raise_to(&mut self, limit: Limit, found: u64) -> Result<(), LoadError> {
        if found > limit.max() {
            return Err(LoadError::TooComplex { limit, found, max: limit.max() });
        }
        let entry = self.0.entry(limit).or_default();
        *entry = found.max(*entry);
        Ok(())
    }
}
