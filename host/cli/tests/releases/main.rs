//! What a release stored and answered is still good.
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

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use eigenshift_testing::{process, root};

use node::{Answered, Chain, Node};

const RELEASE: &str = "0.1";

/// The program of this checkout, or of the release whose files are written.
fn eigenshift<A: AsRef<OsStr>>(folder: &Path, arguments: impl IntoIterator<Item = A>) -> Command {
    let program = std::env::var_os("EIGENSHIFT_PROGRAM").unwrap_or_else(|| env!("CARGO_BIN_EXE_eigenshift").into());
    let mut command = Command::new(program);
    command.args(arguments).current_dir(folder).env_remove("RUST_LOG");
    command
}

/// The files of the release.
fn frozen() -> PathBuf {
    root().join("testing/releases").join(RELEASE)
}

fn run(command: &mut Command) {
    assert!(command.status().unwrap().success(), "{command:?}");
}

/// Packs the data of a node, and what a test needs beside them. A plugin's machine code belongs to the processor, and is made again.
fn pack(folder: &Path, archive: &str) {
    let mut tar = Command::new("tar");
    tar.args(["--sort=name", "--owner=0", "--group=0", "--exclude=data/plugins", "-I", "gzip -9", "-C"]).arg(folder);
    run(tar.arg("-cf").arg(frozen().join(archive)).args(["answered.json", "chain.json", "data"]));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "`cargo xtask freeze` runs this with the program of a release"]
async fn leaves_the_files_of_a_node() {
    for name in PLUGINS {
        std::fs::write(plugin(name).join("tested.txt"), tested(name)).unwrap();
    }
    let folder = tempfile::tempdir().unwrap();
    let chain = Chain::start(None).await;
    chain.leave_stake_only_to_the_first().await;
    let mut node = Node::new(folder.path(), &chain);
    node.start(&["--found", "price-oracle"]);
    for number in 0..4 {
        node.answer(&format!("request-{number}")).await;
    }
    std::fs::write(frozen().join("answers.txt"), answers::lines(&node).join("\n") + "\n").unwrap();
    let keep = async |archive: &str, answered: Vec<Answered>| {
        std::fs::write(folder.path().join("chain.json"), chain.dump().await).unwrap();
        std::fs::write(folder.path().join("answered.json"), serde_json::to_vec(&answered).unwrap()).unwrap();
        pack(folder.path(), archive);
    };
    let answered = node.answered();
    node.stop();
    keep("stopped.tar.gz", answered).await;
    node.start(&[]);
    for number in 4..7 {
        node.answer(&format!("request-{number}")).await;
    }
    let answered = node.answered();
    node.kill();
    keep("killed.tar.gz", answered).await;
}

/// Starts today's program on the files of a node, which was the only one of its cluster.
async fn goes_on(archive: &str) {
    let _alone = process::alone();
    let folder = tempfile::tempdir().unwrap();
    run(Command::new("tar").arg("-xzf").arg(frozen().join(archive)).arg("-C").arg(folder.path()));
    let chain = Chain::start(Some(&folder.path().join("chain.json"))).await;
    let answered: Vec<Answered> =
        serde_json::from_slice(&std::fs::read(folder.path().join("answered.json")).unwrap()).unwrap();
    let mut node = Node::new(folder.path(), &chain);
    node.start(&[]);
    node.until("it leads", |node| node.status()["leads"].as_bool().filter(|leads| *leads)).await;
    // The node can go on with a request that the release had no time for. So there may be a newer task already.
    let are_kept = |node: &Node| {
        let mut now = node.answered();
        let now = now.split_off(now.len().saturating_sub(answered.len()));
        let is_kept = |(now, before): (&Answered, &Answered)| {
            let fields = before.as_object().unwrap();
            fields.iter().all(|(name, value)| now.get(name) == Some(value))
        };
        assert!(now.len() == answered.len() && now.iter().zip(&answered).all(is_kept), "{now:#?}\n{answered:#?}");
    };
    are_kept(&node);
    node.answer("another-request").await;
    are_kept(&node);
    node.stop();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_of_0_1_that_was_stopped_goes_on() {
    goes_on("stopped.tar.gz").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_of_0_1_that_was_killed_goes_on() {
    goes_on("killed.tar.gz").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn http_answers_have_all_fields_and_metrics_of_0_1() {
    let _alone = process::alone();
    let folder = tempfile::tempdir().unwrap();
    let chain = Chain::start(None).await;
    chain.leave_stake_only_to_the_first().await;
    let mut node = Node::new(folder.path(), &chain);
    node.start(&["--found", "price-oracle"]);
    node.answer("request").await;
    let now = answers::lines(&node);
    let before = std::fs::read_to_string(frozen().join("answers.txt")).unwrap();
    let gone: Vec<&str> = before.lines().filter(|line| !answers::has(&now, line)).collect();
    assert!(gone.is_empty(), "programs that read the answers lose:\n{}", gone.join("\n"));
}

/// The configuration has every key of the release. Two values were called good, although one is mistyped, and no node took the
/// plugin with the other one.
#[test]
fn a_configuration_with_every_key_of_0_1_is_good() {
    let folder = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink(frozen().join("plugins"), folder.path().join("plugins")).unwrap();
    std::fs::create_dir(folder.path().join("config")).unwrap();
    for entry in std::fs::read_dir(frozen().join("config")).unwrap() {
        let entry = entry.unwrap();
        std::fs::copy(entry.path(), folder.path().join("config").join(entry.file_name())).unwrap();
    }
    let path = folder.path().join("config/every-key.toml");
    let check = || {
        let mut check = eigenshift(folder.path(), ["config", "check", "--config"]);
        process::finish(check.arg(&path), Duration::from_secs(60))
    };
    let said = check().refused();
    assert!(said.contains("line 26 (avs[0].verifier)") && said.contains("line 33 (manifest)"), "{said}");
    assert_eq!(said.lines().filter(|line| !line.starts_with("warning: ")).count(), 2, "{said}");
    let text = std::fs::read_to_string(&path).unwrap();
    let text = text.replace("7F9C33", "7f9C33").replace("max-value = \"0.1 ether\"", "max-value = \"0.5 ether\"");
    std::fs::write(&path, text).unwrap();
    assert_eq!(check().good(), "The configuration is good.\n");
}

const PLUGINS: [&str; 2] = ["incredible-squaring", "onchain-squares"];

fn plugin(name: &str) -> PathBuf {
    frozen().join("plugins").join(name)
}

/// Runs a plugin's recorded tasks. Returns what is printed about them, without the time that each took: the answers and the fuel.
fn tested(name: &str) -> String {
    let said = process::finish(&mut eigenshift(&plugin(name), ["plugin", "test"]), Duration::from_secs(120)).good();
    let lines = said.lines().map(|line| line.rsplit_once("  memory ").map_or(line, |(line, _)| line));
    lines.map(|line| format!("{line}\n")).collect()
}

#[test]
fn a_plugin_of_0_1_gives_the_same_answers_for_the_same_fuel() {
    for name in PLUGINS {
        assert_eq!(tested(name), std::fs::read_to_string(plugin(name).join("tested.txt")).unwrap(), "{name}");
    }
}
