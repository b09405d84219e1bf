//! Shared state with four node processes, judged by a script that replays the token's logs; and the template in each language.

pub mod points;
mod replay;
mod setup;
mod templates;
mod timing;

use std::path::Path;

use eigenshift_engine::status::{Cause, StatePage, StateProof};
use eigenshift_testing::process::alone;
use serde_json::json;

use self::points::{AVS, Points, holderCall};
use crate::nodes::{BASE_BLOCK_INTERVAL, OPERATORS};

/// Kills two nodes while a step is open, so that no threshold is left. One finds its files truncated, the other altered.
async fn crash_and_damage(points: &mut Points) {
    points.scatter(&[300]).await;
    let damages: [fn(&mut Vec<u8>); 2] = [|file| file.truncate(file.len() / 2), |file| file[100] ^= 1];
    for (number, damage) in (1..).zip(damages) {
        points.cluster.operators.remove(&number).unwrap().kill();
        for path in points.files(number) {
            let mut file = std::fs::read(&path).unwrap();
            damage(&mut file);
            std::fs::write(path, file).unwrap();
        }
    }
    points.scatter(&[50]).await;
    for number in [1, 2] {
        points.cluster.restart(number).await;
    }
    points.settle().await;
    for number in [1, 2] {
        let log = points.workspace().node(number).logged();
        assert!(log.contains("shared map downloaded"), "{log}");
    }
}

fn list(points: &Points, query: &str) -> StatePage {
    let reply = points.workspace().page(3, &format!("/v1/avs/{AVS}/state?{query}")).unwrap();
    serde_json::from_str(reply.rsplit_once("\r\n\r\n").unwrap().1).expect(&reply)
}

