//! `eigenshift dev`: run a plugin with some operators in this process, and replace it after each build.
//!
//! - `stage` has the chain, the operators and the plugin. `ask` calls the author's own contract. `endpoint` lets
//!   wallets and other tools use the chain. `source_chains` runs the chains that `avs.toml` lists.
//! - `requests` gives the requests for tasks. `report` prints what happens in the cluster.
//! - `questions` reports events and timers that get no task. `overdue` decides how long the command waits for a result.
//! - `clock` lets the author advance time. `watch` notices new builds.

mod ask;
mod clock;
pub(crate) mod endpoint;
mod overdue;
mod questions;
mod report;
mod requests;
mod source_chains;
mod stage;
mod watch;

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use eigenshift_config::{FromText, number_parser};
use eigenshift_engine::Triggered;
use eigenshift_env::Env;
use eigenshift_ledger::{State, Task};
use eigenshift_plugin::Manifest;
use eigenshift_types::{Bytes, TaskIndex};

use crate::author::contract::Contract;
use crate::author::gas::GasRules;
use crate::author::project::{Project, ProjectBundle};
use crate::author::tasks::{self, RecordedTask, TaskResult, Tasks};
use crate::author::{AuthorError, SecretArgs, SourceLocator, log_with};
use crate::demo::{self, prices::Prices};
use crate::{Error, note, say};
use overdue::{Overdue, Subject, is_open};
use questions::Reasons;
use report::Report;
use requests::Requests;
use source_chains::{SourceChains, SourceContract};
use stage::{LoadedPlugin, Stage, Target};
use watch::{Stamp, Watch};

#[derive(Args, Debug)]
pub struct DevArgs {
    /// The project's folder, or a component. [default: the current folder; without a project there, the demo's price oracle]
    #[arg(hide_default_value = true, default_value = ".")]
    plugin: PathBuf,
    /// Request for a task, as the plugin describes it: 12 for a number, for example; or 0x-prefixed ABI-encoded hex. Repeat
    /// the option for several requests, which are used in turn. If tasks.toml has questions, give the
    /// arguments of the first one's function.
    /// [default: the questions or requests in tasks.toml that the plugin does not refuse]
    #[arg(long = "payload", value_name = "PAYLOAD")]
    payloads: Vec<String>,
    /// Read the requests from standard input, one on each line, and stop at its end.
    #[arg(long, conflicts_with = "payloads")]
    stdin: bool,
    /// Time from the end of one task to the next request, for example 2s or 500ms. With batches, it counts from the task's
    /// certificate.
    #[arg(long, default_value = "2s", value_parser = Duration::from_text)]
    every: Duration,
    /// Stop after this number of tasks. The command fails if one of them has no result, or if an event or a timer gets no task.
    #[arg(long, value_parser = number_parser::<u64>(1, None))]
    tasks: Option<u64>,
    /// How long to wait for a result, in real time. The task then counts as having none, and the next request is sent, while the
    /// cluster keeps retrying. [default: 15s if the task fails, and 2m if the plugin asks for a delay; more for a slow plugin]
    #[arg(long, value_name = "DURATION", value_parser = Duration::from_text)]
    timeout: Option<Duration>,
    /// How long the cluster retries a question, like `deadline` in a cluster's settings. [default: the contract's response window, or
    /// else 1d]
    #[arg(long, value_name = "DURATION", value_parser = Duration::from_text)]
    deadline: Option<Duration>,
    /// Timeout for one attempt, like `expiry` in a cluster's settings. [default: 60s]
    #[arg(long, value_name = "DURATION", value_parser = Duration::from_text)]
    expiry: Option<Duration>,
    /// The compiler's JSON of your contract. A plugin that sends its answers to a contract needs it. [default:
    /// the artifact of contract.toml, or else contract.json, beside the plugin]
    #[arg(long, value_name = "FILE")]
    contract: Option<PathBuf>,
    /// Argument for the contract's constructor. Repeat the option for each argument, in order. `registry` stands for
    /// the address of the operator registry. [default: `constructor` in contract.toml, or else the registry and the
    /// deploying account, if the constructor takes only a checker and an owner]
    #[arg(long = "argument", value_name = "VALUE", allow_hyphen_values = true)]
    arguments: Vec<String>,
    /// The compiler's JSON of a contract for the source chain with the id CHAIN. It is deployed at ADDRESS. Repeat the
    /// option for several contracts. [default ADDRESS: that of the chain's first event trigger]
    #[arg(long = "source-contract", value_name = "CHAIN[:ADDRESS]=FILE")]
    source_contracts: Vec<SourceContract>,
    /// Answer the plugin's HTTP requests from tasks.toml, and send none.
    #[arg(long)]
    recorded: bool,
    /// How many operators run the plugin.
    #[arg(long, value_name = "NUMBER", default_value = "3", value_parser = number_parser::<u8>(1, Some(9)))]
    operators: u8,
    #[command(flatten)]
    secrets: SecretArgs,
}

