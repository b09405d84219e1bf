//! Runs the simulator: one process per seed.

use std::fs::File;
use std::io::Write;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use clap::Args;
use eigenshift_testing::setup::progress;
use eigenshift_testing::setup::workspace::{self, Workspace};

use crate::parallel;
use crate::search::Search;
use crate::suite::{self, Group, Suite};

pub mod planted;
mod refresh;

pub use planted::check_patches;

/// The options that runs with slow calls do not support.
const OTHER_THAN_SLOW: [&str; 9] =
    ["versions", "scenario", "adversary", "outages", "changes", "batch", "source_chain", "fees", "nodes"];

#[derive(Args, Clone, Default)]
pub struct Options {
    /// Number of seeds
    #[arg(long, value_name = "N", default_value_t = 200)]
    seeds: u64,
    /// First seed
    #[arg(long, value_name = "S", default_value_t = 0)]
    from: u64,
    /// Operators in each cluster [default: chosen by the seed]
    #[arg(long, value_parser = clap::value_parser!(u64).range(3..=9))]
    nodes: Option<u64>,
    /// Signature scheme of the operators [default: bls]
    #[arg(long, value_parser = ["bls", "ecdsa"])]
    scheme: Option<String>,
    /// Submit answers in batches, whose size and wait the seed chooses
    #[arg(long, conflicts_with = "versions")]
    batch: bool,
    /// Ask most questions on a second chain, which has its own faults
    #[arg(long, conflicts_with_all = ["versions", "batch"])]
    source_chain: bool,
    /// Add moving fees, spending limits, foreign transactions and pruned endpoints to the other faults
    #[arg(long, conflicts_with_all = ["versions", "scenario", "source_chain"])]
    fees: bool,
    /// Milliseconds between blocks, for the whole run [default: chosen by the seed]
    #[arg(long, value_name = "MS", value_parser = clap::value_parser!(u64).range(200..=12_000))]
    #[arg(conflicts_with_all = ["changes", "slow", "slow_scenarios", "state", "captured", "planted"])]
    block_time: Option<u64>,
    /// Run only this seed
    #[arg(long, value_name = "S")]
    seed: Option<u64>,
    /// Print all log lines
    #[arg(long)]
    verbose: bool,
    /// Publish correct and faulty versions of the logic, instead of injecting faults
    #[arg(long)]
    versions: bool,
    /// Give every seed an adversary [default: every fourth seed]
    #[arg(long, conflicts_with_all = ["versions", "scenario"])]
    adversary: bool,
    /// Give every seed bursts of questions and long outages [default: every fourth seed]
    #[arg(long, conflicts_with_all = ["versions", "scenario", "adversary"])]
    outages: bool,
    /// Change releases, keys, members and settings while questions are open; the seed also chooses the features
    #[arg(long, conflicts_with_all = ["versions", "scenario", "adversary", "outages", "batch", "source_chain", "fees", "nodes"])]
    changes: bool,
    /// Play calls to a slow service, with faults, swaps and an adversary; the default scheme is ecdsa
    #[arg(long, conflicts_with_all = OTHER_THAN_SLOW)]
    slow: bool,
    /// Run each scenario about slow calls once
    #[arg(long, conflicts_with_all = OTHER_THAN_SLOW, conflicts_with = "slow")]
    slow_scenarios: bool,
    /// Play shared state, with faults, changes and an adversary; the seed also chooses the scheme
    #[arg(long, conflicts_with_all = ["versions", "scenario", "outages", "changes", "slow", "slow_scenarios", "batch", "source_chain", "fees", "nodes"])]
    state: bool,
    /// Let a malicious leader overwrite the other nodes' ledgers, and judge only safety; the seed also chooses the scheme
    #[arg(long, conflicts_with_all = OTHER_THAN_SLOW, conflicts_with_all = ["slow", "slow_scenarios", "state"])]
    captured: bool,
    /// Run a scenario of host/sim/README.md, instead of injecting faults
    #[arg(long, value_name = "NAME")]
    scenario: Option<String>,
    /// Plant bugs into a copy of the sources, and check that the simulator finds them
    #[arg(long)]
    pub planted: bool,
    /// The bugs to plant [default: all]
    #[arg(requires = "planted")]
    names: Vec<String>,
    /// Only check that the planted bugs compile
    #[arg(long, requires = "planted", conflicts_with = "names")]
    build_only: bool,
    /// Rewrite the patches of planted bugs that no longer match the sources
    #[arg(long, conflicts_with = "planted")]
    refresh_planted: bool,
}

impl Options {
    fn ecdsa() -> Self {
        Self { scheme: Some("ecdsa".to_owned()), ..Self::default() }
    }

    fn unsteady() -> Self {
        Self { scenario: Some("unsteady".to_owned()), ..Self::default() }
    }

