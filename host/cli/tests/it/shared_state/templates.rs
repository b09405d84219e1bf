//! The template `state`. All languages share its `tasks.toml`, so passing it means giving the same roots.

use std::path::Path;
use std::sync::Arc;

use alloy_primitives::{Address, B256};
use eigenshift_plugin::inspect::inspect;
use eigenshift_state::Draft;
use eigenshift_testing::docs::output::assert_shown;
use eigenshift_testing::process::{Finished, alone, finish};
use eigenshift_testing::wait::STEP_TIMEOUT;
use eigenshift_testing::{components, root};

use crate::author::{failed, plugin};
use crate::program::eigenshift;

type Runner = fn(&Path, &[&str]) -> Finished;

fn assert_recorded_roots(project: &Path, run: Runner) {
    let out = run(project, &["test"]).success();
    assert_eq!(out.matches("as recorded").count(), 2, "{out}");
    assert!(!out.contains("      warning"), "{out}");
    assert_shown(include_str!("../../../../../docs/teams/shared-state.md"), "plugin test", &out);
    assert!(
        out.contains("events: 3, keys: 1") && out.contains("0x1111111111111111111111111111111111111111 = 12"),
        "{out}"
    );
}

fn gives_the_recorded_roots(language: &str, run: Runner) {
    let folder = tempfile::tempdir().unwrap();
    for (name, template) in [("scores", "state"), ("squares", "onchain")] {
        run(folder.path(), &["new", name, "--lang", language, "--template", template]).success();
        let project = folder.path().join(name);
        run(&project, &["build"]).success();
        // Nodes of release 0.4 refuse a component with an interface that they do not know.
        let report = inspect(&std::fs::read(project.join("plugin.wasm")).unwrap()).unwrap();
        let count =
            report.imports.iter().chain(&report.exports).filter(|interface| interface.name.contains(":state/")).count();
        assert_eq!(count, if template == "state" { 2 } else { 0 });
    }
    assert_recorded_roots(&folder.path().join("scores"), run);
}

#[test]
fn the_rust_template_gives_the_recorded_roots_and_runs_in_dev() {
    let folder = tempfile::tempdir().unwrap();
    let combined = plugin(folder.path(), &["new", "scores", "--lang", "rust", "--template", "state,observe"]);
    assert!(combined.code == Some(1) && combined.err.contains("cannot be combined"), "{combined:#?}");
    plugin(folder.path(), &["new", "scores", "--lang", "rust", "--template", "state"]).success();
    let project = folder.path().join("scores");
    std::fs::copy(components().join("squares-avs.wasm"), project.join("plugin.wasm")).unwrap();
    failed(&plugin(&project, &["test"]), "state-mismatch");
    std::fs::copy(components().join("shared-scores.wasm"), project.join("plugin.wasm")).unwrap();
    assert_recorded_roots(&project, plugin);

    let tasks: toml::Table = std::fs::read_to_string(project.join("tasks.toml")).unwrap().parse().unwrap();
    let first_root = &tasks["question"][0]["response"][0]["payload"].as_str().unwrap()[..66];
    let _alone = alone();
    let out = finish(&mut eigenshift(&project, ["dev", "--tasks", "2", "--every", "100ms"]), STEP_TIMEOUT).success();
    assert!(out.contains(&first_root[..10]), "{out}");
}

#[test]
fn questions_run_on_top_of_an_intact_export_and_an_unselected_log_gets_a_warning() {
    let folder = tempfile::tempdir().unwrap();
    plugin(folder.path(), &["new", "scores", "--lang", "rust", "--template", "state"]).success();
    let project = folder.path().join("scores");
    std::fs::copy(components().join("shared-scores.wasm"), project.join("plugin.wasm")).unwrap();
    let account = Address::repeat_byte(0x11);
    let mut draft = Draft::new(Arc::default(), 1024);
    draft.set(account.into_word().to_vec(), Some(B256::with_last_byte(30).to_vec())).unwrap();
    let file = draft.commit().file().clone();
    std::fs::write(project.join("whole.map"), &file).unwrap();
    std::fs::write(project.join("cut.map"), &file[..file.len() - 1]).unwrap();
    let tasks = std::fs::read_to_string(project.join("tasks.toml")).unwrap();
    let stray = format!("{tasks}\n[[question.log]]\naddress = \"{account}\"\nblock = 100\n");
    std::fs::write(project.join("tasks.toml"), stray).unwrap();

    let out = plugin(&project, &["test", "--map", "whole.map"]).success();
    assert!(out.contains(&format!("{account} = 42")), "{out}");
    assert_eq!(out.matches(&format!("of {account} in block 100, and no filter selects it")).count(), 1, "{out}");
    failed(&plugin(&project, &["test", "--map", "cut.map"]), "map-invalid");
    failed(&plugin(&project, &["test", "--map", "whole.map", "--record"]), "usage");
}

#[test]
fn the_example_gives_its_recorded_root() {
    let folder = tempfile::tempdir().unwrap();
    let example = root().join("plugins/points");
    for file in ["avs.toml", "tasks.toml", "contract.toml"] {
        std::fs::copy(example.join(file), folder.path().join(file)).unwrap();
    }
    std::os::unix::fs::symlink(example.join("contracts"), folder.path().join("contracts")).unwrap();
    std::fs::copy(components().join("points.wasm"), folder.path().join("plugin.wasm")).unwrap();
    let out = plugin(folder.path(), &["test"]).success();
    assert!(out.contains("as recorded") && out.contains("= 500, 0, 100"), "{out}");
}

#[test]
#[ignore = "needs Go: run `cargo xtask test go`"]
fn go_gives_the_recorded_roots() {
    gives_the_recorded_roots("go", crate::go::plugin);
}

mod languages {
    use super::gives_the_recorded_roots;
    use crate::languages::plugin;

    #[test]
    #[ignore = "needs packages from npm: run `cargo xtask test languages`"]
    fn typescript_gives_the_recorded_roots() {
        gives_the_recorded_roots("js", plugin);
    }

    #[test]
    #[ignore = "needs packages from PyPI: run `cargo xtask test languages`"]
    fn python_gives_the_recorded_roots() {
        gives_the_recorded_roots("python", plugin);
    }
}
