//! The versions of the logic that may run. A loaded version runs without further checks, so only [`Authority::admit_version`] adds one.

use std::collections::BTreeMap;
use std::sync::Arc;

use eigenshift_engine_logic::Callbacks;
use eigenshift_engine_logic::payloads::PayloadTypes;
use eigenshift_engine_logic::versions::{Asks, BundleStore, LoadFailure};
use eigenshift_env::cache::Cache;
use eigenshift_types::publishers::Publication;
use eigenshift_types::{B256, CollectTree};
use parking_lot::RwLock;

use super::Authority;
use super::trust::UntrustedBundle;

/// The loaded versions, by the digest of their bundle. Native logic has one version, which never changes.
///
/// Other crates can read and remove versions:
///
/// ```
/// # use std::sync::Arc;
/// # use eigenshift_engine_authority::Authority;
/// # use eigenshift_engine_logic::Callbacks;
/// fn change(authority: &Authority, logic: Arc<dyn Callbacks>) {
///     authority.versions().remove(logic.bundle_digest());
/// }
/// ```
///
/// They cannot add one:
///
/// ```compile_fail,E0624
/// # use std::sync::Arc;
/// # use eigenshift_engine_authority::Authority;
/// # use eigenshift_engine_logic::Callbacks;
/// fn change(authority: &Authority, logic: Arc<dyn Callbacks>) {
///     authority.versions().insert(logic);
/// }
/// ```
#[derive(Default)]
pub struct LoadedVersions {
    loaded: RwLock<BTreeMap<B256, Arc<dyn Callbacks>>>,
    /// [`Callbacks::allows_rollback`] of the bundles that this process has fetched or loaded.
    allows_rollback: Cache<B256, bool, 128>,
    /// They outlast their versions, whose tasks the ledger retains.
    types: Cache<B256, Arc<PayloadTypes>, 64>,
}

impl LoadedVersions {
    pub fn new(first: Arc<dyn Callbacks>) -> Self {
        let versions = Self::default();
        versions.insert(first);
        versions
    }

    pub fn get(&self, digest: B256) -> Option<Arc<dyn Callbacks>> {
        self.loaded.read().get(&digest).cloned()
    }

    fn insert(&self, logic: Arc<dyn Callbacks>) {
        self.allows_rollback.put(logic.bundle_digest(), logic.allows_rollback());
        let schema = logic.schema().unwrap_or_default();
        let types = match logic.schema_hash() {
            Some(_) => PayloadTypes::of_base(&schema, logic.schema_fields().as_deref()),
            None => PayloadTypes::of(&schema),
        };
        self.types.put(logic.bundle_digest(), Arc::new(types));
        self.loaded.write().insert(logic.bundle_digest(), logic);
    }

    /// The types of a version's payloads. They declare nothing unless this process has loaded the version.
    pub fn types(&self, digest: B256) -> Arc<PayloadTypes> {
        self.types.get(&digest).unwrap_or_default()
    }

    /// [`Callbacks::allows_rollback`] of a bundle. None unless this process has fetched or loaded it.
    pub fn allows_rollback(&self, digest: B256) -> Option<bool> {
        self.allows_rollback.get(&digest)
    }

    /// Whether a later version has `rollback = false`, and so bars operators from signing anything new under `bundle`. `activated`
    /// lists the active bundle and the former ones, newest first.
    pub fn is_barred(&self, activated: impl Iterator<Item = B256>, bundle: B256) -> bool {
        activated.take_while(|later| *later != bundle).any(|later| self.allows_rollback(later) == Some(false))
    }

    /// Unloads a version. Calls in progress still finish.
    pub fn remove(&self, digest: B256) {
        self.loaded.write().remove(&digest);
    }

    /// The names of the versions that have one.
    pub fn names(&self) -> BTreeMap<B256, String> {
        self.loaded.read().iter().filter_map(|(digest, logic)| Some((*digest, logic.name()?))).collect_tree()
    }

    pub fn digests(&self) -> Vec<B256> {
        self.loaded.read().keys().copied().collect()
    }
}

/// A version that the operator trusts and has approved.
#[derive(Clone)]
pub struct AdmittedVersion {
    versions: Arc<LoadedVersions>,
    logic: Arc<dyn Callbacks>,
}

