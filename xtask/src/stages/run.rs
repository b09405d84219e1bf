//! Runs stages, each in a process group of its own, so that no failure, panic or leaked process affects the next one.
//!
//! There are two lanes. The foreground runs one stage after another. The background runs at idle priority: it prepares later stages,
//! and runs those that depend on no timeout.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::{Mutex, OnceLock};
use std::time::Instant;

use anyhow::{Context, Result, anyhow, ensure};
use clap::Args;
use eigenshift_testing::setup::progress;
use eigenshift_testing::setup::workspace::{self, Workspace};
use eigenshift_testing::usage;
use rustix::process::{Pid, Signal, kill_current_process_group, kill_process_group};

use super::needs::{Need, require_programs};
use super::record::{self, Entry, Outcome, Record};
use super::{Job, STAGES, Step, TestArgs};
use crate::suite;

/// The error of a step that cannot run here. It fails no tier, but its stage has not passed.
#[derive(Debug)]
pub struct Skipped(pub String);

impl std::fmt::Display for Skipped {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Skipped {}

struct Run<'a> {
    workspace: &'a Workspace,
    arguments: &'a TestArgs,
    record: Record,
    /// The file that lists the test programs. They are built once, because a background build can hold cargo's lock for minutes.
    tests: OnceLock<Result<PathBuf>>,
}

/// Runs all jobs, also after a failure. Fails if one of them has failed.
pub(super) fn jobs(workspace: &Workspace, mut jobs: Vec<Job>, arguments: &TestArgs) -> Result<()> {
    let _lock = super::exclusive(workspace)?;
    let record = Record::open(&workspace.root, &Vec::from_iter(jobs.iter().map(|job| job.stage)))?;
    let run = Run { workspace, arguments, record, tests: OnceLock::new() };
    jobs.retain(|job| !(arguments.resumes() && run.record.has_passed(job.stage.name)));
    let jobs = run.with_tools(jobs)?;

    let foreground: Vec<&Job> = jobs.iter().filter(|job| !job.stage.background).collect();
    let taken = Mutex::new(BTreeSet::new());
    // The lane that gets to a background stage first runs it.
    let take = |job: &&Job| job.stage.background && taken.lock().is_ok_and(|mut taken| taken.insert(job.stage.name));
    let run_in_background = || {
        if jobs.iter().any(|job| job.stage.needs.contains(&Need::Tests)) {
            run.tests();
        }
        let mut results = Vec::new();
        // The first stage prepares itself.
        for job in jobs.iter().filter(|job| foreground.first().is_some_and(|first| first.stage.name != job.stage.name))
        {
            if let Some((step, _)) = job.stage.prepare {
                // After a failure, the stage repeats the work, and reports the error.
                drop(run.worker(step, &[step], false, true));
            }
            results.extend(take(&job).then(|| run.job(job, true)));
        }
        results
    };
    let results = std::thread::scope(|scope| {
        let lane = (!foreground.is_empty() && jobs.len() > 1).then(|| scope.spawn(run_in_background));
        let mine = foreground.iter().copied().chain(jobs.iter().filter(take));
        let mut results: Vec<_> = mine.map(|job| run.job(job, false)).collect();
        if let Some(lane) = lane {
            results.extend(lane.join().map_err(|_| anyhow!("the background lane panicked"))?);
        }
        results.into_iter().collect::<Result<Vec<(&str, Entry)>>>()
    })?;

    if !arguments.resumes() {
        println!();
        for (stage, Entry { outcome, seconds, cpu_seconds, note, .. }) in &results {
            let outcome = format!("{outcome:?}").to_lowercase();
            println!("{stage:<14}{outcome:<9}{seconds:>6} s{cpu_seconds:>6} s of CPU  {note}");
        }
        let failed = results.iter().filter(|(_, entry)| entry.outcome == Outcome::Failed);
        let failed: Vec<&str> = failed.map(|(stage, _)| *stage).collect();
        ensure!(failed.is_empty(), "these stages failed: {}", failed.join(", "));
    }
    Ok(())
}

