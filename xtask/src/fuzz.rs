//! Run the fuzz targets in `testing/fuzz/libfuzzer`, which parse keys, signatures and bundles from generated inputs.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use eigenshift_testing::setup::workspace::{self, Workspace};

use crate::search::Search;
use crate::stages::needs::require_programs;

/// What cargo-fuzz passes to the compiler: coverage instrumentation for libFuzzer, and the address sanitizer.
const FLAGS: [&str; 9] = [
    "-Cpasses=sancov-module",
    "-Cllvm-args=-sanitizer-coverage-level=4",
    "-Cllvm-args=-sanitizer-coverage-inline-8bit-counters",
    "-Cllvm-args=-sanitizer-coverage-pc-table",
    "-Cllvm-args=-sanitizer-coverage-trace-compares",
    "-Cllvm-args=-simplifycfg-branch-fold-threshold=0",
    "-Zsanitizer=address",
    "-Cdebug-assertions",
    "--cfg=fuzzing",
];

/// An input that takes more time or memory counts as a failure.
const TIMEOUT_SECONDS: u32 = 20;
const MAX_MEMORY_MB: u32 = 2048;

/// Time for one target in a trial of the search `fuzz`.
const TRIAL_SECONDS: u32 = 30;

/// Default time for each target in `cargo xtask fuzz`.
const LONG_SECONDS: u32 = 600;

pub fn require_tools(_: &Workspace) -> Result<()> {
    // libFuzzer is written in C++.
    require_programs(&[("c++", "g++")])
}

/// The search `fuzz`. Its trials take the targets in turn, and each continues with the inputs that the earlier ones have found.
pub fn search(workspace: &Workspace) -> Result<Search<'_>> {
    let targets = Targets::build(workspace, None)?;
    let trial = move |number, time_left: Duration| {
        let (name, round) = Search::in_turn(&targets.names, number)?;
        // An input that has failed must pass before the target counts as fixed.
        for input in std::fs::read_dir(targets.artifacts(name)).into_iter().flatten() {
            let replayed = workspace::run_quietly(targets.program(name)?.arg(input?.path()), &what(name));
            targets.with_reproduction(name, replayed)?;
        }
        let seconds = u32::try_from(time_left.as_secs()).unwrap_or(u32::MAX).clamp(1, TRIAL_SECONDS);
        let mut run = targets.fuzz(name, seconds, round + 1)?;
        let output = workspace::run_quietly(run.arg("-print_final_stats=1"), &what(name));
        let output = targets.with_reproduction(name, output)?;
        let count = output.lines().find_map(|line| line.strip_prefix("stat::number_of_executed_units:"));
        println!("fuzz: {name}: {} inputs in {seconds} s", count.unwrap_or("no").trim());
        Ok(())
    };
    Ok(Search { threads: 1, trial: Box::new(trial) })
}

/// The step `fuzz-lock`. Each new dependency of the crates that the targets use outdates their lock file.
pub fn check_lock_file(workspace: &Workspace) -> Result<()> {
    let what = "checking testing/fuzz/libfuzzer/Cargo.lock (run `cargo update --workspace` there)";
    let mut update = workspace.cargo(&folder(workspace));
    workspace::run_quietly(update.args(["update", "--workspace", "--locked"]), what).map(drop)
}

/// The arguments of `cargo xtask fuzz`.
#[derive(Debug)]
enum Request<'a> {
    /// One target, or all of them, for a number of seconds each.
    Fuzz(Option<&'a str>, u32),
    /// One target, once, with one input.
    Input(&'a str, &'a Path),
}

impl<'a> Request<'a> {
    fn read(arguments: &'a [String]) -> Result<Self> {
        let seconds = |text: &str| text.parse::<u32>().ok();
        match arguments {
            [] => Ok(Self::Fuzz(None, LONG_SECONDS)),
            [one] => Ok(seconds(one).map_or(Self::Fuzz(Some(one), LONG_SECONDS), |seconds| Self::Fuzz(None, seconds))),
            [target, rest] => {
                Ok(seconds(rest)
                    .map_or(Self::Input(target, Path::new(rest)), |seconds| Self::Fuzz(Some(target), seconds)))
            }
            _ => bail!("fuzz takes a target, and seconds or a file"),
        }
    }
}

/// Fuzzes for a long time. New inputs stay in `target/fuzz/corpus`, and the next run continues from them.
pub fn command(workspace: &Workspace, arguments: &[String]) -> Result<()> {
    require_tools(workspace)?;
    match Request::read(arguments)? {
        Request::Fuzz(target, seconds) => {
            let targets = Targets::build(workspace, target)?;
            targets.names.iter().try_for_each(|name| {
                targets.with_reproduction(name, workspace::run(&mut targets.fuzz(name, seconds, 1)?, &what(name)))
            })
        }
        Request::Input(target, input) => {
            ensure!(input.is_file(), "{} is neither a number of seconds nor a file", input.display());
            let input = std::path::absolute(input).context("there is no current folder")?;
            let targets = Targets::build(workspace, Some(target))?;
            targets.with_reproduction(target, workspace::run(targets.program(target)?.arg(input), &what(target)))
        }
    }
}

