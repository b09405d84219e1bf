//! Logic that answers each step of `Notes` with the contract's level. It may ignore some on purpose, and its first version may have a bug.

use std::ops::Range;
use std::sync::Arc;

use alloy_sol_types::{SolCall, SolEvent};
use async_trait::async_trait;
use eigenshift_chain::Chain;
use eigenshift_engine::Callbacks;
use eigenshift_engine::logic::base::{Binding, Contracts};
use eigenshift_engine::logic::signer::Signer;
use eigenshift_engine::logic::{Numbering, TaskSource, TaskSubmission};
use eigenshift_engine::status::MissCause;
use eigenshift_types::avs_base::Asked;
use eigenshift_types::logic::{
    AggregateKey, CallError, EventFilter, PeerResponse, ProcessError, Signable, SubmissionCertificate,
    SubmissionDecision, Task, Trigger, TriggerPlan,
};
use eigenshift_types::{Address, B256, BlockRef, Bytes};

use crate::callbacks::{event_filter, malformed, signable, unavailable, view};
use crate::notes::{CHECKPOINT_BYTES, Written, decode, levelCall};
use crate::questions::key;
use crate::{avs_base, contract};

/// The questions that a wrong `is-answered` or an endpoint hides.
pub const HIDDEN: Range<u32> = 2..4;

pub const fn is_ignored(index: u32) -> bool {
    index.is_multiple_of(4)
}

#[derive(Clone)]
pub struct Plugin {
    pub digest: B256,
    /// The logic has a bug if this is `Filtered` or `CalledAnswered`.
    pub fault: Option<MissCause>,
    /// Whether it ignores the questions that [`is_ignored`] selects.
    pub ignores: bool,
    pub contract: Address,
    pub chain: Arc<dyn Chain>,
    pub contracts: Arc<Contracts>,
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

    /// The level follows the checkpoint of the empty map.
    async fn on_task_request(&self, task: &Task) -> Result<Vec<Bytes>, CallError> {
        let level = view(self.chain.as_ref(), self.contract, levelCall {}.abi_encode(), task.reference_block).await?;
        Ok(vec![[[0; CHECKPOINT_BYTES].as_slice(), &level].concat().into()])
    }

    async fn on_submit_task_to_leader(
        &self,
        task: &Task,
        responses: &[Bytes],
        _: &dyn Signer,
    ) -> Result<Vec<Signable>, CallError> {
        let mut signables = Vec::new();
        for payload in responses {
            let message = avs_base::message(&self.contracts, task, avs_base::unbound_digest(task, payload)?).await?;
            signables.push(signable(key()?, payload.clone(), message));
        }
        Ok(signables)
    }

    async fn on_leader_process_task_response(
        &self,
        task: &Task,
        response: &PeerResponse,
    ) -> Result<AggregateKey, ProcessError> {
        let unbound = self.unbound_digest(task, &response.payload).await?;
        let digest = avs_base::message(&self.contracts, task, unbound).await?;
        Ok(AggregateKey { task_index: task.index, key: key()?, digest })
    }

    async fn binding(&self, task: &Task) -> Result<Binding, CallError> {
        self.contracts.binding(task).await
    }

    async fn unbound_digest(&self, task: &Task, payload: &Bytes) -> Result<B256, ProcessError> {
        avs_base::unbound_digest(task, payload).map_err(malformed)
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
        match asked.filter(|asked| !(self.ignores && is_ignored(asked.index))) {
            Some(asked) => avs_base::plan(self.contract, asked),
            None => Ok(TriggerPlan::Ignore("not for this AVS".to_owned())),
        }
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
        avs_base::submit(task, certificates)
    }

    async fn is_answered(&self, task: &Task, block: BlockRef) -> Result<bool, CallError> {
        if self.fault == Some(MissCause::CalledAnswered) && HIDDEN.contains(&task.index) {
            return Ok(true);
        }
        contract::is_answered(self.chain.as_ref(), self.contract, task.index, block.hash).await.map_err(unavailable)
    }
}
