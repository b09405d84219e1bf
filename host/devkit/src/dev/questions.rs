//! Reports contract events and timers that get no task, usually because `observe` fails. The cluster retries an event until its
//! deadline and a timer forever, so `--tasks` would keep waiting.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use eigenshift_ledger::queue::{QuestionId, Queue};
use tokio::sync::watch::Sender;
use tracing::field::{Field, Visit};
use tracing::{Event, Level};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::Context;
use tracing_subscriber::{Layer, Registry};

use super::overdue::{Overdue, Subject};
use super::stage::Stage;
use crate::author::AuthorError;
use crate::{Error, note};

/// A timer is reported after this many failed attempts, so that a brief failure of a service does not end a run.
const MAX_ATTEMPTS: u32 = 3;

/// The module of the engine that traces why a question has no observations, with the fields `question` and `reason`. For a
/// timer, it traces each attempt with `timer`, and with `reason` if the attempt failed.
const GATHER_TARGET: &str = "eigenshift_engine::tasks::observe::gather";

/// Maximum number of remembered reasons.
const MAX_REASONS: usize = 256;

#[derive(Default)]
struct Reason {
    question: String,
    timer: Option<String>,
    text: String,
}

impl Visit for Reason {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        match field.name() {
            "question" => self.question = format!("{value:?}"),
            "timer" => self.timer = Some(format!("{value:?}")),
            "reason" => self.text = format!("{value:?}"),
            _ => {}
        }
    }
}

/// A timer's failed attempts since its last success.
#[derive(Default)]
struct TimerFailures {
    count: u32,
    last_reason: String,
}

/// The operators' recent reasons. They come from the trace of whichever node leads, because the ledger keeps only the
/// start of a reason, and none for a rejected event.
#[derive(Clone, Default)]
pub struct Reasons {
    /// Newest first.
    events: Arc<Mutex<VecDeque<Reason>>>,
    timers: Sender<BTreeMap<String, TimerFailures>>,
}

impl Reasons {
    /// Returns the tracing layer that collects the reasons.
    pub fn layer(&self) -> impl Layer<Registry> + Send + Sync + use<> {
        self.clone().with_filter(Targets::new().with_target(GATHER_TARGET, Level::DEBUG))
    }

    fn of(&self, id: &QuestionId) -> Option<String> {
        let question = id.to_string();
        let reasons = self.events.lock().unwrap_or_else(PoisonError::into_inner);
        reasons.iter().find(|reason| reason.question == question).map(|reason| reason.text.clone())
    }
}

impl Layer<Registry> for Reasons {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, Registry>) {
        let mut reason = Reason::default();
        event.record(&mut reason);
        if let Some(name) = reason.timer.take() {
            self.timers.send_modify(|timers| {
                let failures = timers.entry(name).or_default();
                failures.count = if reason.text.is_empty() { 0 } else { failures.count.saturating_add(1) };
                failures.last_reason = reason.text;
            });
            return;
        }
        let mut reasons = self.events.lock().unwrap_or_else(PoisonError::into_inner);
        reasons.push_front(reason);
        reasons.truncate(MAX_REASONS);
    }
}

/// Returns the events without a task that are closed unanswered or overdue, each with the ledger's reason.
fn failing(queue: &Queue, overdue: &Overdue) -> Vec<(QuestionId, String)> {
    let closed = queue.closed.iter().filter(|closed| closed.task.is_none() && closed.why.leaves_unanswered());
    let waiting = queue
        .waiting
        .iter()
        .filter(|(id, waiting)| waiting.task.is_none() && overdue.contains_key(&Subject::Event(**id)));
    let closed = closed.map(|closed| (closed.id, closed.why.to_string()));
    closed.chain(waiting.map(|(id, waiting)| (*id, waiting.reason.clone()))).collect()
}