    fn faulty_endpoints() -> Self {
        Self { scenario: Some("faulty-endpoints".to_owned()), ..Self::default() }
    }

    fn range(&self) -> Range<u64> {
        self.from..self.from.saturating_add(self.seeds)
    }
}

/// Cargo arguments for an optimised build of only the simulator.
const OPTIMISED_BUILD_ARGS: [&str; 5] = ["build", "--profile", "sim", "--package", "eigenshift-sim"];

/// Has the simulator's arguments for each run that has ever failed.
const FAILED_SEEDS: &str = "host/sim/failed-seeds.txt";
/// About ten CPU minutes for all modes together.
const SEEDS_OF_EACH_MODE: u64 = 30;

/// These have so many questions that they need an optimised build.
const BACKLOG_SCENARIOS: [&str; 7] = [
    "crowd-of-50000-failing",
    "crowd-of-5000-delayed",
    "crowd-of-300-delayed",
    "crowd-without-effect",
    "backlog-beyond-the-quota",
    "backlog-of-3000",
    "backlog-of-5000-failing",
];

/// Builds the simulator from the sources in `root`, and returns its path.
fn build(workspace: &Workspace, root: &Path, arguments: &[&str]) -> Result<PathBuf> {
    let mut cargo = if root == workspace.root { workspace.cargo(root) } else { workspace.cargo_in_copy(root) };
    let messages = suite::build_messages(cargo.args(arguments).arg("--locked"), "building the simulator")?;
    workspace::executable(&messages, "eigenshift-sim").context("cargo reported no executable")
}

pub fn build_optimised(workspace: &Workspace) -> Result<PathBuf> {
    build(workspace, &workspace.root, &OPTIMISED_BUILD_ARGS)
}

/// The number of operators in a seed's cluster, unless the caller chose one: mostly three.
fn nodes(seed: u64) -> u64 {
    [3, 3, 4, 3, 5, 3, 3, 7].into_iter().nth((seed % 8) as usize).unwrap_or(3)
}

/// Returns the command for one run of the simulator.
fn sim_command(program: &Path, seed: u64, options: &Options) -> Command {
    let mut run = Command::new(program);
    run.arg("--seed").arg(seed.to_string());
    let is_default_mode = options.scenario.is_none()
        && !options.versions
        && !options.adversary
        && !options.outages
        && !options.changes
        && !options.slow
        && !options.state
        && !options.captured;
    let has_adversary = options.adversary || (is_default_mode && seed % 4 == 1);
    let has_outages = options.outages || (is_default_mode && seed % 4 == 3);
    // If there is an adversary, 1 of 5 operators is malicious, or 2 of 7 or 8 in every fifth seed. Each size has learners.
    let default_nodes = match (has_adversary, has_outages) {
        (true, _) if seed % 5 == 4 => 7 + seed / 20 % 2,
        (true, _) => 5,
        (_, true) => 4,
        _ if options.source_chain => 4,
        _ => nodes(seed),
    };
    run.arg("--nodes").arg(options.nodes.unwrap_or(default_nodes).to_string());
    if let Some(scheme) = &options.scheme {
        run.args(["--scheme", scheme]);
    }
    if options.batch {
        run.arg("--batch");
    }
    if options.source_chain {
        run.arg("--source-chain");
    }
    if options.fees {
        run.arg("--fees");
    }
    if let Some(milliseconds) = options.block_time {
        run.arg("--block-time").arg(milliseconds.to_string());
    }
    if has_adversary {
        run.arg("--adversary");
    }
    if has_outages {
        run.arg("--outages");
    }
    if options.changes {
        run.arg("--changes");
    }
    if options.slow {
        run.arg("--slow");
    }
    if options.state {
        run.arg("--state");
    }
    if options.captured {
        run.arg("--captured");
    }
    if options.verbose {
        run.arg("--verbose");
    }
    if let Some(name) = &options.scenario {
        run.args(["--scenario", name]);
        if BACKLOG_SCENARIOS.contains(&name.as_str()) || name.ends_with("-1000-at-once") {
            run.args(["--limit", "3600"]);
        }
    }
    if options.versions {
        run.arg("--versions");
    }
    run
}

/// The result of one run.
struct RunResult {
    passed: bool,
    output: String,
}

impl RunResult {
    fn of(run: &mut Command) -> Result<Self> {
        let output = run.output().context("cannot start the simulator")?;
        Ok(Self { passed: output.status.success(), output: String::from_utf8_lossy(&output.stdout).into_owned() })
    }

    /// The invariant that the run has violated.
    fn violated_invariant(&self) -> Option<&str> {
        self.output.lines().find_map(|line| line.strip_prefix("  rule: ")).filter(|_| !self.passed)
    }
}

