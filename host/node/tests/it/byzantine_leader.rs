//! A Byzantine leader that appends false commands costs the others at most one task.

use std::sync::Arc;
use std::time::Duration;

use eigenshift_engine::Timer;
use eigenshift_ledger::command::{Cause, ComplaintKind, CreateTask, PlanTask};
use eigenshift_ledger::settings::{Expiry, Order};
use eigenshift_ledger::{Command, Settings, State, TriggerId};
use eigenshift_node::{Approval, Logic};
use eigenshift_plugin::Grants;
use eigenshift_testing::cluster::logic::Probe;
use eigenshift_testing::cluster::rounds::wait_active;
use eigenshift_testing::cluster::versions::version;
use eigenshift_testing::cluster::{Cluster, Plan, keep_leader, until, wait};
use eigenshift_types::logic::{CallError, NewTask, Transaction, Trigger, TriggerPlan};
use eigenshift_types::{Address, B256, BlockRef, Bytes, NodeSignature, Outcome, Stake, TaskSpec, U256};
use futures::FutureExt;

use crate::approvals::approve;
use crate::swap::{deploy, two_of_three};
use crate::waiting::Alone;

/// Makes operator `number` sign any command, and logs it.
async fn append_forged(cluster: &Cluster, number: usize, command: Command) {
    cluster.handle(number).propose(&command).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nobody_sends_a_transaction_that_its_own_plugin_does_not_give() {
    let cluster = Cluster::start(Plan { settings: keep_leader, ..Plan::of(3) }).await;
    let leader = cluster.leader().await;
    let victim = cluster.operators[leader].keys.wallet.address();
    let before = cluster.chain.transaction_count(victim).await.unwrap();
    let id = TriggerId::Request { key: "theft".to_owned() };
    let cause = Cause {
        id: id.clone(),
        trigger: Trigger::Request(Bytes::from_static(b"all of it")),
        block: cluster.chain.head().await.unwrap().block,
    };
    append_forged(
        &cluster,
        leader,
        Command::PlanTask(Box::new(PlanTask { cause, sender: victim, nonce: before, tx: B256::ZERO })),
    )
    .await;
    wait(cluster.handle(leader), "the plan is closed", |state| {
        // The trigger may fire again.
        (state.plans.is_empty() && !state.is_used(&id)).then_some(())
    })
    .await;
    assert_eq!(cluster.chain.transaction_count(victim).await.unwrap(), before);
    let index = cluster.request("after", *b"x").await;
    assert_eq!(cluster.ended(index).await.1, Outcome::Done);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plan_of_another_leader_is_sent_without_a_value_or_closed_and_waits_1000_blocks_for_the_plugin() {
    let Alone { cluster, probe, .. } = Alone::prepare(Plan::of(1)).await.start().await;
    let account = cluster.operators[0].keys.wallet.address();
    let before = cluster.chain.transaction_count(account).await.unwrap();
    probe.on_triggers(|trigger| {
        let Trigger::Request(request) = trigger else { return None };
        let to = Address::repeat_byte(9);
        let send = |value| Ok(TriggerPlan::Transact(Transaction { to, data: Bytes::new(), value: U256::from(value) }));
        Some(request.first().map_or(Err(CallError::Busy), |value| send(*value)))
    });
    let plan = async |key: &str, request: &[u8], blocks_away| {
        let id = TriggerId::Request { key: key.to_owned() };
        let head = cluster.chain.head().await.unwrap().block;
        let block = BlockRef { number: head.number + blocks_away, ..head };
        let cause = Cause { id: id.clone(), trigger: Trigger::Request(Bytes::copy_from_slice(request)), block };
        let plan = PlanTask { cause, sender: Address::repeat_byte(8), nonce: 0, tx: B256::ZERO };
        append_forged(&cluster, 0, Command::PlanTask(Box::new(plan))).await;
        id
    };
    let waiting = plan("the plugin is busy", &[], 0).await;
    for (key, request, blocks_away, sent) in [("value", &[1][..], 0, 0), ("old", &[], 5000, 0), ("good", &[0], 0, 1)] {
        let id = plan(key, request, blocks_away).await;
        wait(cluster.handle(0), key, |state| (!state.plans.contains_key(&id)).then_some(())).await;
        assert_eq!(cluster.chain.transaction_count(account).await.unwrap(), before + sent, "{key}");
    }
    assert!(cluster.handle(0).read(|state| state.plans.contains_key(&waiting)));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_task_at_a_block_that_the_chain_never_reaches_ends() {
    let plan = Plan {
        settings: |settings| {
            keep_leader(settings);
            settings.expiry = Expiry::Blocks(10_000);
        },
        timeouts: |timeouts| timeouts.idle_after = Duration::from_secs(1),
        ..Plan::of(3)
    };
    let cluster = Cluster::start(plan).await;
    let index = cluster.request("first", *b"x").await;
    let (first, _) = cluster.ended(index).await;
    let mut spec = first.spec;
    spec.index += 1;
    spec.reference_block = BlockRef { number: u64::MAX, hash: B256::ZERO };
    let trigger = TriggerId::Request { key: "far".to_owned() };
    let leader = cluster.leader().await;
    append_forged(&cluster, leader, Command::CreateTask(Box::new(CreateTask { trigger, spec, submits: false }))).await;
    assert!(matches!(cluster.ended(index + 1).await.1, Outcome::Failed { .. }));
    let index = cluster.request("after", *b"x").await;
    assert_eq!(cluster.ended(index).await.1, Outcome::Done);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_operator_responds_to_a_task_with_a_forged_event() {
    let plan = Plan {
        settings: |settings| {
            keep_leader(settings);
            settings.expiry = Expiry::Ms(2_000);
        },
        ..Plan::of(3)
    };
    let cluster = Cluster::start(plan).await;
    let index = cluster.request("first", *b"x").await;
    let (first, _) = cluster.ended(index).await;
    let mut spec = first.spec;
    spec.index += 1;
    let chain_id = cluster.chain.chain_id();
    let block_hash = spec.reference_block.hash;
    let trigger = TriggerId::Event { chain_id, block_hash, tx: B256::ZERO, log_index: 0 };
    let leader = cluster.leader().await;
    append_forged(&cluster, leader, Command::CreateTask(Box::new(CreateTask { trigger, spec, submits: false }))).await;
    assert!(matches!(cluster.ended(index + 1).await.1, Outcome::Failed { .. }));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_task_with_forged_stakes_gets_no_response_and_the_leader_is_accused() {
    let cluster = Cluster::start(Plan { settings: keep_leader, ..Plan::of(3) }).await;
    let index = cluster.request("first", *b"x").await;
    let (first, _) = cluster.ended(index).await;
    let leader = cluster.leader().await;
    let mut set = cluster.handle(leader).read(|state| state.sets[&first.spec.set_digest].clone());
    // The leader would decide alone.
    let all = Stake::from(1_000_000);
    let own = cluster.operators[leader].keys.wallet.address();
    for operator in &mut set.operators {
        operator.stakes = vec![if operator.address == own { all } else { Stake::from(1) }];
    }
    set.quorums[0].total_stake = Stake::from(1_000_002);
    set.digest = set.compute_digest();
    let spec = TaskSpec { index: index + 1, set_digest: set.digest, ..first.spec };
    append_forged(&cluster, leader, Command::OperatorSet(Box::new(set))).await;
    let asked: Vec<u32> = cluster.operators.iter().map(|operator| operator.probe.calls()).collect();
    let trigger = TriggerId::Request { key: "alone".to_owned() };
    append_forged(&cluster, leader, Command::CreateTask(Box::new(CreateTask { trigger, spec, submits: false }))).await;
    let accused = |state: &State| {
        let accusers = state.complaints.iter().filter(|known| known.kind == ComplaintKind::OperatorSet);
        accusers.flat_map(|known| known.by.keys()).count()
    };
    // An honest node would complain in the leader's place, too.
    wait(cluster.handle((leader + 1) % 3), "complaints", |state| (accused(state) >= 2).then_some(())).await;
    cluster.blocks(3).await;
    let after: Vec<u32> = cluster.operators.iter().map(|operator| operator.probe.calls()).collect();
    assert_eq!(after, asked, "no plugin was asked");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_next_leader_frees_timer_slots_used_up_by_a_byzantine_leader() {
    let settings = |settings: &mut Settings| {
        keep_leader(settings);
        settings.expiry = Expiry::Ms(2_000);
    };
    let cluster = Cluster::start(Plan { settings, ..Plan::of(3) }).await;
    let index = cluster.request("first", *b"x").await;
    let mut spec = cluster.ended(index).await.0.spec;
    spec.index += 1;
    let tomorrow = cluster.env.clock.unix_ms() + 86_400_000;
    let slot = TriggerId::Timer { name: "daily".to_owned(), start: tomorrow };
    let leader = cluster.leader().await;
    let create = CreateTask { trigger: slot.clone(), spec, submits: false };
    append_forged(&cluster, leader, Command::CreateTask(Box::new(create))).await;
    cluster.handle(leader).rotate().await.unwrap();
    wait(cluster.handle(leader), "the time is free again", |state| (!state.is_used(&slot)).then_some(())).await;
    assert!(cluster.handle(leader).read(|state| state.tasks.values().any(|task| task.trigger == slot)));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_bundle_becomes_active_by_invented_stakes() {
    let first = version(0, 0);
    let second = version(1, 0);
    let mut cluster = Cluster::prepare(&two_of_three()).await;
    for number in 0..3 {
        cluster.operators[number].approval = Approval::Manual;
        cluster.run(number, Logic::plugin(first.clone(), Grants::all())).await;
    }
    cluster.wait_voters(3).await;
    cluster.request("first", [7; 32]).await;
    let leader = cluster.leader().await;
    deploy(&cluster, leader, &second).await;
    approve(&cluster, leader, &second).await;
    let node = cluster.handle(leader).identity().node;
    let is_ready = |state: &State| state.bundle_reports.get(&second.digest())?.ready.contains(&node).then_some(());
    wait(cluster.handle(leader), "the leader has the bundle", is_ready).await;

    let mut set = cluster.handle(leader).read(|state| state.sets[&state.latest_set.unwrap()].clone());
    let byzantine = cluster.operators[leader].keys.wallet.address();
    let record = set.operators.iter_mut().find(|operator| operator.address == byzantine).unwrap();
    let more = Stake::from(1_000_000);
    record.stakes[0] = record.stakes[0].checked_add(more).unwrap();
    set.quorums[0].total_stake = set.quorums[0].total_stake.checked_add(more).unwrap();
    set.digest = set.compute_digest();
    append_forged(&cluster, leader, Command::OperatorSet(Box::new(set))).await;
    let refusals = || cluster.handle(leader).counters().get("bundle-activation", "not-approved");
    until("the voters refuse", || refusals() > 0).await;
    assert_eq!(cluster.handle(leader).read(|state| state.bundle), first.digest());

    approve(&cluster, (leader + 1) % 3, &second).await;
    wait_active(&cluster, second.digest()).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_is_accused_for_misreporting_the_plugins_leader_choice() {
    let plan = Plan { settings: |settings| settings.rotation.order = Order::Plugin, ..Plan::of(4) };
    let cluster = Cluster::start(plan).await;
    cluster.operators[cluster.leader().await].probe.cheat();
    cluster.request("task", []).await;
    let complains = |number| cluster.handle(number).counters().get("complaint", "logged") > 0;
    until("a complaint", || cluster.live().any(complains)).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_report_their_state_digests_after_a_false_digest() {
    let cluster = Cluster::start(Plan { settings: keep_leader, ..Plan::of(3) }).await;
    let leader = cluster.leader().await;
    let byzantine = (leader + 1) % 3;
    let honest = cluster.handle((leader + 2) % 3);
    let node = honest.identity().node;
    while cluster.handle(leader).read(|state| state.checkpoint.0) == 0 {
        append_forged(&cluster, leader, Command::FreeTimers { after: u64::MAX }).await;
    }
    let (index, digest) = cluster.handle(leader).read(|state| state.checkpoint);
    append_forged(&cluster, byzantine, Command::StateDigest { index, digest: B256::ZERO }).await;
    assert_eq!(wait(honest, "its digest", |state| state.digests.get(&node).copied()).await, digest);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_gives_another_operators_planned_transaction_time_to_be_mined() {
    let plan = Plan { settings: |settings| settings.reassign_grace = 10_000, ..Plan::of(1) };
    let Alone { cluster, probe, .. } = Alone::prepare(plan).await.start().await;
    let id = TriggerId::Request { key: "planned".to_owned() };
    let block = cluster.chain.head().await.unwrap().block;
    let cause = Cause { id, trigger: Trigger::Request(Bytes::new()), block };
    let plan = PlanTask { cause, sender: Address::repeat_byte(8), nonce: 0, tx: B256::ZERO };
    append_forged(&cluster, 0, Command::PlanTask(Box::new(plan))).await;
    cluster.blocks(10).await;
    assert_eq!(probe.triggers(), []);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fast_invalid_voter_signature_does_not_block_a_join() {
    let mut cluster = Cluster::start(Plan { settings: keep_leader, running: 3, ..Plan::of(4) }).await;
    let malicious = cluster.handle((cluster.leader().await + 1) % 3);
    let signature = serde_json::to_vec(&NodeSignature::default()).unwrap();
    malicious.group().on_ask(Arc::new(move |_, _, _| std::future::ready(Ok(signature.clone().into())).boxed()));
    cluster.run(3, cluster.native(3)).await;
    cluster.wait_voters(4).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_get_at_most_every_second_place_while_a_timer_waits() {
    let mut cluster = Cluster::prepare(&Plan { settings: keep_leader, ..Plan::of(1) }).await;
    let probe = Probe::new(false).timed();
    let task = NewTask { index: None, request: Bytes::new(), keys_expected: 1 };
    probe.on_triggers(move |_| Some(Ok(TriggerPlan::Create(task.clone()))));
    // Its next slot has begun whenever capacity becomes free.
    let timer = Timer { name: "always".to_owned(), every: Duration::from_millis(1) };
    cluster.operators[0].setup = Box::new(move |setup| setup.options.timers = vec![timer.clone()]);
    cluster.operators[0].probe = probe.clone();
    probe.hold_answers();
    cluster.run(0, cluster.native(0)).await;
    let handle = cluster.handle(0);
    let requests = (0..3).map(|number| handle.request_task(number.to_string(), Bytes::new()));
    let work = async {
        // Each task stays open until the leader has seen that the timer is at capacity.
        loop {
            // A trigger that loses the race for the capacity leaves its index unused.
            let index = wait(handle, "a task", |state| state.live_tasks().next().map(|task| task.spec.index)).await;
            let looks = probe.timer_looks();
            until("the leader looks at its timers", || probe.timer_looks() > looks + 1).await;
            cluster.expire(index).await;
        }
    };
    tokio::select! {
        _ = futures::future::join_all(requests) => {}
        () = work => {}
    }
    let is_request = |trigger: &TriggerId| matches!(trigger, TriggerId::Request { .. });
    let kinds: Vec<bool> = handle.read(|state| state.triggers.iter().map(is_request).collect());
    assert!(kinds.contains(&true) && kinds.windows(2).all(|pair| pair != [true, true]), "{kinds:?}");
    cluster.end().await;
}
