//! Starts one AVS on this node.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_chain::rewards;
use eigenshift_consensus::Group;
use eigenshift_engine::avs::confirmations::{self, ChoiceError};
use eigenshift_engine::avs::start_block::{with_open_questions, with_reorg_margin};
use eigenshift_engine::avs::succession::Succession;
use eigenshift_engine::logic::versions::BundleStore;
use eigenshift_engine::settings::{deadline_problem, terms_of};
use eigenshift_engine::{AvsHandle, BlsKey, Callbacks, Replica};
use eigenshift_ledger::publishers::{Publishers, threshold_problem};
use eigenshift_ledger::queue::Queue;
use eigenshift_types::{AvsId, NodeId};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::error::{NodeError, directory_error};
use crate::identity::{Predecessor, Record};
use crate::membership::{Applicant, StartOfLedger};
use crate::node::{AvsOptions, Entrance, Inner, Logic};
use crate::recovery::{RecoveryPlan, Role};
use crate::rewards::Earner;
use crate::setup::{AvsSetup, Deadline};
use crate::used_ids::UsedIds;

/// Files and folders in the directory of an AVS.
pub(crate) const GUARD_FILE: &str = "guard.redb";
const EVIDENCE_FILE: &str = "evidence.json";
const SPENDING_FILE: &str = "spending.json";
pub(crate) const PAUSED_FILE: &str = "paused";
const GENESIS_HASH_FILE: &str = "first-block";
pub(crate) const KEYVALUE: &str = "keyvalue.redb";
pub(crate) const BUNDLES: &str = "bundles";
#[cfg(feature = "wasm")]
pub(crate) const STATE: &str = "state";

/// A node lets the leader replace a voter that it has not reached for half of its own `replace-after`, or for this long.
pub(crate) const LONG_ABSENCE: Duration = Duration::from_secs(300);

/// Timeout for reading the chain's genesis block.
const GENESIS_READ_TIMEOUT: Duration = Duration::from_secs(5);

/// The resources that an AVS has open. Close them with [`Inner::close`]: after a mere drop, a file may still be open when the AVS restarts.
#[derive(Default)]
pub(crate) struct AvsResources {
    #[cfg(feature = "wasm")]
    pub bundles: Option<Arc<crate::plugins::BundleFiles>>,
    pub group: Option<Group>,
    pub replica: Option<Replica>,
    pub handle: Option<AvsHandle>,
}

impl AvsResources {
    /// Creates resources that consist of only a Raft group.
    pub fn of(group: Group) -> Self {
        Self { group: Some(group), ..Self::default() }
    }

    pub fn handle(&self) -> Option<&AvsHandle> {
        self.handle.as_ref()
    }

    #[cfg(feature = "wasm")]
    fn keyvalue(&self) -> Option<eigenshift_plugin::KeyValueStore> {
        self.bundles.as_ref()?.keyvalue()
    }

    /// Resolves with the reason once one of the AVS's databases has a disk failure.
    pub fn disk_failure(&self) -> impl Future<Output = String> + Send + use<> {
        let failures = self.handle.iter().map(AvsHandle::guard_failure);
        #[cfg(feature = "wasm")]
        let failures = failures.chain(self.keyvalue().map(|store| store.failure()));
        let failures: Vec<_> = failures.collect();
        async move {
            let mut waiting: FuturesUnordered<_> = failures.into_iter().map(reason).collect();
            while let Some(reason) = waiting.next().await {
                if let Some(reason) = reason {
                    return reason;
                }
            }
            std::future::pending().await
        }
    }

    /// Stops everything as a crash would.
    pub fn kill(&self) {
        if let Some(handle) = &self.handle {
            handle.stop();
        }
        if let Some(group) = &self.group {
            group.kill();
        }
    }
}

/// Waits for a disk failure and returns its reason. Returns `None` if the file is closed first.
pub(crate) async fn reason(mut failure: watch::Receiver<Option<String>>) -> Option<String> {
    failure.wait_for(Option::is_some).await.ok()?.clone()
}