/// Changes the map between two pages. No block becomes final meanwhile, so the node keeps the listed version.
async fn list_during_a_change(points: &mut Points) {
    let before = list(points, "limit=200");
    let first = list(points, "limit=100");
    points.scatter_and_pause(&[200]).await;
    let root = points.mine_until_covered().await.root;
    points.until_held(3, root, 1).await;
    let second = list(points, &format!("limit=100&root={}&cursor={}", first.root, first.cursor.unwrap()));
    assert_ne!(list(points, "limit=200").entries[100..], second.entries[..]);
    assert_eq!((second.root, [first.entries, second.entries].concat()), (before.root, before.entries));
    points.workspace().set_mining(true);
    points.settle().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long-running: `cargo xtask test features`"]
async fn feature_the_root_equals_a_replay_after_a_block_of_6000_transfers_and_a_crash_with_damaged_files() {
    let _alone = alone();
    let workspace = Points::workspace_with_blocks(BASE_BLOCK_INTERVAL).await;
    let mut points = Points::start_at(workspace, 300, 2_500).await;
    points.scatter(&[3_000; 2]).await;
    points.settle().await;
    assert!(
        points.checkpoints().await.iter().any(|checkpoint| checkpoint.nextLog > 0),
        "no step ended inside the block"
    );
    list_during_a_change(&mut points).await;
    let exported = replay::export(&points).await;
    crash_and_damage(&mut points).await;
    replay::later_steps_give_the_chains_roots(&points, exported).await;

    let workspace = points.workspace();
    let holder = points.read(points.token, holderCall { number: 7.try_into().unwrap() }).await;
    let printed = workspace.command(3, &["state", "get", &holder.to_string(), "--json"]).success();
    let entry: StateProof = serde_json::from_str(&printed).unwrap();
    assert!(!points.claim(holder, &entry).await.is_zero());
    workspace.command(3, &["state", "export", "exported.map", "--root", &entry.root.to_string()]).success();
    let exported = std::fs::read(workspace.folder.path().join("exported.map")).unwrap();
    assert!(points.files(3).iter().any(|path| std::fs::read(path).is_ok_and(|file| file == exported)));
    let absent = workspace.command(3, &["state", "get", "1"]);
    assert!(absent.code == Some(1) && absent.err.contains("unknown-state-key"), "{absent:#?}");
    let status = workspace.command(3, &["status"]).success();
    assert!(status.contains(&format!("the shared map has the root {}", entry.root)), "{status}");
    let metrics = workspace.page(3, "/metrics").unwrap();
    assert!(metrics.contains(&format!("eigenshift_state_held{{avs=\"{AVS}\"}} 1")), "{metrics}");
}

/// Replaces transfers that an answered step has covered with others.
async fn reorg(points: &mut Points) {
    points.workspace().set_mining(false);
    let snapshot = points.workspace().chain_node.rpc("evm_snapshot", json!([])).unwrap();
    let transfers = points.transfers;
    points.scatter_and_pause(&[100]).await;
    let orphaned = points.mine_until_covered().await.root;
    points.workspace().drop_transactions().await;
    assert_eq!(points.workspace().chain_node.rpc("evm_revert", json!([snapshot])).unwrap(), true);
    points.transfers = transfers;
    points.scatter(&[70]).await;
    points.settle().await;
    assert_ne!(points.checkpoint().await.root, orphaned);
}

/// Lets a step expire while two operators have no endpoint.
async fn expire(points: &mut Points) {
    points.set_window(2).await;
    (1..=2).for_each(|number| points.workspace().set_chain(number, false));
    points.scatter(&[100]).await;
    points.until_asked(|step| step.misses > 0).await;
    points.set_window(Points::WINDOW_SECONDS).await;
    (1..=2).for_each(|number| points.workspace().set_chain(number, true));
    points.settle().await;
}

/// Deploys a version with smaller steps, while transfers wait.
async fn swap(points: &mut Points) {
    let folder = points.workspace().folder.path().join("next");
    std::fs::create_dir(&folder).unwrap();
    points.write_bundle(&folder, "0.2.0", 333);
    points.scatter(&[1_000]).await;
    let workspace = points.workspace();
    workspace.command(2, &["plugin", "deploy", "next/plugin.wasm", "--publisher-key", "publisher.key"]).success();
    let is_active = async || workspace.status(2).await.filter(|status| status.bundles.activations == 1);
    workspace.until("the new version is active", is_active).await;
    let before = points.checkpoints().await.len();
    points.scatter(&[333; 3]).await;
    points.settle().await;
    // Other transactions in the block, or earlier transfers in the step, can shift the first step's end.
    let ends = Vec::from_iter(points.checkpoints().await[before..].iter().map(|end| (end.nextBlock, end.nextLog)));
    assert!(ends.windows(2).any(|pair| pair[1] == (pair[0].0, pair[0].1 + 333)), "{ends:?}");
}

fn copy_files(files: &[impl AsRef<Path>], to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for file in files.iter().map(AsRef::as_ref) {
        std::fs::copy(file, to.join(file.file_name().unwrap())).unwrap();
    }
}

/// All copies are lost. The nodes abstain and say why, until one of them gets a backup.
async fn restore(points: &mut Points) {
    let backup = tempfile::tempdir().unwrap();
    std::mem::take(&mut points.cluster.operators).into_values().for_each(|mut node| node.kill());
    copy_files(&points.files(1), backup.path());
    for number in 1..=OPERATORS {
        std::fs::remove_dir_all(points.folder(number)).unwrap();
        let node = points.workspace().start(number);
        points.cluster.operators.insert(number, node);
    }
    points.scatter(&[100]).await;
    let workspace = points.workspace();
    let is_diagnosed = async || {
        let status = workspace.status(2).await?;
        status
            .questions
            .groups
            .iter()
            .any(|group| group.diagnosis.cause == Cause::StateMissing)
            .then_some(status.state?)
    };
    let state = workspace.until("the missing map is diagnosed", is_diagnosed).await;
    assert!(state.holders.is_empty() && state.keys.is_none(), "{state:?}");
    assert!(workspace.command(2, &["state", "get", "1"]).err.contains("state-missing"));
    let node = workspace.status(3).await.unwrap().node.to_string();
    for words in [["cluster", "remove", &node], ["avs", "pause", AVS]] {
        assert!(workspace.command(2, &words).err.contains("should keep the folder `state`"));
    }
    workspace.command(2, &["avs", "resume", AVS]).success();
    copy_files(&eigenshift_testing::nodes::files(backup.path()), &points.folder(4));
    points.settle().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long-running: `cargo xtask test long`"]
async fn long_the_root_equals_a_replay_after_a_crash_a_reorg_an_expiry_a_swap_a_restore_and_new_operators() {
    let _alone = alone();
    let mut points = Points::start(300, 2_500).await;
    points.scatter(&[500]).await;
    points.settle().await;
    crash_and_damage(&mut points).await;
    reorg(&mut points).await;
    expire(&mut points).await;
    swap(&mut points).await;
    restore(&mut points).await;
    for number in 1..=OPERATORS {
        points.replace_operator(number).await;
        points.scatter(&[100]).await;
        points.settle().await;
    }
    let has_one_version = async || (1..=OPERATORS).all(|number| points.files(number).len() == 1).then_some(());
    points.workspace().until("the old versions are deleted", has_one_version).await;
}
