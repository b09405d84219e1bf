//! What a plugin can have the operator's account do.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use eigenshift_chain::{TransactionRequest, Wallet};
use eigenshift_ledger::State;
use eigenshift_ledger::command::HealthIssue;
use eigenshift_node::Logic;
use eigenshift_node::local::setup;
use eigenshift_plugin::{Grants, Import};
use eigenshift_testing::cluster::versions::{obedient, wish};
use eigenshift_testing::cluster::{Cluster, Plan, wait, within};
use eigenshift_types::logic::Transaction;
use eigenshift_types::{Address, Amount, Bytes, Outcome, U256, keccak256};

use crate::eigenlayer::answer_prices;
use crate::health::{take_turns, until_seen};

/// Imports, and the transactions that every operator grants.
fn usual() -> Grants {
    Import::ALL.into_iter().collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plugin_cannot_spend_the_operators_money_or_call_other_contracts() {
    let rules = "[[transactions]]\ncontract = \"service-manager\"\nfunctions = [\"respond(uint32)\"]";
    let respond = Bytes::copy_from_slice(&keccak256("respond(uint32)")[..4]);
    let mut cluster = Cluster::prepare(&Plan::of(1)).await;
    cluster.run(0, Logic::plugin(obedient(rules), usual())).await;
    let manager = cluster.service.service_manager;
    let account = cluster.operators[0].keys.wallet.address();
    let honest = Transaction { to: manager, data: respond.clone(), value: U256::ZERO };
    let outsider = Address::repeat_byte(0x66);
    let before = cluster.chain.balance(account).await.unwrap();
    // The operator has registered.
    let sent = cluster.chain.transaction_count(account).await.unwrap();
    for (number, (bad, code)) in [
        (Transaction { to: outsider, ..honest.clone() }, "transaction-not-listed"),
        (Transaction { data: Bytes::from_static(b"leave"), ..honest.clone() }, "transaction-not-listed"),
        (Transaction { to: outsider, data: Bytes::new(), value: before / U256::from(2) }, "transaction-not-listed"),
        (Transaction { value: U256::from(1), ..honest.clone() }, "transaction-value"),
    ]
    .into_iter()
    .enumerate()
    {
        let index = cluster.request(&format!("answer-{number}"), wish(false, &bad)).await;
        let (_, outcome) = cluster.ended(index).await;
        let Outcome::Failed { reason } = outcome else { panic!("{bad:?}: {outcome:?}") };
        assert!(reason.starts_with(code) && reason.contains("transactions]]"), "{reason}");
        let creating = cluster.handle(0).request_task(format!("create-{number}"), wish(true, &bad));
        let refused = within("a refusal", creating).await.unwrap_err();
        // No rule allows a value in a transaction that creates a task.
        assert_eq!(refused.code(), if bad.value.is_zero() { code } else { "invalid-trigger" });
    }
    assert_eq!(cluster.chain.balance(account).await.unwrap(), before);
    assert_eq!(cluster.chain.transaction_count(account).await.unwrap(), sent);

    let index = cluster.request("honest", wish(false, &honest)).await;
    let (_, outcome) = cluster.ended(index).await;
    assert!(matches!(outcome, Outcome::Finalized { .. }), "{outcome:?}");
    let creating = cluster.handle(0).request_task("create".to_owned(), wish(true, &honest));
    within("a transaction", creating).await.unwrap();
    wait(cluster.handle(0), "the transaction is mined", |state: &State| state.plans.is_empty().then_some(())).await;
    assert_eq!(cluster.chain.transaction_count(account).await.unwrap(), sent + 2);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_is_in_the_ledger_before_it_is_sent() {
    let cluster = Cluster::start(Plan { submits: true, ..Plan::of(1) }).await;
    let sent = Arc::new(AtomicUsize::new(0));
    let unknown = Arc::new(AtomicUsize::new(0));
    let handle = cluster.handle(0).clone();
    let counts = [Arc::clone(&sent), Arc::clone(&unknown)];
    cluster.operators[0].sight.witness(move |tx| {
        let is_known =
            |state: &State| state.tasks.values().flat_map(|task| &task.intents).any(|intent| intent.tx == tx);
        counts[usize::from(!handle.read(is_known))].fetch_add(1, Ordering::Relaxed);
    });
    for number in 0..3 {
        let index = cluster.request(&format!("task-{number}"), vec![number]).await;
        cluster.ended(index).await;
    }
    assert!(sent.load(Ordering::Relaxed) >= 3);
    assert_eq!(unknown.load(Ordering::Relaxed), 0);
    cluster.operators[0].sight.witness(|_| {});
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_hangs_up_at_any_moment_holds_up_no_later_transaction() {
    let rules = "[[transactions]]\ncontract = \"service-manager\"\nfunctions = [\"respond(uint32)\"]";
    // Nobody fills a gap between the account's transactions before the test ends.
    let mut cluster =
        Cluster::prepare(&Plan { settings: |settings| settings.reassign_grace = 10_000, ..Plan::of(1) }).await;
    cluster.run(0, Logic::plugin(obedient(rules), usual())).await;
    let data = Bytes::copy_from_slice(&keccak256("respond(uint32)")[..4]);
    let wanted = Transaction { to: cluster.service.service_manager, data, value: U256::ZERO };
    for number in 0..60_u64 {
        let creating = cluster.handle(0).request_task(format!("hung-up-{number}"), wish(true, &wanted));
        // Only some of them are sent.
        let _ = tokio::time::timeout(Duration::from_micros(number * 200), creating).await;
    }
    let creating = cluster.handle(0).request_task("whole".to_owned(), wish(true, &wanted));
    within("a transaction", creating).await.unwrap();
    wait(cluster.handle(0), "all are mined", |state: &State| state.plans.is_empty().then_some(())).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_at_its_daily_limit_leaves_transactions_to_the_others_also_after_a_restart() {
    let mut cluster = Cluster::prepare(&Plan { submits: true, settings: take_turns, ..Plan::of(3) }).await;
    // Enough for one or two transactions.
    let limit: Amount = "0.0005 ether".parse().unwrap();
    cluster.operators[1].transactions.max_per_day = limit;
    for number in 0..3 {
        cluster.run(number, cluster.native(number)).await;
    }
    cluster.wait_voters(3).await;
    let account = cluster.operators[1].keys.wallet.address();
    let before = cluster.chain.balance(account).await.unwrap();
    let mut number = 0;
    let mut answer = async |cluster: &Cluster| {
        number += 1;
        let index = cluster.request(&format!("task-{number}"), vec![number]).await;
        let (_, outcome) = cluster.ended(index).await;
        assert!(matches!(outcome, Outcome::Finalized { .. }), "{outcome:?}");
    };
    while cluster.handle(1).status().spending.unpaid.is_none() {
        answer(&cluster).await;
    }
    until_seen(&cluster, 1, Some(HealthIssue::ConfigurationRefuses)).await;
    let spending = cluster.handle(1).status().spending;
    let why = spending.unpaid.unwrap();
    assert!(why.starts_with("day-limit: ") && why.contains("`max-spending-per-day` is 0.0005 ether"), "{why}");
    assert!(Amount::default() < spending.today && spending.today <= limit, "{}", spending.today);

    cluster.stop(1).await;
    cluster.run(1, cluster.native(1)).await;
    assert_eq!(cluster.handle(1).status().spending.today, spending.today);
    for _ in 0..6 {
        answer(&cluster).await;
    }
    let spent = before - cluster.chain.balance(account).await.unwrap();
    assert!(U256::ZERO < spent && spent <= limit.0, "{spent}");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn accounts_that_the_operators_named_send_all_transactions() {
    let mut cluster = Cluster::prepare(&Plan::of(4)).await;
    for number in 0..4 {
        let sender = Wallet::random(&cluster.env).unwrap();
        let value = "0.1 ether".parse::<Amount>().unwrap().0;
        let funding = TransactionRequest { to: Some(sender.address()), value, ..TransactionRequest::default() };
        setup(cluster.chain.as_ref(), &cluster.env, &cluster.owner).run(&funding).await.unwrap();
        cluster.operators[number].transactions.sender = Some(Arc::new(sender));
    }
    let registry = cluster.registry.address();
    answer_prices(cluster, registry, &[0]).await;
}
