//! Prints what happens in the cluster: a line for each task, and one for each change of the plugin.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use eigenshift_engine::answers::reasons;
use eigenshift_engine::{AvsHandle, observed};
use eigenshift_ledger::{Phase, State, Task};
use eigenshift_types::{B256, NodeId, Outcome, TaskIndex};

use super::awaits_batch;
use super::overdue::{Subject, is_open};
use super::stage::{LoadedPlugin, Stage};
use crate::author::Schema;
use crate::cluster::Signers;
use crate::{Error, note, say};

/// If a task is open for longer than this, the report prints why, without waiting for it to end.
const SLOW_TASK_THRESHOLD: Duration = Duration::from_secs(2);

/// Whatever `[batch]` says, a task waits for its batch for at most half of an attempt.
const MAX_BATCH_WAIT: Duration = Duration::from_secs(30);

/// Maximum number of build names to remember. At the limit, all names are cleared, and old builds are shown as `a previous version`.
const MAX_NAMES: usize = 64;

pub struct Report {
    /// Keyed by the bundle digest.
    builds: Mutex<BTreeMap<B256, Build>>,
    printed: tokio::sync::Mutex<Printed>,
}

#[derive(Clone, Default)]
struct Build {
    /// With the version.
    name: String,
    schema: Schema,
    batch_wait: Duration,
}

/// A line waiting to be printed.
#[derive(Clone)]
struct Line {
    text: String,
    /// The task that the line is about. Its observations are printed first.
    task: Option<TaskIndex>,
    /// The task that the line is about, if it has no result.
    unanswered: Option<TaskIndex>,
}

impl From<String> for Line {
    fn from(text: String) -> Self {
        Self { text, task: None, unanswered: None }
    }
}

/// What was printed so far.
#[derive(Default)]
struct Printed {
    /// Lines that are not printed yet.
    lines: VecDeque<Line>,
    /// What was printed last about each task that has no result.
    reasons: BTreeMap<TaskIndex, Vec<String>>,
    /// When this command first saw each open task.
    open: BTreeMap<TaskIndex, Duration>,
    ended: BTreeSet<TaskIndex>,
    /// The tasks that have ended or become overdue. Each counts once, even if a retry answers it later.
    counted: BTreeSet<TaskIndex>,
    bundle: B256,
    /// Number of counted tasks.
    tasks: u64,
    /// How many of them have no result.
    unanswered: u64,
}

impl Printed {
    /// Returns the tasks that have been open for too long. The wait for a batch does not count.
    fn slow_tasks(&self, report: &Report, state: &State, now: Duration) -> Vec<TaskIndex> {
        let is_slow = |index: &TaskIndex, since: Duration| {
            let batched = state.tasks.get(index).filter(|task| awaits_batch(task));
            let wait = batched.map_or(Duration::ZERO, |task| report.build(task.spec.bundle_digest).batch_wait);
            now.saturating_sub(since) >= SLOW_TASK_THRESHOLD + wait
        };
        let awaited = self.open.iter().filter(|(index, _)| !self.counted.contains(*index));
        awaited.filter(|(index, since)| is_slow(index, **since)).map(|(index, _)| *index).collect()
    }

    /// Prints why a task has no result, unless the same was printed before.
    fn explain(&mut self, task: TaskIndex, reasons: Vec<String>) {
        if self.reasons.get(&task) != Some(&reasons) {
            reasons.iter().for_each(|reason| say(&format!("task {task:>4}  {reason}")));
            self.reasons.insert(task, reasons);
        }
    }
}

/// Describes what the operators did with a task, to explain why it has no result.
async fn missing_result_reasons(stage: &Stage, node: &AvsHandle, task: TaskIndex) -> Vec<String> {
    reasons(&node.answers(task).await, |node| operator(stage, node))
}

fn operator(stage: &Stage, node: NodeId) -> String {
    match stage.cluster.operator_number(node) {
        Some(number) => format!("operator {number}"),
        None => format!("node {node}"),
    }
}

