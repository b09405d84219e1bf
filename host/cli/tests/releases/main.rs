//! The stored data and the HTTP replies of earlier releases are still valid.
//!
//! `cargo xtask freeze` writes the files in `testing/releases` with the ignored tests here, and with the release's program.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "tests fail by panicking"
)]

mod answers;
mod node;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use eigenshift_testing::process::{Finished, alone, finish, of_release};
use eigenshift_testing::releases::{self, Release, V0_1, V0_2};
use serde_json::{Value, json};

use node::{Answered, Chain, Node};

/// Only ends a hang. A plugin compiles at a low priority, which is slow on a saturated machine.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(600);

/// The program of this checkout.
fn current() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_eigenshift"))
}

fn run(command: &mut Command) {
    assert!(command.status().unwrap().success(), "{command:?}");
}

/// Packs files of a folder. A plugin's machine code belongs to the processor, and is made again.
fn pack(folder: &Path, files: &[&str], archive: &Path) {
    let mut tar = Command::new("tar");
    tar.args(["--sort=name", "--owner=0", "--group=0", "--exclude=data/plugins", "-I", "gzip -9", "-C"]).arg(folder);
    run(tar.arg("-cf").arg(archive).args(files));
}

fn read_json(path: &Path) -> Value {
    serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap()
}

/// Bootstraps a cluster of one node that uses the features of `release`, and lets it complete a task.
async fn bootstrap(program: &Path, release: Release, folder: &Path, chain: &Chain) -> Node {
    let mut node = Node::new(program, release, folder, chain);
    // Earlier releases bootstrap on version 2, and do not know the key.
    if program == current() {
        node.set_ledger_version(2);
    }
    if release != V0_1 {
        node.authorize_join();
    }
    node.start(&["--found", "price-oracle"]).await;
    node.answer("request-0").await;
    if release != V0_1 {
        node.command(&["cluster", "upgrade"]).success();
        node.until("the ledger version rises", |node| (node.status()["settings"]["ledger_version"] == 3).then_some(()))
            .await;
        // The cooldown after the upgrade keeps this proposal open.
        node.command(&["cluster", "set", "expiry=5m"]).success();
        node.until("the proposal is shown", proposal).await;
    }
    node
}

/// The digest of the open settings proposal.
fn proposal(node: &Node) -> Option<String> {
    node.status()["proposed_settings"][0]["digest"].as_str().map(str::to_owned)
}

/// The state of a node besides its first `tasks` tasks, for releases from 0.2 on.
fn state(node: &Node, tasks: usize) -> Value {
    let status = node.status();
    let observations: Vec<Value> = (0..tasks).map(|task| node.get(&format!("tasks/{task}/observations"))).collect();
    json!({
        "cluster_id": status["cluster_id"],
        "settings": status["settings"],
        "settings_revision": status["settings_revision"],
        "proposal": proposal(node),
        "observations": observations,
    })
}

/// Whether `now` has all that `before` has. Objects may have gained fields.
fn includes(now: &Value, before: &Value) -> bool {
    match (now, before) {
        (Value::Object(now), Value::Object(before)) => {
            before.iter().all(|(name, before)| now.get(name).is_some_and(|now| includes(now, before)))
        }
        (Value::Array(now), Value::Array(before)) => {
            now.len() == before.len() && now.iter().zip(before).all(|(now, before)| includes(now, before))
        }
        _ => now == before,
    }
}

/// Writes down what a node has, ends it with `end`, and packs its data with the chain.
async fn freeze_node(node: &mut Node, end: fn(&mut Node), chain: &Chain, folder: &Path, archive: &str) {
    let answered = node.answered();
    std::fs::write(folder.join("state.json"), state(node, answered.len()).to_string()).unwrap();
    std::fs::write(folder.join("answered.json"), serde_json::to_vec(&answered).unwrap()).unwrap();
    end(node);
    std::fs::write(folder.join("chain.json"), chain.dump().await).unwrap();
    let files = ["answered.json", "chain.json", "data", "join.json", "state.json"];
    pack(folder, &files, &Release::selected().frozen().join(archive));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "`cargo xtask freeze` runs this with the program of a release"]
