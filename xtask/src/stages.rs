//! The stages of `cargo xtask test`, in three tiers. The first failure ends the run.

use std::fs::File;
use std::path::PathBuf;
use std::process::Child;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use clap::Args;
use clap::builder::PossibleValuesParser;
use eigenshift_testing::setup::workspace::{self, Workspace};
use eigenshift_testing::setup::{chain_tools, eigenlayer, guests, progress};

use crate::suite::{Group, Options, Suite};
use crate::{
    chaos, checks, contracts, demo_plugin, docs, fuzz, go, go_bindings, languages, packaged, page, releases, shipping,
    sim, walkthroughs,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Tier {
    /// Runs before each change. Needs only Rust and npm.
    First,
    /// The additional stages that CI runs. With the first tier, they must fit into 90 minutes on two slow cores.
    Extended,
    /// The additional stages that run before a release.
    Release,
}

struct Stage {
    name: &'static str,
    tier: Tier,
    /// Whether the stage runs at low priority in parallel with the previous stage, which leaves cores idle. A background stage must not
    /// depend on timeouts.
    background: bool,
    run: fn(&Workspace) -> Result<()>,
}

const fn stage(tier: Tier, name: &'static str, run: fn(&Workspace) -> Result<()>) -> Stage {
    Stage { name, tier, background: false, run }
}

const fn background(tier: Tier, name: &'static str, run: fn(&Workspace) -> Result<()>) -> Stage {
    Stage { name, tier, background: true, run }
}

/// Within each tier, the fastest stages come first.
const STAGES: &[Stage] = &[
    stage(Tier::First, "fmt", checks::formatting),
    stage(Tier::First, "docs", docs::stage),
    stage(Tier::First, "setup", setup),
    stage(Tier::First, "build", |workspace| Suite::build(workspace).map(drop)),
    background(Tier::First, "plugins", guests::build),
    stage(Tier::First, "releases", releases::check_surface),
    stage(Tier::First, "test", |workspace| Suite::build(workspace)?.run_default()),
    background(Tier::First, "doctests", doctests),
    background(Tier::First, "lints", |workspace| checks::lints(workspace, &workspace.root)),
    background(Tier::First, "guests", guest_tests),
    stage(Tier::Extended, "planted", sim::check_patches),
    stage(Tier::Extended, "fuzz-lock", fuzz::check_lock_file),
    stage(Tier::Extended, "contracts", contracts::check),
    stage(Tier::Extended, "licences", checks::licences),
    stage(Tier::Extended, "sim", sim::stage),
    background(Tier::Extended, "prepare", releases::prepare),
    stage(Tier::Extended, "page", page::stage),
    stage(Tier::Extended, "openapi", crate::openapi::stage),
    stage(Tier::Extended, "shipping", shipping::stage),
    stage(Tier::Extended, "mixed", releases::previous),
    background(Tier::Extended, "api", releases::api::check),
    stage(Tier::Extended, "operators", walkthroughs::operators),
    background(Tier::Extended, "script-lints", walkthroughs::lints::stage),
    background(Tier::Extended, "forge", crate::forge::stage),
    stage(Tier::Extended, "go", go::stage),
    stage(Tier::Release, "long", |workspace| {
        Suite::build(workspace)?.run_group(Group::Long, |_| true, &Options::default())
    }),
    stage(Tier::Release, "languages", languages::stage),
    stage(Tier::Release, "walkthroughs", walkthroughs::run),
    background(Tier::Release, "book", docs::book),
    stage(Tier::Release, "geth", crate::geth::stage),
    stage(Tier::Release, "advisories", checks::advisories),
    stage(Tier::Release, "go-bindings", |workspace| go_bindings::run(workspace, true)),
    stage(Tier::Release, "extra-long", |workspace| {
        Suite::build(workspace)?.run_group(Group::ExtraLong, |_| true, &Options::default())
    }),
    stage(Tier::Release, "found", sim::find_planted),
    stage(Tier::Release, "all-releases", releases::all),
    stage(Tier::Release, "projects", walkthroughs::projects::test_release_projects),
    stage(Tier::Release, "templates", walkthroughs::templates::stage),
    stage(Tier::Release, "nextest", nextest),
    stage(Tier::Release, "timing", crate::bench::timing),
    stage(Tier::Release, "fuzz", fuzz::stage),
    stage(Tier::Release, "chaos", chaos::stage),
    stage(Tier::Release, "seeds", sim::release_stage),
    stage(Tier::Release, "packages", packaged::stage),
];

#[derive(Args)]
pub struct TestArgs {
    /// Run only these stages
    #[arg(value_parser = PossibleValuesParser::new(STAGES.iter().map(|stage| stage.name)), conflicts_with_all = ["extended", "all"])]
    stages: Vec<String>,
    /// Run the stages that CI adds to the first tier
    #[arg(long, conflicts_with = "all")]
    extended: bool,
    /// Run all three tiers, as before a release
    #[arg(long)]
    all: bool,
    /// This process runs background stages for another one, which holds the lock and reports progress.
    #[arg(long, hide = true)]
    pub background: bool,
}

impl TestArgs {
    fn selects(&self, stage: &Stage) -> bool {
        if !self.stages.is_empty() {
            return self.stages.iter().any(|name| name == stage.name);
        }
        self.all || stage.tier == if self.extended { Tier::Extended } else { Tier::First }
    }
}

/// Locks this clone's `target/xtask` against other runs, until the returned file is dropped.
pub fn exclusive(workspace: &Workspace) -> Result<File> {
    workspace::lock(&workspace.root.join("target/xtask/lock"), "running `cargo xtask` in this clone")
}

pub fn test(workspace: &Workspace, arguments: &TestArgs) -> Result<()> {
    let _lock = (!arguments.background).then(|| exclusive(workspace)).transpose()?;
    let selected: Vec<&Stage> = STAGES.iter().filter(|stage| arguments.selects(stage)).collect();
    if selected.iter().any(|stage| stage.name == "packages") {
        // Check the tools now: `packages` is the last stage, and starts hours later.
        packaged::require_stage_tools(workspace)?;
    }
    if selected.iter().any(|stage| stage.name == "chaos") {
        chaos::require_root()?;
    }
    let mut times = Times::default();
    // Stages that the caller has named all run in the foreground.
    for group in selected.chunk_by(|_, next| next.background && arguments.stages.is_empty()) {
        let Some((stage, others)) = group.split_first() else { continue };
        let background = (!others.is_empty()).then(|| Background::start(workspace, others)).transpose()?;
        times.stage(stage.name, || (stage.run)(workspace))?;
        if let Some(mut background) = background {
            times.stage("background", || background.finish())?;
        }
    }
    if !arguments.background {
        times.print();
    }
    Ok(())
}

const FOLLOW_INTERVAL: Duration = Duration::from_millis(200);

/// Stages that run in a process of their own.
struct Background {
    child: Child,
    log: PathBuf,
}

impl Background {
    fn start(workspace: &Workspace, stages: &[&Stage]) -> Result<Self> {
        let log = workspace.root.join("target/xtask/background.log");
        let output = File::create(&log).with_context(|| format!("cannot write {}", log.display()))?;
        let names: Vec<&str> = stages.iter().map(|stage| stage.name).collect();
        println!("== in the background: {}; output follows at the end", names.join(", "));
        let mut child = workspace.child("nice", &workspace.root);
        // This path stays valid when cargo replaces the program.
        child.args(["-n", "19", &format!("/proc/{}/exe", std::process::id()), "test", "--background"]).args(names);
        child.stdout(output.try_clone()?).stderr(output);
        Ok(Self { child: child.spawn().with_context(|| workspace::cannot_start(&child, "background stages"))?, log })
    }

    /// Prints the stages' output so far, and follows it until they end.
    fn finish(&mut self) -> Result<()> {
        let mut log = File::open(&self.log).with_context(|| format!("cannot read {}", self.log.display()))?;
        loop {
            let status = self.child.try_wait()?;
            std::io::copy(&mut log, &mut std::io::stdout())?;
            if let Some(status) = status {
                ensure!(status.success(), "see the output above");
                return Ok(());
            }
            std::thread::sleep(FOLLOW_INTERVAL);
        }
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        // These fail if the process has ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The stages that have run, each with its duration in seconds.
#[derive(Default)]
struct Times {
    done: Vec<(&'static str, u64)>,
}

impl Times {
    fn stage<T>(&mut self, name: &'static str, work: impl FnOnce() -> Result<T>) -> Result<T> {
        println!("== stage {name}");
        let _step = progress::step(&format!("stage {name}"));
        let start = Instant::now();
        let result = work();
        let seconds = start.elapsed().as_secs();
        println!("== stage {name}: {seconds} s");
        self.done.push((name, seconds));
        if result.is_err() {
            self.print();
        }
        result.with_context(|| format!("stage {name} failed"))
    }

    fn print(&self) {
        println!("\n{:<14}{:>8}", "stage", "seconds");
        for (name, seconds) in &self.done {
            println!("{name:<14}{seconds:>8}");
        }
        println!("{:<14}{:>8}", "total", self.done.iter().map(|(_, seconds)| seconds).sum::<u64>());
    }
}

/// Installs what the tests need, so that a missing tool is reported before the build.
fn setup(workspace: &Workspace) -> Result<()> {
    checks::require_clippy(workspace)?;
    if std::env::var_os("ANVIL").is_none() {
        chain_tools::install(workspace)?;
    }
    eigenlayer::contracts(workspace).map(drop)
}

fn doctests(workspace: &Workspace) -> Result<()> {
    let mut cargo = workspace.cargo(&workspace.root);
    workspace::run_quietly(cargo.args(["test", "--workspace", "--locked", "--doc"]), "the examples in comments")
        .map(drop)
}

/// Lints and tests the plugins natively: their logic does not need WebAssembly.
fn guest_tests(workspace: &Workspace) -> Result<()> {
    demo_plugin::check(workspace)?;
    checks::lints(workspace, &workspace.plugins())?;
    let mut cargo = workspace.cargo(&workspace.plugins());
    workspace::run_quietly(cargo.args(["test", "--workspace", "--locked"]), "the plugins' tests").map(drop)
}

/// Runs the first tier's tests with cargo-nextest, each in a process of its own. Property tests get a new seed.
fn nextest(workspace: &Workspace) -> Result<()> {
    let mut nextest = workspace.child(checks::tool(workspace, "cargo-nextest")?, &workspace.root);
    let seed = SystemTime::now().duration_since(UNIX_EPOCH).context("the clock is before 1970")?.as_secs();
    for variable in ["PROPTEST_RNG_SEED", "EIGENSHIFT_TEST_SEED"] {
        println!("{variable}={seed}");
        nextest.env(variable, seed.to_string());
    }
    workspace::run(nextest.args(["nextest", "run", "--workspace", "--locked"]), "cargo nextest run")
}

/// For each endurance run: its name, its test, the environment variable that sets its length, and that variable's value.
const ENDURANCE: [(&str, &str, &str, &str); 3] = [
    ("rhythm", "each_slots_task_is_answered_on_chain", "EIGENSHIFT_TASKS", "200"),
    ("kills", "every_task_is_confirmed_once", "EIGENSHIFT_KILLS", "50"),
    ("hand-overs", "soon_after_each_leadership_transfer", "EIGENSHIFT_HAND_OVERS", "100"),
];

#[derive(Args)]
pub struct EnduranceArgs {
    /// Run only these: 200 tasks in a row, 50 killed leaders, 100 leadership transfers while links are broken
    #[arg(value_parser = ENDURANCE.map(|(name, ..)| name))]
    names: Vec<String>,
}

/// Runs the long-running variants of tests.
pub fn endurance(workspace: &Workspace, EnduranceArgs { names }: &EnduranceArgs) -> Result<()> {
    let suite = Suite::build(workspace)?;
    for (name, test, variable, value) in ENDURANCE {
        if names.is_empty() || names.iter().any(|wanted| wanted == name) {
            suite.run_named(test, &Options { variables: vec![(variable, value.into())], serial: true })?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use anyhow::bail;

    use super::*;

    #[test]
    fn a_failing_stage_is_named_and_counted() {
        let mut times = Times::default();
        assert!(times.stage("first", || Ok(7)).is_ok_and(|value| value == 7));
        let failed = times.stage("second", || -> Result<()> { bail!("broken") });
        assert!(failed.is_err_and(|error| format!("{error:#}") == "stage second failed: broken"));
        assert_eq!(times.done.iter().map(|(name, _)| *name).collect::<Vec<_>>(), ["first", "second"]);
    }
}
