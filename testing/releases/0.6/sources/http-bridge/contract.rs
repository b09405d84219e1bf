//! Take tasks from a contract's event, and send the answers to the contract. The component `http-bridge-eigenlayer`
//! exports these callbacks; `http-bridge` does not.
//!
//! Event and functions have the form of EigenLayer's incredible-squaring example. `avs.toml` has their names.

use alloy_dyn_abi::{DynSolType, DynSolValue};
use eigenshift_guest::codec::Malformed;
use eigenshift_guest::{
    Address, B256, BlockId, Certificate, Chain, ChainError, Decision, EventFilter, EventLog, Plan, Service,
    SourceError, SubmissionError, Task, TaskError, TaskSource, TaskSubmission, Transaction, Trigger, U256, error,
    keccak256,
};
use serde_json::Value;

use crate::settings::{self, Answer, Question, Settings};
use crate::{HttpBridge, abi};

/// `NonSignerStakesAndSignature`, with which EigenLayer's middleware checks signatures.
const PROOF: &str = "(uint32[] nonSignerQuorumBitmapIndices, (uint256 X, uint256 Y)[] nonSignerPubkeys, \
    (uint256 X, uint256 Y)[] quorumApks, (uint256[2] X, uint256[2] Y) apkG2, (uint256 X, uint256 Y) sigma, \
    uint32[] quorumApkIndices, uint32[] totalStakeIndices, uint32[][] nonSignerStakeIndices)";

/// The contract that creates tasks and takes the answers.
#[derive(Debug)]
pub struct TaskManager {
    settings: Settings,
    /// Name of the event `NAME(uint32 indexed taskIndex, REQUEST task)`.
    event: String,
    /// Name of the function `NAME(REQUEST task, ANSWER answer, NonSignerStakesAndSignature signature)`.
    respond: String,
    /// Name of the function `NAME(uint32 taskIndex)`. It returns 0 when the task has no answer.
    answered: String,
    /// Name of the function `NAME()` with the address that takes the answers. Empty: the contract itself takes them.
    recipient: String,
}

impl TaskManager {
    fn load() -> Result<Self, Malformed> {
        Self::read(settings::value)
    }

    /// Reads the configuration from its values by name.
    pub fn read(value: impl Fn(&str) -> Option<String>) -> Result<Self, Malformed> {
        Ok(Self {
            event: settings::text(&value, "event")?,
            respond: settings::text(&value, "respond")?,
            answered: settings::text(&value, "answered")?,
            recipient: settings::text(&value, "recipient")?,
            settings: Settings::read(value)?,
        })
    }

    /// Returns the first topic of the event.
    pub fn topic(&self) -> B256 {
        keccak256(format!("{}(uint32,{})", self.event, name(&self.settings.request)))
    }

    /// Returns the task of an event.
    pub fn created(&self, log: &EventLog) -> Result<Plan<Question>, Malformed> {
        let [topic, index] = log.topics.as_slice() else {
            return Err(Malformed::new("the event needs one indexed value, the task's index"));
        };
        if *topic != self.topic() {
            return Ok(Plan::Ignore(format!("not the event {}", self.event)));
        }
        let index = u32::try_from(U256::from_be_bytes(index.0)).map_err(Malformed::new)?;
        Ok(Plan::Create { index: Some(index), request: self.settings.question(&log.data)?, keys_expected: 1 })
    }

    /// Returns the call that answers a task.
    pub fn response(&self, request: &Question, answer: &Answer, proof: &[u8]) -> Result<Vec<u8>, Malformed> {
        let request_type = &self.settings.request;
        let answer_type = &self.settings.answer;
        let proof_type = abi::parse(PROOF).map_err(Malformed::new)?;
        let proof = abi::decode(&proof_type, proof).map_err(|_| {
            Malformed::new("the certificates are for another registry: set registry-kind = \"middleware\"")
        })?;
        let request = abi::decode(request_type, &request.bytes).map_err(Malformed::new)?;
        let answer = abi::decode(answer_type, &answer.bytes).map_err(Malformed::new)?;
        let types = [request_type, answer_type, &proof_type].map(name).join(",");
        let arguments = DynSolValue::Tuple(vec![request, answer, proof]).abi_encode_params();
        Ok(call(&self.respond, &types, &arguments))
    }
}

