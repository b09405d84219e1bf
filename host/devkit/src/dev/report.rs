//! Prints what happens in the cluster: a line for each task, and one for each change of the plugin.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use eigenshift_engine::answers::reasons;
use eigenshift_engine::{AvsHandle, observed};
use eigenshift_ledger::{Phase, State, Task};
use eigenshift_types::{B256, NodeId, Outcome, TaskIndex};

use super::awaits_batch;
use super::stage::{LoadedPlugin, MAX_BATCH_WAIT, Stage};
use crate::author::Schema;
use crate::cluster::Signers;
use crate::{Error, note, say};

/// If a task is open for longer than this, the report prints why, without waiting for it to end.
const SLOW_TASK_THRESHOLD: Duration = Duration::from_secs(2);

/// Maximum number of build names to remember. At the limit, all names are cleared, and old builds are shown as `a previous version`.
const MAX_NAMES: usize = 64;

pub struct Report {
    /// The name, version and schema of each build, keyed by its bundle digest.
    builds: Mutex<BTreeMap<B256, (String, Schema)>>,
    printed: tokio::sync::Mutex<Printed>,
}

/// A line waiting to be printed.
#[derive(Clone)]
struct Line {
    text: String,
    /// The task that the line is about. Its observations are printed first.
    task: Option<TaskIndex>,
    /// The task that the line is about, if it ended without a result.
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
    bundle: B256,
    /// Number of ended tasks.
    tasks: u64,
    /// How many of them have no result.
    unanswered: u64,
}

impl Printed {
    /// Returns the tasks that have been open for too long. The wait for a batch does not count.
    fn slow_tasks(&self, state: &State, now: Duration) -> Vec<TaskIndex> {
        let is_slow = |index: &TaskIndex, since: Duration| {
            let wait = if state.tasks.get(index).is_some_and(awaits_batch) { MAX_BATCH_WAIT } else { Duration::ZERO };
            now.saturating_sub(since) >= SLOW_TASK_THRESHOLD + wait
        };
        self.open.iter().filter(|(index, since)| is_slow(index, **since)).map(|(index, _)| *index).collect()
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
        builds.insert(plugin.bundle.digest(), (name, plugin.schema.clone()));
    }

    fn name(&self, digest: B256) -> String {
        let (name, _) = self.build(digest);
        format!("{name} ({:.10})", digest.to_string())
    }

    fn build(&self, digest: B256) -> (String, Schema) {
        let builds = self.builds.lock().unwrap_or_else(PoisonError::into_inner);
        builds.get(&digest).cloned().unwrap_or_else(|| ("a previous version".to_owned(), Schema::default()))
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
                printed.unanswered += 1;
                printed.explain(task, reasons);
            }
            printed.lines.pop_front();
        }
        let slow = node.read(|state| printed.slow_tasks(state, now));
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
        printed.ended.retain(|index| state.tasks.contains_key(index));
        printed.open.retain(|index, _| state.tasks.contains_key(index));
        printed.reasons.retain(|index, _| state.tasks.contains_key(index));
        for (index, task) in &state.tasks {
            if printed.ended.contains(index) {
                continue;
            }
            let since = *printed.open.entry(*index).or_insert(now);
            if let Phase::Closed(outcome) = &task.phase {
                printed.ended.insert(*index);
                printed.open.remove(index);
                printed.tasks += 1;
                let is_answered =
                    matches!(outcome, Outcome::Done | Outcome::Finalized { .. }) || outcome.is_answered_elsewhere();
                let signers = stage.cluster.signers(state, task);
                let operators = stage.cluster.size();
                let (_, schema) = self.build(task.spec.bundle_digest);
                let text = format!(
                    "task {index:>4}  asked {}  {}, {}",
                    schema.format_request(&observed::request(&task.spec)),
                    outcome_text(state, &schema, task, outcome, &signers, operators, now.saturating_sub(since)),
                    self.name(task.spec.bundle_digest)
                );
                printed.lines.push_back(Line {
                    text,
                    task: Some(*index),
                    unanswered: (!is_answered).then_some(*index),
                });
            }
        }
    }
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
        Outcome::Finalized { tx, .. } if task.batch_size > 1 => match answers_in(state, *tx) {
            0 | 1 => ", on chain alone".to_owned(),
            answers => format!(", on chain in a batch of {answers}"),
        },
        Outcome::Finalized { .. } => ", on chain".to_owned(),
        Outcome::Expired if task.certificates.len() >= task.spec.keys_expected as usize => {
            return "EXPIRED: the result was not on chain in time".to_owned();
        }
        Outcome::Expired => return "EXPIRED: not enough operators gave the same response in time".to_owned(),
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
