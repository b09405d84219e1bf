//! The table `[state]`, and steps of the template `scores` in the sandbox.

use std::sync::Arc;

use eigenshift_plugin::{Grants, Import, LoadError, Manifest, Plugin};
use eigenshift_state::{Calls, Draft, MAX_BYTES, Page, Step};
use eigenshift_testing::components;
use eigenshift_testing::sandbox::fixtures::{BLOCK, host, service, until};
use eigenshift_testing::sandbox::guest::{Guest, IMPORT_HEADER, manifest, result};
use eigenshift_types::logic::CallError;
use eigenshift_types::{Address, B256, BlockRef, Bundle, Bytes, EventLog, U256, keccak256};

const EVENTS: &str = "[[state.events]]\naddress = \"service-manager\"\n";

const SYNC: &str = "Sync(uint112,uint112)";

fn filter(address: &str, signatures: &[impl std::fmt::Debug]) -> String {
    format!("[[state.events]]\naddress = \"{address}\"\nsignatures = {signatures:?}\n")
}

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
        ("[[state.events]]\naddress = \"all\"\n", "write \"service-manager\", \"any\", or 0x"),
        ("[[state.events]]\naddress = \"any\"\n", "add `signatures`"),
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
    let timed = parse(&format!("[state]\ntimestamps = true\nwhole-transactions = true\n{EVENTS}")).unwrap();
    let asks: Vec<String> = timed.asks_beyond(&wide).iter().map(ToString::to_string).collect();
    assert_eq!(asks, ["the header of each block with events for shared state"]);
}

#[test]
fn a_signature_is_shown_and_hashed_in_its_canonical_form() {
    for (written, canonical) in [
        ("Halved()", "Halved()"),
        (
            "event Transfer(address indexed owner, address indexed to, uint harmless)",
            "Transfer(address,address,uint256)",
        ),
        ("Filled((uint, bytes)[] orders, int[2])", "Filled((uint256,bytes)[],int256[2])"),
    ] {
        let manifest = parse(&filter("service-manager", &[written])).unwrap();
        let ask = format!("shared state from the events {canonical} of the service manager");
        assert!(manifest.asks().iter().any(|shown| shown.to_string() == ask), "{written}");
        assert_eq!(manifest.state.unwrap().settings(Address::ZERO).filters[0].topics0, [keccak256(canonical)]);
    }
    for wrong in
        ["", "Sync", "Sync(uint113)", "A(Order)", "A((Order,bool))", "A(IPool.Key)", "A() anonymous", "A() is safe"]
    {
        let error = parse(&filter("service-manager", &[wrong])).unwrap_err();
        assert!(error.contains("write an event like"), "{wrong}: {error}");
    }
}

#[test]
fn events_of_any_contract_need_their_own_approval() {
    let new_asks = |after: &str, before: &str| -> Vec<String> {
        parse(after).unwrap().asks_beyond(&parse(before).unwrap()).iter().map(ToString::to_string).collect()
    };
    let open = filter("any", &[SYNC]);
    let named = filter("service-manager", &[SYNC]);
    let hashed = format!("{EVENTS}topics = [\"{}\"]", keccak256(SYNC));
    let ask = format!(
        "shared state from the events {SYNC} of any contract; anybody can emit them, and the node reads them all"
    );
    for before in [EVENTS, named.as_str(), hashed.as_str(), filter("any", &["Halved()"]).as_str()] {
        assert_eq!(new_asks(&open, before), [ask.as_str()], "{before}");
    }
    for (after, before) in [(&named, &hashed), (&hashed, &named), (&named, &open)] {
        assert!(new_asks(after, before).is_empty(), "{after}");
    }
    assert_eq!(new_asks(EVENTS, &open).len(), 1);
}

