//! Node processes with ECDSA keys, on EigenLayer's own contracts. A task counts as answered only if the AVS's contract says so.
//!
//! All operators have the same stake, and a certificate needs three of four. So while one node is down, each other node must sign.

mod configuration;
mod rescue;
pub mod workspace;

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use eigenshift_engine::status::AvsStatus;
use eigenshift_testing::process::alone;

use self::workspace::{Avs, TOKENS, WITH_WEB3SIGNER, Workspace, signing_key, write_key};
use crate::machines::{Machine, wallet};
use crate::program::is_healthy_or_slow;

/// An operator that has no node.
const OUTSIDER: u8 = 9;

async fn start_four_nodes(workspace: &Workspace) -> Vec<Machine> {
    start_nodes(workspace, register_four_operators(workspace).await).await
}

async fn register_four_operators(workspace: &Workspace) -> Vec<Machine> {
    let mut machines = Vec::new();
    for operator in 1..=4 {
        let machine = workspace.register(operator, &machines).await;
        machines.push(machine);
    }
    workspace.transport_table().await;
    machines
}

async fn start_nodes(workspace: &Workspace, mut machines: Vec<Machine>) -> Vec<Machine> {
    machines[0].start(&["--bootstrap", workspace.testbed.id]);
    workspace.testbed.voters(&machines[..1]).await;
    machines[1..].iter_mut().for_each(|machine| machine.start(&[]));
    machines
}

/// Kills the leader just after a task's event. The other three answer that task and the next one. Then the leader returns.
async fn kill_leader(workspace: &Workspace, machines: &mut [Machine]) {
    let testbed = &workspace.testbed;
    let ids = testbed.voters(machines).await;
    let probe = async || testbed.get::<AvsStatus>(&machines[0], "status").await?.leader;
    let leader = testbed.until("there is a leader", probe).await;
    let position = ids.iter().position(|id| *id == leader).unwrap();
    workspace.ask().await;
    machines[position].kill();
    workspace.answer().await;
    machines[position].start(&[]);
    assert_eq!(testbed.voters(machines).await, ids);
}

/// Operator 4 leaves, and operator 5 joins.
async fn replace_operator(workspace: &Workspace, machines: &mut Vec<Machine>) {
    let testbed = &workspace.testbed;
    let mut leaving = machines.pop().unwrap();
    leaving.command(&["avs", "pause", testbed.id]).success();
    leaving.command(&["avs", "remove", testbed.id]).success();
    let said = leaving.command(&["operator", "deregister"]).success();
    assert!(said.contains("leave the AVS: done"), "{said}");
    leaving.stop();
    testbed.voters(machines).await;

    let mut joining = workspace.register(5, machines).await;
    workspace.transport_table().await;
    joining.start(&[]);
    machines.push(joining);
    testbed.voters(machines).await;
}

/// Runs the commands with which an operator checks its registration, its node, and a task's result.
async fn check_commands(workspace: &Workspace, machine: &Machine, task: u32) {
    let said = machine.command(&["operator", "status"]).success();
    let key = signing_key(machine.operator, 0).address();
    assert!(said.contains(&format!("signing key  {key}")) && said.ends_with("nothing is missing\n"), "{said}");

    let is_healthy = async || is_healthy_or_slow(&machine.command(&["doctor"])).then_some(());
    workspace.testbed.until("the doctor finds nothing bad", is_healthy).await;

    workspace.finalized(machine, task).await;
    let said = machine.command(&["task", "verify", &task.to_string()]).success();
    assert!(said.contains("verified: the digest 0x"), "{said}");
}

/// Waits for a task's answer, and checks that exactly the operators of these machines signed it.
async fn check_signers(workspace: &Workspace, machines: &[Machine], task: u32) {
    workspace.until_answered(task).await;
    let signers = BTreeSet::from_iter(workspace.finalized(&machines[0], task).await.signers);
    let expected: BTreeSet<_> = machines.iter().map(|machine| wallet(machine.operator).address()).collect();
    assert_eq!(signers, expected, "task {task}");
}

/// An operator replaces its key between a task's event and its answer. The task needs the old key, and the next one needs the new key.
async fn rotate_key(workspace: &Workspace, running: &mut [Machine]) {
    let position = running.iter().position(|machine| machine.operator != WITH_WEB3SIGNER).unwrap();
    let machine = &running[position];
    let new_key = signing_key(machine.operator, 1);
    // The running node keeps the key that it read when it started.
    write_key(machine, "signing.key", &new_key);
    let refused = machine.command(&["operator", "register"]);
    assert!(refused.code == Some(1) && refused.err.contains("--replace-key"), "{refused:?}");

    // Without the web3signer, the task stays one signature short.
    workspace.is_signer_up.store(false, Ordering::SeqCst);
    let task = workspace.ask().await;
    let replaced = machine.command(&["operator", "register", "--replace-key"]);
    assert!(replaced.err.contains("keep the old key in `retired-signing-keys`"), "{replaced:?}");
    let said = replaced.success();
    assert!(said.contains("replace the signing key: done"), "{said}");
    assert!(!workspace.is_answered(task).await);
    workspace.is_signer_up.store(true, Ordering::SeqCst);
    check_signers(workspace, running, task).await;

    running[position].stop();
    running[position].start(&[]);
    check_signers(workspace, running, workspace.ask().await).await;
    let said = running[position].command(&["operator", "status"]).success();
    assert!(said.contains(&format!("registered signing key  {}", new_key.address())), "{said}");
}

async fn answers_are_accepted_while_members_change(workspace: Workspace) {
    let mut machines = start_four_nodes(&workspace).await;
    let _mining = workspace.testbed.mine();
    workspace.testbed.voters(&machines).await;
    workspace.answer().await;

    kill_leader(&workspace, &mut machines).await;

    let remote = machines.iter().position(|machine| machine.operator == WITH_WEB3SIGNER).unwrap();
    machines[remote].stop();
    machines[remote].start(&[]);
    workspace.testbed.voters(&machines).await;

    replace_operator(&workspace, &mut machines).await;
    let task = workspace.answer().await;
    for machine in [&machines[remote], machines.last().unwrap()] {
        check_commands(&workspace, machine, task).await;
    }

    // From here on, each answer needs the key in the web3signer and that of the new operator.
    machines[0].stop();
    let running = &mut machines[1..];
    check_signers(&workspace, running, workspace.ask().await).await;

    if let Avs::StakeRegistry(avs) = &workspace.avs {
        // The registry asks for no proof of possession.
        let outsider = wallet(OUTSIDER);
        let members_key = signing_key(running[2].operator, 0).address();
        avs.enrol(&workspace.core, &workspace.fund(&outsider).await, members_key, TOKENS / 10).await;
        let task = workspace.ask().await;
        check_signers(&workspace, running, task).await;
        assert_eq!(workspace.finalized(&running[0], task).await.operators, 5, "the outsider is in the set");

        rotate_key(&workspace, running).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_sets_verifier_accepts_every_answer_while_members_change() {
    let _alone = alone();
    answers_are_accepted_while_members_change(Workspace::with_operator_set().await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stake_registry_accepts_every_answer_while_members_and_keys_change() {
    let _alone = alone();
    answers_are_accepted_while_members_change(Workspace::with_stake_registry().await).await;
}
