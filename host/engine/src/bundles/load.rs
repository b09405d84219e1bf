//! Fetches and loads plugin bundles, one at a time.

use std::collections::BTreeSet;
use std::sync::Arc;

use eigenshift_types::{Address, B256};
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use tokio::sync::Semaphore;

use super::fetch::fetch;
use super::{Bundles, MAX_REASON_CHARS, last_approved, wanted};
use crate::context::Backoff;
use crate::logic::Callbacks;
use crate::logic::versions::{Asks, BundleStore, LoadFailure};

/// The result of loading a bundle.
#[derive(Clone)]
pub(super) enum Loaded {
    Logic(Arc<dyn Callbacks>),
    /// This node will never run the bundle, for this reason.
    Refused(String),
    /// This node's operator must approve the bundle first. None of its code has run.
    Unapproved(Asks),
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

/// Why this node's operator does not trust a bundle.
#[derive(Debug, thiserror::Error)]
enum UntrustedBundle {
    #[error("publisher {0} is not among the publishers in this node's configuration")]
    UnknownPublisher(Address),
    #[error("its publisher's signature is not valid")]
    InvalidSignature,
    #[error(
        "no publisher signed it: it is the cluster's first bundle, and this node is configured with a different one; configure the cluster's bundle"
    )]
    FirstBundleMismatch,
}

/// Checks that the operator configured the bundle, or that a publisher trusted by the operator signed it. The ledger's list of publishers
/// is ignored, because other members wrote it. Returns false for the cluster's first bundle, which has no publisher signature: the caller
/// must then check that this bundle matches the configured bundle.
fn check_publisher(bundles: &Bundles, digest: B256) -> Result<bool, UntrustedBundle> {
    let ctx = &bundles.ctx;
    if digest == bundles.configured {
        return Ok(true);
    }
    let publication = ctx.ledger.read(|state| state.publication(digest).cloned());
    match publication.map(|publication| publication.publisher(&ctx.service, digest)) {
        Some(Some(publisher)) if bundles.publishers.contains(&publisher) => Ok(true),
        Some(Some(publisher)) => Err(UntrustedBundle::UnknownPublisher(publisher)),
        Some(None) => Err(UntrustedBundle::InvalidSignature),
        None => Ok(false),
    }
}

/// Retries until the bundle is loaded, is refused, awaits approval, or is no longer needed.
async fn load(bundles: &Bundles, store: &dyn BundleStore, load_semaphore: &Semaphore, digest: B256) -> Loaded {
    let ctx = &bundles.ctx;
    let refuse_untrusted = |why: UntrustedBundle| {
        ctx.counters.count("bundle-load", "untrusted");
        tracing::error!(bundle = %digest, "bundle refused: {why}");
        Loaded::Refused(why.to_string())
    };
    let is_trusted = match check_publisher(bundles, digest) {
        Ok(is_trusted) => is_trusted,
        Err(why) => return refuse_untrusted(why),
    };
    let mut backoff = Backoff::new(&ctx.timeouts);
    while ctx.ledger.read(|state| wanted(state).contains(&digest)) {
        let loaded = async {
            let _loading = load_semaphore.acquire().await.map_err(|closed| LoadFailure::NotNow(closed.to_string()))?;
            if !store.has(digest).await {
                store.keep(digest, fetch(ctx, digest).await?).await?;
            }
            if !is_trusted {
                if !store.is_configured(digest).await? {
                    return Ok(refuse_untrusted(UntrustedBundle::FirstBundleMismatch));
                }
                tracing::info!(bundle = %digest, "avs.toml differs from the cluster's only in line endings: this node runs the cluster's");
                store.approve(digest).await?;
            }
            if !store.is_approved(digest)
                && let Some(asks) = store.review(digest, last_approved(bundles, store)).await?
            {
                return Ok(Loaded::Unapproved(asks));
            }
            store.load(digest).await.map(Loaded::Logic)
        };
        match loaded.await {
            Ok(refused @ Loaded::Refused(_)) => return refused,
            Ok(Loaded::Unapproved(asks)) => {
                ctx.counters.count("bundle-load", "unapproved");
                tracing::warn!(
                    bundle = %digest,
                    "this node will not run the bundle until you approve it: `eigenshift plugin approve {digest}`; {asks}"
                );
                return Loaded::Unapproved(asks);
            }
            Ok(loaded) => {
                ctx.counters.count("bundle-load", "loaded");
                tracing::info!(bundle = %digest, "bundle loaded");
                return loaded;
            }
            Err(LoadFailure::NotNow(why)) => {
                ctx.counters.count("bundle-load", "will-retry");
                tracing::warn!(bundle = %digest, "bundle not loaded yet: {why}");
                ctx.env.clock.sleep(backoff.next()).await;
            }
            Err(LoadFailure::Refused(why)) => {
                ctx.counters.count("bundle-load", "refused");
                tracing::error!(bundle = %digest, "bundle refused: {why}");
                return Loaded::Refused(why.chars().take(MAX_REASON_CHARS).collect());
            }
        }
    }
    Loaded::NotWanted
}
