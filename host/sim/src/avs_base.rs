//! What the host does for a plugin of `AvsBase`, for the simulator's native logic.

use alloy_sol_types::SolCall;
use eigenshift_engine::logic::base::Contracts;
use eigenshift_types::avs_base::{Asked, Envelope, answerCall};
use eigenshift_types::logic::{CallError, SubmissionCertificate, SubmissionDecision, Task, TriggerPlan};
use eigenshift_types::{Address, B256};

use crate::callbacks::{invalid_task, new_task, transaction};

/// Plans the task of a question whose request has a static type.
pub fn plan(contract: Address, asked: Asked) -> Result<TriggerPlan, CallError> {
    let request = Envelope { contract, question: asked.question }.encode(false);
    Ok(new_task(Some(asked.index), request.ok_or_else(|| invalid_task("invalid request"))?))
}

pub fn envelope(task: &Task) -> Result<Envelope, CallError> {
    Envelope::decode(&task.request).ok_or_else(|| invalid_task("invalid envelope"))
}

/// The digest of a contract that states no schema.
pub fn unbound_digest(task: &Task, response: &[u8]) -> Result<B256, CallError> {
    Ok(envelope(task)?.digest(task.service.chain_id, B256::ZERO, response))
}

/// What an operator signs for a response with this unbound digest.
pub async fn message(contracts: &Contracts, task: &Task, digest: B256) -> Result<B256, CallError> {
    Ok(contracts.binding(task).await?.message(digest, task.reference_block))
}

pub fn submit(task: &Task, certificates: &[SubmissionCertificate]) -> Result<SubmissionDecision, CallError> {
    let Some(SubmissionCertificate { payload, proof, .. }) = certificates.first() else {
        return Ok(SubmissionDecision::NotYet);
    };
    let call = answerCall { question: envelope(task)?.question, response: payload.clone(), proof: proof.clone() };
    Ok(SubmissionDecision::Submit(transaction(task.service.service_manager, call.abi_encode())))
}
