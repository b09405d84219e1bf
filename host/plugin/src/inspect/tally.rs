//! Count the parts of a component, and check each count against its limit.

use std::collections::BTreeMap;

use crate::error::LoadError;
use crate::limits::Limit;

/// The counts of a component so far.
///
/// Invariant: no count is above its limit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Tally {
    counts: BTreeMap<Limit, u64>,
    /// The factors of [`Limit::InterfaceWeight`].
    interface_bytes: u64,
    interface_copies: u64,
}

impl Tally {
    pub(super) fn get(&self, limit: Limit) -> u64 {
        self.counts.get(&limit).copied().unwrap_or(0)
    }

    /// Adds to a count.
    pub(super) fn add(&mut self, limit: Limit, more: u64) -> Result<(), LoadError> {
        self.raise_to(limit, self.get(limit).saturating_add(more))
    }

    pub(super) fn add_interfaces(&mut self, bytes: usize, instances: u64) -> Result<(), LoadError> {
        self.interface_bytes += bytes as u64;
        self.interface_copies += instances;
        self.raise_to(Limit::InterfaceWeight, self.interface_bytes.saturating_mul(self.interface_copies + 1))
    }

    /// Counts an instance within a type. It is copied whenever that type is, so it can double all copies.
    pub(super) fn add_nested_instance(&mut self) -> Result<(), LoadError> {
        self.interface_bytes *= 2;
        self.add_interfaces(0, 0)
    }

    /// Raises a count to `found` if the count is lower. Used for limits on the largest item.
    pub(super) fn raise_to(&mut self, limit: Limit, found: u64) -> Result<(), LoadError> {
        if found > limit.max() {
            return Err(LoadError::TooComplex { limit, found, max: limit.max() });
        }
        let entry = self.counts.entry(limit).or_default();
        *entry = found.max(*entry);
        Ok(())
    }
}
