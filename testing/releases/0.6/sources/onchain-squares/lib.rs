//! Answer the questions of the contract `Squares`.
//!
//! - When a timer fires or an administrator sends a request, the leader sends a transaction that calls `ask`.
//! - The contract's event `Asked` creates a task.
//! - Every operator computes its response in [`work`], and signs it.
//! - One operator submits the answer to the contract, with the aggregate signature.

use eigenshift_guest::alloy_sol_types::{SolEvent, SolValue};
use eigenshift_guest::{
    Avs, B256, BlockId, Certificate, Chain, Decision, EventFilter, EventLog, Peer, Plan, Rejection, Service,
    SourceError, SubmissionError, Task, TaskError, TaskSource, TaskSubmission, Transaction, Trigger, U256, abi_payload,
    keccak256, sol,
};

sol! {
    /// A question, as the contract stores it.
    #[derive(Debug, PartialEq)]
    struct Request { uint32 index; uint32 createdBlock; uint256 number; }

    /// The response that operators sign.
    #[derive(Debug, PartialEq)]
    struct Response { uint32 taskIndex; uint256 numberSquared; }

    interface Squares {
        event Asked(uint32 indexed index, Request request);

        function ask(uint256 number) external returns (uint32 index);
        function answer(Request request, Response response, bytes proof) external;
        function isAnswered(uint32 index) external view returns (bool);
    }
}
abi_payload!(Request, Response);

pub struct OnchainSquares;

/// Does the AVS's work. Change this function first.
///
/// All operators must get the same result. `chain` returns the state at the block that created the task.
fn work(request: &Request, _chain: &Chain) -> Result<U256, TaskError> {
    let squared = request.number.checked_mul(request.number);
    squared.ok_or_else(|| TaskError::InvalidTask(format!("the square of {} exceeds uint256", request.number)))
}

impl Avs for OnchainSquares {
    type Request = Request;
    type Response = Response;
    type Extension = ();
    const NAME: &'static str = env!("CARGO_PKG_NAME");
    const VERSION: &'static str = env!("CARGO_PKG_VERSION");
    const SCHEMA: &'static str =
        "(uint32 index, uint32 createdBlock, uint256 number) -> (uint32 taskIndex, uint256 numberSquared)";

    fn on_task_request(task: &Task<Request>, chain: &Chain) -> Result<Vec<Response>, TaskError> {
        Ok(vec![Response { taskIndex: task.index, numberSquared: work(&task.request, chain)? }])
    }

    /// The same digest as the contract's function `digest`.
    fn digest(task: &Task<Request>, response: &Response) -> B256 {
        let Service { chain_id, service_manager, .. } = task.service;
        let request = keccak256(task.request.abi_encode());
        keccak256((U256::from(chain_id), service_manager, request, response.clone()).abi_encode_params())
    }

    fn check(task: &Task<Request>, _peer: &Peer<()>, response: &Response) -> Result<(), Rejection> {
        if response.taskIndex != task.index {
            return Err(Rejection::new("wrong-task", format!("the response is for task {}", response.taskIndex)));
        }
        Ok(())
    }
}

impl TaskSource for OnchainSquares {
    fn event_filters(service: &Service) -> Vec<EventFilter> {
        vec![EventFilter { address: service.service_manager, topics0: vec![Squares::Asked::SIGNATURE_HASH] }]
    }

    fn on_trigger(
        service: &Service,
        _block: &BlockId,
        trigger: &Trigger,
        _chain: &Chain,
    ) -> Result<Plan<Request>, SourceError> {
        let number = match trigger {
            Trigger::Event(log) => return task_from_event(log),
            Trigger::Timer { slot, .. } => U256::from(*slot),
            Trigger::Request(text) => std::str::from_utf8(text)
                .ok()
                .and_then(|text| text.trim().parse().ok())
                .ok_or_else(|| SourceError::InvalidTrigger("send a number, for example 12".to_owned()))?,
        };
        Ok(Plan::Transact(Transaction::call(service.service_manager, &Squares::askCall { number })))
    }
}

/// Returns the task of an `Asked` event.
fn task_from_event(log: &EventLog) -> Result<Plan<Request>, SourceError> {
    let event = Squares::Asked::decode_raw_log_validate(log.topics.iter().copied(), &log.data)
        .map_err(|_| SourceError::InvalidTrigger("the event does not have the fields of Asked".to_owned()))?;
    Ok(Plan::Create { index: Some(event.index), request: event.request, keys_expected: 1 })
}

impl TaskSubmission for OnchainSquares {
    fn submit(
        task: &Task<Request>,
        certificates: &[Certificate<Response>],
        _last: bool,
        _block: &BlockId,
        _chain: &Chain,
    ) -> Result<Decision, SubmissionError> {
        let Some(Certificate { response, proof, .. }) = certificates.first() else { return Ok(Decision::NotYet) };
        let call = Squares::answerCall {
            request: task.request.clone(),
            response: response.clone(),
            proof: proof.clone().into(),
        };
        Ok(Decision::Submit(Transaction::call(task.service.service_manager, &call)))
    }

    fn is_answered(task: &Task<Request>, _block: &BlockId, chain: &Chain) -> Result<bool, SubmissionError> {
        Ok(chain.call(task.service.service_manager, &Squares::isAnsweredCall { index: task.index })?)
    }
}

eigenshift_guest::export!(OnchainSquares; TaskSource, TaskSubmission);
