//! Where the successor of a cluster starts reading.

use std::time::Duration;

use eigenshift_ledger::{Settings, State};
use eigenshift_testing::cluster::{Plan, keep_leader, wait};
use eigenshift_testing::wait::Wait;
use eigenshift_types::logic::TriggerPlan;

use crate::events::{emit, mine, prepare_listening};
use crate::waiting::Alone;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_successor_rereads_an_overlooked_event_behind_the_cursor() {
    let settings = |settings: &mut Settings| {
        keep_leader(settings);
        // With the default expiry, the cluster has a deadline.
        settings.expiry = Settings::new(settings.registry).expiry;
    };
    // The cursor can move every 3 seconds.
    let plan =
        Plan { settings, submits: true, timeouts: |timeouts| timeouts.overdue = Duration::from_secs(6), ..Plan::of(2) };
    let (Alone { mut cluster, .. }, [contract, _]) = prepare_listening(plan).await;
    for number in 0..2 {
        let probe = cluster.operators[number].probe.clone().timed();
        probe.hear(contract);
        probe.on_triggers(|_| Some(Ok(TriggerPlan::Ignore("a bug".to_owned()))));
        cluster.operators[number].probe = probe;
        cluster.run(number, cluster.native(number)).await;
    }
    cluster.wait_voters(2).await;
    let before = cluster.chain.heads().borrow().block.number;
    emit(&cluster, &[contract]).await;
    // Over events without a task, the cursor moves in steps of 256 blocks.
    mine(&cluster, 400).await;
    let has_moved = |state: &State| state.queue.cursor.filter(|cursor| cursor.block > before + 10);
    wait(cluster.handle(0), "the cursor passes the event", has_moved).await;

    cluster.stop(1).await;
    let planned = async || cluster.handle(0).plan_successor().await.ok();
    let (succession, _) = Wait::STEP.until_async("the majority is lost", planned).await.unwrap();
    let cursor = succession.queue.cursor.unwrap();
    assert!(cursor.block.max(succession.start_block) <= before + 1, "{succession:?}");
    cluster.end().await;
}
