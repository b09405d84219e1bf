//! Connects [`perform`] to the mailbox, for BLS and ECDSA operator sets. You need not change this file.

use std::str::FromStr;

use eigenshift_guest::alloy_sol_types::{SolEvent, SolValue};
use eigenshift_guest::{
    Address, Avs, B256, BlockId, Certificate, Chain, Decision, EventFilter, EventLog, Plan, Service, SourceError,
    SubmissionError, Task, TaskError, TaskSource, TaskSubmission, Transaction, Trigger, U256, abi_payload, config,
    keccak256, sol,
};

use crate::perform;

sol! {
    /// `tableTime` names the operator table that must certify the result.
    #[derive(Debug, PartialEq)]
    struct Request { bytes32 taskHash; uint32 tableTime; bytes payload; }

    #[derive(Debug, PartialEq)]
    struct Response { bytes result; }

    event TaskCreated(
        address indexed creator, bytes32 indexed taskHash, address indexed avs, uint32 operatorSet, uint32 tableTime,
        address refundCollector, uint96 fee, uint256 deadline, bytes payload
    );

    function getTaskStatus(bytes32 taskHash) external view returns (uint8);
    function submitResult(bytes32 taskHash, bytes certificate, bytes result) external;
}
abi_payload!(Request, Response);

/// Values of `getTaskStatus`.
const VERIFIED: u8 = 2;
const EXPIRED: u8 = 3;

const SAME_SECOND_RETRY_MS: u32 = 250;

pub struct Plugin;

/// One mailbox serves all AVSs. This is the executor operator set whose tasks the plugin answers.
struct OwnSet {
    avs: Address,
    id: u32,
}

impl OwnSet {
    const UNSET: &str = "set the defaults of `avs` and `operator-set` in avs.toml to your executor operator set";

    fn configured() -> Option<Self> {
        fn value<T: FromStr>(key: &str) -> Option<T> {
            config::get(key).ok()??.parse().ok()
        }
        let set = Self { avs: value("avs")?, id: value("operator-set")? };
        (!set.avs.is_zero()).then_some(set)
    }

    /// Returns the request of a log that creates a task for this set.
    fn request(&self, log: &EventLog) -> Option<Request> {
        let event: TaskCreated = log.decode_lossy()?;
        let request = Request { taskHash: event.taskHash, tableTime: event.tableTime, payload: event.payload };
        (event.avs == self.avs && event.operatorSet == self.id).then_some(request)
    }
}

/// Refuses a task that the mailbox did not create in its reference block. The mailbox's digest does not cover the
/// payload, so a malicious leader could otherwise pair a real task's hash with a payload of its choice.
fn verify(task: &Task<Request>, chain: &Chain) -> Result<(), TaskError> {
    let mailbox = task.service.service_manager;
    // Recorded tasks without `service-manager` have no mailbox to compare with.
    if mailbox.is_zero() {
        return Ok(());
    }
    let set = OwnSet::configured().ok_or_else(|| TaskError::Other(OwnSet::UNSET.to_owned()))?;
    let block = task.reference_block.number;
    let logs = chain.logs(mailbox, &[TaskCreated::SIGNATURE_HASH], block, block)?;
    if logs.iter().filter_map(|log| set.request(log)).any(|request| request == task.request) {
        return Ok(());
    }
    Err(TaskError::InvalidTask(format!("the mailbox created no such task in block {block}")))
}

fn status(task: &Task<Request>, chain: &Chain) -> Result<u8, SubmissionError> {
    Ok(chain.call(task.service.service_manager, &getTaskStatusCall { taskHash: task.request.taskHash })?)
}

impl Avs for Plugin {
    type Request = Request;
    type Response = Response;
    type Extension = ();
    const NAME: &'static str = env!("CARGO_PKG_NAME");
    const VERSION: &'static str = env!("CARGO_PKG_VERSION");
    const SCHEMA: &'static str = "(bytes32 taskHash, uint32 tableTime, bytes payload) -> (bytes result)";

    fn on_task_request(task: &Task<Request>, chain: &Chain) -> Result<Vec<Response>, TaskError> {
        verify(task, chain)?;
        Ok(vec![Response { result: perform(&task.request.payload, chain)?.into() }])
    }

    /// The mailbox's `getMessageHash`. The task's hash covers the chain and the mailbox.
    fn digest(task: &Task<Request>, response: &Response) -> B256 {
        keccak256((task.request.taskHash, response.result.clone()).abi_encode_params())
    }
}

impl TaskSource for Plugin {
    fn event_filters(service: &Service) -> Vec<EventFilter> {
        vec![EventFilter { address: service.service_manager, topics0: vec![TaskCreated::SIGNATURE_HASH] }]
    }

    fn on_trigger(_: &Service, _: &BlockId, trigger: &Trigger, _: &Chain) -> Result<Plan<Request>, SourceError> {
        let Trigger::Event(log) = trigger else {
            return Ok(Plan::Ignore("only the mailbox creates tasks: call its `createTask`".to_owned()));
        };
        let set = OwnSet::configured().ok_or_else(|| SourceError::Other(OwnSet::UNSET.to_owned()))?;
        Ok(match set.request(log) {
            Some(request) => Plan::Create { index: None, request, keys_expected: 1 },
            None => Plan::Ignore("the task is for another operator set".to_owned()),
        })
    }
}

impl TaskSubmission for Plugin {
    fn submit(
        task: &Task<Request>,
        certificates: &[Certificate<Response>],
        _last: bool,
        block: &BlockId,
        chain: &Chain,
    ) -> Result<Decision, SubmissionError> {
        let Some(certificate) = certificates.first() else { return Ok(Decision::NotYet) };
        if status(task, chain)? == EXPIRED {
            return Ok(Decision::Fail("the task has expired in the mailbox: create it again".to_owned()));
        }
        // The mailbox refuses a result in the second of the task's creation, which a fast chain fills with many blocks.
        if block.number > task.reference_block.number && chain.header(None)?.timestamp <= task.reference_time {
            return Err(SubmissionError::RetryAfterMs(SAME_SECOND_RETRY_MS));
        }
        // On both curves, the proof is `abi.encode` of a dynamic struct whose first field is the table's time.
        let table_time = U256::from(task.request.tableTime).abi_encode();
        if certificate.proof.get(32..64) != Some(table_time.as_slice()) {
            let why = "the certificate is not for the task's operator table: create the task again";
            return Ok(Decision::Fail(why.to_owned()));
        }
        let call = submitResultCall {
            taskHash: task.request.taskHash,
            certificate: certificate.proof.clone().into(),
            result: certificate.response.result.clone(),
        };
        Ok(Decision::Submit(Transaction::call(task.service.service_manager, &call)))
    }

    fn is_answered(task: &Task<Request>, _block: &BlockId, chain: &Chain) -> Result<bool, SubmissionError> {
        Ok(status(task, chain)? == VERIFIED)
    }
}

eigenshift_guest::export!(Plugin; TaskSource, TaskSubmission);
