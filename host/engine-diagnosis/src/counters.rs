//! Counters for things that happen on this node (not contract events). Each counter has an event name and an outcome code.

use std::collections::BTreeMap;
use std::sync::Arc;

use eigenshift_chain::refunds::LossReason;
use eigenshift_env::Clock;
use eigenshift_ledger::queue::Closing;
use eigenshift_types::{Outcome, TriggerId};
use parking_lot::Mutex;
use strum::VariantArray;

use crate::{Ending, Event, Subscriber};

/// What the engine counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr, VariantArray)]
#[strum(serialize_all = "kebab-case", const_into_str)]
#[non_exhaustive]
pub enum Counter {
    AggregationNotOpened,
    ApplicationRequest,
    Attempt,
    BacklogFailure,
    Batch,
    BundleActivation,
    BundleCollection,
    BundleFetch,
    BundleHandOver,
    BundleLoad,
    BundleReady,
    BundleRefused,
    BundleWaiting,
    CertificateNotLogged,
    ClosingFailure,
    Complaint,
    CursorFailure,
    Disagreement,
    Duty,
    EarlyEviction,
    Equivocation,
    EventDropped,
    EventIgnored,
    EventScan,
    EventScanFailure,
    HandOver,
    HealthIssue,
    JoinRefused,
    Leader,
    Loss,
    Membership,
    NoAnswer,
    Observation,
    OperatorSet,
    Outvoted,
    OwnResponse,
    Panic,
    Payment,
    Plan,
    PlanFailure,
    Proof,
    Question,
    QueueFailure,
    Reorg,
    Response,
    ResponseRefused,
    ResponseUndelivered,
    Rotation,
    Shadow,
    StateFetch,
    Submission,
    SubmissionFailure,
    SweepFailure,
    TallyFailure,
    Task,
    Timer,
    Transaction,
    TriggerGivenUp,
}

impl Counter {
    pub const ALL: &[Self] = Self::VARIANTS;

    /// The event's stable name in metrics and in the status.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.into_str()
    }

    /// The codes that metrics show from the start: Prometheus misses the first increase of a counter that appears at 1.
    #[must_use]
    pub fn initial_codes(self) -> Vec<&'static str> {
        match self {
            Self::Task => OUTCOME_NAMES.into(),
            Self::Question => Closing::ALL.map(Closing::name).into_iter().chain([ANSWER_LOST, EXPIRED]).collect(),
            Self::EarlyEviction => vec![LEDGER_FULL],
            Self::Outvoted => vec!["step", "task"],
            Self::OwnResponse => vec!["in-certificate", "missed"],
            Self::TriggerGivenUp => vec!["slot", "request"],
            Self::Loss => LossReason::ALL.map(LossReason::name).into(),
            Self::Reorg => vec!["cursor"],
            _ => Vec::new(),
        }
    }
}

/// The code of a question whose answer is in the ledger, but not on the finalized chain.
pub const ANSWER_LOST: &str = "answer-lost";

/// The code of a question that the contract no longer accepts an answer to, and that the ledger does not account for.
pub const EXPIRED: &str = "expired";
/// The code of tasks that a voter has released before their answers were final.
pub const LEDGER_FULL: &str = "ledger-full";

const OUTCOME_NAMES: [&str; 5] = ["finalized", "done", "expired", "answered", "failed"];

pub fn outcome_name(outcome: &Outcome) -> &'static str {
    let [finalized, done, expired, answered, failed] = OUTCOME_NAMES;
    match outcome {
        Outcome::Finalized { .. } => finalized,
        Outcome::Done => done,
        Outcome::Expired => expired,
        Outcome::Failed { .. } if outcome.is_answered_elsewhere() => answered,
        Outcome::Failed { .. } => failed,
    }
}

