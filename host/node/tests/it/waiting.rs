//! How long a node waits, and what ends the wait.

use std::sync::Arc;
use std::time::Duration;

use eigenshift_engine::{RequestError, Timer, Triggered};
use eigenshift_ledger::settings::Order;
use eigenshift_testing::cluster::logic::Probe;
use eigenshift_testing::cluster::{Cluster, Plan, keep_leader, until, wait, within};
use eigenshift_types::Bytes;
use eigenshift_types::logic::{CallError, NewTask, TriggerPlan};

use crate::events::prepare_listening;
use crate::skipping_clock::Skipping;

const MINUTE: Duration = Duration::from_secs(60);

/// The only operator of a cluster. Its logic has a source of tasks.
pub struct Alone {
    pub cluster: Cluster,
    pub probe: Probe,
    pub clock: Arc<Skipping>,
}

impl Alone {
    /// Does not start the node yet.
    pub async fn prepare(plan: Plan) -> Self {
        let mut cluster = Cluster::prepare(&plan).await;
        let probe = cluster.operators[0].probe.clone().timed();
        let clock = Skipping::of(&mut cluster, 0);
        cluster.operators[0].probe = probe.clone();
        Self { cluster, probe, clock }
    }

    pub async fn start(mut self) -> Self {
        self.cluster.run(0, self.cluster.native(0)).await;
        self.cluster.leader().await;
        self
    }
}

pub fn create() -> Option<Result<TriggerPlan, CallError>> {
    Some(Ok(TriggerPlan::Create(NewTask { index: None, request: Bytes::new(), keys_expected: 1 })))
}