async fn leaves_the_files_of_a_node() {
    let _alone = alone();
    let program = releases::program("eigenshift");
    let folder = tempfile::tempdir().unwrap();
    let chain = Chain::new(&program).await;
    let mut node = bootstrap(&program, Release::selected(), folder.path(), &chain).await;
    for number in 1..4 {
        node.answer(&format!("request-{number}")).await;
    }
    freeze_node(&mut node, Node::stop, &chain, folder.path(), "stopped.tar.gz").await;
    node.start(&[]).await;
    node.until("it has its tasks", |node| (node.answered().len() == 4).then_some(())).await;
    for number in 4..7 {
        node.answer(&format!("request-{number}")).await;
    }
    node.until("the proposal is shown", proposal).await;
    // The engine's test of the guard reads the signatures there.
    let audit = folder.path().join("data/audit/00000001.jsonl");
    let signatures = || std::fs::read_to_string(&audit).unwrap().matches(r#""event":"signature""#).count();
    node.until("the audit trail has all signatures", |_| (signatures() == 7).then_some(())).await;
    freeze_node(&mut node, Node::kill, &chain, folder.path(), "killed.tar.gz").await;
}

/// Starts today's program on the files of a node, which was the only one of its cluster.
async fn goes_on(release: Release, archive: &str) {
    let _alone = alone();
    let temporary = tempfile::tempdir().unwrap();
    let folder = temporary.path();
    run(Command::new("tar").arg("-xzf").arg(release.frozen().join(archive)).arg("-C").arg(folder));
    if release != V0_1 {
        for journal in ["data/raft/raft.journal", "data/avs/price-oracle/guard.journal"] {
            let has_version_2 = std::fs::read(folder.join(journal)).unwrap().starts_with(b"EIGENJNL\0\0\0\x02");
            assert!(has_version_2, "{journal}");
        }
    }
    let chain = Chain::load(&folder.join("chain.json")).await;
    let answered: Vec<Answered> = serde_json::from_value(read_json(&folder.join("answered.json"))).unwrap();
    let mut node = Node::new(current(), release, folder, &chain);
    node.start(&[]).await;
    node.until("it has its tasks", |node| (node.answered().len() >= answered.len()).then_some(())).await;
    // The node can go on with a request that the release had no time for. So there may be a newer task already.
    let are_kept = |node: &Node| {
        let mut now = node.answered();
        let now = now.split_off(now.len().saturating_sub(answered.len()));
        assert!(includes(&json!(now), &json!(answered)), "{now:#?}\n{answered:#?}");
    };
    are_kept(&node);
    node.answer("another-request").await;
    are_kept(&node);
    if release != V0_1 {
        node.until("the proposal is shown", proposal).await;
        let now = state(&node, answered.len());
        let before = read_json(&folder.join("state.json"));
        assert!(includes(&now, &before), "{now:#}\n{before:#}");
        assert_eq!(now["settings"]["ledger_version"], 3);
        assert!(now["observations"].as_array().unwrap().iter().all(|task| task[0]["value"].is_string()), "{now:#}");
        // The node has another port now. Without the operator's key, its membership still rests on the join authorization.
        let authorization = read_json(&folder.join("join.json"));
        assert_eq!(node.status()["members"][0]["http_url"], authorization["message"]["httpUrl"]);
    }
    node.stop();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_of_0_1_that_was_stopped_goes_on() {
    goes_on(V0_1, "stopped.tar.gz").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_of_0_1_that_was_killed_goes_on() {
    goes_on(V0_1, "killed.tar.gz").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_of_0_2_that_was_stopped_goes_on() {
    goes_on(V0_2, "stopped.tar.gz").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_of_0_2_that_was_killed_goes_on() {
    goes_on(V0_2, "killed.tar.gz").await;
}

/// The shape of the HTTP replies of a node that uses the features of `release`.
async fn http_answers(program: &Path, release: Release) -> Vec<String> {
    let _alone = alone();
    let folder = tempfile::tempdir().unwrap();
    let chain = Chain::new(program).await;
    let node = bootstrap(program, release, folder.path(), &chain).await;
    answers::lines(&node)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "`cargo xtask freeze` runs this with the program of a release"]
async fn leaves_the_http_answers() {
    let release = Release::selected();
    let lines = http_answers(&releases::program("eigenshift"), release).await;
    std::fs::write(release.frozen().join("answers.txt"), lines.join("\n") + "\n").unwrap();
}

async fn compare_http_answers(release: Release) {
    let before = std::fs::read_to_string(release.frozen().join("answers.txt")).unwrap();
    let now = http_answers(current(), release).await;
    let gone: Vec<&str> = before.lines().filter(|line| !answers::has(&now, line)).collect();
    assert!(gone.is_empty(), "programs that read the answers lose:\n{}", gone.join("\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn http_answers_have_all_fields_and_metrics_of_0_1() {
    compare_http_answers(V0_1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn http_answers_have_all_fields_and_metrics_of_0_2() {
    compare_http_answers(V0_2).await;
}

/// Copies a release's configuration into a folder, beside a link to its plugins. Returns the path of the file with every key.
fn copy_configuration(release: Release, folder: &Path) -> PathBuf {
    std::os::unix::fs::symlink(release.frozen().join("plugins"), folder.join("plugins")).unwrap();
    std::fs::create_dir(folder.join("config")).unwrap();
    for entry in std::fs::read_dir(release.frozen().join("config")).unwrap() {
        let entry = entry.unwrap();
        std::fs::copy(entry.path(), folder.join("config").join(entry.file_name())).unwrap();
    }
    folder.join("config/every-key.toml")
}

fn check_configuration(path: &Path) -> Finished {
    let mut check = of_release(current(), path.parent().unwrap(), ["config", "check", "--config"]);
    finish(check.arg(path), COMMAND_TIMEOUT)
}

/// The configuration has every key of the release. Two values were accepted, although one is mistyped, and no node took the
/// plugin with the other one.
#[test]
fn a_configuration_with_every_key_of_0_1_is_valid_once_two_values_are_fixed() {
    let folder = tempfile::tempdir().unwrap();
    let path = copy_configuration(V0_1, folder.path());
    let said = check_configuration(&path).refused();
    assert!(said.contains("line 26 (avs[0].verifier)") && said.contains("line 33 (manifest)"), "{said}");
    assert_eq!(said.lines().filter(|line| !line.starts_with("warning: ")).count(), 2, "{said}");
    let text = std::fs::read_to_string(&path).unwrap();
    let text = text.replace("7F9C33", "7f9C33").replace("max-value = \"0.1 ether\"", "max-value = \"0.5 ether\"");
    std::fs::write(&path, text).unwrap();
    assert_eq!(check_configuration(&path).success(), "The configuration is valid.\n");
}

#[test]
fn a_configuration_with_every_key_of_0_2_is_valid() {
    let folder = tempfile::tempdir().unwrap();
    let path = copy_configuration(V0_2, folder.path());
    assert_eq!(check_configuration(&path).success(), "The configuration is valid.\n");
}

/// The folders of a release's plugins.
fn plugins(release: Release) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(release.frozen().join("plugins")).unwrap();
    let folders: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
    assert!(!folders.is_empty(), "release {} has no plugins", release.version);
    folders
}

/// Runs a plugin's recorded tasks. Returns what is printed about them, without the time that each took: the responses and the fuel.
fn tested(program: &Path, plugin: &Path) -> String {
    let said = finish(&mut of_release(program, plugin, ["plugin", "test"]), COMMAND_TIMEOUT).success();
    let lines = said.lines().map(|line| line.rsplit_once("  memory ").map_or(line, |(line, _)| line));
    lines.map(|line| format!("{line}\n")).collect()
}

#[test]
#[ignore = "`cargo xtask freeze` runs this with the program of a release"]
fn leaves_the_results_of_its_plugins() {
    for plugin in plugins(Release::selected()) {
        std::fs::write(plugin.join("tested.txt"), tested(&releases::program("eigenshift"), &plugin)).unwrap();
    }
}

fn compare_plugins(release: Release) {
    for plugin in plugins(release) {
        let before = std::fs::read_to_string(plugin.join("tested.txt")).unwrap();
        assert_eq!(tested(current(), &plugin), before, "{}", plugin.display());
    }
}

#[test]
fn a_plugin_of_0_1_gives_the_same_answers_for_the_same_fuel() {
    compare_plugins(V0_1);
}

#[test]
fn a_plugin_of_0_2_gives_the_same_answers_for_the_same_fuel() {
    compare_plugins(V0_2);
}

/// Folder, language and template of each new project.
const PROJECTS: [(&str, &str, &str); 5] = [
    ("js", "js", "plain"),
    ("python", "python", "plain"),
    ("rust", "rust", "plain"),
    ("rust-observe", "rust", "observe"),
    ("rust-onchain", "rust", "onchain"),
];

/// `cargo xtask projects` builds and runs them.
#[test]
#[ignore = "`cargo xtask freeze` runs this with the program of a release"]
fn leaves_new_projects() {
    let folder = tempfile::tempdir().unwrap();
    for (path, language, template) in PROJECTS {
        let new = ["plugin", "new", "my-avs", "--lang", language, "--template", template, "--path", path];
        finish(&mut of_release(&releases::program("eigenshift"), folder.path(), new), COMMAND_TIMEOUT).success();
    }
    pack(folder.path(), &PROJECTS.map(|(path, ..)| path), &Release::selected().frozen().join("projects.tar.gz"));
}
