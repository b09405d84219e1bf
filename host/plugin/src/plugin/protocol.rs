//! The callbacks around the work: which triggers create tasks, what operators sign, and how a result goes on chain.
//!
//! For a hosted plugin, `hosted` gives their results, so a question costs one call of the guest.

use std::sync::Arc;

use eigenshift_types::logic::{
    AggregateKey, CallError, EventFilter, PeerResponse, ProcessError, Signable, SubmissionCertificate,
    SubmissionDecision, Task, Trigger, TriggerPlan,
};
use eigenshift_types::{Address, BlockRef, Bytes, Service};
use futures::FutureExt;

use super::bounds::{MAX_FILTERS, address, bad_output, check_limit, key, rejection_code, word};
use super::convert::{
    decision, filter, from_certificate, from_service, from_task, from_trigger, plan, signables, source_error,
    submission_error, task_error,
};
use super::{Plugin, callback, hosted, invoke, task_callback};
use crate::call::AllowedImports;
use crate::capability::bindings::exports::eigenshift::avs::{
    task_lifecycle as wit_lifecycle, task_source as wit_source,
};
use crate::capability::chain::{ChainReader, from_block};

impl Plugin {
    /// Turns the responses into what the operator signs. The response keys are unique, and there are at most `keys_per_task` of them.
    /// Deterministic across nodes.
    #[eigenshift_env::boxed]
    pub async fn on_submit_task_to_leader(&self, task: &Task, responses: &[Bytes]) -> Result<Vec<Signable>, CallError> {
        if let Some(base) = self.hosted() {
            return hosted::signables(base, task, responses);
        }
        let argument = from_task(task);
        let responses: Vec<Vec<u8>> = responses.iter().map(|response| response.to_vec()).collect();
        let callback = task_callback("on-submit-task-to-leader", task, AllowedImports::ManifestConfig);
        let formatter = self.formatter(&callback);
        let items = invoke!(self, lifecycle, callback, |guest, store| guest
            .call_on_submit_task_to_leader(store, &argument, &responses))
        .await?;
        let items = items.map_err(|error| task_error(error, &formatter))?;
        signables(items, self.0.program.limits.keys_per_task, self.redactor())
    }

    /// Checks another operator's response, and returns the response key and digest that it counts towards.
    /// Deterministic across nodes. The caller must check that the returned task index matches the task. A failure of
    /// the call itself ([`ProcessError::Call`]) says nothing about the response.
    #[eigenshift_env::boxed]
    pub async fn on_leader_process_task_response(
        &self,
        task: &Task,
        response: &PeerResponse,
    ) -> Result<AggregateKey, ProcessError> {
        if let Some(base) = self.hosted() {
            return hosted::aggregate_key(base, task, response);
        }
        let argument = from_task(task);
        let response = wit_lifecycle::PeerResponse {
            operator_id: response.operator_id.0.to_vec(),
            payload: response.payload.to_vec(),
            extension: response.extension.to_vec(),
        };
        let callback = task_callback("on-leader-process-task-response", task, AllowedImports::ManifestConfig);
        let verdict = invoke!(self, lifecycle, callback, |guest, store| guest
            .call_on_leader_process_task_response(store, &argument, &response))
        .await?;
        let aggregate_key = verdict.map_err(|rejection| ProcessError::Rejected {
            code: rejection_code(rejection.code, self.redactor()),
            message: self.redactor().text(&rejection.message),
        })?;
        Ok(AggregateKey {
            task_index: aggregate_key.task_index,
            key: key(aggregate_key.key)?,
            digest: word("a digest", &aggregate_key.digest)?,
        })
    }

    /// Returns the contract events that create tasks: at most 64 filters with at most 64 topics each.
    #[eigenshift_env::boxed]
    pub async fn event_filters(&self, service: &Service) -> Result<Vec<EventFilter>, CallError> {
        if self.hosted().is_some() {
            return Ok(hosted::event_filters(service, &self.list_contracts(service).await?));
        }
        let filters = self.own_filters(service).await?;
        // The SDKs' plugins for the base have neither. Without the mark, they would answer nothing in silence.
        if filters.is_empty() && self.base().is_some() && !self.has_task_submission() {
            return Err(bad_output(
                "no event filters: build the plugin with `eigenshift plugin build`, beside its contract.toml",
            ));
        }
        filters.into_iter().map(filter).collect()
    }

