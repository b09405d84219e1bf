//! Decides whose bundles this node's operator trusts. The ledger's publishers and threshold are ignored, because other members wrote them.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use eigenshift_engine_logic::versions::LoadFailure;
use eigenshift_env::cache::Cache;
use eigenshift_types::publishers::{Publication, Publishers, Shortfall};
use eigenshift_types::{Address, B256, Service, frame, keccak256};

use super::Authority;
use super::candidate::Cluster;
use super::pins::TermsError;
use super::refusal::NoResponse;

pub const BARRED: &str = "a version with `rollback = false` has replaced the task's bundle";

/// Why this node's operator does not trust a bundle.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum UntrustedBundle {
    #[error("publisher {0} is not among the publishers in this node's configuration: add it to `publishers`")]
    UnknownPublisher(Address),
    #[error(
        "this node's `publisher-threshold` is {needed}, but only {signed} of its `publishers` signed it: ask for a release with more signatures"
    )]
    TooFewPublishers { signed: usize, needed: u32 },
    /// The only reason that no operator can fix.
    #[error("its publisher's signature is not valid")]
    InvalidSignature,
    #[error(
        "no publisher signed it: it is the cluster's first bundle, and this node is configured with a different one; name its digest in `first-bundle`"
    )]
    FirstBundleMismatch,
}

/// The signature that the ledger holds for a bundle.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Signature {
    /// The cluster's first bundle has none.
    Missing,
    Invalid,
    By(Vec<Address>),
}

/// What the operator trusts. A trusted bundle may still need approval for its permissions.
pub struct Trust {
    pub publishers: Publishers,
    pub first_bundle: Option<B256>,
    /// The bundle that is configured, and signed bundles that were configured earlier.
    pub configured: BTreeSet<B256>,
}

impl Trust {
    fn is_configured(&self, digest: B256) -> bool {
        self.configured.contains(&digest) || self.first_bundle == Some(digest)
    }

    /// An unsigned bundle that `was_configured` stays trusted when the operator replaces the `component` file.
    fn check(&self, digest: B256, signature: Signature, was_configured: bool) -> Result<(), UntrustedBundle> {
        if self.is_configured(digest) {
            return Ok(());
        }
        match signature {
            Signature::By(signers) => match self.publishers.check(&signers) {
                Ok(_) => Ok(()),
                Err(Shortfall::Unknown(signer)) => Err(UntrustedBundle::UnknownPublisher(signer)),
                Err(Shortfall::TooFew { signed, needed }) => Err(UntrustedBundle::TooFewPublishers { signed, needed }),
            },
            Signature::Invalid => Err(UntrustedBundle::InvalidSignature),
            Signature::Missing if was_configured => Ok(()),
            Signature::Missing => Err(UntrustedBundle::FirstBundleMismatch),
        }
    }
}

/// Number of publications whose signers are cached, for all AVSs of the process.
const MAX_CACHED_SIGNERS: usize = 1024;

/// [`Publication::signers`], cached: it recovers up to 64 signatures, and is needed after every ledger change.
pub fn signers_of(publication: &Publication, service: &Service, digest: B256) -> Option<Vec<Address>> {
    static SIGNERS: LazyLock<Cache<B256, Option<Vec<Address>>, MAX_CACHED_SIGNERS>> = LazyLock::new(Cache::default);
    let key = keccak256(frame::canonical(&(publication, service, digest)));
    SIGNERS.get(&key).unwrap_or_else(|| {
        let signers = publication.signers(service, digest);
        SIGNERS.put(key, signers.clone());
        signers
    })
}

/// Whether enough of the operator's own publishers have signed a bundle with this sequence.
pub fn is_published(publishers: &Publishers, service: &Service, bundle: B256, publication: &Publication) -> bool {
    signers_of(publication, service, bundle).is_some_and(|signers| publishers.check(&signers).is_ok())
}

impl Authority {
    /// An approval alone does not make a bundle trusted: the ledger could omit the signature of a publisher that the operator has removed.
    pub fn check_trust(&self, digest: B256, publication: Option<&Publication>) -> Result<(), UntrustedBundle> {
        let signature = publication.map_or(Signature::Missing, |publication| {
            signers_of(publication, &self.own.service, digest).map_or(Signature::Invalid, Signature::By)
        });
        let is_approved = self.store().is_ok_and(|store| store.is_approved(digest));
        let was_configured = is_approved && self.pins.read(|record| record.unsigned.contains(&digest)) == Ok(true);
        self.trust.lock().check(digest, signature, was_configured)
    }

