//! Questions outlive the operator table and the signing keys of their block.

use std::sync::atomic::Ordering;

use eigenshift_chain::Chain;
use eigenshift_engine::status::{Questions, TaskStatus};
use eigenshift_testing::process::alone;

use super::workspace::{TOKENS, Workspace, signing_key, write_key};
use super::{check_signers, register_four_operators, start_four_nodes, start_nodes};
use crate::machines::wallet;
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
async fn long_an_unlock_moves_a_question_to_a_later_table_while_its_own_is_still_accepted() {
    let _alone = alone();
    let workspace = Workspace::with_operator_set().await;
    let testbed = &workspace.testbed;
    let machines = register_four_operators(&workspace).await;
    // Later, the nodes would compete for these accounts' nonces.
    for operator in [1, 3] {
        workspace.core.deposit(&workspace.fund(&wallet(operator)).await, 2 * TOKENS).await.unwrap();
    }
    let mut machines = start_nodes(&workspace, machines).await;
    let _mining = testbed.mine();
    testbed.voters(&machines).await;

    // The two operators that still sign have half of the first table's stake, and three quarters of the next one's.
    machines[3].stop();
    workspace.is_signer_up.store(false, Ordering::SeqCst);
    let signing = [&machines[0], &machines[2]];
    let index = workspace.ask().await;
    let path = format!("tasks/{index}");
    for machine in signing {
        testbed.until("the question has a task", async || testbed.get::<TaskStatus>(machine, &path).await).await;
    }
    workspace.transport_table().await;
    let said = signing[0].command(&["operator", "status"]).success();
    let time = said.lines().find_map(|line| line.strip_prefix("reference timestamp of that table  ")).unwrap();
    let has_failed = async || {
        let listed: Questions = testbed.get(signing[0], "questions").await?;
        listed.open.into_iter().find(|open| open.task == Some(index) && open.attempts > 0)
    };
    testbed.until("an attempt has failed", has_failed).await;

    for (wrong, why) in [("1", "no open question needs this unlock"), ("4294967295", "no such operator table")] {
        let said = signing[0].command(&["task", "unlock", "--table", wrong, "--accept-two-answers"]).refused();
        assert!(said.contains(why), "{said}");
    }
    for machine in signing {
        assert!(!workspace.is_answered(index).await);
        machine.command(&["task", "unlock", "--table", time, "--accept-two-answers"]).success();
    }
    testbed.until("the contract has the answer", async || workspace.is_answered(index).await.then_some(())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long-running: `cargo xtask test long`"]
async fn long_an_unlock_gives_a_question_its_first_task_under_a_later_table() {
    let _alone = alone();
    let workspace = Workspace::with_operator_set().await;
    let testbed = &workspace.testbed;
    let mut machines = register_four_operators(&workspace).await;
    // Operator 4 never joins. It has half of the stake in the question's table, and a quarter in the next one.
    machines.truncate(3);
    workspace.core.deposit(&workspace.fund(&wallet(4)).await, 2 * TOKENS).await.unwrap();
    workspace.transport_table().await;
    for operator in 1..=3 {
        workspace.core.deposit(&workspace.fund(&wallet(operator)).await, 2 * TOKENS).await.unwrap();
    }
    let machines = start_nodes(&workspace, machines).await;
    let _mining = testbed.mine();
    testbed.voters(&machines).await;

    let index = workspace.ask().await;
    workspace.transport_table().await;
    let said = machines[0].command(&["operator", "status"]).success();
    let time = said.lines().find_map(|line| line.strip_prefix("reference timestamp of that table  ")).unwrap();
    for machine in &machines {
        // The plugin's timer may have asked earlier questions, which wait too.
        let is_deferred = async || {
            let listed: Questions = testbed.get(machine, "questions").await?;
            listed.open.into_iter().filter(|open| open.task.is_none()).nth(index as usize)
        };
        testbed.until("the question waits without a task", is_deferred).await;
    }
    for machine in &machines {
        assert!(!workspace.is_answered(index).await);
        machine.command(&["task", "unlock", "--table", time, "--accept-two-answers"]).success();
    }
    testbed.until("the contract has the answer", async || workspace.is_answered(index).await.then_some(())).await;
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
