use eigenshift_guest::alloy_primitives::hex;
use eigenshift_guest::codec::Text;
use eigenshift_guest::onchain::{Callbacks, Context, Contract, Envelope, Logic, Observer};
use eigenshift_guest::testing::{FakeChain, observed};
use eigenshift_guest::{
    Address, Avs, B256, BlockId, Certificate, Chain, Decision, EventFilter, EventLog, Observe, Observed, Payload, Plan,
    Question, ResponseKey, Service, SourceError, Task, TaskError, TaskSource, TaskSubmission, Transaction, Trigger,
    U256, abi_payload, median, sol,
};

sol! {
    struct Number { uint256 value; }
    struct Leg { string flight; uint64 departure; }
    struct Claim { address insurer; string policy; Leg[] legs; }
    struct Verdict { uint32[] delays; string note; }

    function isAnswered(uint32 index) external view returns (bool);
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

fn event<L: Logic>() -> EventLog {
    EventLog {
        address: CONTRACT,
        topics: vec![B256::from_slice(&vector::<L>("topic0")), B256::with_last_byte(4)],
        data: vector::<L>("event"),
        block: BLOCK,
        transaction_hash: B256::ZERO,
        log_index: 0,
    }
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

fn assert_vector<L: Logic>() {
    let Ok(Plan::Create { request, keys_expected: 1, .. }) = plan::<L>(&Trigger::Event(event::<L>())) else {
        panic!("no task");
    };
    assert_eq!(request.encode(), vector::<L>("request"));

    let task = task::<L>();
    let fake = FakeChain::new().answer(CONTRACT, &isAnsweredCall { index: 4 }, None, &true);
    let chain = fake.chain();
    let response = Callbacks::<L>::on_task_request(&task, &chain).unwrap().remove(0);
    assert_eq!(response.encode(), vector::<L>("payload"));
    let digest = Callbacks::<L>::digest(&task, &response);
    assert_eq!(digest.to_vec(), vector::<L>("digest"));

    assert_eq!(Callbacks::<L>::submit(&task, &[], false, &BLOCK, &chain), Ok(Decision::NotYet));
    let signed = Certificate { key: ResponseKey::single(), response, digest, quorums: vec![0], proof: vec![1, 2, 3] };
    let answer = Transaction { to: CONTRACT, data: vector::<L>("calldata"), value: U256::ZERO };
    assert_eq!(Callbacks::<L>::submit(&task, &[signed], false, &BLOCK, &chain), Ok(Decision::Submit(answer)));
    assert_eq!(Callbacks::<L>::is_answered(&task, &BLOCK, &chain), Ok(true));
}

#[test]
fn request_digest_and_calldata_equal_those_of_another_implementation() {
    assert_vector::<Squares>();
    assert_vector::<Flights>();
}

#[test]
fn a_task_has_its_questions_index_unless_the_plugin_lists_contracts() {
    let filter = |address| EventFilter { address, topics0: vec![event::<Flights>().topics[0]] };
    assert_eq!(Callbacks::<Flights>::event_filters(&service(CONTRACT)), [filter(CONTRACT)]);
    assert!(matches!(plan::<Flights>(&Trigger::Event(event::<Flights>())), Ok(Plan::Create { index: Some(4), .. })));
    assert_eq!(Callbacks::<Squares>::event_filters(&service(CONTRACT)), [filter(OTHER_CONTRACT), filter(CONTRACT)]);
    assert!(matches!(plan::<Squares>(&Trigger::Event(event::<Squares>())), Ok(Plan::Create { index: None, .. })));
}

#[track_caller]
fn assert_refused<L: Logic>(log: EventLog, cause: &str) {
    let Err(SourceError::InvalidTrigger(why)) = plan::<L>(&Trigger::Event(log)) else { panic!("not refused") };
    assert!(why.contains(cause), "{why}");
}

#[test]
fn an_event_that_cannot_be_answered_is_refused_with_its_cause() {
    assert_refused::<Flights>(EventLog { address: OTHER_CONTRACT, ..event::<Flights>() }, "not among the contracts");
    assert_refused::<Flights>(EventLog { data: vec![0; 31], ..event::<Flights>() }, "fields of Asked");
    assert_refused::<Flights>(event::<Squares>(), "expected abi.encode of Claim");
    // The first word of a claim is a valid number.
    assert_refused::<Squares>(event::<Flights>(), "the request of question 4");
    let mut log = event::<Flights>();
    let at = log.data.windows(4).position(|bytes| bytes == b"rich").unwrap();
    log.data[at] = 0xff;
    assert_refused::<Flights>(log, "UTF-8");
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
