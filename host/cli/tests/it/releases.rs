//! The stored data and the HTTP replies of earlier releases are still valid.
//!
//! `cargo xtask freeze` writes the files in `testing/releases` with the ignored tests here, and with the release's program.

mod answers;
mod chain;
mod ecdsa;
mod node;
mod oracle;
mod questions;
mod shared_map;
mod shipping;
mod three_members;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use eigenshift_ledger::FIRST_RUNNABLE_VERSION;
use eigenshift_testing::nodes::Node;
use eigenshift_testing::process::{Finished, alone, finish, of_release};
use eigenshift_testing::releases::{self, Release, V0_1};
use eigenshift_testing::test_each_release;
use serde_json::{Value, json};
use tempfile::TempDir;

use chain::Chain;
use node::Member;
use oracle::Oracle;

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
    tar.args(["--sort=name", "--owner=0", "--group=0", "--exclude=data*/plugins", "-I", "gzip -9", "-C"]).arg(folder);
    // `cargo xtask freeze` takes an existing archive as complete.
    let partial = archive.with_extension("tmp");
    run(tar.arg("-cf").arg(&partial).args(files));
    std::fs::rename(partial, archive).unwrap();
}

fn unpack(release: Release, archive: &str) -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    run(Command::new("tar").arg("-xzf").arg(release.frozen().join(archive)).arg("-C").arg(folder.path()));
    folder
}

fn read_json(path: &Path) -> Value {
    serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap()
}