    /// Trusts and approves a stored bundle if it equals the configured one, apart from line endings. Returns whether it does.
    #[eigenshift_env::boxed]
    pub async fn trust_if_configured(&self, digest: B256) -> Result<bool, LoadFailure> {
        let store = self.store()?;
        if !store.is_configured(digest).await? {
            return Ok(false);
        }
        tracing::info!(bundle = %digest, "avs.toml differs from the cluster's only in line endings: this node runs the cluster's");
        self.trust.lock().configured.insert(digest);
        // Another approval would release a quarantined bundle.
        if !store.is_approved(digest) {
            store.approve(digest).await?;
        }
        Ok(true)
    }

    fn is_published(&self, bundle: B256, publication: &Publication) -> bool {
        let publishers = self.trust.lock().publishers.clone();
        is_published(&publishers, &self.own.service, bundle, publication)
    }

    /// Records a bundle that the cluster has activated, once this node has fetched it. A release with `rollback = false` bars all earlier
    /// ones.
    pub async fn note_release(&self, bundle: B256, publication: Option<&Publication>) -> Result<(), TermsError> {
        let Some(publication) = publication else {
            let is_configured = self.trust.lock().is_configured(bundle);
            return if is_configured { self.pins.note_unsigned(bundle).await } else { Ok(()) };
        };
        let allows_rollback = self.own.versions.allows_rollback(bundle);
        let Some(allows_rollback) = allows_rollback.filter(|_| self.is_published(bundle, publication)) else {
            return Ok(());
        };
        // A stolen key may have signed any sequence before the operator removed it.
        let newest = self.pins.read(|record| record.newest_release.clone())?;
        let untrusted = newest.filter(|(newest, signed)| !self.is_published(*newest, signed)).map(|(newest, _)| newest);
        self.pins.note_release(bundle, publication, !allows_rollback, untrusted).await
    }

    /// Whether a release with `rollback = false` has a later signed sequence than `bundle`.
    pub fn is_barred(
        &self,
        bundle: B256,
        publication: impl FnOnce() -> Option<Publication>,
    ) -> Result<bool, TermsError> {
        let bar = self.pins.read(|record| {
            // The publisher of the newest release may have left the configuration since.
            let is_newest = record.newest_release.as_ref().is_some_and(|(newest, _)| *newest == bundle);
            record.min_sequence.filter(|bar| !is_newest && record.admitted != Some((bundle, *bar)))
        })?;
        let Some(bar) = bar else { return Ok(false) };
        Ok(!publication().is_some_and(|known| known.sequence >= bar && self.is_published(bundle, &known)))
    }

    pub(crate) fn check_version(&self, bundle: B256, cluster: &dyn Cluster) -> Result<(), NoResponse> {
        if self.is_barred(bundle, || cluster.publication(bundle))? { Err(NoResponse::never(BARRED)) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_formerly_configured_bundle_stays_trusted_but_not_one_of_a_removed_publisher() {
        let [configured, first, other] = [1, 2, 3].map(B256::repeat_byte);
        let [known, removed] = [1, 2].map(Address::repeat_byte);
        let trust = Trust {
            publishers: Publishers::new(&[known], 1),
            first_bundle: Some(first),
            configured: [configured].into(),
        };
        for (digest, signature, was_configured, expected) in [
            (configured, Signature::By(vec![removed]), false, Ok(())),
            (first, Signature::Missing, false, Ok(())),
            (other, Signature::By(vec![known]), false, Ok(())),
            (other, Signature::Missing, true, Ok(())),
            (other, Signature::Missing, false, Err(UntrustedBundle::FirstBundleMismatch)),
            (other, Signature::By(vec![removed]), true, Err(UntrustedBundle::UnknownPublisher(removed))),
            (other, Signature::Invalid, true, Err(UntrustedBundle::InvalidSignature)),
        ] {
            assert_eq!(trust.check(digest, signature.clone(), was_configured), expected, "{digest}, {signature:?}");
        }
    }

    #[test]
    fn only_the_nodes_own_publishers_count_toward_its_threshold_even_after_an_approval() {
        let [one, two, three, foreign] = [1, 2, 3, 4].map(Address::repeat_byte);
        let publishers = Publishers::new(&[one, two, three], 2);
        let trust = Trust { publishers, first_bundle: None, configured: BTreeSet::new() };
        let check = |signers: &[Address]| trust.check(B256::ZERO, Signature::By(signers.to_vec()), true);
        assert_eq!(check(&[one, three, foreign]), Ok(()));
        assert_eq!(check(&[one, foreign]), Err(UntrustedBundle::TooFewPublishers { signed: 1, needed: 2 }));
        assert_eq!(check(&[]), Err(UntrustedBundle::TooFewPublishers { signed: 0, needed: 2 }));
    }
}
