//! Run one call of a plugin: acquire a call slot, set the limits, call the guest (the running plugin), and report why a call failed.
//!
//! - `admission`: waits for the budget.
//! - `code`: the machine code, which idle versions give up. `exports`: its functions.
//! - `reuse`: instances that are kept for later calls.

mod admission;
pub(crate) mod code;
pub(crate) mod exports;
pub(crate) mod reuse;

use std::any::Any;
use std::collections::BTreeSet;
use std::future::poll_fn;
use std::marker::PhantomData;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use eigenshift_env::Env;
use eigenshift_state::Draft;
use eigenshift_types::logic::CallError;
use eigenshift_types::{AvsId, BlockRef, TaskIndex};
use futures::future::{BoxFuture, Either, select};
use tokio::runtime::Handle;
use tokio::sync::SemaphorePermit;
use tracing::Instrument;
use wasmtime::component::{Instance, Linker};
use wasmtime::{PoolConcurrencyLimitError, Store, Trap};
use wasmtime_wasi::I32Exit;

use crate::capability::chain::ChainReader;
use crate::capability::config::Config;
use crate::capability::gate::{self, BudgetExhausted, Gate};
use crate::capability::log::Log;
use crate::capability::secrets::Redactor;
use crate::capability::wasi::{CallContext, ClockWait};
use crate::capability::{
    CallSetup, CallState, ErrorHint, TooManyHostCalls, Transactions, chain, config, http, keyvalue, secrets,
};
use crate::compile::Components;
use crate::limits::{MAX_HOST_CALL_BYTES, MAX_HOST_CALLS};
use crate::locations::{Sources, offsets};
use crate::manifest::{Import, Limits};
use crate::sandbox::long::LongCalls;
use crate::sandbox::memory::{MemoryLimiter, OutOfMemory};
use crate::sandbox::tenant::SandboxTenant;
use crate::sandbox::threads::{GuestThreads, Unfinished};
use crate::text::{MAX_TEXT_BYTES, clean, engine_error};
use crate::usage::PluginUsage;
use code::{Code, Linked, Versions};
use exports::Exports;
use reuse::{CallReuse, KeptInstance, KeptInstances};

/// Resources shared by all calls on a host, across plugins.
pub(crate) struct CallResources {
    pub env: Env,
    pub threads: GuestThreads,
    /// Number of threads that long calls run on.
    pub slow_threads: usize,
    pub components: Components,
    pub linker: Linker<CallState>,
    /// For components that import WASI.
    pub wasi_linker: Linker<CallState>,
    pub versions: Arc<Versions>,
    pub kept_instances: Arc<KeptInstances>,
    /// How long a call waits for a slot.
    pub slot_wait: Duration,
    /// Wall-clock limit of a short call, excluding the wait for a slot.
    pub deadline: Duration,
    /// The host's share of the extra slots of this process.
    pub _address_space: Option<SemaphorePermit<'static>>,
}

eigenshift_env::thread_safe!(
    CallResources: env, threads, slow_threads, components, linker, wasi_linker, versions, kept_instances, slot_wait, deadline,
    _address_space,
);

/// A loaded plugin bundle (component and manifest), ready to be called: linked code, limits and capabilities.
pub(crate) struct Program {
    pub resources: Arc<CallResources>,
    /// The bundle's name.
    pub name: Arc<str>,
    pub limits: Limits,
    /// The imports that the manifest lists. A bundle is loaded only if the operator grants all of them.
    pub imports: BTreeSet<Import>,
    /// Ids of the manifest's source chains. A manifest has some only if it lists `chains`.
    pub source_chains: Vec<u64>,
    pub call_gas: u64,
    /// Host memory that a step reserves. Zero without shared state.
    pub step_bytes: u64,
    pub config: Config,
    pub keyvalue: keyvalue::Access,
    pub secrets: secrets::Access,
    /// `None` when the manifest does not list `http`.
    pub http: Option<http::Access>,
    /// Whether the component has Go's runtime.
    pub is_go: bool,
    /// See [`Manifest::handles_node_errors`](crate::Manifest::handles_node_errors).
    pub handles_node_errors: bool,
    /// Redacts secrets from all text that comes from the guest.
    pub redactor: Arc<Redactor>,
    pub code: Arc<Code>,
    pub tenant: Arc<SandboxTenant>,
    /// See [`Gate::needs_many_handles`].
    pub needs_many_handles: Arc<AtomicBool>,
    /// `None` unless the bundle is slow.
    pub long_calls: Option<Arc<LongCalls>>,
    pub usage: PluginUsage,
    /// The transactions that the host will sign for the plugin.
    pub transactions: Transactions,
    /// Maps a trap to its source location.
    pub sources: Option<Arc<dyn Sources>>,
}

