//! Constructs the parts of one AVS, wires them up, and starts their loops.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use eigenshift_chain::{Chain, Signer};
use eigenshift_consensus::Group;
use eigenshift_env::coalescer::Coalescer;
use eigenshift_env::json_file::JsonFile;
use eigenshift_env::{Env, Pool};
use eigenshift_ledger::{Publishers, State};
use eigenshift_types::{Amount, B256, CollectTree, Identity, NodeKey, Service, SignedJoin};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::Span;

use super::join::{Joins, Urls};
use super::urls::{self, NewUrls};
use super::{AvsHandle, HostServices, demand, reversion};
use crate::applications::intake::Intake;
use crate::authority::contract::Contract;
use crate::authority::keys::{SigningKey, SigningKeys};
use crate::authority::pins::{Pins, Start};
use crate::authority::terms::Terms;
use crate::authority::trust::Trust;
use crate::authority::{Authority, Sources};
use crate::bundles::shadow::{self, Shadows};
use crate::bundles::{Bundles, activate, disagreements};
use crate::chain::delegations::Delegations;
use crate::chain::operator_sets::OperatorSets;
use crate::chain::operator_sets::tables::TableStore;
use crate::context::applications::ApplicationTasks;
use crate::context::finality::FinalAnswers;
use crate::context::members::known_accounts;
use crate::context::slow::SlowWork;
use crate::context::trial::Trial;
use crate::context::{AvsContext, Timeouts};
use crate::diagnosis::findings::Findings;
use crate::health::{Health, impeach, inbound, judge, reach};
use crate::leader::{membership, stake, work};
use crate::logic::long_calls::LongCalls;
use crate::logic::long_calls::store::ResultStore;
use crate::logic::refusals::Refusals;
use crate::logic::versions::{BundleStore, LoadedVersions};
use crate::logic::{Callbacks, Timer};
use crate::outbox::spending::Spending;
use crate::outbox::{Outbox, manager, reorgs};
use crate::peers::screen::LedgerScreen;
use crate::questions::backlog::Backlog;
use crate::questions::{Queue, driver, intake, tally};
use crate::replication::ledger::LedgerClient;
use crate::replication::replica::Replica;
use crate::results::reader::ResultReader;
use crate::settings::Ballot;
use crate::settings::terms::{self, releases};
use crate::shared_map::{MapKeeper, keeper};
use crate::signing::bls_key::BlsKey;
use crate::signing::evidence::{EvidenceError, EvidenceStore};
use crate::signing::guard::{Guard, GuardError, Owner};
use crate::tasks::aggregate::certify::Certifier;
use crate::tasks::aggregate::collect::Collector;
use crate::tasks::certificates::new_certificates::NewCertificates;
use crate::tasks::create::TaskCreator;
use crate::tasks::observe::service::ObservationService;
use crate::tasks::respond::deliver::ResponseSender;
use crate::tasks::respond::repeats::Repeats;
use crate::tasks::respond::{Responder, prune, release};
use crate::tasks::runner::Runner;
use crate::tasks::signer::batch_signer::BatchSigner;
use crate::tasks::submit::Submitter;
use crate::tasks::submit::batch::Batcher;
use crate::tasks::suspects;
use crate::tasks::validate::origin::OriginChecker;
use crate::tasks::verify::audit::Audit;
use crate::tasks::verify::endings::EndingApprover;
use crate::telemetry::answers::Answers;
use crate::telemetry::counters::Counters;
use crate::telemetry::history::Recorder;

/// How long an aggregator defers signature verification while it waits for enough responses for a certificate. One aggregate signature
/// check then covers all of them, which saves a small cluster a tenth of its CPU time. No certificate waits for this delay. It
/// exceeds the spread between the responses of loaded or distant operators.
const VERIFY_DELAY: Duration = Duration::from_millis(250);

