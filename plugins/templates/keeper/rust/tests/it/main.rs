//! Tests of the plugin's logic. They run without a host and without WebAssembly.

use contract_keeper::{Plugin, checkUpkeepCall, checkUpkeepReturn, performCall};
use eigenshift_guest::testing::{FakeChain, Outside};
use eigenshift_guest::{
    Address, B256, BlockId, ChainError, Plan, Service, SourceError, TaskSource, Transaction, Trigger, keccak256,
};

const FORWARDER: Address = Address::repeat_byte(1);
const TARGET: Address = Address::repeat_byte(2);
const BLOCK: u64 = 70;

type Planned = Result<Plan<Vec<u8>>, SourceError>;

fn check() -> checkUpkeepCall {
    checkUpkeepCall { checkData: vec![7].into() }
}

fn perform(bytes: usize) -> performCall {
    performCall {
        target: TARGET,
        upkeep: keccak256("job"),
        checkedBlock: BLOCK,
        gasLimit: 90_000,
        performData: vec![9; bytes].into(),
    }
}

/// A chain on which `checkUpkeep` returns this many bytes.
fn chain(is_due: bool, bytes: usize, succeeds: bool) -> FakeChain {
    let checked = checkUpkeepReturn { upkeepNeeded: is_due, performData: perform(bytes).performData };
    FakeChain::new().answer(TARGET, &check(), None, &checked).answer(FORWARDER, &perform(bytes), None, &succeeds)
}

fn plan_with(upkeep: &str, trigger: &Trigger, chain: &FakeChain) -> Planned {
    let service = Service { avs: "test".into(), chain_id: 1, service_manager: FORWARDER };
    let block = BlockId { number: BLOCK, hash: B256::ZERO };
    let outside = Outside::new().config("job", upkeep);
    outside.run(|| Plugin::on_trigger(&service, &block, trigger, &chain.chain())).0
}

fn slot(name: &str) -> Trigger {
    Trigger::Timer { name: name.to_owned(), slot: 7 }
}

fn plan(chain: &FakeChain) -> Planned {
    plan_with(&format!("{TARGET} 90000 0x07"), &slot("job"), chain)
}

#[test]
fn a_due_upkeep_goes_through_the_forwarder_with_the_checked_block() {
    assert_eq!(plan(&chain(true, 1, true)), Ok(Plan::Transact(Transaction::call(FORWARDER, &perform(1)))));
}

#[test]
fn an_upkeep_that_is_not_due_or_fails_is_ignored() {
    for (case, chain) in [
        ("not due", chain(false, 1, true)),
        ("checkUpkeep reverts", FakeChain::new()),
        ("performUpkeep reverts", chain(true, 1, false)),
        ("too much data", chain(true, 10_001, true)),
    ] {
        assert!(matches!(plan(&chain), Ok(Plan::Ignore(_))), "{case}");
    }
}

#[test]
fn an_unavailable_endpoint_is_retried() {
    let down = FakeChain::new().fail(TARGET, &check(), None, ChainError::Unavailable("timeout".to_owned()));
    assert!(matches!(plan(&down), Err(SourceError::RetryAfterMs(_))));
}

#[test]
fn a_malformed_upkeep_is_ignored_with_its_format() {
    let rests = ["", "0", "5000001", "90000 0x7", "90000 0x07 more"].map(|rest| format!("{TARGET} {rest}"));
    for upkeep in rests.iter().map(String::as_str).chain(["", "0x12 90000"]) {
        let planned = plan_with(upkeep, &slot("job"), &chain(true, 1, true));
        assert!(matches!(planned, Ok(Plan::Ignore(why)) if why.contains("ADDRESS GAS")), "{upkeep}");
    }
}

#[test]
fn requests_and_unknown_schedules_send_nothing() {
    for trigger in [Trigger::Request(b"job".to_vec()), slot("other")] {
        let planned = plan_with(&format!("{TARGET} 90000 0x07"), &trigger, &chain(true, 1, true));
        assert!(matches!(planned, Ok(Plan::Ignore(_))));
    }
}