/// Which imports a callback may use. `docs/internals/protocol.md` has the table of callbacks.
pub(crate) enum AllowedImports {
    /// No imports, not even `log`.
    Nothing,
    /// `log`, and the manifest's default configuration. Such calls are deterministic across operators.
    ManifestConfig,
    /// `log`, and the operator's configuration.
    OperatorConfig,
    /// Everything in `OperatorConfig`, plus chain reads up to this block.
    Chain(Arc<dyn ChainReader>, BlockRef),
    /// Every import that the operator grants. Chain reads are limited to blocks up to this one.
    All(Arc<dyn ChainReader>, BlockRef),
    /// Everything in `ManifestConfig`, plus the shared map.
    State(Draft),
}

impl AllowedImports {
    /// Whether the call does the AVS's work: `on-task-request`, `observe` and `step`, except in golden tasks.
    const fn is_work(&self) -> bool {
        matches!(self, Self::All(..) | Self::State(_))
    }
}

pub(crate) struct Callback {
    /// Name of the exported function.
    pub export: &'static str,
    pub avs: Option<AvsId>,
    pub task: Option<TaskIndex>,
    pub context: CallContext,
    pub uses: AllowedImports,
    /// Collects context for the error message, in case the call fails.
    pub hint: ErrorHint,
}

/// The body of a call, run once the instance has started. It is `Clone` because a call that fails in a reused instance
/// is retried in a fresh one.
pub(crate) trait GuestCall<R>:
    for<'a> FnOnce(&'a mut Store<CallState>, Instance, &'a Exports) -> BoxFuture<'a, wasmtime::Result<R>>
    + Clone
    + Send
    + 'static
{
}

impl<R, F> GuestCall<R> for F where
    F: for<'a> FnOnce(&'a mut Store<CallState>, Instance, &'a Exports) -> BoxFuture<'a, wasmtime::Result<R>>
        + Clone
        + Send
        + 'static
{
}

/// What a call of any export returns.
type Output = Box<dyn Any + Send>;

/// A [`GuestCall`] as a trait object, so that all exports share one copy of the code that runs a call.
trait ErasedCall: Send {
    fn run<'a>(
        self: Box<Self>,
        store: &'a mut Store<CallState>,
        instance: Instance,
        exports: &'a Exports,
    ) -> BoxFuture<'a, wasmtime::Result<Output>>;
    fn clone_box(&self) -> Box<dyn ErasedCall>;
}

impl<R: Send + 'static, F: GuestCall<R>> ErasedCall for (F, PhantomData<R>) {
    fn run<'a>(
        self: Box<Self>,
        store: &'a mut Store<CallState>,
        instance: Instance,
        exports: &'a Exports,
    ) -> BoxFuture<'a, wasmtime::Result<Output>> {
        let call = self.0(store, instance, exports);
        Box::pin(async { Ok(Box::new(call.await?) as Output) })
    }

    fn clone_box(&self) -> Box<dyn ErasedCall> {
        Box::new(self.clone())
    }
}

