//! Plugins in Go, TypeScript and Python read a source chain and handle its events. All three must give the results in
//! `testing/source-chains/tasks.toml`. Their flight-delay plugins must give the same digests as the one in Rust.

use std::path::Path;
use std::time::Duration;

use eigenshift_testing::process::{Finished, finish};
use eigenshift_testing::root;

use crate::program::eigenshift;
use crate::projects::flights_has_the_recorded_digests;

/// The first build installs the language's tools.
const TIMEOUT: Duration = Duration::from_secs(2400);

/// The number of tasks in `tasks.toml`.
const TASKS: usize = 4;

fn plugin(folder: &Path, words: &[&str]) -> Finished {
    finish(eigenshift(folder, ["plugin"]).args(words), TIMEOUT)
}

/// Builds and tests a new project. `sources` has pairs of a path in `testing/` and the project's file that it replaces.
fn handles_source_chains(language: &str, sources: &[(&str, &str)], run: fn(&Path, &[&str]) -> Finished) {
    let workspace = tempfile::tempdir().unwrap();
    run(workspace.path(), &["new", "deposits", "--lang", language]).success();
    let project = workspace.path().join("deposits");
    let shared = [("source-chains/avs.toml", "avs.toml"), ("source-chains/tasks.toml", "tasks.toml")];
    for (from, to) in shared.iter().chain(sources) {
        std::fs::copy(root().join("testing").join(from), project.join(to)).unwrap();
    }
    if language == "python" {
        // The build would run the template's tests against the replaced plugin.
        std::fs::remove_dir_all(project.join("test")).unwrap();
    }
    run(&project, &["build"]).success();
    let out = run(&project, &["test"]).success();
    assert_eq!(out.matches("as recorded").count(), TASKS, "{out}");
}

#[test]
#[ignore = "needs Go: run `cargo xtask test go`"]
fn go_reads_a_source_chain_and_handles_its_events() {
    handles_source_chains("go", &[("go/source-chains/main.go", "main.go")], crate::go::plugin);
}

#[test]
#[ignore = "needs packages from npm: run `cargo xtask test languages`"]
fn typescript_reads_a_source_chain_and_handles_its_events() {
    let test = ("source-chains/test/plugin.test.ts", "test/plugin.test.ts");
    handles_source_chains("js", &[("source-chains/src/plugin.ts", "src/plugin.ts"), test], plugin);
}

#[test]
#[ignore = "needs packages from PyPI: run `cargo xtask test languages`"]
fn python_reads_a_source_chain_and_handles_its_events() {
    handles_source_chains("python", &[("source-chains/src/plugin.py", "src/plugin.py")], plugin);
}

#[test]
#[ignore = "needs Go: run `cargo xtask test go`"]
fn go_answers_flight_claims_with_the_recorded_digests() {
    flights_has_the_recorded_digests("go", "go", &["main.go", "logic"], crate::go::plugin);
}

#[test]
#[ignore = "needs packages from npm: run `cargo xtask test languages`"]
fn typescript_answers_flight_claims_with_the_recorded_digests() {
    flights_has_the_recorded_digests("js", "typescript", &["src", "test"], plugin);
}

#[test]
#[ignore = "needs packages from PyPI: run `cargo xtask test languages`"]
fn python_answers_flight_claims_with_the_recorded_digests() {
    flights_has_the_recorded_digests("python", "python", &["src", "test"], plugin);
}
