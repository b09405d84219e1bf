//! How an aggregator follows its transaction until the result is confirmed on chain.

use std::time::Duration;

use eigenshift_chain::{Chain, EthereumChain};
use eigenshift_engine::{Timeouts, Triggered};
use eigenshift_env::Env;
use eigenshift_ledger::command::{Claim, Intent};
use eigenshift_ledger::settings::Expiry;
use eigenshift_ledger::{Command, State};
use eigenshift_testing::chain::anvil::{fast_anvil, reorganise_from};
use eigenshift_testing::cluster::forgetful::Refuses;
use eigenshift_testing::cluster::logic::Probe;
use eigenshift_testing::cluster::{Cluster, Plan, until, wait, within};
use eigenshift_types::logic::{Transaction, TriggerPlan};
use eigenshift_types::{Address, B256, Bytes, Outcome, TaskIndex, U256};

use crate::events::{emit, listening};
use crate::health::take_turns;
use crate::skipping_clock::Skipping;
use crate::waiting::{Alone, create};

const LONG: Duration = Duration::from_secs(600);

fn submitting() -> Plan {
    Plan { submits: true, ..Plan::of(1) }
}

async fn intents(cluster: &Cluster, index: TaskIndex, least: usize) -> Vec<Intent> {
    let enough = |state: &State| Some(state.tasks.get(&index)?.intents.clone()).filter(|all| all.len() >= least);
    wait(cluster.handle(0), "transaction intents", enough).await
}

async fn certified(cluster: &Cluster, index: TaskIndex) {
    wait(cluster.handle(0), "a certificate", |state| state.tasks[&index].certificates.first_key_value().map(drop))
        .await;
}