/// Refuses a task whose index, request or reference block differs from the contract's record, as far as the optional
/// keys `task-hash` and `created-block` describe that record.
///
/// It calls a getter instead of reading the block's events: an operator whose endpoint refuses `eth_getLogs` must still
/// be able to sign. Only if the block's state is pruned does it look for the event.
pub(crate) fn verify_task(task: &Task<Question>, chain: &Chain) -> Result<(), TaskError> {
    let contract = task.service.service_manager;
    // Golden tasks, and recorded tasks without `service-manager`, have no contract to compare with.
    if contract.is_zero() {
        return Ok(());
    }
    let setting = |key: &str| settings::value(key).filter(|value| !value.is_empty());
    let misconfigured = |key: &str, why: &str| TaskError::Other(settings::wrong(key, why).to_string());
    if let Some(field) = setting("created-block") {
        // `fields` has numbers as decimal strings.
        let created = task.request.fields.get(field.as_str()).and_then(Value::as_str);
        let created = created.and_then(|text| U256::from_str_radix(text, 10).ok());
        let created = created.ok_or_else(|| misconfigured("created-block", "the request has no such number"))?;
        if created != U256::from(task.reference_block.number) {
            return Err(TaskError::InvalidTask(format!("the reference block is not the task's block {created}")));
        }
    }
    if let Some(function) = setting("task-hash") {
        let index = U256::from(task.index).to_be_bytes::<32>();
        let returned = match chain.call_raw(contract, &call(&function, "uint32", &index), None) {
            Err(ChainError::UnknownBlock) if was_announced(task, chain)? => return Ok(()),
            returned => returned?,
        };
        let recorded = B256::try_from(returned.as_slice());
        let recorded = recorded.map_err(|_| misconfigured("task-hash", "the function does not return bytes32"))?;
        if recorded != keccak256(&task.request.bytes) {
            return Err(TaskError::InvalidTask(format!("the contract has no task {} with this request", task.index)));
        }
    }
    Ok(())
}

/// Whether the contract emitted this task in its reference block. False if no event is configured.
fn was_announced(task: &Task<Question>, chain: &Chain) -> Result<bool, ChainError> {
    let Ok(manager) = TaskManager::load() else { return Ok(false) };
    let block = task.reference_block.number;
    let topic = manager.topic();
    let topics = [topic, B256::left_padding_from(&task.index.to_be_bytes())];
    let logs = chain.logs(task.service.service_manager, &[topic], block, block)?;
    Ok(logs.iter().any(|log| log.topics == topics && log.data == task.request.bytes))
}

/// Returns a type as signatures have it: without the names of its fields.
fn name(ty: &DynSolType) -> String {
    // alloy writes a struct with one field like a Rust tuple.
    ty.sol_type_name().replace(",)", ")")
}

fn call(function: &str, types: &str, arguments: &[u8]) -> Vec<u8> {
    let signature = keccak256(format!("{function}({types})"));
    signature.iter().take(4).chain(arguments).copied().collect()
}

impl TaskSource for HttpBridge {
    fn event_filters(service: &Service) -> Vec<EventFilter> {
        match TaskManager::load() {
            Ok(manager) => vec![EventFilter { address: service.service_manager, topics0: vec![manager.topic()] }],
            Err(why) => {
                error!("contract events create no tasks: {why}");
                Vec::new()
            }
        }
    }

    fn on_trigger(
        _service: &Service,
        _block: &BlockId,
        trigger: &Trigger,
        _chain: &Chain,
    ) -> Result<Plan<Question>, SourceError> {
        let Trigger::Event(log) = trigger else {
            return Ok(Plan::Ignore("the contract creates the tasks".to_owned()));
        };
        let plan = TaskManager::load().and_then(|manager| manager.created(log));
        plan.map_err(|why| SourceError::InvalidTrigger(why.to_string()))
    }
}

impl TaskSubmission for HttpBridge {
    fn submit(
        task: &Task<Question>,
        certificates: &[Certificate<Answer>],
        _last: bool,
        _block: &BlockId,
        chain: &Chain,
    ) -> Result<Decision, SubmissionError> {
        let Some(certificate) = certificates.first() else { return Ok(Decision::NotYet) };
        let manager = TaskManager::load().map_err(other)?;
        let data = manager.response(&task.request, &certificate.response, &certificate.proof).map_err(other)?;
        let mut to = task.service.service_manager;
        if !manager.recipient.is_empty() {
            let word = chain.call_raw(to, &call(&manager.recipient, "", &[]), None)?;
            to = Address::from_word(B256::try_from(word.as_slice()).map_err(other)?);
        }
        Ok(Decision::Submit(Transaction { to, data, value: U256::ZERO }))
    }

    fn is_answered(task: &Task<Question>, _block: &BlockId, chain: &Chain) -> Result<bool, SubmissionError> {
        let manager = TaskManager::load().map_err(other)?;
        let index = U256::from(task.index).to_be_bytes::<32>();
        let answer = chain.call_raw(task.service.service_manager, &call(&manager.answered, "uint32", &index), None)?;
        Ok(answer.iter().any(|byte| *byte != 0))
    }
}

fn other(error: impl std::fmt::Display) -> SubmissionError {
    SubmissionError::Other(error.to_string())
}
