//! Cron and block schedules, under honest and Byzantine leaders.

use std::time::Duration;

use eigenshift_engine::logic::Schedule;
use eigenshift_ledger::command::{Cause, CreateTask, PlanTask};
use eigenshift_ledger::settings::Expiry;
use eigenshift_ledger::{Command, Phase, Settings, State, Task, TriggerId};
use eigenshift_testing::cluster::{Cluster, Plan, keep_leader, wait};
use eigenshift_types::logic::{NewTask, Trigger, TriggerPlan};
use eigenshift_types::{Address, B256, BlockRef, Bytes, Outcome, TaskSpec};

const NAME: &str = "job";

fn cron(expression: &str) -> Schedule {
    Schedule::Cron { name: NAME.to_owned(), schedule: expression.parse().unwrap() }
}

fn blocks(every: u64) -> Schedule {
    Schedule::Blocks { name: NAME.to_owned(), every }
}

/// Any three of the four operators certify a task. A request becomes a task as it is.
async fn start(plan: Plan, schedule: Option<Schedule>) -> Cluster {
    let settings = |settings: &mut Settings| {
        keep_leader(settings);
        settings.confirmations = Some(3);
        // Otherwise the leader soon closes a plan whose transaction is not mined.
        settings.reassign_grace = 10_000;
    };
    let mut cluster = Cluster::prepare(&Plan { settings, ..plan }).await;
    for number in 0..4 {
        let probe = cluster.operators[number].probe.clone().timed();
        if let Some(schedule) = &schedule {
            probe.schedule(schedule.clone());
        }
        probe.on_triggers(|trigger| {
            let Trigger::Request(request) = trigger else { return None };
            Some(Ok(TriggerPlan::Create(NewTask { index: None, request: request.clone(), keys_expected: 1 })))
        });
        cluster.operators[number].probe = probe;
        cluster.run(number, cluster.native(number)).await;
    }
    cluster.wait_voters(4).await;
    cluster
}

/// The certified tasks of the schedule, with the starts of their slots.
fn certified(state: &State) -> Vec<(u64, Task)> {
    let done = state.tasks.values().filter(|task| task.phase == Phase::Closed(Outcome::Done));
    done.filter_map(|task| Some((task.trigger.slot_of(NAME)?, task.clone()))).collect()
}

fn at_least(count: usize) -> impl Fn(&State) -> Option<Vec<(u64, Task)>> {
    move |state: &State| Some(certified(state)).filter(|tasks| tasks.len() >= count)
}

