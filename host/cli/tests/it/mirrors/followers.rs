//! A `FollowerRegistry` behind the OP stack's genuine portal. The tests carry its deposits, and so decide which arrive.

use std::collections::BTreeMap;

use alloy_primitives::aliases::U96;
use alloy_primitives::{Address, B256, U64, U256, keccak256};
use alloy_sol_types::{SolCall, SolValue, sol};
use eigenshift_bls::{Curve, SecretKey};
use eigenshift_chain::deploy::FACTORY;
use eigenshift_chain::ethereum::anvil::fund;
use eigenshift_chain::registry::follower::{self, Follower};
use eigenshift_chain::registry::members::OperatorSetContracts;
use eigenshift_chain::registry::snapshots::{State, Terms};
use eigenshift_chain::{Chain, TransactionRequest, registry};
use eigenshift_eigenlayer::bridge::{Bridge, Deposit, Rollup};
use eigenshift_eigenlayer::code::Deployer;
use eigenshift_eigenlayer::tables::{Source, Verifier};
use eigenshift_testing::chain::anvil::reorganise_from;
use eigenshift_testing::chain::optimism::deploy_bridge;
use eigenshift_testing::chain::safe::read;
use eigenshift_testing::root;
use eigenshift_testing::wait::Wait;
use eigenshift_types::{Registry, RegistryKind, StakeSet};
use serde_json::json;

use super::{DAY_SECONDS, ETHER, Side, World, wallet};

sol! {
    function isRegistered(address operator) returns (bool);
    function post(uint32 homeBlock, uint256[2][] keys, uint96[] stakes, uint40 validUntil, uint40 previousUntil);
}

async fn open_bridge(home: &Side, away: &Side) -> Bridge {
    let builder = wallet("OP stack");
    for side in [home, away] {
        side.fund(&builder).await;
    }
    let rollup = Rollup::Anvil(away.chain.clone());
    let portal = deploy_bridge(&home.by(&builder), &away.by(&builder), &rollup).await;
    let bridge = Bridge::open(&home.by(&builder), &away.by(&builder), rollup).await.unwrap();
    assert_eq!(bridge.portal, portal);
    bridge
}

/// Sends a transaction, and returns the gas in its receipt.
async fn send(side: &Side, request: &TransactionRequest) -> u64 {
    let tx = side.setup().run(request).await.unwrap().tx;
    let receipt = side.chain.raw_request("eth_getTransactionReceipt", json!([tx])).await.unwrap();
    serde_json::from_value::<U64>(receipt["gasUsed"].clone()).unwrap().to()
}

/// The gas of each kind of transaction.
type Costs = BTreeMap<&'static str, u64>;

async fn refresh(home: &Side, registry: Address) -> Costs {
    let mut costs = Costs::new();
    loop {
        let state = State::read(&home.chain, registry).await.unwrap();
        let unenrolled = state.roster(&home.chain).await.unwrap().unenrolled;
        let Some(job) = state.job(&home.chain, &unenrolled).await.unwrap() else { return costs };
        *costs.entry(job.what).or_default() += send(home, &job.request).await;
    }
}

impl World {
    async fn allocate(&self, position: usize, percent: u8) {
        let chain = &self.home.chain;
        let account = &self.keys[position].wallet;
        let head = chain.head().await.unwrap().block.hash;
        let contracts = OperatorSetContracts::find(chain, self.registry.operator_set().unwrap(), head).await.unwrap();
        self.home.by(account).run(&contracts.allocate(account.address(), percent).await.unwrap()).await.unwrap();
        assert!(!refresh(&self.home, self.registry.address()).await.is_empty());
    }

    async fn until_deposit(&self, bridge: &mut Bridge, what: &str) -> Deposit {
        let deposit = async || bridge.deposits(&self.home.chain).await.unwrap().pop();
        let log = || std::fs::read_to_string(self.folder.path().join("one.log")).unwrap();
        let waited = Wait::STEP.until_async(&format!("the relay announces {what}"), deposit).await;
        waited.unwrap_or_else(|error| panic!("{error}\n{}", log()))
    }