pub(crate) fn unusable_files(avs: &AvsId, why: &str) -> String {
    format!("the files of {avs} can no longer be used: {why}; repair the disk or free up space, then restart the node")
}

fn choice_failed(error: ChoiceError) -> NodeError {
    match error {
        ChoiceError::OutlastsDeadline => NodeError::Settings(
            "the plugin's events must wait for finality, which takes longer than `deadline`: raise it, or set `confirmations` and accept \
             answers from orphaned blocks",
        ),
        error => NodeError::Chain(format!("cannot choose `confirmations`: {error}")),
    }
}

/// The AVS's logic, and the store with its other versions. Native logic has no such store.
struct LoadedLogic {
    callbacks: Arc<dyn Callbacks>,
    bundles: Option<Arc<dyn BundleStore>>,
}

/// What decides how a node gets into its cluster.
struct Entry<'a> {
    entrance: &'a Entrance,
    known: Option<Record>,
    /// The node's role in a recovery that it has not finished. It overrides `entrance`.
    recovery: Option<&'a Role>,
    captured_head: Option<u64>,
    /// This and the following fields apply to a cluster that the node bootstraps.
    deadline: Deadline,
    takes_open_questions: bool,
    chooses_confirmations: bool,
    publisher_threshold: u32,
}

/// The start of one AVS.
pub(crate) struct Start {
    pub node: Arc<Inner>,
    /// Whether an AVS that left its cluster rejoins it.
    pub rejoin: bool,
    pub cancel: CancellationToken,
}

impl Start {
    /// Awaits `work`, which may take arbitrarily long, unless the start is cancelled first. Never use this for work that opens files: they
    /// would stay open.
    pub async fn unless_cancelled<T>(&self, work: impl Future<Output = Result<T, NodeError>>) -> Result<T, NodeError> {
        tokio::select! {
            done = work => done,
            () = self.cancel.cancelled() => Err(NodeError::Cancelled),
        }
    }