/// Kills the leader between tasks of the schedule, and checks that no slot gets a second task. Returns the certified tasks.
async fn across_a_leader_change(schedule: Schedule) -> Vec<(u64, Task)> {
    let mut cluster = start(Plan { failover: true, ..Plan::of(4) }, Some(schedule)).await;
    wait(cluster.handle(0), "tasks of the schedule", at_least(2)).await;
    let first = cluster.leader().await;
    cluster.kill(first);
    let next = cluster.handle(cluster.leader().await);
    let before = next.read(certified).len();
    let tasks = wait(next, "tasks under the next leader", at_least(before + 2)).await;
    let starts: Vec<u64> =
        next.read(|state| state.tasks.values().filter_map(|task| task.trigger.slot_of(NAME)).collect());
    assert!(starts.is_sorted_by(|one, next| one < next), "{starts:?}");
    cluster.end().await;
    tasks
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cron_schedule_creates_one_task_per_firing_under_any_leader() {
    for (start, task) in across_a_leader_change(cron("*/2 * * * * *")).await {
        assert_eq!(start % 2000, 0);
        assert_eq!(task.spec.request[..], (start / 1000).to_be_bytes());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_block_schedule_creates_one_task_at_each_of_its_blocks_under_any_leader() {
    for (start, task) in across_a_leader_change(blocks(10)).await {
        assert_eq!((start % 10, task.spec.reference_block.number), (0, start));
        assert_eq!(task.spec.request[..], (start / 10).to_be_bytes());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_withholds_the_tasks_of_a_schedule_is_replaced() {
    let cluster =
        start(Plan { timeouts: |timeouts| timeouts.overdue = Duration::from_secs(3), ..Plan::of(4) }, None).await;
    let leader = cluster.leader().await;
    for number in (0..4).filter(|number| *number != leader) {
        cluster.operators[number].probe.schedule(blocks(10));
    }
    wait(cluster.handle(leader), "a task under another leader", at_least(1)).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn voters_reject_a_task_for_an_invented_firing_or_a_future_block() {
    let noon = 20_000 * 86_400_000 + 43_200_000;
    for (schedule, start_of_slot, slot) in
        [(cron("0 0 * * *"), noon, noon / 1000), (blocks(1_000_000), 1_000_000, 1_u64)]
    {
        let cluster = start(Plan::of(4), None).await;
        let (genuine, _) = cluster.ended(cluster.request("first", *b"x").await).await;
        let leader = cluster.leader().await;
        for number in (0..4).filter(|number| *number != leader) {
            cluster.operators[number].probe.schedule(schedule.clone());
        }
        let index = genuine.spec.index + 1;
        let spec = TaskSpec { index, request: Bytes::copy_from_slice(&slot.to_be_bytes()), ..genuine.spec };
        let trigger = TriggerId::Timer { name: NAME.to_owned(), start: start_of_slot };
        let forged = Command::creating(CreateTask { trigger, spec, submits: false }, 0);
        cluster.handle(leader).propose(&forged).await.unwrap();
        let (task, outcome) = cluster.ended(index).await;
        assert!(task.certificates.is_empty() && matches!(outcome, Outcome::Failed { .. }), "{schedule:?}: {outcome:?}");
        cluster.end().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_cannot_use_up_a_slot_with_a_plan() {
    let cluster =
        start(Plan { timeouts: |timeouts| timeouts.overdue = Duration::from_secs(3), ..Plan::of(4) }, None).await;
    let leader = cluster.leader().await;
    for number in (0..4).filter(|number| *number != leader) {
        cluster.operators[number].probe.schedule(blocks(1_000_000));
    }
    let id = TriggerId::Timer { name: NAME.to_owned(), start: 0 };
    let block = cluster.chain.head().await.unwrap().block;
    let cause = Cause { id: id.clone(), trigger: Trigger::Request(Bytes::new()), block };
    let plan = PlanTask { cause, sender: Address::repeat_byte(8), nonce: 0, tx: B256::ZERO };
    cluster.handle(leader).propose(&Command::PlanTask(Box::new(plan))).await.unwrap();
    wait(cluster.handle(leader), "the slot is free", |state| (!state.is_used(&id)).then_some(())).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_cannot_use_up_a_slot_with_a_task_for_a_future_block() {
    let plan = Plan {
        // Only with this kind of expiry does the leader try to fail such a task.
        settings: |settings| {
            keep_leader(settings);
            settings.expiry = Expiry::Blocks(100_000);
        },
        timeouts: |timeouts| {
            timeouts.overdue = Duration::from_secs(12);
            timeouts.idle_after = Duration::from_secs(2);
        },
        ..Plan::of(4)
    };
    let cluster = Cluster::start(plan).await;
    let (genuine, _) = cluster.ended(cluster.request("first", *b"x").await).await;
    let leader = cluster.leader().await;
    let reference_block = BlockRef { number: 1_000_000, hash: B256::repeat_byte(1) };
    let spec = TaskSpec { index: genuine.spec.index + 1, reference_block, ..genuine.spec };
    let id = TriggerId::Timer { name: NAME.to_owned(), start: 0 };
    let forged = Command::creating(CreateTask { trigger: id.clone(), spec, submits: false }, 0);
    cluster.handle(leader).propose(&forged).await.unwrap();
    wait(cluster.handle(leader), "the slot is free", |state| (!state.is_used(&id)).then_some(())).await;
    cluster.end().await;
}