fn print_observations(stage: &Stage, node: &AvsHandle, task: TaskIndex) {
    let mut all = node.observations(task);
    all.sort_by_key(|seen| seen.node);
    for seen in all {
        say(&format!("task {task:>4}  {} saw {}", operator(stage, seen.node), Schema::format_observation(&seen.value)));
    }
}

impl Report {
    pub fn new(plugin: &LoadedPlugin) -> Self {
        let printed = Printed { bundle: plugin.bundle.digest(), ..Printed::default() };
        let report = Self { builds: Mutex::default(), printed: printed.into() };
        report.add_name(plugin);
        report
    }

    /// Registers the name of a build. Call this before the operators run it.
    pub fn add_name(&self, plugin: &LoadedPlugin) {
        let mut builds = self.builds.lock().unwrap_or_else(PoisonError::into_inner);
        if builds.len() >= MAX_NAMES {
            builds.clear();
        }
        let name = format!("{} {}", plugin.manifest.name, plugin.manifest.version);
        let batch_wait = plugin.manifest.batch.and_then(|batch| batch.wait).unwrap_or_default().min(MAX_BATCH_WAIT);
        builds.insert(plugin.bundle.digest(), Build { name, schema: plugin.schema.clone(), batch_wait });
    }

    fn name(&self, digest: B256) -> String {
        let name = self.build(digest).name;
        format!("{name} ({:.10})", digest.to_string())
    }

    fn build(&self, digest: B256) -> Build {
        let builds = self.builds.lock().unwrap_or_else(PoisonError::into_inner);
        builds
            .get(&digest)
            .cloned()
            .unwrap_or_else(|| Build { name: "a previous version".to_owned(), ..Build::default() })
    }

    /// Prints events until `tasks` tasks have ended, or forever if it is `None`.
    pub async fn run(&self, stage: &Stage, tasks: Option<u64>) -> Result<(), Error> {
        let mut changes = stage.node()?.changes();
        note(&format!("{} answers", self.name(stage.node()?.read(|state| state.bundle))));
        loop {
            changes.borrow_and_update();
            let ended = self.print(stage).await?;
            if tasks.is_some_and(|tasks| ended >= tasks) {
                return Ok(());
            }
            tokio::select! {
                changed = changes.changed() => if changed.is_err() {
                    return Err(Error::NodeStopped);
                },
                () = stage.cluster.env.clock.sleep(SLOW_TASK_THRESHOLD) => {}
            }
        }
    }

    /// Prints new events, and returns how many tasks have ended. Cancel-safe.
    async fn print(&self, stage: &Stage) -> Result<u64, Error> {
        let node = stage.node()?;
        let mut printed = self.printed.lock().await;
        let now = stage.cluster.env.clock.monotonic();
        // Collect the lines first: nothing may wait for the terminal while the ledger is locked.
        node.read(|state| self.queue_lines(stage, state, &mut printed, now));
        while let Some(Line { text, task, unanswered }) = printed.lines.front().cloned() {
            let reasons = match unanswered {
                Some(task) => missing_result_reasons(stage, node, task).await,
                None => Vec::new(),
            };
            if let Some(task) = task {
                print_observations(stage, node, task);
            }
            say(&text);
            if let Some(task) = unanswered {
                printed.explain(task, reasons);
            }
            printed.lines.pop_front();
        }
        let slow = node.read(|state| printed.slow_tasks(self, state, now));
        for task in slow {
            let reasons = missing_result_reasons(stage, node, task).await;
            printed.explain(task, reasons);
        }
        Ok(printed.tasks)
    }

    /// Prints the remaining events. Fails if a task has no result.
    pub async fn finish(&self, stage: &Stage) -> Result<(), Error> {
        let tasks = self.print(stage).await?;
        match self.printed.lock().await.unanswered {
            0 => Ok(()),
            unanswered => Err(Error::TasksWithoutResult { count: unanswered, total: tasks }),
        }
    }

