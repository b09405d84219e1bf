//! Fetches and loads plugin bundles, one at a time.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_engine_authority::trust::UntrustedBundle;
use eigenshift_engine_authority::versions::{AdmittedVersion, NotAdmitted};
use eigenshift_engine_diagnosis::counters::Counter;
use eigenshift_engine_logic::versions::{BundleStore, LoadFailure};
use eigenshift_types::B256;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use tokio::sync::Semaphore;

use super::fetch::fetch;
use super::waiting::{Attempt, Wait};
use super::{Bundles, MAX_REASON_CHARS, last_approved, wanted};

/// How often a running load checks that its bundle is still needed. The check is too costly for every ledger entry.
const WANTED_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The result of loading a bundle.
#[derive(Clone)]
pub(super) enum Loaded {
    Admitted(AdmittedVersion),
    /// This node will never run the bundle, for this reason.
    Refused(String),
    /// This node's operator must act first.
    Waiting(Attempt, Wait),
    /// The bundle is no longer needed, or loading it panicked.
    NotWanted,
}

/// Bundles that are being loaded.
pub(super) struct Loads {
    running: FuturesUnordered<BoxFuture<'static, (B256, Loaded)>>,
    digests: BTreeSet<B256>,
    load_semaphore: Arc<Semaphore>,
}

impl Loads {
    pub fn new() -> Self {
        Self { running: FuturesUnordered::new(), digests: BTreeSet::new(), load_semaphore: Arc::new(Semaphore::new(1)) }
    }

    pub fn digests(&self) -> &BTreeSet<B256> {
        &self.digests
    }

    pub fn start(&mut self, bundles: &Arc<Bundles>, store: &Arc<dyn BundleStore>, digest: B256) {
        let task_bundles = Arc::clone(bundles);
        let store = Arc::clone(store);
        let load_semaphore = Arc::clone(&self.load_semaphore);
        self.digests.insert(digest);
        let loading =
            bundles.ctx.spawn(async move { load(&task_bundles, store.as_ref(), &load_semaphore, digest).await });
        self.running.push(Box::pin(async move { (digest, loading.await.ok().flatten().unwrap_or(Loaded::NotWanted)) }));
    }

    /// Waits for the next load to finish, and returns its result. `None` if no bundle is loading.
    pub async fn next(&mut self) -> Option<(B256, Loaded)> {
        let (digest, loaded) = self.running.next().await?;
        self.digests.remove(&digest);
        Some((digest, loaded))
    }
}

fn is_wanted(bundles: &Bundles, digest: B256) -> bool {
    bundles.ctx.ledger.read(|state| wanted(state).contains(&digest))
}

async fn until_unwanted(bundles: &Bundles, digest: B256) {
    while is_wanted(bundles, digest) {
        bundles.ctx.env.clock.sleep(WANTED_CHECK_INTERVAL).await;
    }
}

/// Retries until the bundle is loaded, is refused, waits for the operator, or is no longer needed.
async fn load(bundles: &Bundles, store: &dyn BundleStore, load_semaphore: &Semaphore, digest: B256) -> Loaded {
    let ctx = &bundles.ctx;
    let signature = bundles.signature_hash(digest);
    let attempt = bundles.waiting.lock().attempt(signature);
    let wait_for_configuration = |code: &'static str, why: String| {
        ctx.counters().add(Counter::BundleLoad, code);
        tracing::warn!(bundle = %digest, "the bundle waits until you change this node's configuration: {why}");
        Loaded::Waiting(attempt, Wait { asks: None, missing: Some(why) })
    };
    let refuse = |why: String| {
        ctx.counters().add(Counter::BundleLoad, "refused");
        tracing::error!(bundle = %digest, "bundle refused: {why}");
        Loaded::Refused(why.chars().take(MAX_REASON_CHARS).collect())
    };
    let distrust = |why: UntrustedBundle| match why {
        UntrustedBundle::InvalidSignature => refuse(why.to_string()),
        _ => wait_for_configuration("untrusted", why.to_string()),
    };
    let publication = bundles.publication(digest);
    let is_trusted = match ctx.authority.check_trust(digest, publication.as_ref()) {
        Ok(()) => true,
        // It may still match the configured bundle, which only its bytes can show.
        Err(UntrustedBundle::FirstBundleMismatch) => false,
        Err(why) => return distrust(why),
    };
    let mut backoff = ctx.timeouts.backoff();
    while is_wanted(bundles, digest) {
        let loaded = async {
            let _loading = load_semaphore.acquire().await.map_err(|closed| LoadFailure::NotNow(closed.to_string()))?;
            if !store.has(digest).await {
                store.keep(digest, fetch(ctx, digest).await?).await?;
            }
            if !is_trusted && !ctx.authority.trust_if_configured(digest).await? {
                return Err(NotAdmitted::Untrusted(UntrustedBundle::FirstBundleMismatch));
            }
            if let Some(time) = store.call_time(digest).await {
                ctx.slow.note_fetched(digest, time);
            }
            // A load can take minutes. Dropping it frees the compiler for other bundles.
            tokio::select! {
                biased;
                admitted = ctx.authority.admit_version(digest, publication.as_ref(), last_approved(bundles, store)) => admitted.map(Some),
                () = until_unwanted(bundles, digest) => Ok(None),
            }
        };
        match loaded.await {
            Ok(None) => break,
            Ok(Some(version)) => {
                ctx.counters().add(Counter::BundleLoad, "loaded");
                tracing::info!(bundle = %digest, "bundle loaded");
                return Loaded::Admitted(version);
            }
            Err(NotAdmitted::Untrusted(why)) => return distrust(why),
            Err(NotAdmitted::Unapproved(asks)) => {
                let missing = store.missing(digest).await;
                ctx.counters().add(Counter::BundleLoad, "unapproved");
                tracing::warn!(
                    bundle = %digest,
                    missing = missing.as_deref(),
                    "this node will not run the bundle until you approve it: `eigenshift plugin approve {digest}`; {asks}"
                );
                return Loaded::Waiting(attempt, Wait { asks: Some(asks), missing });
            }
            Err(NotAdmitted::Failed(LoadFailure::NotNow(why))) => {
                ctx.counters().add(Counter::BundleLoad, "will-retry");
                tracing::warn!(bundle = %digest, "bundle not loaded yet: {why}");
                ctx.env.clock.sleep(backoff.next_delay()).await;
            }
            Err(NotAdmitted::Failed(LoadFailure::Waiting(why))) => return wait_for_configuration("waiting", why),
            Err(NotAdmitted::Failed(LoadFailure::Refused(why))) => return refuse(why),
        }
    }
    Loaded::NotWanted
}
