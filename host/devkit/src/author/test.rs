//! `eigenshift plugin test`: run recorded tasks, and compare the results with the recorded ones and between versions.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;
use eigenshift_chain::{Chain, EthereumChain, EthereumOptions, RpcUrl};
use eigenshift_env::Env;
use eigenshift_env::files::{FileError, file_error};
use eigenshift_plugin::Limits;

use super::error::AuthorError;
use super::hosts::RecordedHosts;
use super::lines::log;
use super::project::Project;
use super::record::{TaskUpdate, record};
use super::runner::{DataSources, Run, RunPair, TestedVersion, host, test_version};
use super::schema::Schema;
use super::tasks::{self, RecordedTask, TaskResult, Tasks};

#[derive(Args, Debug)]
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
    /// Fetch unrecorded chain reads from this JSON-RPC endpoint, and write the replies to the file. Tasks without a block use the
    /// newest one.
    #[arg(long, value_name = "URL", requires = "record")]
    rpc: Option<RpcUrl>,
    /// Send unrecorded HTTP requests, and write the responses to the file.
    #[arg(long, requires = "record")]
    online: bool,
}

/// Shows the plugin's own log lines. One of them says why the plugin trapped, if it did.
const LOG: &str = "error,eigenshift_plugin::guest=info";

/// Maximum number of versions in one command.
const MAX_VERSIONS: usize = 16;

fn format_result(schema: &Schema, result: &TaskResult) -> String {
    match result {
        TaskResult::Refused(code) => format!("refused, {code}"),
        TaskResult::Responses(responses) if responses.is_empty() => "no responses".to_owned(),
        TaskResult::Responses(responses) => {
            let one = |response: &tasks::Response| {
                let answer = schema.format_response(&response.payload.0);
                let digest = response.digest.to_string();
                format!("key {}: {answer}; digest {digest:.18}", response.key.to_text())
            };
            responses.iter().map(one).collect::<Vec<_>>().join("; ")
        }
    }
}

fn format_run(schema: &Schema, run: &Run) -> String {
    let result = format_result(schema, &run.result);
    if run.why.is_empty() { result } else { format!("{result}: {}", run.why) }
}

/// The verdict on one task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    AsRecorded,
    /// A golden task of `avs.toml`. The plugin host has already checked its digest.
    Golden,
    NotRecorded,
    /// The plugin crashed, or asked for data that the file does not have.
    Failed,
    /// The two runs differ.
    Nondeterministic,
    Unexpected,
}

impl Verdict {
    fn of(runs: &RunPair, task: Option<&RecordedTask>) -> Self {
        match task.and_then(|task| task.expected.as_ref()) {
            _ if runs.first.is_broken() => Self::Failed,
            _ if !runs.agrees() => Self::Nondeterministic,
            None if task.is_none() => Self::Golden,
            None => Self::NotRecorded,
            Some(expected) if *expected == runs.first.result => Self::AsRecorded,
            Some(_) => Self::Unexpected,
        }
    }

    const fn label(self) -> &'static str {
        match self {
            Self::AsRecorded => "as recorded",
            Self::Golden => "golden",
            Self::NotRecorded => "NOT RECORDED",
            Self::Failed => "FAILED",
            Self::Nondeterministic => "TWO RESULTS",
            Self::Unexpected => "UNEXPECTED",
        }
    }
}

fn percent(part: u64, whole: u64) -> u64 {
    u64::try_from(u128::from(part) * 100 / u128::from(whole.max(1))).unwrap_or(u64::MAX)
}

fn print_task(runs: &RunPair, verdict: Verdict, limits: &Limits) {
    let Run { fuel, memory, wall, .. } = &runs.first;
    println!(
        "  {:<13} {:<24} fuel {fuel:>12} ({:>2} %)  memory {:>6} KiB ({:>2} %)  {:>9.3} ms",
        verdict.label(),
        runs.name,
        percent(*fuel, limits.fuel),
        memory.div_ceil(1024),
        percent(*memory, limits.memory_bytes),
        wall.as_secs_f64() * 1e3,
    );
}

