//! A loaded plugin: one method for each callback.
//!
//! - `protocol`: the callbacks around the work: triggers, digests and submissions. `hosted`: their rules for an `AvsBase`.
//! - `convert`: converts between the host's types and those of the WIT package.
//! - `bounds`: checks the sizes and shapes of what plugins return.
//! - `step`: the budget of a step of shared state.

mod bounds;
mod convert;
mod hosted;
mod protocol;
mod step;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bounds::{MAX_URL_BYTES, bad_output, bytes, check_limit, payload};
pub(crate) use convert::from_task;
use convert::{
    directory_error, from_candidate, from_observation, from_question, from_service, plan, source_error, task_error,
};
use eigenshift_env::cache::Cache;
use eigenshift_state::Draft;
use eigenshift_types::logic::{
    BudgetUse, CallError, Candidate, Descriptor, Observation, ObserveSettings, Question, Task, Transaction,
    TransactionError, TriggerPlan, Usage, UsageTotals,
};
use eigenshift_types::{Address, B256, BlockRef, Bytes, EventLog, OperatorId, Service};
use futures::FutureExt;
pub use step::StepPermit;
use wasmtime::Store;
use wasmtime::component::Instance;

use crate::base::{Base, MAX_AGREED_BYTES, split_hash};
use crate::call::exports::Exports;
use crate::call::{AllowedImports, Callback, Program};
use crate::capability::bindings::eigenshift::avs::types as wit;
use crate::capability::bindings::exports::eigenshift::avs::{
    operator_directory as wit_directory, rotation as wit_rotation, task_lifecycle as wit_lifecycle,
    task_source as wit_source, task_submission as wit_submission,
};
use crate::capability::chain::{ChainReader, from_block, from_log};
use crate::capability::gate::Gate;
use crate::capability::secrets::Redactor;
use crate::capability::wasi::CallContext;
use crate::capability::{CallState, ErrorFormatter, ErrorHint};
use crate::compile::Origin;
use crate::error::LoadError;
use crate::inspect::Report;
use crate::manifest::Manifest;
use crate::text::engine_error;

struct Loaded {
    digest: B256,
    manifest: Manifest,
    descriptor: Descriptor,
    base: Option<Base>,
    origin: Origin,
    program: Program,
    /// Only says which interfaces exist: each call uses those of the code that is then in memory.
    exports: Exports,
    /// The contracts that a hosted plugin has listed for a service, at the last call of [`Plugin::event_filters`].
    listed: Cache<Service, Vec<Address>, 1>,
}

/// A loaded bundle. Cheap to clone. Its code is freed with the last clone and the last running call.
///
/// Each callback runs in a fresh instance, unless the manifest asks for reuse. When the caller drops the future of a
/// call, the host ends the call at its next yield.
#[derive(Clone)]
pub struct Plugin(Arc<Loaded>);

eigenshift_env::thread_safe!(Plugin: 0);

impl fmt::Debug for Plugin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Plugin")
            .field("name", &self.0.manifest.name)
            .field("version", &self.0.manifest.version)
            .field("digest", &self.0.digest)
            .finish_non_exhaustive()
    }
}

fn callback(export: &'static str, service: Option<&Service>, task: Option<u32>, uses: AllowedImports) -> Callback {
    let context = service.map_or(CallContext::default(), |service| CallContext {
        chain_id: service.chain_id,
        service_manager: service.service_manager,
        ..CallContext::default()
    });
    let avs = service.map(|service| service.avs.clone());
    Callback { export, avs, task, context, uses, hint: ErrorHint::default() }
}

fn task_callback(export: &'static str, task: &Task, uses: AllowedImports) -> Callback {
    let mut callback = callback(export, Some(&task.service), Some(task.index), uses);
    callback.context.time = task.reference_time;
    callback
}

