//! Gives the engine access to an AVS's bundles on disk.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use eigenshift_engine::Callbacks;
use eigenshift_engine::logic::versions::{Asks, BundleStore, LoadFailure, PART_BYTES, ShadowLogic, SourceEvents};
use eigenshift_env::disk::write_if_space;
use eigenshift_plugin::Manifest;
use eigenshift_types::{B256, Bundle, Bytes};

use super::{
    APPROVED_SUFFIX, Approval, BUNDLE_SUFFIX, BundleFiles, Provision, approval_path, bundle_path, digest_of,
    disk_error, marker_path, parse_manifest, texts,
};
use crate::load_failure::{BundleError, Retries};

#[async_trait]
impl BundleStore for BundleFiles {
    async fn has(&self, digest: B256) -> bool {
        let listed = self
            .blocking(move |env, directory| Ok(env.disk.list(directory)?.contains(&bundle_path(directory, digest))));
        listed.await.unwrap_or(false)
    }

    async fn part(&self, digest: B256, offset: u64) -> Option<(u64, Bytes)> {
        let reading = self.blocking(move |env, directory| {
            let path = bundle_path(directory, digest);
            // `open` would create a missing file.
            if !env.disk.list(directory)?.contains(&path) {
                return Ok(None);
            }
            let file = env.disk.open(&path)?;
            let length = file.len()?;
            let left = usize::try_from(length.saturating_sub(offset)).unwrap_or(usize::MAX);
            let mut part = vec![0; left.min(PART_BYTES)];
            file.read_at(offset, &mut part)?;
            Ok((!part.is_empty()).then(|| (length, part.into())))
        });
        reading.await.ok().flatten()
    }

    async fn keep(&self, digest: B256, bytes: Bytes) -> Result<(), LoadFailure> {
        match Bundle::from_bytes(&bytes).filter(|bundle| bundle.digest() == digest) {
            Some(bundle) => self.write(&bundle, write_if_space).await,
            // Retryable: the member that sent the bytes is at fault, not the bundle.
            None => Err(LoadFailure::NotNow(format!("the fetched bytes do not match bundle {digest}"))),
        }
    }

    fn starts_with_fallback(&self) -> bool {
        self.configured.read().is_none()
    }

    async fn is_configured(&self, digest: B256) -> Result<bool, LoadFailure> {
        let Some(configured) = *self.configured.read() else { return Ok(false) };
        Ok(self.read(digest).await?.means_the_same_as(&self.read(configured).await?))
    }

    async fn review(&self, digest: B256, before: B256) -> Result<Option<Asks>, LoadFailure> {
        let bundle = self.read(digest).await?;
        let manifest = parse_manifest(&bundle)?;
        // The operator must see the requests of a bundle that waits, too.
        if let Err(refused @ LoadFailure::Refused(_)) = self.check(&bundle, &manifest) {
            return Err(refused);
        }
        let last = parse_manifest(&self.read(before).await?)?;
        let new = manifest.asks_beyond(&last);
        if new.is_empty() && self.approval == Approval::Automatic {
            self.record_approval(digest).await?;
            return Ok(None);
        }
        Ok(Some(Asks { all: texts(&manifest.asks()), new: texts(&new), before }))
    }

    async fn missing(&self, digest: B256) -> Option<String> {
        let bundle = self.read(digest).await.ok()?;
        match self.check(&bundle, &parse_manifest(&bundle).ok()?) {
            Err(LoadFailure::Waiting(why)) if self.approval != Approval::Unneeded => Some(why),
            _ => None,
        }
    }

    async fn call_time(&self, digest: B256) -> Option<Duration> {
        Some(parse_manifest(&self.read(digest).await.ok()?).ok()?.call_time())
    }

    async fn allows_rollback(&self, digest: B256) -> Option<bool> {
        Some(parse_manifest(&self.read(digest).await.ok()?).ok()?.rollback)
    }

    async fn source_events(&self, digest: B256, chain_id: u64) -> Option<SourceEvents> {
        let manifest = parse_manifest(&self.read(digest).await.ok()?).ok()?;
        let lag = manifest.source_chain(chain_id)?.lag;
        let filters = manifest.chain_event_filters(chain_id);
        Some(SourceEvents { lag, filters, subscriptions: manifest.subscriptions })
    }

    async fn changed_lag(&self, manifest: &str, active: B256) -> Option<u64> {
        let manifest = Manifest::parse(manifest).ok().filter(|manifest| !manifest.chains.is_empty())?;
        let before = self.read(active).await.ok()?;
        manifest.changed_lag(&parse_manifest(&before).ok()?)
    }

    async fn load(&self, digest: B256) -> Result<Arc<dyn Callbacks>, LoadFailure> {
        let mut retries = Retries::default();
        loop {
            let error = match self.callbacks(self.read(digest).await?).await {
                Ok(logic) => return Ok(logic as Arc<dyn Callbacks>),
                Err(error) => error,
            };
            if let BundleError::Plugin(cause) = &error
                && retries.back_off(self.env.clock.as_ref(), cause).await
            {
                continue;
            }
            return Err(self.failure(digest, &error));
        }
    }

    async fn load_shadow(&self, digest: B256, is_new: bool) -> Result<Arc<dyn ShadowLogic>, LoadFailure> {
        let Provision { tenant, grants, source_chains, .. } = self.provision.read().clone();
        let mut provided = tenant.options().clone();
        if let Some(store) = &provided.keyvalue {
            let copy = store.copy(&self.env, &self.directory.join(format!("{digest:x}.trial"))).await;
            provided.keyvalue = Some(copy.map_err(disk_error)?);
        }
        // Only a new version is limited to GET and HEAD: a previously active version has already sent its HTTP requests.
        let shadow = Provision {
            tenant: self.host.shadow_of(&tenant, provided, is_new),
            grants,
            source_chains,
            is_shadow: true,
        };
        let loaded = self.callbacks_for(&shadow, self.read(digest).await?).await;
        Ok(loaded.map_err(|error| self.failure(digest, &error))?)
    }

    async fn kept(&self) -> Result<Vec<B256>, LoadFailure> {
        let paths = self.blocking(|env, directory| env.disk.list(directory)).await?;
        // Older releases let an operator approve a bundle before the node had fetched it.
        let digest = |path: &PathBuf| digest_of(path, BUNDLE_SUFFIX).or_else(|| digest_of(path, APPROVED_SUFFIX));
        Ok(paths.iter().filter_map(digest).collect::<BTreeSet<_>>().into_iter().collect())
    }

    async fn remove(&self, digest: B256) -> Result<(), LoadFailure> {
        self.blocking(move |env, directory| {
            env.disk.remove(&marker_path(directory, digest))?;
            env.disk.remove(&approval_path(directory, digest))?;
            env.disk.remove(&bundle_path(directory, digest))
        })
        .await?;
        self.approved.write().remove(&digest);
        Ok(())
    }

    fn is_approved(&self, digest: B256) -> bool {
        self.approval == Approval::Unneeded || self.approved.read().contains(&digest)
    }

    async fn approve(&self, digest: B256) -> Result<(), LoadFailure> {
        self.quarantine.release(&marker_path(&self.directory, digest)).await;
        self.record_approval(digest).await
    }
}