/// The state of a node besides its first `tasks` tasks, for releases from 0.2 on.
fn state(node: &Member, tasks: usize) -> Value {
    let status = node.status();
    let observations: Vec<Value> = (0..tasks).map(|task| node.get(&format!("tasks/{task}/observations"))).collect();
    json!({
        "cluster_id": status["cluster_id"],
        "settings": status["settings"],
        "settings_revision": status["settings_revision"],
        "proposal": status["proposed_settings"][0]["digest"],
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

/// Turns a release's settings into those that today's program makes of them. Returns the number of steps.
fn raise(release: Release, settings: &mut Value) -> u32 {
    assert_eq!(settings["ledger_version"], release.ledger_version);
    settings["ledger_version"] = release.ledger_version.max(FIRST_RUNNABLE_VERSION).into();
    FIRST_RUNNABLE_VERSION.saturating_sub(release.ledger_version)
}

/// Writes down what a node has, ends it with `end`, and packs its data with the chain.
fn freeze_node(oracle: &mut Oracle, end: fn(&mut Node), folder: &Path, archive: &str) {
    let answered = oracle.member.tasks();
    std::fs::write(folder.join("state.json"), state(&oracle.member, answered.len()).to_string()).unwrap();
    std::fs::write(folder.join("answered.json"), serde_json::to_vec(&answered).unwrap()).unwrap();
    end(&mut oracle.member.node);
    oracle.chain.save(&folder.join("chain.json"));
    let files = ["answered.json", "chain.json", "data", "join.json", "state.json"];
    pack(folder, &files, &Release::selected().frozen().join(archive));
}

#[test]
#[ignore = "`cargo xtask freeze` runs this with the program of a release"]
fn leaves_the_files_of_a_node() {
    let _alone = alone();
    let folder = tempfile::tempdir().unwrap();
    let mut oracle = Oracle::bootstrap(&releases::program("eigenshift"), Release::selected(), folder.path());
    for number in 1..4 {
        oracle.answer(&format!("request-{number}"));
    }
    freeze_node(&mut oracle, Node::stop, folder.path(), "stopped.tar.gz");
    oracle.start(&[]);
    oracle.until("it has its tasks", || oracle.member.tasks().len() == 4);
    for number in 4..7 {
        oracle.answer(&format!("request-{number}"));
    }
    oracle.until_proposal();
    // The engine's test of the guard reads the signatures there.
    let audit = || {
        folder
            .path()
            .join("data/audit")
            .read_dir()
            .unwrap()
            .map(|file| std::fs::read_to_string(file.unwrap().path()).unwrap())
    };
    let signatures = || audit().collect::<String>().matches(r#""event":"signature""#).count();
    oracle.until("the audit trail has all signatures", || signatures() == 7);
    freeze_node(&mut oracle, Node::kill, folder.path(), "killed.tar.gz");
}

/// Starts today's program on the files of a node, which was the only one of its cluster.
fn goes_on(release: Release, archive: &str) {
    let _alone = alone();
    let temporary = unpack(release, archive);
    let folder = temporary.path();
    if release != V0_1 {
        for journal in ["data/raft/raft.journal", "data/avs/price-oracle/guard.journal"] {
            let has_version_2 = std::fs::read(folder.join(journal)).unwrap().starts_with(b"EIGENJNL\0\0\0\x02");
            assert!(has_version_2, "{journal}");
        }
    }
    let chain = Chain::empty();
    chain.load(&folder.join("chain.json"));
    let answered: Vec<Value> = serde_json::from_value(read_json(&folder.join("answered.json"))).unwrap();
    let mut oracle = Oracle::new(current(), release, folder, chain);
    oracle.start(&[]);
    let member = &oracle.member;
    oracle.until("it has its tasks", || member.tasks().len() >= answered.len());
    // The node can go on with a request that the release had no time for. So there may be a newer task already.
    let are_kept = || {
        let is_verified = |task: &Value| task["unverified"].is_null();
        oracle.until("it has verified their certificates", || member.tasks().iter().all(is_verified));
        let mut now = member.tasks();
        let now = now.split_off(now.len().saturating_sub(answered.len()));
        assert!(includes(&json!(now), &json!(answered)), "{now:#?}\n{answered:#?}");
    };
    are_kept();
    oracle.answer("another-request");
    are_kept();
    if release != V0_1 {
        let mut before = read_json(&folder.join("state.json"));
        match raise(release, &mut before["settings"]) {
            0 => oracle.until_proposal(),
            steps => {
                before["settings_revision"] = (before["settings_revision"].as_u64().unwrap() + u64::from(steps)).into();
                before["proposal"] = Value::Null;
            }
        }
        let now = state(member, answered.len());
        assert!(includes(&now, &before), "{now:#}\n{before:#}");
        assert!(now["observations"].as_array().unwrap().iter().all(|task| task[0]["value"].is_string()), "{now:#}");
        // The node has another port now. Without the operator's key, its membership still rests on the authorization.
        let authorization = read_json(&folder.join("join.json"));
        assert_eq!(member.status()["members"][0]["http_url"], authorization["message"]["httpUrl"]);
    }
    oracle.member.node.stop();
}

test_each_release!(V0_1.., a_node_that_was_stopped_goes_on);

fn a_node_that_was_stopped_goes_on(release: Release) {
    goes_on(release, "stopped.tar.gz");
}

test_each_release!(V0_1.., a_node_that_was_killed_goes_on);

fn a_node_that_was_killed_goes_on(release: Release) {
    goes_on(release, "killed.tar.gz");
}

/// The shape of the HTTP replies of a node that uses the features of `release`.
fn http_answers(program: &Path, release: Release) -> Vec<String> {
    let _alone = alone();
    let folder = tempfile::tempdir().unwrap();
    let oracle = Oracle::bootstrap(program, release, folder.path());
    answers::lines(&oracle)
}

#[test]
#[ignore = "`cargo xtask freeze` runs this with the program of a release"]
fn leaves_the_http_answers() {
    let release = Release::selected();
    let lines = http_answers(&releases::program("eigenshift"), release);
    std::fs::write(release.frozen().join("answers.txt"), lines.join("\n") + "\n").unwrap();
}

test_each_release!(V0_6.., http_answers_keep_all_fields_and_metrics);

fn http_answers_keep_all_fields_and_metrics(release: Release) {
    let before = std::fs::read_to_string(release.frozen().join("answers.txt")).unwrap();
    let now = http_answers(current(), release);
    let gone: Vec<&str> = before.lines().filter(|line| !answers::has(&now, line)).collect();
    assert!(gone.is_empty(), "programs that read the answers lose:\n{}", gone.join("\n"));
}

/// Copies a release's configuration into a folder, beside a link to its plugins. Returns the path of the file with every key.
fn copy_configuration(release: Release, folder: &Path) -> PathBuf {
    std::os::unix::fs::symlink(release.frozen().join("plugins"), folder.join("plugins")).unwrap();
    std::fs::create_dir(folder.join("config")).unwrap();
    for entry in std::fs::read_dir(release.frozen().join("config")).unwrap() {
        let entry = entry.unwrap();
        std::fs::copy(entry.path(), folder.join("config").join(entry.file_name())).unwrap();
    }
    let path = folder.join("config/every-key.toml");
    // The changelog's upgrade step.
    let text = std::fs::read_to_string(&path).unwrap();
    std::fs::write(&path, text.replace("[[avs.timer]]\nname = \"hourly\"\nevery = \"1h\"\n", "")).unwrap();
    path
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

test_each_release!(V0_2.., a_configuration_with_every_key_is_valid);

fn a_configuration_with_every_key_is_valid(release: Release) {
    let folder = tempfile::tempdir().unwrap();
    let path = copy_configuration(release, folder.path());
    assert_eq!(check_configuration(&path).success(), "The configuration is valid.\n");
}

/// The folders of a release's plugins.
fn plugins(release: Release) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(release.frozen().join("plugins")).unwrap();
    let mut folders: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
    folders.sort();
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

test_each_release!(V0_1.., a_plugin_gives_the_same_answers_for_the_same_fuel);

fn a_plugin_gives_the_same_answers_for_the_same_fuel(release: Release) {
    for plugin in plugins(release) {
        let before = std::fs::read_to_string(plugin.join("tested.txt")).unwrap();
        // Releases up to 0.5 print no report of gas under each fork.
        let is_gas_report = |line: &str| line.starts_with("      gas         under ");
        let has_gas_report = before.lines().any(is_gas_report);
        let now = tested(current(), &plugin);
        let now: String = now.split_inclusive('\n').filter(|line| has_gas_report || !is_gas_report(line)).collect();
        assert_eq!(now, before, "{}", plugin.display());
    }
}

/// Folder, language and template of each new project.
const PROJECTS: [(&str, &str, &str); 16] = [
    ("go", "go", "plain"),
    ("go-onchain-observe", "go", "onchain,observe"),
    ("go-state", "go", "state"),
    ("js", "js", "plain"),
    ("js-onchain-observe", "js", "onchain,observe"),
    ("js-state", "js", "state"),
    ("python", "python", "plain"),
    ("python-onchain-observe", "python", "onchain,observe"),
    ("python-state", "python", "state"),
    ("rust", "rust", "plain"),
    ("rust-keeper", "rust", "keeper"),
    ("rust-observe", "rust", "observe"),
    ("rust-onchain", "rust", "onchain"),
    ("rust-onchain-observe", "rust", "onchain,observe"),
    ("rust-paid", "rust", "paid"),
    ("rust-state", "rust", "state"),
];

/// The stage `templates` builds and runs them.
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
