//! Launches on EigenLayer's own contracts.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use eigenshift_chain::{Chain, Wallet};
use eigenshift_release::{Descriptor, Source};
use eigenshift_service::authority::Authority;
use eigenshift_team::file::Operator;
use eigenshift_team::{Delivered, Delivery, Lock, Step, TeamError, launch};
use eigenshift_types::{Address, B256, Registry, RegistryKind};
use serde_json::json;

use crate::world::World;

const OPERATOR: Address = Address::repeat_byte(0x11);
const SENDER: Address = Address::repeat_byte(0x22);
const NOBODY: Address = Address::repeat_byte(0x33);

fn key(world: &World) -> Delivery {
    Delivery::Key(world.owner.clone())
}

/// Returns a launch file with one operator, which has a sender.
fn with_sender(world: &World, kind: RegistryKind) -> String {
    format!("{}sender = \"{SENDER}\"\n", world.launch_file(kind, &[OPERATOR]))
}

/// Replaces the line that sets `key`.
fn replace(text: &str, key: &str, new: &str) -> String {
    let old = text.lines().find(|line| line.starts_with(&format!("{key} = "))).unwrap();
    text.replacen(old, new, 1)
}

fn names(steps: &[Step]) -> Vec<&str> {
    steps.iter().map(|step| step.what.as_str()).collect()
}

fn files(world: &World) -> usize {
    std::fs::read_dir(world.folder.path()).unwrap().count()
}

