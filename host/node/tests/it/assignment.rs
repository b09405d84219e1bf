//! Rotation mode `assignment`: the log names an aggregator for each task. It may be a member that does not lead or
//! vote.

use std::collections::BTreeSet;
use std::time::Duration;

use eigenshift_ledger::settings::Mode;
use eigenshift_ledger::{Settings, State};
use eigenshift_testing::cluster::{Cluster, Plan, wait, within};
use eigenshift_types::Outcome;

fn assignment(settings: &mut Settings) {
    settings.rotation.mode = Mode::Assignment;
    settings.max_open_tasks = 16;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_aggregator_is_replaced_and_its_task_is_done_once() {
    let mut cluster = Cluster::start(Plan { settings: assignment, failover: true, ..Plan::of(4) }).await;
    let leader = cluster.leader().await;
    cluster.hold_answers();
    // The operators take turns, so at least one of two tasks in a row goes to an operator that does not lead.
    let mut given = None;
    for number in 0..2 {
        let index = cluster.request(&format!("task-{number}"), vec![number]).await;
        let aggregator = cluster.handle(leader).read(|state| state.tasks[&index].aggregator);
        let aggregator = cluster.number_of(aggregator).unwrap();
        if aggregator != leader {
            given = Some((index, aggregator));
        }
    }
    let (index, aggregator) = given.unwrap();
    let dead = cluster.handle(aggregator).identity().node;
    for number in cluster.live() {
        within("every operator is at work", cluster.operators[number].probe.wait_calls(2)).await;
    }
    cluster.kill(aggregator);
    cluster.release_answers();
    let (task, outcome) = cluster.ended(index).await;
    assert_eq!(outcome, Outcome::Done);
    assert!(task.aggregator != dead && task.assignment_epoch > 0, "{} {}", task.aggregator, task.assignment_epoch);
    for other in cluster.handle(leader).read(|state| state.tasks.keys().copied().collect::<Vec<_>>()) {
        assert_eq!(cluster.ended(other).await.1, Outcome::Done, "task {other}");
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_beyond_max_voters_signs_and_aggregates() {
    let plan = Plan {
        settings: |settings| {
            assignment(settings);
            settings.max_voters = 3;
            // All four operators have to sign.
            settings.quorums.thresholds = vec![100];
        },
        ..Plan::of(4)
    };
    let mut cluster = Cluster::prepare(&plan).await;
    for number in 0..4 {
        cluster.run(number, cluster.native(number)).await;
    }
    cluster.wait_voters(3).await;
    for number in cluster.live() {
        let joined = |state: &State| (state.members.len() == 4).then_some(());
        wait(cluster.handle(number), "all four are members", joined).await;
    }
    let mut aggregators = BTreeSet::new();
    for number in 0..4 {
        let index = cluster.request(&format!("task-{number}"), vec![number]).await;
        let (task, outcome) = cluster.ended(index).await;
        assert_eq!((outcome, cluster.signers(&task)), (Outcome::Done, vec![0, 1, 2, 3]));
        aggregators.insert(task.aggregator);
    }
    assert_eq!(aggregators.len(), 4, "the learner too");
    assert_eq!(cluster.handle(0).read(|state| state.voters.len()), 3);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_aggregator_that_lives_and_does_nothing_is_replaced() {
    let plan =
        Plan { settings: assignment, timeouts: |timeouts| timeouts.idle_after = Duration::from_secs(2), ..Plan::of(4) };
    let cluster = Cluster::start(plan).await;
    let leader = cluster.leader().await;
    let idle = cluster.live().find(|number| *number != leader).unwrap();
    cluster.operators[idle].probe.hold_checks();
    let idler = cluster.handle(idle).identity().node;
    let mut replaced = 0;
    // The four operators take turns, so one of four tasks goes to the idle operator first.
    for number in 0..4 {
        let index = cluster.request(&format!("task-{number}"), vec![number]).await;
        let (task, outcome) = cluster.ended(index).await;
        assert_eq!(outcome, Outcome::Done);
        assert_ne!(task.aggregator, idler, "task {number}");
        replaced += task.assignment_epoch;
    }
    assert!(replaced >= 1, "it was its turn");
    cluster.handle(leader).read(|state| assert!(state.members.values().all(|member| !member.down), "it lives"));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_task_that_is_reassigned_is_recounted_and_gets_its_responses_at_once() {
    // Only the new assignment can make an operator send its response again.
    let timeouts = |timeouts: &mut eigenshift_engine::Timeouts| timeouts.resend = Duration::from_secs(600);
    let cluster =
        Cluster::start(Plan { settings: eigenshift_testing::cluster::keep_leader, timeouts, ..Plan::of(3) }).await;
    let leader = cluster.leader().await;
    let handle = cluster.handle(leader);
    let late = &cluster.operators[(leader + 1) % 3].probe;
    late.hold_answers();
    let index = cluster.request("again", *b"task").await;
    let counted = || handle.counters().get("response", "counted");
    eigenshift_testing::cluster::until("two are counted", || counted() >= 2).await;
    let aggregator = handle.identity().node;
    let assign = eigenshift_ledger::Command::Assign { task: index, aggregator, assignment_epoch: 1, idle: true };
    handle.propose(&assign).await.unwrap();
    late.release_answers();
    let (task, outcome) = cluster.ended(index).await;
    assert_eq!((outcome, task.assignment_epoch, cluster.signers(&task)), (Outcome::Done, 1, vec![0, 1, 2]));
    assert_eq!(handle.counters().get("aggregation-not-opened", "error"), 0);
    cluster.end().await;
}
