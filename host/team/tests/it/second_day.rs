//! Lost locks, rebuilt artifacts, late tables, and a second chain.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use alloy_sol_types::{SolCall, sol};
use eigenshift_bls::{Curve, SecretKey};
use eigenshift_chain::deploy::Setup;
use eigenshift_chain::ethereum::anvil;
use eigenshift_chain::{Chain, Wallet};
use eigenshift_eigenlayer::code::Deployer;
use eigenshift_eigenlayer::network::Network;
use eigenshift_eigenlayer::tables::{Verifier, transport};
use eigenshift_release::Source;
use eigenshift_team::operators::{Ejection, Phase, eject};
use eigenshift_team::rewards::{self, Day, Request, Weighting};
use eigenshift_team::status::collect;
use eigenshift_team::{Delivered, Delivery, Lock, Team, launch};
use eigenshift_testing::nodes::{Anvil, Testbed};
use eigenshift_testing::wait::STEP_TIMEOUT;
use eigenshift_types::{Address, RegistryKind, U256};
use serde_json::json;

use crate::world::World;

sol! {
    function addChainIDsToWhitelist(uint256[] chainIds, address[] updaters);
}

const TOKENS: u128 = 10_000;
const NOBODY: Address = Address::repeat_byte(0x33);

fn key(world: &World) -> Delivery {
    Delivery::Key(world.owner.clone())
}

fn ejection(operator: Address) -> Ejection {
    Ejection { operators: [operator].into(), ..Ejection::default() }
}

/// Like a rebuilt artifact, another argument gives the contract another address.
async fn rebuilt(world: &World, kind: RegistryKind) -> Team {
    let arguments = format!("[contract]\narguments = [\"checker\", \"{NOBODY}\"]");
    world.team(&world.launch_file(kind, &[]).replace("[contract]", &arguments)).await.unwrap()
}