impl Exports {
    /// Loads all exported interfaces, and thereby checks their types. Returns `task-lifecycle`, the one that every plugin has.
    fn load(&self, store: &mut Store<CallState>, instance: &Instance) -> wasmtime::Result<wit_lifecycle::Guest> {
        let lifecycle = self.lifecycle.as_ref().ok_or(CallError::Unsupported)?.load(&mut *store, instance)?;
        self.source.as_ref().map(|indices| indices.load(&mut *store, instance)).transpose()?;
        self.submission.as_ref().map(|indices| indices.load(&mut *store, instance)).transpose()?;
        self.rotation.as_ref().map(|indices| indices.load(&mut *store, instance)).transpose()?;
        self.directory.as_ref().map(|indices| indices.load(&mut *store, instance)).transpose()?;
        self.observer.as_ref().map(|indices| indices.load(&mut *store, instance)).transpose()?;
        self.chain_events.as_ref().map(|indices| indices.load(&mut *store, instance)).transpose()?;
        self.fold.as_ref().map(|indices| indices.load(&mut *store, instance)).transpose()?;
        Ok(lifecycle)
    }
}

/// Checks the types of all exports and calls `describe`.
pub(crate) async fn describe(
    program: &Program,
    report: &Report,
    manifest: &Manifest,
) -> Result<(Descriptor, Option<Base>), LoadError> {
    let call_future =
        program.call(callback("describe", None, None, AllowedImports::Nothing), move |store, instance, exports| {
            async move {
                // The inner `Result` distinguishes a type mismatch from a failed call.
                match exports.load(store, &instance) {
                    Ok(guest) => guest.call_describe(store).await.map(Ok),
                    Err(error) => Ok(Err(engine_error(&error))),
                }
            }
            .boxed()
        });
    let description = call_future.await.map_err(LoadError::Describe)?.map_err(LoadError::WrongTypes)?;
    let descriptor = Descriptor {
        name: program.redactor.text(&description.name),
        version: program.redactor.text(&description.version),
        schema: program.redactor.text(split_hash(&description.schema).0),
    };
    Ok((descriptor, Base::of(&description.schema, report, manifest)))
}

/// Calls one export: `invoke!(plugin, interface, callback, |guest, store| guest.call_x(store, ...))`.
macro_rules! invoke {
    ($plugin:expr, $interface:ident, $callback:expr, |$guest:ident, $store:ident| $call:expr) => {{
        $plugin.0.exports.$interface.as_ref().ok_or(CallError::Unsupported)?;
        $plugin.0.program.call($callback, move |$store, instance, exports| {
            async move {
                let indices = exports.$interface.as_ref().ok_or(CallError::Unsupported)?;
                let $guest = indices.load(&mut *$store, &instance)?;
                $call.await
            }
            .boxed()
        })
    }};
}
use invoke;

/// The methods of an interface that the component does not export return [`CallError::Unsupported`].
impl Plugin {
    pub(crate) fn new(
        digest: B256,
        manifest: Manifest,
        descriptor: Descriptor,
        base: Option<Base>,
        origin: Origin,
        program: Program,
        exports: Exports,
    ) -> Self {
        Self(Arc::new(Loaded {
            digest,
            manifest,
            descriptor,
            base,
            origin,
            program,
            exports,
            listed: Cache::default(),
        }))
    }

    /// The bundle's digest.
    #[must_use]
    pub fn digest(&self) -> B256 {
        self.0.digest
    }

    #[must_use]
    pub fn manifest(&self) -> &Manifest {
        &self.0.manifest
    }

    /// The name, version and schema that the plugin's `describe` export returned.
    #[must_use]
    pub fn descriptor(&self) -> &Descriptor {
        &self.0.descriptor
    }

    /// None unless the plugin answers a contract on `AvsBase`.
    #[must_use]
    pub fn base(&self) -> Option<&Base> {
        self.0.base.as_ref()
    }

    /// None unless the host speaks to the contract in the plugin's place.
    fn hosted(&self) -> Option<&Base> {
        self.base().filter(|base| base.is_hosted)
    }

    /// Whether operators agree on the result of [`Plugin::on_task_request`] before they sign it. It then returns one response of
    /// at most [`MAX_AGREED_BYTES`].
    #[must_use]
    pub fn agrees(&self) -> bool {
        self.base().is_some_and(|base| base.agrees)
    }

    #[must_use]
    pub fn origin(&self) -> Origin {
        self.0.origin
    }

    /// Returns what this plugin has used since it was loaded, including the calls that the host made to load it.
    #[must_use]
    pub fn totals(&self) -> UsageTotals {
        self.0.program.usage.totals.read()
    }

