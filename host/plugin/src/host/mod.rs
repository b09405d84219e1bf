//! Check, compile and load bundles. A bundle is a plugin's component together with its manifest.
//!
//! - `options`: the operator's settings.
//! - `capacity`: the slots for long calls.
//! - `golden`: tasks with known results, which a plugin must pass when it is loaded.

mod capacity;
mod golden;
mod options;

use std::fmt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use eigenshift_env::memory::memory_limit;
use eigenshift_env::{Env, Pool};
use eigenshift_types::logic::{BudgetUse, MAX_CALL_TIME};
use eigenshift_types::{Bundle, Bytes, sha256};
use wasmtime::component::Linker;

use crate::budget::{Account, Budget, BudgetHandle, Ceilings, HostBudget, TenantLimits};
use crate::call::code::{Code, image_bytes};
use crate::call::reuse::{KeepLimits, KeptInstances};
use crate::call::{CallResources, Program};
use crate::capability::config::Config;
use crate::capability::http::{self, Client, HttpPolicy};
use crate::capability::keyvalue::{self, KeyValueStore};
use crate::capability::secrets::{self, Secrets};
use crate::capability::shared_state::step_bytes;
use crate::capability::{self, ErrorHint, Grants, Transactions};
use crate::compile::{Cache, CacheLimits, CompileLimits, ComponentLoader, ComponentSource, Components};
use crate::error::{HostError, LoadError};
use crate::inspect::inspect;
use crate::locations::Sources;
use crate::manifest::{Import, Manifest};
use crate::plugin::{Plugin, describe};
use crate::sandbox::engine;
use crate::sandbox::long::LongCalls;
use crate::sandbox::tenant::{SandboxTenant, TenantId};
use crate::sandbox::threads::GuestThreads;
use crate::text::engine_error;
use crate::usage::{PluginUsage, TenantUsage};
use capacity::{Capacity, EXTRA_SLOTS, reserve};
pub use options::HostOptions;

/// Maximum number of instances kept between calls for one AVS.
const MAX_KEPT_PER_TENANT: usize = 4;
/// How long a compiler waits for its memory: until every call that was running has ended.
const COMPILER_MEMORY_TIMEOUT: Duration = MAX_CALL_TIME;

/// What the node provides for one AVS. By default it provides nothing, and the host refuses a bundle that needs a store or a secret.
#[derive(Clone, Debug, Default)]
pub struct TenantOptions {
    /// The AVS's key-value store. It persists when another version of the bundle is loaded.
    pub keyvalue: Option<KeyValueStore>,
    /// The operator's secrets. A plugin gets those that its manifest lists.
    pub secrets: Secrets,
    /// The operator's rules for outgoing HTTP requests.
    pub http: HttpPolicy,
    /// The plugin's sources. If they are set, errors report the source line of a trap.
    pub sources: Option<Arc<dyn Sources>>,
}

/// One AVS on a host. Its plugins share call slots, memory, CPU time and the options. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Tenant {
    sandbox: Arc<SandboxTenant>,
    options: Arc<TenantOptions>,
    http: Arc<Client>,
    usage: Arc<TenantUsage>,
    account: Arc<Account>,
}

impl Tenant {
    /// What the node provides for the AVS.
    #[must_use]
    pub fn options(&self) -> &TenantOptions {
        &self.options
    }

    #[must_use]
    pub fn limits(&self) -> TenantLimits {
        self.account.limits()
    }

    /// What the AVS uses of the host's budget.
    #[must_use]
    pub fn budget_use(&self) -> BudgetUse {
        self.account.usage()
    }

    /// Counts memory that the node holds for the AVS towards its budget, until the returned value is dropped. Never waits, but
    /// further calls do.
    #[must_use]
    pub fn charge_memory(&self, bytes: u64) -> Box<dyn Send + Sync> {
        Box::new(self.account.hold(bytes))
    }