/// Runs the simulator for each item in parallel, one process per core. Calls `report` with each item and its result, and stops when
/// `report` returns false.
fn run_all<T: Send>(
    runs: impl Iterator<Item = (T, Command)>,
    mut report: impl FnMut(T, RunResult) -> bool,
) -> Result<()> {
    let _step = progress::step("the simulator");
    parallel::for_each(
        parallel::cores(),
        Vec::from_iter(runs),
        |(item, mut run)| (item, RunResult::of(&mut run)),
        |(item, result)| Ok(report(item, result?)),
    )
}

pub fn command(workspace: &Workspace, options: &Options) -> Result<()> {
    if options.refresh_planted {
        return planted::refresh_patches(workspace);
    }
    if options.planted {
        return planted::command(workspace, options);
    }
    let program = build_optimised(workspace)?;
    if options.slow_scenarios {
        return check_runs(slow_scenarios(&program, options)?.into_iter(), true);
    }
    match options.seed {
        Some(seed) => workspace::run(&mut sim_command(&program, seed, options), &format!("seed {seed}")),
        None => check(&program, options.range(), options),
    }
}

/// Runs seeds, and prints the output of each one that fails.
fn check(program: &Path, seeds: impl Iterator<Item = u64>, options: &Options) -> Result<()> {
    check_runs(seeds.map(|seed| sim_command(program, seed, options)), false)
}

/// Prints the whole output of each run that fails. With `summaries`, also prints the last line of the others.
fn check_runs(runs: impl Iterator<Item = Command>, summaries: bool) -> Result<()> {
    let mut passed = 0;
    let mut failed = Vec::new();
    run_all(runs.map(|run| (arguments(&run), run)), |arguments, result| {
        if result.passed {
            passed += 1;
            if summaries {
                println!("{arguments}: {}", result.output.lines().next_back().unwrap_or_default());
            }
        } else {
            println!("{}", result.output);
            failed.push(arguments);
        }
        true
    })?;
    ensure!(failed.is_empty(), "{} of {} runs failed: {}", failed.len(), passed + failed.len(), failed.join("; "));
    println!("sim: {passed} runs passed");
    Ok(())
}

fn arguments(run: &Command) -> String {
    run.get_args().map(|word| word.to_string_lossy()).collect::<Vec<_>>().join(" ")
}

/// Returns a run of each scenario about slow calls.
fn slow_scenarios(program: &Path, options: &Options) -> Result<Vec<Command>> {
    let listed = RunResult::of(Command::new(program).arg("--list-slow"))?;
    ensure!(listed.passed && !listed.output.is_empty(), "the simulator lists no scenario about slow calls");
    Ok(listed.output.lines().map(|name| scenario(program, name, options)).collect())
}

fn scenario(program: &Path, name: &str, options: &Options) -> Command {
    let options = Options { scenario: Some(name.to_owned()), ..options.clone() };
    sim_command(program, options.seed.unwrap_or(options.from), &options)
}

/// Prints how many network round trips a task takes, and its latency in each rotation mode. Both are measured in simulated time, so a debug
/// build is enough.
pub fn rounds(workspace: &Workspace) -> Result<()> {
    let program = suite::build_binary(workspace, "eigenshift-sim")?;
    for nodes in [3, 5, 7] {
        workspace::run(
            Command::new(&program).args(["--rounds", "--nodes", &nodes.to_string()]),
            "counting round trips",
        )?;
    }
    println!("with the rotation mode `assignment`:");
    workspace::run(Command::new(&program).args(["--rounds-of-assigned", "--nodes", "4"]), "counting round trips")?;
    for mode in ["leadership", "assignment"] {
        workspace::run(Command::new(&program).args(["--rotation", mode, "--nodes", "4"]), "timing tasks")?;
    }
    Ok(())
}

/// The stage `sim`. It reuses the debug build of the simulator's own tests: an optimised build would take longer than it saves on these
/// seeds. Four consecutive seeds cover faults, the adversary and outages. Most use ECDSA, which is faster.
pub fn stage(workspace: &Workspace) -> Result<()> {
    Suite::build(workspace)?;
    let program = workspace.target().join("debug/eigenshift-sim");
    let modes = [
        Options { seeds: 6, ..Options::default() },
        Options { seeds: 4, ..Options::ecdsa() },
        Options { seeds: 4, batch: true, ..Options::ecdsa() },
        Options { seeds: 4, fees: true, ..Options::ecdsa() },
        Options { seeds: 4, changes: true, ..Options::ecdsa() },
        Options { seeds: 4, source_chain: true, ..Options::ecdsa() },
        // The first agrees before it signs, and the second does not.
        Options { from: 2, seeds: 2, ..Options::unsteady() },
        // These cover both kinds of long call, the adversary and a swap.
        Options { seeds: 3, slow: true, ..Options::ecdsa() },
        // The first two have the adversary, and the second has a map of several parts.
        Options { seeds: 3, state: true, ..Options::ecdsa() },
        // Three seeds cover all faults. The next three repeat them behind load balancers.
        Options { seeds: 6, ..Options::faulty_endpoints() },
        Options { seeds: 3, captured: true, ..Options::ecdsa() },
    ];
    let fixed = modes.iter().flat_map(|mode| mode.range().map(|seed| sim_command(&program, seed, mode)));
    check_runs(failed_runs(&workspace.root, &program)?.into_iter().chain(fixed), false)
}