/// Requests a task at an operator with this clock.
async fn refused_after_30_seconds(cluster: &Cluster, number: usize, clock: &Skipping) -> RequestError {
    let mut asking = Box::pin(cluster.handle(number).request_task("waits".to_owned(), Bytes::new()));
    for _ in 0..2 {
        tokio::select! {
            early = &mut asking => panic!("too early: {early:?}"),
            () = cluster.blocks(3) => clock.skip(MINUTE / 4),
        }
    }
    within("the refusal", asking).await.unwrap_err()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_waits_30_seconds_for_capacity_and_says_so() {
    let Alone { cluster, probe, clock } = Alone::prepare(Plan::of(1)).await.start().await;
    probe.on_triggers(|_| create());
    cluster.hold_answers();
    cluster.request("takes the only place", []).await;
    let refusal = refused_after_30_seconds(&cluster, 0, &clock).await;
    assert!(refusal.code() == "no-room" && refusal.to_string().contains("within 30s"), "{refusal}");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_whose_task_was_logged_meanwhile_gets_that_task() {
    let plan = Plan { settings: crate::health::take_turns, ..Plan::of(1) };
    let Alone { cluster, probe, .. } = Alone::prepare(plan).await.start().await;
    probe.on_triggers(|_| create());
    probe.set_deciding(false);
    let ask = || within("a task", cluster.handle(0).request_task("the same key".to_owned(), Bytes::new()));
    let together = async {
        until("both are with the logic", || probe.triggers().len() == 2).await;
        probe.set_deciding(true);
    };
    let (first, second, ()) = tokio::join!(ask(), ask(), together);
    assert!(matches!(first, Ok(Triggered::Task { .. })), "{first:?}");
    assert_eq!(first.unwrap(), second.unwrap());
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_timer_that_must_wait_is_tried_again_when_a_member_joins() {
    let timers = vec![Timer { name: "daily".to_owned(), every: 24 * 60 * MINUTE }];
    let alone = Alone::prepare(Plan { settings: keep_leader, timers, ..Plan::of(2) }).await;
    alone.probe.on_triggers(|_| Some(Err(CallError::RetryAfter(MINUTE))));
    let Alone { mut cluster, probe, .. } = alone.start().await;
    until("the first try", || !probe.triggers().is_empty()).await;
    cluster.blocks(15).await;
    assert_eq!(probe.triggers().len(), 1);
    cluster.run(1, cluster.native(1)).await;
    until("the second try", || probe.triggers().len() > 1).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unknown_block_is_retried_at_each_head_until_the_maximum_backoff() {
    // Without new heads, the first two retry delays are too long for this test.
    let timeouts = |timeouts: &mut eigenshift_engine::Timeouts| {
        (timeouts.retry_first, timeouts.retry_most) = (MINUTE / 3, 4 * MINUTE / 3);
    };
    let cluster = Cluster::start(Plan { settings: keep_leader, timeouts, ..Plan::of(2) }).await;
    let follower = 1 - cluster.leader().await;
    cluster.operators[follower].sight.hide_next_block();
    cluster.request("task", []).await;
    let retries = || cluster.handle(follower).counters().get("no-answer", "will-retry");
    until("three retries", || retries() >= 3).await;
    cluster.blocks(10).await;
    assert_eq!(retries(), 3);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_stop_following_a_leader_that_withholds_a_due_transfer() {
    let plan = Plan {
        settings: |settings| settings.rotation.order = Order::Plugin,
        timeouts: |timeouts| timeouts.overdue = Duration::from_secs(2),
        failover: true,
        ..Plan::of(3)
    };
    let cluster = Cluster::start(plan).await;
    let leader = cluster.leader().await;
    let stuck = cluster.handle(leader).identity().node;
    let other = cluster.handle((leader + 1) % 3);
    cluster.operators.iter().for_each(|operator| operator.probe.set_deciding(false));
    cluster.request("task", []).await;
    let has_left = |number| cluster.handle(number).counters().get("leader", "left") > 0;
    until("a member leaves its leader", || cluster.live().any(has_left)).await;
    wait(other, "another leader", |state| (state.leader != stuck).then_some(())).await;
    cluster.operators.iter().for_each(|operator| operator.probe.set_deciding(true));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_looks_for_a_leader_for_30_seconds() {
    let mut cluster = Cluster::prepare(&Plan::of(2)).await;
    let clocks = [0, 1].map(|number| Skipping::of(&mut cluster, number));
    for number in 0..2 {
        cluster.run(number, cluster.native(number)).await;
    }
    cluster.wait_voters(2).await;
    let leader = cluster.leader().await;
    cluster.kill(leader);
    let refusal = refused_after_30_seconds(&cluster, 1 - leader, &clocks[1 - leader]).await;
    assert_eq!(refusal.code(), "no-leader");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_is_refused_at_once_while_the_members_have_too_little_stake() {
    let cluster = Cluster::start(Plan { running: 1, ..Plan::of(3) }).await;
    let asking = cluster.handle(0).request_task("early".to_owned(), Bytes::new());
    assert_eq!(within("the refusal", asking).await.unwrap_err().code(), "no-operators");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_timer_is_tried_less_and_less_often_until_its_slot_is_settled() {
    let plan = Plan {
        timers: vec![Timer { name: "often".to_owned(), every: Duration::from_millis(100) }],
        timeouts: |timeouts| (timeouts.retry_first, timeouts.retry_most) = (10 * MINUTE, 100 * MINUTE),
        ..Plan::of(1)
    };
    // Each block wakes a leader that reads events.
    let (alone, _) = prepare_listening(plan).await;
    let asked = alone.probe.clone();
    alone.probe.on_triggers(move |_| {
        Some(Err(if asked.triggers().len() == 3 {
            CallError::InvalidTrigger("never".to_owned())
        } else {
            CallError::Busy
        }))
    });
    let Alone { cluster, probe, clock } = alone.start().await;
    // The fourth question is about the next slot, and the backoff is reset.
    for (minutes, questions) in [(0, 1), (10, 2), (10, 2), (10, 4), (10, 5)] {
        clock.skip(minutes * MINUTE);
        until("a question", || probe.triggers().len() >= questions).await;
        cluster.blocks(5).await;
        assert_eq!(probe.triggers().len(), questions);
    }
    assert_ne!(probe.triggers()[2], probe.triggers()[3]);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_logic_is_asked_once_about_a_timers_slot_that_it_refuses() {
    let timers = vec![Timer { name: "yearly".to_owned(), every: 365 * 24 * 60 * MINUTE }];
    let (alone, _) = prepare_listening(Plan { timers, ..Plan::of(1) }).await;
    alone.probe.on_triggers(|_| Some(Err(CallError::InvalidTrigger("never".to_owned()))));
    let Alone { cluster, probe, .. } = alone.start().await;
    until("a question", || !probe.triggers().is_empty()).await;
    cluster.blocks(10).await;
    assert_eq!(probe.triggers().len(), 1);
    cluster.end().await;
}