/// Prints the results behind a verdict, and the entries that are missing from `tasks.toml` or `avs.toml`.
fn print_details(schema: &Schema, runs: &RunPair, verdict: Verdict, expected: Option<&TaskResult>) {
    let RunPair { first, second, .. } = runs;
    match verdict {
        Verdict::Nondeterministic if first.result == second.result => {
            println!("      fuel {} in the first run, {} in the second", first.fuel, second.fuel);
        }
        Verdict::Nondeterministic => {
            println!("      first run   {}", format_run(schema, first));
            println!("      second run  {}", format_run(schema, second));
        }
        Verdict::Unexpected => {
            println!("      recorded    {}", expected.map(|result| format_result(schema, result)).unwrap_or_default());
            println!("      answered    {}", format_run(schema, first));
        }
        Verdict::NotRecorded | Verdict::Golden => println!("      answered    {}", format_run(schema, first)),
        Verdict::Failed => println!("      {}", format_run(schema, first)),
        Verdict::AsRecorded => {}
    }
    for why in &first.denied {
        println!("      a request was refused: {why}");
    }
    for missed in &first.missed {
        println!(
            "      the plugin asked for data that is not recorded; add this entry to the task, with the right values:"
        );
        missed.lines().for_each(|line| println!("        {line}"));
    }
}

/// Number of tasks with each failing verdict.
#[derive(Default)]
struct Failures {
    failed: usize,
    not_recorded: usize,
    nondeterministic: usize,
    unexpected: usize,
}

/// Prints a version's tasks, and counts the failures.
fn print_version(version: &TestedVersion, tasks: &Tasks, failures: &mut Failures) {
    let limits = &version.manifest.limits;
    println!("{}  bundle {}", version.label, version.digest);
    println!("  limits of a call: fuel {}, memory {} KiB", limits.fuel, limits.memory_bytes / 1024);
    if tasks.tasks.is_empty() {
        println!("  these are the golden tasks of avs.toml; their digests are right");
    }
    for (number, runs) in version.runs.iter().enumerate() {
        let task = tasks.tasks.get(number);
        let verdict = Verdict::of(runs, task);
        failures.failed += usize::from(verdict == Verdict::Failed);
        failures.not_recorded += usize::from(verdict == Verdict::NotRecorded);
        failures.nondeterministic += usize::from(verdict == Verdict::Nondeterministic);
        failures.unexpected += usize::from(verdict == Verdict::Unexpected);
        print_task(runs, verdict, limits);
        print_details(&version.schema, runs, verdict, task.and_then(|task| task.expected.as_ref()));
    }
}

/// Prints the tasks whose results differ between versions, and returns their number.
fn compare(versions: &[TestedVersion]) -> usize {
    let Some((first, others)) = versions.split_first() else { return 0 };
    let mut differing = 0;
    for (number, runs) in first.runs.iter().enumerate() {
        let same =
            |other: &TestedVersion| other.runs.get(number).is_none_or(|other| other.first.result == runs.first.result);
        if others.iter().all(same) {
            continue;
        }
        if differing == 0 {
            println!("\ntasks whose results differ between versions");
        }
        differing += 1;
        println!("  {}", runs.name);
        for version in versions {
            if let Some(runs) = version.runs.get(number) {
                let shown = format_run(&version.schema, &runs.first);
                println!("    {:<20} {:.18}  {shown}", version.label, version.digest.to_string());
            }
        }
    }
    differing
}

