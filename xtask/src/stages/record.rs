//! Each stage's results.
//!
//! A result counts only for the inputs and the toolchain with which it was reached. [`PASSES`] is committed, so a pass outlives the
//! machine. In `target/xtask/record`, `STAGE.json` has the last result, and `STAGE.passed` lists the steps and tests that have passed, so
//! that `--all` can resume within a stage.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use anyhow::{Context, Result};
use eigenshift_testing::setup::{sources, workspace};
use serde::{Deserialize, Serialize};

use super::inputs::{self, Input};
use super::{Stage, needs};

/// Has a line for each stage that has passed: its name, the hash of its inputs, and the toolchain.
pub const PASSES: &str = ".ci/passes";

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
    /// The stage's [`Record::key`]. Empty if its inputs changed while it ran.
    pub key: String,
}

pub struct Record {
    root: PathBuf,
    /// For each stage, its inputs and its key when the record was opened.
    stages: BTreeMap<&'static str, (&'static [Input], String)>,
    /// Both lanes of a run write [`PASSES`].
    writing: Mutex<()>,
}

fn hash(root: &Path, files: &[String], inputs: &[Input]) -> Result<String> {
    let read = Vec::from_iter(files.iter().map(String::as_str).filter(|file| inputs::has(inputs, file)));
    Ok(sources::hash(root, &read)?.chars().take(32).collect())
}

impl Record {
    pub fn open(root: &Path, stages: &[&Stage]) -> Result<Self> {
        let files = inputs::files(root)?;
        let rust = format!("{} on {}", needs::printed(root, "rustc", "--version"), std::env::consts::ARCH);
        let mut keys = BTreeMap::new();
        for stage in stages {
            let tools: String =
                stage.needs.iter().filter_map(|need| Some(format!(", {}", need.version(root)?))).collect();
            keys.insert(stage.name, (stage.inputs, format!("{} {rust}{tools}", hash(root, &files, stage.inputs)?)));
        }
        Ok(Self { root: root.to_owned(), stages: keys, writing: Mutex::default() })
    }

    pub fn path(&self, name: &str, extension: &str) -> PathBuf {
        self.root.join(format!("target/xtask/record/{name}.{extension}"))
    }

    /// The hash of the stage's inputs, a space, and its toolchain.
    fn key(&self, stage: &str) -> &str {
        self.stages.get(stage).map_or("unknown", |(_, key)| key)
    }

    /// The stage's last result on this machine, if that is for the present key.
    fn current(&self, stage: &str) -> Option<Entry> {
        let entry: Entry = serde_json::from_slice(&std::fs::read(self.path(stage, "json")).ok()?).ok()?;
        (entry.key == self.key(stage)).then_some(entry)
    }

    /// The key of each stage's last pass.
    fn passes(&self) -> BTreeMap<String, String> {
        let text = std::fs::read_to_string(self.root.join(PASSES)).unwrap_or_default();
        text.lines().filter_map(|line| line.split_once(' ')).map(|(stage, key)| (stage.into(), key.into())).collect()
    }

    /// A later failure on this machine outweighs a pass.
    pub fn has_passed(&self, stage: &str) -> bool {
        match self.current(stage).filter(|entry| entry.outcome != Outcome::Skipped) {
            Some(entry) => entry.outcome == Outcome::Passed,
            None => self.passes().get(stage).is_some_and(|key| key == self.key(stage)),
        }
    }

    /// Replaces the stage's result with "unfinished". With `resume`, keeps what has passed with the same key.
    pub fn begin(&self, stage: &str, resume: bool) -> Result<()> {
        if !(resume && self.current(stage).is_some()) {
            let passed = self.path(stage, "passed");
            std::fs::create_dir_all(passed.parent().unwrap_or(&passed))?;
            std::fs::write(&passed, "").with_context(|| format!("cannot write {}", passed.display()))?;
        }
        self.write(stage, &Entry { key: self.key(stage).to_owned(), ..Entry::default() })
    }

    pub fn end(&self, stage: &str, entry: Entry) -> Result<()> {
        let (inputs, key) = self.stages.get(stage).context("the record was not opened for this stage")?;
        // A file can vanish while the inputs are hashed.
        let now = inputs::files(&self.root).and_then(|files| hash(&self.root, &files, inputs));
        if !now.is_ok_and(|hash| key.starts_with(&hash)) {
            return self.write(stage, &entry);
        }
        let _writing = self.writing.lock();
        let mut passes = self.passes();
        match entry.outcome {
            Outcome::Passed => drop(passes.insert(stage.to_owned(), key.clone())),
            Outcome::Failed => drop(passes.remove(stage)),
            Outcome::Skipped | Outcome::Unfinished => {}
        }
        let text: String = passes.iter().map(|(stage, key)| format!("{stage} {key}\n")).collect();
        let path = self.root.join(PASSES);
        std::fs::create_dir_all(path.parent().unwrap_or(&path))?;
        workspace::write_if_changed(&path, text.as_bytes())?;
        self.write(stage, &Entry { key: key.clone(), ..entry })
    }

