//! The template `keeper` runs Chainlink's unchanged upkeeps.

use alloy_sol_types::{SolCall, SolEvent, SolValue, sol};
use eigenshift_chain::{LogFilter, TransactionRequest, Wallet};
use eigenshift_ledger::State;
use eigenshift_node::Logic;
use eigenshift_node::local::setup;
use eigenshift_plugin::{Grants, Import};
use eigenshift_testing::cluster::forgetful::Refuses;
use eigenshift_testing::cluster::{Cluster, Plan, keep_leader, shared_plugins, wait, within};
use eigenshift_testing::sandbox::shipped;
use eigenshift_testing::setup::chainlink::artifact;
use eigenshift_types::{Address, B256, Bundle, U256};

sol! {
    event TopUpSucceeded(address indexed recipient);
    event Performed(address indexed target, bool success);

    function setSender(address account, bool allowed);
    function setWatchList(address[] addresses, uint96[] minBalancesWei, uint96[] topUpAmountsWei);
}

const FORWARDER: &str = include_str!("../../../../plugins/templates/keeper/rust/contracts/out/KeeperForwarder.json");
const ETHER: u64 = 1_000_000_000_000_000_000;

async fn pay(cluster: &Cluster, from: &Wallet, to: Address, wei: u64) {
    let payment = TransactionRequest { to: Some(to), value: U256::from(wei), ..TransactionRequest::default() };
    setup(cluster.chain.as_ref(), &cluster.env, from).run(&payment).await.unwrap();
}

/// Deploys a monitor that admits `caller`, and sends an ether to `watched` whenever that has less than one.
async fn monitor(cluster: &Cluster, caller: Address, watched: Address) -> Address {
    let owner = setup(cluster.chain.as_ref(), &cluster.env, &cluster.owner);
    let monitor = owner.deploy(&artifact("EthBalanceMonitor"), &(caller, U256::ZERO).abi_encode()).await.unwrap();
    let ether = vec![alloy_primitives::aliases::U96::from(ETHER)];
    let list = setWatchListCall { addresses: vec![watched], minBalancesWei: ether.clone(), topUpAmountsWei: ether };
    owner.send(monitor, list.abi_encode()).await.unwrap();
    pay(cluster, &cluster.owner, monitor, 5 * ETHER).await;
    monitor
}

/// The template's bundle with these upkeeps in place of its example.
fn bundle(upkeeps: &[(&str, Address)]) -> Bundle {
    let template = shipped("contract-keeper");
    let mut manifest = template.manifest().split_once("[[trigger]]").unwrap().0.to_owned();
    for (name, target) in upkeeps {
        let trigger = format!("[[trigger]]\ntype = \"blocks\"\nname = \"{name}\"\nevery = 5\n");
        let key = format!("[config.{name}]\ntype = \"string\"\ndefault = \"{target} 500000\"\n");
        manifest.extend([trigger, key]);
    }
    Bundle::new(template.component().clone(), manifest)
}

async fn count_events(cluster: &Cluster, address: Address, topic: B256) -> usize {
    let to = cluster.chain.head().await.unwrap().block.number;
    // The filter's range is bounded.
    let filter = LogFilter { address, topics0: vec![topic], from: to.saturating_sub(999), to };
    cluster.chain.logs(&filter).await.unwrap().len()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drained_account_gets_one_top_up_across_a_failover_and_beside_reverting_upkeeps() {
    let mut cluster = Cluster::prepare(&Plan { settings: keep_leader, failover: true, ..Plan::of(3) }).await;
    cluster.plugins = shared_plugins(&cluster.env);
    let owner = setup(cluster.chain.as_ref(), &cluster.env, &cluster.owner);
    let forwarder = owner.deploy(FORWARDER, &[]).await.unwrap();
    for operator in &cluster.operators {
        let admit = setSenderCall { account: operator.keys.wallet.address(), allowed: true };
        owner.send(forwarder, admit.abi_encode()).await.unwrap();
    }
    let watched = Wallet::random(&cluster.env).unwrap();
    pay(&cluster, &cluster.owner, watched.address(), 2 * ETHER).await;
    let working = monitor(&cluster, forwarder, watched.address()).await;
    let bundle = bundle(&[
        ("check-reverts", owner.deploy(&artifact("UpkeepReverter"), &[]).await.unwrap()),
        // Always due, but it admits another caller.
        ("perform-reverts", monitor(&cluster, Address::repeat_byte(7), Address::repeat_byte(8)).await),
        ("top-up", working),
    ]);
    cluster.service.service_manager = forwarder;
    for number in 0..3 {
        // Operators grant no transactions beyond the default.
        let grants: Grants = Import::ALL.into_iter().collect();
        cluster.run(number, Logic::plugin(bundle.clone(), grants)).await;
    }
    cluster.wait_voters(3).await;

    // The leader records its transaction, but dies before that is mined. Its successor inherits it, and sees further due slots.
    cluster.operators.iter().for_each(|operator| operator.sight.refuse(Some(Refuses::Transactions)));
    pay(&cluster, &watched, cluster.owner.address(), ETHER + ETHER / 2).await;
    let drained = cluster.chain.balance(watched.address()).await.unwrap();
    wait(cluster.handle(0), "a transaction is recorded", |state| (!state.plans.is_empty()).then_some(())).await;
    let leader = cluster.leader().await;
    cluster.kill(leader);
    cluster.live().for_each(|number| cluster.operators[number].sight.refuse(None));

    within("the top-up", async {
        while cluster.chain.balance(watched.address()).await.unwrap() == drained {
            cluster.blocks(1).await;
        }
    })
    .await;
    cluster.blocks(10).await;
    let successor = cluster.handle(cluster.leader().await);
    wait(successor, "all transactions are confirmed", |state| state.plans.is_empty().then_some(())).await;

    assert_eq!(cluster.chain.balance(watched.address()).await.unwrap(), drained + U256::from(ETHER));
    assert_eq!(count_events(&cluster, working, TopUpSucceeded::SIGNATURE_HASH).await, 1);
    // The monitor checks the balance again, so only the forwarder's events show a second call.
    assert_eq!(count_events(&cluster, forwarder, Performed::SIGNATURE_HASH).await, 1);
    let has_only_top_ups = |state: &State| state.used_triggers().all(|id| id.slot_of("top-up").is_some());
    assert!(successor.read(has_only_top_ups));
    cluster.end().await;
}
