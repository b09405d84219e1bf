//! These tests run without a host and without WebAssembly.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a panic fails the test")]

use eigenshift_guest::alloy_sol_types::{SolCall, SolEvent};
use eigenshift_guest::testing::{FakeChain, Outside};
use eigenshift_guest::{
    Address, Avs, B256, BlockId, Certificate, ChainEvents, Decision, EventLog, Header, Peer, Plan, ResponseKey,
    Service, SourceError, Task, TaskError, TaskSource, TaskSubmission, Trigger,
};
use message_attestor::{Attestation, Inbox, Message, MessageAttestor, Outbox};

const SOURCE_CHAIN: u64 = 10;
const BLOCK: BlockId = BlockId { number: 9, hash: B256::ZERO };

fn service() -> Service {
    Service { avs: "attestor".into(), chain_id: 1, service_manager: Address::repeat_byte(7) }
}

fn event() -> EventLog {
    let event = Outbox::MessageSent { sender: Address::repeat_byte(2), message: b"hello".to_vec().into() };
    let event = event.encode_log_data();
    EventLog {
        address: Address::repeat_byte(3),
        topics: event.topics().to_vec(),
        data: event.data.to_vec(),
        block: BlockId { number: 40, hash: B256::ZERO },
        transaction_hash: B256::repeat_byte(4),
        log_index: 5,
    }
}

fn plan(event: &EventLog) -> Result<Plan<Message>, SourceError> {
    MessageAttestor::on_chain_event(&service(), &BLOCK, SOURCE_CHAIN, event, &FakeChain::new().chain())
}

fn task() -> Task<Message> {
    let Ok(Plan::Create { index: None, request, keys_expected: 1 }) = plan(&event()) else { panic!("no task") };
    Task { index: 0, request, service: service(), reference_block: BLOCK, reference_time: 0 }
}

/// The response of an operator whose endpoint shows [`event`].
fn respond(task: &Task<Message>) -> Result<Attestation, TaskError> {
    let source = FakeChain::new().header(Header { block: event().block, timestamp: 0 }).log(event());
    let outside = Outside::new().source_chain(SOURCE_CHAIN, source);
    let (responses, _) = outside.run(|| MessageAttestor::on_task_request(task, &FakeChain::new().chain()));
    Ok(responses?.remove(0))
}

#[test]
fn only_a_message_creates_a_task() {
    assert_eq!(task().request.data.to_vec(), b"hello");
    assert!(matches!(plan(&EventLog { topics: Vec::new(), ..event() }), Err(SourceError::InvalidTrigger(_))));
    let request = Trigger::Request(b"hello".to_vec());
    let planned = MessageAttestor::on_trigger(&service(), &BLOCK, &request, &FakeChain::new().chain());
    assert!(matches!(planned, Ok(Plan::Ignore(_))));
}

#[test]
fn a_message_that_the_source_chain_lacks_is_not_attested() {
    let mut forged = task();
    forged.request.sender = Address::ZERO;
    assert!(matches!(respond(&forged), Err(TaskError::Other(_))));
    let response = respond(&task()).unwrap();
    let peer = Peer { operator_id: B256::ZERO, extension: None };
    assert!(MessageAttestor::check(&task(), &peer, &response).is_ok());
    assert!(MessageAttestor::check(&forged, &peer, &response).is_err());
}

#[test]
fn a_signature_is_valid_for_one_event_and_one_destination() {
    let response = respond(&task()).unwrap();
    let changes: [fn(&mut Task<Message>); 5] = [
        |task| task.service.chain_id += 1,
        |task| task.service.service_manager = Address::ZERO,
        |task| task.request.sourceChain += 1,
        |task| task.request.transactionHash = B256::ZERO,
        |task| task.request.logIndex += 1,
    ];
    for change in changes {
        let mut other = task();
        change(&mut other);
        assert_ne!(MessageAttestor::digest(&other, &response), MessageAttestor::digest(&task(), &response));
    }
}

#[test]
fn whether_a_message_is_attested_does_not_depend_on_the_task_s_index() {
    let call = Inbox::isAttestedCall { id: task().request.id() };
    let chain = FakeChain::new().answer(service().service_manager, &call, None, &true);
    assert!(MessageAttestor::is_answered(&Task { index: u32::MAX, ..task() }, &BLOCK, &chain.chain()).unwrap());
}

#[test]
fn a_certificate_goes_to_the_inbox() {
    let task = task();
    let response = respond(&task).unwrap();
    let certificate = Certificate {
        key: ResponseKey::single(),
        digest: MessageAttestor::digest(&task, &response),
        response: response.clone(),
        quorums: vec![0],
        proof: vec![1, 2, 3],
    };
    let decision = MessageAttestor::submit(&task, &[certificate], false, &BLOCK, &FakeChain::new().chain());
    let Ok(Decision::Submit(transaction)) = decision else { panic!("no transaction") };
    assert_eq!(transaction.to, service().service_manager);
    let call = Inbox::attestCall::abi_decode(&transaction.data).unwrap();
    assert_eq!((call.message, call.attestation, &call.proof[..]), (task.request, response, &[1, 2, 3][..]));
}
