//! Plugins in Go, TypeScript and Python read a source chain and handle its events. All three must give the results in
//! `testing/source-chains/tasks.toml`. Their flight-delay plugins must give the same digests as the one in Rust.
//! All four languages must show the behaviours in `sdk-guest/behaviours/tasks.toml`.

use std::path::Path;
use std::time::Duration;

use eigenshift_testing::process::{Finished, finish};
use eigenshift_testing::root;
use eigenshift_testing::setup::workspace::Workspace;

use crate::program::eigenshift;
use crate::projects::flights_has_the_recorded_digests;

/// The first build installs the language's tools.
const TIMEOUT: Duration = Duration::from_secs(2400);

/// The number of tasks in `tasks.toml`.
const TASKS: usize = 4;

pub fn plugin(folder: &Path, words: &[&str]) -> Finished {
    finish(eigenshift(folder, ["plugin"]).args(words), TIMEOUT)
}

/// Builds and tests a new project. `sources` has pairs of a path in `testing/` and the project's file that it replaces.
fn handles_source_chains(language: &str, sources: &[(&str, &str)], run: fn(&Path, &[&str]) -> Finished) {
    let workspace = tempfile::tempdir().unwrap();
    run(workspace.path(), &["new", "deposits", "--lang", language, "--template", "plain"]).success();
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

/// Builds a new project with the file `source` of `sdk-guest/behaviours`, and runs the table of behaviours.
fn has_the_common_behaviours(language: &str, source: &str, run: fn(&Path, &[&str]) -> Finished) {
    let workspace = tempfile::tempdir().unwrap();
    run(workspace.path(), &["new", "behaviours", "--lang", language, "--template", "plain"]).success();
    let project = workspace.path().join("behaviours");
    let read = |file: &str| std::fs::read_to_string(project.join(file)).unwrap();
    for file in ["avs.toml", "tasks.toml", source] {
        std::fs::copy(root().join("sdk-guest/behaviours").join(file), project.join(file)).unwrap();
    }
    if project.join("test").is_dir() {
        std::fs::remove_dir_all(project.join("test")).unwrap();
    }
    if language == "rust" {
        let chrono = "\n[dependencies.chrono]\nversion = \"0.4.46\"\ndefault-features = false\n";
        std::fs::write(project.join("Cargo.toml"), read("Cargo.toml") + chrono).unwrap();
    }
    let built = run(&project, &["build"]).success();
    assert!(built.contains("HTTP servers: https://api.example.org") && built.contains("secrets: api-key"), "{built}");

    // A trap cannot be recorded, so the table has none.
    let table = read("tasks.toml");
    let with_bug = format!("{table}\n[[task]]\nname = \"a bug\"\nrequest = \"bug\"\n");
    std::fs::write(project.join("tasks.toml"), with_bug).unwrap();
    let Finished { out, err, .. } = run(&project, &["test"]);
    assert_eq!(out.matches("as recorded").count(), table.matches("[[task]]").count(), "{out}{err}");
    assert!(out.split_once("plugin-trap").is_some_and(|(_, cause)| cause.contains("a bug")), "{out}");
    for line in ["from the SDK", "from standard output", "from the standard logger"] {
        assert!(err.contains(line), "{line}: {err}");
    }
}

#[test]
#[ignore = "needs crates and the target wasm32-wasip2: run `cargo xtask test languages`"]
fn rust_has_the_common_behaviours() {
    has_the_common_behaviours("rust", "src/lib.rs", |folder, words| {
        let mut command = eigenshift(folder, ["plugin"]);
        if words.contains(&"build") {
            // Only the user's own cache has the standard library.
            command.env("XDG_CACHE_HOME", Workspace::find().unwrap().cache.parent().unwrap());
        }
        finish(command.args(words), TIMEOUT)
    });
}

#[test]
#[ignore = "needs Go: run `cargo xtask test go`"]
fn go_has_the_common_behaviours() {
    has_the_common_behaviours("go", "main.go", crate::go::plugin);
}

#[test]
#[ignore = "needs packages from npm: run `cargo xtask test languages`"]
fn typescript_has_the_common_behaviours() {
    has_the_common_behaviours("js", "src/plugin.ts", plugin);
}

#[test]
#[ignore = "needs packages from PyPI: run `cargo xtask test languages`"]
fn python_has_the_common_behaviours() {
    has_the_common_behaviours("python", "src/plugin.py", plugin);
}
