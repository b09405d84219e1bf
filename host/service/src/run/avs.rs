//! Turns an AVS's section of the configuration into the options with which the node starts it.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use crate::config::ClusterConfig;
use async_trait::async_trait;
use eigenshift_chain::{Chain, Endpoints, EthereumChain};
use eigenshift_engine::avs::confirmations::for_contract;
use eigenshift_engine::http::HttpClient;
use eigenshift_engine::logic::base::Binding;
use eigenshift_engine::settings::ContractTerms;
use eigenshift_env::json_file::JsonFile;
use eigenshift_env::{Env, Pool};
use eigenshift_node::{
    AvsOptions, AvsSetup, BlsKey, JoinMode, Logic, NodeError, PluginOptions, Provided, Publishers, Source,
    TransactionOptions,
};
use eigenshift_plugin::egress::{Host, Target};
use eigenshift_plugin::{Manifest, TenantLimits, TenantOptions};
use eigenshift_types::{AvsId, Registry, U256};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::files::AvsFiles;
use super::{secrets, start_block};
use crate::block_time::BlockTime;
use crate::config::{self, AvsConfig, has_run, provided};
use crate::operator::{Operator, OperatorKey, log_progress, sorted};
use crate::upkeep::{DEFAULT_LIMIT_WEI, Upkeep};
use crate::{ServiceError, source_chains};

/// What all AVSs of the node share.
#[derive(Clone)]
pub(super) struct SharedContext {
    pub(super) endpoints: Endpoints,
    pub(super) env: Env,
    /// Threads that may block on files.
    pub(super) files: Pool,
    /// URL of the node's public HTTP API.
    pub(super) http_url: String,
    /// Hosts of the node's URLs. Plugins must not reach them.
    pub(super) own_hosts: Vec<Host>,
    pub(super) data_dir: PathBuf,
    /// The AVSs whose clusters this process bootstraps.
    pub(super) bootstrap: Arc<Mutex<BTreeSet<AvsId>>>,
    /// Held while an operator registers, so that registrations run sequentially.
    pub(super) registering: Arc<tokio::sync::Mutex<()>>,
    /// Tells [`crate::channel::follow_all`] of each AVS that starts, or whose configuration is reread.
    pub(super) starts: mpsc::UnboundedSender<AvsConfig>,
    pub(super) upkeeps: mpsc::UnboundedSender<Upkeep>,
}

/// Returns the hosts of the node's URLs. They are deduplicated, because they are resolved for every HTTP request that a plugin sends.
pub(crate) fn own_hosts(raft_url: &str, http_url: &str) -> Vec<Host> {
    if raft_url == eigenshift_types::join::OUTBOUND_RAFT_URL {
        return Vec::new();
    }
    let host = |url| Target::of(url).map(|(target, _)| target.host).ok();
    let mut hosts: Vec<Host> = [raft_url, http_url].into_iter().filter_map(host).collect();
    hosts.dedup();
    hosts
}

impl SharedContext {
    /// Connects to `rpc`, which is configured under `key`. Retries transient errors indefinitely.
    async fn connect(
        &self,
        avs: &AvsConfig,
        key: &str,
        rpc: &config::Endpoints,
        chain_id: Option<u64>,
    ) -> Result<EthereumChain, NodeError> {
        let failed = |error| NodeError::Chain(format!("{}: {key}: {error}", avs.id));
        let (rpc, options) = tokio::task::block_in_place(|| avs.connection(rpc, chain_id)).map_err(failed)?;
        loop {
            match self.endpoints.connect(&rpc, options.clone(), &self.env).await {
                Ok(chain) => return Ok(chain),
                Err(error) if error.is_transient() => {
                    tracing::warn!(avs = %avs.id, "the endpoint in `{key}` is not responding yet: {error}");
                    self.env.clock.sleep(Duration::from_secs(1)).await;
                }
                Err(error) => return Err(failed(error)),
            }
        }
    }
}

