//! Implements the callbacks with a WebAssembly plugin.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use eigenshift_chain::Chain;
use eigenshift_chain::revert::{self, ContractErrors};
use eigenshift_chain::source::SourceChain;
use eigenshift_env::Clock;
use eigenshift_plugin::base::MAX_AGREED_BYTES;
use eigenshift_plugin::{ChainReader, HostOptions, Plugin, manifest};
use eigenshift_types::avs_base::Envelope;
use eigenshift_types::logic::{
    AggregateKey, ApplicationSettings, BatchSettings, BudgetUse, CallError, Candidate, EventFilter, Observation,
    ObserveSettings, PeerResponse, ProcessError, Question, Signable, SubmissionCertificate, SubmissionDecision, Task,
    Transaction, TransactionError, Trigger, TriggerPlan, Usage,
};
use eigenshift_types::{Address, B256, BlockRef, Bytes, EventLog, OperatorId, Service, TaskIndex, U256};
use serde::Serialize;
use tokio::sync::Semaphore;

use super::base::{Binding, Contracts};
use super::memo::{Key, Memo};
use super::reader::Reader;
use super::shared_map::{SharedState, Store};
use super::signer::Signer;
use super::versions::ShadowLogic;
use super::{
    Callbacks, Numbering, Observer, OperatorDirectory, Rotation, Schedule, Subscription, TaskSource, TaskSubmission,
    Timer, certified_response, dry_run, is_slow, question_of,
};

/// A task with a larger request is derived again, so that the remembered ones take little memory.
const MAX_REMEMBERED_REQUEST_BYTES: usize = 2048;

/// A plugin, the AVS it works for, and the chain it reads.
pub struct WasmCallbacks {
    plugin: Plugin,
    service: Service,
    chain: Arc<dyn Chain>,
    sources: Vec<Arc<SourceChain>>,
    reader: Arc<dyn ChainReader>,
    /// Calls to `observe` may wait for a slow service, so their concurrency is limited to half of what an AVS's default call slots and
    /// memory allow. Long calls have their own limit.
    max_observe_calls: usize,
    /// Shadow runs do not pass the engine's queue.
    observe_permits: Semaphore,
    errors: ContractErrors,
    contracts: Contracts,
    shared_map: Option<SharedState>,
    filters: OnceLock<Vec<EventFilter>>,
    plans: Memo<TriggerPlan>,
    answered: Memo<bool>,
    digests: Memo<AggregateKey>,
}

impl WasmCallbacks {
    /// The callbacks of `plugin` for `service`, whose contracts are on `chain`.
    #[must_use]
    pub fn new(plugin: Plugin, service: Service, chain: Arc<dyn Chain>) -> Self {
        let HostOptions { slots_per_tenant, memory_bytes_per_tenant, .. } = HostOptions::default();
        let slots =
            (memory_bytes_per_tenant / plugin.manifest().limits.memory_bytes.max(1)).min(slots_per_tenant.into());
        let max_observe_calls = usize::try_from(slots / 2).unwrap_or_default().max(1);
        let reader = Arc::new(Reader::new(Arc::clone(&chain), &[]));
        let errors = ContractErrors::parse(plugin.contract_errors());
        Self {
            contracts: Contracts::new(Arc::clone(&chain)),
            plugin,
            service,
            chain,
            sources: Vec::new(),
            reader,
            max_observe_calls,
            observe_permits: Semaphore::new(max_observe_calls),
            errors,
            shared_map: None,
            filters: OnceLock::new(),
            plans: Memo::new(),
            answered: Memo::new(),
            digests: Memo::new(),
        }
    }

    /// Connects the source chains of the plugin's manifest to `endpoints`, which are keyed by chain id. Reads of a chain without an
    /// endpoint are unavailable.
    #[must_use]
    pub fn with_source_chains(self, endpoints: &BTreeMap<u64, Arc<dyn Chain>>, clock: &Arc<dyn Clock>) -> Self {
        let connect = |listed: &manifest::SourceChain| {
            let chain = Arc::clone(endpoints.get(&listed.id)?);
            Some(Arc::new(SourceChain::new(chain, listed.lag, listed.finalized, Arc::clone(clock))))
        };
        let sources: Vec<_> = self.plugin.manifest().chains.iter().filter_map(connect).collect();
        Self { reader: Arc::new(Reader::new(Arc::clone(&self.chain), &sources)), sources, ..self }
    }

