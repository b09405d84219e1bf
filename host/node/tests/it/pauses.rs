//! Pauses between tries double, and begin anew after a success or after news.

use std::time::Duration;

use eigenshift_engine::Timeouts;
use eigenshift_ledger::Command;
use eigenshift_testing::cluster::forgetful::Refuses;
use eigenshift_testing::cluster::{Plan, until};

use crate::events::listening;
use crate::skipping::Skipping;
use crate::waiting::{Alone, create};

/// The pause after a first failure. Only pauses between tries are multiples of it.
pub const FIRST: Duration = Duration::from_nanos(20_000_001);

fn set_first(timeouts: &mut Timeouts) {
    timeouts.retry_first = FIRST;
}

/// Some work of a node fails again and again, also after `news`.
pub async fn pauses_begin_anew(clock: &Skipping, news: impl Future<Output = ()>) {
    clock.forget_pauses();
    clock.pause_of(16 * FIRST).await;
    clock.forget_pauses();
    news.await;
    clock.pause_of(8 * FIRST).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_pauses_of_a_submission_begin_anew_when_its_task_changes() {
    let plan = Plan { submits: true, timeouts: set_first, ..Plan::of(1) };
    let Alone { cluster, probe, clock } = Alone::prepare(plan).await.start().await;
    probe.on_triggers(|_| create());
    cluster.operators[0].sight.refuse(Some(Refuses::Estimates));
    cluster.hold_answers();
    let task = cluster.request("task", []).await;
    let assign =
        Command::Assign { task, aggregator: cluster.handle(0).identity().node, assignment_epoch: 1, idle: true };
    cluster.release_answers();
    pauses_begin_anew(&clock, async { assert!(cluster.handle(0).propose(&assign).await.is_ok()) }).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_pauses_between_reads_of_events_begin_anew_after_one_that_succeeds() {
    let (Alone { cluster, clock, .. }, _) = listening(Plan { timeouts: set_first, ..Plan::of(1) }).await;
    let sight = &cluster.operators[0].sight;
    sight.refuse(Some(Refuses::Events));
    let read_then_refuse = async {
        sight.refuse(None);
        // Each read asks for the events of two contracts.
        let before = sight.scans();
        until("a whole read", || sight.scans() > before + 4).await;
        sight.refuse(Some(Refuses::Events));
    };
    pauses_begin_anew(&clock, read_then_refuse).await;
    cluster.end().await;
}
