//! The ledger gives the answers that it gave in a release.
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
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use random::Log;

/// The commands that a cluster accepts after its bootstrap. A log that leaves one out shows nothing about it.
const COMMANDS: usize = 26;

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

/// Fails at the first entry to which this release gives another answer.
fn compare(what: &str, log: &str, expected: &[String]) {
    let found = replay(&of_this_release(), log);
    for ((entry, expected), found) in log.lines().zip(expected).zip(&found) {
        assert_eq!(found, expected, "{what}: this release answers otherwise to the entry\n{entry}");
    }
    assert_eq!((log.lines().count(), expected.len()), (found.len(), found.len()), "{what}: answers are missing");
}

/// Random logs, and the commands that were accepted in them.
fn logs(seeds: std::ops::Range<u64>, steps: usize) -> (Vec<Log>, BTreeSet<&'static str>) {
    let logs: Vec<Log> = seeds.map(|seed| Log::new(seed, steps)).collect();
    let accepted = logs.iter().flat_map(|log| log.accepted.iter().copied()).collect();
    (logs, accepted)
}

fn of_other_release() -> PathBuf {
    std::env::var_os("EIGENSHIFT_REPLAY").expect("EIGENSHIFT_REPLAY names the other release's program").into()
}

#[test]
#[ignore = "needs the program of another release: `cargo xtask mixed`"]
fn two_releases_make_the_same_of_random_and_damaged_commands() {
    let other = of_other_release();
    let (logs, accepted) = logs(0..16, 600);
    assert_eq!(accepted.len(), COMMANDS, "{accepted:?}");
    for (seed, log) in logs.iter().enumerate() {
        let text = log.text();
        compare(&format!("seed {seed}"), &text, &replay(&other, &text));
    }
}

/// The log of a release, and what that release made of it.
fn frozen(release: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../releases").join(release).join("ledger.tar.gz")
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
    let folder = tempfile::tempdir().unwrap();
    let tries = (0..).step_by(4).map(|seed| logs(seed..seed + 4, 500));
    let (logs, _) = tries.into_iter().find(|(_, accepted)| accepted.len() == COMMANDS).unwrap();
    for (number, log) in logs.iter().enumerate() {
        let text = log.text();
        let answers = replay(&of_other_release(), &text).join("\n");
        std::fs::write(folder.path().join(format!("{number}.log")), text).unwrap();
        std::fs::write(folder.path().join(format!("{number}.answers")), answers).unwrap();
    }
    let release = std::env::var("EIGENSHIFT_RELEASE").unwrap();
    tar(
        &["--sort=name", "--mtime=@0", "--owner=0", "--group=0", "-I", "gzip -9", "-cf"],
        &frozen(&release),
        folder.path(),
    );
}

#[test]
fn the_log_of_0_1_has_the_answers_and_digests_of_0_1() {
    let folder = tempfile::tempdir().unwrap();
    tar(&["-xzf"], &frozen("0.1"), folder.path());
    for number in 0..4 {
        let read = |kind: &str| std::fs::read_to_string(folder.path().join(format!("{number}.{kind}"))).unwrap();
        let answers: Vec<String> = read("answers").lines().map(str::to_owned).collect();
        compare(&format!("log {number}"), &read("log"), &answers);
    }
}
