//! Runs the simulator: one process per seed.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use clap::Args;
use eigenshift_testing::setup::progress;
use eigenshift_testing::setup::workspace::{self, Workspace};

use crate::parallel;
use crate::suite::{self, Suite};

pub mod planted;
mod refresh;

pub use planted::{check_patches, find as find_planted};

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
    /// Run a scenario of docs/internals/simulation.md, instead of injecting faults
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

    fn range(&self) -> Range<u64> {
        self.from..self.from.saturating_add(self.seeds)
    }
}

/// Cargo arguments for an optimised build of only the simulator.
const OPTIMISED_BUILD_ARGS: [&str; 5] = ["build", "--profile", "sim", "--package", "eigenshift-sim"];

/// These have so many questions that they need an optimised build.
const BACKLOG_SCENARIOS: [&str; 3] = ["backlog-beyond-the-quota", "backlog-of-3000", "backlog-of-5000-failing"];

/// Builds the simulator from the sources in `root`, and returns its path.
fn build(workspace: &Workspace, root: &Path, arguments: &[&str]) -> Result<PathBuf> {
    let mut cargo = if root == workspace.root { workspace.cargo(root) } else { workspace.cargo_in_copy(root) };
    let messages = suite::build_messages(cargo.args(arguments).arg("--locked"), "building the simulator")?;
    workspace::executable(&messages, "eigenshift-sim").context("cargo reported no executable")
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
        && !options.slow;
    let has_adversary = options.adversary || (is_default_mode && seed % 4 == 1);
    let has_outages = options.outages || (is_default_mode && seed % 4 == 3);
    // If there is an adversary, 1 of 4 operators is malicious, or 2 of 7 in every fifth seed.
    let default_nodes = match (has_adversary, has_outages) {
        (true, _) => 4 + 3 * u64::from(seed % 5 == 4),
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
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    parallel::for_each(
        cores,
        runs.collect(),
        |(item, mut run)| (item, run.output()),
        |(item, output)| {
            let output = output.context("cannot start the simulator")?;
            let text = String::from_utf8_lossy(&output.stdout).into_owned();
            Ok(report(item, RunResult { passed: output.status.success(), output: text }))
        },
    )
}

pub fn command(workspace: &Workspace, options: &Options) -> Result<()> {
    if options.refresh_planted {
        return planted::refresh_patches(workspace);
    }
    if options.planted {
        return planted::command(workspace, options);
    }
    let program = build(workspace, &workspace.root, &OPTIMISED_BUILD_ARGS)?;
    if options.slow_scenarios {
        return check_slow_scenarios(&program, options);
    }
    match options.seed {
        Some(seed) => workspace::run(&mut sim_command(&program, seed, options), &format!("seed {seed}")),
        None => check(&program, options.range(), options),
    }
}

/// Runs seeds, and prints the output of each one that fails.
fn check(program: &Path, seeds: impl Iterator<Item = u64>, options: &Options) -> Result<()> {
    let mut passed = 0;
    let mut failed = Vec::new();
    run_all(seeds.map(|seed| (seed, sim_command(program, seed, options))), |seed, result| {
        if result.passed {
            passed += 1;
        } else {
            println!("{}", result.output);
            failed.push(seed);
        }
        true
    })?;
    failed.sort_unstable();
    ensure!(failed.is_empty(), "{} of {} seeds failed: {failed:?}", failed.len(), passed + failed.len());
    println!("sim: {passed} seeds passed");
    Ok(())
}

/// Runs the scenarios about slow calls. Prints the summary of each one that passes, and the whole output of the others.
fn check_slow_scenarios(program: &Path, options: &Options) -> Result<()> {
    let listed = Command::new(program).arg("--list-slow").output().context("cannot start the simulator")?;
    let names = String::from_utf8_lossy(&listed.stdout);
    ensure!(listed.status.success() && !names.is_empty(), "the simulator lists no scenario about slow calls");
    let runs = names.lines().map(|name| {
        let options = Options { scenario: Some(name.to_owned()), ..options.clone() };
        (name, sim_command(program, options.seed.unwrap_or(options.from), &options))
    });
    let mut failed = Vec::new();
    run_all(runs, |name, result| {
        if result.passed {
            println!("{name}: {}", result.output.lines().next_back().unwrap_or_default());
        } else {
            println!("{name}:\n{}", result.output);
            failed.push(name);
        }
        true
    })?;
    ensure!(failed.is_empty(), "these scenarios failed: {failed:?}");
    Ok(())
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

/// The number of fixed seeds and of new seeds in each run of the `sim` stage.
const FIXED_SEEDS: u64 = 6;
const NEW_SEEDS: u64 = 4;
/// The same for ECDSA. Four consecutive seeds cover faults, the adversary and outages.
const FIXED_ECDSA_SEEDS: u64 = 4;
const NEW_ECDSA_SEEDS: u64 = 2;
/// The seeds with batches, moving fees, changes or a source chain are fixed. They use ECDSA, which is faster.
const FEATURE_SEEDS: u64 = 4;
/// These cover both kinds of long call, the adversary and a swap.
const SLOW_SEEDS: u64 = 3;

/// The `sim` stage of `cargo xtask test`. It reuses the debug build of the simulator's own tests. That build runs slowly, but an optimised
/// build would take longer than it saves on these seeds.
pub fn stage(workspace: &Workspace) -> Result<()> {
    Suite::build(workspace)?;
    let program = workspace.target().join("debug/eigenshift-sim");
    let now = SystemTime::now().duration_since(UNIX_EPOCH).context("the clock is before 1970")?;
    // Two runs never start in the same second.
    let first = now.as_secs() * NEW_SEEDS;
    println!("sim: seeds 0 to {}, and {first} to {}", FIXED_SEEDS - 1, first + NEW_SEEDS - 1);
    check(&program, (0..FIXED_SEEDS).chain(first..first + NEW_SEEDS), &Options::default())?;
    println!("sim: ECDSA seeds 0 to {}, and {first} to {}", FIXED_ECDSA_SEEDS - 1, first + NEW_ECDSA_SEEDS - 1);
    check(&program, (0..FIXED_ECDSA_SEEDS).chain(first..first + NEW_ECDSA_SEEDS), &Options::ecdsa())?;
    println!(
        "sim: ECDSA seeds 0 to {} with each of batches, moving fees, changes and a source chain",
        FEATURE_SEEDS - 1
    );
    check(&program, 0..FEATURE_SEEDS, &Options { batch: true, ..Options::ecdsa() })?;
    check(&program, 0..FEATURE_SEEDS, &Options { fees: true, ..Options::ecdsa() })?;
    check(&program, 0..FEATURE_SEEDS, &Options { changes: true, ..Options::ecdsa() })?;
    check(&program, 0..FEATURE_SEEDS, &Options { source_chain: true, ..Options::ecdsa() })?;
    println!("sim: ECDSA seeds 0 to {} with slow calls", SLOW_SEEDS - 1);
    check(&program, 0..SLOW_SEEDS, &Options { slow: true, ..Options::ecdsa() })
}

/// The `seeds` stage of the release checks: 1,000 seeds each in the default mode, with an adversary, and with outages. Then, in
/// the default mode: 300 ECDSA seeds, 1,000 seeds with batches, 300 with both, 1,000 with moving fees (the last 400 of
/// them with batches), and 1,000 with a source chain. Finally, 1,000 seeds with changes, 300 with slow calls, the
/// scenarios about slow calls, and the large backlogs.
pub fn release_stage(workspace: &Workspace) -> Result<()> {
    command(workspace, &Options { seeds: 1_000, ..Options::default() })?;
    command(workspace, &Options { seeds: 1_000, adversary: true, ..Options::default() })?;
    command(workspace, &Options { seeds: 1_000, outages: true, ..Options::default() })?;
    command(workspace, &Options { seeds: 300, ..Options::ecdsa() })?;
    command(workspace, &Options { seeds: 1_000, batch: true, ..Options::default() })?;
    command(workspace, &Options { seeds: 300, batch: true, ..Options::ecdsa() })?;
    command(workspace, &Options { seeds: 600, fees: true, ..Options::default() })?;
    command(workspace, &Options { from: 600, seeds: 400, fees: true, batch: true, ..Options::default() })?;
    command(workspace, &Options { seeds: 1_000, source_chain: true, ..Options::default() })?;
    command(workspace, &Options { seeds: 1_000, changes: true, ..Options::default() })?;
    command(workspace, &Options { seeds: 300, slow: true, ..Options::ecdsa() })?;
    command(workspace, &Options { slow_scenarios: true, ..Options::default() })?;
    BACKLOG_SCENARIOS.into_iter().try_for_each(|name| {
        command(workspace, &Options { seeds: 1, scenario: Some(name.to_owned()), ..Options::default() })
    })
}
