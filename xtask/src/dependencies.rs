//! Tests `.ci/dependencies`, which runs before xtask is built.

use std::path::Path;
use std::process::Command;

const LOCK: &str = "[[package]]\nname = \"eigenshift-types\"\n\n[[package]]\nname = \"serde-json\"\nchecksum = \"1\"\n";
const THIRD_PARTY: [&str; 3] = [
    ".fingerprint/serde-json-0123456789abcdef/lib",
    "build/serde-json-0123456789abcdef/output",
    "deps/libserde_json-0123456789abcdef.rlib",
];
const OWN: [&str; 3] = [
    ".fingerprint/eigenshift-types-fedcba9876543210/lib",
    "deps/libeigenshift_types-fedcba9876543210.rlib",
    "eigenshift",
];

/// Runs the script in a new clone, which has been built if the command is `save`. Returns the built files that it has afterwards.
fn run(command: &str, lock: &str, cache: &Path) -> Vec<&'static str> {
    let clone = tempfile::tempdir().unwrap();
    let built = clone.path().join("target/debug");
    std::fs::write(clone.path().join("Cargo.lock"), lock).unwrap();
    std::fs::write(clone.path().join("Cargo.toml"), "").unwrap();
    for file in THIRD_PARTY.into_iter().chain(OWN).filter(|_| command == "save").map(|file| built.join(file)) {
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(file, "").unwrap();
    }
    let mut script = Command::new(eigenshift_testing::root().join(".ci/dependencies"));
    script.args([command, "host"]).current_dir(&clone).env("XDG_CACHE_HOME", cache).env_remove("CARGO_TARGET_DIR");
    assert!(script.status().unwrap().success());
    THIRD_PARTY.into_iter().chain(OWN).filter(|file| built.join(file).exists()).collect()
}

#[test]
fn a_clone_of_any_commit_gets_only_the_third_party_crates_of_the_latest_run() {
    let cache = tempfile::tempdir().unwrap();
    let other_lock = LOCK.replace("\"1\"", "\"2\"");
    run("save", LOCK, cache.path());
    for lock in [LOCK, &other_lock] {
        assert_eq!(run("restore", lock, cache.path()), THIRD_PARTY);
    }
    run("save", &other_lock, cache.path());
    assert_eq!(cache.path().join("eigenshift/dependencies/host").read_dir().unwrap().count(), 1);
}

#[test]
fn a_cache_that_is_missing_or_cannot_be_written_fails_nothing() {
    let folder = tempfile::tempdir().unwrap();
    assert!(run("restore", LOCK, &folder.path().join("missing")).is_empty());
    let file = folder.path().join("file");
    std::fs::write(&file, "").unwrap();
    assert_eq!(run("save", LOCK, &file).len(), THIRD_PARTY.len() + OWN.len());
    assert!(run("restore", LOCK, &file).is_empty());
}