    /// Starts an AVS. After an error, the caller must close `resources`.
    #[eigenshift_env::boxed]
    pub async fn run(&self, setup: AvsSetup, resources: &mut AvsResources) -> Result<(AvsHandle, Record), NodeError> {
        let AvsSetup {
            options,
            cluster_id,
            raft_urls,
            settings_pause,
            statement,
            events_only,
            min_threshold,
            cluster_settings: _,
            deadline,
            takes_open_questions,
            chooses_confirmations,
            first_bundle,
            publisher_threshold,
            cluster_publisher_threshold,
            source_chains,
            retired_keys,
            rewards_coordinator,
            #[cfg(feature = "wasm")]
            plugin_limits,
        } = setup;
        let chains: Vec<_> = source_chains.values().chain(&options.source).chain([&options.chain]).cloned().collect();
        self.node.totals.add_chains(&options.service.avs, chains);
        #[cfg(not(feature = "wasm"))]
        drop(source_chains);
        let node = &*self.node;
        let directory = node.directory(&options.service.avs);
        let folder = directory.clone();
        let plan = node.disk(move |env| RecoveryPlan::read(env, &folder)).await?;
        let captured_head = plan.as_ref().and_then(|plan| plan.captured_head);
        let known = self.read_previous_record(&options, plan.as_ref()).await?;
        // After a recovery, the configured cluster id may still be that of the predecessor cluster.
        let pending =
            plan.as_ref().filter(|plan| known.as_ref().is_some_and(|known| known.cluster == plan.predecessor));
        let cluster_id = match pending.map(|plan| &plan.role) {
            Some(Role::Join { cluster, .. }) => Some(*cluster),
            Some(Role::Bootstrap(_)) => None,
            None => cluster_id.filter(|id| plan.as_ref().is_none_or(|plan| plan.predecessor != *id)),
        };
        self.check_chain(&options, known.as_ref().is_some_and(|record| !record.removed)).await?;
        let source = options.source.clone().unwrap_or_else(|| Arc::clone(&options.chain));
        let data_dir = node.options.data_dir.clone();
        let avs = options.service.avs.clone();
        let used = node.disk(move |env| UsedIds::read(env, &data_dir, &avs)).await?;
        let applicant = Applicant {
            env: &node.env,
            service: &options.service,
            chain: options.chain.as_ref(),
            source: source.as_ref(),
            wallet: options.wallet.as_ref(),
            node_key: &node.key,
            statement: statement.as_ref(),
            previous: known.as_ref().map(|previous| (previous.cluster, previous.node)),
            used: &used,
            urls: &node.urls,
            cluster_id,
        };
        let LoadedLogic { callbacks, bundles } = match options.logic {
            Logic::Native(callbacks) => LoadedLogic { callbacks, bundles: None },
            Logic::NativeVersions { first, others } => LoadedLogic { callbacks: first, bundles: Some(others) },
            #[cfg(feature = "wasm")]
            Logic::Plugin(plugin) => {
                let is_member = pending.is_some() || known.as_ref().is_some_and(|record| !record.removed);
                let chain = Arc::clone(&options.chain);
                self.load_plugin(
                    &options.service,
                    chain,
                    source_chains,
                    (*plugin, plugin_limits.unwrap_or_default()),
                    is_member,
                    resources,
                )
                .await?
            }
        };
        let entry = Entry {
            entrance: &options.entrance,
            known,
            recovery: pending.map(|plan| &plan.role),
            captured_head,
            deadline,
            takes_open_questions,
            chooses_confirmations,
            publisher_threshold: cluster_publisher_threshold,
        };
        let record = self.enter_cluster(&applicant, callbacks.as_ref(), entry).await?;
        applicant.check_cluster(record.cluster)?;
        let (group, replica) = self.start_group(&record, used.clone(), &raft_urls, resources).await?;
        if let Some(start) = record.start.clone() {
            let ledger = node.ledger(&record, &replica, &group);
            let (queue, publication, threshold) = match plan.map(|plan| plan.role) {
                Some(Role::Bootstrap(succession)) => {
                    (succession.queue, succession.publication, succession.publisher_threshold)
                }
                _ => (
                    Queue { deadline_ms: deadline.millis(&start.settings), ..Queue::default() },
                    None,
                    Some(cluster_publisher_threshold).filter(|threshold| *threshold > 1),
                ),
            };
            self.unless_cancelled(applicant.start_ledger(&record, &ledger, start, queue, publication, threshold))
                .await?;
        }
        let chain_id = source.chain_id();
        let coordinator = rewards_coordinator.or(rewards::rewards_coordinator(chain_id));
        if let Some((coordinator, set)) = coordinator.zip(options.entrance.registry().operator_set()) {
            let earner = Earner { chain_id, coordinator, set, operator: options.wallet.address() };
            node.totals.add_rewards(&options.service.avs, Arc::clone(&source), earner);
        }
        // The successor of a lost majority has its settings from the predecessor's ledger.
        let has_chosen_terms = record.epoch.0 == 0 || captured_head.is_some();
        let engine = eigenshift_engine::AvsOptions {
            service: options.service,
            identity: record.identity(),
            node_key: Arc::clone(&node.key),
            bls: options.bls,
            retired_keys,
            registry: options.entrance.registry(),
            min_threshold,
            chosen_terms: record.start.as_ref().filter(|_| has_chosen_terms).map(|start| terms_of(&start.settings)),
            sender: options.transactions.sender.unwrap_or_else(|| options.wallet.clone()),
            wallet: options.wallet,
            chain: options.chain,
            source,
            callbacks,
            bundles,
            publishers: Publishers { accounts: options.publishers, threshold: publisher_threshold },
            first_bundle,
            urls: node.urls.clone(),
            group: group.clone(),
            replica,
            guard: directory.join(GUARD_FILE),
            evidence: directory.join(EVIDENCE_FILE),
            spending: directory.join(SPENDING_FILE),
            max_spending: options.transactions.max_per_day,
            directory,
            settings_pause,
            statement,
            fresh: !record.guarded,
            timers: options.timers,
            events_only,
            timeouts: node.options.timeouts,
            host: node.services.clone(),
            bls_pool: node.bls_pool.clone(),
            io_pool: node.io_pool.clone(),
        };
        let handle = eigenshift_engine::avs::start(&node.env, engine).await?;
        resources.handle = Some(handle.clone());
        node.totals.add_handle(&handle);
        // The signing guard exists now. The next start must find it.
        let record = Record { guarded: true, start: None, ..record };
        node.write_record(&record.service.avs, &record).await?;
        Ok((handle, record))
    }