    /// Returns the handle through which the AVS's chains charge its budget.
    #[must_use]
    pub fn budget_handle(&self) -> BudgetHandle {
        BudgetHandle(Arc::downgrade(&self.account))
    }

    /// Sets the operator's limits. Those on memory, rates, concurrent calls and daily requests also apply to loaded plugins.
    pub fn set_limits(&self, limits: TenantLimits) {
        self.account.set_limits(limits);
        self.http.budget.set_max(limits.max_http_requests_per_day);
    }

    /// Keeps the daily count of HTTP requests in a file, which `pool` reads and writes. Call this once, before the
    /// first request. Otherwise the count is only in memory.
    pub fn persist_http_count(&self, path: PathBuf, pool: Pool) {
        self.http.budget.persist(path, pool);
    }

    /// Returns the same AVS with other options, for the plugins that are loaded from now on. They share call slots, memory, CPU time and
    /// the limit on concurrent HTTP requests with the plugins that are already loaded, which keep their options.
    #[must_use]
    pub fn with_options(&self, options: TenantOptions) -> Self {
        let http = Arc::new(self.http.with_policy(options.http.clone()));
        Self { options: Arc::new(options), http, ..self.clone() }
    }
}

/// A checked manifest, and what the operator provides for it.
struct CheckedManifest {
    manifest: Manifest,
    config: Config,
    keyvalue: keyvalue::Access,
    secrets: Secrets,
}

struct Inner {
    options: HostOptions,
    resources: Arc<CallResources>,
    budget: Arc<Budget>,
    next_tenant: AtomicU64,
}

/// Loads bundles into one WebAssembly engine. Cheap to clone. Its threads exit once the last clone and the last plugin are dropped.
#[derive(Clone)]
pub struct Host(Arc<Inner>);

eigenshift_env::thread_safe!(Host: 0);

impl fmt::Debug for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Host").field("options", &self.0.options).finish_non_exhaustive()
    }
}

impl Host {
    /// Starts the engine and its threads. Blocks while it opens the cache directory.
    pub fn new(options: HostOptions, env: &Env) -> Result<Self, HostError> {
        options.check()?;
        let failed = |error: wasmtime::Error| HostError::Engine(engine_error(&error));
        let max_memory = usize::try_from(options.max_memory_bytes).unwrap_or(usize::MAX);
        let (engine, Capacity { long_slots, kept_instances, permit }) =
            reserve(&options, &EXTRA_SLOTS, |slots| engine::for_running(slots, max_memory)).map_err(failed)?;
        let mut linker = Linker::new(&engine);
        capability::add_to_linker(&mut linker).map_err(failed)?;
        let mut wasi_linker = linker.clone();
        capability::wasi::add_to_linker(&mut wasi_linker).map_err(failed)?;
        let identity = engine::identity(&engine);
        let open_cache = |directory: &PathBuf| {
            Cache::open(env, directory, identity, CacheLimits::default())
                .map_err(|source| HostError::Cache { directory: directory.clone(), source })
        };
        let cache = options.cache_dir.as_ref().map(open_cache).transpose()?;
        let threads = GuestThreads::start(env, &engine, options.guest_threads).map_err(HostError::Threads)?;
        let loader = ComponentLoader {
            env: env.clone(),
            engine,
            identity,
            compiler: options.compiler.clone(),
            limits: options.compile_limits.into(),
            max_component: options.max_component_bytes,
            cache,
        };
        let short = Ceilings {
            slots: options.call_slots.into(),
            slots_per_tenant: options.slots_per_tenant.into(),
            guest_bytes: options.guest_memory_bytes,
            guest_bytes_per_tenant: options.memory_bytes_per_tenant,
        };
        let long = Ceilings { slots: long_slots.into(), slots_per_tenant: 2 * short.slots_per_tenant, ..short };
        let budget = HostBudget::for_machine(memory_limit(env.disk.as_ref()));
        Ok(Self(Arc::new(Inner {
            resources: Arc::new(CallResources {
                env: env.clone(),
                threads,
                components: Components::start(loader, options.compile_threads).map_err(HostError::Threads)?,
                linker,
                wasi_linker,
                versions: Arc::default(),
                kept_instances: KeptInstances::new(KeepLimits {
                    instances: kept_instances as usize,
                    instances_per_tenant: MAX_KEPT_PER_TENANT,
                    bytes: options.kept_memory_bytes,
                }),
                slow_threads: options.guest_threads,
                slot_wait: options.slot_wait,
                deadline: options.call_deadline,
                _address_space: permit,
            }),
            budget: Budget::new(Arc::clone(&env.clock), budget, short, long),
            next_tenant: AtomicU64::new(0),
            options,
        })))
    }

