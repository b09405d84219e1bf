//! Changes that the engine must notice while no task is open.

use std::collections::BTreeSet;
use std::time::Duration;

use eigenshift_engine::Timer;
use eigenshift_ledger::settings::Expiry;
use eigenshift_ledger::{Settings, State, TriggerId};
use eigenshift_testing::cluster::{Cluster, Plan, keep_leader, wait};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_cluster_marks_an_unresponsive_member_down_and_later_up() {
    let mut cluster = Cluster::start(Plan { settings: keep_leader, failover: true, ..Plan::of(3) }).await;
    let leader = cluster.leader().await;
    let away = (leader + 1) % 3;
    let node = cluster.handle(away).identity().node;
    let down = |state: &State| state.members.get(&node).map(|member| member.down);
    for _ in 0..2 {
        assert_eq!(cluster.handle(leader).read(down), Some(false));
        cluster.stop(away).await;
        wait(cluster.handle(leader), "marked down", |state| down(state).filter(|down| *down)).await;
        cluster.run(away, cluster.native(away)).await;
        wait(cluster.handle(leader), "marked up", |state| down(state).filter(|down| !*down)).await;
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_timer_creates_one_task_per_slot_under_any_leader() {
    let timers = vec![Timer { name: "often".to_owned(), every: Duration::from_millis(500) }];
    let settings = |settings: &mut Settings| {
        keep_leader(settings);
        // The first task starts before other operators have joined to respond to it. It expires soon.
        settings.expiry = Expiry::Ms(1_000);
    };
    // The survivors need enough stake, or the next leader creates no task.
    let mut cluster = Cluster::start(Plan { settings, timers, failover: true, ..Plan::of(4) }).await;
    let slots = |state: &State| -> Vec<u64> {
        let slot = |trigger: &TriggerId| match trigger {
            TriggerId::Timer { start, .. } => Some(*start),
            _ => None,
        };
        state.tasks.values().filter(|task| !task.is_live()).filter_map(|task| slot(&task.trigger)).collect()
    };
    let enough = |least: usize| move |state: &State| Some(slots(state)).filter(|slots| slots.len() >= least);
    let first = cluster.leader().await;
    let before = wait(cluster.handle(first), "tasks of the timer", enough(2)).await;
    cluster.kill(first);
    let next = cluster.leader().await;
    let after = wait(cluster.handle(next), "tasks under the next leader", enough(before.len() + 2)).await;
    assert_eq!(after.iter().collect::<BTreeSet<_>>().len(), after.len(), "one task a slot: {after:?}");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_part_of_a_node_that_panics_restarts() {
    let timers = vec![Timer { name: "often".to_owned(), every: Duration::from_millis(500) }];
    let cluster = Cluster::start(Plan { settings: keep_leader, timers, ..Plan::of(1) }).await;
    let more = |least: u64| move |state: &State| Some(state.ends).filter(|ends| *ends >= least);
    let before = wait(cluster.handle(0), "a task of the timer", more(1)).await;
    cluster.operators[0].probe.panic_once();
    wait(cluster.handle(0), "later tasks of the timer", more(before + 3)).await;
    assert_eq!(cluster.handle(0).status().counters.get("panic/began-again"), Some(&1));
    cluster.end().await;
}
