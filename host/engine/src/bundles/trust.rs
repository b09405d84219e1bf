//! Decides whose bundles this node's operator trusts. The ledger's publishers and threshold are ignored, because other members wrote them.

use std::collections::BTreeSet;

use eigenshift_ledger::publishers::{Publishers, Shortfall};
use eigenshift_types::{Address, B256};

/// Why this node's operator does not trust a bundle.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum UntrustedBundle {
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
pub(super) enum Signature {
    /// The cluster's first bundle has none.
    Missing,
    Invalid,
    By(Vec<Address>),
}

/// What the operator trusts. A trusted bundle may still need approval for its permissions.
pub(crate) struct Trust {
    pub publishers: Publishers,
    pub first_bundle: Option<B256>,
    /// The bundle that is configured, and signed bundles that were configured earlier.
    pub configured: BTreeSet<B256>,
}

impl Trust {
    /// An unsigned bundle that `is_approved` was configured or trusted earlier, and stays trusted when the operator replaces the
    /// `component` file. The approval of a signed bundle does not count: removing a publisher must stop its bundles.
    pub(super) fn check(&self, digest: B256, signature: Signature, is_approved: bool) -> Result<(), UntrustedBundle> {
        if self.configured.contains(&digest) || self.first_bundle == Some(digest) {
            return Ok(());
        }
        match signature {
            Signature::By(signers) => match self.publishers.check(&signers) {
                Ok(_) => Ok(()),
                Err(Shortfall::Unknown(signer)) => Err(UntrustedBundle::UnknownPublisher(signer)),
                Err(Shortfall::TooFew { signed, needed }) => Err(UntrustedBundle::TooFewPublishers { signed, needed }),
            },
            Signature::Invalid => Err(UntrustedBundle::InvalidSignature),
            Signature::Missing if is_approved => Ok(()),
            Signature::Missing => Err(UntrustedBundle::FirstBundleMismatch),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_approval_keeps_an_unsigned_bundle_trusted_but_not_one_of_a_removed_publisher() {
        let [configured, first, other] = [1, 2, 3].map(B256::repeat_byte);
        let [known, removed] = [1, 2].map(Address::repeat_byte);
        let trust = Trust {
            publishers: Publishers::new(&[known], 1),
            first_bundle: Some(first),
            configured: [configured].into(),
        };
        for (digest, signature, is_approved, expected) in [
            (configured, Signature::By(vec![removed]), false, Ok(())),
            (first, Signature::Missing, false, Ok(())),
            (other, Signature::By(vec![known]), false, Ok(())),
            (other, Signature::Missing, true, Ok(())),
            (other, Signature::Missing, false, Err(UntrustedBundle::FirstBundleMismatch)),
            (other, Signature::By(vec![removed]), true, Err(UntrustedBundle::UnknownPublisher(removed))),
            (other, Signature::Invalid, true, Err(UntrustedBundle::InvalidSignature)),
        ] {
            assert_eq!(trust.check(digest, signature.clone(), is_approved), expected, "{digest}, {signature:?}");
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