    /// Adds a line for everything that is new in the ledger.
    fn queue_lines(&self, stage: &Stage, state: &State, printed: &mut Printed, now: Duration) {
        if state.bundle != printed.bundle {
            printed.bundle = state.bundle;
            printed.lines.push_back(format!("      -- {} answers from now on", self.name(state.bundle)).into());
        }
        // A new build reopens the questions that the former one rejected.
        printed.ended.retain(|index| state.tasks.get(index).is_some_and(|task| !task.is_live()));
        printed.counted.retain(|index| state.tasks.contains_key(index));
        printed.open.retain(|index, _| state.tasks.contains_key(index));
        printed.reasons.retain(|index, _| state.tasks.contains_key(index));
        for (index, task) in &state.tasks {
            if printed.ended.contains(index) {
                continue;
            }
            let since = *printed.open.entry(*index).or_insert(now);
            let schema = self.build(task.spec.bundle_digest).schema;
            let overdue = stage.overdue.borrow().get(&Subject::Task(*index)).copied();
            let (result, is_answered) = match (&task.phase, overdue) {
                (Phase::Closed(outcome), _) if !is_open(state, task) => {
                    printed.ended.insert(*index);
                    printed.open.remove(index);
                    let is_answered =
                        matches!(outcome, Outcome::Done | Outcome::Finalized { .. }) || outcome.is_answered_elsewhere();
                    let signers = stage.cluster.signers(state, task);
                    let took = now.saturating_sub(since);
                    (outcome_text(state, &schema, task, outcome, &signers, stage.cluster.size(), took), is_answered)
                }
                (_, Some(cause)) if !printed.counted.contains(index) => {
                    (format!("NO RESULT YET: {}", cause.title()), false)
                }
                _ => continue,
            };
            if printed.counted.insert(*index) {
                printed.tasks += 1;
                printed.unanswered += u64::from(!is_answered);
            }
            let request = schema.format_request(&observed::request(&task.spec));
            let text = format!("task {index:>4}  asked {request}  {result}, {}", self.name(task.spec.bundle_digest));
            printed.lines.push_back(Line { text, task: Some(*index), unanswered: (!is_answered).then_some(*index) });
        }
    }
}

/// Says why an expired task gets no further attempt.
fn closing(state: &State, index: TaskIndex) -> String {
    let queue = &state.queue;
    let event =
        queue.closed.iter().rev().find(|closed| closed.task == Some(index)).map(|closed| closed.why.to_string());
    let slot = queue.durable.closed_retries.iter().find(|(_, task, _)| *task == index);
    let why = event.or_else(|| slot.map(|(.., why)| why.for_trigger()));
    why.unwrap_or_else(|| "its attempt is over, and it gets no other".to_owned())
}

/// Counts the tasks whose answers this transaction carries.
fn answers_in(state: &State, tx: B256) -> usize {
    state.tasks.values().filter(|task| task.intents.iter().any(|intent| intent.tx == tx)).count()
}

fn outcome_text(
    state: &State,
    schema: &Schema,
    task: &Task,
    outcome: &Outcome,
    signers: &Signers,
    operators: usize,
    took: Duration,
) -> String {
    let on_chain = match outcome {
        Outcome::Done => String::new(),
        Outcome::Finalized { tx, .. } => match answers_in(state, *tx) {
            0 | 1 => ", on chain".to_owned(),
            answers => format!(", on chain in a batch of {answers}"),
        },
        Outcome::Expired if task.certificates.len() >= task.spec.keys_expected as usize => {
            return "EXPIRED: the result was not on chain in time".to_owned();
        }
        Outcome::Expired => return format!("EXPIRED: {}", closing(state, task.spec.index)),
        Outcome::Failed { .. } if outcome.is_answered_elsewhere() => {
            return "answered on chain by somebody else".to_owned();
        }
        Outcome::Failed { reason } => return format!("FAILED: {reason}"),
    };
    let answers = task.certificates.iter();
    let answers: Vec<String> =
        answers.map(|(key, certificate)| format!("{key} = {}", schema.format_response(&certificate.payload))).collect();
    format!(
        "answered {}  by {}/{operators} ({} % of stake{on_chain}) in {} ms",
        answers.join(", "),
        signers.operators.len(),
        signers.stake_percent,
        took.as_millis()
    )
}