    /// The size of the plugin's machine code and data in memory. Plugins with the same component share it.
    #[must_use]
    pub fn code_bytes(&self) -> u64 {
        self.0.program.code.resident_bytes()
    }

    /// Lets the host drop the plugin's code while it is idle. The next call reads the code from the disk cache. If the cache has lost it,
    /// `component` must return the bundle's component; it may block. A host without a cache never drops code.
    pub fn allow_eviction(&self, component: impl Fn() -> Option<Bytes> + Send + Sync + 'static) {
        if self.0.program.resources.components.has_cache() {
            self.0.program.code.source.get_or_init(|| Arc::new(component));
        }
    }

    /// What the plugin's AVS uses of the host's budget.
    #[must_use]
    pub fn budget_use(&self) -> BudgetUse {
        self.0.program.code.account.usage()
    }

    /// Returns the resource usage of all plugins of this plugin's tenant, and the slots and memory that their running calls hold now. A
    /// tenant is one AVS on this host. It can have several versions of its plugin loaded.
    #[must_use]
    pub fn usage(&self) -> Usage {
        let program = &self.0.program;
        let (totals, failures) = program.usage.tenant_totals();
        let (calls_running, memory_reserved) = program.code.account.calls_of(program.tenant.id);
        Usage { totals, failures, calls_running, memory_reserved }
    }

    /// Returns how many long calls this host runs at once for the plugin: at least 1. The number changes with the
    /// operator's limits, the long calls of other AVSs, and how much the plugin's recent calls computed.
    #[must_use]
    pub fn long_call_capacity(&self) -> usize {
        self.0.program.long_call_capacity()
    }

    /// Returns the peak memory of any single call since this method was last called, in bytes. Calls that timed out are not included.
    pub fn take_memory_peak(&self) -> u64 {
        self.0.program.usage.totals.memory_peak.swap(0, Ordering::Relaxed)
    }

    /// Whether the plugin turns triggers into tasks ([`Plugin::event_filters`], [`Plugin::on_trigger`]).
    #[must_use]
    pub fn has_task_source(&self) -> bool {
        self.0.exports.source.is_some()
    }

    /// Whether the plugin turns the events of source chains into tasks ([`Plugin::on_chain_event`]).
    #[must_use]
    pub fn has_chain_events(&self) -> bool {
        self.0.exports.chain_events.is_some()
    }

    /// Whether there are transactions that submit task results ([`Plugin::submit`], [`Plugin::is_answered`]).
    #[must_use]
    pub fn has_task_submission(&self) -> bool {
        self.0.exports.submission.is_some() || self.hosted().is_some()
    }

    /// Whether the plugin chooses the next leader or aggregator ([`Plugin::next`]).
    #[must_use]
    pub fn has_rotation(&self) -> bool {
        self.0.exports.rotation.is_some()
    }

    /// Whether the plugin can look up the AVS's operators ([`Plugin::is_registered_operator`],
    /// [`Plugin::fetch_operator_url`]).
    #[must_use]
    pub fn has_operator_directory(&self) -> bool {
        self.0.exports.directory.is_some()
    }

    /// Returns the `[observe]` table, which is present if and only if the plugin exports `observer`. In that case
    /// [`Plugin::observe`] and [`Plugin::combine`] replace [`Plugin::on_task_request`].
    #[must_use]
    pub fn observe_settings(&self) -> Option<ObserveSettings> {
        self.0.manifest.observe
    }

    /// Refuses a transaction of this plugin that its manifest or the operator does not allow.
    pub fn check_transaction(&self, service: &Service, transaction: &Transaction) -> Result<(), TransactionError> {
        self.0.program.transactions.check(service.service_manager, transaction)
    }

    /// The errors of the plugin's contract, one signature in each line. The text is untrusted, and has at most 64 KiB.
    #[must_use]
    pub fn contract_errors(&self) -> &str {
        &self.0.program.transactions.contract_errors
    }

