use eigenshift_guest::alloy_primitives::hex;
use eigenshift_guest::codec::Text;
use eigenshift_guest::glue::Adapter;
use eigenshift_guest::onchain::{Callbacks, Context, Contract, Envelope, Logic, Observer};
use eigenshift_guest::testing::{FakeChain, observed};
use eigenshift_guest::wit::lifecycle::eigenshift::avs::types as wire;
use eigenshift_guest::wit::lifecycle::exports::eigenshift::avs::task_lifecycle::{Guest as _, PeerResponse};
use eigenshift_guest::wit::observer::exports::eigenshift::observation::observer::{self, Guest as _};
use eigenshift_guest::{
    Address, B256, BlockId, Chain, EventFilter, EventLog, Observe, Observed, Payload, Plan, Question, Service,
    SourceError, Task, TaskError, TaskSource, Transaction, Trigger, U256, abi_payload, median, sol,
};

type Exports<L> = Adapter<Callbacks<L>>;

sol! {
    struct Number { uint256 value; }
    struct Leg { string flight; uint64 departure; }
    struct Claim { address insurer; string policy; Leg[] legs; }
    struct Verdict { uint32[] delays; string note; }
}
abi_payload!(Number, Claim, Verdict);

const CONTRACT: Address = Address::with_last_byte(7);
const OTHER_CONTRACT: Address = Address::with_last_byte(6);
const BLOCK: BlockId = BlockId { number: 9, hash: B256::ZERO };

/// Has dynamic types, and no hooks.
struct Flights;

impl Contract for Flights {
    type Request = Claim;
    type Response = Verdict;
    const NAME: &'static str = "flights";
    const VERSION: &'static str = "1.0.0";
    const SCHEMA: &'static str = "";
}

impl Logic for Flights {
    fn respond(claim: &Claim, context: &Context) -> Result<Verdict, TaskError> {
        assert_eq!(claim.policy, "Zürich ✈");
        assert_eq!(claim.legs[1].flight, "CX1");
        assert_eq!(context.question.consumer, claim.insurer);
        assert_eq!(context.question.deadline, 1_700_086_400);
        Ok(Verdict { delays: vec![135, 1440], note: "verspätet".to_owned() })
    }
}
eigenshift_guest::export_onchain!(Flights);

/// Has static types, and all hooks.
struct Squares;

impl Contract for Squares {
    type Request = Number;
    type Response = Number;
    const NAME: &'static str = "squares";
    const VERSION: &'static str = "1.0.0";
    const SCHEMA: &'static str = "";
}

impl Logic for Squares {
    fn respond(request: &Number, _: &Context) -> Result<Number, TaskError> {
        Ok(Number { value: request.value * request.value })
    }

    fn contracts(_: &Service) -> Vec<Address> {
        vec![OTHER_CONTRACT, CONTRACT]
    }

    fn ask(service: &Service, _: &Trigger, _: &Chain) -> Result<Option<Transaction>, SourceError> {
        Ok(Some(Transaction { to: service.service_manager, data: Vec::new(), value: U256::ZERO }))
    }
}

impl Observer for Squares {
    type Observation = Text<u32>;

    fn observe(_: &Number, context: &Context) -> Result<Text<u32>, TaskError> {
        Ok(Text(context.question.index))
    }

    fn combine(_: &Number, seen: &[Observed<Text<u32>>], _: &Context) -> Result<Number, TaskError> {
        Ok(Number { value: U256::from(median(seen, |number| number.0)?) })
    }
}
eigenshift_guest::export_onchain!(Squares; Observe);

/// Returns bytes that another ABI implementation has computed.
fn vector<L: Logic>(field: &str) -> Vec<u8> {
    let vectors: serde_json::Value = serde_json::from_str(include_str!("../../../testdata/onchain.json")).unwrap();
    hex::decode(vectors[L::NAME][field].as_str().unwrap()).unwrap()
}

fn service(service_manager: Address) -> Service {
    Service { avs: "test".to_owned(), chain_id: 1, service_manager }
}

fn plan<L: Logic>(trigger: &Trigger) -> Result<Plan<Envelope<L::Request>>, SourceError> {
    Callbacks::<L>::on_trigger(&service(CONTRACT), &BLOCK, trigger, &FakeChain::new().chain())
}

/// Its index and service manager differ from the question's, so that the SDK cannot confuse them.
fn task<L: Logic>() -> Task<Envelope<L::Request>> {
    Task {
        index: 77,
        request: Payload::decode_canonical(&vector::<L>("request")).unwrap(),
        service: service(OTHER_CONTRACT),
        reference_block: BLOCK,
        reference_time: 0,
    }
}

