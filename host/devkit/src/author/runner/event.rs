//! Takes an event through the callbacks in a cluster's order: trigger, observation, response and submission. All of them see the
//! task's reference block.

use std::sync::Arc;

use eigenshift_plugin::ChainReader;
use eigenshift_types::avs_base::{FINAL_BLOCK, bind};
use eigenshift_types::logic::{
    CallError, ProcessError, Signable, SubmissionCertificate, SubmissionDecision, Task, Transaction, Trigger,
    TriggerPlan,
};
use eigenshift_types::{B256, Bytes, EventLog};

use super::{Answer, NO_TASK_CODE, Runner, TRANSACTION_REFUSED_CODE, is_guest_error};
use crate::author::transaction::{event_filters, is_selected};

/// Size of the head of `NonSignerStakesAndSignature`, in ABI words.
const PROOF_HEAD_WORDS: usize = 12;

/// Returns a stand-in for a certificate's proof, because nobody signs in a test. It has an offset and zeros, so that a plugin can decode
/// it as a proof without non-signers.
fn empty_proof() -> Bytes {
    [B256::with_last_byte(32).to_vec(), vec![0; 32 * PROOF_HEAD_WORDS]].concat().into()
}

fn no_task(message: String) -> ProcessError {
    ProcessError::Rejected { code: NO_TASK_CODE.to_owned(), message }
}

impl Runner<'_> {
    /// `source` is the id of the event's chain, if that is a source chain.
    pub(super) async fn answer_event(
        &mut self,
        log: EventLog,
        source: Option<u64>,
        chain: Arc<dyn ChainReader>,
    ) -> Result<Vec<Signable>, ProcessError> {
        let plan = match source {
            Some(chain_id) => self.plan_chain_event(log, chain_id, Arc::clone(&chain)).await?,
            None => self.plan_event(log, Arc::clone(&chain)).await?,
        };
        let task = self.create_task(plan)?;
        let items = self.responses(&task, Arc::clone(&chain)).await?;
        self.note_responses(&items);
        if self.plugin.has_task_submission() {
            let outcome = match self.submit(&task, &items, chain).await {
                // The stand-in for the proof may be the cause, so this does not fail the task.
                Err(ProcessError::Call(error)) if is_guest_error(&error) => format!("none: {error}"),
                outcome => outcome?,
            };
            self.step("submission", outcome);
        }
        Ok(items)
    }

    async fn plan_event(&mut self, log: EventLog, chain: Arc<dyn ChainReader>) -> Result<TriggerPlan, ProcessError> {
        let plugin = self.plugin;
        let recorded = self.recorded;
        let service = &recorded.task.service;
        let block = log.block;
        self.step(
            "event",
            format!("of {} in block {}; service manager {}", log.address, block.number, service.service_manager),
        );
        if !is_selected(&self.call(event_filters(plugin, service)).await?, &log) {
            return Err(no_task("the plugin's event filters do not select the event".to_owned()));
        }
        let trigger = Trigger::Event(log);
        Ok(self.call(plugin.on_trigger(service, block, &trigger, chain)).await?)
    }

    async fn plan_chain_event(
        &mut self,
        log: EventLog,
        chain_id: u64,
        chain: Arc<dyn ChainReader>,
    ) -> Result<TriggerPlan, ProcessError> {
        let plugin = self.plugin;
        let recorded = self.recorded;
        let Task { service, reference_block, .. } = &recorded.task;
        self.step("event", format!("of {} in block {} of chain {chain_id}", log.address, log.block.number));
        if !is_selected(&plugin.manifest().chain_event_filters(chain_id), &log) {
            return Err(no_task(format!("no [[trigger]] with chain = {chain_id} in avs.toml selects the event")));
        }
        let plan = self.call(plugin.on_chain_event(service, *reference_block, chain_id, &log, chain)).await?;
        let is_allowed = match &plan {
            TriggerPlan::Create(new) => new.index.is_none(),
            TriggerPlan::Transact(_) => false,
            TriggerPlan::Ignore(_) => true,
        };
        if !is_allowed {
            let why = "on-chain-event must ignore the event, or create a task without an index";
            return Err(CallError::BadOutput(why.to_owned()).into());
        }
        Ok(plan)
    }

    pub(super) fn note_responses(&mut self, items: &[Signable]) {
        for Signable { payload, digest, .. } in items {
            self.step("response", format!("{}; digest {digest}", self.schema.format_response(payload)));
        }
    }

    /// Checks that `avs.toml` allows the transaction.
    pub(super) fn check_transaction(&self, task: &Task, transaction: &Transaction) -> Result<(), ProcessError> {
        self.plugin.check_transaction(&task.service, transaction).map_err(|error| ProcessError::Rejected {
            code: TRANSACTION_REFUSED_CODE.to_owned(),
            message: error.to_string(),
        })
    }

    pub(super) fn create_task(&mut self, plan: TriggerPlan) -> Result<Task, ProcessError> {
        let recorded = self.recorded;
        match plan {
            TriggerPlan::Create(new) => {
                let index = new.index.unwrap_or(recorded.task.index);
                self.step("trigger", format!("task {index}: {}", self.schema.format_request(&new.request)));
                Ok(Task { index, request: new.request, ..recorded.task.clone() })
            }
            TriggerPlan::Transact(call) => Err(no_task(format!("the plugin sends {} to {}", call.data, call.to))),
            TriggerPlan::Ignore(reason) => Err(no_task(format!("the plugin ignores the event: {reason}"))),
        }
    }

    /// Asks the plugin for the transaction, as if every response were certified. Returns a description of its decision.
    async fn submit(
        &mut self,
        task: &Task,
        items: &[Signable],
        chain: Arc<dyn ChainReader>,
    ) -> Result<String, ProcessError> {
        let plugin = self.plugin;
        let block = task.reference_block;
        if self.call(plugin.is_answered(task, block, Arc::clone(&chain))).await? {
            return Ok("none: the contract already has an answer in this block".to_owned());
        }
        let certificate = |item: &Signable| SubmissionCertificate {
            key: item.key.clone(),
            payload: item.payload.clone(),
            digest: item.digest,
            quorums: vec![0],
            proof: empty_proof(),
        };
        let certificates: Vec<SubmissionCertificate> = items.iter().map(certificate).collect();
        match self.call(plugin.submit(task, &certificates, false, block, chain)).await? {
            SubmissionDecision::Submit(transaction) => {
                let mut answer = Answer::new(&transaction, items);
                // It is simulated in the question's own block, whose hash an `AvsBase` cannot see yet.
                if plugin.base().is_some() {
                    answer.digests.extend(items.iter().map(|item| bind(item.digest, FINAL_BLOCK)));
                }
                self.answer = Some(answer);
                self.check_transaction(task, &transaction)?;
                let outcome = format!(
                    "to {} with {} wei and a proof of zeros: {}",
                    transaction.to, transaction.value, transaction.data
                );
                self.submission = Some(transaction.into());
                Ok(outcome)
            }
            SubmissionDecision::NotYet => Ok("none: the plugin waits for more certificates".to_owned()),
            SubmissionDecision::Fail(reason) => Ok(format!("none: the plugin gives up: {reason}")),
        }
    }
}
