//! Native logic for the contracts in `Questions.sol`. The answer to each question is 1.

use std::sync::Arc;

use alloy_sol_types::{SolCall, SolEvent, SolValue};
use async_trait::async_trait;
use eigenshift_chain::Chain;
use eigenshift_engine::logic::signer::Signer;
use eigenshift_engine::logic::{Callbacks, TaskSource, TaskSubmission};
use eigenshift_testing::chain::questions::{self, abi};
use eigenshift_testing::cluster::logic::key;
use eigenshift_types::logic::{
    AggregateKey, BatchSettings, CallError, EventFilter, NewTask, PeerResponse, ProcessError, Signable,
    SubmissionCertificate, SubmissionDecision, Task, Transaction, Trigger, TriggerPlan,
};
use eigenshift_types::{Address, B256, BlockRef, Bytes, TaskIndex, U256, keccak256};
use tokio::sync::watch;

pub struct Answerer {
    pub chain: Arc<dyn Chain>,
    pub contract: Address,
    pub batch: BatchSettings,
    /// The tasks for which this operator signs another value than the others.
    pub dissents_on: Vec<TaskIndex>,
    /// `submit` waits until this number is above its task's index.
    pub released: watch::Receiver<TaskIndex>,
    /// While true, `is_answered` fails for blocks before the head, as it does if the endpoint has pruned their state.
    pub is_pruned: watch::Receiver<bool>,
    pub min_gas: watch::Receiver<u64>,
}

fn digest(task: &Task, payload: &Bytes) -> B256 {
    questions::digest(task.service.chain_id, task.service.service_manager, task.index, U256::from_be_slice(payload))
}

#[async_trait]
impl Callbacks for Answerer {
    fn bundle_digest(&self) -> B256 {
        keccak256("questions")
    }

    fn min_gas(&self, _: &Transaction) -> u64 {
        *self.min_gas.borrow()
    }

    fn max_keys(&self) -> usize {
        1
    }

    async fn on_task_request(&self, task: &Task) -> Result<Vec<Bytes>, CallError> {
        let value: u8 = if self.dissents_on.contains(&task.index) { 2 } else { 1 };
        Ok(vec![Bytes::from(vec![value])])
    }

    async fn on_submit_task_to_leader(
        &self,
        task: &Task,
        responses: &[Bytes],
        _: &dyn Signer,
    ) -> Result<Vec<Signable>, CallError> {
        let signable = |payload: &Bytes| Signable {
            key: key(),
            payload: payload.clone(),
            digest: digest(task, payload),
            extension: Bytes::new(),
        };
        Ok(responses.iter().map(signable).collect())
    }

    async fn on_leader_process_task_response(
        &self,
        task: &Task,
        response: &PeerResponse,
    ) -> Result<AggregateKey, ProcessError> {
        Ok(AggregateKey { task_index: task.index, key: key(), digest: digest(task, &response.payload) })
    }

    fn source(&self) -> Option<&dyn TaskSource> {
        Some(self)
    }

    fn submission(&self) -> Option<&dyn TaskSubmission> {
        Some(self)
    }

    fn batch(&self) -> Option<BatchSettings> {
        Some(self.batch)
    }
}

#[async_trait]
impl TaskSource for Answerer {
    async fn event_filters(&self) -> Result<Vec<EventFilter>, CallError> {
        Ok(vec![EventFilter { address: self.contract, topics0: vec![abi::Asked::SIGNATURE_HASH] }])
    }

    async fn on_trigger(&self, _: BlockRef, trigger: &Trigger) -> Result<TriggerPlan, CallError> {
        let Trigger::Event(log) = trigger else { return Ok(TriggerPlan::Ignore("not an event".to_owned())) };
        let request = Bytes::copy_from_slice(log.topics[1].as_slice());
        Ok(TriggerPlan::Create(NewTask { index: Some(super::task_index(log)), request, keys_expected: 1 }))
    }
}

#[async_trait]
impl TaskSubmission for Answerer {
    async fn submit(
        &self,
        task: &Task,
        certificates: &[SubmissionCertificate],
        _: bool,
        _: BlockRef,
    ) -> Result<SubmissionDecision, CallError> {
        let mut released = self.released.clone();
        released.wait_for(|end| task.index < *end).await.map_err(|error| CallError::Internal(error.to_string()))?;
        let Some(SubmissionCertificate { payload, proof, .. }) = certificates.first() else {
            return Ok(SubmissionDecision::NotYet);
        };
        let call = abi::answerCall { index: task.index, value: U256::from_be_slice(payload), proof: proof.clone() };
        let data = call.abi_encode().into();
        Ok(SubmissionDecision::Submit(Transaction { to: self.contract, data, value: U256::ZERO }))
    }

    async fn is_answered(&self, task: &Task, block: BlockRef) -> Result<bool, CallError> {
        if *self.is_pruned.borrow() && block.number < self.chain.head().await.unwrap().block.number {
            return Err(CallError::Unavailable("missing trie node".to_owned()));
        }
        let data = abi::isAnsweredCall { index: task.index }.abi_encode();
        let reply = self.chain.call(self.contract, data.into(), block.hash).await;
        let reply = reply.map_err(|error| CallError::Unavailable(error.to_string()))?;
        Ok(bool::abi_decode(&reply).unwrap())
    }
}
