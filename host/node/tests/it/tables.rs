//! How a node follows EigenLayer's operator tables.

use std::sync::Arc;

use eigenshift_chain::registry::table;
use eigenshift_chain::{Error, TransactionRequest};
use eigenshift_eigenlayer::code::Deployer;
use eigenshift_eigenlayer::tables::{Source, Verifier, transport};
use eigenshift_ledger::State;
use eigenshift_node::local::setup;
use eigenshift_testing::cluster::forgetful::Forgetful;
use eigenshift_testing::cluster::{AVS, Plan, until, wait};
use eigenshift_types::{Bytes, Registry};

use crate::events::{mine, prepare_listening};
use crate::waiting::Alone;

const REGISTRATIONS: usize = 10;
/// As in geth.
const KEPT_STATES: u64 = 128;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long-running: `cargo xtask test long`"]
async fn long_a_question_among_ten_registrations_is_answered_after_its_state_is_pruned() {
    let plan = Plan { running: 1, ..Plan::of(1 + REGISTRATIONS) };
    let (Alone { mut cluster, probe, .. }, [contract, _]) = prepare_listening(plan).await;
    let chain = Arc::clone(&cluster.chain);
    let env = cluster.env.clone();
    let wallet = cluster.owner.clone();
    let keys: Vec<_> = cluster.operators.iter().map(|operator| operator.keys.clone()).collect();
    let owner = setup(chain.as_ref(), &env, &wallet);
    let contracts = eigenshift_testing::chain::eigenlayer();
    let deployer = Deployer::new(&owner, &contracts).await.unwrap();
    let source = Source::deploy(&deployer).await.unwrap();
    let verifier = Verifier::deploy(&deployer).await.unwrap();
    let set = source.create_set(&deployer, verifier, 0, vec![source.core.strategy], 86_400).await.unwrap();
    let register = async |number: usize, tokens: u128| {
        let operator = setup(chain.as_ref(), &env, &keys[number].wallet);
        source.enrol(set, &operator, &keys[number].bls, tokens).await.unwrap();
        transport(chain.as_ref(), &[set], &[(&owner, verifier)]).await.unwrap()
    };
    // The only node has nearly all stake.
    register(0, 1_000_000).await;
    cluster.registry = Registry::OperatorSet(set);
    cluster.settings.registry = cluster.registry;
    cluster.run(0, cluster.native(0)).await;
    cluster.leader().await;
    cluster.stop(0).await;

    cluster.embedded.as_ref().unwrap().set_automine(true).await.unwrap();
    let mut times = Vec::new();
    for number in 1..=REGISTRATIONS {
        times.push(register(number, 1_000).await);
        if number == REGISTRATIONS / 2 {
            let asked = owner.run(&TransactionRequest::call(contract, Bytes::new())).await.unwrap();
            // Without a task, nothing but the search for tables reads this one.
            probe.hold_event(Some(asked.tx));
        }
    }
    let middle = times[REGISTRATIONS / 2 - 1];

    cluster.run(0, cluster.native(0)).await;
    let directory = cluster.operators[0].directory.join("avs").join(AVS).join("tables");
    let is_stored = |time: &u32| {
        let prefix = format!("{time:010}-");
        let names = std::fs::read_dir(&directory).into_iter().flatten().flatten();
        names.map(|entry| entry.path()).any(|path| {
            path.extension().is_some_and(|extension| extension == "json")
                && path.file_name().unwrap().to_string_lossy().starts_with(&prefix)
        })
    };
    until("all tables are stored", || times.iter().all(is_stored)).await;
    // The restart empties the caches.
    cluster.stop(0).await;

    let sight = cluster.operators[0].sight.clone();
    sight.prune(KEPT_STATES);
    mine(&cluster, KEPT_STATES).await;
    let head = chain.head().await.unwrap().block.hash;
    let pruned = table::of_time(chain.as_ref(), &set, middle, head).await.unwrap().unwrap();
    let endpoint = Forgetful { chain: Arc::clone(&chain), sight };
    let read = table::operators(&endpoint, &set, &pruned).await;
    assert!(matches!(read, Err(Error::ForgottenState { .. })), "{read:?}");

    probe.hold_event(None);
    cluster.run(0, cluster.native(0)).await;
    let certified = |state: &State| {
        state.tasks.values().find(|task| !task.certificates.is_empty()).map(|task| task.spec.table_time)
    };
    assert_eq!(wait(cluster.handle(0), "the certificate", certified).await, Some(middle));
    cluster.end().await;
}
