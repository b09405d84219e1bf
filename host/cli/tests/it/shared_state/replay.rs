//! `plugin test` replays the steps of a running cluster from an exported map.

use std::path::Path;

use alloy_primitives::B256;
use alloy_sol_types::SolValue;
use eigenshift_state::{Checkpoint, Step};
use eigenshift_testing::process::{Finished, finish, of_release};
use eigenshift_testing::wait::STEP_TIMEOUT;

use super::points::{Answered, Asked, Points};
use crate::author::{failed, plugin};
use crate::program::PROGRAM;

/// The folder of the cluster's first plugin version.
const PROJECT: &str = "first";
const EXPORT: &str = "before.map";

/// Exports the current map, and returns its root.
pub async fn export(points: &Points) -> B256 {
    points.workspace().command(3, &["state", "export", &format!("{PROJECT}/{EXPORT}")]).success();
    points.checkpoint().await.root
}

/// Returns the transaction that asked each answered step, the root before it, and its result.
async fn steps(points: &Points) -> Vec<(String, B256, Checkpoint)> {
    let answers = points.logs::<Answered>().await;
    let questions = points.logs::<Asked>().await;
    let step = |answered: &Answered| {
        let (log, asked) = questions.iter().find(|(_, asked)| asked.index == answered.index).unwrap();
        let start = Step::abi_decode(&asked.question.request).unwrap().start.root;
        (log.tx.to_string(), start, Checkpoint::abi_decode(&answered.response).unwrap())
    };
    answers.iter().map(|(_, answered)| step(answered)).collect()
}

fn assert_gives(replayed: Finished, Checkpoint { root, nextBlock: block, nextLog: log }: Checkpoint) {
    let out = replayed.success();
    assert!(out.contains(&format!("response    root {root}, nextBlock {block}, nextLog {log};")), "{out}");
    assert!(!out.contains("      warning"), "{out}");
}

/// The map must have changed since the export with the root `exported`, and then have settled.
pub async fn later_steps_give_the_chains_roots(points: &Points, exported: B256) {
    let workspace = points.workspace();
    let project = workspace.folder.path().join(PROJECT);
    let url = workspace.chain_node.url().to_string();
    let replay = |tx: &str, flags: &[&str]| plugin(&project, &[&["test", "--rpc", &url, "--tx", tx], flags].concat());
    let changes = |(_, start, end): &(String, B256, Checkpoint)| *start == exported && end.root != exported;
    let (tx, _, end) = steps(points).await.into_iter().find(changes).unwrap();
    assert_gives(replay(&tx, &["--map", EXPORT]), end);
    assert!(failed(&replay(&tx, &[]), "map-mismatch").contains(&exported.to_string()));

    // Members may already have deleted any map but the current one.
    let current = points.checkpoint().await.root;
    let explain = async || {
        let (tx, _, end) = steps(points).await.pop().filter(|(_, start, _)| *start == current)?;
        let said = workspace.command(3, &["task", "explain", &tx]);
        (said.code == Some(0)).then_some((tx, end, said.out))
    };
    let (tx, end, said) = workspace.until("a step from the current map is explained", explain).await;
    let commands = said.split_once("for each secret:\n").unwrap().1;
    let path = format!("{}:{}", Path::new(PROGRAM).parent().unwrap().display(), std::env::var("PATH").unwrap());
    let mut shell = of_release(Path::new("sh"), &project, ["-c", commands]);
    assert_gives(finish(shell.env("PATH", path).env("RPC_URL", &url), STEP_TIMEOUT), end);
    assert!(failed(&replay(&tx, &["--map", EXPORT]), "map-mismatch").contains(&exported.to_string()));
}