/// How often each (event, code) happened.
type Counts = BTreeMap<(&'static str, String), u64>;

/// Counters by event and code. Cheap to clone.
///
/// The node has few codes of its own, but plugins and other nodes can send any number of codes, called *foreign* here. The first
/// [`MAX_FOREIGN`] foreign codes get their own counters and the rest share [`OTHER`], which bounds memory use and metric cardinality.
#[derive(Clone, Default)]
pub struct Counters(Arc<Mutex<CounterMaps>>);

#[derive(Default)]
struct CounterMaps {
    own: Counts,
    foreign: Counts,
}

/// Maximum number of counters for the node's own codes. Further codes are not counted.
const MAX_OWN: usize = 1024;

/// Maximum number of counters for foreign codes, excluding those for [`OTHER`].
pub const MAX_FOREIGN: usize = 64;

/// The code under which foreign codes are counted if they have no counter of their own.
pub const OTHER: &str = "other";

impl Counters {
    /// Counts an event with one of the node's own codes.
    pub fn add(&self, counter: Counter, code: &str) {
        self.count(counter.name(), code);
    }

    /// Like [`Counters::add`], for an embedder's own event.
    pub fn count(&self, event: &'static str, code: &str) {
        let mut all = self.0.lock();
        let has_capacity = all.own.len() < MAX_OWN;
        add(&mut all.own, event, code, has_capacity);
    }

    /// Counts an event with the code of a plugin or of another node.
    pub fn add_foreign(&self, counter: Counter, code: &str) {
        self.count_foreign(counter.name(), code);
    }

    /// Like [`Counters::add_foreign`], for an embedder's own event.
    pub fn count_foreign(&self, event: &'static str, code: &str) {
        let mut all = self.0.lock();
        let has_capacity = all.foreign.len() < MAX_FOREIGN;
        if !add(&mut all.foreign, event, code, has_capacity) {
            add(&mut all.foreign, event, OTHER, true);
        }
    }

    /// Returns all counters, including those for foreign codes.
    #[must_use]
    pub fn all(&self) -> BTreeMap<(&'static str, String), u64> {
        let all = self.0.lock();
        let mut sum = all.own.clone();
        for (name, count) in &all.foreign {
            *sum.entry(name.clone()).or_default() += count;
        }
        sum
    }

    /// Returns the counters for metrics: [`OTHER`] replaces every foreign code.
    #[must_use]
    pub fn bounded(&self) -> BTreeMap<(&'static str, String), u64> {
        let all = self.0.lock();
        let mut sum = all.own.clone();
        for ((event, _), count) in &all.foreign {
            *sum.entry((*event, OTHER.to_owned())).or_default() += count;
        }
        sum
    }

    #[must_use]
    pub fn get(&self, event: &'static str, code: &str) -> u64 {
        let all = self.0.lock();
        let name = (event, code.to_owned());
        all.own.get(&name).copied().unwrap_or(0) + all.foreign.get(&name).copied().unwrap_or(0)
    }
}

/// Increments a counter. Creates a missing counter only if `has_capacity`. Returns whether the event was counted.
fn add(counts: &mut Counts, event: &'static str, code: &str, has_capacity: bool) -> bool {
    if let Some(counter) = counts.get_mut(&(event, code.to_owned())) {
        *counter += 1;
        return true;
    }
    if has_capacity {
        counts.insert((event, code.to_owned()), 1);
    }
    has_capacity
}

impl Subscriber for Counters {
    fn on_event(&self, event: Event<'_>, _: &dyn Clock) {
        match event {
            Event::Observed { error, .. } => {
                self.add(Counter::Observation, if error.is_none() { "given" } else { "failed" })
            }
            Event::NoResponse { is_final: true, .. } => self.add(Counter::NoAnswer, "given-up"),
            Event::NoResponse { .. } | Event::Blocked { is_new: true, .. } => self.add(Counter::NoAnswer, "will-retry"),
            Event::Delivered { failure: Some(_), .. } => self.add(Counter::ResponseUndelivered, "will-retry"),
            Event::AttemptEnded { ending: Ending::Delayed, .. } => self.add(Counter::Task, "delayed"),
            Event::Outcome { outcome, is_own, .. } => {
                self.add(Counter::Task, outcome_name(outcome));
                if let Some(is_own) = is_own {
                    self.add(Counter::OwnResponse, if is_own { "in-certificate" } else { "missed" });
                }
            }
            Event::Closed { trigger: TriggerId::Event { .. }, why } => self.add(Counter::Question, why.name()),
            Event::Closed { trigger, .. } => {
                self.add(Counter::TriggerGivenUp, if trigger.application_key().is_some() { "request" } else { "slot" });
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_ledger::command::HealthIssue;

    use super::*;
    use crate::times::TimedStep;

    /// These labels are derived from the names of variants. A renamed variant needs `#[strum(serialize = "...")]`.
    #[test]
    fn labels_in_metrics_are_stable() {
        assert_eq!(Closing::ALL.map(Closing::name).join(" "), "answered gone rejected deadline abandoned overflow");
        assert_eq!(Counter::Loss.initial_codes().join(" "), "no-refund short-refund not-received reverted cancelled");
        assert_eq!(TimedStep::ALL.map(TimedStep::as_str).join(" "), "answer send confirm");
        assert_eq!(
            <HealthIssue as strum::VariantNames>::VARIANTS.join(" "),
            "stopping chain-silent chain-behind no-funds no-bundle unreachable obstructive wrong-clock signer-fails \
             endpoint-refuses configuration-refuses"
        );
    }

    #[test]
    fn foreign_codes_are_bounded_in_memory_and_in_metrics() {
        let counters = Counters::default();
        counters.add(Counter::ResponseRefused, "task-ended");
        for number in 0..10_000 {
            counters.add_foreign(Counter::ResponseRefused, &format!("code-{number}"));
        }
        counters.add(Counter::ResponseRefused, "not-a-member");
        assert_eq!(counters.all().len(), MAX_FOREIGN + 3);
        assert_eq!(counters.get("response-refused", "code-0"), 1);
        assert_eq!(counters.get("response-refused", "not-a-member"), 1);
        let metrics = counters.bounded();
        assert_eq!(metrics.len(), 3);
        assert_eq!(metrics.get(&("response-refused", OTHER.to_owned())), Some(&10_000));
    }
}