/// Runs the tasks and prints the results. Returns an error if any of them is wrong.
pub async fn test(args: TestArgs) -> Result<(), AuthorError> {
    if args.plugins.len() > MAX_VERSIONS {
        return Err(AuthorError::TooManyPlugins { count: args.plugins.len(), max: MAX_VERSIONS });
    }
    if args.record && args.plugins.len() > 1 {
        return Err(AuthorError::RecordNeedsOnePlugin);
    }
    let projects: Vec<Project> = args.plugins.iter().map(|path| Project::at(path)).collect();
    let beside = projects.first().map(|project| project.tasks.clone()).unwrap_or_default();
    let path = args.tasks.clone().unwrap_or(beside);
    let read = tasks::read(&path)?;
    if read.is_none() && (args.tasks.is_some() || args.record) {
        return Err(AuthorError::NoTasks(path));
    }
    let (mut tasks, text) = read.unwrap_or_default();
    let bundles = projects.iter().map(Project::bundle).collect::<Result<Vec<_>, _>>()?;
    log(LOG);
    let env = Env::real();
    let host = host(&env)?;
    let data_sources = connect_data_sources(&args, &mut tasks, &env).await?;
    let mut versions = Vec::new();
    let mut failures = Failures::default();
    for (project, bundle) in projects.iter().zip(bundles) {
        // Print this before loading: the first time, it takes many seconds to compile a plugin in JavaScript or Python.
        eprintln!("loading {}", project.component.display());
        let version = test_version(&env, &host, project, bundle, &mut tasks, &data_sources).await?;
        print_version(&version, &tasks, &mut failures);
        versions.push(version);
    }
    let differing = compare(&versions);
    match failures {
        Failures { failed: 1.., .. } => Err(AuthorError::TasksFailed(failures.failed)),
        Failures { nondeterministic: 1.., .. } => Err(AuthorError::Nondeterministic(failures.nondeterministic)),
        _ if args.record => save(&path, &text, &tasks, &versions),
        Failures { unexpected: 1.., .. } => Err(AuthorError::Unexpected(failures.unexpected)),
        // Several versions need no recorded results, because they are compared with each other.
        Failures { not_recorded: 1.., .. } if versions.len() == 1 => {
            Err(AuthorError::NotRecorded(failures.not_recorded))
        }
        _ if differing > 0 => Err(AuthorError::Versions(differing)),
        _ => Ok(()),
    }
}

/// Connects to the chain if `--rpc` is given, and enables HTTP if `--online` is given.
async fn connect_data_sources(args: &TestArgs, tasks: &mut Tasks, env: &Env) -> Result<DataSources, AuthorError> {
    let mut hosts = RecordedHosts::default();
    hosts.is_online = args.online;
    let hosts = Arc::new(hosts);
    let Some(url) = &args.rpc else { return Ok(DataSources { chain: None, hosts }) };
    let chain = EthereumChain::connect(url, EthereumOptions::default(), env).await.map_err(AuthorError::Endpoint)?;
    let newest = chain.head().await.map_err(AuthorError::Endpoint)?;
    tasks.tasks.iter_mut().for_each(|task| task.set_default_block(newest));
    Ok(DataSources { chain: Some(Arc::new(chain)), hosts })
}

/// Writes the results to the tasks file atomically.
fn save(path: &Path, text: &str, tasks: &Tasks, versions: &[TestedVersion]) -> Result<(), AuthorError> {
    let runs = versions.iter().flat_map(|version| &version.runs);
    let updates = tasks.tasks.iter().zip(runs).map(|(task, runs)| TaskUpdate::of(task, runs.first.result.clone()));
    let updates: Vec<TaskUpdate> = updates.collect();
    let new = record(text, &updates).map_err(|why| AuthorError::Tasks(file_error(path, why)))?;
    replace(path, &new)?;
    println!("recorded {} results in {}", updates.len(), path.display());
    Ok(())
}

/// Writes a new file and renames it to `path`, so that the file is always complete. Keeps the old file's permissions.
fn replace(path: &Path, text: &str) -> Result<(), FileError> {
    let folder = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let new = tempfile::NamedTempFile::new_in(folder).map_err(|error| file_error(folder, error))?;
    std::fs::write(new.path(), text).map_err(|error| file_error(new.path(), error))?;
    if let Ok(old) = std::fs::metadata(path) {
        std::fs::set_permissions(new.path(), old.permissions()).map_err(|error| file_error(path, error))?;
    }
    new.persist(path).map_err(|error| file_error(path, error.error))?;
    Ok(())
}
