//! How the leader follows a transaction that creates a task.

use std::time::Duration;

use eigenshift_engine::{Timeouts, Triggered};
use eigenshift_ledger::command::{Cause, PlanTask};
use eigenshift_ledger::state::{MAX_INTENTS, PlannedTask};
use eigenshift_ledger::{Command, State, TriggerId};
use eigenshift_testing::cluster::forgetful::Refuses;
use eigenshift_testing::cluster::logic::Probe;
use eigenshift_testing::cluster::{Cluster, Plan, keep_leader, until, wait, within};
use eigenshift_types::logic::{NewTask, Transaction, Trigger, TriggerPlan};
use eigenshift_types::{Address, B256, Bytes, U256};

use crate::waiting::Alone;

const LONG: Duration = Duration::from_secs(600);

fn id() -> TriggerId {
    TriggerId::Request { key: "planned".to_owned() }
}

fn send_to(probe: &Probe, to: Address) {
    let call = Transaction { to, data: Bytes::from_static(b"none"), value: U256::ZERO };
    probe.on_triggers(move |_| Some(Ok(TriggerPlan::Transact(call.clone()))));
}

/// The logic returns a successful transaction for each trigger.
async fn start(plan: Plan) -> Alone {
    let alone = Alone::prepare(plan).await.start().await;
    send_to(&alone.probe, Address::repeat_byte(9));
    alone
}

async fn request(cluster: &Cluster) -> B256 {
    let planned = within("a plan", cluster.handle(0).request_task("planned".to_owned(), Bytes::new())).await;
    let Ok(Triggered::Planned { tx }) = planned else { panic!("{planned:?}") };
    tx
}

/// Logs a transaction of the plan that nobody has sent.
async fn record_intent(cluster: &Cluster, sender: Address, nonce: u64, tx: u8) {
    let cause =
        Cause { id: id(), trigger: Trigger::Request(Bytes::new()), block: cluster.chain.heads().borrow().block };
    let plan = PlanTask { cause, sender, nonce, tx: B256::repeat_byte(tx) };
    cluster.handle(0).propose(&Command::PlanTask(Box::new(plan))).await.unwrap();
}

async fn all_ended(cluster: &Cluster) {
    wait(cluster.handle(0), "all plans end", |state| state.plans.is_empty().then_some(())).await;
}

