//! Remembers why this node's plugin produced no result for a trigger. A delay that the plugin requested, or its rejection of the trigger,
//! must still apply to later attempts under the same bundle.

use std::time::Duration;

use eigenshift_env::cache::Cache;
use eigenshift_ledger::TriggerId;
use eigenshift_types::B256;
use eigenshift_types::logic::{Blame, CallError};
use parking_lot::Mutex;

use super::blocked::Blocked;

/// Maximum number of remembered triggers. It exceeds the number of questions that can be waiting or open at once with the default settings.
const MAX_TRIGGERS: usize = 70_000;
/// Longer delays are clamped to this.
const MAX_DELAY: Duration = Duration::from_secs(86_400);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// The plugin asked not to be called again before this time (monotonic).
    Until(Duration),
    Invalid,
    /// A trap or a similar fault of the plugin, which is likely to recur.
    Failed,
    Other,
}

#[derive(Clone, Copy)]
struct Known {
    refusal: Refusal,
    /// Monotonic.
    at: Duration,
    /// Whether it is the outcome of this operator's response or observation.
    is_of_work: bool,
}

#[derive(Default)]
pub(crate) struct Refusals {
    /// Each bundle's refusals.
    known: Cache<(B256, TriggerId), Known, MAX_TRIGGERS>,
    /// The bundle of the methods that name none.
    active: Mutex<B256>,
    /// The questions for which the signing guard refuses the plugin's answer.
    pub blocked: Blocked,
}

impl Refusals {
    pub fn set_active(&self, bundle: B256) {
        *self.active.lock() = bundle;
    }

    fn active(&self) -> B256 {
        *self.active.lock()
    }

    /// Records the outcome of a call to the active bundle.
    pub fn note(&self, trigger: &TriggerId, error: Option<&CallError>, now: Duration) {
        self.note_under(self.active(), trigger, error, now);
    }

    pub fn note_under(&self, bundle: B256, trigger: &TriggerId, error: Option<&CallError>, now: Duration) {
        self.record(bundle, trigger, error, now, false);
    }

    /// Records the outcome of this operator's response or observation.
    pub fn note_work(&self, bundle: B256, trigger: &TriggerId, error: Option<&CallError>, now: Duration) {
        self.record(bundle, trigger, error, now, true);
    }

    fn record(&self, bundle: B256, trigger: &TriggerId, error: Option<&CallError>, at: Duration, is_of_work: bool) {
        let key = (bundle, trigger.clone());
        let refusal = match error {
            None => {
                self.known.lock().pop(&key);
                return;
            }
            Some(CallError::RetryAfter(delay)) => Refusal::Until(at.saturating_add((*delay).min(MAX_DELAY))),
            Some(CallError::InvalidTask(_)) => Refusal::Invalid,
            Some(error) if error.blame() == Blame::Plugin => Refusal::Failed,
            Some(_) => Refusal::Other,
        };
        self.known.put(key, Known { refusal, at, is_of_work });
    }

    pub fn under(&self, bundle: B256, trigger: &TriggerId) -> Option<(Duration, Refusal)> {
        self.known.get(&(bundle, trigger.clone())).map(|known| (known.at, known.refusal))
    }

    pub fn get(&self, trigger: &TriggerId) -> Option<Refusal> {
        self.under(self.active(), trigger).map(|(_, refusal)| refusal)
    }

    /// The remainder of the delay that the plugin requested.
    pub fn delay(&self, trigger: &TriggerId, now: Duration) -> Option<Duration> {
        self.delay_under(self.active(), trigger, now)
    }

    /// Like [`Self::delay`], for a leader that is about to create a task. A delay of its own response or observation does not count:
    /// each member keeps those itself.
    pub fn creation_delay(&self, trigger: &TriggerId, now: Duration) -> Option<Duration> {
        self.known.get(&(self.active(), trigger.clone())).filter(|known| !known.is_of_work)?;
        self.delay(trigger, now)
    }

    pub fn delay_under(&self, bundle: B256, trigger: &TriggerId, now: Duration) -> Option<Duration> {
        let (_, Refusal::Until(until)) = self.under(bundle, trigger)? else { return None };
        until.checked_sub(now).filter(|left| !left.is_zero())
    }

    /// Whether the plugin has rejected the trigger as invalid within the last `span`.
    pub fn is_invalid(&self, trigger: &TriggerId, span: Duration, now: Duration) -> bool {
        self.under(self.active(), trigger)
            .is_some_and(|(at, refusal)| refusal == Refusal::Invalid && now.saturating_sub(at) < span)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_verdict_holds_only_for_its_bundle() {
        let trigger = TriggerId::Request { key: String::new() };
        let refusals = Refusals::default();
        refusals.note(&trigger, Some(&CallError::OutOfFuel), Duration::ZERO);
        assert_eq!(refusals.get(&trigger), Some(Refusal::Failed));
        refusals.set_active(B256::repeat_byte(1));
        assert_eq!(refusals.get(&trigger), None);
    }

    #[test]
    fn a_delay_lasts_until_its_end_and_memory_stays_bounded() {
        let trigger = |number: usize| TriggerId::Request { key: number.to_string() };
        let refusals = Refusals::default();
        let second = Duration::from_secs(1);
        refusals.note(&trigger(0), Some(&CallError::RetryAfter(60 * second)), second);
        assert_eq!([31, 61].map(|now| refusals.delay(&trigger(0), now * second)), [Some(30 * second), None]);
        for number in 1..2 * MAX_TRIGGERS {
            refusals.note(&trigger(number), Some(&CallError::Busy), Duration::from_secs(number as u64));
        }
        assert!(refusals.known.lock().len() <= MAX_TRIGGERS);
        assert_eq!(
            [0, 2 * MAX_TRIGGERS - 1].map(|number| refusals.get(&trigger(number))),
            [None, Some(Refusal::Other)]
        );
    }

    #[test]
    fn only_the_triggers_own_delay_holds_back_its_task() {
        let trigger = TriggerId::Request { key: String::new() };
        let refusals = Refusals::default();
        let delay = Duration::from_secs(60);
        let delays = || (refusals.delay(&trigger, Duration::ZERO), refusals.creation_delay(&trigger, Duration::ZERO));
        refusals.note_work(B256::ZERO, &trigger, Some(&CallError::RetryAfter(delay)), Duration::ZERO);
        assert_eq!(delays(), (Some(delay), None));
        refusals.note(&trigger, Some(&CallError::RetryAfter(delay)), Duration::ZERO);
        assert_eq!(delays(), (Some(delay), Some(delay)));
    }
}