    /// A hosted plugin's filters only name the contracts that it answers instead of the service manager.
    async fn list_contracts(&self, service: &Service) -> Result<Vec<Address>, CallError> {
        let filters = self.own_filters(service).await?;
        let listed =
            filters.iter().map(|filter| address("a contract", &filter.address)).collect::<Result<Vec<_>, _>>()?;
        self.0.listed.put(service.clone(), listed.clone());
        Ok(listed)
    }

    async fn own_filters(&self, service: &Service) -> Result<Vec<wit_source::EventFilter>, CallError> {
        let argument = from_service(service);
        let callback = callback("event-filters", Some(service), None, AllowedImports::OperatorConfig);
        let filters =
            invoke!(self, source, callback, |guest, store| guest.call_event_filters(store, &argument)).await?;
        check_limit("event filters", filters.len(), MAX_FILTERS)?;
        Ok(filters)
    }

    /// Decides what the leader does about a trigger. Chain reads see `block`.
    #[eigenshift_env::boxed]
    pub async fn on_trigger(
        &self,
        service: &Service,
        block: BlockRef,
        trigger: &Trigger,
        chain: Arc<dyn ChainReader>,
    ) -> Result<TriggerPlan, CallError> {
        if let (Some(base), Trigger::Event(log)) = (self.hosted(), trigger) {
            let listed = match self.0.listed.get(service) {
                Some(listed) => listed,
                None => self.list_contracts(service).await?,
            };
            return hosted::plan(base, service, &listed, log);
        }
        let argument = from_service(service);
        let at = from_block(&block);
        let trigger = from_trigger(trigger);
        let callback = callback("on-trigger", Some(service), None, AllowedImports::Chain(chain, block));
        let formatter = self.formatter(&callback);
        let plan_result = invoke!(self, source, callback, |guest, store| guest
            .call_on_trigger(store, &argument, &at, &trigger))
        .await?;
        let plan_result = plan_result.map_err(|error| source_error(error, &formatter))?;
        plan(plan_result, self.0.program.limits.keys_per_task, self.redactor())
    }

    /// Decides whether the certificates suffice to submit the task's result, and encodes the transaction. `is_final` is true for the last
    /// call before the task expires. Chain reads see `block`, the newest one.
    #[eigenshift_env::boxed]
    pub async fn submit(
        &self,
        task: &Task,
        certificates: &[SubmissionCertificate],
        is_final: bool,
        block: BlockRef,
        chain: Arc<dyn ChainReader>,
    ) -> Result<SubmissionDecision, CallError> {
        if self.hosted().is_some() {
            return hosted::submit(task, certificates);
        }
        let argument = from_task(task);
        let at = from_block(&block);
        let certificates: Vec<_> = certificates.iter().map(from_certificate).collect();
        let callback = task_callback("submit", task, AllowedImports::Chain(chain, block));
        let formatter = self.formatter(&callback);
        let decision_result = invoke!(self, submission, callback, |guest, store| guest.call_submit(
            store,
            &argument,
            &certificates,
            is_final,
            &at
        ))
        .await?;
        decision(decision_result.map_err(|error| submission_error(error, &formatter))?, self.redactor())
    }

    /// Returns whether the contract already has the task's result at `block`.
    #[eigenshift_env::boxed]
    pub async fn is_answered(
        &self,
        task: &Task,
        block: BlockRef,
        chain: Arc<dyn ChainReader>,
    ) -> Result<bool, CallError> {
        if self.hosted().is_some() {
            return hosted::is_answered(task, block, &*chain, self.manifest().call_gas).await;
        }
        let argument = from_task(task);
        let at = from_block(&block);
        let callback = task_callback("is-answered", task, AllowedImports::Chain(chain, block));
        let formatter = self.formatter(&callback);
        invoke!(self, submission, callback, |guest, store| guest.call_is_answered(store, &argument, &at))
            .await?
            .map_err(|error| submission_error(error, &formatter))
    }
}