/// Returns the options with which the node starts the AVS. Waits until the chain is reachable, and registers the operator if the
/// configuration says so.
async fn avs_options(
    avs: &AvsConfig,
    files: AvsFiles,
    shared: &SharedContext,
) -> Result<AvsOptions<BlsKey>, NodeError> {
    let SharedContext { env, http_url, own_hosts, data_dir, registering, .. } = shared;
    if let (Ok(_), Err(why)) = (Manifest::parse(files.bundle.manifest()), Manifest::parse_new(files.bundle.manifest()))
    {
        let why = format!("{}: {}", avs.manifest.as_ref().unwrap_or(&avs.component).display(), why.without_file());
        // An existing cluster may already have activated this plugin bundle, and its members, including new ones, cannot change the
        // manifest. So the error is fatal only when bootstrapping a new cluster.
        if shared.bootstrap.lock().contains(&avs.id) && !has_run(data_dir, &avs.id) {
            return Err(invalid(why));
        }
        tracing::warn!(avs = %avs.id, "continuing despite an error in the manifest: {why}");
    }
    let chain = shared.connect(avs, "rpc", &avs.rpc, Some(avs.chain_id)).await?;
    let source = match &avs.source_rpc {
        Some(rpc) => Some(shared.connect(avs, "source-rpc", rpc, None).await?),
        None => None,
    };
    // Register only before the AVS runs here for the first time. Later, the operator may have left the AVS on purpose.
    let has_run = has_run(data_dir, &avs.id);
    if !avs.register.is_empty() && !has_run {
        // Two AVSs may have the same account. Their transactions must not use the same nonce.
        let _registering = registering.lock().await;
        let operator = Operator {
            env: env.clone(),
            source: source.clone().unwrap_or_else(|| chain.clone()),
            chain: chain.clone(),
            avs: avs.clone(),
            wallet: files.wallet.clone(),
            key: OperatorKey::Held(files.signing_key.clone()),
            replace_key: false,
            url: http_url.clone(),
            quorums: sorted(avs.register.clone()),
            progress: log_progress,
        };
        if let Err(error) = operator.register("").await {
            tracing::warn!(avs = %avs.id, "the operator is not registered: {error}");
        }
    }
    let is_bootstrap = shared.bootstrap.lock().contains(&avs.id);
    let entrance = if is_bootstrap {
        if !has_run {
            check_no_cluster(avs, env).await?;
            check_registry(source.as_ref().unwrap_or(&chain), avs).await?;
        }
        let block_time = if has_run { None } else { BlockTime::read(&chain).await };
        let cluster = avs.cluster.clone().unwrap_or_default().for_chain(block_time);
        if !has_run {
            cluster.check_new().map_err(invalid)?;
        }
        let configured_start = cluster.start_block;
        let deadline = cluster.deadline();
        let settings = cluster.settings(avs.registry(), avs.curve).map_err(invalid)?;
        let start_block = match configured_start {
            Some(block) if !has_run && block > chain.heads().borrow().block.number => {
                tracing::warn!(avs = %avs.id, "events create no tasks until the chain reaches block {block}: see `start-block`");
                block
            }
            Some(block) => block,
            None => {
                let head = chain.head().await.map_err(|error| NodeError::Chain(error.to_string()))?;
                if has_run {
                    head.block.number
                } else {
                    let deadline_ms = deadline.millis(&settings);
                    Box::pin(start_block::choose(&chain, env, avs, &files.bundle, deadline_ms, head)).await
                }
            }
        };
        if !has_run
            && let Ok(contract) = ContractTerms::read(&chain, avs.service_manager).await
            && let Some(warning) = contract.warning(&settings.quorums)
        {
            tracing::warn!(avs = %avs.id, "{warning}");
        }
        JoinMode::Found { settings: Box::new(settings), start_block }
    } else {
        JoinMode::Join { urls: avs.join.clone(), registry: avs.registry() }
    };
    let mut provided = files.provided;
    secrets::follow(env, &shared.files, avs, &provided.secrets);
    provided.http.own_hosts.extend_from_slice(own_hosts);
    Ok(AvsOptions {
        service: avs.service(),
        entrance,
        bls: files.signing_key.into(),
        share_bls_key: avs.share_bls_key,
        wallet: files.wallet,
        transactions: TransactionOptions { sender: files.sender, max_per_day: avs.daily_limit() },
        chain: Arc::new(chain),
        source: source.map(|source| Arc::new(source) as Arc<dyn Chain>),
        logic: Logic::Plugin(Box::new(PluginOptions {
            bundle: files.bundle,
            grants: provided::grants(avs),
            approval: avs.bundle_approval,
            provided,
        })),
        publishers: avs.publishers(),
        timers: Vec::new(),
    })
}