async fn mined(cluster: &Cluster) -> u64 {
    cluster.chain.transaction_count(cluster.operators[0].keys.wallet.address()).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plan_is_sent_again_at_each_head_and_ends_when_any_of_its_transactions_is_confirmed() {
    let plan = Plan {
        settings: |settings| (settings.confirmations, settings.reassign_grace) = (Some(30), 1000),
        timeouts: |timeouts| (timeouts.stuck_after, timeouts.retry_most) = (LONG, LONG),
        ..Plan::of(1)
    };
    let Alone { cluster, .. } = start(plan).await;
    let before = mined(&cluster).await;
    cluster.operators[0].sight.refuse(Some(Refuses::Transactions));
    let tx = request(&cluster).await;
    cluster.blocks(3).await;
    // The plan gets a second transaction before the node sees the receipt of the first.
    cluster.operators[0].sight.hide_all();
    cluster.operators[0].sight.refuse(None);
    within("a receipt", async {
        while mined(&cluster).await == before {
            cluster.blocks(1).await;
        }
    })
    .await;
    record_intent(&cluster, Address::repeat_byte(8), 0, 1).await;
    cluster.operators[0].sight.show_all();
    all_ended(&cluster).await;
    let block = cluster.chain.receipt(tx).await.unwrap().unwrap().block;
    assert!(cluster.chain.head().await.unwrap().block.number >= block.number + 30);
    assert!(cluster.handle(0).read(|state| state.is_used(&id())));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_voter_confirms_no_transaction_whose_block_may_still_be_replaced() {
    let settings = |settings: &mut _| {
        keep_leader(settings);
        settings.confirmations = Some(10_000);
    };
    let Alone { mut cluster, .. } = start(Plan { settings, ..Plan::of(2) }).await;
    cluster.run(1, cluster.native(1)).await;
    cluster.wait_voters(2).await;
    let voter = cluster.handle(1).identity().node;
    let body = serde_json::to_vec(&id()).unwrap();
    request(&cluster).await;
    within("the refusal", async {
        loop {
            let asked = cluster.handle(0).group().ask(voter, "approve-mined", body.clone().into(), LONG).await;
            if asked.unwrap_err().to_string().contains("not confirmed") {
                break;
            }
            cluster.blocks(1).await;
        }
    })
    .await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stuck_plan_is_replaced_with_its_nonce_and_its_call() {
    let timeouts = |timeouts: &mut Timeouts| timeouts.stuck_after = LONG;
    let Alone { cluster, probe, clock } = start(Plan { timeouts, ..Plan::of(1) }).await;
    cluster.operators[0].sight.refuse(Some(Refuses::Transactions));
    request(&cluster).await;
    let plan = || -> PlannedTask { cluster.handle(0).read(|state: &State| state.plans[&id()].clone()) };
    let nonce = plan().latest.nonce;
    until("a replacement", || {
        clock.skip(LONG / 10);
        plan().txs.len() > 1
    })
    .await;
    assert_eq!((plan().latest.nonce, probe.triggers().len()), (nonce, 1));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plan_ends_when_its_transaction_reverts() {
    let Alone { cluster, .. } = start(Plan::of(1)).await;
    cluster.operators[0].sight.revert_all();
    request(&cluster).await;
    all_ended(&cluster).await;
    until("it is counted", || cluster.handle(0).counters().get("plan", "reverted") == 1).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plan_ends_when_none_of_64_transactions_is_mined() {
    let Alone { cluster, .. } = start(Plan::of(1)).await;
    let before = mined(&cluster).await;
    // The leader decides nothing meanwhile.
    cluster.operators[0].sight.kill(true);
    for tx in 0..MAX_INTENTS {
        record_intent(&cluster, Address::repeat_byte(8), 0, u8::try_from(tx).unwrap()).await;
    }
    cluster.operators[0].sight.kill(false);
    all_ended(&cluster).await;
    assert_eq!(mined(&cluster).await, before);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plan_that_the_contract_refuses_for_some_blocks_ends_and_later_transactions_are_mined() {
    let plan = Plan {
        settings: |settings| settings.reassign_grace = 10,
        timeouts: |timeouts| timeouts.retry_most = Duration::from_millis(200),
        ..Plan::of(1)
    };
    let Alone { cluster, probe, .. } = start(plan).await;
    // The registry has no such function.
    send_to(&probe, cluster.registry.address());
    let nonce = mined(&cluster).await;
    let head = || cluster.chain.heads().borrow().block.number;
    let first = head();
    // As after a crash between recording the intent and sending the transaction.
    record_intent(&cluster, cluster.operators[0].keys.wallet.address(), nonce, 1).await;
    all_ended(&cluster).await;
    assert!(head() > first + 10);
    send_to(&probe, Address::repeat_byte(9));
    request(&cluster).await;
    all_ended(&cluster).await;
    assert!(mined(&cluster).await > nonce && cluster.handle(0).read(|state| state.is_used(&id())));
    cluster.end().await;
}

/// Checks a repeated key on a node that has no memory of its payload.
async fn repeat(cluster: &Cluster, key: &str, payload: &'static [u8]) -> Result<(), String> {
    let checked = cluster.handle(0).check_key(key.to_owned(), Bytes::from_static(payload), Triggered::Used).await;
    checked.map_err(|error| error.code().to_owned())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeated_key_is_compared_with_its_plan_or_with_what_the_logic_derives() {
    let mut alone = start(Plan::of(1)).await;
    let cluster = &alone.cluster;
    let reused = Err("idempotency-key-reused".to_owned());
    alone.probe.on_triggers(|trigger| {
        let Trigger::Request(payload) = trigger else { return None };
        let request = [&b"derived from "[..], &payload[..]].concat().into();
        Some(Ok(TriggerPlan::Create(NewTask { index: None, request, keys_expected: 1 })))
    });
    let index = cluster.request("derived", *b"first").await;
    cluster.ended(index).await;
    assert_eq!(repeat(cluster, "derived", b"derived from first").await, reused);
    assert_eq!(repeat(cluster, "derived", b"first").await, Ok(()));

    // The transaction never reaches the chain, so its plan stays open.
    send_to(&alone.probe, Address::repeat_byte(9));
    cluster.operators[0].sight.refuse(Some(Refuses::Transactions));
    request(cluster).await;
    assert_eq!(repeat(cluster, "planned", b"other").await, reused);
    assert_eq!(repeat(cluster, "planned", b"").await, Ok(()));

    // Then the ledger has only the key.
    cluster.operators[0].sight.refuse(None);
    all_ended(cluster).await;
    alone.cluster.stop(0).await;
    let alone = alone.start().await;
    assert_eq!(repeat(&alone.cluster, "planned", b"other").await, reused);
    assert_eq!(repeat(&alone.cluster, "planned", b"").await, Ok(()));
    alone.cluster.end().await;
}