    /// Replaces [`HostOptions::compile_limits`] for later compilations.
    pub fn set_compile_limits(&self, limits: CompileLimits) {
        self.0.resources.components.set_limits(limits);
    }

    #[must_use]
    pub fn budget(&self) -> HostBudget {
        self.0.budget.limits()
    }

    /// Replaces what the plugins of all AVSs may use together. Running calls keep their memory.
    pub fn set_budget(&self, budget: HostBudget) {
        self.0.budget.set_limits(budget);
    }

    /// Frees the memory of versions that have had no call for a minute, except for the one that each AVS has used last. See
    /// [`Plugin::allow_eviction`]. Blocks while it unmaps their code.
    pub fn evict_idle_versions(&self) {
        self.0.resources.versions.evict_idle(self.0.resources.env.clock.monotonic());
    }

    /// Creates a tenant for one AVS.
    #[must_use]
    pub fn tenant_with(&self, options: TenantOptions) -> Tenant {
        self.add_tenant(SandboxTenant::new, options)
    }

    /// Creates a tenant for a bundle version that runs alongside the active one, so that their responses can be compared. Give it a
    /// [copy](KeyValueStore::copy) of the store. Its calls always run on the slow (low-priority) guest threads. If `reads_only`, it may
    /// send only GET and HEAD requests.
    #[must_use]
    pub fn shadow_tenant(&self, mut options: TenantOptions, reads_only: bool) -> Tenant {
        options.http.reads_only = reads_only;
        self.add_tenant(SandboxTenant::always_slow, options)
    }

    /// Like [`Host::shadow_tenant`], but its calls and HTTP requests count towards the [limits](Tenant::set_limits) of
    /// `active`.
    #[must_use]
    pub fn shadow_of(&self, active: &Tenant, options: TenantOptions, reads_only: bool) -> Tenant {
        let shadow = self.shadow_tenant(options, reads_only);
        let http = Arc::new(shadow.http.with_budget_of(&active.http));
        Tenant { http, account: Arc::clone(&active.account), ..shadow }
    }

    fn add_tenant(&self, new: impl FnOnce(TenantId) -> SandboxTenant, options: TenantOptions) -> Tenant {
        let id = TenantId(self.0.next_tenant.fetch_add(1, Ordering::Relaxed));
        let http = Arc::new(Client::new(&self.0.resources.env, options.http.clone()));
        Tenant {
            sandbox: Arc::new(new(id)),
            options: Arc::new(options),
            http,
            usage: Arc::default(),
            account: self.0.budget.open_account(id),
        }
    }

    /// Loads a bundle for a tenant of its own, without a store, secrets or HTTP rules. See [`Host::load_for`].
    pub async fn load(&self, bundle: Bundle, grants: &Grants) -> Result<Plugin, LoadError> {
        self.load_for(&self.tenant_with(TenantOptions::default()), bundle, grants).await
    }

