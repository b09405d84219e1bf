//! These tests still pass after you change the function `work`. They run without a host and without WebAssembly.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a panic fails the test")]

use eigenshift_guest::alloy_sol_types::{SolCall, SolEvent};
use eigenshift_guest::testing::FakeChain;
use eigenshift_guest::{
    Address, Avs, B256, BlockId, Certificate, Decision, EventLog, Peer, Plan, ResponseKey, Service, Task, TaskSource,
    TaskSubmission, Trigger, U256,
};
use onchain_squares::{OnchainSquares, Request, Response, Squares};

fn service() -> Service {
    Service { avs: "squares".into(), chain_id: 1, service_manager: Address::repeat_byte(7) }
}

fn block() -> BlockId {
    BlockId { number: 9, hash: B256::ZERO }
}

fn task(index: u32) -> Task<Request> {
    let request = Request { index, createdBlock: 9, number: U256::from(12) };
    Task { index, request, service: service(), reference_block: block(), reference_time: 0 }
}

/// The operator's response to a task.
fn response(task: &Task<Request>) -> Response {
    OnchainSquares::on_task_request(task, &FakeChain::new().chain()).unwrap().remove(0)
}

#[test]
fn operators_accept_each_other_s_responses_to_this_task_only() {
    let peer = Peer { operator_id: B256::ZERO, extension: None };
    assert!(OnchainSquares::check(&task(4), &peer, &response(&task(4))).is_ok());
    assert!(OnchainSquares::check(&task(5), &peer, &response(&task(4))).is_err());
}

#[test]
fn a_signature_is_valid_for_one_task_of_one_contract() {
    let (this, other) = (task(4), task(5));
    let mut elsewhere = task(4);
    elsewhere.service.service_manager = Address::repeat_byte(8);
    let digest = OnchainSquares::digest(&this, &response(&this));
    assert_eq!(digest, OnchainSquares::digest(&this, &response(&this)));
    assert_ne!(digest, OnchainSquares::digest(&other, &response(&other)));
    assert_ne!(digest, OnchainSquares::digest(&elsewhere, &response(&this)));
}

#[test]
fn a_timer_asks_the_contract_and_its_event_makes_the_task() {
    let (chain, Task { request, .. }) = (FakeChain::new(), task(4));
    let plan = |trigger: Trigger| OnchainSquares::on_trigger(&service(), &block(), &trigger, &chain.chain()).unwrap();
    let Plan::Transact(transaction) = plan(Trigger::Timer { name: "ask".into(), slot: 3 }) else {
        panic!("no transaction")
    };
    assert_eq!(transaction.to, service().service_manager);
    assert!(Squares::askCall::abi_decode(&transaction.data).is_ok());

    let event = Squares::Asked { index: 4, request: request.clone() }.encode_log_data();
    let log = EventLog {
        address: service().service_manager,
        topics: event.topics().to_vec(),
        data: event.data.to_vec(),
        block: block(),
        transaction_hash: B256::ZERO,
        log_index: 0,
    };
    assert_eq!(plan(Trigger::Event(log)), Plan::Create { index: Some(4), request, keys_expected: 1 });
}

#[test]
fn a_certificate_goes_to_the_contract() {
    let (task, chain) = (task(4), FakeChain::new());
    let response = response(&task);
    let certificate = Certificate {
        key: ResponseKey::single(),
        digest: OnchainSquares::digest(&task, &response),
        response: response.clone(),
        quorums: vec![0],
        proof: vec![1, 2, 3],
    };
    let submit = |certificates: &[Certificate<Response>]| {
        OnchainSquares::submit(&task, certificates, false, &block(), &chain.chain()).unwrap()
    };
    assert_eq!(submit(&[]), Decision::NotYet);
    let Decision::Submit(transaction) = submit(&[certificate]) else { panic!("no transaction") };
    let call = Squares::answerCall::abi_decode(&transaction.data).unwrap();
    assert_eq!((call.response, call.request, &call.proof[..]), (response, task.request.clone(), &[1, 2, 3][..]));
}
