//! Build the workspace's tests, and run them.
//!
//! The test binaries are the same as for `cargo test --workspace`, so both commands share their build. Cargo would run the binaries
//! sequentially. Most tests spend their time waiting, so this module runs several binaries in parallel. Each ignored test gets a
//! process of its own, which shows its time, and lets an interrupted stage resume.

use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::OnceLock;
use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};
use eigenshift_testing::setup::progress;
use eigenshift_testing::setup::workspace::{self, Workspace};

use crate::parallel;
use crate::stages::record;

/// The variable in which a stage's process gets the result of [`build_and_list`].
pub const LIST_VARIABLE: &str = "EIGENSHIFT_TEST_PROGRAMS";
/// The variable in which it gets the value of `--only`.
pub const ONLY_VARIABLE: &str = "EIGENSHIFT_ONLY";

/// If more test binaries run in parallel, plugins starve on two busy cores, because their compilation and long calls run at idle priority.
const PROGRAMS_AT_ONCE: usize = 2;
const THREADS_PER_PROGRAM: usize = 4;
/// The same for ignored tests. At most two of them run a cluster of processes.
const TESTS_AT_ONCE: usize = 4;

/// Ends a test program that hangs. Its output then names the tests that were running.
const PROGRAM_TIMEOUT: &str = "40m";
const TIMED_OUT: i32 = 124;

/// The kinds of ignored tests. Each kind is run by a stage or a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Group {
    /// The one long test of a feature that CI runs with real processes.
    Feature,
    Long,
    ExtraLong,
    /// The simulator's long tests, which run on an optimised build.
    Scenario,
    /// Benchmarks that compare durations with targets.
    Timing,
    /// Writes the frozen files of a release.
    Freeze,
    /// Runs the programs of a release.
    Mixed,
    Languages,
    /// Needs Go.
    Go,
    /// Needs an OCI registry and an independent client.
    Shipping,
    /// Needs schemathesis.
    OpenApi,
    /// Needs geth.
    Geth,
    /// Needs geth, and only prints figures.
    GethBench,
}

impl Group {
    fn of(package: &str, test: &str) -> Option<Self> {
        let function = test.rsplit("::").next().unwrap_or(test);
        if test.split("::").any(|part| part.starts_with("timing_")) {
            Some(Self::Timing)
        } else if package == "host/sim" {
            Some(Self::Scenario)
        } else if function.starts_with("feature_") {
            Some(Self::Feature)
        } else if function.starts_with("long_") {
            Some(Self::Long)
        } else if function.starts_with("extra_long_") {
            Some(Self::ExtraLong)
        } else if function.starts_with("leaves_") {
            Some(Self::Freeze)
        } else if ["testing/member", "testing/replay"].contains(&package)
            || test.starts_with("changes::")
            || function.starts_with("mixed_")
        {
            Some(Self::Mixed)
        } else if test.starts_with("go::") || function.starts_with("go_") {
            Some(Self::Go)
        } else if test.contains("languages::")
            || test.starts_with("libraries::")
            || test.starts_with("author::the_template_that_observes")
        {
            Some(Self::Languages)
        } else if test.starts_with("openapi::") {
            Some(Self::OpenApi)
        } else if test.starts_with("shipping::") || test.starts_with("launch::") {
            Some(Self::Shipping)
        } else if test.starts_with("geth::bench::") || test.starts_with("geth::next_block::") {
            Some(Self::GethBench)
        } else if test.starts_with("geth::") {
            Some(Self::Geth)
        } else {
            None
        }
    }
}

/// A test program.
struct Program {
    /// The package's folder, relative to the repository.
    package: String,
    target: String,
    is_integration: bool,
    path: PathBuf,
}

impl Program {
    /// Reads one of cargo's JSON messages.
    fn from_message(workspace: &Workspace, line: &str) -> Option<Self> {
        let message: serde_json::Value = serde_json::from_str(line).ok()?;
        let text = |pointer: &str| message.pointer(pointer)?.as_str();
        let manifest = PathBuf::from(text("/manifest_path")?);
        let program = Self {
            package: manifest.parent()?.strip_prefix(&workspace.root).ok()?.to_str()?.to_owned(),
            target: text("/target/name")?.to_owned(),
            is_integration: text("/target/kind/0")? == "test",
            path: text("/executable")?.into(),
        };
        (message.pointer("/profile/test")? == true).then_some(program)
    }

    fn name(&self) -> String {
        let kind = if self.is_integration { &self.target } else { "unit tests" };
        format!("{} ({kind})", self.package)
    }
}