/// The log filter. It shows the plugin's own log lines, and why the plugin gives no response. It omits what operators report about each
/// other while they start, stop, or load a new plugin.
const LOG: &str = concat!(
    "warn,openraft=off,eigenshift_plugin::guest=trace,",
    "eigenshift_engine::bundles::activate=error,",
    "eigenshift_engine::bundles::load=error,",
    "eigenshift_engine::leader::membership=error"
);

/// Interval between checks of the plugin's files.
const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// The demo's plugin.
fn example() -> Result<ProjectBundle, AuthorError> {
    let bundle = demo::plugin();
    let manifest = Manifest::parse(bundle.manifest());
    let manifest = manifest.map_err(|error| AuthorError::Manifest { path: "the demo's plugin".into(), error })?;
    Ok(ProjectBundle { bundle, manifest })
}

/// Returns the tasks in `tasks.toml` that have a request, and are not recorded as refused.
fn unrefused_tasks(tasks: &mut Tasks) -> impl Iterator<Item = &mut RecordedTask> {
    tasks.tasks.iter_mut().filter(|task| !task.has_event() && !matches!(task.expected, Some(TaskResult::Refused(_))))
}

/// Chooses where the requests come from.
fn requests(
    args: &DevArgs,
    tasks: &mut Tasks,
    plugin: &LoadedPlugin,
    target: Target<'_>,
) -> Result<Requests<Bytes>, Error> {
    let schema = plugin.schema.clone();
    let has_source = plugin.has_source;
    if args.stdin {
        let requests = Requests::stdin(move |line| schema.encode_input(line, has_source).map_err(Error::from));
        return requests.map_err(Error::Stdin);
    }
    let given = args.payloads.iter().map(|text| schema.encode_input(text, has_source));
    let mut requests = given.collect::<Result<Vec<Bytes>, _>>()?;
    if requests.is_empty() && plugin.manifest.triggers.is_empty() {
        requests.extend(unrefused_tasks(tasks).map(|task| {
            task.encode(&schema);
            task.task.request.clone()
        }));
        if let Target::Example(prices) = target {
            requests.extend(prices.feeds().into_iter().map(|feed| feed.name.into_bytes().into()));
        }
    }
    // Without requests, tasks come from the manifest's timers or the contract's events.
    let every = args.every;
    Ok(if requests.is_empty() { Requests::None } else { Requests::Timer { requests, next: 0, every } })
}

/// Runs until the process receives a signal, or enough tasks are answered.
#[eigenshift_env::boxed]
pub async fn dev(args: DevArgs) -> Result<(), Error> {
    let reasons = Reasons::default();
    log_with(LOG, reasons.layer());
    let stop = eigenshift_env::real::termination();
    tokio::pin!(stop);
    let project = Project::at(&args.plugin);
    let stamp = Stamp::of(&project);
    let is_example = args.plugin == Path::new(".") && project.is_missing();
    let plugin = if is_example { example()? } else { project.bundle()? };
    let mut tasks = tasks::read(&project.tasks)?.map(|(tasks, _)| tasks).unwrap_or_default();
    let secrets = args.secrets.read()?;
    tasks.secrets.merge(&secrets);
    tasks.secrets.require(&plugin.manifest)?;
    let contract = match &args.contract {
        Some(path) => Some(Contract::read(path)?),
        None => Contract::of(&project)?,
    };
    let mut contract = contract.map(|contract| contract.with_arguments(&args.arguments));
    match &mut contract {
        Some(contract) => {
            contract.explain_reverts();
            contract.rehearse(&Env::real()).await?;
        }
        None if args.arguments.is_empty() => {}
        None => eprintln!("warning: --argument has no effect: name the contract with --contract"),
    }
    let contract = contract.map(Arc::new);
    let own_questions = ask::questions(&args, &project.tasks, &tasks, contract.as_ref())?;
    let source_chains = SourceChains::read(&plugin.manifest, &args.source_contracts)?;
    secrets.warn_if_unlisted(&plugin.manifest);
    let prices = Prices::read(None)?;
    let target = match &contract {
        Some(contract) => Target::Own(contract),
        None if is_example => Target::Example(&prices),
        None => Target::Cluster,
    };
    let has_requests = args.stdin || !args.payloads.is_empty() || unrefused_tasks(&mut tasks).next().is_some();
    if !has_requests && plugin.manifest.triggers.is_empty() && matches!(target, Target::Cluster) {
        return Err(AuthorError::NoRequests.into());
    }
    if is_example {
        say(
            "There is no plugin in this folder, so this runs the demo's. `eigenshift plugin new` creates a project of your own.",
        );
    }
    let name = &plugin.manifest.name;
    let version = &plugin.manifest.version;
    let operators = args.operators;
    say(&format!("{name} {version} with {operators} operators; Ctrl-C stops"));
    let fork = GasRules::of(&project).newest();
    let (stage, plugin) = tokio::select! {
        started = Stage::start(plugin, &tasks, target, source_chains, &args, SourceLocator::of(&project), fork) => started?,
        () = &mut stop => return Ok(()),
    };
    let requests =
        if own_questions.is_some() { Ok(Requests::None) } else { requests(&args, &mut tasks, &plugin, target) };
    let requests = match requests {
        Ok(requests) => requests,
        Err(error) => {
            // Stop the operators first, or they would report that their data folders have disappeared.
            stage.cluster.stop(false).await;
            return Err(error);
        }
    };
    let report = Report::new(&plugin);
    // If the observations fail, no task is created, so `--tasks` would wait forever.
    let must_create = args.tasks.is_some() && plugin.manifest.observe.is_some();
    let ended = tokio::select! {
        // An event without a task also ends the wait for the last question, which must not hide the failure.
        biased;
        ended = questions::watch(&stage, &reasons, args.tasks.is_some()) => Some(ended),
        ended = report.run(&stage, args.tasks) => Some(ended),
        ended = create_tasks(&stage, requests, must_create) => Some(ended),
        ended = ask::ask_all(&stage, own_questions.unwrap_or(Requests::None), args.tasks.is_some()) => Some(ended),
        ended = questions::watch_timers(&reasons), if args.tasks.is_some() => Some(ended),
        ended = overdue::watch(&stage, args.timeout) => Some(ended),
        never = replace_builds(&stage, &report, &project, Watch::from(stamp), plugin) => match never {},
        () = &mut stop => None,
    };
    let ended = match ended {
        Some(Ok(())) => report.finish(&stage).await,
        Some(failed) => failed,
        None => Ok(()),
    };
    note("stopping");
    stage.cluster.stop(false).await;
    ended
}

