//! A plugin for tests: it answers the contract `Squares`, and has the bug that its configuration key `bug` names.
//!
//! Versions differ only in the defaults of their `avs.toml`, so the component is compiled once. Every bug except
//! `wrong-filter` spares the number 1, which lets a test ask working questions among failing ones.

use eigenshift_guest::alloy_sol_types::{SolCall, SolEvent, SolValue};
use eigenshift_guest::{
    Address, Avs, B256, BlockId, Certificate, Chain, Decision, EventFilter, Observe, Observed, Plan, Question, Service,
    SourceError, SubmissionError, Task, TaskError, TaskSource, TaskSubmission, Transaction, Trigger, U256, abi_payload,
    config, http, keccak256, sol,
};

sol! {
    struct Request { uint32 index; uint32 createdBlock; uint256 number; }

    struct Response { uint32 taskIndex; uint256 numberSquared; }

    interface Squares {
        event Asked(uint32 indexed index, Request request);

        function answer(Request request, Response response, bytes proof) external;
        function isAnswered(uint32 index) external view returns (bool);
    }
}
abi_payload!(Request, Response);

/// Both instances of the contract count from 0, so the second one's task indexes start here.
const SECOND_OFFSET: u32 = 1 << 30;

pub struct TestFaults;

fn setting(key: &str) -> String {
    config::get(key).ok().flatten().unwrap_or_default()
}

fn second_contract() -> Option<Address> {
    setting("second-contract").parse().ok()
}

fn contract(task: &Task<Request>) -> Address {
    second_contract().filter(|_| task.index >= SECOND_OFFSET).unwrap_or(task.service.service_manager)
}

fn hits(bug: &str, asked: &Request) -> bool {
    asked.number != U256::from(1_u8) && setting("bug") == bug
}

fn trap_if_hit(bug: &str, asked: &Request) {
    assert!(!hits(bug, asked), "deliberate bug: {bug}");
}

fn respond(asked: &Request) -> Vec<Response> {
    // The contract would accept a wrong square, but refuses a wrong index.
    let index = asked.index + u32::from(hits("wrong-response", asked));
    vec![Response { taskIndex: index, numberSquared: asked.number * asked.number }]
}

impl Avs for TestFaults {
    type Request = Request;
    type Response = Response;
    type Extension = ();
    const NAME: &'static str = env!("CARGO_PKG_NAME");
    const VERSION: &'static str = env!("CARGO_PKG_VERSION");
    const SCHEMA: &'static str =
        "(uint32 index, uint32 createdBlock, uint256 number) -> (uint32 taskIndex, uint256 numberSquared)";

    fn on_task_request(task: &Task<Request>, _chain: &Chain) -> Result<Vec<Response>, TaskError> {
        trap_if_hit("trap-in-on-task-request", &task.request);
        Ok(respond(&task.request))
    }

    fn digest(task: &Task<Request>, response: &Response) -> B256 {
        let asked = &task.request;
        let origin = if hits("wrong-digest", asked) { Address::ZERO } else { contract(task) };
        let request = keccak256(asked.abi_encode());
        keccak256((U256::from(task.service.chain_id), origin, request, response.clone()).abi_encode_params())
    }
}

/// Only `test-faults-observer` exports this.
impl Observe for TestFaults {
    type Observation = Vec<u8>;

    fn observe(question: &Question<Request>, _chain: &Chain) -> Result<Vec<u8>, TaskError> {
        trap_if_hit("trap-in-observe", &question.request);
        Ok(http::Request::get(setting("service")).send()?.error_for_status()?.body)
    }

    fn combine(task: &Task<Request>, _seen: &[Observed<Vec<u8>>]) -> Result<Vec<Response>, TaskError> {
        Ok(respond(&task.request))
    }
}

impl TaskSource for TestFaults {
    fn event_filters(service: &Service) -> Vec<EventFilter> {
        let topic =
            if setting("bug") == "wrong-filter" { keccak256("Asked()") } else { Squares::Asked::SIGNATURE_HASH };
        let contracts = [Some(service.service_manager), second_contract()];
        contracts.into_iter().flatten().map(|address| EventFilter { address, topics0: vec![topic] }).collect()
    }

    fn on_trigger(
        service: &Service,
        _block: &BlockId,
        trigger: &Trigger,
        _chain: &Chain,
    ) -> Result<Plan<Request>, SourceError> {
        let Trigger::Event(log) = trigger else { return Ok(Plan::Ignore("only events create tasks".to_owned())) };
        let event = Squares::Asked::decode_raw_log_validate(log.topics.iter().copied(), &log.data)
            .ok()
            .filter(|event| !hits("refused-event", &event.request))
            .ok_or_else(|| SourceError::InvalidTrigger("the event does not have the fields of Asked".to_owned()))?;
        trap_if_hit("trap-in-on-trigger", &event.request);
        let offset = if log.address == service.service_manager { 0 } else { SECOND_OFFSET };
        Ok(Plan::Create { index: Some(event.index + offset), request: event.request, keys_expected: 1 })
    }
}

fn calldata(Squares::answerCall { request, response, proof }: Squares::answerCall) -> Vec<u8> {
    let selector = if hits("wrong-selector", &request) { [1, 2, 3, 4] } else { Squares::answerCall::SELECTOR };
    let arguments = if hits("swapped-arguments", &request) {
        (response, request, proof).abi_encode_params()
    } else if hits("missing-argument", &request) {
        (request, response).abi_encode_params()
    } else {
        (request, response, proof).abi_encode_params()
    };
    [selector.to_vec(), arguments].concat()
}

impl TaskSubmission for TestFaults {
    fn submit(
        task: &Task<Request>,
        certificates: &[Certificate<Response>],
        _last: bool,
        _block: &BlockId,
        _chain: &Chain,
    ) -> Result<Decision, SubmissionError> {
        let Some(Certificate { response, proof, .. }) = certificates.first() else { return Ok(Decision::NotYet) };
        let mut request = task.request.clone();
        if hits("refused-submit", &request) {
            return Ok(Decision::Fail("deliberate bug".to_owned()));
        }
        if hits("wrong-submit", &request) {
            request.createdBlock = 0;
        }
        let call = Squares::answerCall { request, response: response.clone(), proof: proof.clone().into() };
        Ok(Decision::Submit(Transaction { to: contract(task), data: calldata(call), value: U256::ZERO }))
    }

    fn is_answered(task: &Task<Request>, _block: &BlockId, chain: &Chain) -> Result<bool, SubmissionError> {
        if hits("always-answered", &task.request) || hits("never-answered", &task.request) {
            return Ok(hits("always-answered", &task.request));
        }
        Ok(chain.call(contract(task), &Squares::isAnsweredCall { index: task.request.index })?)
    }
}

eigenshift_guest::export!(TestFaults; TaskSource, TaskSubmission);
