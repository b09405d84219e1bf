//! Maintains and searches [`State::triggers`].

use std::collections::VecDeque;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use crate::state::{State, TriggerId, push_bounded};

/// The hash of each consumed trigger. Most searches are for a new trigger, and end after a scan of these few kilobytes.
/// A collision costs only a scan of the triggers, so the hash function affects no result.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TriggerHashes(VecDeque<u32>);

fn hash(trigger: &TriggerId) -> u32 {
    (BuildHasherDefault::<DefaultHasher>::new().hash_one(trigger) >> 32) as u32
}

impl TriggerHashes {
    pub(crate) fn of(triggers: &VecDeque<TriggerId>) -> Self {
        Self(triggers.iter().map(hash).collect())
    }
}

impl State {
    /// Adds a consumed trigger, and forgets the oldest ones beyond [`State::max_triggers`].
    pub fn push_trigger(&mut self, trigger: TriggerId) {
        let max = self.max_triggers();
        push_bounded(&mut self.trigger_hashes.0, hash(&trigger), max);
        push_bounded(&mut self.triggers, trigger, max);
    }

    /// Forgets that a trigger was consumed.
    pub fn release_trigger(&mut self, trigger: &TriggerId) {
        while let Some(at) = self.triggers.iter().position(|known| known == trigger) {
            self.triggers.remove(at);
            self.trigger_hashes.0.remove(at);
        }
    }

    pub(crate) fn has_trigger(&self, trigger: &TriggerId) -> bool {
        debug_assert_eq!(self.triggers.len(), self.trigger_hashes.0.len());
        self.trigger_hashes.0.contains(&hash(trigger)) && self.triggers.contains(trigger)
    }
}
