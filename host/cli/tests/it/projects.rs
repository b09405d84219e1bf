//! Projects for a team's own contract: `eigenshift plugin new --contract`, `plugin library`, and the flight-delay AVS.

use std::path::{Path, PathBuf};
use std::time::Duration;

use eigenshift_plugin::Manifest;
use eigenshift_testing::docs::output::assert_shown;
use eigenshift_testing::process::{Finished, finish};
use eigenshift_testing::setup::sources;
use eigenshift_testing::{components, root};

use crate::author::{failed, plugin};
use crate::program::eigenshift;

const WITH_BASE: &str = "plugins/flights/rust/contracts/out/FlightDelay.json";
const WITHOUT_BASE: &str = "plugins/onchain-squares/contracts/out/Squares.json";

fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap()
}

/// Copies `artifact` to `compiled.json` in `folder`, and generates a project beside it.
fn generate(folder: &Path, artifact: &str, name: &str, options: &[&str]) -> PathBuf {
    std::fs::copy(root().join(artifact), folder.join("compiled.json")).unwrap();
    let said = plugin(folder, &[&["new", name, "--contract", "compiled.json"][..], options].concat()).success();
    if artifact == WITH_BASE {
        assert_shown(&read(&root().join("docs/teams/contracts.md")), "plugin new", &said);
    }
    folder.join(name)
}

#[test]
fn a_contract_gives_a_project_with_bindings_permissions_and_a_question() {
    for (language, bindings) in [
        ("rust", "src/bindings.rs"),
        ("go", "bindings/bindings.go"),
        ("js", "src/bindings.ts"),
        ("python", "src/bindings.py"),
    ] {
        for (artifact, template) in [(WITH_BASE, "plain"), (WITH_BASE, "observe"), (WITHOUT_BASE, "plain")] {
            let case = format!("{language} {template} {artifact}");
            let workspace = tempfile::tempdir().unwrap();
            let project = generate(workspace.path(), artifact, "mine", &["--lang", language, "--template", template]);
            assert!(read(&project.join(bindings)).contains("DO NOT EDIT"), "{case}");
            assert!(read(&project.join("contract.toml")).contains("\"../compiled.json\""), "{case}");
            let manifest = Manifest::parse_new(&read(&project.join("avs.toml"))).unwrap();
            assert_eq!(manifest.observe.is_some(), template == "observe", "{case}");
            assert_eq!(manifest.batch.is_some(), artifact == WITH_BASE, "{case}");
            let tasks: toml::Table = read(&project.join("tasks.toml")).parse().unwrap();
            if artifact == WITH_BASE {
                assert_eq!(manifest.transactions.len(), 1, "{case}");
                assert_eq!(tasks["question"][0]["call"].as_str(), Some("claim"), "{case}");
            }
        }
    }
}

#[test]
fn a_file_that_is_not_an_artifact_is_named_and_nothing_is_written() {
    let workspace = tempfile::tempdir().unwrap();
    std::fs::write(workspace.path().join("Mine.sol"), "contract Mine {}").unwrap();
    for file in ["Mine.sol", "missing.json"] {
        let finished = plugin(workspace.path(), &["new", "mine", "--lang", "go", "--contract", file]);
        assert!(finished.code == Some(1) && finished.err.contains(file), "{finished:#?}");
    }
    assert_eq!(std::fs::read_dir(workspace.path()).unwrap().count(), 1);
}

#[test]
fn a_build_regenerates_the_bindings_and_keeps_the_authors_code() {
    let workspace = tempfile::tempdir().unwrap();
    let project = generate(workspace.path(), WITH_BASE, "mine", &["--lang", "js"]);
    std::fs::write(project.join("src/plugin.ts"), "// mine").unwrap();
    let artifact = workspace.path().join("compiled.json");
    std::fs::write(&artifact, read(&artifact).replace("\"note\"", "\"remark\"")).unwrap();
    // Without Node.js, the build ends right after the bindings.
    let build = || {
        let mut command = eigenshift(&project, ["plugin", "build"]);
        failed(&finish(command.env("PATH", &project), Duration::from_secs(180)), "tool-missing")
    };
    assert!(build().contains("regenerated src/bindings.ts"));
    assert!(!build().contains("regenerated"));
    assert!(read(&project.join("src/bindings.ts")).contains("remark"));
    assert_eq!(read(&project.join("src/plugin.ts")), "// mine");
}

