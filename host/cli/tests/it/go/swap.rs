//! The same AVS in Rust and in Go: both sign the same digests, and each replaces the other while tasks run.

use alloy_primitives::{B256, U256};
use eigenshift_chain::{Chain, Wallet};
use eigenshift_plugin::files;
use eigenshift_testing::process::alone;
use eigenshift_testing::{components, root};

use super::questions::{Contract, Questions, test_components};
use crate::cluster::Cluster;
use crate::nodes::{OPERATORS, Workspace};

const SQUARES: Contract = Contract {
    artifact: "plugins/templates/squares/rust/contracts/out/Squares.json",
    ask: "ask(uint256)",
    answered: "Answered(uint32,bytes)",
};

const RUST: &str = "rust.wasm";
const GO: &str = "go.wasm";
const PUBLISHER_KEY: [u8; 32] = [0x51; 32];
const OPEN_QUESTIONS: u32 = 4;

/// Writes both components, the manifest that they share, and the publisher's key.
fn write_files(workspace: &Workspace, go: &[u8]) {
    let folder = workspace.folder.path();
    std::fs::write(folder.join(GO), go).unwrap();
    std::fs::copy(components().join("squares-avs.wasm"), folder.join(RUST)).unwrap();
    std::fs::copy(components().join("squares-avs.avs.toml"), folder.join("avs.toml")).unwrap();
    std::fs::write(folder.join("publisher.key"), hex::encode(PUBLISHER_KEY)).unwrap();
}

/// Counts the operators' mined transactions, including reverted ones.
async fn transactions(workspace: &Workspace) -> u64 {
    let mut count = 0;
    for member in workspace.status(1).await.unwrap().members {
        count += workspace.chain.transaction_count(member.operator).await.unwrap();
    }
    count
}

/// Deploys a component, with questions open until it is active on all nodes. Then lets it answer some more.
async fn replace(workspace: &Workspace, questions: &mut Questions, component: &str, activations: u64) {
    let folder = workspace.folder.path();
    questions.keep_open(OPEN_QUESTIONS).await;
    workspace.command(2, &["plugin", "deploy", component, "--publisher-key", "publisher.key"]).success();
    // The command has completed the manifest.
    let digest = files::bundle(&folder.join(component), &folder.join("avs.toml")).unwrap().digest();
    for number in 1..=OPERATORS {
        let is_active = async || {
            questions.keep_open(OPEN_QUESTIONS).await;
            workspace.status(number).await.filter(|status| status.bundles.active == digest)
        };
        workspace.until(&format!("operator {number} runs {component}"), is_active).await;
    }
    questions.ask_and_wait(workspace, OPEN_QUESTIONS, OPEN_QUESTIONS).await;
    for number in 1..=OPERATORS {
        let bundles = workspace.status(number).await.unwrap().bundles;
        assert_eq!((bundles.active, bundles.activations), (digest, activations), "{bundles:#?}");
        assert!(bundles.no_answers.is_empty() && bundles.disagreements.is_empty(), "{bundles:#?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Go: run `cargo xtask test go`"]
async fn rust_and_go_sign_equal_digests_and_replace_each_other_while_each_question_is_answered_once() {
    let mut go = eigenshift_build::go::build(&root().join("plugins/templates/squares/go")).unwrap();
    eigenshift_build::mark(&mut go, eigenshift_plugin::base::HOSTED_IMPORT).unwrap();
    let _alone = alone();
    let workspace = Workspace::new().await;
    write_files(&workspace, &go);
    // The command fails if their responses or digests differ. Later, the contract computes each digest itself.
    test_components(&workspace, &[RUST, GO], &root().join("plugins/templates/squares/rust/tasks.toml"));

    let mut questions = Questions::deploy(&workspace, SQUARES, RUST).await;
    let publishers = vec![Wallet::from_bytes(&PUBLISHER_KEY).unwrap().address().to_string()];
    (1..=OPERATORS).for_each(|number| workspace.set(number, "publishers", publishers.clone()));
    workspace.set(1, "cluster", toml::Table::from_iter([("publishers".to_owned(), publishers.into())]));
    let cluster = Cluster::start_at(workspace).await;
    let workspace = &cluster.workspace;
    let before = transactions(workspace).await;

    questions.ask_and_wait(workspace, OPEN_QUESTIONS, OPEN_QUESTIONS).await;
    replace(workspace, &mut questions, GO, 1).await;
    replace(workspace, &mut questions, RUST, 2).await;

    questions.check(|number| B256::from(U256::from(number) * U256::from(number))).await;
    // The contract reverts a second answer, so only the transactions show one. On a busy machine, a task can pass to another
    // aggregator, which may send the answer again.
    let sent = transactions(workspace).await - before;
    let reassigned: u64 = workspace.tasks(1).await.unwrap().iter().map(|task| task.assignment_epoch).sum();
    let asked = u64::from(questions.asked);
    assert!(sent <= asked + reassigned, "{sent} transactions for {asked} questions and {reassigned} reassignments");
}