fn failed_runs(root: &Path, program: &Path) -> Result<Vec<Command>> {
    let text =
        std::fs::read_to_string(root.join(FAILED_SEEDS)).with_context(|| format!("cannot read {FAILED_SEEDS}"))?;
    let run = |line: &str| {
        let mut run = Command::new(program);
        run.args(line.split_whitespace());
        run
    };
    Ok(text.lines().filter(|line| line.starts_with("--")).map(run).collect())
}

/// Makes a run that has failed part of the stage `sim`.
fn note_as_failed(root: &Path, run: &Command) -> Result<()> {
    let line = arguments(run);
    if failed_runs(root, Path::new(""))?.iter().all(|known| arguments(known) != line) {
        File::options().append(true).open(root.join(FAILED_SEEDS))?.write_all(format!("{line}\n").as_bytes())?;
    }
    Ok(())
}

/// The stage `scenarios`: the simulator's long tests, the large backlogs, and the scenarios about slow calls.
pub fn scenarios(workspace: &Workspace) -> Result<()> {
    let program = build_optimised(workspace)?;
    let options = suite::Options { variables: vec![("EIGENSHIFT_SIM", program.clone())], serial: false };
    let tests = Suite::build(workspace)?.run_group(Group::Scenario, |_| true, &options);
    let backlogs = BACKLOG_SCENARIOS.map(|name| scenario(&program, name, &Options::default()));
    // Only some seeds let an attempt expire between the operators' replies.
    let overloads = [2, 3, 4]
        .map(|seed| scenario(&program, "slow-task-overload", &Options { seed: Some(seed), ..Options::default() }));
    let slow = slow_scenarios(&program, &Options::default())?;
    check_runs(backlogs.into_iter().chain(slow).chain(overloads), true).and(tests)
}

/// The kinds of run that have random faults.
fn modes() -> [Options; 15] {
    [
        Options::default(),
        Options { adversary: true, ..Options::default() },
        Options { outages: true, ..Options::default() },
        Options { batch: true, ..Options::default() },
        Options { fees: true, ..Options::default() },
        Options { fees: true, batch: true, ..Options::default() },
        Options { source_chain: true, ..Options::default() },
        Options { changes: true, ..Options::default() },
        Options::ecdsa(),
        Options { batch: true, ..Options::ecdsa() },
        Options { slow: true, ..Options::ecdsa() },
        Options::unsteady(),
        Options { state: true, ..Options::default() },
        Options { captured: true, ..Options::default() },
        Options::faulty_endpoints(),
    ]
}

/// The stage `modes`: the first trials of the search `seeds`.
pub fn each_mode(workspace: &Workspace) -> Result<()> {
    let program = build_optimised(workspace)?;
    check_runs((0..SEEDS_OF_EACH_MODE).flat_map(|seed| modes().map(|mode| sim_command(&program, seed, &mode))), false)
}

/// The search `seeds`. It runs each seed in each mode, and then the next seed.
pub fn search(workspace: &Workspace) -> Result<Search<'_>> {
    let program = build_optimised(workspace)?;
    let modes = modes();
    let trial = move |number, _| {
        let (mode, seed) = Search::in_turn(&modes, number)?;
        let mut run = sim_command(&program, seed, mode);
        let result = RunResult::of(&mut run)?;
        if !result.passed {
            println!("{}", result.output);
            note_as_failed(&workspace.root, &run)?;
        }
        ensure!(result.passed, "{} {}", program.display(), arguments(&run));
        Ok(())
    };
    Ok(Search { threads: parallel::cores(), trial: Box::new(trial) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_run_is_noted_once_and_repeated_with_the_same_arguments() {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(root.path().join("host/sim")).unwrap();
        std::fs::write(root.path().join(FAILED_SEEDS), "# A comment.\n").unwrap();
        let run = sim_command(Path::new("sim"), 7, &Options::ecdsa());
        note_as_failed(root.path(), &run).and_then(|()| note_as_failed(root.path(), &run)).unwrap();
        let repeated = failed_runs(root.path(), Path::new("sim")).unwrap();
        assert_eq!(Vec::from_iter(repeated.iter().map(arguments)), [arguments(&run)]);
    }
}
