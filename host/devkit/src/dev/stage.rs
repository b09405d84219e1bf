//! The chain and the operators of `eigenshift dev`, and the plugin that they run.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use alloy_sol_types::SolCall;
use eigenshift_chain::ethereum::anvil::{DEVELOPMENT_ACCOUNTS, DEVELOPMENT_KEY};
use eigenshift_chain::{Chain, EmbeddedChain, EmbeddedOptions, Fork, Wallet};
use eigenshift_engine::{AvsHandle, Publication, Triggered};
use eigenshift_env::Env;
use eigenshift_env::files::file_error;
use eigenshift_ledger::command::activation_hash;
use eigenshift_ledger::queue::MAX_DEADLINE_MS;
use eigenshift_ledger::settings::Expiry;
use eigenshift_ledger::{Settings, State};
use eigenshift_node::local::{deploy_registry, register_operators, setup};
use eigenshift_node::{Approval, Curve, Deadline, Logic, OperatorKeys, PluginOptions};
use eigenshift_plugin::egress::Policy;
use eigenshift_plugin::{
    Answers, Grants, Host, HttpPolicy, Import, LoadError, Manifest, Plugin, Roots, Sources, TenantOptions,
};
use eigenshift_types::{Address, B256, Bundle, Bytes};
use tokio::sync::watch::Sender;

use super::DevArgs;
use super::clock::DevClock;
use super::endpoint;
use super::overdue::Overdue;
use super::source_chains::SourceChains;
use crate::author::contract::{Contract, Names, Phase, sender};
use crate::author::project::ProjectBundle;
use crate::author::tasks::Tasks;
use crate::author::{self, AuthorError, RecordedHosts, Schema};
use crate::cluster::{ClusterSpec, LocalCluster, embedded_options, random_operators, shared_plugins};
use crate::demo::contracts::{self, Deployment};
use crate::demo::prices::Prices;
use crate::{Error, note};

const AVS: &str = "dev";

/// Share of the stake that must sign a result, in percent, unless the contract needs more. Two of three operators meet it, so
/// one may disagree.
const THRESHOLD: u8 = 66;

alloy_sol_types::sol! {
    function thresholdPercentage() returns (uint8);
    function responseWindow() returns (uint64);
}

/// Returns `None` if the contract lacks the function.
async fn read<C: SolCall>(chain: &dyn Chain, contract: Address, call: C) -> Option<C::Return> {
    let data = call.abi_encode().into();
    let reply = chain.call(contract, data, chain.head().await.ok()?.block.hash).await.ok()?;
    C::abi_decode_returns_validate(&reply).ok()
}

/// Follows the production checklist's rule that the deadline equals the contract's response window.
fn deadline(args: &DevArgs, window_seconds: Option<u64>) -> Deadline {
    match (args.deadline, window_seconds) {
        (Some(deadline), _) => Deadline::After(deadline),
        (None, Some(seconds @ 1..)) => Deadline::After(Duration::from_secs(seconds.min(MAX_DEADLINE_MS / 1000))),
        (None, _) => Deadline::Default,
    }
}

/// How long the aggregator waits for the last operator's signature after the threshold is met, in milliseconds.
const WINDOW_MS: u64 = 500;

/// The blocks of about three hours. A retry needs its question's block, and all blocks are in memory.
const HISTORY_BLOCKS: u64 = 108_000;

/// A plugin that the operators can run.
pub struct LoadedPlugin {
    pub bundle: Bundle,
    pub manifest: Manifest,
    pub schema: Schema,
    /// Whether the plugin exports `task-source`, and so creates tasks from arbitrary input.
    pub has_source: bool,
    /// Keeps the compiled code in memory, so that the operators need not compile it again.
    _plugin: Plugin,
}