impl Program {
    fn setup(&self, callback: Callback, gate: &Arc<Gate>) -> CallSetup {
        let Callback { export, avs, task, context, uses, hint } = callback;
        let is_listed = |import| self.imports.contains(&import);
        let may_log = !matches!(uses, AllowedImports::Nothing);
        // Only callbacks that may be non-deterministic get the key-value store, secrets, HTTP and real timers.
        let is_nondeterministic = matches!(uses, AllowedImports::All(..));
        let config = match uses {
            AllowedImports::ManifestConfig | AllowedImports::State(_) if is_listed(Import::Config) => {
                self.config.defaults.clone()
            }
            AllowedImports::OperatorConfig | AllowedImports::Chain(..) | AllowedImports::All(..)
                if is_listed(Import::Config) =>
            {
                self.config.operator.clone()
            }
            _ => config::Access::default(),
        };
        let draft = if let AllowedImports::State(draft) = &uses { Some(draft.clone()) } else { None };
        let chain = match uses {
            AllowedImports::Chain(reader, bound) | AllowedImports::All(reader, bound) => chain::Access::new(
                reader,
                bound,
                hint.clone(),
                is_listed(Import::Chain),
                &self.source_chains,
                self.call_gas,
            ),
            _ => chain::Access::default(),
        };
        let http = self.http.as_ref().filter(|_| is_nondeterministic).cloned();
        let http = http.map(|http| http::Access { hint: hint.clone(), ..http });
        let context = CallContext { is_go: self.is_go, has_real_timers: is_nondeterministic, ..context };
        CallSetup {
            gate: Some(Arc::clone(gate)),
            memory: MemoryLimiter::new(usize::try_from(self.limits.memory_bytes).unwrap_or(usize::MAX)),
            log: Log {
                plugin: Arc::clone(&self.name),
                export,
                avs,
                task,
                account: (may_log && is_listed(Import::Log)).then(|| Arc::clone(&gate.account)),
                panic: None,
                lines: 0,
                redactor: Arc::clone(&self.redactor),
                totals: Arc::clone(&self.usage.totals),
                hint,
            },
            chain,
            config,
            keyvalue: if is_nondeterministic { self.keyvalue.clone() } else { keyvalue::Access::default() },
            secrets: if is_nondeterministic { self.secrets.clone() } else { secrets::Access::default() },
            draft,
            wasi: self.code.imports_wasi.then_some((context, http)),
            totals: Arc::clone(&self.usage.totals),
            sources: self.sources.clone(),
        }
    }

    /// Runs `body` in an instance within all limits. The instance is fresh unless the bundle reuses instances.
    pub(crate) async fn call<R: Send + 'static>(
        &self,
        callback: Callback,
        body: impl GuestCall<R>,
    ) -> Result<R, CallError> {
        let output = self.call_erased(callback, Box::new((body, PhantomData::<R>))).await?;
        output.downcast().map(|output| *output).map_err(|_| CallError::Internal("a call returned another type".into()))
    }

    async fn call_erased(&self, callback: Callback, body: Box<dyn ErasedCall>) -> Result<Output, CallError> {
        let is_work = callback.uses.is_work();
        let (gate, permit) =
            self.admit(&callback.uses).await.inspect_err(|error| self.usage.count_failure(error.code()))?;
        let resources = &self.resources;
        let linked = self.code.get(resources).await.map_err(|error| {
            tracing::warn!(plugin = &*self.name, code = error.code(), "cannot reload an idle version: {error}");
            CallError::Internal(format!("the plugin's code cannot be reloaded ({})", error.code()))
        })?;
        let export = callback.export;
        let task = callback.task;
        let hint = callback.hint.clone();
        // `combine` outvotes an observer's fallback.
        if self.handles_node_errors || export == "observe" {
            hint.allow_fallback();
        }
        // A golden task gets the bundle's time, but is scheduled as a short call: a new version must load while the
        // active one has a backlog.
        let long = self.long_calls.as_ref().filter(|_| is_work || export == "on-task-request");
        let deadline = long.map_or(resources.deadline, |long| long.time);
        let long = long.filter(|_| is_work);
        let gate = Arc::new(gate);
        // Boxed, because each enclosing future would hold and move another copy of this large one.
        let future = Box::pin(run(linked, self.setup(callback, &gate), Fuel(self.limits.fuel), body));
        // WASI's timers and requests need the caller's runtime, but the guest runs on another thread.
        let runtime = if self.code.imports_wasi { Handle::try_current().ok() } else { None };
        let run = Turns { runtime, future, gate };
        let versions = Arc::clone(&resources.versions);
        self.usage.totals.calls.fetch_add(1, Ordering::Relaxed);
        let work = async move {
            let _permit = permit;
            versions.reclaim(&run.gate.account);
            run.await
        };
        // Log lines from the guest's thread carry the caller's span, which names the AVS.
        let work = work.in_current_span();
        let end = resources.env.clock.monotonic().saturating_add(deadline);
        let running = pin!(resources.threads.run(&self.tenant, long, end, &self.usage.totals, work));
        let result = match select(poll_fn(|context| hint.poll_abort(context)), running).await {
            Either::Left((error, _)) => Err(error),
            Either::Right((Ok(result), _)) => result.map_err(|error| hint.blame(error)),
            Either::Right((Err(Unfinished::TimedOut), _)) => Err(CallError::Deadline),
            Either::Right((Err(Unfinished::CrowdedOut), _)) => Err(CallError::Busy),
            Either::Right((Err(lost), _)) => Err(CallError::Internal(lost.to_string())),
        };
        let result = hint.aborted().map_or(result, Err);
        if let Err(error) = &result {
            self.usage.totals.failed.fetch_add(1, Ordering::Relaxed);
            self.usage.count_failure(error.code());
            if matches!(
                error,
                CallError::OutOfFuel
                    | CallError::Deadline
                    | CallError::Memory
                    | CallError::HostCalls { .. }
                    | CallError::BadOutput(_)
            ) || error.is_stack_overflow()
            {
                self.code.account.report(error.code());
            }
            tracing::debug!(plugin = &*self.name, export, task, code = error.code(), "call failed: {error}");
        }
        result
    }
}

