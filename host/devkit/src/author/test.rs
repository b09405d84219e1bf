//! `eigenshift plugin test`: run recorded tasks, and compare the results with the recorded ones and between versions.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::{ArgGroup, Args};
use eigenshift_chain::RpcUrl;
use eigenshift_config::{FromText, parse_address};
use eigenshift_env::Env;
use eigenshift_env::files::{file_error, read_bounded};
use eigenshift_state::Map;
use eigenshift_types::{Address, B256};

use super::capture::{Live, capture};
use super::contract::{Contract, replay};
use super::error::AuthorError;
use super::lines::log;
use super::project::{Project, ProjectBundle, replace};
use super::record::{TaskUpdate, record_results, record_test_secrets};
use super::runner::{RunPair, TestedVersion, host, test_version};
use super::secrets::{SecretArgs, SecretValues};
use super::tasks::{self, MAX_FILE_BYTES, RecordedTask, Tasks, TasksFileError};
use super::verdict::{Failures, compare, print_live_failures, print_version};

#[derive(Args, Debug)]
#[command(group(ArgGroup::new("live").args(["record", "tx"]).multiple(true)))]
pub struct TestArgs {
    /// The project's folder, or a component. With several, their results are compared.
    #[arg(default_value = ".")]
    plugins: Vec<PathBuf>,
    /// The file of recorded tasks. [default: tasks.toml beside the first plugin, or else the golden tasks of its
    /// avs.toml]
    #[arg(long, value_name = "FILE")]
    tasks: Option<PathBuf>,
    /// Write the results into the file, as the expected ones.
    #[arg(long)]
    record: bool,
    /// Fetch unrecorded chain reads from this JSON-RPC endpoint. --record writes the replies to the file, but never the URL. Tasks
    /// without a block use the newest one.
    #[arg(long, value_name = "URL", requires = "live")]
    rpc: Option<RpcUrl>,
    /// Like --rpc, for the source chain in avs.toml that has this endpoint's chain id. Repeat it for several. Without --rpc, each task
    /// needs a `time`, which determines its anchor.
    #[arg(long, value_name = "URL", requires = "live")]
    chain_rpc: Vec<RpcUrl>,
    /// Send real HTTP requests. --record writes the replies to the file, without secrets, in place of the former ones. A task keeps its
    /// replies if one of them has `keep`, `after` or `fails`.
    #[arg(long, requires = "live")]
    online: bool,
    /// With --record, send only the HTTP requests that are not recorded yet.
    #[arg(long, requires = "record")]
    no_refresh: bool,
    /// Run only the events of this transaction, at its block: trigger, observation, response and submission. Implies --online. With
    /// --record, append them to the file as tasks.
    #[arg(long, value_name = "HASH", requires = "rpc", value_parser = B256::from_text)]
    tx: Option<B256>,
    /// The AVS's service manager, for --tx. [default: the contract that emitted the event]
    #[arg(long, value_name = "ADDRESS", requires = "tx", value_parser = parse_address)]
    service_manager: Option<Address>,
    /// With --tx, do not simulate the submission: for a contract that refuses answers from unknown accounts, or in
    /// the question's own block.
    #[arg(long, requires = "tx")]
    no_simulation: bool,
    /// The shared map that steps start from, as `eigenshift state export` writes it. A replayed step needs the map with its root.
    /// Questions run on top of any map, and their results are compared with recorded ones only with --tasks. [default: the empty map]
    #[arg(long, value_name = "FILE")]
    map: Option<PathBuf>,
    #[command(flatten)]
    secrets: SecretArgs,
}

/// Shows what the plugin logs or prints. One of these lines says why the plugin trapped, if it did.
const LOG: &str = "error,eigenshift_plugin::guest=trace";

/// Maximum number of versions in one command.
const MAX_VERSIONS: usize = 16;

