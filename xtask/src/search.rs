//! Searches for faults that no fixed test has. A search never ends, so it gets a time budget, and continues where it stopped.
//!
//! Each search is a sequence of numbered trials. `target/xtask/search/NAME.json` has the next number, and the trials that have failed.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::Args;
use eigenshift_testing::setup::workspace::{self, Workspace};
use serde::{Deserialize, Serialize};

use crate::stages::needs::Need;
use crate::{chaos, fuzz, parallel, sim, suite};

/// A run stops after this many failures. They probably have one cause, such as a program that does not start.
const MAX_FAILURES: usize = 20;

/// A search whose programs are built.
pub struct Search<'a> {
    /// How many trials may run at once.
    pub threads: usize,
    /// Runs the trial with a number. If it can choose its length, it takes at most the given time. An error says how to reproduce it.
    pub trial: Box<dyn Fn(u64, Duration) -> Result<()> + Sync + 'a>,
}

impl Search<'_> {
    /// For a search whose trials go through `items` again and again: returns a trial's item, and the number of its round.
    pub fn in_turn<T>(items: &[T], number: u64) -> Result<(&T, u64)> {
        let count = u64::try_from(items.len())?;
        let item = number.checked_rem(count).and_then(|position| items.get(usize::try_from(position).ok()?));
        Ok((item.context("there is nothing to search")?, number / count))
    }
}

struct Kind {
    name: &'static str,
    /// Installs or names the missing tools.
    require: fn(&Workspace) -> Result<()>,
    build: fn(&Workspace) -> Result<Search<'_>>,
}

const KINDS: [Kind; 5] = [
    Kind { name: "seeds", require: |_| Ok(()), build: sim::search },
    Kind { name: "planted", require: |_| Ok(()), build: sim::planted::search },
    Kind { name: "properties", require: |workspace| Need::Tests.provide(workspace), build: properties },
    Kind { name: "fuzz", require: fuzz::require_tools, build: fuzz::search },
    Kind { name: "chaos", require: chaos::require_tools, build: chaos::search },
];

#[derive(Args)]
pub struct SearchArgs {
    /// Run only these searches [default: all; `chaos` needs root]
    #[arg(value_parser = KINDS.map(|kind| kind.name))]
    names: Vec<String>,
    /// The time for all of them, without their builds. A trial that has begun runs to its end
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u16).range(1..))]
    minutes: u16,
}

#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Progress {
    /// All trials below this number have ended.
    next: u64,
    /// Each run repeats these first, so a failure stays until it is fixed.
    failed: BTreeMap<u64, Failure>,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Failure {
    error: String,
    /// The time that the trial was given. A shorter repeat could miss the fault.
    time: Duration,
}

pub fn command(workspace: &Workspace, SearchArgs { names, minutes }: &SearchArgs) -> Result<()> {
    let is_selected = |kind: &&Kind| names.is_empty() || names.iter().any(|name| name == kind.name);
    let kinds: Vec<&Kind> = KINDS.iter().filter(is_selected).collect();
    for kind in &kinds {
        (kind.require)(workspace).with_context(|| format!("the search {} cannot run", kind.name))?;
    }
    let budget = Duration::from_mins((*minutes).into()) / u32::try_from(kinds.len())?;
    let folder = workspace.root.join("target/xtask/search");
    std::fs::create_dir_all(&folder)?;
    let mut failed = Vec::new();
    for Kind { name, build, .. } in kinds {
        let _lock = workspace::lock(&folder.join(format!("{name}.lock")), &format!("running the search {name}"))?;
        println!("== search {name}");
        let searched = build(workspace).and_then(|search| {
            let deadline = Instant::now() + budget;
            run(&search, &folder.join(format!("{name}.json")), || deadline.checked_duration_since(Instant::now()))
        });
        if let Err(error) = searched {
            eprintln!("{name}: {error:#}");
            failed.push(*name);
        }
    }
    ensure!(failed.is_empty(), "these searches failed: {}", failed.join(", "));
    Ok(())
}