/// Builds one binary of the workspace, and returns its path. Shares all compiled code with [`Suite::build`].
pub fn build_binary(workspace: &Workspace, name: &str) -> Result<PathBuf> {
    let mut cargo = workspace.cargo(&workspace.root);
    // Cargo gives each library the features that the selected packages ask for, and includes those of dev-dependencies
    // only if a test is selected. `corpora` is the test that is quickest to build.
    cargo.args(["build", "--workspace", "--bin", name, "--test", "corpora", "--locked"]);
    let messages = build_messages(&mut cargo, &format!("building {name}"))?;
    workspace::executable(&messages, name).context("cargo reported no executable")
}

/// Runs a build with its progress shown, and returns cargo's JSON messages.
pub fn build_messages(cargo: &mut Command, what: &str) -> Result<String> {
    let _step = progress::step(what);
    cargo.args(["--message-format", "json-render-diagnostics"]).stderr(Stdio::inherit());
    let output = cargo.output().with_context(|| workspace::cannot_start(cargo, what))?;
    ensure!(output.status.success(), "{what} failed");
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Builds all tests and the programs that they run. Benchmarks are only linted. Returns a file with cargo's messages.
pub fn build_and_list(workspace: &Workspace) -> Result<PathBuf> {
    let mut cargo = workspace.cargo(&workspace.root);
    cargo.args(["test", "--workspace", "--tests", "--no-run", "--locked"]);
    let messages = build_messages(&mut cargo, "building the tests")?;
    let file = workspace.target().join("debug/tests.json");
    workspace::write_if_changed(&file, messages.as_bytes())?;
    Ok(file)
}

/// How tests run.
#[derive(Default)]
pub struct Options {
    pub variables: Vec<(&'static str, PathBuf)>,
    /// Runs one test at a time, and shows what it prints.
    pub serial: bool,
}

/// The built tests.
pub struct Suite<'a> {
    workspace: &'a Workspace,
    programs: &'static [Program],
}

impl<'a> Suite<'a> {
    /// Builds the tests, unless this process or its parent has.
    pub fn build(workspace: &'a Workspace) -> Result<Self> {
        static BUILT: OnceLock<Vec<Program>> = OnceLock::new();
        let programs = match BUILT.get() {
            Some(programs) => programs,
            None => {
                let programs = Self::compile(workspace)?;
                BUILT.get_or_init(|| programs)
            }
        };
        Ok(Self { workspace, programs })
    }

    fn compile(workspace: &Workspace) -> Result<Vec<Program>> {
        let list = std::env::var_os(LIST_VARIABLE).map_or_else(|| build_and_list(workspace), |list| Ok(list.into()))?;
        let messages = std::fs::read_to_string(&list).with_context(|| format!("cannot read {}", list.display()))?;
        let mut programs: Vec<Program> =
            messages.lines().filter_map(|line| Program::from_message(workspace, line)).collect();
        ensure!(!programs.is_empty(), "cargo reported no test binary in {}", workspace.root.display());
        // The longest ones start first, so that no core is idle at the end.
        let is_slow = |program: &Program| ["host/cli", "host/node", "host/plugin"].contains(&program.package.as_str());
        programs.sort_by_key(|program| (!program.is_integration, !is_slow(program), program.name()));
        Ok(programs)
    }

    fn command(&self, program: &Program) -> Command {
        let mut command = self.workspace.child("timeout", &self.workspace.root.join(&program.package));
        command.args(["--foreground", PROGRAM_TIMEOUT]).arg(&program.path);
        // The tests of this crate must not write to the record.
        command.env_remove(record::PASSED_VARIABLE);
        command
    }

    /// Returns the names of a program's tests: all, or the ignored ones.
    fn list(&self, program: &Program, only_ignored: bool) -> Result<Vec<String>> {
        let mut list = self.command(program);
        list.args(["--list", "--format", "terse"]).args(only_ignored.then_some("--ignored"));
        let listed = workspace::run_quietly(&mut list, &format!("listing the tests of {}", program.name()))?;
        Ok(listed.lines().filter_map(|line| line.strip_suffix(": test")).map(str::to_owned).collect())
    }

    /// Runs the tests that are not ignored. Fails if an ignored test belongs to no stage.
    pub fn run_default(&self, options: &Options) -> Result<()> {
        for program in self.programs {
            if let Some(test) =
                self.list(program, true)?.iter().find(|test| Group::of(&program.package, test).is_none())
            {
                bail!(
                    "no stage runs the ignored test {test} of {}: see \"Add a test\" in CONTRIBUTING.md",
                    program.name()
                );
            }
        }
        self.run(self.programs.iter().map(|program| (program, None)).collect(), options)
    }

    /// Runs the ignored tests of a group whose names `is_wanted` accepts.
    pub fn run_group(&self, group: Group, is_wanted: impl Fn(&str) -> bool, options: &Options) -> Result<()> {
        self.run_matching(true, |package, test| Group::of(package, test) == Some(group) && is_wanted(test), options)
    }

    /// Runs the tests with `text` in their names, ignored or not.
    pub fn run_named(&self, text: &str, options: &Options) -> Result<()> {
        self.run_matching(false, |_, test| test.contains(text), options)
    }

    fn run_matching(&self, only_ignored: bool, matches: impl Fn(&str, &str) -> bool, options: &Options) -> Result<()> {
        let mut runs = Vec::new();
        for program in self.programs {
            let tests = self.list(program, only_ignored)?.into_iter().filter(|test| matches(&program.package, test));
            let tests: Vec<String> = tests.collect();
            // Spreading each program's tests over the whole run keeps those that wait for a cluster from taking all threads.
            let count = tests.len();
            runs.extend(tests.into_iter().enumerate().map(|(number, test)| (1000 * number / count, program, test)));
        }
        ensure!(!runs.is_empty(), "no test is selected: were tests renamed?");
        runs.sort_by_key(|(position, ..)| *position);
        self.run(runs.into_iter().map(|(_, program, test)| (program, Some(test))).collect(), options)
    }

    /// Runs single tests, or all tests of a program that are not ignored. A failure does not stop the others.
    fn run(&self, mut runs: Vec<(&Program, Option<String>)>, options: &Options) -> Result<()> {
        let name = |program: &Program, test: &Option<String>| match test {
            Some(test) => format!("{} {test}", program.package),
            None => program.name(),
        };
        // The same test runs once for each release.
        let unit = |name: &str| format!("{name} {:?}", options.variables);
        let only = std::env::var(ONLY_VARIABLE).unwrap_or_default();
        runs.retain(|(program, test)| {
            test.as_ref().is_none_or(|test| test.contains(&only))
                && !record::has_passed_before(&unit(&name(program, test)))
        });
        let at_once = match runs.first() {
            _ if options.serial => 1,
            Some((_, Some(_))) => TESTS_AT_ONCE,
            _ => PROGRAMS_AT_ONCE,
        };
        let run = |(program, test): (&Program, Option<String>)| {
            let mut command = self.command(program);
            match &test {
                Some(test) => command.args([test, "--exact", "--include-ignored"]),
                None => command.args([&only, "--test-threads", &THREADS_PER_PROGRAM.to_string()]),
            };
            command.args(options.serial.then_some("--nocapture")).envs(options.variables.iter().cloned());
            let name = name(program, &test);
            let _step = progress::step(&name);
            let start = Instant::now();
            let output = command.output().with_context(|| workspace::cannot_start(&command, "running tests"));
            (name, output, start.elapsed())
        };
        let mut failed = Vec::new();
        parallel::for_each(at_once, runs, run, |(name, output, took)| {
            let output = output?;
            let text = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
            if options.serial || !output.status.success() {
                println!("{text}");
            }
            let summary = text.lines().rev().find_map(|line| line.strip_prefix("test result: "));
            let result = match summary.and_then(|summary| summary.split(';').next()) {
                _ if output.status.code() == Some(TIMED_OUT) => format!("still running after {PROGRAM_TIMEOUT}"),
                Some(passed) => passed.to_owned(),
                None => output.status.to_string(),
            };
            println!("{:>4} s  {result:<18}{name}", took.as_secs());
            if output.status.success() {
                record::note_as_passed(&unit(&name))?;
            } else {
                failed.push(name);
            }
            Ok(true)
        })?;
        ensure!(failed.is_empty(), "these failed: {}", failed.join(", "));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::Group;

    #[test]
    fn ignored_tests_are_grouped_by_name_or_package() {
        for (package, test, group) in [
            ("host/node", "swap::long_twenty_swaps", Some(Group::Long)),
            ("host/sim", "long_seeds", Some(Group::Scenario)),
            ("host/cli", "keyless::feature_a_lifecycle", Some(Group::Feature)),
            ("host/cli", "launch::releases::mixed_a_launch", Some(Group::Mixed)),
            ("host/node", "listener_attacks::timing_a_task_takes_as_long_under_attack", Some(Group::Timing)),
            ("testing/member", "messages::leaves_the_messages", Some(Group::Freeze)),
            ("testing/member", "two_releases", Some(Group::Mixed)),
            ("host/plugin", "languages::every_language", Some(Group::Languages)),
            ("host/cli", "go::a_build_fails", Some(Group::Go)),
            ("host/node", "swap::go_replaces_rust", Some(Group::Go)),
            ("host/cli", "go::extra_long_a_thousand_tasks", Some(Group::ExtraLong)),
            ("host/cli", "openapi::every_reply_conforms", Some(Group::OpenApi)),
            ("host/cli", "shipping::skopeo_pulls", Some(Group::Shipping)),
            ("host/cli", "geth::nodes_recover::batched", Some(Group::Geth)),
            ("host/cli", "geth::bench::backlog_throughput", Some(Group::GethBench)),
            ("host/node", "tasks::a_task_takes_as_long_as_it_must", None),
        ] {
            assert_eq!(Group::of(package, test), group, "{test}");
        }
    }
}