/// Gives a call its turns on a guest thread, in the context of the caller's tokio runtime.
struct Turns<F> {
    runtime: Option<Handle>,
    future: Pin<Box<F>>,
    /// Holds the slot until the instance is dropped. Otherwise the next call could find the engine's pool full.
    gate: Arc<Gate>,
}

impl<F: Future> Future for Turns<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let this = &mut *self;
        let _inside = this.runtime.as_ref().map(Handle::enter);
        this.gate.begin_turn();
        this.future.as_mut().poll(context)
    }
}

/// The fuel of a call.
#[derive(Clone, Copy)]
struct Fuel(u64);

impl Fuel {
    /// Sets the limits of a store, deducting `spent` from its fuel. Call this before instantiation, which already runs
    /// the guest's start functions.
    fn apply(self, store: &mut Store<CallState>, spent: u64) -> wasmtime::Result<()> {
        store.set_fuel(self.0.saturating_sub(spent))?;
        store.set_hostcall_fuel(MAX_HOST_CALL_BYTES);
        gate::install(store);
        Ok(())
    }

    fn used(self, store: &Store<CallState>) -> u64 {
        self.0.saturating_sub(store.get_fuel().unwrap_or(0))
    }

    /// Adds what a call has used to the plugin's totals.
    fn record_usage(self, store: &Store<CallState>) {
        let state = store.data();
        let fuel = self.used(store);
        let memory_bytes = store.data().memory.used;
        state.totals.fuel.fetch_add(fuel, Ordering::Relaxed);
        state.totals.memory_peak.fetch_max(memory_bytes as u64, Ordering::Relaxed);
        let Log { plugin, export, task, .. } = &state.log;
        tracing::trace!(plugin = &**plugin, export, task, fuel, memory_bytes, "call ended");
    }
}

/// Runs a call in an instance that was kept from an earlier call, if there is one. A failure there may be caused by state left over
/// from earlier calls, so the call is retried in a fresh instance. Both attempts share one deadline.
async fn run(
    linked: Arc<Linked>,
    mut setup: CallSetup,
    fuel: Fuel,
    body: Box<dyn ErasedCall>,
) -> Result<Output, CallError> {
    let Some(reuse) = &linked.reuse else { return run_fresh(&linked, setup, fuel, None, body).await };
    let reuse = reuse.for_call(setup.log.export);
    if let Some(mut kept) = reuse.take() {
        kept.store.data_mut().start_next_call(setup.clone());
        fuel.apply(&mut kept.store, kept.start_fuel).map_err(|error| CallError::Internal(engine_error(&error)))?;
        let result = body.clone_box().run(&mut kept.store, kept.instance, &linked.exports).await;
        fuel.record_usage(&kept.store);
        if let Ok(result) = result {
            setup.totals.reused.fetch_add(1, Ordering::Relaxed);
            reuse.keep(kept);
            return Ok(result);
        }
        if let Some(error) = setup.log.hint.aborted() {
            return Err(error);
        }
        setup = setup.for_retry(kept.store.data());
    }
    run_fresh(&linked, setup, fuel, Some(reuse), body).await
}