/// The inputs of [`start`].
pub struct AvsOptions {
    pub service: Service,
    pub identity: Identity,
    pub node_key: Arc<NodeKey>,
    /// The operator's BLS key for this AVS.
    pub bls: BlsKey,
    /// Its former keys, for the tasks whose operator sets still list them.
    pub retired_keys: Vec<BlsKey>,
    /// The registry that the operator configured. Only its stakes count, and a key signs only in its domain.
    pub registry: eigenshift_types::Registry,
    /// The lowest threshold in percent that a new member pins if the contract states none.
    pub min_threshold: Option<u8>,
    /// The terms of a cluster that this node has just bootstrapped, if its operator has chosen them. They replace the pinned ones.
    pub chosen_terms: Option<Terms>,
    /// The operator's account.
    pub wallet: Arc<dyn Signer>,
    /// The account that signs transactions. It may be the operator's.
    pub sender: Arc<dyn Signer>,
    pub chain: Arc<dyn Chain>,
    /// The chain on which operators register with EigenLayer. Usually the same as `chain`.
    pub source: Arc<dyn Chain>,
    pub callbacks: Arc<dyn Callbacks>,
    /// The store of plugin bundles on this node's disk, which provides other versions of the logic. None for native logic.
    pub bundles: Option<Arc<dyn BundleStore>>,
    /// Trusted publishers: this node runs bundles that enough of them signed, in addition to the bundle that the operator configured.
    pub publishers: Publishers,
    /// One more trusted bundle: the cluster's first, which no publisher signed. Its permissions are still reviewed.
    pub first_bundle: Option<B256>,
    /// How other members reach this node.
    pub urls: Urls,
    /// A join authorization that the operator signed in a wallet. The engine uses it only to publish new URLs.
    pub statement: Option<SignedJoin>,
    /// The running Raft group.
    pub group: Group,
    /// The state machine that the group writes to.
    pub replica: Replica,
    /// The file of the signing guard (slashing protection).
    pub guard: PathBuf,
    /// File for the evidence against operators that signed conflicting responses.
    pub evidence: PathBuf,
    /// Whether this node has just become a member. If false, a missing signing guard file is an error.
    pub fresh: bool,
    /// File that records the daily cost of the AVS's transactions.
    pub spending: PathBuf,
    /// The daily limit on the cost of the AVS's transactions.
    pub max_spending: Amount,
    /// Directory for the AVS's other small files.
    pub directory: PathBuf,
    /// Cooldown after a change of the cluster settings, during which this node does not sign another change.
    pub settings_pause: Duration,
    /// Timers from this node's own configuration.
    pub timers: Vec<Timer>,
    /// Whether only contract events create tasks. If true, the node does not sign other tasks, and rejects manual triggers while it is the
    /// leader.
    pub events_only: bool,
    pub timeouts: Timeouts,
    pub host: HostServices,
    /// Threads for curve arithmetic.
    pub bls_pool: Pool,
    /// Threads for blocking disk I/O.
    pub io_pool: Pool,
}

/// Why an AVS did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Guard(#[from] GuardError),
    #[error(transparent)]
    Evidence(#[from] EvidenceError),
    #[error("the BLS thread pool has stopped: the host is shutting down")]
    Closed,
}