    /// Returns the record of the membership that the node has, or else bootstraps or joins a cluster.
    async fn enter_cluster(
        &self,
        applicant: &Applicant<'_>,
        logic: &dyn Callbacks,
        entry: Entry<'_>,
    ) -> Result<Record, NodeError> {
        let Entry {
            entrance,
            known,
            recovery,
            captured_head,
            deadline,
            takes_open_questions,
            chooses_confirmations,
            publisher_threshold,
        } = entry;
        // The new node inherits the previous node's signing guard even if the contracts changed, because an AVS may return to its previous
        // contracts.
        let predecessor = known.as_ref().map(|previous| Predecessor { node: previous.node, guarded: previous.guarded });
        Ok(match (known, recovery, entrance) {
            (Some(record), ..) if !record.removed => record,
            (_, Some(Role::Bootstrap(succession)), _) => {
                let Succession { epoch, settings, bundle_digest, start_block, .. } = succession.as_ref().clone();
                // Logic that submits nothing cannot tell which of the earlier questions are answered.
                let skipped = captured_head.filter(|_| logic.submission().is_none());
                let start_block = skipped.map_or(start_block, |head| head.saturating_add(1));
                let bootstrap = applicant.bootstrap(StartOfLedger { settings, bundle_digest, start_block });
                Record { predecessor, epoch, ..self.unless_cancelled(bootstrap).await? }
            }
            (_, Some(Role::Join { url, registry, .. }), _) => Record {
                predecessor,
                ..self.unless_cancelled(applicant.join(std::slice::from_ref(url), *registry)).await?
            },
            (Some(previous), None, Entrance::Found { .. }) if previous.service == *applicant.service => {
                return Err(NodeError::FoundedBefore);
            }
            (_, None, Entrance::Found { settings, start_block }) => {
                if let Some(why) = deadline_problem(settings, deadline.millis(settings)) {
                    return Err(NodeError::Settings(why));
                }
                if let Some(why) = threshold_problem(settings, publisher_threshold) {
                    return Err(NodeError::Settings(why));
                }
                let mut settings = settings.as_ref().clone();
                let deadline_ms = deadline.millis(&settings);
                if chooses_confirmations {
                    let wait =
                        confirmations::for_logic(applicant.chain, applicant.service.chain_id, logic, deadline_ms);
                    settings.confirmations =
                        self.unless_cancelled(wait.map(|wait| wait.map_err(choice_failed))).await?;
                }
                let mut start_block = *start_block;
                if takes_open_questions {
                    let env = &self.node.env;
                    let search =
                        with_open_questions(env, applicant.chain, logic, applicant.service, deadline_ms, start_block);
                    start_block = self.unless_cancelled(search.map(Ok)).await?;
                }
                let margin = with_reorg_margin(applicant.chain, logic, start_block);
                let start = StartOfLedger {
                    settings,
                    bundle_digest: logic.bundle_digest(),
                    start_block: self.unless_cancelled(margin.map(Ok)).await?,
                };
                let block = start.start_block;
                tracing::info!("the cluster answers no question from before block {block}: see `start-block`");
                Record { predecessor, ..self.unless_cancelled(applicant.bootstrap(start)).await? }
            }
            (_, None, Entrance::Join { urls, registry }) => {
                Record { predecessor, ..self.unless_cancelled(applicant.join(urls, *registry)).await? }
            }
        })
    }

    /// Persists the membership, then starts its Raft group.
    async fn start_group(
        &self,
        record: &Record,
        used: UsedIds,
        raft_urls: &BTreeMap<NodeId, String>,
        resources: &mut AvsResources,
    ) -> Result<(Group, Replica), NodeError> {
        let node = &*self.node;
        node.write_record(&record.service.avs, record).await?;
        let cluster = record.cluster;
        let id = record.node;
        node.disk(move |env| used.add(env, cluster, id)).await?;
        node.inherit_guard(&node.directory(&record.service.avs), record).await?;
        let replica = Replica::default();
        let group = node.start_group(record, &replica).await?;
        group.peers().redirect(raft_urls);
        resources.group = Some(group.clone());
        resources.replica = Some(replica.clone());
        node.check_reversion(record, &group).await?;
        Ok((group, replica))
    }

