use eigenshift_guest::glue::Adapter;
use eigenshift_guest::testing::{FakeChain, Outside};
use eigenshift_guest::wit::chain_events::exports::eigenshift::chains::events::{self, Guest as _};
use eigenshift_guest::wit::lifecycle::eigenshift::avs::types as wire;
use eigenshift_guest::{
    Address, Avs, B256, BlockId, Chain, ChainError, ChainEvents, EventLog, Header, Plan, Service, SourceError, Task,
    TaskSource, Trigger, chains, sol, task_digest,
};

sol! {
    function isPaused() external view returns (bool);
}

const OUTBOX: Address = Address::repeat_byte(8);

/// Creates a task for each event, unless its contract is paused.
struct Relay;

impl Avs for Relay {
    type Request = Vec<u8>;
    type Response = Vec<u8>;
    type Extension = ();
    const NAME: &'static str = "relay";
    const VERSION: &'static str = "";
    const SCHEMA: &'static str = "";

    fn digest(task: &Task<Vec<u8>>, response: &Vec<u8>) -> B256 {
        task_digest(task, response)
    }
}

impl TaskSource for Relay {
    fn on_trigger(_: &Service, _: &BlockId, _: &Trigger, _: &Chain) -> Result<Plan<Vec<u8>>, SourceError> {
        Ok(Plan::Ignore(String::new()))
    }
}

impl ChainEvents for Relay {
    fn on_chain_event(
        _: &Service,
        block: &BlockId,
        chain_id: u64,
        event: &EventLog,
        _: &Chain,
    ) -> Result<Plan<Vec<u8>>, SourceError> {
        if chains::read(chain_id, event.address, &isPausedCall {}, None)? {
            return Ok(Plan::Ignore(format!("{} {}", block.number, event.block.number)));
        }
        Ok(Plan::Create { index: None, request: event.data.clone(), keys_expected: 1 })
    }
}
eigenshift_guest::export!(Relay; TaskSource, ChainEvents);

/// Delivers an event of chain 5, as the host does.
fn deliver(source: FakeChain) -> Result<events::Plan, events::SourceError> {
    let service = wire::Service { avs: "relay".into(), chain_id: 1, service_manager: vec![7; 20] };
    let block = |number| wire::BlockId { number, hash: vec![1; 32] };
    let event = wire::EventLog {
        address: OUTBOX.to_vec(),
        topics: Vec::new(),
        data: vec![1, 2, 3],
        block: block(40),
        transaction_hash: vec![2; 32],
        log_index: 0,
    };
    Outside::new().source_chain(5, source).run(|| Adapter::<Relay>::on_chain_event(service, block(100), 5, event)).0
}

#[test]
fn a_source_event_and_its_plan_are_converted_without_changes() {
    let paused = |is_paused: bool| FakeChain::new().answer(OUTBOX, &isPausedCall {}, None, &is_paused);
    let Ok(events::Plan::Create(task)) = deliver(paused(false)) else { panic!("no task") };
    assert_eq!((task.index, task.request, task.keys_expected), (None, vec![1, 2, 3], 1));
    assert!(matches!(deliver(paused(true)), Ok(events::Plan::Ignore(why)) if why == "100 40"));
}

#[test]
fn an_unavailable_source_chain_asks_for_a_retry() {
    let silent = FakeChain::new().fail(OUTBOX, &isPausedCall {}, None, ChainError::Unavailable("behind".into()));
    assert!(matches!(deliver(silent), Err(events::SourceError::RetryAfterMs(_))));
}

#[test]
fn each_fake_source_chain_has_its_own_data_and_other_chains_are_denied() {
    let block = BlockId { number: 40, hash: B256::ZERO };
    let anchor = Header { block, timestamp: 60 };
    let log =
        EventLog { address: OUTBOX, topics: vec![], data: vec![], block, transaction_hash: B256::ZERO, log_index: 0 };
    let fake = FakeChain::new().header(anchor).log(log.clone());
    Outside::new().source_chain(5, fake).source_chain(6, FakeChain::new()).run(|| {
        assert_eq!(chains::header(5, None), Ok(anchor));
        assert_eq!(chains::logs(5, OUTBOX, &[], 40, 40), Ok(vec![log]));
        assert_eq!(chains::header(6, None), Err(ChainError::UnknownBlock));
        assert_eq!(chains::call(7, OUTBOX, &[], None), Err(ChainError::AccessDenied));
    });
    assert_eq!(chains::header(5, None), Err(ChainError::AccessDenied));
}
