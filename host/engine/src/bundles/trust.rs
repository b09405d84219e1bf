//! Decides whose bundles this node's operator trusts. The ledger's list of publishers is ignored, because other members wrote it.

use std::collections::BTreeSet;

use eigenshift_types::{Address, B256};

/// Why this node's operator does not trust a bundle.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum UntrustedBundle {
    #[error("publisher {0} is not among the publishers in this node's configuration: add it to `publishers`")]
    UnknownPublisher(Address),
    /// The only reason that no operator can fix.
    #[error("its publisher's signature is not valid")]
    InvalidSignature,
    #[error(
        "no publisher signed it: it is the cluster's first bundle, and this node is configured with a different one; name its digest in `first-bundle`"
    )]
    FirstBundleMismatch,
}

/// The signature that the ledger holds for a bundle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Signature {
    /// The cluster's first bundle has none.
    Missing,
    Invalid,
    By(Address),
}

/// What the operator trusts. A trusted bundle may still need approval for its permissions.
pub(crate) struct Trust {
    pub publishers: Vec<Address>,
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
            Signature::By(publisher) if self.publishers.contains(&publisher) => Ok(()),
            Signature::By(publisher) => Err(UntrustedBundle::UnknownPublisher(publisher)),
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
        let trust = Trust { publishers: vec![known], first_bundle: Some(first), configured: [configured].into() };
        for (digest, signature, is_approved, expected) in [
            (configured, Signature::By(removed), false, Ok(())),
            (first, Signature::Missing, false, Ok(())),
            (other, Signature::By(known), false, Ok(())),
            (other, Signature::Missing, true, Ok(())),
            (other, Signature::Missing, false, Err(UntrustedBundle::FirstBundleMismatch)),
            (other, Signature::By(removed), true, Err(UntrustedBundle::UnknownPublisher(removed))),
            (other, Signature::Invalid, true, Err(UntrustedBundle::InvalidSignature)),
        ] {
            assert_eq!(trust.check(digest, signature, is_approved), expected, "{digest}, {signature:?}");
        }
    }
}