    /// Loads a bundle for a tenant. If the bundle is refused, no part of it stays in memory.
    ///
    /// 1. Checks the manifest against the operator's limits, grants and configuration.
    /// 2. Checks what the component imports and how complex it is.
    /// 3. Compiles the component, or takes the compiled code from the cache. Concurrent loads of the same component compile it only once.
    /// 4. Checks the exports and their types, calls `describe`, and runs the golden tasks.
    #[eigenshift_env::boxed]
    pub async fn load_for(&self, tenant: &Tenant, bundle: Bundle, grants: &Grants) -> Result<Plugin, LoadError> {
        self.load_bundle(tenant, bundle, grants).await.inspect_err(|error| {
            if error.is_limit() {
                tenant.account.report(error.code());
            }
        })
    }

    /// Compiles a component into the cache, where other hosts with the same directory find it. Runs none of its code.
    #[eigenshift_env::boxed]
    pub async fn precompile(&self, component: Vec<u8>) -> Result<(), LoadError> {
        let resources = &self.0.resources;
        let len = component.len();
        let max = self.0.options.max_component_bytes;
        if len > max {
            return Err(LoadError::TooLarge { len, max });
        }
        let component = Bytes::from(component);
        let bytes = component.clone();
        let (_, digest) = resources.components.run(move || Ok((inspect(&bytes)?, sha256(&bytes)))).await?;
        let source: ComponentSource = Arc::new(move || Some(component.clone()));
        let tenant = self.tenant_with(TenantOptions::default());
        let memory = resources.versions.memory_for_compiler(&tenant.account, COMPILER_MEMORY_TIMEOUT);
        resources.components.load(digest, &source, memory).await.map(drop)
    }

    async fn load_bundle(&self, tenant: &Tenant, bundle: Bundle, grants: &Grants) -> Result<Plugin, LoadError> {
        let resources = &self.0.resources;
        let CheckedManifest { manifest, config, keyvalue, secrets } =
            self.resolve_manifest(tenant, bundle.manifest(), grants)?;
        let is_listed = |import| manifest.imports.contains(&import);
        let redactor = Arc::new(secrets.redactor());
        let secrets =
            if is_listed(Import::Secrets) { secrets::Access::new(secrets) } else { secrets::Access::default() };

        let len = bundle.component().len();
        let max = self.0.options.max_component_bytes;
        if len > max {
            return Err(LoadError::TooLarge { len, max });
        }
        let bytes = bundle.component().clone();
        let (report, digest) = resources.components.run(move || Ok((inspect(&bytes)?, sha256(&bytes)))).await?;
        capability::check_imports(&report, &manifest, grants)?;
        report.check_observer(&manifest)?;
        report.check_fold(&manifest)?;
        let bytes = bundle.component().clone();
        let source: ComponentSource = Arc::new(move || Some(bytes.clone()));
        let memory = resources.versions.memory_for_compiler(&tenant.account, COMPILER_MEMORY_TIMEOUT);
        let (component, origin) = resources.components.load(digest, &source, memory).await?;
        let code = Arc::new(Code {
            account: Arc::clone(&tenant.account),
            tenant: tenant.sandbox.id,
            digest,
            // The component's size stands for the engine's metadata, and for its copy of the initial memory.
            bytes: image_bytes(&component) + len as u64,
            imports_wasi: capability::imports_wasi(&report),
            reuse_calls: manifest.reuse_calls,
            source: OnceLock::new(),
            residence: parking_lot::Mutex::default(),
        });
        let exports = code.link(resources, component)?.exports.clone();
        resources.versions.add(&code);
        if !manifest.triggers.is_empty() && exports.source.is_none() {
            return Err(LoadError::TriggerWithoutSource);
        }
        report.check_chain_events(&manifest)?;

        let name: Arc<str> = manifest.name.as_str().into();
        let usage = PluginUsage::new(&tenant.usage);
        let has_own_slots = manifest.is_slow() && !tenant.limits().strict_http_concurrency;
        let http = is_listed(Import::Http).then(|| http::Access {
            client: if has_own_slots { Arc::new(tenant.http.for_long_calls()) } else { Arc::clone(&tenant.http) },
            limits: Arc::new(tenant.http.limits(&manifest.http)),
            declared: Arc::new(manifest.http.clone()),
            plugin: Arc::clone(&name),
            redactor: Arc::clone(&redactor),
            totals: Arc::clone(&usage.totals),
            sent: 0,
            hint: ErrorHint::default(),
        });
        let program = Program {
            resources: Arc::clone(&self.0.resources),
            name,
            limits: manifest.limits,
            imports: manifest.imports.clone(),
            source_chains: manifest.chains.iter().map(|chain| chain.id).collect(),
            call_gas: manifest.call_gas,
            step_bytes: manifest.state.as_ref().map_or(0, |state| step_bytes(state.bytes)),
            config,
            keyvalue,
            secrets,
            http,
            is_go: report.is_go,
            handles_node_errors: manifest.handles_node_errors,
            redactor,
            code,
            tenant: Arc::clone(&tenant.sandbox),
            needs_many_handles: Arc::default(),
            long_calls: manifest.is_slow().then(|| LongCalls::new(manifest.call_time())),
            usage,
            transactions: Transactions::new(&manifest, grants, report.contract_errors.clone()),
            sources: tenant.options.sources.clone(),
        };
        let (mut descriptor, base) = describe(&program, &report, &manifest).await?;
        if base.is_none() && report.agrees(&manifest) {
            return Err(LoadError::AgreeWithoutBase);
        }
        descriptor.schema = manifest.expand_schema(descriptor.schema, bundle.manifest())?;
        let digest = bundle.digest();
        let plugin = Plugin::new(digest, manifest, descriptor, base, origin, program, exports);
        golden::check(&plugin).await?;
        let manifest = plugin.manifest();
        tracing::info!(plugin = manifest.name, version = manifest.version, %digest, ?origin, "plugin loaded");
        Ok(plugin)
    }

