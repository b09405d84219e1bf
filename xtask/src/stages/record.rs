//! Each stage's last result, in `target/xtask/record`.
//!
//! A result counts only for the sources on which it was reached. `STAGE.json` has the result, and `STAGE.passed` lists the steps and
//! tests that have passed on those sources, so that `--all` can resume within a stage.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use eigenshift_testing::setup::sources;
use eigenshift_testing::setup::workspace::{self, Workspace};
use serde::{Deserialize, Serialize};

pub const HEADING: &str = "stage         result               commit     seconds  CPU seconds  steps";

/// The variable in which a stage's process gets the path of its `STAGE.passed`.
pub const PASSED_VARIABLE: &str = "EIGENSHIFT_PASSED";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    /// The stage is running, or was killed.
    #[default]
    Unfinished,
    Passed,
    /// Nothing has failed, but some of the stage could not run.
    Skipped,
    Failed,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Entry {
    pub outcome: Outcome,
    /// Why the stage has failed, or was skipped.
    pub note: String,
    pub seconds: u64,
    pub cpu_seconds: u64,
    /// Ends with `+` if the sources had uncommitted changes.
    pub commit: String,
    /// The hash of the sources. Empty if they changed while the stage ran.
    pub tree: String,
}

pub struct Record {
    root: PathBuf,
    commit: String,
    tree: String,
}

/// Returns git's output, or none outside a clone.
fn git(root: &Path, arguments: &[&str]) -> Option<String> {
    let output = std::process::Command::new("git").args(arguments).current_dir(root).output().ok()?;
    let is_clone = root.join(".git").exists() && output.status.success();
    is_clone.then(|| String::from_utf8_lossy(&output.stdout).trim_end().to_owned())
}

/// Hashes all files that git does not ignore: tests leave some of the others among the sources.
fn tree(root: &Path) -> Result<String> {
    let listed = git(root, &["ls-files", "-z", "--cached", "--others", "--exclude-standard"]).unwrap_or_default();
    let files: Vec<&str> = listed.split_terminator('\0').filter(|file| root.join(file).is_file()).collect();
    sources::hash(root, if files.is_empty() { &[""] } else { &files })
}

impl Record {
    pub fn open(workspace: &Workspace) -> Result<Self> {
        let root = workspace.root.clone();
        let commit = git(&root, &["rev-parse", "--short=8", "HEAD"]).unwrap_or_else(|| "none".to_owned());
        let is_edited = git(&root, &["status", "--porcelain"]).is_some_and(|changes| !changes.is_empty());
        Ok(Self { commit: commit + if is_edited { "+" } else { "" }, tree: tree(&root)?, root })
    }

    pub fn path(&self, name: &str, extension: &str) -> PathBuf {
        self.root.join(format!("target/xtask/record/{name}.{extension}"))
    }

    /// Returns none if the stage has never run, or its file is damaged.
    pub fn read(&self, stage: &str) -> Option<Entry> {
        serde_json::from_slice(&std::fs::read(self.path(stage, "json")).ok()?).ok()
    }

    pub fn has_passed(&self, stage: &str) -> bool {
        self.read(stage).is_some_and(|entry| entry.outcome == Outcome::Passed && entry.tree == self.tree)
    }

    /// Replaces the stage's result with "unfinished". With `resume`, keeps what has passed on the same sources.
    pub fn begin(&self, stage: &str, resume: bool) -> Result<()> {
        if !(resume && self.read(stage).is_some_and(|entry| entry.tree == self.tree)) {
            let passed = self.path(stage, "passed");
            std::fs::create_dir_all(passed.parent().unwrap_or(&passed))?;
            std::fs::write(&passed, "").with_context(|| format!("cannot write {}", passed.display()))?;
        }
        self.write(stage, Entry::default(), self.tree.clone())
    }

    pub fn end(&self, stage: &str, entry: Entry) -> Result<()> {
        // A file can vanish while the sources are hashed.
        let unchanged = tree(&self.root).ok().filter(|tree| *tree == self.tree);
        self.write(stage, entry, unchanged.unwrap_or_default())
    }

