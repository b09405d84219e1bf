//! The template `state`. All languages share its `tasks.toml`, so passing it means giving the same roots.

use std::path::Path;
use std::sync::Arc;

use alloy_primitives::{Address, B256, Bytes, U256, keccak256};
use alloy_sol_types::SolValue;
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

/// One transaction has five times the events of a step. Most are a foreign contract's, with the award's topic and another shape.
fn assert_root_under_a_flood(project: &Path, run: Runner) {
    const AWARDS: u64 = 1_250;
    let manifest = std::fs::read_to_string(project.join("avs.toml")).unwrap();
    std::fs::write(project.join("avs.toml"), manifest.replace("address = \"service-manager\"", "address = \"any\""))
        .unwrap();
    let topic = keccak256("Awarded(address,uint128)");
    let account = Address::repeat_byte(0x11).into_word();
    let log = |address: &str, topics: &[B256], data: &[u8]| {
        let topics: Vec<_> = topics.iter().map(B256::to_string).collect();
        let data = hex::encode(data);
        format!("[[question.log]]\naddress = \"{address}\"\nblock = 100\ntopics = {topics:?}\ndata = \"0x{data}\"\n")
    };
    let foreign = Address::repeat_byte(0xf0).to_string();
    let points = B256::with_last_byte(3);
    let round = [
        log("0x9173DA25dbe41aB405b0bF54701CFfA8A2867Ad3", &[topic, account], &points.0),
        log(&foreign, &[topic, account, points], &points.0),
        log(&foreign, &[topic, account], &points[1..]),
        log(&foreign, &[topic], &[0xff; 256]),
    ];
    let logs = round.concat().repeat(AWARDS as usize);
    std::fs::write(project.join("tasks.toml"), format!("[[question]]\nname = \"a flood\"\ncall = \"halve\"\n{logs}"))
        .unwrap();

    let out = run(project, &["test", "--record"]).success();
    let entry = (Bytes::from(account), Bytes::from(U256::from(3 * AWARDS).abi_encode()));
    let root = keccak256(keccak256(entry.abi_encode_params()));
    assert!(out.contains("events: 5000, keys: 1") && out.contains(&root.to_string()), "{out}");
    assert!(!out.contains("      warning"), "{out}");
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
    assert_root_under_a_flood(&folder.path().join("scores"), run);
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
    assert_root_under_a_flood(&project, plugin);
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
