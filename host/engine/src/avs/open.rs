//! Opens the files of one AVS, and builds its authority and its context.

use std::sync::Arc;

use eigenshift_engine_authority::contract::Contract;
use eigenshift_engine_authority::control::OperatorControl;
use eigenshift_engine_authority::guard::{Guard, GuardError, OwnedGuard, Owner};
use eigenshift_engine_authority::keys::{SigningKey, SigningKeys};
use eigenshift_engine_authority::origin::OriginMemory;
use eigenshift_engine_authority::pins::{Pins, Start};
use eigenshift_engine_authority::trust::Trust;
use eigenshift_engine_authority::versions::LoadedVersions;
use eigenshift_engine_authority::{Authority, Sources};
use eigenshift_engine_diagnosis::Reporter;
use eigenshift_engine_diagnosis::evidence::EvidenceStore;
use eigenshift_engine_logic::long_calls::LongCalls;
use eigenshift_engine_logic::long_calls::store::ResultStore;
use eigenshift_engine_reads::Reads;
use eigenshift_engine_reads::delegations::Delegations;
use eigenshift_engine_reads::event_log::EventFinder;
use eigenshift_engine_reads::operator_sets::OperatorSets;
use eigenshift_engine_reads::operator_sets::tables::TableStore;
use eigenshift_env::Env;
use eigenshift_ledger::State;
use eigenshift_types::CollectTree;
use tokio_util::sync::CancellationToken;

use super::{AvsOptions, StartError};
use crate::bundles::activate::configured_earlier;
use crate::context::applications::ApplicationTasks;
use crate::context::claims::terms_of;
use crate::context::members::known_accounts;
use crate::context::refusals::Refusals;
use crate::context::sightings::Sightings;
use crate::context::slow::SlowWork;
use crate::context::trial::Trial;
use crate::context::{AvsContext, Pools};
use crate::replication::ledger::LedgerClient;
use crate::settings::terms::releases;

/// The file with the history of the plugin's versions.
pub(super) const VERSIONS_FILE: &str = "versions.json";

/// The context, and the handles that only one component may get.
pub(super) struct Opened {
    pub ctx: Arc<AvsContext>,
    pub operator: OperatorControl,
    pub own_drafts: Arc<OriginMemory>,
    pub evidence: Arc<EvidenceStore>,
    pub result_store: ResultStore,
}

pub(super) async fn open(env: &Env, options: &AvsOptions) -> Result<Opened, StartError> {
    let AvsOptions { service, identity, replica, group, chain, io_pool, bls_pool, .. } = options;
    let guard = open_guard(env, options).await?;
    let pins = open_pins(env, options, &guard).await?;
    let evidence = open_evidence(env, options).await?;
    let keys = signing_keys(options).await?;
    let reads = Arc::new(reads(env, options));
    // A loaded version runs without further checks, and only the ledger can tell who signed a fallback.
    let is_fallback = options.bundles.as_ref().is_some_and(|store| store.starts_with_fallback());
    let configured = (!is_fallback).then(|| Arc::clone(&options.callbacks));
    let earlier = configured_earlier(&options.file(env, VERSIONS_FILE)).await;
    let trust = Trust {
        publishers: options.publishers.clone(),
        first_bundle: options.first_bundle,
        configured: configured.iter().map(|logic| logic.bundle_digest()).chain(earlier).collect_tree(),
    };
    let own_drafts = Arc::new(OriginMemory::default());
    let sources = Sources {
        env: env.clone(),
        service: service.clone(),
        registry: options.registry,
        identity: *identity,
        account: options.wallet.address(),
        events_only: options.events_only,
        chain: Arc::clone(chain),
        guard,
        versions: Arc::new(configured.map(LoadedVersions::new).unwrap_or_default()),
        store: options.bundles.clone(),
        reads: Arc::clone(&reads),
        recovery: group.recovery(),
        origins: Arc::clone(&own_drafts),
        bls_pool: bls_pool.clone(),
        io_pool: io_pool.clone(),
    };
    let (authority, operator) = Authority::new(sources, keys, pins, trust);
    let result_store =
        ResultStore { env: env.clone(), pool: io_pool.clone(), directory: options.directory.join("results") };
    let saved_results = result_store.read().await;
    let stop = CancellationToken::new();
    let ctx = Arc::new(AvsContext {
        env: env.clone(),
        pools: Pools { bls: bls_pool.clone(), io: io_pool.clone() },
        timeouts: options.timeouts,
        service: service.clone(),
        identity: *identity,
        ledger: LedgerClient::new(replica.clone(), group.clone(), env.clone(), options.node_key.clone(), *identity),
        group: group.clone(),
        chain: Arc::clone(chain),
        reads,
        authority,
        diagnosis: Reporter::new(Arc::clone(&env.clock)),
        long_calls: LongCalls::new(env.clone(), stop.clone(), saved_results),
        slow: SlowWork::default(),
        trial: Trial::default(),
        refusals: Refusals::default(),
        sightings: Sightings::default(),
        application_tasks: ApplicationTasks::default(),
        stop,
    });
    // Before any loop can pin terms.
    ctx.authority.record_recovery().await?;
    Ok(Opened { ctx, operator, own_drafts, evidence, result_store })
}