    fn write(&self, stage: &str, entry: Entry, tree: String) -> Result<()> {
        let entry = Entry { commit: self.commit.clone(), tree, ..entry };
        workspace::write_if_changed(&self.path(stage, "json"), &serde_json::to_vec_pretty(&entry)?).map(drop)
    }

    /// Returns the stage's row under [`HEADING`], without its steps.
    pub fn row(&self, stage: &str) -> String {
        let Some(entry) = self.read(stage) else { return format!("{stage:<14}{:<52}", "never run") };
        let Entry { outcome, commit, seconds, cpu_seconds, tree, .. } = entry;
        let result = format!("{outcome:?}{}", if tree == self.tree { "" } else { ", outdated" }).to_lowercase();
        format!("{stage:<14}{result:<21}{commit:<10}{seconds:>8}{cpu_seconds:>13}")
    }
}

/// Whether a step or a test has passed in an earlier run of this process's stage.
pub fn has_passed_before(unit: &str) -> bool {
    let passed = std::env::var_os(PASSED_VARIABLE).and_then(|path| std::fs::read_to_string(path).ok());
    // A line without its end was cut off by a crash.
    passed.is_some_and(|passed| passed.split_inclusive('\n').any(|line| line.strip_suffix('\n') == Some(unit)))
}

pub fn note_as_passed(unit: &str) -> Result<()> {
    let Some(path) = std::env::var_os(PASSED_VARIABLE) else { return Ok(()) };
    let mut file = File::options().create(true).append(true).open(&path)?;
    file.write_all(format!("{unit}\n").as_bytes()).with_context(|| format!("cannot write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(root: &Path, source: &str) -> Record {
        std::fs::write(root.join("source"), source).unwrap();
        Record::open(&Workspace { root: root.to_owned(), cache: PathBuf::new() }).unwrap()
    }

    fn run(record: &Record, outcome: Outcome) {
        record.begin("stage", true).unwrap();
        record.end("stage", Entry { outcome, ..Entry::default() }).unwrap();
    }

    #[test]
    fn only_a_pass_on_the_same_sources_counts() {
        let root = tempfile::tempdir().unwrap();
        let record = open(root.path(), "1");
        for outcome in [Outcome::Skipped, Outcome::Failed, Outcome::Passed] {
            run(&record, outcome);
            assert_eq!(record.has_passed("stage"), outcome == Outcome::Passed);
        }
        let edited = open(root.path(), "2");
        assert!(!edited.has_passed("stage") && edited.row("stage").contains("passed, outdated"));
        assert!(open(root.path(), "1").has_passed("stage"));
    }

    #[test]
    fn a_killed_stage_loses_its_earlier_pass_and_a_damaged_file_is_no_pass() {
        let root = tempfile::tempdir().unwrap();
        let record = open(root.path(), "1");
        run(&record, Outcome::Passed);
        record.begin("stage", false).unwrap();
        assert!(!record.has_passed("stage") && record.row("stage").contains("unfinished"));
        std::fs::write(record.path("stage", "json"), "{").unwrap();
        assert!(record.row("stage").contains("never run"));
    }

    #[test]
    fn a_pass_counts_for_no_sources_if_they_changed_meanwhile() {
        let root = tempfile::tempdir().unwrap();
        let record = open(root.path(), "1");
        record.begin("stage", false).unwrap();
        let edited = open(root.path(), "2");
        record.end("stage", Entry { outcome: Outcome::Passed, ..Entry::default() }).unwrap();
        assert!(!edited.has_passed("stage") && !open(root.path(), "1").has_passed("stage"));
    }

    #[test]
    fn passed_tests_are_kept_only_to_resume_on_the_same_sources() {
        let root = tempfile::tempdir().unwrap();
        let is_kept = |source: &str, resume: bool| {
            let first = open(root.path(), "1");
            first.begin("stage", false).unwrap();
            std::fs::write(first.path("stage", "passed"), "a test\n").unwrap();
            open(root.path(), source).begin("stage", resume).unwrap();
            !std::fs::read(first.path("stage", "passed")).unwrap().is_empty()
        };
        assert_eq!([is_kept("1", true), is_kept("1", false), is_kept("2", true)], [true, false, false]);
    }
}
