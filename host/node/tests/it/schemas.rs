//! A plugin meets questions and implementations with other structs than its own.

use alloy_sol_types::SolValue;
use eigenshift_chain::Chain;
use eigenshift_engine::status::Cause;
use eigenshift_env::Env;
use eigenshift_ledger::Settings;
use eigenshift_node::Logic;
use eigenshift_node::local::setup;
use eigenshift_plugin::Grants;
use eigenshift_testing::chain::anvil::fast_anvil;
use eigenshift_testing::cluster::{Cluster, Plan, shared_plugins, until, wait};
use eigenshift_testing::sandbox::shipped;
use eigenshift_types::{Address, Bundle, U256};
use serde_json::json;

use crate::fees::calldata;
use crate::http::ask;

const SQUARES: &str = include_str!("../../../../plugins/templates/squares/rust/contracts/out/Squares.json");
/// Its request and its response have the same encodings as those of `Squares`.
const WEATHER: &str = include_str!("../../../../plugins/templates/weather/rust/contracts/out/Weather.json");

async fn only_the_question_with_the_plugins_structs_is_answered(agree: bool) {
    let env = Env::real();
    let (_node, chain) = fast_anvil(&env).await;
    // With the default expiry, failed questions are retried.
    let settings = |settings: &mut Settings| {
        settings.expiry = Settings::new(settings.registry).expiry;
        settings.max_open_tasks = 16;
        settings.rotation.mode = eigenshift_ledger::settings::Mode::Assignment;
    };
    let mut cluster = Cluster::prepare(&Plan { settings, anvil: Some(chain.clone()), ..Plan::of(1) }).await;
    let wallet = cluster.owner.clone();
    let owner = setup(&chain, &env, &wallet);
    let checker = cluster.registry.address().abi_encode();
    let squares = owner.deploy(SQUARES, &checker).await.unwrap();
    let weather = owner.deploy(WEATHER, &checker).await.unwrap();
    let proxy = owner.deploy(SQUARES, &checker).await.unwrap();
    let upgrade = async |implementation: Address| {
        let code = chain.raw_request("eth_getCode", json!([implementation, "latest"])).await.unwrap();
        chain.raw_request("anvil_setCode", json!([proxy, code])).await.unwrap();
    };
    cluster.service.service_manager = proxy;
    cluster.plugins = shared_plugins(&env);
    let plugin = shipped("squares-avs");
    let plugin = Bundle::new(plugin.component().clone(), format!("agree = {agree}\n{}", plugin.manifest()));
    cluster.run(0, Logic::plugin(plugin, Grants::all())).await;
    let avs = cluster.handle(0);
    let is_named = |detail: &str| {
        let groups = avs.status().questions.groups;
        groups
            .iter()
            .any(|group| group.diagnosis.cause == Cause::SchemaMismatch && group.diagnosis.detail.contains(detail))
    };

    upgrade(weather).await;
    owner.send(proxy, calldata("ask(uint32)", &7_u32.abi_encode())).await.unwrap();
    until("the plugin's mismatch is named", || is_named("the plugin was built for")).await;
    assert_eq!(ask(&env, &cluster.http_url(0), "GET", "/readyz", &[], b"").await.status, 200);

    upgrade(squares).await;
    owner.send(proxy, calldata("ask(uint256)", &8_u32.abi_encode())).await.unwrap();
    wait(avs, "the answer", |state| state.tasks.get(&1).filter(|task| !task.is_live()).map(drop)).await;
    until("the question's mismatch is named", || is_named("ask it again")).await;
    assert_eq!(avs.observations(1).len(), usize::from(agree));
    assert!(avs.task(0).is_none_or(|task| task.certificates.is_empty()));
    let head = chain.head().await.unwrap().block.hash;
    for (index, expected) in [(0_u32, 0), (1, 64)] {
        let stored = chain.call(proxy, calldata("answers(uint32)", &index.abi_encode()).into(), head).await.unwrap();
        assert_eq!(U256::from_be_slice(&stored), U256::from(expected));
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plugin_that_signs_at_once_signs_nothing_for_other_structs() {
    only_the_question_with_the_plugins_structs_is_answered(false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plugin_that_agrees_first_reports_nothing_for_other_structs() {
    only_the_question_with_the_plugins_structs_is_answered(true).await;
}