#[test]
fn the_library_is_added_to_a_repository_and_never_overwritten() {
    let workspace = tempfile::tempdir().unwrap();
    let out = plugin(workspace.path(), &["library"]).success();
    assert!(out.contains("eigenshift/=lib/eigenshift/\n"), "{out}");
    for file in ["avs/AvsBase.sol", "testing/AvsTest.sol", "LICENSE-MIT"] {
        assert!(workspace.path().join("lib/eigenshift").join(file).is_file(), "{file}");
    }
    failed(&plugin(workspace.path(), &["library"]), "folder-not-empty");
    assert!(plugin(workspace.path(), &["update"]).success().starts_with("up to date"));
    std::fs::remove_file(workspace.path().join("lib/eigenshift/avs/Fees.sol")).unwrap();
    let out = plugin(workspace.path(), &["update"]).success();
    assert!(out.starts_with("  add      lib/eigenshift/avs/Fees.sol\nupdated to release "), "{out}");
}

#[test]
fn the_library_needs_no_remapping_in_hardhat_2() {
    let workspace = tempfile::tempdir().unwrap();
    let out = plugin(workspace.path(), &["library"]).success();
    assert!(out.contains("evmVersion: \"cancun\"") && out.contains("\"../lib/eigenshift/avs/AvsBase.sol\""), "{out}");
    for file in std::fs::read_dir(workspace.path().join("lib/eigenshift/avs")).unwrap() {
        let source = read(&file.unwrap().path());
        assert_eq!(source.lines().find(|line| line.starts_with("import ") && !line.contains(" \".")), None);
    }
}

type Runner = fn(&Path, &[&str]) -> Finished;

/// Generates a project for the flight-delay contract. All languages get the same manifest and recorded digests.
fn flights(folder: &Path, language: &str) -> PathBuf {
    // The Go sources import their own module by this name.
    let project = generate(folder, WITH_BASE, "flights", &["--lang", language]);
    for file in ["avs.toml", "tasks.toml"] {
        std::fs::copy(root().join("plugins/flights/rust").join(file), project.join(file)).unwrap();
    }
    project
}

fn assert_recorded_digests(project: &Path, run: Runner) {
    let tasks: toml::Table = read(&project.join("tasks.toml")).parse().unwrap();
    let questions = tasks["question"].as_array().unwrap();
    assert!(questions.iter().filter_map(|question| question.get("response")).any(|all| all[0].get("digest").is_some()));
    let out = run(project, &["test"]).success();
    assert!(out.matches("as recorded").count() >= questions.len(), "{out}");
    assert!(out.contains(" 1 of the plugin"), "a question takes more than one call: {out}");
}

/// Builds the sources at or below `paths` of `plugins/flights/<folder>`, and takes each question through the contract.
pub fn flights_has_the_recorded_digests(language: &str, folder: &str, paths: &[&str], run: Runner) {
    let workspace = tempfile::tempdir().unwrap();
    let project = flights(workspace.path(), language);
    let example = root().join("plugins/flights").join(folder);
    for starter in paths.iter().map(|path| project.join(path)).filter(|path| path.is_dir()) {
        std::fs::remove_dir_all(starter).unwrap();
    }
    for file in sources::list(&example, paths).unwrap() {
        let copy = project.join(&file);
        std::fs::create_dir_all(copy.parent().unwrap()).unwrap();
        std::fs::copy(example.join(file), copy).unwrap();
    }
    run(&project, &["build"]).success();
    let component = std::fs::read(project.join("plugin.wasm")).unwrap();
    let error = b"WrongLegCount(uint256 expected,uint256 given)";
    assert!(component.windows(error.len()).rev().any(|bytes| bytes == error), "the errors are not embedded");
    assert_recorded_digests(&project, run);
}

#[test]
fn rust_answers_flight_claims_with_the_recorded_digests() {
    let workspace = tempfile::tempdir().unwrap();
    let project = flights(workspace.path(), "rust");
    std::fs::copy(components().join("flights.wasm"), project.join("plugin.wasm")).unwrap();
    assert_recorded_digests(&project, plugin);
}