/// Starts the loops of one AVS. Their log lines belong to the caller's tracing span.
#[eigenshift_env::boxed]
pub async fn start(env: &Env, options: AvsOptions) -> Result<AvsHandle, StartError> {
    let AvsOptions { service, identity, node_key, replica, group, bls, wallet, sender, host, io_pool, .. } = options;
    let owner = Owner { node: identity.node, key: node_key.public() };
    let guard_env = env.clone();
    let guard_path = options.guard;
    let guard_service = service.clone();
    let fresh = options.fresh;
    let head = Some(options.chain.heads().borrow().block.number).filter(|_| identity.epoch.0 > 0);
    let open_file = move || Guard::open_at(&guard_env, &guard_path, owner, guard_service, fresh, head);
    let guard = io_pool.run(open_file).await.map_err(|_| GuardError::Closed)??;
    if !group.check_guard(guard.writes()).await {
        return Err(GuardError::Closed.into());
    }
    guard.watch_recovery(group.recovery());
    let contract = Contract::new(env.clone(), Arc::clone(&options.chain), service.service_manager);
    let pins =
        Pins::new(env.clone(), guard.clone(), io_pool.clone(), contract, options.settings_pause, options.min_threshold);
    // A new member has its ledger from the leader. Any other node's first start with this release pins what it has stored.
    let unsigned = |state: &State| {
        releases(state).into_iter().filter_map(|(bundle, signed)| signed.is_none().then_some(bundle)).collect()
    };
    let stored =
        replica.read(|state| Some((Terms::from(state.settings.as_ref()?), unsigned(state)))).filter(|_| !fresh);
    let chosen = options.chosen_terms.map(|terms| Start::Chosen { terms, is_successor: identity.epoch.0 > 0 });
    pins.load(chosen.unwrap_or(Start::Stored(stored))).await?;
    let evidence_env = env.clone();
    let evidence_path = options.evidence;
    let open_file = move || EvidenceStore::open(&evidence_env, &evidence_path);
    let evidence = Arc::new(io_pool.run(open_file).await.map_err(|_| GuardError::Closed)??);
    let account = wallet.address();
    let key = bls.clone();
    let retired = options.retired_keys;
    let identify = move || {
        let identify = |key| SigningKey::new(key, account);
        SigningKeys { current: identify(key), retired: retired.into_iter().map(identify).collect() }
    };
    let keys = options.bls_pool.run(identify).await.map_err(|_| StartError::Closed)?;
    let file = |path| JsonFile { env: env.clone(), pool: io_pool.clone(), path };
    let sender_account = host.account(service.chain_id, sender.address());
    let started_with = options.callbacks.bundle_digest();
    let is_fallback = options.bundles.as_ref().is_some_and(|store| store.starts_with_fallback());
    let configured = (!is_fallback).then_some(started_with);
    let deadline_replica = replica.clone();
    let table_store = TableStore {
        env: env.clone(),
        pool: io_pool.clone(),
        directory: options.directory.join("tables"),
        deadline_ms: Box::new(move || deadline_replica.read(State::deadline_ms)),
    };
    let source = options.source;
    let hinting_replica = replica.clone();
    let hints = Box::new(move || hinting_replica.read(known_accounts));
    let chain = options.chain;
    let registry = options.registry;
    let sources = Sources {
        env: env.clone(),
        service: service.clone(),
        registry,
        identity,
        account,
        events_only: options.events_only,
        chain: Arc::clone(&chain),
        guard: guard.clone(),
        // A loaded version runs without further checks, and only the ledger can tell who signed a fallback.
        versions: Arc::new(if is_fallback {
            LoadedVersions::default()
        } else {
            LoadedVersions::new(options.callbacks)
        }),
        delegations: Arc::new(Delegations::new(
            env.clone(),
            Arc::clone(&source),
            service.clone(),
            identity.cluster,
            registry,
        )),
        operator_sets: Arc::new(OperatorSets::new(
            env.clone(),
            Arc::clone(&chain),
            source,
            registry,
            hints,
            table_store,
        )),
        events: Arc::default(),
        bls_pool: options.bls_pool.clone(),
        io_pool: io_pool.clone(),
    };
    let trust = Trust {
        publishers: options.publishers,
        first_bundle: options.first_bundle,
        configured: configured.into_iter().collect_tree(),
    };
    let result_store =
        ResultStore { env: env.clone(), pool: io_pool.clone(), directory: options.directory.join("results") };
    let saved_results = result_store.read().await;
    let stop = CancellationToken::new();
    let ctx = Arc::new(AvsContext {
        env: env.clone(),
        service,
        registry,
        identity,
        account,
        operator_id: keys.current.id,
        ledger: LedgerClient::new(replica.clone(), group.clone(), env.clone(), node_key, identity),
        group,
        trial: Trial::default(),
        operator_sets: Arc::clone(&sources.operator_sets),
        delegations: Arc::clone(&sources.delegations),
        versions: Arc::clone(&sources.versions),
        events: Arc::clone(&sources.events),
        authority: Authority::new(sources, keys, pins, trust),
        chain,
        guard,
        bls_pool: options.bls_pool,
        io_pool: io_pool.clone(),
        timeouts: options.timeouts,
        events_only: options.events_only,
        first_seen: Mutex::default(),
        fee_hold: Mutex::default(),
        final_answers: FinalAnswers::default(),
        refusals: Refusals::default(),
        findings: Findings::default(),
        history: Recorder::default(),
        application_tasks: ApplicationTasks::default(),
        counters: Counters::default(),
        unrepeated_scans: AtomicU64::new(0),
        is_idle: AtomicBool::new(false),
        runnable: tokio::sync::OnceCell::new(),
        slow: SlowWork::default(),
        long_calls: LongCalls::new(env.clone(), stop.clone(), saved_results),
        stop,
    });

    // Before any loop can pin terms.
    reversion::record(&ctx).await?;

    let spending = Spending::open(file(options.spending), options.max_spending, sender.address()).await;
    let outbox = Arc::new(Outbox::new(ctx.clone(), sender.clone(), sender_account, spending));
    let health = Arc::new(Health::new(ctx.clone(), host.peer_heads));
    let ballot = Ballot::open(ctx.clone(), file(options.directory.join("settings.json")), options.settings_pause).await;
    let bundles = Arc::new(Bundles {
        ctx: ctx.clone(),
        store: options.bundles,
        configured,
        started_with,
        waiting: Mutex::default(),
        shadows: Shadows::new(),
        reason: Mutex::default(),
        failure: Mutex::default(),
        readings: Mutex::default(),
    });
    let aggregation_options = eigenshift_aggregation::Options {
        concurrency: env.threads.cores(),
        batch_delay: VERIFY_DELAY,
        ..Default::default()
    };
    let (aggregation, events) = eigenshift_aggregation::Service::start(aggregation_options, env, ctx.bls_pool.clone());
    let collector = Collector::new(ctx.clone(), aggregation);
    let observing = Arc::new(ObservationService::new(ctx.clone(), health.clone()));
    let answers = Arc::new(Answers::default());
    let new_certificates = Arc::new(NewCertificates::default());
    let audit = Arc::new(Audit::new(ctx.clone(), health.clone()));
    let backlog = Arc::new(Backlog::new(audit.clone()));
    let queue = Arc::new(Queue::new(ctx.clone(), health.clone()));
    let batch_signer = BatchSigner::new(ctx.clone());
    let batcher = Arc::new(Batcher::new(outbox.clone(), batch_signer));
    let creator = TaskCreator::new(ctx.clone(), outbox.clone(), health.clone(), observing.clone());
    let origins = Arc::new(OriginChecker::new(ctx.clone(), health.clone()));
    let handle = AvsHandle {
        batcher: batcher.clone(),
        ctx: ctx.clone(),
        replica,
        collector: collector.clone(),
        intake: Arc::new(Intake::new(ctx.clone(), creator.clone(), !options.timers.is_empty())),
        results: Arc::new(ResultReader::new(ctx.clone(), audit.own_responses.clone())),
        creator,
        bundles: bundles.clone(),
        health: health.clone(),
        funds: outbox.funds.clone(),
        evidence: evidence.clone(),
        answers: answers.clone(),
        times: Arc::default(),
        round: Arc::default(),
        round_lock: Arc::default(),
        joins: Arc::new(Joins::new(ctx.clone(), host.http.clone())),
        ballot: Arc::new(ballot),
        observing: observing.clone(),
        endings: Arc::new(EndingApprover::new(outbox.clone(), origins.clone())),
        queue: queue.clone(),
        backlog: backlog.clone(),
        channel: Arc::default(),
        shared_map: Arc::new(MapKeeper::new(ctx.clone())),
        rotations: Arc::default(),
        span: Span::current(),
    };
    ctx.group.screen_with(Arc::new(LedgerScreen(handle.replica.clone())));
    ctx.group.on_ask(handle.request_handler());

    let courier = ResponseSender {
        ctx: ctx.clone(),
        collector: collector.clone(),
        http: host.http.clone(),
        health: health.clone(),
        answers: answers.clone(),
        groups: Coalescer::new(env.clone()),
    };
    let closing_queue = queue.clone();
    let responder = Responder {
        ctx: ctx.clone(),
        courier,
        bundles: bundles.clone(),
        observing: observing.clone(),
        answers: answers.clone(),
        origins,
        audit: audit.clone(),
        repeats: Repeats::default(),
        suggest_closing: Box::new(move |id| closing_queue.suggest_closing(id)),
    };
    let certifier = Certifier {
        ctx: ctx.clone(),
        collector,
        events: events.into(),
        new_certificates: new_certificates.clone(),
        evidence,
    };
    let reorg_signal = watch::Sender::new(());
    let counted_backlog = backlog.clone();
    let runner = Arc::new(Runner {
        ctx: ctx.clone(),
        responder: Arc::new(responder),
        certifier: Arc::new(certifier),
        submitter: Arc::new(Submitter {
            ctx: ctx.clone(),
            outbox: outbox.clone(),
            batcher,
            new_certificates,
            answers,
            contest: tokio::sync::Mutex::default(),
        }),
        times: handle.times.clone(),
        count_open: Box::new(move |state| counted_backlog.open(state)),
        reorgs: reorg_signal.clone(),
    });

    // Tasks.
    ctx.spawn_worker(runner.certifier.clone(), Certifier::run);
    ctx.spawn_worker(runner, Runner::run);
    ctx.spawn_worker(observing, ObservationService::run);
    ctx.spawn_worker(ctx.clone(), prune::run);
    ctx.spawn_worker((ctx.clone(), result_store), |(ctx, store)| release::run(ctx, store));
    ctx.spawn_worker(ctx.clone(), super::tables::watch);
    ctx.spawn_worker(handle.intake.clone(), Intake::run);
    ctx.spawn_worker(handle.shared_map.clone(), keeper::run);
    ctx.spawn_worker((ctx.clone(), reorg_signal.clone()), |(ctx, reorg_signal)| reorgs::run(ctx, reorg_signal));
    ctx.spawn_worker((outbox.clone(), backlog.clone()), |(outbox, backlog)| demand::run(outbox, backlog));
    ctx.spawn_worker((outbox, reorg_signal.subscribe()), |(outbox, reorgs)| manager::run(outbox, reorgs));
    // Leadership. These loops keep state across terms, so they do not run as workers.
    let sources = intake::TriggerSources {
        ctx: ctx.clone(),
        health: health.clone(),
        backlog: backlog.clone(),
        queue: queue.clone(),
        creator: handle.creator.clone(),
        timers: options.timers,
        reorgs: reorg_signal,
    };
    ctx.spawn_worker(sources.clone(), intake::source_chains::run);
    ctx.spawn_worker(sources, intake::run);
    let checkpoints = file(options.directory.join("tally.json"));
    ctx.spawn_worker((queue.clone(), checkpoints), |(queue, file)| tally::run(queue, file));
    ctx.spawn_worker((queue, handle.creator.clone()), |(queue, creator)| driver::run(queue, creator));
    ctx.spawn_worker(ctx.clone(), stake::run);
    ctx.spawn_worker(ctx.clone(), work::run);
    ctx.spawn_worker(ctx.clone(), membership::run);
    // Health, membership and settings.
    ctx.spawn_supervised((health.clone(), handle.funds.clone()), |(health, funds)| judge::run(health, funds));
    ctx.spawn_worker(audit, Audit::run);
    ctx.spawn_worker(backlog, Backlog::run);
    ctx.spawn_worker(health.clone(), impeach::run);
    ctx.spawn_supervised(health.clone(), reach::run);
    let is_outbound_only = options.urls.is_outbound_only();
    ctx.spawn_supervised(health.clone(), move |health| inbound::run(health, is_outbound_only));
    let bls = if let BlsKey::Elsewhere(signer) = bls { Some(signer) } else { None };
    ctx.spawn_supervised((health.clone(), sender, bls), |(health, sender, bls)| {
        judge::watch_signers(health, sender, bls)
    });
    let new = NewUrls { urls: options.urls, statement: options.statement, wallet };
    ctx.spawn_supervised((ctx.clone(), health, host.http, new), |(ctx, health, http, new)| async move {
        reversion::until_no_copy_is_seen(&ctx).await;
        urls::publish(ctx, health, http, new).await;
    });
    ctx.spawn_supervised(ctx.clone(), reversion::run);
    ctx.spawn_supervised(handle.ballot.clone(), Ballot::run);
    ctx.spawn_supervised(ctx.clone(), |ctx| async move { ctx.watch_delegations().await });
    ctx.spawn_supervised(ctx.clone(), terms::follow_ledger);
    ctx.spawn_supervised(ctx.clone(), terms::follow_contract);
    // Plugin versions. Native logic has only one.
    if bundles.store.is_some() {
        let history = file(options.directory.join("versions.json"));
        ctx.spawn_supervised((bundles.clone(), history), |(bundles, history)| activate::run(bundles, history));
        ctx.spawn_worker(bundles.clone(), suspects::run);
        ctx.spawn_worker(bundles, shadow::run);
        ctx.spawn_worker(ctx.clone(), disagreements::run);
    }
    Ok(handle)
}