impl Run<'_> {
    /// Provides the tools of all jobs, and names those that are missing. Then `--all` skips their stages, and other runs fail.
    fn with_tools(&self, jobs: Vec<Job>) -> Result<Vec<Job>> {
        require_programs(&[("chrt", "util-linux")])?;
        let mut missing: BTreeMap<Need, String> = BTreeMap::new();
        for need in BTreeSet::from_iter(jobs.iter().flat_map(|job| job.stage.needs.iter().copied())) {
            if need == Need::Tests && !missing.is_empty() && !self.arguments.resumes() {
                break;
            }
            if let Err(error) = need.provide(self.workspace) {
                eprintln!("xtask: {error:#}");
                missing.insert(need, format!("{error:#}"));
            }
        }
        ensure!(missing.is_empty() || self.arguments.resumes(), "install the tools above; nothing was built");
        let mut ready = Vec::new();
        for job in jobs {
            let Some(note) = job.stage.needs.iter().find_map(|need| missing.get(need)).cloned() else {
                ready.push(job);
                continue;
            };
            println!("== stage {}: skipped", job.stage.name);
            self.record.begin(job.stage.name, true)?;
            self.record.end(job.stage.name, Entry { outcome: Outcome::Skipped, note, ..Entry::default() })?;
        }
        Ok(ready)
    }

    fn tests(&self) -> &Result<PathBuf> {
        self.tests.get_or_init(|| {
            let start = Instant::now();
            let list = suite::build_and_list(self.workspace);
            println!("== building the tests: {} s", start.elapsed().as_secs());
            list
        })
    }

    fn job(&self, job: &Job, in_background: bool) -> Result<(&'static str, Entry)> {
        let name = job.stage.name;
        if job.is_whole {
            self.record.begin(name, self.arguments.resumes())?;
        }
        let built = job.stage.needs.contains(&Need::Tests).then(|| self.tests());
        let entry = match built {
            Some(Err(error)) => Err(anyhow!("{error:#}")),
            _ => self.worker(name, &job.steps, job.is_whole, in_background),
        };
        let entry = entry.unwrap_or_else(|error| Entry {
            outcome: Outcome::Failed,
            note: format!("{error:#}"),
            ..Entry::default()
        });
        println!("== stage {name}: {} in {} s", format!("{:?}", entry.outcome).to_lowercase(), entry.seconds);
        if job.is_whole {
            self.record.end(name, entry.clone())?;
            return Ok((name, entry));
        }
        Ok((name, Entry { note: format!("(only a part of the stage) {}", entry.note), ..entry }))
    }

    /// Runs steps in a new process. A background process writes to a log, which is shown only if a step fails.
    fn worker(&self, name: &str, steps: &[&str], is_recorded: bool, in_background: bool) -> Result<Entry> {
        let report = self.record.path(name, "report");
        let log = self.record.path(name, "log");
        std::fs::create_dir_all(report.parent().unwrap_or(&report))?;
        std::fs::write(&report, "")?;
        // This path stays valid when cargo replaces the program.
        let program = format!("/proc/{}/exe", std::process::id());
        let mut worker = self.workspace.child(if in_background { "chrt" } else { &program }, &self.workspace.root);
        if in_background {
            // Nodes compile plugins at idle priority, so even `nice` would starve the tests in the foreground.
            worker.args(["--idle", "0", &program]);
            let output = File::create(&log).with_context(|| format!("cannot write {}", log.display()))?;
            worker.stdout(output.try_clone()?).stderr(output);
        }
        worker.arg("worker").arg(&report).args(steps).stdin(Stdio::piped()).process_group(0);
        worker.envs(is_recorded.then(|| (record::PASSED_VARIABLE, self.record.path(name, "passed"))));
        worker.envs(self.tests.get().and_then(|list| list.as_ref().ok()).map(|list| (suite::LIST_VARIABLE, list)));
        worker.envs(self.arguments.only.iter().map(|text| (suite::ONLY_VARIABLE, text)));

        println!("== stage {name}{}", if in_background { ", in the background" } else { "" });
        let _step = in_background.then(|| progress::step(&format!("stage {name}")));
        let start = Instant::now();
        let mut child = worker.spawn().with_context(|| workspace::cannot_start(&worker, name))?;
        // `wait` would close the pipe, which ends the worker.
        let _pipe = child.stdin.take();
        let status = child.wait()?;
        // This fails if the stage has left no process behind.
        let _ = kill_process_group(Pid::from_child(&child), Signal::KILL);

        let entry = serde_json::from_slice(&std::fs::read(&report)?).unwrap_or_else(|_| Entry {
            outcome: Outcome::Failed,
            note: format!("its process ended with {status}"),
            ..Entry::default()
        });
        if in_background && entry.outcome == Outcome::Failed {
            println!("{}", String::from_utf8_lossy(&std::fs::read(&log)?));
        }
        Ok(Entry { seconds: start.elapsed().as_secs(), ..entry })
    }
}