    async fn until_current(&self, bridge: &mut Bridge) {
        let is_current = async || {
            bridge.carry(&self.home.chain).await.unwrap();
            Follower::read(&self.home.chain, &self.away.chain, self.checker()).await.ok().filter(Follower::is_current)
        };
        Wait::STEP.until_async("the follower is current", is_current).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running: `cargo xtask test features`"]
async fn feature_a_relay_keeps_a_mirrors_follower_current_through_skips_failed_deposits_and_reorgs() {
    let home = Side::start(31_337).await;
    let network = home.deploy_eigenlayer().await;
    let world = World::launch(home, "LoggedSquares", Some((&network, RegistryKind::StakeRegistry))).await;
    let World { home, away, .. } = &world;
    let mut bridge = open_bridge(home, away).await;
    refresh(home, world.registry.address()).await;
    let mirror = world.deploy_mirror(&["--yes"]);
    away.fund(&wallet("one")).await;
    let relay = world.relay("one", mirror);
    let first = world.single().await;
    world.until_status("one", "through the bridge from chain 31337").await;
    home.fund(&wallet("one")).await;

    // The first deposit fails for gas, and is repeated after an hour.
    let mut deposit = world.until_deposit(&mut bridge, "the first snapshot").await;
    let announcer = Follower::read(&home.chain, &away.chain, world.checker()).await.unwrap().announcer;
    let offset = (U256::from(0x1111) << 144_usize) + U256::from(0x1111);
    assert_eq!(deposit.from, Address::from_word((U256::from_be_slice(announcer.as_slice()) + offset).into()));
    assert_eq!(deposit.request.gas.replace(40_000), Some(300_000));
    bridge.rollup.execute(deposit).await.unwrap();
    assert!(world.status("--mirror-rpc $away").contains("on its way"));
    for side in [away, home] {
        side.advance_clock(3700).await;
    }
    world.until_current(&mut bridge).await;
    world.until_delivered(mirror, first).await;
    assert_eq!(home.sent_by("one").await, 2);

    // Two changes between adoptions, with an answer in between.
    drop(relay);
    world.allocate(0, 12).await;
    let skipped = world.single().await;
    world.allocate(1, 13).await;
    let later = world.single().await;
    // Until the change arrives, the old stakes would accept both answers.
    fund(&away.chain, &[wallet("one").address()], U256::ZERO).await.unwrap();
    let _relay = world.relay("one", mirror);
    let deposit = world.until_deposit(&mut bridge, "the second change").await;
    bridge.rollup.execute(deposit).await.unwrap();
    away.fund(&wallet("one")).await;
    world.until_delivered(mirror, later).await;
    assert!(world.runs(mirror, skipped).await.is_zero());
    let deposit = world.until_deposit(&mut bridge, "the skipped snapshot").await;
    bridge.rollup.execute(deposit).await.unwrap();
    world.until_delivered(mirror, skipped).await;

    // One reorg drops an announcement, and another one an adoption.
    bridge.carry(&home.chain).await.unwrap();
    // A bridge reads each height once, so another one watches the block that is dropped.
    let builder = wallet("OP stack");
    let mut watcher =
        Bridge::open(&home.by(&builder), &away.by(&builder), Rollup::Anvil(away.chain.clone())).await.unwrap();
    world.allocate(2, 14).await;
    world.until_deposit(&mut watcher, "a change").await;
    reorganise_from(&home.chain, home.chain.head().await.unwrap().block.number).await;
    let deposit = world.until_deposit(&mut bridge, "it again after the reorg").await;
    let height = away.chain.head().await.unwrap().block.number;
    bridge.rollup.execute(deposit).await.unwrap();
    world.until_current(&mut bridge).await;
    reorganise_from(&away.chain, height + 2).await;
    world.until_current(&mut bridge).await;
    world.until_delivered(mirror, world.batch().await).await;

    let operator = world.keys[3].wallet.address();
    let counts = async || read(&away.setup(), world.checker(), &isRegisteredCall { operator }).await;
    assert!(world.eject(3, "--mirror-rpc $away").contains("last phase, mirrors") && counts().await);
    world.until_current(&mut bridge).await;
    assert!(world.eject(3, "--mirror-rpc $away").contains("the ejection is finished") && !counts().await);
    world.until_delivered(mirror, world.single().await).await;
}

/// Prints the receipts' gas, from which the manual has the monthly costs.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running: `cargo xtask test long`"]
async fn long_a_follower_has_the_registrys_operators_up_to_200_and_none_after_the_expiry() {
    let home = Side::start(31_337).await;
    let away = Side::start(31_338).await;
    let mut bridge = open_bridge(&home, &away).await;
    let owner = home.setup();
    let codes = eigenshift_testing::chain::eigenlayer();
    let deployer = Deployer::new(&owner, &codes).await.unwrap();
    let source = Source::deploy(&deployer).await.unwrap();
    let verifier = Verifier::deploy(&deployer).await.unwrap();
    let set = source.create_set(&deployer, verifier, 0, vec![source.core.strategy], 0).await.unwrap();
    let terms = Terms {
        allocationManager: source.core.allocations,
        keyRegistrar: source.keys,
        avs: set.avs,
        operatorSetId: 0,
        strategies: vec![source.core.strategy],
        minTotalStake: U96::ONE,
        warmUp: 0,
        grace: 86_400,
        dailyRefunds: U96::from(ETHER),
    };
    let deploy = async |side: &Side, creation: Vec<u8>| {
        side.setup().send(FACTORY, [B256::ZERO.as_slice(), &creation].concat()).await.unwrap();
        let address = FACTORY.create2_from_code(B256::ZERO.0, creation);
        side.chain.raw_request("anvil_setBalance", json!([address, U256::from(ETHER)])).await.unwrap();
        address
    };
    let registry = deploy(&home, terms.creation().unwrap()).await;
    let terms = follower::Terms { registry, portal: bridge.portal, grace: 86_400, dailyRefunds: terms.dailyRefunds };
    let [(_, announcer), (_, creation)] = terms.contracts().unwrap();
    deploy(&home, announcer).await;
    let address = deploy(&away, creation).await;
    let copy = std::fs::read_to_string(root().join("contracts/out/RegistryCopy.json")).unwrap();
    let copy = away.setup().deploy(&copy, &away.owner.address().abi_encode()).await.unwrap();
    let operators = async |side: &Side, follower| {
        let stakes = Registry::StakeRegistry(StakeSet { registry, follower, avs: set.avs, id: 0 });
        let head = side.chain.head().await.unwrap().block;
        registry::operators(&side.chain, stakes, Curve::Bn254, &[0], head).await.unwrap().operators
    };
    let mut follow = async || {
        let mut costs = refresh(&home, registry).await;
        loop {
            bridge.carry(&home.chain).await.unwrap();
            let follower = Follower::read(&home.chain, &away.chain, address).await.unwrap();
            match follower.job(&home.chain, &away.chain).await.unwrap() {
                Some(job) => {
                    let side = if job.chain_id == 31_337 { &home } else { &away };
                    *costs.entry(job.what).or_default() += send(side, &job.request).await;
                }
                None if follower.is_current() => return costs,
                None => {}
            }
        }
    };

    let mut count = 0;
    for target in [4, 30, 200] {
        let enrol = async |number: usize| {
            let account = wallet(&format!("operator {number}"));
            let mut secret = keccak256(account.address()).0;
            secret[0] = 0;
            let key = SecretKey::from_bytes(Curve::Bn254, &secret).unwrap();
            home.fund(&account).await;
            source.enrol(set, &home.by(&account), &key, 1_000 * ETHER).await.unwrap();
        };
        for number in count..target {
            enrol(number).await;
        }
        count = target;
        println!("{count} operators, change: {:?}", follow().await);
        let followed = operators(&away, Some(address)).await;
        assert!(followed.len() == count && followed == operators(&home, None).await);
        for side in [&home, &away] {
            side.advance_clock(2 * DAY_SECONDS + 60).await;
        }
        let renewal = follow().await;
        assert_eq!(renewal.len(), 2, "a renewal needs no transaction on the rollup");
        let time = (away.chain.head().await.unwrap().timestamp + DAY_SECONDS).try_into().unwrap();
        let post = postCall {
            homeBlock: count.try_into().unwrap(),
            keys: followed.iter().map(|operator| SolValue::abi_decode(&operator.g1).unwrap()).collect(),
            stakes: followed.iter().map(|operator| operator.stakes[0].get().to()).collect(),
            validUntil: time,
            previousUntil: time,
        };
        let post = send(&away, &TransactionRequest::call(copy, post.abi_encode())).await;
        println!("{count} operators, renewal: {renewal:?}, post to a copy: {post}");
    }

    // The sequencer stops for nine days, and then executes a renewal of the second day.
    home.advance_clock(2 * DAY_SECONDS + 60).await;
    refresh(&home, registry).await;
    let follower = Follower::read(&home.chain, &away.chain, address).await.unwrap();
    send(&home, &follower.job(&home.chain, &away.chain).await.unwrap().unwrap().request).await;
    home.advance_clock(7 * DAY_SECONDS + 60).await;
    let behind = home.chain.head().await.unwrap().timestamp - away.chain.head().await.unwrap().timestamp;
    away.advance_clock(behind).await;
    bridge.carry(&home.chain).await.unwrap();
    let late = Follower::read(&home.chain, &away.chain, address).await.unwrap();
    assert!(late.expiry > follower.expiry && operators(&away, Some(address)).await.is_empty());
}