async fn a_launch_resumes_after_every_transaction(world: World, kind: RegistryKind, transactions: usize) {
    let text = with_sender(&world, kind).replace("\"none\"", &format!("\"{NOBODY}\""));
    let team = world.team(&text).await.unwrap();
    let steps = launch::missing_steps(&team).await.unwrap();
    assert_eq!(steps.len(), transactions);
    for (done, step) in steps.iter().enumerate() {
        // Runs every check, and writes the lock, as a run that is interrupted at once.
        assert_eq!(launch::run(&team, &Delivery::Wallet).await.unwrap(), Delivered::HandedOver);
        if done % 2 == 1 {
            std::fs::write(Lock::path(&team.path), "").unwrap();
        }
        assert_eq!(names(&launch::missing_steps(&team).await.unwrap()), names(&steps[done..]));
        team.deliver("launch", std::slice::from_ref(step), &key(&world)).await.unwrap();
    }
    assert_eq!(launch::run(&team, &key(&world)).await.unwrap(), Delivered::Mined);
    assert_eq!(world.mined().await, transactions as u64);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deploys EigenLayer on a chain of its own"]
async fn long_a_bn254_set_resumes_after_every_transaction() {
    a_launch_resumes_after_every_transaction(World::start().await, RegistryKind::OperatorSet, 13).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ecdsa_set_resumes_after_every_transaction() {
    a_launch_resumes_after_every_transaction(World::start().await, RegistryKind::EcdsaOperatorSet, 12).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_set_resumes_after_every_transaction_on_the_newer_core() {
    let world = World::start().await;
    world.upgrade().await;
    // One transaction fewer, because the set is created with its slasher.
    a_launch_resumes_after_every_transaction(world, RegistryKind::EcdsaOperatorSet, 11).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deploys EigenLayer on a chain of its own"]
async fn long_an_own_registry_resumes_after_every_transaction() {
    a_launch_resumes_after_every_transaction(World::start().await, RegistryKind::OperatorRegistry, 5).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pending_transaction_is_not_sent_again() {
    let world = World::start().await;
    let mut team = world.team(&with_sender(&world, RegistryKind::OperatorRegistry)).await.unwrap();
    let steps = launch::missing_steps(&team).await.unwrap();
    world.chain.raw_request("evm_setAutomine", json!([false])).await.unwrap();
    world.chain.raw_request("evm_setIntervalMining", json!([0])).await.unwrap();
    let pending = world.chain.prepare(&*world.owner, &steps[0].request, 0, 0).await.unwrap();
    world.chain.send(&pending).await.unwrap();

    // The launch's first report says that it waits.
    static REPORTED: tokio::sync::Notify = tokio::sync::Notify::const_new();
    team.progress = |_| REPORTED.notify_one();
    let mine = async {
        REPORTED.notified().await;
        world.chain.raw_request("evm_mine", json!([])).await.unwrap();
        world.chain.raw_request("evm_setAutomine", json!([true])).await.unwrap();
    };
    let delivery = key(&world);
    let (delivered, ()) = tokio::join!(launch::run(&team, &delivery), mine);
    assert_eq!(delivered.unwrap(), Delivered::Mined);
    assert_eq!(world.mined().await, steps.len() as u64);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_changes_nothing() {
    let world = World::start().await;
    let team = world.team(&with_sender(&world, RegistryKind::OperatorSet)).await.unwrap();
    let before = files(&world);
    assert_eq!(launch::run(&team, &Delivery::DryRun).await.unwrap(), Delivered::HandedOver);
    assert_eq!((world.mined().await, files(&world)), (0, before));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_finished_launch_sends_nothing_whatever_has_changed_since() {
    let world = World::start().await;
    let text = with_sender(&world, RegistryKind::OperatorRegistry);
    let team = world.team(&text).await.unwrap();
    launch::run(&team, &key(&world)).await.unwrap();
    let lock = team.lock().unwrap();
    let raised = Operator { address: OPERATOR, sender: None, stake: Some(777) };
    let steps = launch::admission_steps(&team, &lock, &[raised]).await.unwrap();
    assert_eq!(steps.len(), 1);
    team.deliver("allow", &steps, &key(&world)).await.unwrap();

    let before = world.mined().await;
    let other_arguments = format!("[contract]\narguments = [\"checker\", \"{NOBODY}\"]");
    for changed in [text.replace("[contract]", &other_arguments), replace(&text, "artifact", "artifact = \"gone\"")] {
        let team = world.team(&changed).await.unwrap();
        assert_eq!(launch::run(&team, &key(&world)).await.unwrap(), Delivered::Mined);
        assert_eq!(team.lock().unwrap(), lock);
    }
    assert_eq!(world.mined().await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_descriptor_follows_the_contract_and_never_replaces_a_running_clusters() {
    let world = World::start().await;
    let team = world.team(&with_sender(&world, RegistryKind::OperatorRegistry)).await.unwrap();
    assert_eq!(launch::launched(&team).await.unwrap_err().code(), "not-launched");
    launch::run(&team, &key(&world)).await.unwrap();
    let launched = launch::launched(&team).await.unwrap();
    let plugin: Source = format!("oci://registry.example.org/squares@sha256:{}", "ab".repeat(32)).parse().unwrap();
    let path = launched.write_descriptor(&team, &plugin).unwrap();

    let text = std::fs::read_to_string(&path).unwrap();
    let descriptor = Descriptor::parse(text.as_bytes()).unwrap();
    assert_eq!(Some(descriptor.service_manager), team.lock().unwrap().service_manager);
    let cluster: toml::Table = "quorums = [0]\nthresholds = [67]\ndeadline = \"86400s\"".parse().unwrap();
    assert_eq!(descriptor.cluster, Some(cluster));

    std::fs::write(&path, format!("cluster-id = \"{}\"\n{text}", B256::repeat_byte(1))).unwrap();
    assert_eq!(launched.write_descriptor(&team, &plugin).unwrap_err().code(), "launch-cluster-runs");
}

#[tokio::test(flavor = "multi_thread")]
async fn steps_succeed_although_another_account_has_deployed_their_contracts() {
    let world = World::start().await;
    let team = world.team(&with_sender(&world, RegistryKind::OperatorSet)).await.unwrap();
    let steps = launch::missing_steps(&team).await.unwrap();
    let other = eigenshift_chain::ethereum::anvil::development_wallet().unwrap();
    for step in steps.iter().filter(|step| step.request.to == Some(launch::FACTORY)) {
        world.by(&other).run(&step.request).await.unwrap();
    }
    team.deliver("launch", &steps, &key(&world)).await.unwrap();
    assert!(launch::missing_steps(&team).await.unwrap().is_empty());
    let authority =
        Authority::read(&team.chain, &team.source, Registry::OperatorSet(team.operator_set().unwrap())).await.unwrap();
    assert!(authority.admins.iter().eq([&team.file.owner]) && authority.root_signers.is_some(), "{authority:?}");
}

async fn try_launch(world: &World, text: &str, delivery: &Delivery) -> Result<Delivered, TeamError> {
    launch::run(&world.team(text).await?, delivery).await
}

/// Returns the code of a refusal, and asserts that it came before the first transaction.
async fn refusal(world: &World, text: &str, delivery: &Delivery) -> &'static str {
    let before = world.mined().await;
    let error = try_launch(world, text, delivery).await.unwrap_err();
    assert_eq!(world.mined().await, before, "{error}");
    error.code()
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_input_is_refused_before_the_first_transaction() {
    let world = World::start().await;
    let good = with_sender(&world, RegistryKind::OperatorSet);
    let set = |key: &str, value: Address| replace(&good, key, &format!("{key} = \"{value}\""));
    let add = |section: &str, line: &str| good.replace(section, &format!("{section}\n{line}"));
    let owned = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../contracts/out/OperatorRegistry.json");
    let standard = replace(&good, "calculator", "calculator = \"0x55F4b21681977F412B318eCB204cB933bD1dF57c\"");
    // Its code returns zero from every function.
    std::fs::write(
        world.folder.path().join("Ownerless.json"),
        r#"{"abi": [], "bytecode": "0x6360205ff35f526004601cf3"}"#,
    )
    .unwrap();
    let ownerless = replace(&good, "artifact", "artifact = 'Ownerless.json'");
    let cases = [
        (format!("{ownerless}[fees]\nanswer-gas = 500000"), "launch-no-fees"),
        (ownerless, "launch-no-owner"),
        (set("owner", Address::ZERO), "launch-file-invalid"),
        (set("owner", NOBODY), "not-owner"),
        (replace(&good, "chain-id", "chain-id = 1"), "launch-wrong-chain"),
        (good.replace("31337\nmetadata", "1\nmetadata"), "launch-no-source-rpc"),
        (set("registry", NOBODY), "launch-no-code"),
        (replace(&good, "strategies", &format!("strategies = [\"{NOBODY}\"]")), "launch-strategy"),
        (standard.replace("strategies = [", &format!("strategies = [\"{NOBODY}\", ")), "launch-unequal-shares"),
        (set("calculator", NOBODY), "launch-calculator"),
        (set("verifier", world.network.verifier.for_ecdsa().verifier), "launch-verifier"),
        (add("[eigenlayer]", "staleness = \"0s\""), "launch-staleness"),
        (add("[eigenlayer]", "staleness = \"14d\""), "launch-staleness"),
        (replace(&good, "artifact", "artifact = \"gone\""), "launch-artifact"),
        (add("[contract]", "arguments = [\"checker\"]"), "launch-artifact"),
        (replace(&good, "artifact", &format!("address = \"{NOBODY}\"")), "launch-no-code"),
        (replace(&good, "artifact", &format!("artifact = {}", json!(owned))), "launch-factory-owns"),
        (add("[contract]", &format!("arguments = [\"{NOBODY}\", \"owner\"]")), "launch-other-checker"),
        (add("[contract]", &format!("arguments = [\"checker\", \"{}\"]", Address::ZERO)), "team-would-revert"),
        (format!("{good}[cluster]\nthresholds = [60]"), "launch-cluster-differs"),
    ];
    for (text, code) in cases {
        assert_eq!(refusal(&world, &text, &key(&world)).await, code, "{text}");
    }
    let reverting = add("[contract]", &format!("arguments = ['checker', '{}']", Address::ZERO));
    let error = try_launch(&world, &reverting, &key(&world)).await.unwrap_err();
    assert!(error.to_string().contains("ZeroOwner"), "{error}");
    let safe = Delivery::Safe(world.folder.path().join("batch.json"));
    assert_eq!(refusal(&world, &good, &safe).await, "launch-no-safe");
    let stranger = Delivery::Key(Arc::new(Wallet::from_bytes(&[7; 32]).unwrap()));
    assert_eq!(refusal(&world, &good, &stranger).await, "not-owner");
    world.chain.raw_request("anvil_setCode", json!([launch::FACTORY, "0x"])).await.unwrap();
    assert_eq!(refusal(&world, &good, &key(&world)).await, "launch-no-factory");
    world.chain.raw_request("anvil_setChainId", json!([42_161])).await.unwrap();
    let arbitrum = world.launch_file(RegistryKind::OperatorRegistry, &[]).replace("31337", "42161");
    assert_eq!(refusal(&world, &arbitrum, &key(&world)).await, "launch-unsupported-chain");
    assert!(!world.folder.path().join("launch.lock").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_launch_refuses_confirmations_that_outlast_the_response_window() {
    let world = World::start().await;
    // Finality then takes 60 days.
    world.chain.raw_request("anvil_mine", json!([4, 30 * 86_400])).await.unwrap();
    let file = world.launch_file(RegistryKind::OperatorRegistry, &[]);
    let text = format!("{file}[cluster]\nconfirmations = \"finalized\"");
    assert_eq!(refusal(&world, &text, &key(&world)).await, "launch-slow-confirmations");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_launch_never_changes_an_existing_set() {
    let world = World::start().await;
    let text = with_sender(&world, RegistryKind::OperatorSet);
    try_launch(&world, &text, &key(&world)).await.unwrap();
    let shorter = text.replace("[eigenlayer]", "[eigenlayer]\nstaleness = \"8d\"");
    let ecdsa = with_sender(&world, RegistryKind::EcdsaOperatorSet);
    assert_eq!(refusal(&world, &shorter, &key(&world)).await, "launch-set-differs");
    assert_eq!(refusal(&world, &ecdsa, &key(&world)).await, "launch-other-lock");

    std::fs::remove_file(world.folder.path().join("launch.lock")).unwrap();
    assert_eq!(refusal(&world, &ecdsa, &key(&world)).await, "launch-set-differs");
    let renamed = replace(&text, "id", "id = \"cubes\"");
    assert_eq!(refusal(&world, &renamed, &key(&world)).await, "launch-other-registrar");
}

/// The code of a contract that returns `keys` and `salt` from those getters, and an empty BN254 table from any other function.
fn calculator_code(keys: Address, salt: u8) -> String {
    // Returns the value if the selector matches, or else jumps to its own end.
    let getter = |signature: &str, value: B256| {
        let selector = alloy_primitives::hex::encode(&alloy_primitives::keccak256(signature)[..4]);
        format!("5f3560e01c63{selector}1858602c01577f{value:x}5f5260205ff35b")
    };
    let keys = getter("keyRegistrar()", keys.into_word());
    let salt = getter("OPERATOR_INFO_LEAF_SALT()", B256::with_last_byte(salt));
    format!("0x{keys}{salt}60205f5260e0602052602060405260a060e0526101205ff3")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_calculator_of_another_deployment_is_refused_and_an_early_one_gets_a_warning() {
    static WARNED: AtomicBool = AtomicBool::new(false);
    let world = World::start().await;
    let text = with_sender(&world, RegistryKind::OperatorSet);
    let mut team = world.team(&replace(&text, "calculator", &format!("calculator = '{NOBODY}'"))).await.unwrap();
    team.progress = |text| _ = WARNED.fetch_or(text.contains("LEAF_SALT"), Ordering::Relaxed);
    let registry = team.file.eigenlayer.as_ref().unwrap().registry;
    let call = json!([{ "to": registry, "data": alloy_primitives::keccak256("keyRegistrar()") }, "latest"]);
    let reply = world.chain.raw_request("eth_call", call).await.unwrap();
    let keys = Address::from_word(serde_json::from_value(reply).unwrap());
    for (keys, salt, expected) in
        [(keys, 0x75, Ok(false)), (keys, 0, Ok(true)), (NOBODY, 0x75, Err("launch-calculator"))]
    {
        world.chain.raw_request("anvil_setCode", json!([NOBODY, calculator_code(keys, salt)])).await.unwrap();
        let launched = launch::run(&team, &Delivery::DryRun).await.map_err(|error| error.code());
        assert_eq!(launched.map(|_| WARNED.swap(false, Ordering::Relaxed)), expected);
    }
}