/// Extends [`avs_options`] with the less common options, and has the AVS's channel followed. Every start of an AVS passes through here.
pub(super) async fn avs_setup(avs: &AvsConfig, files: AvsFiles, shared: &SharedContext) -> Result<AvsSetup, NodeError> {
    let authorization = files.authorization.clone();
    let retired_keys: Vec<BlsKey> = files.retired_keys.iter().cloned().map(BlsKey::from).collect();
    let upkeep_account = files.upkeep.clone();
    let mut setup = AvsSetup::new(avs_options(avs, files, shared).await?);
    setup.statement = authorization;
    setup.retired_keys = retired_keys;
    setup.cluster_id = avs.cluster_id;
    setup.events_only = avs.events_only;
    setup.min_threshold = avs.cluster.as_ref().and_then(|cluster| cluster.lowest_threshold());
    // A successor has these confirmations only if its terms are reset, and is planned before the plugin is loaded.
    let wait = for_contract(avs.chain_id, Binding::Unbound);
    let block_time = BlockTime::of_network(avs.chain_id);
    let successor = avs.cluster.clone().map(|cluster| cluster.for_chain(block_time).or_confirmations(wait));
    setup.cluster_settings = successor.and_then(|cluster| cluster.settings(avs.registry(), avs.curve).ok());
    setup.deadline = avs.cluster.as_ref().map(|cluster| cluster.new_deadline()).unwrap_or_default();
    setup.takes_open_questions = avs.cluster.as_ref().is_none_or(|cluster| cluster.start_block.is_none());
    setup.chooses_confirmations = !avs.cluster.as_ref().is_some_and(ClusterConfig::has_confirmations);
    setup.raft_urls = avs.raft_urls().map_err(invalid)?;
    setup.settings_pause = avs.settings_pause.map_or(setup.settings_pause, |span| span.0);
    setup.first_bundle = avs.first_bundle;
    setup.publisher_threshold = avs.publisher_threshold();
    setup.cluster_publisher_threshold = avs.cluster.as_ref().map_or(1, |cluster| cluster.publisher_threshold());
    setup.rewards_coordinator = avs.rewards_coordinator;
    setup.plugin_limits = Some(provided::limits(avs));
    setup.source_chains = source_chains::connect(avs, &shared.endpoints, &shared.env).await?;
    // Sending fails only while the node shuts down.
    let _ = shared.starts.send(avs.clone());
    if let Registry::StakeRegistry(set) = avs.registry() {
        let path = shared.data_dir.join("avs").join(avs.id.as_str()).join("upkeep.json");
        let _ = shared.upkeeps.send(Upkeep {
            avs: avs.id.clone(),
            chain: Arc::clone(&setup.options.chain),
            source: Arc::clone(setup.options.source.as_ref().unwrap_or(&setup.options.chain)),
            set,
            operator: setup.options.wallet.address(),
            account: upkeep_account,
            limit: avs.max_upkeep_per_day.map_or(U256::from(DEFAULT_LIMIT_WEI), |limit| limit.0),
            losses: JsonFile { env: shared.env.clone(), pool: shared.files.clone(), path },
        });
    }
    Ok(setup)
}

/// Fails if a node in `join` already belongs to a cluster of the AVS. A second cluster would create duplicate tasks.
async fn check_no_cluster(avs: &AvsConfig, env: &Env) -> Result<(), NodeError> {
    let http = HttpClient::new(env);
    for url in &avs.join {
        let path = format!("/v1/avs/{}/status", avs.id);
        if http.get::<serde::de::IgnoredAny>(url, &path, CLUSTER_PROBE_TIMEOUT).await.is_ok() {
            return Err(NodeError::ClusterExists(avs.id.clone(), url.clone()));
        }
    }
    Ok(())
}

/// Fails if there is no contract at the registry's address, or if the contract could not check certificates on this chain. Otherwise the
/// cluster would create tasks that nobody can certify.
async fn check_registry(chain: &EthereumChain, avs: &AvsConfig) -> Result<(), NodeError> {
    match chain.has_code(avs.registry).await {
        Ok(true) => check_block_numbers(chain, avs).await,
        Ok(false) => Err(NodeError::Chain(format!(
            "{}: there is no contract at `registry` ({}) on chain {}: correct the address or the endpoint",
            avs.id,
            avs.registry,
            chain.chain_id()
        ))),
        Err(error) => Err(NodeError::Chain(error.to_string())),
    }
}

async fn check_block_numbers(chain: &EthereumChain, avs: &AvsConfig) -> Result<(), NodeError> {
    if avs.registry_kind.has_tables() || !chain.has_foreign_block_numbers().await {
        return Ok(());
    }
    Err(NodeError::Chain(format!(
        "{}: contracts on chain {} see another chain's block numbers, as on Arbitrum, so no registry there can check certificates: use \
         another chain for the AVS, and read this one as a source chain; an operator set works here only with your own \
         certificate verifier and table transport",
        avs.id,
        chain.chain_id()
    )))
}