    /// Checks the text of an `avs.toml` as [`Host::load_for`] does in its first step. Runs and compiles nothing.
    /// It needs no key-value store.
    pub fn check_manifest(&self, tenant: &Tenant, manifest: &str, grants: &Grants) -> Result<Manifest, LoadError> {
        let manifest = Manifest::parse(manifest)?;
        capability::check_grants(&manifest, grants)?;
        self.check_limits(tenant, &manifest)?;
        Config::resolve(&manifest, &grants.config)?;
        tenant.options.secrets.listed(&manifest)?;
        Ok(manifest)
    }

    fn resolve_manifest(&self, tenant: &Tenant, manifest: &str, grants: &Grants) -> Result<CheckedManifest, LoadError> {
        let manifest = self.check_manifest(tenant, manifest, grants)?;
        let config = Config::resolve(&manifest, &grants.config)?;
        let keyvalue = if manifest.imports.contains(&Import::Keyvalue) {
            let store = tenant.options.keyvalue.clone().ok_or(LoadError::NoStore)?;
            keyvalue::Access::new(store, manifest.keyvalue)
        } else {
            keyvalue::Access::default()
        };
        let secrets = tenant.options.secrets.listed(&manifest)?;
        Ok(CheckedManifest { manifest, config, keyvalue, secrets })
    }

    fn check_limits(&self, tenant: &Tenant, manifest: &Manifest) -> Result<(), LoadError> {
        let options = &self.0.options;
        let time = manifest.call_time();
        let seconds = time.as_secs() + u64::from(time.subsec_nanos() > 0);
        let max_time = tenant.limits().max_time;
        if manifest.is_slow() && time > max_time {
            return Err(LoadError::LimitNotGranted { limit: "time", wanted: seconds, granted: max_time.as_secs() });
        }
        let max_fuel = manifest.scale_fuel(options.max_fuel);
        for (limit, wanted, granted) in [
            ("fuel", manifest.limits.fuel, max_fuel),
            ("memory-bytes", manifest.limits.memory_bytes, options.max_memory_bytes),
        ] {
            if wanted > granted {
                return Err(LoadError::LimitNotGranted { limit, wanted, granted });
            }
        }
        Ok(())
    }
}
