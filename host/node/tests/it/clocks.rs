//! One clock is minutes off.

use std::sync::Arc;
use std::time::Duration;

use eigenshift_engine::Timer;
use eigenshift_env::{Clock, Env};
use eigenshift_ledger::{State, TriggerId};
use eigenshift_testing::cluster::{Cluster, Plan, until, wait, within};
use eigenshift_types::TaskIndex;

const SLOT: u64 = 250;
const TASKS: TaskIndex = 12;

/// A clock that is ahead by some milliseconds.
struct Ahead(Arc<dyn Clock>, i64);

impl Clock for Ahead {
    fn unix_ms(&self) -> u64 {
        self.0.unix_ms().saturating_add_signed(self.1)
    }

    fn monotonic(&self) -> Duration {
        self.0.monotonic()
    }
}

/// Each slot of a timer makes one task in its time, and the node whose clock is ahead by `error` ms says `words`.
async fn timers_follow_the_other_clocks(error: i64, words: &str) {
    let timers = vec![Timer { name: "slot".to_owned(), every: Duration::from_millis(SLOT) }];
    let mut cluster = Cluster::prepare(&Plan { timers, ..Plan::of(4) }).await;
    let clock = Env::real().clock;
    let start = clock.unix_ms();
    cluster.operators[0].clock = Some(Arc::new(Ahead(Arc::clone(&clock), error)));
    for number in 0..4 {
        let logic = cluster.native(number);
        cluster.run(number, logic).await;
    }
    cluster.wait_voters(4).await;
    let seen = cluster.handle(1);
    let wrong = cluster.handle(0).identity().node;
    wait(seen, "it leads no more", |state| (!state.is_healthy(wrong)).then_some(())).await;
    let first = seen.read(|state| state.next_index);
    wait(seen, "tasks", |state| (state.next_index >= first + TASKS).then_some(())).await;
    let slots = |state: &State| {
        let slot = |trigger: &TriggerId| match trigger {
            TriggerId::Timer { start, .. } => *start,
            other => panic!("{other:?} is no timer's slot"),
        };
        let tasks = state.tasks.range(first..).map(|(_, task)| (slot(&task.trigger), task.aggregator));
        tasks.collect::<Vec<_>>()
    };
    let slots = seen.read(slots);
    assert!(slots.is_sorted_by(|one, next| one.0 < next.0), "{error}: {slots:?}");
    let time = start..clock.unix_ms() + 1_000;
    assert!(slots.iter().all(|(start, by)| time.contains(start) && *by != wrong), "{error}: {slots:?}, {time:?}");
    within(words, async {
        while !cluster.handle(0).problems().await.iter().any(|problem| problem.contains(words)) {
            cluster.blocks(1).await;
        }
    })
    .await;
    until("its status says so", || cluster.handle(0).status().clock_error_ms.is_some()).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_clock_minutes_behind_is_reported_and_shifts_no_timer() {
    timers_follow_the_other_clocks(-300_000, "300 s behind").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_clock_50_seconds_behind_is_reported_and_shifts_no_timer() {
    timers_follow_the_other_clocks(-50_000, "50 s behind").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_clock_minutes_ahead_is_reported_and_shifts_no_timer() {
    timers_follow_the_other_clocks(300_000, "300 s ahead of").await;
}