impl AdmittedVersion {
    /// Adds it to the loaded versions of the authority that admitted it.
    pub fn install(self) {
        self.versions.insert(self.logic);
    }
}

/// Why a stored bundle does not run.
pub enum NotAdmitted {
    Untrusted(UntrustedBundle),
    /// The operator must approve these permissions first.
    Unapproved(Asks),
    Failed(LoadFailure),
}

impl From<LoadFailure> for NotAdmitted {
    fn from(failure: LoadFailure) -> Self {
        Self::Failed(failure)
    }
}

impl Authority {
    pub fn versions(&self) -> &LoadedVersions {
        &self.own.versions
    }

    pub(crate) fn store(&self) -> Result<&dyn BundleStore, LoadFailure> {
        self.own.store.as_deref().ok_or_else(|| LoadFailure::Refused("native logic has no other versions".to_owned()))
    }

    /// Loads a stored bundle from the operator's own store, if the operator trusts and has approved it. A bundle that asks for no
    /// more than `last_approved` may need no approval: see [`BundleStore::review`].
    #[eigenshift_env::boxed]
    pub async fn admit_version(
        &self,
        digest: B256,
        publication: Option<&Publication>,
        last_approved: B256,
    ) -> Result<AdmittedVersion, NotAdmitted> {
        let store = self.store()?;
        self.check_trust(digest, publication).map_err(NotAdmitted::Untrusted)?;
        if let Some(allows) = store.allows_rollback(digest).await {
            self.own.versions.allows_rollback.put(digest, allows);
        }
        if !store.is_approved(digest)
            && let Some(asks) = store.review(digest, last_approved).await?
        {
            return Err(NotAdmitted::Unapproved(asks));
        }
        Ok(AdmittedVersion { versions: Arc::clone(&self.own.versions), logic: store.load(digest).await? })
    }
}

#[cfg(test)]
mod tests {
    use async_trait::async_trait;
    use eigenshift_engine_logic::signer::Signer;
    use eigenshift_types::Bytes;
    use eigenshift_types::logic::{AggregateKey, CallError, PeerResponse, ProcessError, Signable, Task};

    use super::*;

    /// A version that has only a schema.
    struct Declares(&'static str);

    #[async_trait]
    impl Callbacks for Declares {
        fn bundle_digest(&self) -> B256 {
            eigenshift_types::keccak256(self.0)
        }

        fn schema(&self) -> Option<String> {
            Some(self.0.to_owned())
        }

        fn max_keys(&self) -> usize {
            1
        }

        async fn on_task_request(&self, _: &Task) -> Result<Vec<Bytes>, CallError> {
            unreachable!()
        }

        async fn on_submit_task_to_leader(
            &self,
            _: &Task,
            _: &[Bytes],
            _: &dyn Signer,
        ) -> Result<Vec<Signable>, CallError> {
            unreachable!()
        }

        async fn on_leader_process_task_response(
            &self,
            _: &Task,
            _: &PeerResponse,
        ) -> Result<AggregateKey, ProcessError> {
            unreachable!()
        }
    }

    #[test]
    fn the_payloads_of_an_unloaded_version_keep_its_types() {
        let old = Declares("(uint8 goals) -> ()");
        let digest = old.bundle_digest();
        let versions = LoadedVersions::new(Arc::new(old));
        versions.insert(Arc::new(Declares("(bool won) -> ()")));
        versions.remove(digest);
        assert_eq!(versions.types(digest).request(B256::with_last_byte(1).as_slice(), 64).unwrap(), "goals 1");
    }

    #[test]
    fn a_version_is_barred_by_any_later_one_until_its_publisher_restores_it() {
        let [faulty, fix, next] = [1, 2, 3].map(B256::repeat_byte);
        let versions = LoadedVersions::default();
        versions.allows_rollback.put(fix, false);
        for (activated, expected) in [([next, fix, faulty], [true, false, false]), ([faulty, next, fix], [false; 3])] {
            assert_eq!([faulty, fix, next].map(|bundle| versions.is_barred(activated.into_iter(), bundle)), expected);
        }
    }
}