/// The crate of the targets, which is a workspace of its own.
pub fn folder(workspace: &Workspace) -> PathBuf {
    workspace.root.join("testing/fuzz/libfuzzer")
}

/// The fuzz target binaries, built with the address sanitizer.
struct Targets {
    folder: PathBuf,
    /// The folder for all files that fuzzing creates.
    output: PathBuf,
    programs: PathBuf,
    names: Vec<String>,
}

impl Targets {
    /// Builds all targets, or one.
    fn build(workspace: &Workspace, only: Option<&str>) -> Result<Self> {
        let folder = folder(workspace);
        let mut names = names(&folder)?;
        if let Some(only) = only {
            ensure!(
                names.iter().any(|name| name == only),
                "there is no target {only:?}; there are {}",
                names.join(", ")
            );
            names.retain(|name| name == only);
        }
        let output = workspace.root.join("target/fuzz");
        let triple = host_triple()?;
        let mut build = workspace.cargo(&folder);
        // With `--target`, build scripts and macros are built without the flags.
        build.args(["build", "--release", "--locked", "--target", &triple, "--target-dir"]).arg(&output);
        match only {
            Some(name) => build.args(["--bin", name]),
            None => build.arg("--bins"),
        };
        build.env("RUSTFLAGS", FLAGS.join(" "));
        // Sanitizers are an unstable feature. This variable enables them on the pinned stable toolchain.
        build.env("RUSTC_BOOTSTRAP", "1");
        workspace::run(&mut build, "building the fuzz targets")?;

        let programs = output.join(triple).join("release");
        Ok(Self { folder, output, programs, names })
    }

    /// Returns the command that fuzzes a target for a time. It starts from the committed corpus, and from the new inputs
    /// of earlier runs.
    fn fuzz(&self, name: &str, seconds: u32, seed: u64) -> Result<Command> {
        let found = self.output.join("corpus").join(name);
        std::fs::create_dir_all(&found).with_context(|| format!("cannot create {}", found.display()))?;
        let mut run = self.program(name)?;
        run.arg(format!("-seed={seed}")).arg(format!("-max_total_time={seconds}"));
        // libFuzzer writes into the first folder.
        run.arg(found).arg(self.folder.join("corpus").join(name));
        Ok(run)
    }

    fn program(&self, name: &str) -> Result<Command> {
        let artifacts = self.artifacts(name);
        std::fs::create_dir_all(&artifacts).with_context(|| format!("cannot create {}", artifacts.display()))?;
        let mut run = Command::new(self.programs.join(name));
        run.current_dir(&self.folder).arg(format!("-timeout={TIMEOUT_SECONDS}"));
        run.arg(format!("-rss_limit_mb={MAX_MEMORY_MB}")).arg(format!("-artifact_prefix={}/", artifacts.display()));
        // Several parts of the program define the same symbols.
        run.env("ASAN_OPTIONS", "detect_odr_violation=0");
        Ok(run)
    }

    fn artifacts(&self, name: &str) -> PathBuf {
        self.output.join("artifacts").join(name)
    }

    /// Adds the command that reproduces a failure.
    fn with_reproduction<T>(&self, name: &str, outcome: Result<T>) -> Result<T> {
        outcome.with_context(|| {
            let artifacts = self.artifacts(name);
            format!("`cargo xtask fuzz {name} FILE` reproduces this; the input is in {}", artifacts.display())
        })
    }
}

fn what(name: &str) -> String {
    format!("fuzz target {name}")
}

/// Returns the names of the fuzz targets. Each target is one source file, in the folder where cargo discovers binaries.
fn names(folder: &Path) -> Result<Vec<String>> {
    let folder = folder.join("src/bin");
    let mut names = Vec::new();
    for entry in std::fs::read_dir(&folder).with_context(|| format!("cannot list {}", folder.display()))? {
        names.extend(entry?.path().file_stem().map(|name| name.to_string_lossy().into_owned()));
    }
    names.sort();
    Ok(names)
}

/// Returns the triple of this machine.
fn host_triple() -> Result<String> {
    let output = Command::new("rustc").arg("-vV").stderr(Stdio::inherit()).output().context("cannot start rustc")?;
    let text = String::from_utf8_lossy(&output.stdout);
    let host = text.lines().find_map(|line| line.strip_prefix("host: "));
    host.map(str::to_owned).context("`rustc -vV` printed no host triple")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_has_a_target_and_seconds_or_a_file() {
        let read = |line: &str| {
            let arguments: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
            Request::read(&arguments).map(|request| format!("{request:?}")).unwrap_or_default()
        };
        assert_eq!(read(""), r#"Fuzz(None, 600)"#);
        assert_eq!(read("30"), r#"Fuzz(None, 30)"#);
        assert_eq!(read("secrets"), r#"Fuzz(Some("secrets"), 600)"#);
        assert_eq!(read("secrets 30"), r#"Fuzz(Some("secrets"), 30)"#);
        assert_eq!(read("secrets crash-1"), r#"Input("secrets", "crash-1")"#);
        assert_eq!(read("secrets 30 40"), "");
    }
}
