//! The table `[state]`, and steps of the template `scores` in the sandbox.

use std::sync::Arc;

use eigenshift_plugin::{Grants, Import, LoadError, Manifest, Plugin};
use eigenshift_state::{Draft, MAX_BYTES};
use eigenshift_testing::components;
use eigenshift_testing::sandbox::fixtures::{BLOCK, host, service, until};
use eigenshift_testing::sandbox::guest::manifest;
use eigenshift_types::logic::CallError;
use eigenshift_types::{Address, B256, Bundle, Bytes, EventLog, U256, keccak256};

const EVENTS: &str = "[[state.events]]\naddress = \"service-manager\"\n";

fn parse(rest: &str) -> Result<Manifest, String> {
    Manifest::parse(&manifest(&format!("imports = [\"state\"]\n{rest}"), "")).map_err(|error| error.to_string())
}

async fn load(component: &str, manifest_of: &str, grants: &Grants) -> Result<Plugin, LoadError> {
    let component = std::fs::read(components().join(format!("{component}.wasm"))).unwrap();
    let manifest = std::fs::read_to_string(components().join(format!("{manifest_of}.avs.toml"))).unwrap();
    host().load(Bundle::new(component, manifest), grants).await
}

fn word(number: u32) -> B256 {
    U256::from(number).into()
}

fn event(topics: Vec<B256>, data: Bytes) -> EventLog {
    EventLog { address: Address::ZERO, topics, data, block: BLOCK, tx: B256::ZERO, index: 0 }
}

fn award(account: u32) -> EventLog {
    event(vec![keccak256("Awarded(address,uint128)"), word(account)], word(5).into())
}

#[test]
fn a_table_that_cannot_work_is_refused_with_its_fix() {
    assert!(parse(EVENTS).is_ok());
    for (rest, fix) in [
        ("[state]\n", "add [[state.events]]"),
        ("[[state.events]]\naddress = \"any\"\n", "write \"service-manager\", or 0x"),
        (&format!("[state]\nevents-per-step = 0\n{EVENTS}"), "events-per-step"),
        (&format!("[state]\nbytes = 33_554_433\n{EVENTS}"), "state.bytes"),
        (&format!("[observe]\n{EVENTS}"), "remove [observe]"),
        (&EVENTS.repeat(17), "16"),
    ] {
        let error = parse(rest).unwrap_err();
        assert!(error.contains(fix), "{error}");
    }
    assert!(Manifest::parse(&manifest(EVENTS, "")).unwrap_err().to_string().contains("without \"state\" in `imports`"));
}

#[test]
fn higher_limits_and_wider_filters_need_approval() {
    let narrow = parse(&format!("[state]\nbytes = 4096\n{EVENTS}topics = [\"{}\"]", word(1))).unwrap();
    let wide = parse(EVENTS).unwrap();
    assert_eq!(narrow.asks_beyond(&wide), []);
    let asks: Vec<String> = wide.asks_beyond(&narrow).iter().map(ToString::to_string).collect();
    assert_eq!(asks, ["shared state from every event of the service manager", "state.bytes = 8388608"]);
}

#[tokio::test]
async fn table_export_and_grant_go_together() {
    for (component, manifest) in [("shared-scores", "squares-avs"), ("squares-avs", "shared-scores")] {
        assert_eq!(load(component, manifest, &Grants::all()).await.unwrap_err(), LoadError::StateMismatch);
    }
    let grants = [Import::Chain, Import::Log].into_iter().collect();
    let refused = load("shared-scores", "shared-scores", &grants).await.unwrap_err();
    assert_eq!(refused, LoadError::ImportNotGranted { import: Import::State });
}

#[tokio::test]
async fn a_full_map_fails_the_whole_step_and_a_higher_limit_applies_the_same_events() {
    let plugin = load("shared-scores", "shared-scores", &Grants::all()).await.unwrap();
    let events: Vec<_> = (1..=20).map(award).collect();
    let step = async |max_bytes| plugin.step(&service(), &events, Draft::new(Arc::default(), max_bytes)).await;
    assert!(matches!(step(1024).await, Err(CallError::Guest(why)) if why.contains("raise `bytes` under [state]")));
    let map = step(2048).await.unwrap().commit();
    assert!((1..=20).all(|account| map.get(word(account).as_slice()) == Some(word(5).as_slice())));
}

#[tokio::test]
async fn a_steps_memory_stays_reserved_for_its_commit() {
    let plugin = load("shared-scores", "shared-scores", &Grants::all()).await.unwrap();
    let idle = plugin.budget_use().memory_bytes;
    let permit = plugin.admit_step().await.unwrap();
    let draft = permit.step(&service(), &[award(1)], Draft::new(Arc::default(), MAX_BYTES)).await.unwrap();
    assert_eq!(draft.commit().key_count(), 1);
    assert!(plugin.budget_use().memory_bytes > idle + 2 * plugin.manifest().state.as_ref().unwrap().bytes);
    drop(permit);
    until("the lease has ended", || plugin.usage().calls_running == 0).await;
}

/// A step cannot be smaller than one event, so the limit on host calls would stop the state for ever.
#[tokio::test]
async fn one_event_may_change_more_entries_than_other_callbacks_have_host_calls() {
    const ACCOUNTS: u32 = 66_000;
    let component = std::fs::read(components().join("shared-scores.wasm")).unwrap();
    let manifest = std::fs::read_to_string(components().join("shared-scores.avs.toml")).unwrap();
    let bundle = Bundle::new(component, manifest.replace("[limits]\n", "[limits]\ntime = \"5m\"\n"));
    let plugin = host().load(bundle, &Grants::all()).await.unwrap();
    let mut draft = Draft::new(Arc::default(), MAX_BYTES);
    (0..ACCOUNTS).for_each(|account| draft.set(word(account).to_vec(), Some(word(4).to_vec())).unwrap());
    let halved = plugin.step(&service(), &[event(vec![keccak256("Halved()")], Bytes::new())], draft).await.unwrap();
    assert_eq!(halved.scan(&[]).filter(|(_, value)| *value == word(2).as_slice()).count(), ACCOUNTS as usize);
}