/// Runs the tasks and prints the results. Returns an error if any of them is wrong.
pub async fn test(args: TestArgs) -> Result<(), AuthorError> {
    if args.plugins.len() > MAX_VERSIONS {
        return Err(AuthorError::TooManyPlugins { count: args.plugins.len(), max: MAX_VERSIONS });
    }
    if (args.record || args.tx.is_some()) && args.plugins.len() > 1 {
        return Err(AuthorError::RecordNeedsOnePlugin);
    }
    let projects: Vec<Project> = args.plugins.iter().map(|path| Project::at(path)).collect();
    let beside = projects.first().map(|project| project.tasks.clone()).unwrap_or_default();
    let path = args.tasks.clone().unwrap_or(beside);
    let read = tasks::read(&path)?;
    if read.is_none() && args.tx.is_none() && (args.tasks.is_some() || args.record) {
        return Err(AuthorError::NoTasks(path));
    }
    let (recorded, original) = read.unwrap_or_default();
    let contract = read_contract(&args, &projects, &path, &recorded).await?.map(Arc::new);
    let bundles = projects.iter().map(Project::bundle).collect::<Result<Vec<_>, _>>()?;
    let map = tokio::task::block_in_place(|| read_map(&args, &bundles))?;
    // The questions in the project's own file were recorded on the empty map.
    let is_trial = map.is_some() && args.tasks.is_none();
    let secrets = args.secrets.read()?;
    bundles.iter().for_each(|bundle| secrets.warn_if_unlisted(&bundle.manifest));
    log(LOG);
    let env = Env::real();
    let host = host(&env)?;
    let is_online = args.online || args.tx.is_some();
    let captured = match projects.first().zip(bundles.first()) {
        Some((project, bundle)) if is_online || args.rpc.is_some() || !args.chain_rpc.is_empty() => {
            eprintln!("running {} with live data", project.component.display());
            let live = Live {
                rpc: args.rpc.as_ref(),
                chain_rpcs: &args.chain_rpc,
                is_online,
                refreshes: is_online && args.record && !args.no_refresh,
                tx: args.tx,
                service_manager: args.service_manager,
                contract: contract.clone(),
                map: map.clone(),
                secrets: &secrets,
            };
            Some(capture(&env, &host, project, bundle, &path, original.clone(), &live).await?)
        }
        _ => None,
    };
    let no_runs = BTreeMap::new();
    let live_runs = captured.as_ref().map_or(&no_runs, |captured| &captured.runs);
    let failed = print_live_failures(live_runs);
    if failed > 0 {
        return Err(AuthorError::TasksFailed(failed));
    }
    let endpoint = captured.as_ref().and_then(|captured| captured.endpoint.as_ref());
    let mut text = captured.as_ref().map_or(&original, |captured| &captured.text).clone();
    if args.record {
        text = record_test_secrets(&text, secrets.names()).map_err(|why| AuthorError::Tasks(file_error(&path, why)))?;
    }
    let mut tasks = tasks::parse_file(&path, &text)?;
    // Results are recorded with the secrets' test values, so that they neither contain nor need the real ones.
    if !args.record {
        tasks.secrets.merge(&secrets);
    }
    if args.tx.is_some() {
        tasks.tasks.retain(|task| live_runs.contains_key(&task.name));
    }
    for task in tasks.tasks.iter_mut().filter(|task| is_trial && task.question.is_some()) {
        task.expected = None;
    }
    let mut versions = Vec::new();
    let mut failures = Failures::default();
    for (project, bundle) in projects.iter().zip(bundles) {
        // Print this before loading: the first time, it takes many seconds to compile a plugin in JavaScript or Python.
        eprintln!("loading {}", project.component.display());
        let mut version = test_version(&env, &host, project, bundle, &mut tasks, contract.clone(), map.clone()).await?;
        if let Some(endpoint) = endpoint.filter(|_| args.tx.is_some() && !args.no_simulation) {
            for (recorded, runs) in tasks.tasks.iter().zip(&mut version.runs) {
                replay::simulate(endpoint, contract.as_deref(), &recorded.task, &mut runs.first).await;
            }
        }
        print_version(&version, &tasks, live_runs, args.record, &mut failures);
        versions.push(version);
    }
    let differing = compare(&versions);
    if let Some(runs) = versions.iter().flat_map(|version| &version.runs).find(|runs| runs.first.lacks_map()) {
        return Err(AuthorError::MapMismatch(runs.first.why.clone()));
    }
    match failures {
        Failures { failed: 1.., .. } => Err(AuthorError::TasksFailed(failures.failed)),
        Failures { nondeterministic: 1.., .. } => Err(AuthorError::Nondeterministic(failures.nondeterministic)),
        _ if args.record => save(&path, &original, &text, &tasks, &versions, &secrets),
        Failures { unexpected: 1.., .. } => Err(AuthorError::Unexpected(failures.unexpected)),
        // Several versions need no recorded results, because they are compared with each other. Neither does a transaction.
        Failures { not_recorded: 1.., .. } if versions.len() == 1 && args.tx.is_none() && !is_trial => {
            Err(AuthorError::NotRecorded(failures.not_recorded))
        }
        _ if differing > 0 => Err(AuthorError::Versions(differing)),
        _ => {
            // A replayed transaction has no expected result. Standard output has only the results, for scripts.
            if args.tx.is_none() && !is_trial {
                eprintln!("tasks passed: {}", versions.first().map_or(0, |version| version.runs.len()));
            }
            Ok(())
        }
    }
}