async fn open_guard(env: &Env, options: &AvsOptions) -> Result<OwnedGuard, GuardError> {
    let owner = Owner { node: options.identity.node, key: options.node_key.public() };
    let env = env.clone();
    let path = options.guard.clone();
    let service = options.service.clone();
    let fresh = options.fresh;
    let head = Some(options.chain.heads().borrow().block.number).filter(|_| options.identity.epoch.0 > 0);
    let open_file = move || Guard::open_at(&env, &path, owner, service, fresh, head);
    let guard = options.io_pool.run(open_file).await.map_err(|_| GuardError::Closed)??;
    if options.group.check_guard(guard.writes()).await { Ok(guard) } else { Err(GuardError::Closed) }
}

async fn open_pins(env: &Env, options: &AvsOptions, guard: &OwnedGuard) -> Result<Pins, GuardError> {
    let AvsOptions { chain, service, io_pool, settings_pause, min_threshold, .. } = options;
    let contract = Contract::new(env.clone(), Arc::clone(chain), service.service_manager);
    let pins = Pins::new(env.clone(), guard, io_pool.clone(), contract, *settings_pause, *min_threshold);
    // A new member has its ledger from the leader. Any other node's first start with this release pins what it has stored.
    let unsigned = |state: &State| {
        releases(state).into_iter().filter_map(|(bundle, signed)| signed.is_none().then_some(bundle)).collect()
    };
    let stored = options.replica.read(|state| Some((terms_of(state.settings.as_ref()?), unsigned(state))));
    let is_successor = options.identity.epoch.0 > 0;
    let chosen = options.chosen_terms.clone().map(|terms| Start::Chosen { terms, is_successor });
    pins.load(chosen.unwrap_or(Start::Stored(stored.filter(|_| !options.fresh)))).await
}

async fn open_evidence(env: &Env, options: &AvsOptions) -> Result<Arc<EvidenceStore>, StartError> {
    let env = env.clone();
    let path = options.evidence.clone();
    let opened = options.io_pool.run(move || EvidenceStore::open(&env, &path)).await;
    Ok(Arc::new(opened.map_err(|_| GuardError::Closed)??))
}

async fn signing_keys(options: &AvsOptions) -> Result<SigningKeys, StartError> {
    let account = options.wallet.address();
    let current = options.bls.clone();
    let retired = options.retired_keys.clone();
    let identify = move || {
        let identify = |key| SigningKey::new(key, account);
        SigningKeys { current: identify(current), retired: retired.into_iter().map(identify).collect() }
    };
    options.bls_pool.run(identify).await.map_err(|_| StartError::Closed)
}

fn reads(env: &Env, options: &AvsOptions) -> Reads {
    let AvsOptions { service, identity, registry, chain, source, .. } = options;
    let replica = options.replica.clone();
    let tables = TableStore {
        env: env.clone(),
        pool: options.io_pool.clone(),
        directory: options.directory.join("tables"),
        deadline_ms: Box::new(move || replica.read(State::deadline_ms)),
    };
    let replica = options.replica.clone();
    let hints = Box::new(move || replica.read(known_accounts));
    Reads {
        events: EventFinder::default(),
        delegations: Delegations::new(env.clone(), Arc::clone(source), service.clone(), identity.cluster, *registry),
        operator_sets: OperatorSets::new(env.clone(), Arc::clone(chain), Arc::clone(source), *registry, hints, tables),
    }
}