    /// Returns the membership record from a previous start. Fails if the AVS must not start from that record.
    async fn read_previous_record(
        &self,
        options: &AvsOptions<BlsKey>,
        plan: Option<&RecoveryPlan>,
    ) -> Result<Option<Record>, NodeError> {
        let known = self.node.read_record(&options.service.avs).await?;
        let Some(record) = &known else { return Ok(None) };
        if record.service != options.service && !record.erased {
            return Err(NodeError::OtherRecord);
        }
        if plan.is_some_and(|plan| plan.predecessor == record.cluster) {
            return self.node.leave_predecessor(&options.service.avs, record.clone()).await.map(Some);
        }
        match (record.removed, record.erased) {
            (false, _) => Ok(known),
            (true, false) => Err(NodeError::Removed { node: record.node }),
            (true, true) if self.rejoin => Ok(known),
            (true, true) => Err(NodeError::Left),
        }
    }

    /// Fails if the chain's genesis block has changed since the AVS first started. A development chain that was reset has the same id, but
    /// none of the blocks that the cluster knows.
    async fn check_chain(&self, options: &AvsOptions<BlsKey>, is_resuming: bool) -> Result<(), NodeError> {
        let first = options.chain.header_by_number(0);
        // If the endpoint does not reply, assume that the chain is the same.
        let Some(Ok(Some(first))) = self.node.env.timeout(GENESIS_READ_TIMEOUT, first).await else { return Ok(()) };
        let avs = &options.service.avs;
        let hash = format!("{}\n", first.block.hash);
        let directory = self.node.directory(avs);
        let written = hash.clone();
        let known = self.node.disk(move |env| {
            let path = directory.join(GENESIS_HASH_FILE);
            let failed = |error: std::io::Error| directory_error(&path, &error);
            let known = env.disk.read(&path, 1024).map_err(failed)?;
            if known.is_none() || !is_resuming {
                env.disk.create_dir_all(&directory).map_err(failed)?;
                env.disk.write_atomic(&path, written.as_bytes()).map_err(failed)?;
            }
            Ok(known)
        });
        match known.await? {
            Some(known) if is_resuming && known != hash.as_bytes() => {
                Err(NodeError::OtherChain(options.chain.chain_id(), avs.clone()))
            }
            _ => Ok(()),
        }
    }

    #[cfg(feature = "wasm")]
    async fn load_plugin(
        &self,
        service: &eigenshift_types::Service,
        chain: Arc<dyn eigenshift_chain::Chain>,
        source_chains: crate::plugins::SourceChains,
        (mut options, limits): (crate::plugins::PluginOptions, eigenshift_plugin::TenantLimits),
        is_member: bool,
        resources: &mut AvsResources,
    ) -> Result<LoadedLogic, NodeError> {
        let node = &*self.node;
        node.open_granted_keyvalue(&service.avs, &options.grants, &mut options.provided).await?;
        let files = Arc::new(crate::plugins::BundleFiles::new(node, service.clone(), chain, source_chains, &options));
        files.set_limits(limits);
        resources.bundles = Some(Arc::clone(&files));
        let loading = async {
            let mut retries = crate::load_failure::Retries::default();
            loop {
                let permit = node.plugins.permit_to_load().await?;
                let started = files.start(options.bundle.clone(), is_member).await;
                drop(permit);
                let Err(NodeError::Plugin(error)) = started else { return started };
                if !retries.back_off(node.env.clock.as_ref(), &error).await {
                    return Err(NodeError::Plugin(error));
                }
            }
        };
        let callbacks = self.unless_cancelled(Box::pin(loading)).await?;
        Ok(LoadedLogic { callbacks, bundles: Some(files) })
    }
}