    /// Gives a plugin with shared state its files. A shadow stores nothing in them.
    #[must_use]
    pub fn with_state(self, store: &Arc<Store>, is_shadow: bool) -> Self {
        let shared_map = self.plugin.manifest().state.as_ref().map(|table| {
            let settings = table.settings(self.service.service_manager);
            SharedState::new(Arc::clone(store), settings, Arc::clone(&self.chain), is_shadow)
                .with_options(table.options())
                .with_types(table.key_type.clone(), table.value_type.clone())
        });
        Self { shared_map, ..self }
    }

    /// None if instances are reused, because a result may then depend on earlier calls.
    fn memo_key(&self, input: &impl Serialize) -> Option<Key> {
        let head = self.chain.heads().borrow().block.hash;
        (self.plugin.manifest().reuse_calls == 0).then(|| Key::new(head, input))
    }

    fn task_key(&self, task: &Task, more: &impl Serialize) -> Option<Key> {
        let Task { index, request, service: _, reference_block, reference_time } = task;
        self.memo_key(&(index, request, reference_block, reference_time, more))
    }

    /// Why the plugin cannot answer this question of `AvsBase`, which is given as contract and index.
    async fn schema_mismatch(
        &self,
        question: Option<(Address, u32)>,
        block: BlockRef,
    ) -> Result<Option<String>, CallError> {
        let Some((base, question)) = self.plugin.base().zip(question) else { return Ok(None) };
        self.contracts.mismatch(base.schema_hash, question, block).await
    }

    /// A mismatch is retried, because an upgrade of the contract or of the plugin may end it.
    async fn check_schema(&self, request: &[u8], block: BlockRef) -> Result<(), CallError> {
        self.schema_mismatch(origin(request), block).await?.map_or(Ok(()), |why| Err(CallError::Guest(why)))
    }

    async fn unbound_key(&self, task: &Task, response: &PeerResponse) -> Result<AggregateKey, ProcessError> {
        let PeerResponse { operator_id, payload, extension } = response;
        let key = self.task_key(task, &(operator_id, payload, extension));
        self.digests.get_or_call(key, |_| true, self.plugin.on_leader_process_task_response(task, response)).await
    }

    /// Runs `on-task-request` before the task exists, under the index of the contract's question.
    async fn propose_response(&self, question: &Question) -> Result<Bytes, CallError> {
        let Question { request, service, reference_block, reference_time } = question.clone();
        let index = origin(&request).map_or(0, |(_, index)| index);
        let task = Task { index, request, service, reference_block, reference_time };
        Ok(self.plugin.on_task_request(&task, Arc::clone(&self.reader)).await?.pop().unwrap_or_default())
    }
}

/// The contract that has asked a task's question, and its index there.
fn origin(request: &[u8]) -> Option<(Address, u32)> {
    Envelope::decode(request).map(|envelope| (envelope.contract, envelope.question.index))
}

fn is_small_task(plan: &TriggerPlan) -> bool {
    matches!(plan, TriggerPlan::Create(task) if task.request.len() <= MAX_REMEMBERED_REQUEST_BYTES)
}

#[async_trait]
impl Callbacks for WasmCallbacks {
    fn bundle_digest(&self) -> B256 {
        self.plugin.digest()
    }

    fn name(&self) -> Option<String> {
        let manifest = self.plugin.manifest();
        Some(format!("{} {}", manifest.name, manifest.version))
    }

    fn schema(&self) -> Option<String> {
        Some(self.plugin.descriptor().schema.clone())
    }

    fn schema_hash(&self) -> Option<B256> {
        Some(self.plugin.base()?.schema_hash)
    }

    fn schema_fields(&self) -> Option<String> {
        self.plugin.base()?.fields.clone()
    }

    fn requested_permissions(&self) -> Vec<String> {
        self.plugin.manifest().asks().iter().map(ToString::to_string).collect()
    }

