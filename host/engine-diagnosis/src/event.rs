//! What happens to a question or a response on this node, and the records that follow it.

use std::sync::{Arc, OnceLock, Weak};

use eigenshift_env::Clock;
use eigenshift_ledger::Task;
use eigenshift_ledger::queue::Closing;
use eigenshift_types::logic::CallError;
use eigenshift_types::{B256, NodeId, Outcome, SignedResponse, TaskIndex, TriggerId};

use crate::answers::Answers;
use crate::causes::Cause;
use crate::counters::Counters;
use crate::findings::{EndedAttempt, Fault, Findings};
use crate::history::Recorder;

/// The variants are in the order of a question's life.
#[derive(Clone, Copy)]
pub enum Event<'a> {
    /// The leader has tried to start an attempt under `bundle`.
    Started { trigger: &'a TriggerId, bundle: B256, fault: Option<&'a Fault> },
    /// `observe` has returned. If it has failed, `request` is the decoded request, which has no task yet.
    Observed { trigger: &'a TriggerId, bundle: B256, error: Option<&'a CallError>, request: Option<&'a str> },
    /// This operator is working on its response. `what` completes "it has no response: ".
    Working { task: &'a Task, what: &'a str },
    /// The authority has accepted the task.
    Checked { task: &'a Task },
    /// A call on the way to the response has returned.
    Called { task: &'a Task, error: Option<&'a CallError> },
    /// This operator has no response. Unless that is final, it retries.
    NoResponse { task: &'a Task, cause: Cause, why: &'a str, is_final: bool },
    /// The signing guard holds the response up. The same blocker `is_new` only once.
    Blocked { task: &'a Task, why: &'a str, is_new: bool },
    /// The responses are in the signing guard. They are new, unless they repeat a locked answer.
    Signed { task: &'a Task, responses: &'a [SignedResponse], is_new: bool },
    /// The peer connection to the aggregator has failed. The response goes to its public listener instead.
    Unreachable { aggregator: NodeId },
    /// The aggregator has counted a response, unless there is a `failure`.
    Delivered { task: TaskIndex, aggregator: NodeId, failure: Option<&'a str>, is_reachable: bool },
    /// As the aggregator, this node has sent the result's transaction.
    Submitted { task: &'a Task },
    /// It has not. `refusal` is for the operator's record of the task.
    NotSubmitted { task: &'a Task, fault: Option<&'a Fault>, refusal: Option<&'a str> },
    /// The ledger has ended an attempt. Its question has ended too if it `is_last`.
    AttemptEnded { task: &'a Task, attempt: EndedAttempt, ending: Ending, is_last: bool },
    /// Follows the end of an attempt that was not delayed. `is_own` says whether this operator has signed the result, if both exist.
    Outcome { task: TaskIndex, outcome: &'a Outcome, is_own: Option<bool> },
    /// The ledger has closed a question, slot or request without a result from this cluster.
    Closed { trigger: &'a TriggerId, why: Closing },
    /// So many questions, slots and requests are open now. `activated` is a bundle that has just become active.
    Counted { open: usize, activated: Option<B256> },
}

/// What the end of an attempt means for its question.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// The latency is unknown if this node did not see the task's creation.
    Answered { latency_ms: Option<u64> },
    /// The plugin has asked for a later attempt. That is no failure.
    Delayed,
    /// It is a loss if neither another attempt nor a closing follows.
    Failed { is_loss: bool },
}

/// An event may be reported inside a ledger read, so a subscriber must neither read the ledger nor block.
pub trait Subscriber: Send + Sync {
    fn on_event(&self, event: Event<'_>, clock: &dyn Clock);
}

/// Passes each event to the records of one AVS. Only events change its findings, answers and history.
pub struct Reporter {
    clock: Arc<dyn Clock>,
    pub counters: Counters,
    pub findings: Findings,
    pub answers: Answers,
    pub history: Recorder,
    health: OnceLock<Weak<dyn Subscriber>>,
}

impl Reporter {
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            clock,
            counters: Counters::default(),
            findings: Findings::default(),
            answers: Answers::default(),
            history: Recorder::default(),
            health: OnceLock::new(),
        }
    }

    /// Adds the node's health checks, which are outside this crate. Only the first call has an effect.
    pub fn subscribe(&self, health: Weak<dyn Subscriber>) {
        self.health.get_or_init(|| health);
    }

    pub fn report(&self, event: Event<'_>) {
        let health = self.health.get().and_then(Weak::upgrade);
        let records: [&dyn Subscriber; 4] = [&self.counters, &self.findings, &self.answers, &self.history];
        for subscriber in records.into_iter().chain(health.as_deref()) {
            subscriber.on_event(event, self.clock.as_ref());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    use eigenshift_env::Env;
    use eigenshift_env::sim::World;
    use eigenshift_testing::ledger::Sim;

    use super::*;
    use crate::answers::Answer;

    impl Subscriber for AtomicUsize {
        fn on_event(&self, _: Event<'_>, _: &dyn Clock) {
            self.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[tokio::test]
    async fn one_event_reaches_every_record_and_the_health_checks() {
        let mut sim = Sim::with(|_| {});
        sim.log_as(0, &sim.create(0, true));
        let task = &sim.state().tasks[&0];
        let clock = Env::simulated(&World::default(), 1).clock;
        let reporter = Reporter::new(Arc::clone(&clock));
        let health = Arc::new(AtomicUsize::new(0));
        reporter.subscribe(Arc::<AtomicUsize>::downgrade(&health));
        let fault = || reporter.findings.report(&task.trigger, task.spec.bundle_digest, Duration::ZERO).response;

        reporter.report(Event::NoResponse { task, cause: Cause::Endpoint, why: "no\u{2028}block", is_final: false });
        assert_eq!(reporter.counters.get("no-answer", "will-retry"), 1);
        assert_eq!(reporter.answers.get(0), Answer::missing("no block"));
        assert_eq!(fault(), Some(Fault::new(Cause::Endpoint, "no block")));

        reporter.report(Event::Closed { trigger: &task.trigger, why: Closing::Deadline });
        assert_eq!(fault(), None);
        assert_eq!(reporter.history.latest(clock.unix_ms()), [None, Some(0)]);
        assert_eq!(health.load(Ordering::Relaxed), 2);
    }
}