async fn run_fresh(
    Linked { pre, exports, .. }: &Linked,
    setup: CallSetup,
    fuel: Fuel,
    reuse: Option<CallReuse>,
    body: Box<dyn ErasedCall>,
) -> Result<Output, CallError> {
    let internal = |error: wasmtime::Error| CallError::Internal(engine_error(&error));
    let mut store = Store::try_new(pre.engine(), CallState::new(setup)).map_err(internal)?;
    store.limiter(|state| &mut state.memory);
    fuel.apply(&mut store, 0).map_err(internal)?;
    let (result, start) = match pre.instantiate_async(&mut store).await {
        // An unclassified error during instantiation counts as a trap, not as bad output, because the guest has not returned anything yet.
        Err(error) => (Err(call_error(&error, store.data(), CallError::Trap)), None),
        Ok(instance) => {
            let start_fuel = fuel.used(&store);
            let result = body.run(&mut store, instance, exports).await;
            // An unclassified error here means that the returned value does not match the interface.
            let result = result.map_err(|error| call_error(&error, store.data(), CallError::BadOutput));
            (result, Some((instance, start_fuel)))
        }
    };
    fuel.record_usage(&store);
    if let (Ok(_), Some((instance, start_fuel)), Some(reuse)) = (&result, start, reuse) {
        reuse.keep(KeptInstance { store, instance, start_fuel, served: 0 });
    }
    result
}

/// Converts the error that ended a call. `other` converts errors that are neither a trap nor a reached limit.
fn call_error(error: &wasmtime::Error, state: &CallState, other: fn(String) -> CallError) -> CallError {
    let text = || state.log.redactor.text(&format!("{error:#}"));
    // These are failures of this machine, not of the guest.
    let is_local = error.is::<OutOfMemory>()
        || error.is::<wasmtime::OutOfMemory>()
        || error.is::<std::io::Error>()
        || error.is::<rustix::io::Errno>();
    if error.is::<PoolConcurrencyLimitError>() {
        return CallError::Busy;
    }
    if error.is::<BudgetExhausted>() {
        return CallError::Internal(BudgetExhausted.to_string());
    }
    if is_local {
        return CallError::Internal(text());
    }
    if error.is::<TooManyHostCalls>() {
        return CallError::HostCalls { max: MAX_HOST_CALLS };
    }
    if error.is::<ClockWait>() {
        return CallError::Trap(state.log.hint.explain(ClockWait.to_string()));
    }
    if let Some(sources) = state.sources.as_ref().filter(|_| error.is::<Trap>()) {
        sources.report_stack(&offsets(error));
    }
    let crash = state.wasi.as_ref().and_then(|wasi| wasi.crash()).or_else(|| state.log.panic.clone());
    let explain = |ending: String| {
        let why = crash.as_deref().map_or(ending, |cause| clean(cause, MAX_TEXT_BYTES));
        let why = state.log.hint.explain(why);
        match state.sources.as_ref().and_then(|sources| sources.advice(&offsets(error))) {
            Some(advice) => CallError::Trap(format!("{why}; {advice}")),
            None => CallError::Trap(why),
        }
    };
    match error.downcast_ref::<Trap>() {
        Some(Trap::OutOfFuel) => CallError::OutOfFuel,
        Some(Trap::StackOverflow) => {
            let place = state.sources.as_ref().and_then(|sources| sources.place(&offsets(error)));
            let place = place.map_or_else(|| format!(": {}", text()), |place| format!(", at {place}"));
            CallError::Trap(clean(&format!("{}{place}", CallError::STACK_OVERFLOW), MAX_TEXT_BYTES))
        }
        _ if state.memory.refused => CallError::Memory,
        // A panic's message, printed or logged, is more useful than the addresses in a backtrace.
        Some(trap) if crash.is_some() || !state.log.hint.is_empty() => explain(trap.to_string()),
        Some(trap) => match state.sources.as_ref().and_then(|sources| sources.place(&offsets(error))) {
            Some(location) => CallError::Trap(format!("{trap}, at {location}")),
            None => CallError::Trap(text()),
        },
        None => match error.downcast_ref::<I32Exit>() {
            // The guest called WASI's `exit`.
            Some(exit) => explain(exit.to_string()),
            None => other(text()),
        },
    }
}