fn wire_task(request: Vec<u8>) -> wire::Task {
    wire::Task {
        index: 77,
        request,
        service: wire::Service { avs: "test".to_owned(), chain_id: 1, service_manager: OTHER_CONTRACT.to_vec() },
        reference_block: wire::BlockId { number: BLOCK.number, hash: BLOCK.hash.to_vec() },
        reference_time: 0,
    }
}

fn assert_vector<L: Logic>() {
    let responses = Exports::<L>::on_task_request(wire_task(vector::<L>("request"))).unwrap();
    assert_eq!(responses, [vector::<L>("payload")]);
}

#[test]
fn request_and_response_equal_those_of_another_implementation() {
    assert_vector::<Squares>();
    assert_vector::<Flights>();
}

#[test]
fn the_filters_are_the_listed_contracts_without_a_topic() {
    let filter = |address| EventFilter { address, topics0: Vec::new() };
    assert_eq!(Callbacks::<Flights>::event_filters(&service(CONTRACT)), []);
    assert_eq!(Callbacks::<Squares>::event_filters(&service(CONTRACT)), [filter(OTHER_CONTRACT), filter(CONTRACT)]);
}

#[track_caller]
fn assert_refused<T>(result: Result<T, wire::TaskError>) {
    let Err(wire::TaskError::InvalidTask(why)) = result else { panic!("not refused") };
    assert!(why.contains("must pass abi.encode of the request in its event Schema"), "{why}");
}

#[test]
fn a_request_that_is_not_canonical_is_an_invalid_task() {
    let valid = vector::<Flights>("request");
    let text_at = valid.windows(4).position(|bytes| bytes == b"rich").unwrap();
    let with_byte = |at: usize, byte| [&valid[..at], &[byte], &valid[at + 1..]].concat();
    let trailing = [valid.as_slice(), &[0; 32]].concat();
    let dirty_padding = with_byte(valid.len() - 1, 1);
    let invalid_utf8 = with_byte(text_at, 0xff);
    let odd_offset = [&B256::with_last_byte(64)[..], &[0; 32], &valid[32..]].concat();
    for request in [Vec::new(), vector::<Squares>("request"), trailing, dirty_padding, invalid_utf8, odd_offset] {
        assert_refused(Exports::<Flights>::on_task_request(wire_task(request)));
    }
}

#[test]
fn an_observer_refuses_such_a_request_too() {
    for request in [Vec::new(), [vector::<Squares>("request"), vec![0; 32]].concat()] {
        let task = wire_task(request);
        assert_refused(Exports::<Squares>::combine(task.clone(), Vec::new()));
        let wire::Task { request, service, reference_block, reference_time, .. } = task;
        let question = observer::Question { request, service, reference_block, reference_time };
        assert_refused(Exports::<Squares>::observe(question));
    }
}

#[test]
fn the_callbacks_that_the_host_replaces_name_the_build_command() {
    const TEXT: &str = "the node answers an AvsBase only for a plugin that `eigenshift plugin build` has built";
    let log = EventLog {
        address: CONTRACT,
        topics: Vec::new(),
        data: Vec::new(),
        block: BLOCK,
        transaction_hash: B256::ZERO,
        log_index: 0,
    };
    assert!(matches!(plan::<Squares>(&Trigger::Event(log)), Err(SourceError::Other(why)) if why == TEXT));

    let task = wire_task(vector::<Squares>("request"));
    let payload = vector::<Squares>("payload");
    let signed = Exports::<Squares>::on_submit_task_to_leader(task.clone(), vec![payload.clone()]);
    assert!(matches!(signed, Err(wire::TaskError::Other(why)) if why == TEXT));
    let response = PeerResponse { operator_id: vec![0; 32], payload, extension: Vec::new() };
    assert_eq!(Exports::<Squares>::on_leader_process_task_response(task, response).unwrap_err().message, TEXT);
}

#[test]
fn timers_and_requests_never_create_a_task() {
    let timer = Trigger::Timer { name: "ask".to_owned(), slot: 1 };
    for trigger in [timer, Trigger::Request(vector::<Flights>("request"))] {
        assert!(matches!(plan::<Flights>(&trigger), Ok(Plan::Ignore(_))));
        assert!(matches!(plan::<Squares>(&trigger), Ok(Plan::Transact(_))));
    }
}

#[test]
fn an_observer_knows_its_question_and_gives_one_response() {
    let asked: Question<Envelope<Number>> = task::<Squares>().into();
    assert_eq!(Callbacks::<Squares>::observe(&asked, &FakeChain::new().chain()), Ok(Text(4)));
    let responses = Callbacks::<Squares>::combine(&task::<Squares>(), &observed([3, 900, 5].map(Text))).unwrap();
    assert_eq!(responses.len(), 1);
    assert_eq!(responses[0].value, U256::from(5));
}
