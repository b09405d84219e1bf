//! The ledger gives the same replies as it did in a release.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "tests stop at the first surprise"
)]

mod random;

use std::collections::BTreeSet;
use std::io::Write;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use eigenshift_testing::releases::{self, Release, V0_4};
use eigenshift_testing::test_each_release;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use random::Log;

/// The commands that a cluster accepts after its bootstrap. A log that leaves one out shows nothing about it.
const COMMANDS: usize = 26;

/// The rules that ledger version 3 adds.
const RULES_OF_VERSION_3: usize = 2;

/// The commands that ledger version 4 adds.
const COMMANDS_OF_VERSION_4: usize = 9;

/// Without these first entries of a frozen log, there is no cluster.
const BOOTSTRAP_ENTRIES: usize = 10;

/// What a program makes of a log: a line for each entry.
fn replay(program: &Path, log: &str) -> Vec<String> {
    let mut child = Command::new(program).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut input = child.stdin.take().unwrap();
    let log = log.to_owned();
    let writing = std::thread::spawn(move || input.write_all(log.as_bytes()));
    let output = child.wait_with_output().unwrap();
    writing.join().unwrap().unwrap();
    assert!(output.status.success(), "{program:?} failed");
    String::from_utf8(output.stdout).unwrap().lines().map(str::to_owned).collect()
}

fn of_this_release() -> PathBuf {
    env!("CARGO_BIN_EXE_replay").into()
}

/// Fails at the first entry to which this release gives a different reply.
fn compare(what: &str, log: &str, expected: &[String]) {
    let found = replay(&of_this_release(), log);
    for ((entry, expected), found) in log.lines().zip(expected).zip(&found) {
        assert_eq!(found, expected, "{what}: this release replies differently to the entry\n{entry}");
    }
    assert_eq!((log.lines().count(), expected.len()), (found.len(), found.len()), "{what}: replies are missing");
}

fn logs(seeds: Range<u64>, steps: usize, newest_version: u32) -> Vec<Log> {
    seeds.map(|seed| Log::new(seed, steps, newest_version)).collect()
}

fn accepted(logs: &[Log]) -> BTreeSet<&'static str> {
    logs.iter().flat_map(|log| log.accepted.iter().copied()).collect()
}

fn rules_of_version_3(logs: &[Log]) -> BTreeSet<&'static str> {
    logs.iter().flat_map(|log| log.rules_of_version_3.iter().copied()).collect()
}

/// Returns logs in which all commands and rules of ledger version 4 occur. Each log has one that the earlier ones lack.
fn covering_logs() -> Vec<Log> {
    let coverage = |logs: &[Log]| accepted(logs).len() + rules_of_version_3(logs).len();
    let mut kept = Vec::new();
    for seed in 0..400 {
        let before = coverage(&kept);
        kept.push(Log::new(seed, 500, 4));
        let after = coverage(&kept);
        if after == COMMANDS + COMMANDS_OF_VERSION_4 + RULES_OF_VERSION_3 {
            return kept;
        }
        if after == before {
            kept.pop();
        }
    }
    panic!("the logs have only {:?} and {:?}", accepted(&kept), rules_of_version_3(&kept));
}

/// Returns a random log for each seed, and the frozen logs of a release from 0.4 on, which have the commands of its ledger version. With
/// every seed but 0, those lose some commands, so that the later ones meet other states.
fn logs_of(release: Release, seeds: Range<u64>) -> Vec<String> {
    let version = release.ledger_version;
    let mut texts: Vec<String> = logs(seeds.clone(), 500, version).iter().map(Log::text).collect();
    let files = release.frozen().join(format!("ledger-{version}")).read_dir().unwrap().map(|file| file.unwrap().path());
    let files: BTreeSet<PathBuf> = files.filter(|path| path.extension().is_some_and(|end| end == "log")).collect();
    for seed in seeds {
        let mut dice = StdRng::seed_from_u64(seed);
        for file in &files {
            let frozen = std::fs::read_to_string(file).unwrap();
            let entries = frozen.lines().enumerate().map(|(position, line)| {
                let mut words: Vec<&str> = line.split(' ').take(5).collect();
                if seed > 0 && position >= BOOTSTRAP_ENTRIES && words[3] == "command" && dice.random_ratio(1, 12) {
                    words.splice(3.., ["blank", "-"]);
                }
                words.join(" ") + "\n"
            });
            texts.push(entries.collect());
        }
    }
    texts
}

#[test]
#[ignore = "needs the program of another release: `cargo xtask mixed`"]
fn two_releases_make_the_same_of_random_and_damaged_commands() {
    let mut all = logs(0..16, 600, 2);
    assert_eq!(accepted(&all).len(), COMMANDS, "{:?}", accepted(&all));
    if Release::selected().ledger_version >= 3 {
        all.extend(logs(16..22, 600, 3));
        assert_eq!(rules_of_version_3(&all).len(), RULES_OF_VERSION_3, "{:?}", rules_of_version_3(&all));
    }
    if Release::selected().ledger_version >= 4 {
        all.extend(logs(22..34, 600, 4));
        all.extend(covering_logs());
    }
    let mut texts: Vec<String> = all.iter().map(Log::text).collect();
    for release in V0_4.and_later().filter(|release| release.ledger_version <= Release::selected().ledger_version) {
        texts.extend(logs_of(release, 0..8));
    }
    for (number, text) in texts.iter().enumerate() {
        compare(&format!("log {number}"), text, &replay(&releases::program("replay"), text));
    }
}

/// The logs of a release, and what that release made of them.
fn frozen(release: Release) -> PathBuf {
    release.frozen().join("ledger.tar.gz")
}

fn tar(arguments: &[&str], archive: &Path, folder: &Path) {
    let mut tar = Command::new("tar");
    tar.args(arguments).arg(archive).arg("-C").arg(folder);
    if arguments.contains(&"-cf") {
        tar.arg(".");
    }
    assert!(tar.status().unwrap().success(), "{tar:?}");
}

#[test]
#[ignore = "`cargo xtask freeze` runs this with the program of a release"]
fn leaves_a_log_and_the_answers_to_it() {
    let release = Release::selected();
    let folder = tempfile::tempdir().unwrap();
    for (number, text) in logs_of(release, 0..2).into_iter().enumerate() {
        let answers = replay(&releases::program("replay"), &text).join("\n");
        std::fs::write(folder.path().join(format!("{number}.log")), text).unwrap();
        std::fs::write(folder.path().join(format!("{number}.answers")), answers).unwrap();
    }
    tar(
        &["--sort=name", "--mtime=@0", "--owner=0", "--group=0", "-I", "gzip -9", "-cf"],
        &frozen(release),
        folder.path(),
    );
}

test_each_release!(V0_1.., frozen_logs_get_the_same_replies_and_digests);

fn frozen_logs_get_the_same_replies_and_digests(release: Release) {
    let folder = tempfile::tempdir().unwrap();
    tar(&["-xzf"], &frozen(release), folder.path());
    let logs = std::fs::read_dir(folder.path()).unwrap().count() / 2;
    assert!(logs > 0, "release {} has no logs", release.version);
    for number in 0..logs {
        let read = |kind: &str| std::fs::read_to_string(folder.path().join(format!("{number}.{kind}"))).unwrap();
        let answers: Vec<String> = read("answers").lines().map(str::to_owned).collect();
        compare(&format!("log {number}"), &read("log"), &answers);
    }
}