/// Runs trials until `time_left` returns none, or [`MAX_FAILURES`] have failed.
fn run(search: &Search<'_>, file: &Path, time_left: impl Fn() -> Option<Duration> + Sync) -> Result<()> {
    let saved = std::fs::read(file).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
    let mut progress: Progress = saved.unwrap_or_default();
    let first = progress.next;
    let times: BTreeMap<u64, Duration> = progress.failed.iter().map(|(number, known)| (*number, known.time)).collect();
    let numbers = times.keys().copied().filter(|number| *number < first).chain(first..);
    let trials = numbers.map_while(|number| time_left().map(|left| (number, *times.get(&number).unwrap_or(&left))));
    let mut ended = BTreeSet::new();
    let mut failed = 0;
    parallel::for_each(
        search.threads,
        trials,
        |(number, time)| (number, time, (search.trial)(number, time)),
        |(number, time, result)| {
            failed += usize::from(result.is_err());
            match result {
                Ok(()) => progress.failed.remove(&number),
                Err(error) => progress.failed.insert(number, Failure { error: format!("{error:#}"), time }),
            };
            ended.insert(number);
            while ended.remove(&progress.next) {
                progress.next += 1;
            }
            workspace::write_if_changed(file, &serde_json::to_vec_pretty(&progress)?).map(|_| failed < MAX_FAILURES)
        },
    )?;
    println!("{} new trials, {} in all runs", progress.next - first, progress.next);
    let failures: Vec<String> = progress.failed.into_values().map(|failure| failure.error).collect();
    ensure!(failures.is_empty(), "{} trials fail:\n  {}", failures.len(), failures.join("\n  "));
    Ok(())
}

/// Runs the first tier's tests. A trial is a seed for the property tests.
fn properties(workspace: &Workspace) -> Result<Search<'_>> {
    let suite = suite::Suite::build(workspace)?;
    let trial = move |number: u64, _| {
        let seed = number + 1;
        let variables = ["PROPTEST_RNG_SEED", "EIGENSHIFT_TEST_SEED"].map(|name| (name, seed.to_string().into()));
        let options = suite::Options { variables: variables.into(), serial: false };
        let command = format!("`PROPTEST_RNG_SEED={seed} EIGENSHIFT_TEST_SEED={seed} cargo xtask test tests`");
        suite.run_default(&options).context(command)
    };
    Ok(Search { threads: 1, trial: Box::new(trial) })
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    /// Runs `count` trials, of which one may fail. Returns their numbers, and whether the search has passed.
    fn search(file: &Path, count: u64, failing: Option<u64>) -> (Vec<u64>, bool) {
        let tried = Mutex::new(BTreeSet::new());
        let trial = |number, _| {
            tried.lock().unwrap().insert(number);
            ensure!(failing != Some(number), "trial {number}");
            Ok(())
        };
        let started = AtomicU64::new(0);
        let time_left = || (started.fetch_add(1, Ordering::Relaxed) < count).then_some(Duration::MAX);
        let passed = run(&Search { threads: 2, trial: Box::new(trial) }, file, time_left).is_ok();
        (tried.into_inner().unwrap().into_iter().collect(), passed)
    }

    #[test]
    fn a_search_continues_where_it_stopped_and_repeats_a_failure_until_it_is_fixed() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("progress.json");
        assert_eq!(search(&file, 3, Some(1)), (vec![0, 1, 2], false));
        assert_eq!(search(&file, 0, None), (vec![], false));
        assert_eq!(search(&file, 3, Some(1)), (vec![1, 3, 4], false));
        assert_eq!(search(&file, 2, None), (vec![1, 5], true));
        assert_eq!(search(&file, 1, None), (vec![6], true));
    }

    #[test]
    fn a_search_whose_trials_all_fail_stops_early() {
        let folder = tempfile::tempdir().unwrap();
        let search = Search { threads: 1, trial: Box::new(|_, _| anyhow::bail!("no program")) };
        let started = AtomicU64::new(0);
        let time_left = || (started.fetch_add(1, Ordering::Relaxed) < 100).then_some(Duration::MAX);
        let error = run(&search, &folder.path().join("progress.json"), time_left).unwrap_err();
        assert_eq!(error.to_string().matches("no program").count(), MAX_FAILURES);
    }

    #[test]
    fn a_failure_is_repeated_at_its_own_length() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("progress.json");
        let trial = |_, time| {
            ensure!(time < Duration::from_secs(60), "a fault after a minute");
            Ok(())
        };
        for seconds in [600, 1] {
            let left = Mutex::new(Some(Duration::from_secs(seconds)));
            assert!(
                run(&Search { threads: 1, trial: Box::new(trial) }, &file, || left.lock().unwrap().take()).is_err()
            );
        }
    }
}