/// Reads the file of `--map`. Blocks the thread.
fn read_map(args: &TestArgs, bundles: &[ProjectBundle]) -> Result<Option<Arc<Map>>, AuthorError> {
    let Some(path) = &args.map else { return Ok(None) };
    if bundles.iter().any(|bundle| bundle.manifest.state.is_none()) {
        return Err(AuthorError::MapWithoutState);
    }
    if args.record && args.tasks.is_none() {
        return Err(AuthorError::MapNeedsTasks);
    }
    let file = read_bounded(path, eigenshift_state::MAX_BYTES)?;
    let map = Map::parse(file.into()).map_err(|error| AuthorError::MapInvalid { path: path.clone(), error })?;
    Ok(Some(Arc::new(map)))
}

/// Reads the contract, if questions or `--tx` use it. It is beside the tasks file `path`, or else beside the first
/// plugin.
async fn read_contract(
    args: &TestArgs,
    projects: &[Project],
    path: &Path,
    tasks: &Tasks,
) -> Result<Option<Contract>, AuthorError> {
    let find = || match (Contract::of(&Project::at(path)), projects.first()) {
        (Ok(None), Some(project)) => Contract::of(project),
        (found, _) => found,
    };
    let mut contract = if args.tx.is_some() {
        // The chain has the code. The artifact only improves the messages.
        find().inspect_err(|error| eprintln!("warning: {error}")).unwrap_or_default()
    } else if tasks.tasks.iter().any(|task| task.question.is_some()) {
        let missing = || AuthorError::Tasks(file_error(path, TasksFileError::QuestionWithoutContract));
        Some(find()?.ok_or_else(missing)?)
    } else {
        None
    };
    if let Some(contract) = &mut contract {
        contract.explain_reverts();
        if args.tx.is_none() {
            // Report mistakes in `contract.toml` once, and before the plugin is compiled.
            contract.rehearse(&Env::real()).await?;
            contract.describe_setup(contract.names()).iter().for_each(|line| crate::say(line));
        }
    }
    Ok(contract)
}

/// Adds the results to `text`, and writes it to the tasks file atomically. `original` is the file's current content.
fn save(
    path: &Path,
    original: &str,
    text: &str,
    tasks: &Tasks,
    versions: &[TestedVersion],
    secrets: &SecretValues,
) -> Result<(), AuthorError> {
    let update = |(task, runs): (&RecordedTask, &RunPair)| TaskUpdate {
        name: task.name.clone(),
        is_typed: task.is_typed,
        result: runs.first.result.clone(),
        submission: runs.first.submission.clone(),
    };
    let runs = versions.iter().flat_map(|version| &version.runs);
    let updates: Vec<TaskUpdate> = tasks.tasks.iter().zip(runs).map(update).collect();
    let new = record_results(text, &updates).map_err(|why| AuthorError::Tasks(file_error(path, why)))?;
    if new.len() as u64 > MAX_FILE_BYTES {
        return Err(AuthorError::RecordingTooLarge { max_bytes: MAX_FILE_BYTES });
    }
    // HTTP exchanges are redacted, but a plugin can also put a secret into a contract call.
    let redactor = secrets.redactor();
    match redactor.find(new.as_bytes()) {
        Some(name) if redactor.find(original.as_bytes()).is_none() => {
            return Err(AuthorError::SecretInRecording { name: name.to_owned() });
        }
        Some(name) => eprintln!("warning: {} already contains the secret {name:?}: remove it", path.display()),
        None => {}
    }
    replace(path, &new)?;
    let results = if updates.len() == 1 { "result" } else { "results" };
    println!("recorded {} {results} in {}", updates.len(), path.display());
    Ok(())
}
