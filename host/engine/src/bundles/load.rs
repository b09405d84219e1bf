//! Fetches and loads plugin bundles, one at a time.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_types::B256;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use tokio::sync::Semaphore;

use super::fetch::fetch;
use super::waiting::{Attempt, Wait};
use super::{Bundles, MAX_REASON_CHARS, last_approved, wanted};
use crate::authority::trust::UntrustedBundle;
use crate::logic::Callbacks;
use crate::logic::versions::{BundleStore, LoadFailure};
use crate::telemetry::counters::Counter;

/// How often a running load checks that its bundle is still needed. The check is too costly for every ledger entry.
const WANTED_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The result of loading a bundle.
#[derive(Clone)]
pub(super) enum Loaded {
    Logic(Arc<dyn Callbacks>),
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
        ctx.counters.add(Counter::BundleLoad, code);
        tracing::warn!(bundle = %digest, "the bundle waits until you change this node's configuration: {why}");
        Loaded::Waiting(attempt, Wait { asks: None, missing: Some(why) })
    };
    let refuse = |why: String| {
        ctx.counters.add(Counter::BundleLoad, "refused");
        tracing::error!(bundle = %digest, "bundle refused: {why}");
        Loaded::Refused(why.chars().take(MAX_REASON_CHARS).collect())
    };
    let is_trusted = match bundles.check_trust(store, digest) {
        Ok(()) => true,
        // It may still match the configured bundle, which only its bytes can show.
        Err(UntrustedBundle::FirstBundleMismatch) => false,
        Err(why @ (UntrustedBundle::UnknownPublisher(_) | UntrustedBundle::TooFewPublishers { .. })) => {
            return wait_for_configuration("untrusted", why.to_string());
        }
        Err(why @ UntrustedBundle::InvalidSignature) => return refuse(why.to_string()),
    };
    let mut backoff = ctx.timeouts.backoff();
    while is_wanted(bundles, digest) {
        let loaded = async {
            let _loading = load_semaphore.acquire().await.map_err(|closed| LoadFailure::NotNow(closed.to_string()))?;
            if !store.has(digest).await {
                store.keep(digest, fetch(ctx, digest).await?).await?;
            }
            if !is_trusted {
                if !store.is_configured(digest).await? {
                    return Ok(wait_for_configuration("untrusted", UntrustedBundle::FirstBundleMismatch.to_string()));
                }
                tracing::info!(bundle = %digest, "avs.toml differs from the cluster's only in line endings: this node runs the cluster's");
                ctx.authority.trust.lock().configured.insert(digest);
                // Another approval would release a quarantined bundle.
                if !store.is_approved(digest) {
                    store.approve(digest).await?;
                }
            }
            if let Some(time) = store.call_time(digest).await {
                ctx.slow.note_fetched(digest, time);
            }
            if let Some(allows) = store.allows_rollback(digest).await {
                ctx.versions.allows_rollback.put(digest, allows);
            }
            if !store.is_approved(digest)
                && let Some(asks) = store.review(digest, last_approved(bundles, store)).await?
            {
                let missing = store.missing(digest).await;
                ctx.counters.add(Counter::BundleLoad, "unapproved");
                tracing::warn!(
                    bundle = %digest,
                    missing = missing.as_deref(),
                    "this node will not run the bundle until you approve it: `eigenshift plugin approve {digest}`; {asks}"
                );
                return Ok(Loaded::Waiting(attempt, Wait { asks: Some(asks), missing }));
            }
            // A load can take minutes. Dropping it frees the compiler for other bundles.
            let logic = tokio::select! {
                biased;
                logic = store.load(digest) => logic?,
                () = until_unwanted(bundles, digest) => return Ok(Loaded::NotWanted),
            };
            ctx.counters.add(Counter::BundleLoad, "loaded");
            tracing::info!(bundle = %digest, "bundle loaded");
            Ok::<Loaded, LoadFailure>(Loaded::Logic(logic))
        };
        match loaded.await {
            Ok(loaded) => return loaded,
            Err(LoadFailure::NotNow(why)) => {
                ctx.counters.add(Counter::BundleLoad, "will-retry");
                tracing::warn!(bundle = %digest, "bundle not loaded yet: {why}");
                ctx.env.clock.sleep(backoff.next_delay()).await;
            }
            Err(LoadFailure::Waiting(why)) => return wait_for_configuration("waiting", why),
            Err(LoadFailure::Refused(why)) => return refuse(why),
        }
    }
    Loaded::NotWanted
}
