//! Decides when this command stops waiting for a question. The cluster retries it until the deadline, as in production, but
//! neither the next question nor a script can wait for a day.

use std::collections::BTreeMap;
use std::time::Duration;

use eigenshift_engine::avs::questions::{Lookup, QuestionName};
use eigenshift_engine::status::Cause;
use eigenshift_ledger::queue::{QuestionId, Waiting};
use eigenshift_ledger::{State, Task};
use eigenshift_types::TaskIndex;

use super::stage::Stage;
use crate::{Error, note};

/// Covers the four calls that a node grants a plugin that traps, and a brief failure of a service.
const FAILURE_TIMEOUT: Duration = Duration::from_secs(15);
/// Covers a delay of a minute, and the backoff after it.
const DELAY_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Maximum number of diagnoses in one poll. Each asks all operators.
const MAX_DIAGNOSES: usize = 8;

/// An open question, slot or request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    Task(TaskIndex),
    /// It has no task yet.
    Event(QuestionId),
}

impl Subject {
    pub fn of(id: QuestionId, waiting: &Waiting) -> Self {
        waiting.task.map_or(Self::Event(id), Self::Task)
    }

    fn all(state: &State) -> Vec<Self> {
        let tasks = state.tasks.values().filter(|task| is_open(state, task)).map(|task| Self::Task(task.spec.index));
        let events = state.queue.waiting.iter().filter(|(_, waiting)| waiting.task.is_none());
        tasks.chain(events.map(|(id, _)| Self::Event(*id))).collect()
    }

    const fn lookup(self) -> Lookup {
        Lookup::Question(match self {
            Self::Task(index) => QuestionName::Task(index),
            Self::Event(id) => QuestionName::Event(id.position.block, id.position.log_index),
        })
    }

    fn name(self) -> String {
        match self {
            Self::Task(index) => format!("task {index}"),
            Self::Event(id) => format!("the event of transaction {}", id.tx),
        }
    }
}

/// What this command no longer waits for, and why. An entry ends with its subject.
pub type Overdue = BTreeMap<Subject, Cause>;

/// Whether a task runs, or waits for its next attempt.
pub fn is_open(state: &State, task: &Task) -> bool {
    task.is_live() || state.queue.waiting_for(task).is_some()
}

/// Times are real and monotonic: advancing the clock must not end the wait.
struct Wait {
    since: Duration,
    /// When the plugin was last seen to ask for a delay.
    delayed_at: Option<Duration>,
}

impl Wait {
    /// `call_time` is zero unless the plugin is slow.
    fn is_over(&self, cause: Cause, now: Duration, timeout: Option<Duration>, call_time: Duration) -> bool {
        let waited = now.saturating_sub(self.since);
        if let Some(timeout) = timeout {
            return waited >= timeout;
        }
        let undelayed = now.saturating_sub(self.delayed_at.unwrap_or(self.since));
        (cause.is_incident() && undelayed >= FAILURE_TIMEOUT + call_time) || waited >= DELAY_TIMEOUT + 3 * call_time
    }
}

/// Keeps [`Stage::overdue`] up to date, and reports delays. Never returns `Ok`.
pub async fn watch(stage: &Stage, timeout: Option<Duration>) -> Result<(), Error> {
    let node = stage.node()?;
    let mut waits: BTreeMap<Subject, Wait> = BTreeMap::new();
    let mut overdue = Overdue::new();
    loop {
        stage.real.clock.sleep(POLL_INTERVAL).await;
        let mut open = node.read(Subject::all);
        // Both parts of the list come from ordered maps.
        waits.retain(|subject, _| open.binary_search(subject).is_ok());
        overdue.retain(|subject, _| waits.contains_key(subject));
        open.retain(|subject| !overdue.contains_key(subject));
        for subject in open.into_iter().take(MAX_DIAGNOSES) {
            let now = stage.real.clock.monotonic();
            let wait = waits.entry(subject).or_insert(Wait { since: now, delayed_at: None });
            let story = node.explain(subject.lookup()).await.story;
            let diagnosis = story.and_then(|story| story.question.diagnosis);
            let (cause, detail) =
                diagnosis.map_or((Cause::InProgress, String::new()), |found| (found.cause, found.detail));
            if cause == Cause::Delayed && wait.delayed_at.replace(now).is_none() {
                note(&format!("{} waits: {detail}", subject.name()));
                note(&format!(
                    "to advance time: cast rpc --rpc-url http://{} evm_increaseTime SECONDS",
                    stage.endpoint
                ));
            }
            if wait.is_over(cause, now, timeout, stage.cluster.long_call_time()) {
                if !cause.is_incident() {
                    note(&format!("no longer waiting for {}: raise --timeout to wait longer", subject.name()));
                }
                overdue.insert(subject, cause);
            }
        }
        stage.overdue.send_replace(overdue.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_ends_the_wait_sooner_than_a_delay_and_nothing_waits_forever() {
        let seconds = Duration::from_secs;
        for (cause, delayed_at, timeout, call_time, end) in [
            (Cause::Panic, None, None, 0, 15),
            (Cause::Panic, Some(30), None, 0, 45),
            (Cause::PluginError, None, None, 60, 75),
            (Cause::Delayed, Some(0), None, 0, 120),
            (Cause::InProgress, None, None, 60, 300),
            (Cause::Panic, None, Some(600), 0, 600),
            (Cause::Delayed, Some(0), Some(3), 60, 3),
        ] {
            let wait = Wait { since: Duration::ZERO, delayed_at: delayed_at.map(seconds) };
            let is_over = |now: u64| wait.is_over(cause, seconds(now), timeout.map(seconds), seconds(call_time));
            assert_eq!([end - 1, end].map(is_over), [false, true], "{cause:?} {end}");
        }
    }
}