#[derive(Args)]
pub struct WorkerArgs {
    /// The file that gets the result.
    report: PathBuf,
    steps: Vec<String>,
}

/// The process of one stage.
pub fn worker(workspace: &Workspace, WorkerArgs { report, steps }: &WorkerArgs) -> Result<()> {
    let is_group_leader = rustix::process::getpgrp() == rustix::process::getpid();
    ensure!(is_group_leader, "`worker` is internal: run `cargo xtask test`");
    // Standard input closes when the parent ends, even by SIGKILL. Nodes that outlived it would keep their ports and locks.
    std::thread::spawn(|| {
        let _ = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
        let _ = kill_current_process_group(Signal::KILL);
    });
    let all = STAGES.iter().flat_map(|stage| stage.prepare.iter().chain(stage.steps));
    let entry = run_steps(workspace, all.filter(|(name, _)| steps.iter().any(|step| step == name)));
    write_report(report, &Entry { cpu_seconds: usage::cpu_with_children().as_secs(), ..entry })
}

fn write_report(path: &Path, entry: &Entry) -> Result<()> {
    workspace::write_if_changed(path, &serde_json::to_vec(entry)?).map(drop)
}

fn run_steps<'a>(workspace: &Workspace, steps: impl Iterator<Item = &'a Step>) -> Entry {
    let mut outcome = Outcome::Passed;
    let mut notes = Vec::new();
    for (name, run) in steps.filter(|(name, _)| !record::has_passed_before(name)) {
        let _step = progress::step(name);
        let start = Instant::now();
        // The harness for real nodes fails by panicking.
        let result = std::panic::catch_unwind(|| run(workspace)).unwrap_or_else(|_| Err(anyhow!("it panicked")));
        println!("-- step {name}: {} s", start.elapsed().as_secs());
        let Err(error) = result.and_then(|()| record::note_as_passed(name)) else { continue };
        let is_skipped = error.is::<Skipped>() && outcome != Outcome::Failed;
        outcome = if is_skipped { Outcome::Skipped } else { Outcome::Failed };
        eprintln!("{name}: {error:#}");
        notes.push(format!("{name}: {}", format!("{error:#}").lines().next().unwrap_or_default()));
    }
    Entry { outcome, note: notes.join("; "), ..Entry::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_steps_run_and_a_failure_outweighs_a_skip() {
        const PASS: Step = ("a", |_| Ok(()));
        const SKIP: Step = ("b", |_| Err(Skipped("no database".to_owned()).into()));
        const FAIL: Step = ("c", |_| Err(anyhow!("broken\nin detail")));
        const PANIC: Step = ("d", |_| panic!("a timeout"));
        let workspace = Workspace { root: PathBuf::new(), cache: PathBuf::new() };
        for (steps, outcome, note) in [
            (&[PASS][..], Outcome::Passed, ""),
            (&[SKIP, PASS], Outcome::Skipped, "b: no database"),
            (&[PANIC, FAIL, SKIP, PASS], Outcome::Failed, "d: it panicked; c: broken; b: no database"),
        ] {
            let entry = run_steps(&workspace, steps.iter());
            assert_eq!((entry.outcome, entry.note.as_str()), (outcome, note));
        }
    }
}