    fn write(&self, stage: &str, entry: &Entry) -> Result<()> {
        workspace::write_if_changed(&self.path(stage, "json"), &serde_json::to_vec_pretty(entry)?).map(drop)
    }

    /// Says why a stage has not passed.
    pub fn verdict(&self, stage: &str) -> String {
        if let Some(Entry { outcome, note, .. }) = self.current(stage) {
            return format!("{}  {note}", format!("{outcome:?}").to_lowercase());
        }
        match self.passes().get(stage).and_then(|key| key.split_once(' ')) {
            None => "has no pass".to_owned(),
            Some((hash, tools)) if self.key(stage).starts_with(hash) => {
                format!("passed with another toolchain: {tools}")
            }
            Some(_) => "passed on other inputs".to_owned(),
        }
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
    use super::super::{Tier, stage};
    use super::*;

    const STAGE: Stage = stage(Tier::First, "stage", &[], &[Input::Product], &[]);

    fn open(root: &Path, source: &str) -> Record {
        std::fs::write(root.join("source"), source).unwrap();
        Record::open(root, &[&STAGE]).unwrap()
    }

    fn run(record: &Record, outcome: Outcome) {
        record.begin("stage", true).unwrap();
        record.end("stage", Entry { outcome, ..Entry::default() }).unwrap();
    }

    #[test]
    fn only_a_pass_on_the_same_inputs_counts() {
        let root = tempfile::tempdir().unwrap();
        let record = open(root.path(), "1");
        for outcome in [Outcome::Skipped, Outcome::Failed, Outcome::Passed] {
            run(&record, outcome);
            assert_eq!(record.has_passed("stage"), outcome == Outcome::Passed);
        }
        let edited = open(root.path(), "2");
        assert!(!edited.has_passed("stage") && edited.verdict("stage") == "passed on other inputs");
        std::fs::write(root.path().join("page.md"), "no input").unwrap();
        assert!(open(root.path(), "1").has_passed("stage"));
    }

    #[test]
    fn a_pass_counts_on_another_machine_unless_the_toolchain_differs_or_the_stage_has_failed_since() {
        let root = tempfile::tempdir().unwrap();
        let passes = root.path().join(PASSES);
        let elsewhere = || {
            workspace::remove_folder(&root.path().join("target")).unwrap();
            open(root.path(), "1")
        };
        run(&elsewhere(), Outcome::Passed);
        assert!(elsewhere().has_passed("stage"));
        run(&elsewhere(), Outcome::Failed);
        assert!(!elsewhere().has_passed("stage"));

        run(&elsewhere(), Outcome::Passed);
        std::fs::write(&passes, std::fs::read_to_string(&passes).unwrap().replace("rustc 1.", "rustc 0.")).unwrap();
        let record = elsewhere();
        assert!(!record.has_passed("stage") && record.verdict("stage").contains("another toolchain: rustc 0."));
    }

    #[test]
    fn a_killed_stage_loses_its_earlier_pass_and_damaged_files_are_no_pass() {
        let root = tempfile::tempdir().unwrap();
        let record = open(root.path(), "1");
        run(&record, Outcome::Passed);
        record.begin("stage", false).unwrap();
        assert!(!record.has_passed("stage") && record.verdict("stage").contains("unfinished"));
        std::fs::write(record.path("stage", "json"), "{").unwrap();
        std::fs::write(root.path().join(PASSES), "stage\n<<<<<<< HEAD").unwrap();
        assert!(!record.has_passed("stage") && record.verdict("stage") == "has no pass");
    }

    #[test]
    fn a_pass_counts_for_no_inputs_if_they_changed_meanwhile() {
        let root = tempfile::tempdir().unwrap();
        let record = open(root.path(), "1");
        record.begin("stage", false).unwrap();
        let edited = open(root.path(), "2");
        record.end("stage", Entry { outcome: Outcome::Passed, ..Entry::default() }).unwrap();
        assert!(!edited.has_passed("stage") && !open(root.path(), "1").has_passed("stage"));
    }

    #[test]
    fn passed_tests_are_kept_only_to_resume_on_the_same_inputs() {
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