/// Timeout for asking a node in `join` whether it belongs to the AVS's cluster.
const CLUSTER_PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// Supplies an AVS's options from the configuration file. Rereads the file each time, so that the operator can change it while the
/// node runs.
pub(super) struct ConfigSource {
    pub(super) path: PathBuf,
    pub(super) shared: SharedContext,
}

pub(super) fn invalid(error: impl std::fmt::Display) -> NodeError {
    NodeError::Configuration(error.to_string())
}

impl ConfigSource {
    /// Reads an AVS's section of the configuration, and calls `read_extra` on it, for example to read the files that it references. Runs on
    /// a thread of the pool, because reading files and deriving keys block.
    async fn section<T: Send + 'static>(
        &self,
        avs: &AvsId,
        read_extra: impl FnOnce(&AvsConfig) -> Result<T, ServiceError> + Send + 'static,
    ) -> Result<(AvsConfig, T), NodeError> {
        let path = self.path.clone();
        let avs = avs.clone();
        let read_future = self.shared.files.run(move || {
            let config = config::read(&path).map_err(invalid)?;
            let section = config.avss.into_iter().find(|section| section.id == avs);
            let section = section.ok_or(NodeError::NotConfigured(avs))?;
            let extra = read_extra(&section).map_err(invalid)?;
            Ok((section, extra))
        });
        read_future.await.unwrap_or(Err(NodeError::Stopping))
    }

    async fn section_with_files(&self, avs: &AvsId) -> Result<(AvsConfig, AvsFiles), NodeError> {
        let data_dir = self.shared.data_dir.clone();
        self.section(avs, move |section| AvsFiles::read_to_start(section, &data_dir)).await
    }
}

#[async_trait]
impl Source for ConfigSource {
    async fn check(&self, avs: &AvsId) -> Result<(), NodeError> {
        self.section(avs, |_| Ok(())).await.map(drop)
    }

    /// The node calls only [`Self::setup`]. These options could not hold a remote signing key.
    async fn options(&self, avs: &AvsId) -> Result<AvsOptions, NodeError> {
        Err(invalid(format_args!("the options of {avs} are available only as an `AvsSetup`")))
    }

    async fn setup(&self, avs: &AvsId) -> Result<AvsSetup, NodeError> {
        let (section, files) = self.section_with_files(avs).await?;
        avs_setup(&section, files, &self.shared).await
    }

    async fn provided(&self, avs: &AvsId) -> Result<Option<Provided>, NodeError> {
        let read = |section: &AvsConfig| -> Result<TenantOptions, ServiceError> {
            Ok(provided::options(section, provided::secrets(&section.secrets)?)?)
        };
        let (section, mut options) = self.section(avs, read).await?;
        secrets::follow(&self.shared.env, &self.shared.files, &section, &options.secrets);
        options.http.own_hosts.extend_from_slice(&self.shared.own_hosts);
        let source_chains = source_chains::connect(&section, &self.shared.endpoints, &self.shared.env).await?;
        // The follower must trust the same publishers as the AVS.
        let _ = self.shared.starts.send(section.clone());
        let grants = provided::grants(&section);
        let publishers = section.publishers();
        Ok(Some(Provided { grants, options, publishers, first_bundle: section.first_bundle, source_chains }))
    }

    async fn plugin_limits(&self, avs: &AvsId) -> Result<Option<TenantLimits>, NodeError> {
        let (_, limits) = self.section(avs, |section| Ok(provided::limits(section))).await?;
        Ok(Some(limits))
    }

    async fn publishers(&self, avs: &AvsId) -> Result<Option<Publishers>, NodeError> {
        let (_, publishers) = self.section(avs, |section| Ok(section.trusted_publishers())).await?;
        Ok(Some(publishers))
    }

    fn found(&self, avs: &AvsId) {
        self.shared.bootstrap.lock().insert(avs.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plugins_are_kept_from_the_hosts_of_both_urls() {
        let name = |name: &str| Host::Name(name.to_owned());
        let hosts = own_hosts("https://raft.example.org:7101", "http://node.example.org:8101");
        assert_eq!(hosts, [name("raft.example.org"), name("node.example.org")]);
        assert_eq!(own_hosts("https://10.0.0.1:7101", "http://10.0.0.1:8101").len(), 1);
    }
}