/// Whether a task has all its certificates, and its answer may share a transaction with those of later tasks.
fn awaits_batch(task: &Task) -> bool {
    task.is_live() && task.batch_size > 1 && task.certificates.len() >= task.spec.keys_expected as usize
}

/// Returns a task if this command still waits for its result.
fn awaited_task<'a>(state: &'a State, overdue: &Overdue, index: TaskIndex) -> Option<&'a Task> {
    state.tasks.get(&index).filter(|task| is_open(state, task) && !overdue.contains_key(&Subject::Task(index)))
}

/// Creates a task for each request, sequentially. If `must_create` is true, a failed request is a fatal error.
async fn create_tasks(stage: &Stage, mut requests: Requests<Bytes>, must_create: bool) -> Result<(), Error> {
    let mut number = 0;
    let mut open: Vec<TaskIndex> = Vec::new();
    while let Some(request) = requests.next(&stage.cluster.env).await {
        let created = match request {
            Ok(request) => stage.create_task(number, request).await,
            Err(error) => Err(error),
        };
        number += 1;
        match created {
            Ok(Triggered::Task { index }) => {
                // Waiting for the end of such a task would leave it alone in its batch.
                stage.until(|state, overdue| awaited_task(state, overdue, index).is_none_or(awaits_batch)).await?;
                open.push(index);
                stage.node()?.read(|state| open.retain(|index| state.tasks.get(index).is_some_and(Task::is_live)));
            }
            Ok(Triggered::Planned { tx }) => note(&format!("transaction {tx} creates the task on chain")),
            Ok(Triggered::Ignored { reason }) => note(&format!("the plugin ignores the request: {reason}")),
            Ok(Triggered::Used) => {}
            Err(why) if must_create => return Err(Error::TaskNotCreated(Box::new(why))),
            Err(why) => note(&format!("no task was created: {why}")),
        }
    }
    stage.until(|state, overdue| open.iter().all(|index| awaited_task(state, overdue, *index).is_none())).await
}

/// Deploys each new build to the operators. They keep the previous build if the new one is rejected.
async fn replace_builds(
    stage: &Stage,
    report: &Report,
    project: &Project,
    mut watch: Watch,
    mut running: LoadedPlugin,
) -> Infallible {
    loop {
        stage.cluster.env.clock.sleep(POLL_INTERVAL).await;
        if !watch.poll(Stamp::of(project)) {
            continue;
        }
        let read = tokio::task::block_in_place(|| project.bundle());
        if !watch.settle(Stamp::of(project)) {
            continue;
        }
        let replaced = async {
            let new = read?;
            if stage.is_active(new.bundle.digest()) {
                note("rebuilt; the plugin is unchanged");
                return Ok(None);
            }
            let new = stage.load(new).await?;
            report.add_name(&new);
            stage.replace(&new).await?;
            Ok::<_, Error>(Some(new))
        };
        match replaced.await {
            // Drop the previous plugin only now: the operators needed it until the new one was active.
            Ok(Some(new)) => drop(std::mem::replace(&mut running, new)),
            Ok(None) => {}
            Err(why) => note(&format!("the new build is refused: {why}; the previous one stays active")),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    #[test]
    fn the_log_filter_names_modules_of_the_engine_that_exist() {
        let engine = Path::new(env!("CARGO_MANIFEST_DIR")).join("../engine/src");
        let modules: Vec<&str> =
            super::LOG.split(',').filter_map(|part| part.strip_prefix("eigenshift_engine::")).collect();
        assert_eq!(modules.len(), 3);
        for module in modules {
            let path = module.split_once('=').unwrap().0.replace("::", "/");
            let is_there =
                [format!("{path}.rs"), format!("{path}/mod.rs")].iter().any(|file| engine.join(file).exists());
            assert!(is_there, "{module}");
        }
    }
}
