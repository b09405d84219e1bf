//! Remembers why this node's plugin produced no result for a trigger. A delay that the plugin requested, or its rejection of the trigger,
//! must still apply to later attempts.

use std::time::Duration;

use eigenshift_ledger::TriggerId;
use eigenshift_types::logic::CallError;

use crate::util::cache::Cache;

/// Maximum number of remembered triggers. It exceeds the number of questions that can be waiting or open at once with the default settings.
const MAX_TRIGGERS: usize = 4096;
/// Longer delays are clamped to this.
const MAX_DELAY: Duration = Duration::from_secs(86_400);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// The plugin asked not to be called again before this time (monotonic).
    Until(Duration),
    Invalid,
    Other,
}

/// Each refusal with the time at which it occurred (monotonic).
#[derive(Default)]
pub(crate) struct Refusals(Cache<TriggerId, (Duration, Refusal), MAX_TRIGGERS>);

impl Refusals {
    /// Records the outcome of a call to `observe` or `on-task-request`.
    pub fn note(&self, trigger: &TriggerId, error: Option<&CallError>, now: Duration) {
        let refusal = match error {
            None => {
                self.0.lock().pop(trigger);
                return;
            }
            Some(CallError::RetryAfter(delay)) => Refusal::Until(now.saturating_add((*delay).min(MAX_DELAY))),
            Some(CallError::InvalidTask(_)) => Refusal::Invalid,
            Some(_) => Refusal::Other,
        };
        self.0.put(trigger.clone(), (now, refusal));
    }

    pub fn get(&self, trigger: &TriggerId) -> Option<Refusal> {
        self.0.get(trigger).map(|(_, refusal)| refusal)
    }

    /// The remainder of the delay that the plugin requested.
    pub fn delay(&self, trigger: &TriggerId, now: Duration) -> Option<Duration> {
        let Refusal::Until(until) = self.get(trigger)? else { return None };
        until.checked_sub(now).filter(|left| !left.is_zero())
    }

    /// Whether the plugin has rejected the trigger as invalid within the last `span`.
    pub fn is_invalid(&self, trigger: &TriggerId, span: Duration, now: Duration) -> bool {
        self.0.get(trigger).is_some_and(|(at, refusal)| refusal == Refusal::Invalid && now.saturating_sub(at) < span)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
        assert!(refusals.0.lock().len() <= MAX_TRIGGERS);
        assert_eq!(
            [0, 2 * MAX_TRIGGERS - 1].map(|number| refusals.get(&trigger(number))),
            [None, Some(Refusal::Other)]
        );
    }
}
