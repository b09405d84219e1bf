//! The connection to the mailbox. These tests hold for any `perform`.

use eigenshift_guest::alloy_sol_types::{SolEvent, SolValue};
use eigenshift_guest::testing::{FakeChain, Outside};
use eigenshift_guest::{
    Address, Avs, B256, BlockId, Certificate, Decision, EventLog, Header, Plan, ResponseKey, Service, SourceError,
    SubmissionError, Task, TaskError, TaskSource, TaskSubmission, Transaction, Trigger, U256,
};
use mailbox_avs::mailbox::{Plugin, Request, Response, TaskCreated, getTaskStatusCall, submitResultCall};
use mailbox_avs::perform;

const MAILBOX: Address = Address::repeat_byte(1);
const AVS: Address = Address::repeat_byte(2);
const SET: u32 = 1;
const TASK_HASH: B256 = B256::repeat_byte(3);
const TABLE_TIME: u32 = 1_700_000_000;
const BLOCK: BlockId = BlockId { number: 50, hash: B256::ZERO };

fn task() -> Task<Request> {
    Task {
        index: 0,
        request: Request { taskHash: TASK_HASH, tableTime: TABLE_TIME, payload: U256::from(12).abi_encode().into() },
        service: Service { avs: "test".to_owned(), chain_id: 1, service_manager: MAILBOX },
        reference_block: BLOCK,
        reference_time: 0,
    }
}

fn created(avs: Address, set: u32) -> EventLog {
    let event = TaskCreated {
        creator: Address::ZERO,
        taskHash: TASK_HASH,
        avs,
        operatorSet: set,
        tableTime: TABLE_TIME,
        refundCollector: Address::ZERO,
        fee: Default::default(),
        deadline: U256::ZERO,
        payload: task().request.payload,
    };
    let log = event.encode_log_data();
    let topics = log.topics().to_vec();
    EventLog {
        address: MAILBOX,
        topics,
        data: log.data.to_vec(),
        block: BLOCK,
        transaction_hash: B256::ZERO,
        log_index: 0,
    }
}

fn configured<T>(avs: &str, part: impl FnOnce() -> T) -> T {
    Outside::new().config("avs", avs).config("operator-set", &SET.to_string()).run(part).0
}

fn plan(avs: &str, trigger: &Trigger) -> Result<Plan<Request>, SourceError> {
    configured(avs, || Plugin::on_trigger(&task().service, &BLOCK, trigger, &FakeChain::new().chain()))
}

fn with_status(status: u8) -> FakeChain {
    FakeChain::new().answer(MAILBOX, &getTaskStatusCall { taskHash: TASK_HASH }, None, &status)
}

#[test]
fn only_events_of_the_own_operator_set_create_tasks() {
    let own = plan(&AVS.to_string(), &Trigger::Event(created(AVS, SET)));
    assert_eq!(own, Ok(Plan::Create { index: None, request: task().request, keys_expected: 1 }));
    let truncated = EventLog { data: vec![0; 40], ..created(AVS, SET) };
    let events = [created(MAILBOX, SET), created(AVS, SET + 1), truncated].map(Trigger::Event);
    for trigger in events.into_iter().chain([Trigger::Request(task().request.abi_encode())]) {
        assert!(matches!(plan(&AVS.to_string(), &trigger), Ok(Plan::Ignore(_))), "{trigger:?}");
    }
}

#[test]
fn without_a_valid_avs_address_events_are_retried_instead_of_ignored() {
    for avs in [Address::ZERO.to_string(), "0x12".to_owned()] {
        let planned = plan(&avs, &Trigger::Event(created(AVS, SET)));
        assert!(matches!(planned, Err(SourceError::Other(why)) if why.contains("avs.toml")), "{avs}");
    }
}

#[test]
fn only_a_task_that_the_mailbox_created_is_performed() {
    let respond = |task: &Task<Request>, avs: Address| {
        let chain = FakeChain::new().log(created(avs, SET));
        configured(&AVS.to_string(), || Plugin::on_task_request(task, &chain.chain()))
    };
    let performed = perform(&task().request.payload, &FakeChain::new().chain());
    assert_eq!(respond(&task(), AVS), performed.map(|result| vec![Response { result: result.into() }]));

    let other_payload = Task { request: Request { payload: vec![0_u8; 32].into(), ..task().request }, ..task() };
    let other_block = Task { reference_block: BlockId { number: 51, ..BLOCK }, ..task() };
    for (forged, avs) in [(other_payload, AVS), (other_block, AVS), (task(), MAILBOX)] {
        assert!(matches!(respond(&forged, avs), Err(TaskError::InvalidTask(_))), "{forged:?}");
    }
}

fn proof_for(table_time: u32) -> Vec<u8> {
    (32_u32, table_time).abi_encode_params()
}

/// Submits the result 0x07 in a later block, `age` seconds after the task's creation.
fn submit(status: u8, proof: Vec<u8>, age: u64) -> Result<Decision, SubmissionError> {
    let response = Response { result: vec![7_u8].into() };
    let certificate = Certificate { key: ResponseKey::single(), response, digest: B256::ZERO, quorums: vec![0], proof };
    let block = BlockId { number: BLOCK.number + 1, ..BLOCK };
    let chain = with_status(status).header(Header { block, timestamp: task().reference_time + age });
    Plugin::submit(&task(), &[certificate], false, &block, &chain.chain())
}

#[test]
fn a_result_is_submitted_after_the_second_of_creation() {
    assert!(matches!(submit(1, proof_for(TABLE_TIME), 0), Err(SubmissionError::RetryAfterMs(_))));
    let call =
        submitResultCall { taskHash: TASK_HASH, certificate: proof_for(TABLE_TIME).into(), result: vec![7_u8].into() };
    assert_eq!(submit(1, proof_for(TABLE_TIME), 1), Ok(Decision::Submit(Transaction::call(MAILBOX, &call))));
}

#[test]
fn nothing_is_submitted_for_an_expired_task_or_with_another_table() {
    for (status, proof) in [(3, proof_for(TABLE_TIME)), (1, proof_for(TABLE_TIME + 1)), (1, Vec::new())] {
        assert!(matches!(submit(status, proof.clone(), 1), Ok(Decision::Fail(_))), "{status} {proof:?}");
    }
}

#[test]
fn only_a_verified_task_is_answered() {
    let answered = [0, 1, 2, 3].map(|status| Plugin::is_answered(&task(), &BLOCK, &with_status(status).chain()));
    assert_eq!(answered, [false, false, true, false].map(Ok));
}