/// Reports each such event once. If `is_fatal`, fails at the first one. Never returns `Ok`.
pub async fn watch(stage: &Stage, reasons: &Reasons, is_fatal: bool) -> Result<(), Error> {
    let node = stage.node()?;
    let mut reported: BTreeSet<QuestionId> = BTreeSet::new();
    loop {
        stage
            .until(|state, overdue| failing(&state.queue, overdue).iter().any(|(id, _)| !reported.contains(id)))
            .await?;
        let overdue = stage.overdue.borrow().clone();
        let events = node.read(|state| failing(&state.queue, &overdue));
        for (id, summary) in events.iter().filter(|(id, _)| !reported.contains(id)) {
            let reason = reasons.of(id).unwrap_or_else(|| summary.clone());
            let error = AuthorError::EventWithoutTask { tx: id.tx, reason };
            if is_fatal {
                return Err(error.into());
            }
            note(&error.to_string());
        }
        reported = events.into_iter().map(|(id, _)| id).collect();
    }
}

/// Fails when a timer keeps getting no observations. Never returns `Ok`.
pub async fn watch_timers(reasons: &Reasons) -> Result<(), Error> {
    // Attempts while the operators were starting say nothing about the plugin.
    reasons.timers.send_modify(BTreeMap::clear);
    let mut timers = reasons.timers.subscribe();
    loop {
        let error = failing_timer(&timers.borrow_and_update());
        if let Some(error) = error {
            return Err(error.into());
        }
        timers.changed().await.map_err(|_| Error::NodeStopped)?;
    }
}

fn failing_timer(timers: &BTreeMap<String, TimerFailures>) -> Option<AuthorError> {
    let (name, failures) = timers.iter().find(|(_, failures)| failures.count >= MAX_ATTEMPTS)?;
    Some(AuthorError::TimerWithoutTask { name: name.clone(), reason: failures.last_reason.clone() })
}

#[cfg(test)]
mod tests {
    use eigenshift_engine::status::Cause;
    use eigenshift_ledger::queue::{Closed, Closing, Position, Waiting};
    use eigenshift_types::B256;
    use tracing_subscriber::layer::SubscriberExt;

    use super::*;

    fn id(block: u64) -> QuestionId {
        QuestionId { position: Position::start_of(block), block_hash: B256::ZERO, tx: B256::ZERO }
    }

    #[test]
    fn a_timer_is_reported_only_after_consecutive_failures() {
        let reasons = Reasons::default();
        let _guard = tracing::subscriber::set_default(Registry::default().with(reasons.layer()));
        let fail = || tracing::debug!(target: GATHER_TARGET, timer = %"tick", reason = %"no key", "failed");
        let report = || failing_timer(&reasons.timers.borrow()).map(|error| error.to_string());
        (1..MAX_ATTEMPTS).for_each(|_| fail());
        tracing::debug!(target: GATHER_TARGET, timer = %"tick", "succeeded");
        (1..MAX_ATTEMPTS).for_each(|_| fail());
        assert_eq!(report(), None);
        fail();
        assert_eq!(report().as_deref(), Some("the timer `tick` gets no task: no key"));
    }

    #[test]
    fn only_events_that_are_rejected_or_overdue_without_a_task_are_reported() {
        let mut queue = Queue::default();
        for (block, task) in [(1, None), (2, None), (3, Some(0))] {
            queue.waiting.insert(id(block), Waiting { task, attempts: 9, ..Waiting::default() });
        }
        let overdue = Overdue::from([2, 3].map(|block| (Subject::Event(id(block)), Cause::PluginError)));
        for (block, task, why) in
            [(4, None, Closing::Rejected), (5, None, Closing::Answered), (6, Some(1), Closing::Rejected)]
        {
            queue.closed.push_back(Closed { id: id(block), task, why });
        }
        let blocks: Vec<u64> = failing(&queue, &overdue).iter().map(|(id, _)| id.position.block).collect();
        assert_eq!(blocks, [4, 2]);
    }
}
