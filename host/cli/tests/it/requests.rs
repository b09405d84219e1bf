//! What commands ask of running nodes, as people type it.

use std::process::Stdio;

use eigenshift_testing::components;
use eigenshift_testing::process::alone;

use crate::cluster::Cluster;
use crate::nodes::{OPERATORS, Workspace};
use crate::program::eigenshift;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running: `cargo xtask test long`"]
async fn long_a_single_node_on_the_default_port_leads_and_reports_its_limits() {
    let _alone = alone();
    let workspace = Workspace::new().await;
    workspace.edit(1, |config| config["node"]["raft-url"] = "https://127.4.4.3".into());
    let _bootstrap_node = workspace.start(1);
    workspace
        .until("the bootstrap node leads", async || workspace.status(1).await.filter(|it| it.leader == Some(it.node)))
        .await;
    let refused = workspace.command(1, &["cluster", "rotate"]).refused();
    assert!(refused.contains("no other member can take over"), "{refused}");

    // As `eigenshift status | head -0` does.
    for words in [&["status"][..], &["avs", "list"], &["plugin", "list"]] {
        assert!(!workspace.command(1, words).success().is_empty());
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let mut command = eigenshift(workspace.folder.path(), words);
        let ended = command.arg("--config").arg(workspace.config(1)).stdout(writer).stderr(Stdio::piped()).output();
        assert_eq!(String::from_utf8(ended.unwrap().stderr).unwrap(), "", "{words:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_is_encoded_by_schema_and_invalid_input_creates_no_task() {
    let _alone = alone();
    let workspace = Workspace::new().await;
    let file = |ending: &str| format!("{}/incredible-squaring.{ending}", components().display());
    for number in 1..=OPERATORS {
        workspace.set(number, "component", file("wasm"));
        workspace.set(number, "manifest", file("avs.toml"));
        workspace.set(number, "secrets", toml::Table::new());
    }
    let cluster = Cluster::start_at(workspace).await;
    let send = |text| cluster.workspace.command(2, &["task", "send", text, "--wait"]);
    for (text, why) in [("twelve", "write (uint256 numberToBeSquared)"), ("0x", "uint256 numberToBeSquared")] {
        let refused = send(text).refused();
        assert!(refused.contains(why), "{refused}");
    }
    for (text, task) in [("12", "task 0\n"), ("0x0c", "task 1\n")] {
        let said = send(text).success();
        assert!(said.starts_with(task) && said.contains("numberSquared 144"), "{said}");
    }
}