    fn max_keys(&self) -> usize {
        self.plugin.manifest().limits.keys_per_task as usize
    }

    fn call_time(&self) -> Duration {
        self.plugin.manifest().call_time()
    }

    fn long_call_capacity(&self) -> usize {
        self.plugin.long_call_capacity()
    }

    async fn on_task_request(&self, task: &Task) -> Result<Vec<Bytes>, CallError> {
        self.check_schema(&task.request, task.reference_block).await?;
        let Some(map) = &self.shared_map else {
            return self.plugin.on_task_request(task, Arc::clone(&self.reader)).await;
        };
        let permit = self.plugin.admit_step().await?;
        Ok(vec![map.step_in_calls(task, async |events, draft| permit.step(&self.service, events, draft).await).await?])
    }

    async fn on_submit_task_to_leader(
        &self,
        task: &Task,
        responses: &[Bytes],
        _: &dyn Signer,
    ) -> Result<Vec<Signable>, CallError> {
        let mut signables = self.plugin.on_submit_task_to_leader(task, responses).await?;
        let binding = self.binding(task).await?;
        for signable in &mut signables {
            signable.digest = binding.message(signable.digest, task.reference_block);
        }
        Ok(signables)
    }

    async fn on_leader_process_task_response(
        &self,
        task: &Task,
        response: &PeerResponse,
    ) -> Result<AggregateKey, ProcessError> {
        let own = self.unbound_key(task, response).await?;
        Ok(AggregateKey { digest: self.binding(task).await?.message(own.digest, task.reference_block), ..own })
    }

    async fn binding(&self, task: &Task) -> Result<Binding, CallError> {
        if self.plugin.base().is_some() { self.contracts.binding(task).await } else { Ok(Binding::Unbound) }
    }

    async fn unbound_digest(&self, task: &Task, payload: &Bytes) -> Result<B256, ProcessError> {
        Ok(self.unbound_key(task, &certified_response(payload)).await?.digest)
    }

    fn check_transaction(&self, transaction: &Transaction) -> Result<(), TransactionError> {
        self.plugin.check_transaction(&self.service, transaction)
    }

    fn other_contracts(&self) -> Vec<Address> {
        let rules = self.plugin.manifest().transactions.iter();
        rules
            .filter_map(
                |rule| if let manifest::Receiver::Contract(address) = rule.receiver { Some(address) } else { None },
            )
            .collect()
    }

    fn min_gas(&self, transaction: &Transaction) -> u64 {
        self.plugin.manifest().min_gas(self.service.service_manager, transaction)
    }

    fn explain_revert(&self, data: &Bytes) -> String {
        revert::explain_with(data, &self.errors)
    }

    fn observer(&self) -> Option<&dyn Observer> {
        (self.plugin.observe_settings().is_some() || self.plugin.agrees()).then_some(self)
    }

    fn source(&self) -> Option<&dyn TaskSource> {
        self.plugin.has_task_source().then_some(self)
    }

    fn submission(&self) -> Option<&dyn TaskSubmission> {
        self.plugin.has_task_submission().then_some(self)
    }

    fn batch(&self) -> Option<BatchSettings> {
        Some(self.plugin.manifest().batch?.settings())
    }

    fn batches_by_block(&self) -> bool {
        self.plugin.manifest().batch.is_some_and(|batch| batch.wait.is_none())
    }

    fn applications(&self) -> Option<ApplicationSettings> {
        self.plugin.manifest().applications
    }

    /// Otherwise a leader could have a real question answered at a block of its choice.
    fn is_events_only(&self) -> bool {
        self.plugin.base().is_some_and(|base| base.is_hosted)
    }

    fn numbering(&self) -> Option<Numbering> {
        self.plugin.manifest().numbering
    }

    fn first_index(&self) -> TaskIndex {
        self.plugin.manifest().first_index
    }

    fn allows_rollback(&self) -> bool {
        self.plugin.manifest().rollback
    }

    fn source_chains(&self) -> &[Arc<SourceChain>] {
        &self.sources
    }

    fn shared_state(&self) -> Option<&SharedState> {
        self.shared_map.as_ref()
    }