/// Replaces the block of a transaction, and all later ones, by empty blocks.
async fn drop_from_chain(chain: &EthereumChain, tx: B256) {
    let block = chain.receipt(tx).await.unwrap().unwrap().block.number;
    reorganise_from(chain, block).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_is_sent_again_at_each_head() {
    let timeouts = |timeouts: &mut Timeouts| (timeouts.stuck_after, timeouts.retry_most) = (LONG, LONG);
    let cluster = Cluster::start(Plan { timeouts, ..submitting() }).await;
    cluster.operators[0].sight.refuse(Some(Refuses::Transactions));
    let index = cluster.request("task", []).await;
    until("the endpoint refuses it", || cluster.handle(0).status().spending.unpaid.is_some()).await;
    cluster.blocks(3).await;
    cluster.operators[0].sight.refuse(None);
    let (task, outcome) = cluster.ended(index).await;
    assert!(matches!(outcome, Outcome::Finalized { .. }) && task.intents.len() == 1, "{task:?}");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stuck_transaction_is_replaced_with_a_higher_fee_and_the_same_nonce() {
    let timeouts = |timeouts: &mut Timeouts| timeouts.stuck_after = LONG;
    let Alone { cluster, probe, clock } = Alone::prepare(Plan { timeouts, ..submitting() }).await.start().await;
    probe.on_triggers(|_| create());
    cluster.operators[0].sight.refuse(Some(Refuses::Transactions));
    let index = cluster.request("task", []).await;
    intents(&cluster, index, 1).await;
    let cost = || cluster.handle(0).status().spending.today;
    let before = cost();
    let is_replaced = || {
        clock.skip(LONG / 10);
        cluster.handle(0).read(|state| state.tasks[&index].intents.len() > 1)
    };
    until("a replacement", is_replaced).await;
    let both = intents(&cluster, index, 2).await;
    assert!(both[0].nonce == both[1].nonce && cost() > before, "{both:?}");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_result_counts_when_its_block_is_confirmed() {
    let cluster = Cluster::start(Plan { settings: |settings| settings.confirmations = Some(20), ..submitting() }).await;
    let index = cluster.request("task", []).await;
    let (_, Outcome::Finalized { block, .. }) = cluster.ended(index).await else { panic!("the task is not confirmed") };
    assert!(cluster.chain.head().await.unwrap().block.number >= block.number + 20);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reverted_transaction_confirms_no_task_even_if_the_contract_has_a_result() {
    let cluster = Cluster::start(submitting()).await;
    cluster.operators[0].sight.revert_all();
    cluster.operators[0].probe.set_answered(true);
    let index = cluster.request("task", []).await;
    assert_eq!(cluster.ended(index).await.1, Outcome::answered_elsewhere());
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_requested_task_that_somebody_else_has_answered_ends_as_answered_without_a_transaction() {
    let plan = Plan { settings: |settings| settings.expiry = Expiry::Ms(600_000), ..Plan::of(3) };
    let mut cluster = Cluster::prepare(&plan).await;
    for number in 0..3 {
        // The registry refuses every answer, as a contract does that has one already.
        cluster.operators[number].probe = Probe::new(false).submitting_to(cluster.registry.address());
        cluster.run(number, cluster.native(number)).await;
    }
    cluster.wait_voters(3).await;
    let index = cluster.request("task", *b"task").await;
    wait(cluster.handle(0), "a certificate", |state| state.tasks.get(&index)?.certificates.first_key_value().map(drop))
        .await;
    cluster.operators.iter().for_each(|operator| operator.probe.set_answered(true));
    let (task, outcome) = cluster.ended(index).await;
    assert!(outcome.is_answered_elsewhere() && task.intents.is_empty(), "{task:?}");
    for number in 0..3 {
        let counters = || cluster.handle(number).status().counters;
        until("the node counts the task", || counters().get("task/answered") == Some(&1)).await;
        assert_eq!(counters().get("task/failed"), None);
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn responses_end_with_the_certificate_and_the_logic_must_decide_before_the_task_expires() {
    let plan = Plan {
        settings: |settings| settings.expiry = Expiry::Ms(600_000),
        timeouts: |timeouts| (timeouts.final_call, timeouts.resend) = (LONG / 4, Duration::from_millis(20)),
        ..submitting()
    };
    let mut alone = Alone::prepare(plan).await;
    alone.cluster.operators[0].probe = alone.probe.clone().hesitating();
    alone.probe.on_triggers(|_| create());
    let Alone { cluster, clock, .. } = alone.start().await;
    let index = cluster.request("task", []).await;
    certified(&cluster, index).await;
    let responses = || cluster.handle(0).counters().get("response", "counted");
    // The worker sees the certificate some time after the ledger.
    within("the responses end", async {
        loop {
            let before = responses();
            cluster.blocks(5).await;
            if responses() == before {
                break;
            }
        }
    })
    .await;
    assert!(intents(&cluster, index, 0).await.is_empty());
    clock.skip(LONG * 3 / 4);
    assert!(matches!(cluster.ended(index).await.1, Outcome::Finalized { .. }));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_aggregator_counts_the_time_from_the_tasks_beginning() {
    let plan = Plan {
        settings: |settings| {
            take_turns(settings);
            settings.expiry = Expiry::Ms(600_000);
        },
        timeouts: |timeouts| (timeouts.final_call, timeouts.idle_after, timeouts.down_after) = (LONG / 4, LONG, LONG),
        submits: true,
        ..Plan::of(2)
    };
    let mut cluster = Cluster::prepare(&plan).await;
    let clocks = [0, 1].map(|number| Skipping::of(&mut cluster, number));
    for number in 0..2 {
        cluster.operators[number].probe = cluster.operators[number].probe.clone().hesitating();
        cluster.run(number, cluster.native(number)).await;
    }
    cluster.wait_voters(2).await;
    let task = cluster.request("task", []).await;
    certified(&cluster, task).await;
    let next = 1 - cluster.number_of(cluster.handle(0).read(|state| state.tasks[&task].aggregator)).unwrap();
    clocks[next].skip(LONG * 3 / 4);
    // To the node, the skip looks like a jump of its wall clock. If that interrupts a health check, the node reports a wrong clock until
    // the next one, and loses the task or its leadership. So assign until it has submitted. The other node would wait for 450 s.
    let aggregator = cluster.handle(next).identity().node;
    within("the new aggregator's transaction", async {
        loop {
            let current = cluster.handle(next).read(|state| state.tasks[&task].clone());
            if !current.intents.is_empty() {
                break;
            }
            if current.aggregator != aggregator {
                let assignment_epoch = current.assignment_epoch + 1;
                let assign = Command::Assign { task, aggregator, assignment_epoch, idle: true };
                let _ = cluster.handle(cluster.leader().await).propose(&assign).await;
            }
            cluster.blocks(1).await;
        }
    })
    .await;
    assert!(matches!(cluster.ended(task).await.1, Outcome::Finalized { .. }));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_that_a_reorganisation_drops_is_sent_again() {
    let (_node, chain) = fast_anvil(&Env::real()).await;
    let Alone { cluster, probe, .. } =
        Alone::prepare(Plan { anvil: Some(chain.clone()), ..Plan::of(1) }).await.start().await;
    let call = Transaction { to: Address::repeat_byte(9), data: Bytes::new(), value: U256::ZERO };
    probe.on_triggers(move |_| Some(Ok(TriggerPlan::Transact(call.clone()))));
    let planned = within("a plan", cluster.handle(0).request_task("planned".to_owned(), Bytes::new())).await;
    let Ok(Triggered::Planned { tx }) = planned else { panic!("{planned:?}") };
    wait(cluster.handle(0), "nobody follows it any more", |state| state.plans.is_empty().then_some(())).await;
    drop_from_chain(&chain, tx).await;
    within("a new receipt", async {
        while chain.receipt(tx).await.unwrap().is_none() {
            cluster.blocks(1).await;
        }
    })
    .await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_looks_for_receipts_again_after_a_reorganisation() {
    let (_node, chain) = fast_anvil(&Env::real()).await;
    let cluster = Cluster::start(Plan { anvil: Some(chain.clone()), ..submitting() }).await;
    let index = cluster.request("task", []).await;
    let (_, Outcome::Finalized { tx, .. }) = cluster.ended(index).await else { panic!("the task is not confirmed") };
    cluster.operators[0].sight.hide_only(tx);
    drop_from_chain(&chain, tx).await;
    until("a complaint", || cluster.handle(0).counters().get("complaint", "logged") > 0).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_task_fails_when_the_chain_drops_its_event() {
    let (_node, chain) = fast_anvil(&Env::real()).await;
    let plan = Plan { anvil: Some(chain.clone()), settings: |settings| settings.reassign_grace = 1, ..submitting() };
    let (Alone { cluster, .. }, [contract, _]) = listening(plan).await;
    cluster.operators[0].sight.refuse(Some(Refuses::Transactions));
    cluster.blocks(2).await;
    let event = emit(&cluster, &[contract]).await[0];
    intents(&cluster, 0, 1).await;
    drop_from_chain(&chain, event).await;
    let (_, outcome) = cluster.ended(0).await;
    assert!(matches!(&outcome, Outcome::Failed { reason } if reason.contains("dropped the event")), "{outcome:?}");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_approval_of_a_failure_does_not_end_a_task_as_answered() {
    let cluster =
        Cluster::start(Plan { settings: |settings| settings.expiry = Expiry::Ms(600_000), ..submitting() }).await;
    cluster.hold_answers();
    let index = cluster.request("task", []).await;
    let handle = cluster.handle(0);
    let id = wait(handle, "the task", |state| state.tasks.get(&index).map(|task| task.id())).await;
    let identity = handle.identity();
    let key = eigenshift_node::identity::node_key(&cluster.env, &cluster.operators[0].directory).unwrap();
    for (claim, is_accepted) in [(Claim::Unanswered(id), false), (Claim::Answered(id), true)] {
        let mut command = handle.read(|state| Command::ending(state, id, Outcome::answered_elsewhere(), None));
        let Command::EndTask(end) = &mut command else { panic!("{command:?}") };
        end.approvals = vec![(identity.node, key.sign(&claim.approval(identity.cluster, identity.epoch)))];
        assert_eq!(handle.propose(&command).await.is_ok(), is_accepted, "{claim:?}");
    }
    cluster.release_answers();
    cluster.end().await;
}