    /// Returns the formatter for the errors of this call.
    fn formatter(&self, callback: &Callback) -> ErrorFormatter<'_> {
        ErrorFormatter { redactor: self.redactor(), hint: callback.hint.clone() }
    }

    fn redactor(&self) -> &Redactor {
        &self.0.program.redactor
    }

    /// Runs the AVS's logic for a task. Returns the responses: at most `keys_per_task`, each at most 16 KiB. Chain reads
    /// see the task's reference block.
    #[eigenshift_env::boxed]
    pub async fn on_task_request(&self, task: &Task, chain: Arc<dyn ChainReader>) -> Result<Vec<Bytes>, CallError> {
        self.run_task(task, AllowedImports::All(chain, task.reference_block)).await
    }

    /// Calls `on-task-request`. `uses` says which imports the plugin may use: a golden task (a self-test in the manifest) gets fewer
    /// imports than a real task.
    pub(crate) async fn run_task(&self, task: &Task, uses: AllowedImports) -> Result<Vec<Bytes>, CallError> {
        let argument = from_task(task);
        let callback = task_callback("on-task-request", task, uses);
        let formatter = self.formatter(&callback);
        let responses =
            invoke!(self, lifecycle, callback, |guest, store| guest.call_on_task_request(store, &argument)).await?;
        self.check_responses(responses.map_err(|error| task_error(error, &formatter))?)
    }

    fn check_responses(&self, responses: Vec<Vec<u8>>) -> Result<Vec<Bytes>, CallError> {
        check_limit("responses", responses.len(), self.0.program.limits.keys_per_task as usize)?;
        if self.agrees() && !matches!(responses.as_slice(), [only] if only.len() <= MAX_AGREED_BYTES as usize) {
            return Err(CallError::BadOutput(format!(
                "operators agree on one response of at most {MAX_AGREED_BYTES} bytes: shorten it, or set `agree = false` in avs.toml"
            )));
        }
        responses.into_iter().map(|response| payload("a response", response)).collect()
    }

    /// Like [`Plugin::step`]. The call's lease lasts as long as the returned gate.
    async fn fold(
        &self,
        service: &Service,
        events: &[EventLog],
        draft: Draft,
    ) -> Result<(Draft, Arc<Gate>), CallError> {
        let argument: Arc<[_]> = events.iter().map(from_log).collect();
        let callback = callback("step", Some(service), None, AllowedImports::State(draft));
        let formatter = self.formatter(&callback);
        let (folded, draft) = invoke!(self, fold, callback, |guest, store| async {
            let folded = guest.call_step(&mut *store, &argument).await?;
            let gate = store.data().gate.clone();
            wasmtime::Result::<_>::Ok((folded, store.data_mut().draft.take().zip(gate)))
        })
        .await?;
        folded.map_err(|error| task_error(error, &formatter))?;
        draft.ok_or_else(|| CallError::Internal("the step has lost its changes".to_owned()))
    }

    /// Returns the value that this operator observes for `question`, a request that is not yet a task. The value has at most
    /// `observe.max-bytes` bytes. Chain reads see the question's reference block.
    #[eigenshift_env::boxed]
    pub async fn observe(&self, question: &Question, chain: Arc<dyn ChainReader>) -> Result<Bytes, CallError> {
        let settings = self.observe_settings().ok_or(CallError::Unsupported)?;
        let argument = from_question(question);
        let mut callback =
            callback("observe", Some(&question.service), None, AllowedImports::All(chain, question.reference_block));
        callback.context.time = question.reference_time;
        let formatter = self.formatter(&callback);
        let value = invoke!(self, observer, callback, |guest, store| guest.call_observe(store, &argument)).await?;
        let value = value.map_err(|error| task_error(error, &formatter))?;
        bytes("an observation (observe.max-bytes in avs.toml)", value, settings.max_bytes as usize)
    }

    /// Combines observations, which must be sorted by operator id, into responses. The limits are those of
    /// [`Plugin::on_task_request`]. Deterministic across nodes.
    #[eigenshift_env::boxed]
    pub async fn combine(&self, task: &Task, observations: &[Observation]) -> Result<Vec<Bytes>, CallError> {
        let argument = from_task(task);
        let wit_observations: Vec<_> = observations.iter().map(from_observation).collect();
        let callback = task_callback("combine", task, AllowedImports::ManifestConfig);
        let formatter = self.formatter(&callback);
        let responses =
            invoke!(self, observer, callback, |guest, store| guest.call_combine(store, &argument, &wit_observations))
                .await?;
        self.check_responses(responses.map_err(|error| task_error(error, &formatter))?)
    }

    /// Decides what the leader does about an event of a source chain. Reads of the AVS's chain see `block`, and reads of source chains
    /// see their anchors for it. The caller must refuse a plan that sends a transaction or has a task index.
    #[eigenshift_env::boxed]
    pub async fn on_chain_event(
        &self,
        service: &Service,
        block: BlockRef,
        chain_id: u64,
        event: &EventLog,
        chain: Arc<dyn ChainReader>,
    ) -> Result<TriggerPlan, CallError> {
        let argument = from_service(service);
        let at = from_block(&block);
        let event = from_log(event);
        let callback = callback("on-chain-event", Some(service), None, AllowedImports::Chain(chain, block));
        let formatter = self.formatter(&callback);
        let plan_result = invoke!(self, chain_events, callback, |guest, store| guest
            .call_on_chain_event(store, &argument, &at, chain_id, &event))
        .await?;
        let plan_result = plan_result.map_err(|error| source_error(error, &formatter))?;
        plan(plan_result, self.0.program.limits.keys_per_task, self.redactor())
    }

    /// Chooses the next leader or aggregator and returns its index in `candidates`. These must be sorted by operator
    /// id, and there must be at least one. If the plugin returns an index out of range, the result is 0. `last` is the
    /// operator that has the role now. `seed` is the hash of the closed task's reference block.
    #[eigenshift_env::boxed]
    pub async fn next(
        &self,
        candidates: &[Candidate],
        last: Option<OperatorId>,
        seed: B256,
    ) -> Result<usize, CallError> {
        let argument: Vec<_> = candidates.iter().map(from_candidate).collect();
        let last = last.map(|last| last.0.to_vec());
        let seed = seed.to_vec();
        let callback = callback("next", None, None, AllowedImports::Nothing);
        let chosen =
            invoke!(self, rotation, callback, |guest, store| guest.call_next(store, &argument, last.as_ref(), &seed))
                .await?;
        // The WIT package defines that an index out of range counts as 0.
        Ok(usize::try_from(chosen).ok().filter(|chosen| *chosen < candidates.len()).unwrap_or(0))
    }

    /// Returns whether `operator` is registered for the AVS at `block`.
    #[eigenshift_env::boxed]
    pub async fn is_registered_operator(
        &self,
        service: &Service,
        block: BlockRef,
        operator: Address,
        chain: Arc<dyn ChainReader>,
    ) -> Result<bool, CallError> {
        let argument = from_service(service);
        let at = from_block(&block);
        let operator = operator.to_vec();
        let callback = callback("is-registered-operator", Some(service), None, AllowedImports::Chain(chain, block));
        let formatter = self.formatter(&callback);
        invoke!(self, directory, callback, |guest, store| guest
            .call_is_registered_operator(store, &argument, &at, &operator))
        .await?
        .map_err(|error| directory_error(error, &formatter))
    }

    /// Returns the URL that `operator` has published: at most 2 KiB without spaces. The host does not validate the URL any further.
    #[eigenshift_env::boxed]
    pub async fn fetch_operator_url(
        &self,
        service: &Service,
        block: BlockRef,
        operator: Address,
        chain: Arc<dyn ChainReader>,
    ) -> Result<Option<String>, CallError> {
        let argument = from_service(service);
        let at = from_block(&block);
        let operator = operator.to_vec();
        let callback = callback("fetch-operator-url", Some(service), None, AllowedImports::Chain(chain, block));
        let formatter = self.formatter(&callback);
        let url = invoke!(self, directory, callback, |guest, store| guest
            .call_fetch_operator_url(store, &argument, &at, &operator))
        .await?
        .map_err(|error| directory_error(error, &formatter))?;
        if let Some(url) = &url {
            check_limit("bytes of a URL", url.len(), MAX_URL_BYTES)?;
            if url.contains(|c: char| c.is_control() || c.is_whitespace()) {
                return Err(bad_output("a URL with spaces or control characters"));
            }
        }
        Ok(url)
    }
}