    fn rotation(&self) -> Option<&dyn Rotation> {
        self.plugin.has_rotation().then_some(self)
    }

    fn usage(&self) -> Option<Usage> {
        Some(self.plugin.usage())
    }

    fn budget_use(&self) -> Option<BudgetUse> {
        Some(self.plugin.budget_use())
    }

    fn code_bytes(&self) -> u64 {
        self.plugin.code_bytes()
    }

    fn directory(&self) -> Option<&dyn OperatorDirectory> {
        self.plugin.has_operator_directory().then_some(self)
    }
}

#[async_trait]
impl ShadowLogic for WasmCallbacks {
    fn shadow_observer(&self) -> Option<&dyn Observer> {
        self.observer()
    }

    async fn answers(&self, task: &Task) -> Result<Vec<Signable>, CallError> {
        self.answers_to_observed(task, &[]).await
    }

    /// Observed values differ between calls, so versions are compared on the observations in the task. This version's `observe` runs only
    /// to check that its `combine` can decode the value. If the task has no observations, because the active version does not export
    /// `observe`, this version's own observed value is used instead.
    async fn answers_to_observed(&self, task: &Task, seen: &[Observation]) -> Result<Vec<Signable>, CallError> {
        if self.plugin.observe_settings().is_some() && !seen.is_empty() {
            let value = self.observe(&question_of(task)).await?;
            let same: Vec<_> = seen.iter().map(|seen| Observation { value: value.clone(), ..seen.clone() }).collect();
            self.combine(task, &same).await?;
        }
        dry_run(self, task, seen).await
    }
}

#[async_trait]
impl Observer for WasmCallbacks {
    fn settings(&self) -> ObserveSettings {
        self.plugin.observe_settings().unwrap_or(ObserveSettings { max_bytes: MAX_AGREED_BYTES, wait: Duration::ZERO })
    }

    fn requires_agreement(&self) -> bool {
        self.plugin.agrees()
    }

    fn max_concurrent_calls(&self) -> usize {
        self.max_observe_calls
    }

    async fn observe(&self, question: &Question) -> Result<Bytes, CallError> {
        self.check_schema(&question.request, question.reference_block).await?;
        let _slot = if is_slow(self) { None } else { self.observe_permits.acquire().await.ok() };
        if self.plugin.agrees() {
            return self.propose_response(question).await;
        }
        self.plugin.observe(question, Arc::clone(&self.reader)).await
    }

    async fn combine(&self, task: &Task, seen: &[Observation]) -> Result<Vec<Bytes>, CallError> {
        if self.plugin.agrees() {
            return Ok(seen.iter().take(1).map(|agreed| agreed.value.clone()).collect());
        }
        self.plugin.combine(task, seen).await
    }
}

#[async_trait]
impl TaskSource for WasmCallbacks {
    fn timers(&self) -> Vec<Timer> {
        let timer = |trigger: &manifest::Trigger| match trigger {
            manifest::Trigger::Timer { name, every } => Some(Timer { name: name.clone(), every: *every }),
            _ => None,
        };
        self.plugin.manifest().triggers.iter().filter_map(timer).collect()
    }

    fn schedules(&self) -> Vec<Schedule> {
        let schedule = |trigger: &manifest::Trigger| match trigger {
            manifest::Trigger::Cron { name, schedule } => {
                Some(Schedule::Cron { name: name.clone(), schedule: schedule.clone() })
            }
            manifest::Trigger::Blocks { name, every } => Some(Schedule::Blocks { name: name.clone(), every: *every }),
            _ => None,
        };
        self.plugin.manifest().triggers.iter().filter_map(schedule).collect()
    }

    /// Not reproducible if the manifest has configuration values, which each operator may override, or if instances are reused, because
    /// they keep state from earlier calls.
    fn is_reproducible(&self) -> bool {
        let manifest = self.plugin.manifest();
        manifest.config.is_empty() && manifest.reuse_calls == 0
    }

