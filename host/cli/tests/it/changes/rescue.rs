//! Questions that wait on nodes of an earlier release survive the upgrade, after which a fix answers them.

use eigenshift_engine::status::AvsStatus;
use eigenshift_testing::process::alone;
use eigenshift_testing::releases;

use crate::nodes::Workspace;
use crate::program::PROGRAM;
use crate::rescue::team::{HIT, NO_BUG, PLAIN, SHORT_ATTEMPTS, Team};

fn ledger_version(status: &AvsStatus) -> Option<u32> {
    status.settings.as_ref().map(|settings| settings.ledger_version)
}

/// Restarts a node with this release while a task runs.
async fn upgrade_node(team: &mut Team, number: usize) {
    team.ask(0).await;
    let cluster = &mut team.cluster;
    assert_eq!(cluster.operators.remove(&number).unwrap().stop(), Some(0));
    cluster.workspace.set(number, "settings-pause", "1s");
    cluster.restart(number).await;
    cluster.until_healthy(number).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the program of release 0.3: `cargo xtask test all-releases`"]
async fn a_cluster_of_0_3_upgrades_to_ledger_version_5_while_tasks_run_and_a_fix_answers_its_waiting_questions() {
    let _alone = alone();
    let mut workspace = Workspace::new().await;
    workspace.set_program(&releases::program("eigenshift"));
    let mut team = Team::start(workspace, PLAIN, "trap-in-on-task-request", SHORT_ATTEMPTS).await;
    team.ask(HIT).await;
    team.until_open(HIT).await;
    team.until_all("the questions wait", |status| status.questions.waiting >= HIT).await;

    team.cluster.workspace.set_program(PROGRAM.as_ref());
    for number in [1, 2, 3] {
        upgrade_node(&mut team, number).await;
    }
    // No configuration names a version, and the new default does not apply to a running cluster.
    team.until_all("the ledger version is still 4", |status| ledger_version(status) == Some(4)).await;
    let workspace = &team.cluster.workspace;
    let knows_releases = |status: &AvsStatus| status.members.iter().all(|member| member.release.is_some());
    workspace.until("the releases are known", async || workspace.status(1).await.filter(knows_releases)).await;
    let said = workspace.command(1, &["cluster", "upgrade"]).success();
    assert!(said.contains("ledger version: 4 -> 5") && said.contains("does not support ledger version 5"), "{said}");
    upgrade_node(&mut team, 4).await;

    let Team { cluster, contract, .. } = &mut team;
    let workspace = &cluster.workspace;
    let is_upgraded = async || {
        if contract.count_open(workspace).await <= HIT + 1 {
            contract.ask(workspace, 1).await;
        }
        workspace.status(1).await.filter(|status| ledger_version(status) == Some(5))
    };
    workspace.until("the ledger version is 5", is_upgraded).await;
    team.until_open(HIT).await;

    team.ship(NO_BUG).await;
    team.until_rescued("a trap on release 0.3, from the fix's activation").await;
    assert_eq!(team.max_digests_per_task(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the program of another release: `cargo xtask mixed`"]
async fn a_fix_answers_questions_that_waited_on_nodes_since_0_4_while_half_of_them_are_upgraded() {
    let _alone = alone();
    let mut workspace = Workspace::new().await;
    workspace.set_program(&releases::program("eigenshift"));
    let mut team = Team::start(workspace, PLAIN, "trap-in-on-task-request", SHORT_ATTEMPTS).await;
    team.ask(HIT).await;
    team.until_open(HIT).await;
    team.until_all("the questions wait", |status| status.questions.waiting >= HIT).await;

    team.cluster.workspace.set_program(PROGRAM.as_ref());
    // A certificate needs three operators, so both releases sign each answer.
    for number in [1, 2] {
        upgrade_node(&mut team, number).await;
    }
    team.ship(NO_BUG).await;
    team.until_rescued("a trap on the earlier release, from the fix's activation").await;
    assert_eq!(team.max_digests_per_task(), 1);
}
