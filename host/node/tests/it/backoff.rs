//! Retry backoff doubles, and is reset by a success or a state change.

use std::time::Duration;

use eigenshift_engine::Timeouts;
use eigenshift_ledger::Command;
use eigenshift_testing::cluster::forgetful::Refuses;
use eigenshift_testing::cluster::{Plan, until};

use crate::events::listening;
use crate::skipping_clock::Skipping;
use crate::waiting::{Alone, create};

/// The backoff after a first failure. Only backoff delays are multiples of it.
pub const FIRST_BACKOFF: Duration = Duration::from_nanos(20_000_001);

fn set_first(timeouts: &mut Timeouts) {
    timeouts.retry_first = FIRST_BACKOFF;
}

/// Checks that `news` resets the backoff of work that keeps failing.
pub async fn assert_backoff_resets(clock: &Skipping, news: impl Future<Output = ()>) {
    clock.forget_pauses();
    clock.pause_of(16 * FIRST_BACKOFF).await;
    clock.forget_pauses();
    news.await;
    clock.pause_of(8 * FIRST_BACKOFF).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_backoff_of_a_submission_resets_when_its_task_changes() {
    let plan = Plan { submits: true, timeouts: set_first, ..Plan::of(1) };
    let Alone { cluster, probe, clock } = Alone::prepare(plan).await.start().await;
    probe.on_triggers(|_| create());
    cluster.operators[0].sight.refuse(Some(Refuses::Estimates));
    cluster.hold_answers();
    let task = cluster.request("task", []).await;
    let assign =
        Command::Assign { task, aggregator: cluster.handle(0).identity().node, assignment_epoch: 1, idle: true };
    cluster.release_answers();
    assert_backoff_resets(&clock, async { assert!(cluster.handle(0).propose(&assign).await.is_ok()) }).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_backoff_between_event_reads_resets_after_one_that_succeeds() {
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
    assert_backoff_resets(&clock, read_then_refuse).await;
    cluster.end().await;
}
