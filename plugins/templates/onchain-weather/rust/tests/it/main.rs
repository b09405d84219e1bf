//! Tests of the plugin's logic. They run without a host and without WebAssembly.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a panic fails the test")]

use eigenshift_guest::alloy_sol_types::{SolCall, SolEvent};
use eigenshift_guest::testing::{FakeChain, Outside, observed};
use eigenshift_guest::{
    Address, Avs, B256, BlockId, Certificate, Decision, EventLog, Observe, Peer, Plan, ResponseKey, Service, Task,
    TaskError, TaskSource, TaskSubmission, Trigger,
};
use onchain_weather::{OnchainWeather, Request, Response, Tenths, Weather};

const RESPONSE: Response = Response { taskIndex: 4, tenths: 215 };

fn task() -> Task<Request> {
    Task {
        index: 4,
        request: Request { index: 4, createdBlock: 9, station: 42 },
        service: Service { avs: "weather".into(), chain_id: 1, service_manager: Address::repeat_byte(7) },
        reference_block: BlockId { number: 9, hash: B256::ZERO },
        reference_time: 0,
    }
}

/// Runs `observe` against a service that always sends this reply.
fn observe(status: u16, body: &str) -> (Result<Tenths, TaskError>, Outside) {
    let outside = Outside::new().secret("api-key", "key\n").host("https://api.example.org/stations/42", status, body);
    outside.run(|| OnchainWeather::observe(&task().into(), &FakeChain::new().chain()))
}

#[test]
fn an_operator_queries_the_service_with_its_api_key() {
    let (observation, outside) = observe(200, r#"{"station":42,"tenths":-31}"#);
    assert_eq!(observation, Ok(Tenths(-31)));
    let headers = &outside.requests().first().unwrap().headers;
    assert!(headers.contains(&("authorization".to_owned(), b"Bearer key".to_vec())));
}

#[test]
fn an_unknown_station_is_invalid_and_other_failures_are_retried() {
    assert!(matches!(observe(404, "").0, Err(TaskError::InvalidTask(_))));
    for (status, body) in [(503, r#"{"tenths":1}"#), (200, "warm"), (200, "{}"), (200, r#"{"tenths":32768}"#)] {
        assert!(matches!(observe(status, body).0, Err(TaskError::Other(_))), "{status} {body}");
    }
}

#[test]
fn one_outlier_does_not_move_the_result() {
    let seen = observed([214, 215, 216, i16::MAX].map(Tenths));
    assert_eq!(OnchainWeather::combine(&task(), &seen), Ok(vec![RESPONSE]));
}

#[test]
fn a_response_to_another_task_is_rejected() {
    let peer = Peer { operator_id: B256::ZERO, extension: None };
    assert!(OnchainWeather::check(&task(), &peer, &RESPONSE).is_ok());
    assert!(OnchainWeather::check(&task(), &peer, &Response { taskIndex: 5, ..RESPONSE }).is_err());
}

#[test]
fn the_digest_covers_the_chain_the_contract_and_the_question() {
    let changes: [fn(&mut Task<Request>); 4] = [
        |task| task.service.chain_id += 1,
        |task| task.service.service_manager = Address::ZERO,
        |task| task.request.index += 1,
        |task| task.request.station += 1,
    ];
    for change in changes {
        let mut other = task();
        change(&mut other);
        assert_ne!(OnchainWeather::digest(&other, &RESPONSE), OnchainWeather::digest(&task(), &RESPONSE));
    }
}

#[test]
fn a_request_asks_the_contract_and_its_event_makes_the_task() {
    let Task { request, service, reference_block, .. } = task();
    let plan = |trigger| OnchainWeather::on_trigger(&service, &reference_block, &trigger, &FakeChain::new().chain());
    let Ok(Plan::Transact(transaction)) = plan(Trigger::Request(b"7\n".to_vec())) else { panic!("no transaction") };
    assert_eq!(transaction.to, service.service_manager);
    assert_eq!(Weather::askCall::abi_decode(&transaction.data).unwrap().station, 7);
    assert!(plan(Trigger::Request(b"Berlin".to_vec())).is_err());

    let event = Weather::Asked { index: 4, request: request.clone() }.encode_log_data();
    let log = EventLog {
        address: service.service_manager,
        topics: event.topics().to_vec(),
        data: event.data.to_vec(),
        block: reference_block,
        transaction_hash: B256::ZERO,
        log_index: 0,
    };
    assert_eq!(plan(Trigger::Event(log)), Ok(Plan::Create { index: Some(4), request, keys_expected: 1 }));
}

#[test]
fn a_certificate_goes_to_the_contract() {
    let task = task();
    let certificate = Certificate {
        key: ResponseKey::single(),
        digest: OnchainWeather::digest(&task, &RESPONSE),
        response: RESPONSE,
        quorums: vec![0],
        proof: vec![1, 2, 3],
    };
    let submit = |certificates: &[Certificate<Response>]| {
        OnchainWeather::submit(&task, certificates, false, &task.reference_block, &FakeChain::new().chain()).unwrap()
    };
    assert_eq!(submit(&[]), Decision::NotYet);
    let Decision::Submit(transaction) = submit(&[certificate]) else { panic!("no transaction") };
    let call = Weather::answerCall::abi_decode(&transaction.data).unwrap();
    assert_eq!((call.response, call.request, &call.proof[..]), (RESPONSE, task.request.clone(), &[1, 2, 3][..]));
}
