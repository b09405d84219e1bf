//! Speaks to an `AvsBase` in a plugin's place: its event, digest, calldata and `isAnswered`. The guest only decodes the request.

use alloy_sol_types::{SolCall, SolEvent};
use eigenshift_types::avs_base::{Asked, Envelope, answerCall, isAnsweredCall};
use eigenshift_types::logic::{
    AggregateKey, CallError, EventFilter, NewTask, PeerResponse, ProcessError, Signable, SubmissionCertificate,
    SubmissionDecision, Task, Transaction, TriggerPlan,
};
use eigenshift_types::{Address, BlockRef, Bytes, EventLog, Service, U256};

use super::bounds::{MAX_REQUEST_BYTES, bad_output, key, payload};
use crate::base::Base;
use crate::capability::chain::{ChainReadError, ChainReader};

/// The key of a task's only response, as in the SDKs.
const RESPONSE_KEY: &[u8] = b"0";
const NO_QUESTION: &str = "the request is not a question of `AvsBase`";

fn envelope(task: &Task) -> Result<Envelope, CallError> {
    Envelope::decode(&task.request).ok_or_else(|| CallError::InvalidTask(NO_QUESTION.to_owned()))
}

fn contracts<'a>(service: &'a Service, listed: &'a [Address]) -> &'a [Address] {
    if listed.is_empty() { std::slice::from_ref(&service.service_manager) } else { listed }
}

pub(super) fn event_filters(service: &Service, listed: &[Address]) -> Vec<EventFilter> {
    let filter = |&address: &Address| EventFilter { address, topics0: vec![Asked::SIGNATURE_HASH] };
    contracts(service, listed).iter().map(filter).collect()
}

pub(super) fn plan(
    base: &Base,
    service: &Service,
    listed: &[Address],
    log: &EventLog,
) -> Result<TriggerPlan, CallError> {
    let invalid = CallError::InvalidTrigger;
    if !contracts(service, listed).contains(&log.address) {
        return Err(invalid(format!("{:#x} is not among the contracts that this plugin answers", log.address)));
    }
    let asked = Asked::decode_raw_log_validate(log.topics.iter().copied(), &log.data);
    let question = asked.map_err(|_| invalid("the event is not `Asked` of `AvsBase`".to_owned()))?.question;
    let index = question.index;
    let request = Envelope { contract: log.address, question }.encode(base.has_dynamic_request);
    let request = request.filter(|request| request.len() <= MAX_REQUEST_BYTES).ok_or_else(|| {
        invalid(format!(
            "the request of question {index} is malformed or too long; the contract must pass abi.encode of the request in its \
             event Schema, and a task has at most {MAX_REQUEST_BYTES} bytes"
        ))
    })?;
    // Each contract counts from 0, so the cluster numbers the tasks of listed contracts.
    Ok(TriggerPlan::Create(NewTask { index: listed.is_empty().then_some(index), request, keys_expected: 1 }))
}

pub(super) fn signables(base: &Base, task: &Task, responses: &[Bytes]) -> Result<Vec<Signable>, CallError> {
    let [response] = responses else {
        return Err(bad_output(format!("{} responses, but a question has one", responses.len())));
    };
    let digest = envelope(task)?.digest(task.service.chain_id, base.schema_hash, response);
    Ok(vec![Signable { key: key(RESPONSE_KEY.into())?, payload: response.clone(), digest, extension: Bytes::new() }])
}

/// Any bytes count as a response: they get a certificate only if the threshold's stake has computed them.
pub(super) fn aggregate_key(base: &Base, task: &Task, response: &PeerResponse) -> Result<AggregateKey, ProcessError> {
    let rejected = |code: &str, message: &str| ProcessError::Rejected { code: code.into(), message: message.into() };
    let envelope = Envelope::decode(&task.request).ok_or_else(|| rejected("invalid-task", NO_QUESTION))?;
    if !response.extension.is_empty() || payload("a response", response.payload.to_vec()).is_err() {
        return Err(rejected("malformed", "the response is too long, or has an extension"));
    }
    let digest = envelope.digest(task.service.chain_id, base.schema_hash, &response.payload);
    Ok(AggregateKey { task_index: task.index, key: key(RESPONSE_KEY.into())?, digest })
}

pub(super) fn submit(task: &Task, certificates: &[SubmissionCertificate]) -> Result<SubmissionDecision, CallError> {
    let Some(certificate) = certificates.first() else { return Ok(SubmissionDecision::NotYet) };
    let Envelope { contract, question } = envelope(task)?;
    let call = answerCall { question, response: certificate.payload.clone(), proof: certificate.proof.clone() };
    Ok(SubmissionDecision::Submit(Transaction { to: contract, data: call.abi_encode().into(), value: U256::ZERO }))
}

pub(super) async fn is_answered(
    task: &Task,
    block: BlockRef,
    chain: &dyn ChainReader,
    gas: u64,
) -> Result<bool, CallError> {
    let Envelope { contract, question } = envelope(task)?;
    let call = isAnsweredCall { index: question.index }.abi_encode().into();
    let failed = |why: &dyn std::fmt::Display| CallError::Guest(format!("`isAnswered` of {contract:#x} failed: {why}"));
    match chain.call_with_gas(contract, call, block, gas).await {
        Ok(reply) => isAnsweredCall::abi_decode_returns_validate(&reply).map_err(|error| failed(&error)),
        Err(error @ (ChainReadError::UnknownBlock | ChainReadError::Unavailable(_))) => {
            Err(CallError::Unavailable(error.to_string()))
        }
        Err(error) => Err(failed(&error)),
    }
}
