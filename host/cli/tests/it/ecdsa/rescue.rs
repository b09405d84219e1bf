//! Questions outlive the operator table and the signing keys of their block.

use std::sync::atomic::Ordering;

use eigenshift_chain::Chain;
use eigenshift_testing::process::alone;

use super::workspace::{Workspace, signing_key, write_key};
use super::{check_signers, start_four_nodes};
use crate::operators::write;

/// The test waits this long: after a jump of the chain's time, nodes would distrust their clocks.
const MAX_TABLE_AGE_SECONDS: u32 = 45;

async fn chain_time(workspace: &Workspace) -> u64 {
    workspace.testbed.chain.head().await.unwrap().timestamp
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long-running: `cargo xtask test long`"]
async fn long_the_next_table_answers_questions_whose_table_expired_or_was_already_stale() {
    let _alone = alone();
    let workspace = Workspace::with_max_table_age(MAX_TABLE_AGE_SECONDS).await;
    let testbed = &workspace.testbed;
    let mut machines = start_four_nodes(&workspace).await;
    let _mining = testbed.mine();
    let mut expires_at = chain_time(&workspace).await + u64::from(MAX_TABLE_AGE_SECONDS);
    testbed.voters(&machines).await;

    // Only two operators can sign under the first table, and the answer will need both of them again.
    machines[3].stop();
    workspace.is_signer_up.store(false, Ordering::SeqCst);
    let partly_signed = workspace.ask().await;
    testbed.until("the table expires", async || (chain_time(&workspace).await > expires_at).then_some(())).await;
    let without_table = workspace.ask().await;
    workspace.is_signer_up.store(true, Ordering::SeqCst);
    assert!(!workspace.is_answered(partly_signed).await && !workspace.is_answered(without_table).await);

    for index in [partly_signed, without_table] {
        let is_answered = async || {
            // On a slow machine, the next table expires too.
            if chain_time(&workspace).await > expires_at {
                workspace.transport_table().await;
                expires_at = chain_time(&workspace).await + u64::from(MAX_TABLE_AGE_SECONDS);
            }
            workspace.is_answered(index).await.then_some(())
        };
        testbed.until(&format!("the contract has the answer to task {index}"), is_answered).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long-running: `cargo xtask test long`"]
async fn long_a_retired_key_signs_the_questions_from_before_its_rotation() {
    let _alone = alone();
    let workspace = Workspace::with_stake_registry().await;
    let mut machines = start_four_nodes(&workspace).await;
    let _mining = workspace.testbed.mine();
    workspace.testbed.voters(&machines).await;
    workspace.answer().await;

    // Without operator 1, each answer needs operator 4, which first sees the question after its rotation.
    machines[0].stop();
    let rotating = &mut machines[3];
    rotating.stop();
    let earlier = workspace.ask().await;
    write_key(rotating, "retired.key", &signing_key(rotating.operator, 0));
    write_key(rotating, "signing.key", &signing_key(rotating.operator, 1));
    let said = rotating.command(&["operator", "register", "--replace-key"]).success();
    assert!(said.contains("replace the signing key: done"), "{said}");
    let config = rotating.read("eigenshift.toml") + "retired-signing-keys = [\"retired.key\"]\n";
    write(&rotating.folder, "eigenshift.toml", &config);
    rotating.start(&[]);

    check_signers(&workspace, &machines[1..], earlier).await;
    check_signers(&workspace, &machines[1..], workspace.ask().await).await;
}
