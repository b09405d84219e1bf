//! Logic that gives each step of `Notes` the same answer, and ignores some on purpose. Its first version may have a bug.

use std::ops::Range;
use std::sync::Arc;

use alloy_sol_types::{SolCall, SolEvent, SolValue};
use async_trait::async_trait;
use eigenshift_chain::Chain;
use eigenshift_engine::Callbacks;
use eigenshift_engine::logic::signer::Signer;
use eigenshift_engine::logic::{Numbering, TaskSource, TaskSubmission};
use eigenshift_engine::status::MissCause;
use eigenshift_types::logic::{
    AggregateKey, CallError, EventFilter, PeerResponse, ProcessError, Signable, SubmissionCertificate,
    SubmissionDecision, Task, Trigger, TriggerPlan,
};
use eigenshift_types::{Address, B256, BlockRef, Bytes, keccak256};

use crate::callbacks::{event_filter, invalid_task, new_task, signable, transaction, unavailable};
use crate::contract;
use crate::notes::{Asked, Question, Written, answerCall, decode};
use crate::questions::key;

/// The questions that a wrong `is-answered` or an endpoint hides.
pub const HIDDEN: Range<u32> = 2..4;
/// The checkpoint of the empty map.
const RESPONSE: [u8; 96] = [0; 96];

pub const fn is_ignored(index: u32) -> bool {
    index.is_multiple_of(4)
}

#[derive(Clone)]
pub struct Plugin {
    pub digest: B256,
    /// The logic has a bug if this is `Filtered` or `CalledAnswered`.
    pub fault: Option<MissCause>,
    pub contract: Address,
    pub chain: Arc<dyn Chain>,
}

impl Plugin {
    /// The digest is that of `AvsBase`. A task's request is its encoded question.
    fn answer_digest(&self, task: &Task, payload: &Bytes) -> B256 {
        keccak256((task.service.chain_id, self.contract, keccak256(&task.request), keccak256(payload)).abi_encode())
    }
}

#[async_trait]
impl Callbacks for Plugin {
    fn bundle_digest(&self) -> B256 {
        self.digest
    }

    fn max_keys(&self) -> usize {
        1
    }

    fn numbering(&self) -> Option<Numbering> {
        Some(Numbering::Contract)
    }

    async fn on_task_request(&self, _: &Task) -> Result<Vec<Bytes>, CallError> {
        Ok(vec![Bytes::from_static(&RESPONSE)])
    }

    async fn on_submit_task_to_leader(
        &self,
        task: &Task,
        responses: &[Bytes],
        _: &dyn Signer,
    ) -> Result<Vec<Signable>, CallError> {
        let sign = |payload: &Bytes| Ok(signable(key()?, payload.clone(), self.answer_digest(task, payload)));
        responses.iter().map(sign).collect()
    }

    async fn on_leader_process_task_response(
        &self,
        task: &Task,
        response: &PeerResponse,
    ) -> Result<AggregateKey, ProcessError> {
        Ok(AggregateKey { task_index: task.index, key: key()?, digest: self.answer_digest(task, &response.payload) })
    }

    fn source(&self) -> Option<&dyn TaskSource> {
        Some(self)
    }

    fn submission(&self) -> Option<&dyn TaskSubmission> {
        Some(self)
    }
}

#[async_trait]
impl TaskSource for Plugin {
    fn is_reproducible(&self) -> bool {
        true
    }

    async fn event_filters(&self) -> Result<Vec<EventFilter>, CallError> {
        let is_wrong = self.fault == Some(MissCause::Filtered);
        Ok(vec![event_filter(self.contract, if is_wrong { Written::SIGNATURE_HASH } else { Asked::SIGNATURE_HASH })])
    }

    async fn on_trigger(&self, _: BlockRef, trigger: &Trigger) -> Result<TriggerPlan, CallError> {
        let asked = if let Trigger::Event(log) = trigger { decode::<Asked>(log) } else { None };
        Ok(match asked.filter(|asked| !is_ignored(asked.index)) {
            Some(asked) => new_task(Some(asked.index), asked.question.abi_encode()),
            None => TriggerPlan::Ignore("not for this AVS".to_owned()),
        })
    }
}

#[async_trait]
impl TaskSubmission for Plugin {
    async fn submit(
        &self,
        task: &Task,
        certificates: &[SubmissionCertificate],
        _: bool,
        _: BlockRef,
    ) -> Result<SubmissionDecision, CallError> {
        let Some(SubmissionCertificate { payload, proof, .. }) = certificates.first() else {
            return Ok(SubmissionDecision::NotYet);
        };
        let question = Question::abi_decode(&task.request).map_err(invalid_task)?;
        let call = answerCall { question, response: payload.clone(), proof: proof.clone() };
        Ok(SubmissionDecision::Submit(transaction(self.contract, call.abi_encode())))
    }

    async fn is_answered(&self, task: &Task, block: BlockRef) -> Result<bool, CallError> {
        if self.fault == Some(MissCause::CalledAnswered) && HIDDEN.contains(&task.index) {
            return Ok(true);
        }
        contract::is_answered(self.chain.as_ref(), self.contract, task.index, block.hash).await.map_err(unavailable)
    }
}