/// Returns the code of a refusal, and asserts that nothing was sent, and no lock written.
async fn refusal(world: &World, team: &Team) -> &'static str {
    let before = world.mined().await;
    let error = launch::run(team, &key(world)).await.unwrap_err();
    assert_eq!(world.mined().await, before, "{error}");
    assert!(!Lock::path(&team.path).exists(), "{error}");
    error.code()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_lock_never_replaces_the_descriptors_contract() {
    let world = World::start().await;
    let team = world.launched(RegistryKind::OperatorRegistry, 0).await;
    let plugin: Source = format!("oci://registry.example.org/squares@sha256:{}", "ab".repeat(32)).parse().unwrap();
    launch::launched(&team).await.unwrap().write_descriptor(&team, &plugin).unwrap();
    let contract = team.lock().unwrap().service_manager.unwrap();
    std::fs::remove_file(Lock::path(&team.path)).unwrap();
    let team = rebuilt(&world, RegistryKind::OperatorRegistry).await;
    assert_eq!(refusal(&world, &team).await, "launch-unrecorded-contract");

    let before = world.mined().await;
    std::fs::write(Lock::path(&team.path), format!("service-manager = \"{contract}\"")).unwrap();
    assert_eq!(launch::run(&team, &key(&world)).await.unwrap(), Delivered::Mined);
    assert_eq!((world.mined().await, team.lock().unwrap().service_manager), (before, Some(contract)));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deploys EigenLayer on a chain of its own"]
async fn long_a_launched_set_gets_a_second_contract_only_on_request() {
    let world = World::start().await;
    let team = world.launched(RegistryKind::OperatorSet, 0).await;
    std::fs::remove_file(Lock::path(&team.path)).unwrap();
    let team = rebuilt(&world, RegistryKind::OperatorSet).await;
    assert_eq!(refusal(&world, &team).await, "launch-lost-lock");

    let before = world.mined().await;
    std::fs::write(Lock::path(&team.path), "").unwrap();
    assert_eq!(launch::run(&team, &key(&world)).await.unwrap(), Delivered::Mined);
    assert_eq!(world.mined().await, before + 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deploys EigenLayer on a chain of its own"]
async fn long_a_batch_that_is_executed_after_a_rebuild_finishes_the_launch() {
    let world = World::start().await;
    let team = world.team(&world.launch_file(RegistryKind::OperatorRegistry, &[])).await.unwrap();
    launch::run(&team, &Delivery::Wallet).await.unwrap();
    let batch = launch::missing_steps(&team).await.unwrap();
    let first = team.lock().unwrap().service_manager;
    let team = rebuilt(&world, RegistryKind::OperatorRegistry).await;
    launch::run(&team, &Delivery::Wallet).await.unwrap();
    assert_ne!(team.lock().unwrap().service_manager, first);

    team.deliver("launch", &batch, &key(&world)).await.unwrap();
    assert_eq!(launch::run(&team, &key(&world)).await.unwrap(), Delivered::Mined);
    assert_eq!(world.mined().await, batch.len() as u64);
    let lock = team.lock().unwrap();
    assert_eq!((lock.service_manager, lock.superseded.len()), (first, 0));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deploys EigenLayer on a chain of its own"]
async fn long_a_launch_continues_after_another_account_has_sent_a_deployment() {
    let world = World::start().await;
    let team = world.team(&world.launch_file(RegistryKind::OperatorRegistry, &[])).await.unwrap();
    launch::run(&team, &Delivery::Wallet).await.unwrap();
    let batch = launch::missing_steps(&team).await.unwrap();
    let other = Wallet::from_bytes(&[7; 32]).unwrap();
    anvil::fund(&world.chain, &[other.address()], U256::from(10_u128.pow(20))).await.unwrap();
    let setup = Setup { wallet: &other, ..world.setup() };
    setup.run(&batch[0].request).await.unwrap();

    assert_eq!(launch::run(&team, &key(&world)).await.unwrap(), Delivered::Mined);
    assert_eq!(world.mined().await, batch.len() as u64 - 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_contract_that_its_deployer_would_own_is_refused() {
    let world = World::start().await;
    let mut team = world.team(&world.launch_file(RegistryKind::OperatorRegistry, &[])).await.unwrap();
    // The constructor stores `tx.origin`, and every call returns it.
    let artifact = json!({ "abi": [], "bytecode": "0x325f55675f545f5260205ff35f5260086018f3" });
    std::fs::write(world.folder.path().join("origin.json"), artifact.to_string()).unwrap();
    team.file.contract.artifact = Some("origin.json".into());
    assert_eq!(refusal(&world, &team).await, "launch-origin-owns");
}

#[tokio::test(flavor = "multi_thread")]
async fn rewards_are_planned_only_for_the_sets_strategies() {
    let world = World::start().await;
    let mut team = world.launched(RegistryKind::OperatorSet, 1).await;
    world.enrol(&team, 0, TOKENS).await;
    world.transport(&team).await;
    let day = Day::containing(world.now().await);
    world.pass(Duration::from_secs(86_400)).await;
    let request = Request {
        from: day,
        to: day,
        token: world.network.source.core.token,
        amount: "1".to_owned(),
        by: Weighting::Stake,
        exclude: BTreeSet::new(),
    };
    rewards::plan(&team, &request).await.unwrap();
    team.file.eigenlayer.as_mut().unwrap().strategies = vec![NOBODY];
    assert_eq!(rewards::plan(&team, &request).await.unwrap_err().code(), "rewards-other-strategies");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_table_from_after_the_deregistration_finishes_an_ejection() {
    let world = World::start().await;
    let team = world.launched(RegistryKind::OperatorSet, 3).await;
    world.enrol(&team, 1, TOKENS).await;
    world.transport(&team).await;
    world.enrol(&team, 0, TOKENS).await;
    let never_registered = ejection(world.operator(2));
    assert_eq!(eject(&team, &never_registered, &key(&world)).await.unwrap(), Phase::Finished);

    let in_no_table = ejection(world.operator(0));
    assert_eq!(eject(&team, &in_no_table, &key(&world)).await.unwrap(), Phase::AwaitingTable);
    // Its source block is that of the deregistration.
    world.transport(&team).await;
    assert_eq!(eject(&team, &in_no_table, &key(&world)).await.unwrap(), Phase::Finished);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deploys EigenLayer on a chain of its own"]
async fn long_an_ejection_resumes_after_a_lost_lock() {
    let world = World::start().await;
    let team = world.launched(RegistryKind::OperatorSet, 2).await;
    world.enrol(&team, 0, TOKENS).await;
    world.enrol(&team, 1, TOKENS).await;
    world.transport(&team).await;
    let operator = world.operator(0);
    assert_eq!(eject(&team, &ejection(operator), &key(&world)).await.unwrap(), Phase::AwaitingTable);

    std::fs::remove_file(Lock::path(&team.path)).unwrap();
    launch::run(&team, &key(&world)).await.unwrap();
    let facts = collect(&team, None).await.unwrap();
    assert!(facts.operators.iter().all(|found| found.is_ejected == (found.address == operator)));
    world.transport(&team).await;
    assert_eq!(eject(&team, &ejection(operator), &key(&world)).await.unwrap(), Phase::Finished);
}

fn by<'a>(testbed: &'a Testbed, wallet: &'a Wallet) -> Setup<'a> {
    Setup { chain: &testbed.chain, env: &testbed.env, wallet, timeout: STEP_TIMEOUT }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deploys EigenLayer's contracts on two chains"]
async fn long_a_launch_spans_two_chains() {
    let source = Testbed::start_with(Anvil::FAST_FINALITY, &[]).await;
    let far = Testbed::start_with(Anvil::FAST_FINALITY, &["--chain-id", "31338"]).await;
    let [eigenlayer, operator, owner] = [1, 2, 3].map(|byte| Wallet::from_bytes(&[byte; 32]).unwrap());
    let accounts = [eigenlayer.address(), operator.address(), owner.address()];
    for testbed in [&source, &far] {
        anvil::fund(&testbed.chain, &accounts, U256::from(10_u128.pow(21))).await.unwrap();
    }
    let contracts = eigenshift_testing::chain::eigenlayer();
    let on_source = by(&source, &eigenlayer);
    let on_far = by(&far, &eigenlayer);
    let network = Network::deploy(&Deployer::new(&on_source, &contracts).await.unwrap()).await.unwrap();
    let verifier = Verifier::deploy(&Deployer::new(&on_far, &contracts).await.unwrap()).await.unwrap();
    let whitelist = addChainIDsToWhitelistCall { chainIds: vec![U256::from(31338)], updaters: vec![verifier.updater] };
    on_source.send(network.source.registry, whitelist.abi_encode()).await.unwrap();

    let avs = owner.address();
    let artifact = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../testing/support/contracts/out/PaidSquares.json");
    let section = Network { verifier, ..network }.launch_section(31337, false);
    let text = format!(
        "id = \"squares\"\nchain-id = 31338\nowner = \"{avs}\"\nregistry-kind = \"operator-set\"\n\
         publishers = [\"{NOBODY}\"]\n[contract]\nartifact = {}\n{section}\
         [[operators]]\naddress = \"{}\"\nsender = \"{NOBODY}\"\n",
        json!(artifact),
        operator.address(),
    );
    let folder = far.folder.path();
    let path = folder.join("launch.toml");
    std::fs::write(&path, text).unwrap();
    let rpc = far.chain_node.url().parse().unwrap();
    let source_rpc = source.chain_node.url().parse().unwrap();
    let team = Team::connect(&far.env, &path, &rpc, Some(&source_rpc), |text| println!("{text}")).await.unwrap();

    // A Safe must have code on both chains.
    let safe = Delivery::Safe(folder.join("batch.json"));
    source.chain.raw_request("anvil_setCode", json!([avs, "0x00"])).await.unwrap();
    assert_eq!(launch::run(&team, &safe).await.unwrap_err().code(), "launch-no-safe");
    far.chain.raw_request("anvil_setCode", json!([avs, "0x00"])).await.unwrap();
    assert_eq!(launch::run(&team, &safe).await.unwrap(), Delivered::HandedOver);
    let batched = [31337, 31338].map(|chain_id| {
        let bytes = std::fs::read(folder.join(format!("batch-{chain_id}.json"))).unwrap();
        let batch: serde_json::Value = serde_json::from_slice(&bytes).unwrap();
        batch["transactions"].as_array().unwrap().len()
    });
    assert_eq!(batched, [7, 5]);

    for testbed in [&source, &far] {
        testbed.chain.raw_request("anvil_setCode", json!([avs, "0x"])).await.unwrap();
    }
    let key = Delivery::Key(Arc::new(owner));
    for _ in 0..2 {
        assert_eq!(launch::run(&team, &key).await.unwrap(), Delivered::Mined);
        assert_eq!(source.chain.transaction_count(avs).await.unwrap(), 7);
        assert_eq!(far.chain.transaction_count(avs).await.unwrap(), 5);
    }

    let set = team.operator_set().unwrap();
    let signing_key = SecretKey::generate(Curve::Bn254, |bytes| bytes.fill(1));
    network.source.enrol(set, &by(&source, &operator), &signing_key, TOKENS).await.unwrap();
    assert!(collect(&team, None).await.unwrap().table.is_none());
    let time = transport(&source.chain, &[set], &[(&on_far, verifier)]).await.unwrap();
    let facts = collect(&team, None).await.unwrap();
    assert_eq!(facts.table.map(|table| table.time), Some(time));
    assert_eq!((facts.operators[0].is_in_table, facts.operators[0].is_refunded), (Some(true), Some(true)));
}
