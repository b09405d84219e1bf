//! Questions that wait on nodes of an earlier release survive the upgrade, after which a fix answers them.

use eigenshift_testing::process::alone;
use eigenshift_testing::releases;

use crate::nodes::Workspace;
use crate::program::PROGRAM;
use crate::rescue::team::{HIT, NO_BUG, PLAIN, SHORT_ATTEMPTS, Team};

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
#[ignore = "needs the program of another release: `cargo xtask mixed`"]
async fn a_fix_answers_questions_that_waited_on_nodes_of_the_previous_release_while_half_of_them_are_upgraded() {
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