#[test]
fn all_filters_together_open_at_most_16_topics() {
    let names: Vec<String> = (0..16).map(|number| format!("E{number}()")).collect();
    let full = filter("any", &names);
    let table = parse(&format!("{full}{}", filter("any", &["E0()"]))).unwrap().state.unwrap();
    assert_eq!(table.open_topics().len(), 16);
    assert!(table.settings(Address::ZERO).filters.is_empty());
    let error = parse(&format!("{full}{}", filter("any", &[SYNC]))).unwrap_err();
    assert!(error.contains("write at most 16"), "{error}");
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

/// Folds one page as a node does. A block's timestamp is 12 times its number.
async fn fold(plugin: &Plugin, events: Vec<EventLog>) -> Result<Draft, CallError> {
    let table = plugin.manifest().state.as_ref().unwrap();
    let mut page = Page::new(&Step::default(), 100, &table.settings(Address::ZERO)).with_options(&table.options());
    page.add(events, 99);
    for block in page.missing_timestamps() {
        page.add_timestamp(block, 12 * block.number);
    }
    let mut calls = Calls::new(&page, Draft::new(Arc::default(), MAX_BYTES));
    while let Some((events, draft)) = calls.next_call() {
        let folded = plugin.step(&service(), events, draft).await;
        calls.record(folded)?;
    }
    Ok(calls.into_draft())
}

fn placed(event: EventLog, number: u64, index: u32) -> EventLog {
    EventLog { block: BlockRef { number, hash: B256::ZERO }, index, ..event }
}

#[tokio::test]
async fn the_template_folds_a_transaction_that_exceeds_a_step_and_a_calls_fuel() {
    let events: Vec<_> = (0..2_500).map(|index| placed(award(1), 1, index)).collect();
    let ample = load("shared-scores", "shared-scores", &Grants::all()).await.unwrap();
    let before = ample.totals().fuel;
    let expected = fold(&ample, events.clone()).await.unwrap().commit();
    assert_eq!(expected.get(word(1).as_slice()), Some(word(5 * 2_500).as_slice()));

    let component = std::fs::read(components().join("shared-scores.wasm")).unwrap();
    let manifest = std::fs::read_to_string(components().join("shared-scores.avs.toml")).unwrap();
    let fuel = format!("fuel = {}", (ample.totals().fuel - before) / 5);
    let bundle = Bundle::new(component, manifest.replace("fuel = 10_000_000_000", &fuel));
    let scarce = host().load(bundle, &Grants::all()).await.unwrap();
    let whole = scarce.step(&service(), &events[..1_000], Draft::new(Arc::default(), MAX_BYTES)).await;
    assert!(matches!(whole, Err(CallError::OutOfFuel)));
    assert_eq!(fold(&scarce, events).await.unwrap().commit().root(), expected.root());
}

#[tokio::test]
async fn a_step_gets_only_the_headers_of_its_events_and_only_if_the_manifest_asks() {
    // The reply is at the address 8192: whether it is an error, and from 8216 on the timestamp. Traps unless block 7 has the time 84.
    let body = format!(
        "(call $header (i32.const 1) (i64.const 7) (i32.const 8192))
         (if (i32.load8_u (i32.const 8192)) (then unreachable))
         (if (i64.ne (i64.load (i32.const 8216)) (i64.const 84)) (then unreachable)) {}",
        result(&[0])
    );
    for (timestamps, block, expected) in [(true, 7, true), (true, 8, false), (false, 7, false)] {
        let table = format!("imports = [\"chain\", \"state\"]\n[state]\ntimestamps = {timestamps}\n{EVENTS}");
        let mut guest = Guest { imports: IMPORT_HEADER.to_owned(), manifest: manifest(&table, ""), ..Guest::default() };
        guest.export("eigenshift:state/fold@0.1.0", &[("step", body.clone())]);
        let plugin = host().load(guest.bundle(), &Grants::all()).await.unwrap();
        let error = fold(&plugin, vec![placed(award(1), block, 0)]).await.err();
        assert_eq!(error.is_none(), expected, "{error:?}");
        assert_eq!(format!("{error:?}").contains("timestamps = true"), !timestamps, "{error:?}");
    }
}