/// The contract that receives the results.
#[derive(Clone, Copy)]
pub enum Target<'a> {
    /// No contract: only the cluster keeps the results.
    Cluster,
    Own(&'a Contract),
    /// The price oracle of the demo, with prices.
    Example(&'a Prices),
}

pub struct Stage {
    pub cluster: LocalCluster,
    /// Its clock ignores the author's advances, which would otherwise end running plugin calls and connections.
    pub real: Env,
    /// Where the AVS's chain is served.
    pub endpoint: SocketAddr,
    pub overdue: Sender<Overdue>,
    host: Host,
    /// Signs each new build.
    publisher: Wallet,
    grants: Grants,
    provided: TenantOptions,
    has_contract: bool,
    /// The fields of the contract's request, if it has the base.
    request_names: Vec<String>,
    source_chains: SourceChains,
    /// Folder for the key-value stores of the builds that this command loads for validation.
    scratch: tempfile::TempDir,
}

impl Stage {
    /// Loads the plugin, deploys the contracts and starts the operators.
    pub async fn start(
        plugin: ProjectBundle,
        tasks: &Tasks,
        target: Target<'_>,
        source_chains: SourceChains,
        args: &DevArgs,
        sources: Option<Arc<dyn Sources>>,
        fork: Fork,
    ) -> Result<(Self, LoadedPlugin), Error> {
        let real = Env::real();
        let clock = Arc::new(DevClock::new(Arc::clone(&real.clock)));
        let env = Env { clock: clock.clone(), ..real.clone() };
        // Always the same account, so that the contracts get the same addresses in each run.
        let owner = sender()?;
        let operators = random_operators(&env, args.operators.into())?;
        let mut accounts: Vec<Address> = operators.iter().map(|operator| operator.wallet.address()).collect();
        accounts.push(owner.address());
        accounts.extend(DEVELOPMENT_ACCOUNTS);
        let options = EmbeddedOptions { history: HISTORY_BLOCKS, ..embedded_options(&env, accounts) };
        let chain = EmbeddedChain::start(options, &env)?;
        // Automine speeds up the deployment.
        chain.set_automine(true).await?;
        let endpoint = endpoint::serve(&real, chain.clone(), endpoint::PORT, Some(clock)).await?;
        note(&format!("chain {} at http://{endpoint}", chain.chain_id()));
        let mut cluster = LocalCluster::new(env.clone(), Arc::new(chain.clone()))?;
        for source_chain in source_chains.start(&env, &owner).await? {
            cluster.add_source_chain(Arc::new(source_chain));
        }
        note(&format!("an account with ether: key 0x{DEVELOPMENT_KEY}"));
        let wants_http = plugin.manifest.imports.contains(&Import::Http);
        let roots = wants_http.then(|| Roots::for_plugin(AVS)).flatten();
        // The plugin may call a service that its author runs on localhost.
        let answers =
            args.recorded.then(|| Arc::new(RecordedHosts::of(tasks).following(&env.clock)) as Arc<dyn Answers>);
        let http = HttpPolicy { roots, addresses: Policy::this_machine(), answers, ..HttpPolicy::default() };
        let mut stage = Self {
            host: author::host(&real)?,
            real,
            endpoint,
            overdue: Sender::new(Overdue::new()),
            publisher: Wallet::random(&env)?,
            grants: Grants { config: tasks.config.clone(), ..Grants::for_author(&plugin.manifest) },
            provided: TenantOptions { keyvalue: None, secrets: tasks.secrets.for_host(), http, sources },
            has_contract: !matches!(target, Target::Cluster),
            request_names: if let Target::Own(contract) = target { contract.request_names() } else { Vec::new() },
            source_chains,
            scratch: tempfile::tempdir().map_err(|error| file_error(&std::env::temp_dir(), error))?,
            cluster,
        };
        // Print this before loading: the first time, it takes many seconds to compile a plugin in JavaScript or Python.
        note("loading the plugin");
        let plugin = stage.load(plugin).await?;
        stage.start_operators(&chain, &owner, operators, target, &plugin, args).await?;
        // Only now, so that the setup is the same for every project.
        chain.set_fork(fork).await?;
        note(&format!("gas prices of {fork:?}"));
        Ok((stage, plugin))
    }

    async fn start_operators(
        &mut self,
        embedded: &EmbeddedChain,
        owner: &Wallet,
        operators: Vec<OperatorKeys>,
        target: Target<'_>,
        plugin: &LoadedPlugin,
        args: &DevArgs,
    ) -> Result<(), Error> {
        let LocalCluster { chain, env, .. } = &self.cluster;
        let owner = setup(chain.as_ref(), env, owner);
        let registry = deploy_registry(&owner, Curve::Bn254).await?;
        let mut names = Names::before_launch();
        let (service_manager, what) = match target {
            Target::Own(contract) => {
                contract.set_up(Phase::Before, embedded, env, &mut names).await?;
                let own = contract.deployment()?;
                (owner.deploy(&own.compiled, &own.arguments).await?, "your contract")
            }
            // The address only identifies the AVS: no transaction is sent to it.
            Target::Cluster => (registry, "you gave no contract"),
            Target::Example(prices) => {
                let oracle = contracts::deploy_oracle(&owner, registry).await?;
                let feeds = contracts::deploy_feeds(&owner, oracle, prices).await?;
                let deployment = Deployment { registry: registry.into(), oracle, feeds };
                if let Some(newest) = prices.rows.last() {
                    contracts::write_row(chain.as_ref(), env, owner.wallet, &deployment, newest).await?;
                }
                (oracle, "the demo's price oracle")
            }
        };
        register_operators(&owner, registry, &operators).await?;
        note(&format!("registry {registry}, service manager {service_manager} ({what})"));
        if let Target::Own(contract) = target {
            let mut names = names.launched(registry, service_manager);
            contract.set_up(Phase::After, embedded, env, &mut names).await?;
            let senders: Vec<Address> = operators.iter().map(|operator| operator.wallet.address()).collect();
            contract.list_senders(&owner, &senders).await?;
            contract.describe_setup(&names).iter().for_each(|line| note(line));
        }
        let mut settings = Settings::recommended(registry);
        if let Some(expiry) = args.expiry {
            settings.expiry = Expiry::Ms(u64::try_from(expiry.as_millis()).unwrap_or(u64::MAX));
        }
        let window_seconds = read(chain.as_ref(), service_manager, responseWindowCall {}).await;
        let threshold = read(chain.as_ref(), service_manager, thresholdPercentageCall {}).await.unwrap_or_default();
        settings.quorums.thresholds = vec![threshold.clamp(THRESHOLD, 100)];
        settings.window_ms = WINDOW_MS;
        settings.publishers = vec![self.publisher.address()];
        let plugin = PluginOptions {
            bundle: plugin.bundle.clone(),
            grants: self.grants.clone(),
            approval: Approval::Unneeded,
            provided: self.provided.clone(),
        };
        let spec = ClusterSpec {
            avs: AVS,
            service_manager,
            settings,
            logic: Box::new(move || Logic::Plugin(Box::new(plugin.clone()))),
            node: shared_plugins(&self.host),
        };
        self.cluster.deadline = deadline(args, window_seconds);
        self.cluster.start(operators, &spec).await?;
        let status = self.node()?.status();
        if let Some(member) = status.state.and(status.members.first()) {
            note(&format!("entries and proofs at {}/v1/avs/{AVS}/state/KEY", member.http_url));
        }
        Ok(())
    }

    /// Loads a plugin as the operators will. An error means that they would refuse it.
    pub async fn load(&self, ProjectBundle { bundle, manifest }: ProjectBundle) -> Result<LoadedPlugin, AuthorError> {
        let keyvalue = author::store(&self.cluster.env, &manifest, self.scratch.path()).await?;
        let tenant = self.host.tenant_with(TenantOptions { keyvalue, ..self.provided.clone() });
        let plugin = self.host.load_for(&tenant, bundle.clone(), &self.grants).await;
        let plugin = plugin.map_err(|error| match error {
            LoadError::SecretMissing { name } => AuthorError::SecretMissing { name },
            error => AuthorError::Load(error),
        })?;
        if plugin.has_task_submission() && !self.has_contract {
            return Err(AuthorError::NeedsContract);
        }
        if manifest.is_slow() {
            self.cluster.allow_long_calls(manifest.call_time());
        }
        let schema = Schema::of(&plugin.descriptor().schema).with_request_names(self.request_names.clone());
        Ok(LoadedPlugin { bundle, manifest, schema, has_source: plugin.has_task_source(), _plugin: plugin })
    }

    /// The first operator's node, through which this command reads the ledger and creates tasks.
    pub fn node(&self) -> Result<&AvsHandle, Error> {
        let first = self.cluster.running().next();
        first.map(|(_, handle)| handle).ok_or(Error::NoOperator)
    }

    /// Waits until `check` holds. It needs no timeout, because whatever stays open becomes overdue.
    pub async fn until(&self, check: impl Fn(&State, &Overdue) -> bool) -> Result<(), Error> {
        let node = self.node()?;
        let mut changes = node.changes();
        let mut updates = self.overdue.subscribe();
        loop {
            changes.borrow_and_update();
            let overdue = updates.borrow_and_update().clone();
            if node.read(|state| check(state, &overdue)) {
                return Ok(());
            }
            let changed = tokio::select! {
                changed = changes.changed() => changed,
                changed = updates.changed() => changed,
            };
            changed.map_err(|_| Error::NodeStopped)?;
        }
    }

    /// Whether new tasks run this bundle.
    pub fn is_active(&self, digest: B256) -> bool {
        self.node().is_ok_and(|node| node.read(|state| state.bundle == digest))
    }

    pub async fn create_task(&self, number: u64, request: Bytes) -> Result<Triggered, Error> {
        let created = self.node()?.request_task(format!("dev-{number}"), request).await;
        created.map_err(Error::Request)
    }

    /// Publishes a plugin, and waits until all operators run it.
    pub async fn replace(&self, plugin: &LoadedPlugin) -> Result<(), Error> {
        let digest = plugin.bundle.digest();
        if self.is_active(digest) {
            return Ok(());
        }
        self.source_chains.check(&plugin.manifest)?;
        let node = self.node()?;
        let sequence = node.read(|state| state.activations);
        let signature = self.publisher.sign_hash(activation_hash(node.service(), digest, sequence))?;
        let proposed =
            node.propose_bundle(plugin.bundle.to_bytes(), Publication { sequence, shadow: None, signature }).await;
        proposed.map_err(Error::Request)?;
        let outcome = |state: &State| {
            if state.bundle == digest {
                return Some(Ok(()));
            }
            let refused = state.bundle_reports.get(&digest)?.refused.values().next()?;
            Some(Err(Error::BundleRefused { reason: refused.clone() }))
        };
        for (number, handle) in self.cluster.running() {
            self.cluster.wait_at(handle, &format!("operator {number} runs the new build"), outcome).await??;
        }
        Ok(())
    }
}
