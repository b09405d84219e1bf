//! A team without a node or a token finds out why its questions are stuck.

use std::path::Path;
use std::time::Duration;

use alloy_primitives::{Address, B256};
use eigenshift_engine::status::Cause;
use eigenshift_testing::chain::web3signer::serve;
use eigenshift_testing::process::{Finished, finish, of_release};
use serde_json::Value;

use super::team::{HIT, Team};
use crate::author::failed;
use crate::nodes::OPERATORS;
use crate::operators::write;
use crate::program::{PROGRAM, eigenshift};

const TIMEOUT: Duration = Duration::from_secs(300);
const DESCRIPTOR: &str = "descriptor.toml";

/// Lists all members, and one that fails every request.
async fn write_descriptor(team: &Team) {
    let workspace = &team.cluster.workspace;
    let status = workspace.status(1).await.unwrap();
    let broken = serve(|_, _| (503, String::new())).await;
    let join: Vec<String> =
        (1..=OPERATORS).map(|number| workspace.url(number)).chain([format!("http://{broken}")]).collect();
    let text = format!(
        "format = 1\nid = '{}'\nchain-id = {}\nservice-manager = '{}'\nregistry = '{}'\npublishers = ['{}']\n\
         plugin = 'oci://registry.invalid/plugin@sha256:{}'\njoin = {join:?}\n",
        status.service.avs,
        status.service.chain_id,
        status.service.service_manager,
        workspace.registry,
        Address::repeat_byte(1),
        "1".repeat(64),
    );
    write(workspace.folder.path(), DESCRIPTOR, &text);
}

fn task(team: &Team, words: &[&str]) -> Finished {
    let mut command = eigenshift(team.cluster.workspace.folder.path(), ["task"]);
    finish(command.args(words).args(["--for", DESCRIPTOR]), TIMEOUT)
}

/// Expects [`HIT`] questions on which the active version panics. Returns the transaction of one.
pub async fn find_and_replay_the_panic(team: &Team) -> B256 {
    let workspace = &team.cluster.workspace;
    write_descriptor(team).await;
    let group = format!("{HIT} stuck: {} (panic)", Cause::Panic.title());
    let is_diagnosed = |said: &String| said.contains(&group) && said.contains("4 of 5 members replied, and they agree");
    let list = async || Some(task(team, &["questions"]).success()).filter(is_diagnosed);
    let said = workspace.until("the members agree on the cause", list).await;
    assert!(said.contains("who must act: the AVS's team"), "{said}");
    let said = workspace.command(1, &["status"]).success();
    assert!(said.lines().nth(1).unwrap().contains(Cause::Panic.title()), "{said}");

    let page: Value =
        serde_json::from_str(&task(team, &["questions", "--cause", "panic", "--json"]).success()).unwrap();
    assert_eq!(page["total"], HIT, "{page}");
    let tx = page["rows"][0]["tx"].as_str().unwrap();
    let said = task(team, &["explain", tx]).success();
    assert!(said.contains("no response (panic)") && said.contains(tx), "{said}");
    assert!(said.contains("  request: ") && !said.contains("(not decoded)"), "{said}");

    // The workspace's folder has the plugin, and the manifest of the version that was shipped last.
    let mut shell = of_release(Path::new("sh"), workspace.folder.path(), ["-c", said.lines().next_back().unwrap()]);
    let path = format!("{}:{}", Path::new(PROGRAM).parent().unwrap().display(), std::env::var("PATH").unwrap());
    let replayed = finish(shell.env("PATH", path).env("RPC_URL", workspace.chain_node.url()), TIMEOUT);
    failed(&replayed, "tasks-failed");
    assert!(replayed.out.contains("plugin-trap"), "{replayed:#?}");

    let unknown = B256::repeat_byte(7).to_string();
    let said = failed(&task(team, &["explain", &unknown]), "question-not-found");
    assert!(said.trim_end().ends_with(&format!("--tx {unknown}")), "{said}");
    let start_block = said.split_once("`start-block` (").unwrap().1;
    assert!(start_block.starts_with(|first: char| first.is_ascii_digit()), "{said}");
    tx.parse().unwrap()
}

pub async fn find_the_answer(team: &Team, tx: B256) {
    let tx = tx.to_string();
    let explain = async || task(team, &["explain", &tx]).success().contains("answered in transaction 0x").then_some(());
    team.cluster.workspace.until("the story ends with the answer", explain).await;
}