    /// Returns the event filters in the manifest, followed by those that the plugin adds.
    async fn event_filters(&self) -> Result<Vec<EventFilter>, CallError> {
        if let Some(filters) = self.filters.get() {
            return Ok(filters.clone());
        }
        let event = |trigger: &manifest::Trigger| match trigger {
            manifest::Trigger::Event { address, topics } => {
                Some(EventFilter { address: *address, topics0: topics.clone() })
            }
            _ => None,
        };
        let mut filters: Vec<EventFilter> = self.plugin.manifest().triggers.iter().filter_map(event).collect();
        for filter in self.plugin.event_filters(&self.service).await? {
            if !filters.contains(&filter) {
                filters.push(filter);
            }
        }
        Ok(self.filters.get_or_init(|| filters).clone())
    }

    fn subscriptions(&self) -> Vec<Subscription> {
        self.plugin.manifest().subscriptions.clone()
    }

    async fn on_trigger(&self, block: BlockRef, trigger: &Trigger) -> Result<TriggerPlan, CallError> {
        let mut key = None;
        if let Trigger::Event(log) = trigger {
            if self.plugin.base().is_none() {
                self.contracts.refuse_bound_question(log).await?;
            }
            key = self.memo_key(&(block, log));
        }
        let call = self.plugin.on_trigger(&self.service, block, trigger, Arc::clone(&self.reader));
        let plan = self.plans.get_or_call(key, is_small_task, call).await;
        // Other types are the likeliest reason why a request cannot be decoded.
        if let (Err(CallError::InvalidTrigger(_)), Trigger::Event(asked)) = (&plan, trigger) {
            let question =
                asked.topics.get(1).map(|index| (asked.address, U256::from_be_bytes(index.0).saturating_to()));
            if let Ok(Some(why)) = self.schema_mismatch(question, block).await {
                return Err(CallError::InvalidTrigger(why));
            }
        }
        plan
    }

    fn chain_event_filters(&self, chain_id: u64) -> Vec<EventFilter> {
        let event = |trigger: &manifest::Trigger| match trigger {
            manifest::Trigger::ChainEvent { chain, address, topics } if *chain == chain_id => {
                Some(EventFilter { address: *address, topics0: topics.clone() })
            }
            _ => None,
        };
        self.plugin.manifest().triggers.iter().filter_map(event).collect()
    }

    async fn on_chain_event(&self, block: BlockRef, chain_id: u64, event: &EventLog) -> Result<TriggerPlan, CallError> {
        let call = self.plugin.on_chain_event(&self.service, block, chain_id, event, Arc::clone(&self.reader));
        self.plans.get_or_call(self.memo_key(&(block, chain_id, event)), is_small_task, call).await
    }
}

#[async_trait]
impl TaskSubmission for WasmCallbacks {
    async fn submit(
        &self,
        task: &Task,
        certificates: &[SubmissionCertificate],
        is_final: bool,
        block: BlockRef,
    ) -> Result<SubmissionDecision, CallError> {
        self.plugin.submit(task, certificates, is_final, block, Arc::clone(&self.reader)).await
    }

    async fn is_answered(&self, task: &Task, block: BlockRef) -> Result<bool, CallError> {
        if self.plugin.base().is_some_and(|base| base.is_hosted)
            && let Some(question) = origin(&task.request)
            && let Some(is_answered) = self.contracts.is_answered(question, block).await
        {
            return Ok(is_answered);
        }
        let call = self.plugin.is_answered(task, block, Arc::clone(&self.reader));
        self.answered.get_or_call(self.task_key(task, &block), |_| true, call).await
    }
}

#[async_trait]
impl Rotation for WasmCallbacks {
    async fn next(&self, candidates: &[Candidate], last: Option<OperatorId>, seed: B256) -> Result<usize, CallError> {
        self.plugin.next(candidates, last, seed).await
    }
}

#[async_trait]
impl OperatorDirectory for WasmCallbacks {
    async fn is_registered_operator(&self, block: BlockRef, operator: Address) -> Result<bool, CallError> {
        self.plugin.is_registered_operator(&self.service, block, operator, Arc::clone(&self.reader)).await
    }

    async fn fetch_operator_url(&self, block: BlockRef, operator: Address) -> Result<Option<String>, CallError> {
        self.plugin.fetch_operator_url(&self.service, block, operator, Arc::clone(&self.reader)).await
    }
}
