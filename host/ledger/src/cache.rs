//! Verifies operator sets and certificates, and caches the results.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use alloy_primitives::{B256, keccak256};
use eigenshift_aggregation::{CertificateError, Operators, check_certificate};
use eigenshift_bls::Scheme;
use eigenshift_types::{Certificate, OperatorSet, TaskSpec, frame};

use crate::state::State;

/// Why an operator set is refused.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidSet {
    #[error(transparent)]
    Content(#[from] eigenshift_aggregation::Error),
    #[error("its keys are over {found}, but the cluster's curve is {expected}")]
    Curve { found: Scheme, expected: Scheme },
}

/// Why a certificate is refused.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidCertificate {
    #[error("its operator set is not known")]
    UnknownSet,
    #[error(transparent)]
    Content(#[from] CertificateError),
    #[error("the aggregate signature is wrong")]
    Signature,
}

/// Results of expensive curve arithmetic. They can be dropped at any time and recomputed from the state and the log entries.
#[derive(Default)]
pub struct Cache {
    /// Decoded operator sets by digest.
    pub(crate) operators: BTreeMap<B256, Arc<Operators>>,
    /// Ids of the certificates that are known to be valid; see [`certificate_id`].
    pub(crate) verified: BTreeSet<B256>,
}

const MAX_VERIFIED: usize = 8192;

impl Cache {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.operators.is_empty() && self.verified.is_empty()
    }

    /// Returns the decoded form of an operator set in the state.
    pub(crate) fn operators(&mut self, state: &State, digest: B256) -> Option<Arc<Operators>> {
        if let Some(known) = self.operators.get(&digest) {
            return Some(Arc::clone(known));
        }
        let decoded = Arc::new(Operators::from_set(state.sets.get(&digest)?).ok()?);
        self.operators.insert(digest, Arc::clone(&decoded));
        Some(decoded)
    }

    /// Validates a new operator set, whose keys must be of `scheme`. The error text becomes part of the reply.
    pub(crate) fn check(&mut self, set: &OperatorSet, scheme: Scheme) -> Result<(), InvalidSet> {
        // Use the cached set only if the new set's digest matches its content. Otherwise the two sets may differ. A cached set of
        // another scheme is decoded again, so that the reply does not depend on the cache.
        let known = self.operators.get(&set.digest);
        let known = known.filter(|known| known.scheme() == scheme && set.compute_digest() == set.digest);
        let decoded = match known {
            Some(known) => Arc::clone(known),
            None => Arc::new(Operators::for_cluster(set, scheme)?),
        };
        if decoded.scheme() != scheme {
            return Err(InvalidSet::Curve { found: decoded.scheme(), expected: scheme });
        }
        self.operators.insert(set.digest, decoded);
        Ok(())
    }

    /// Verifies a certificate for a task. The error text becomes part of the reply.
    pub(crate) fn verify(
        &mut self,
        state: &State,
        spec: &TaskSpec,
        certificate: &Certificate,
    ) -> Result<(), InvalidCertificate> {
        let id = certificate_id(spec, certificate);
        if self.verified.contains(&id) {
            return Ok(());
        }
        let operators = self.operators(state, spec.set_digest).ok_or(InvalidCertificate::UnknownSet)?;
        let check = check_certificate(&operators, &spec.quorums, certificate)?;
        if !check.verifies() {
            return Err(InvalidCertificate::Signature);
        }
        self.verified.insert(id);
        Ok(())
    }

    pub(crate) fn prune(&mut self, state: &State) {
        self.operators.retain(|digest, _| state.sets.contains_key(digest));
        if self.verified.len() > MAX_VERIFIED {
            self.verified.clear();
        }
    }
}

/// Identifies a certificate together with everything that its validity depends on.
pub(crate) fn certificate_id(spec: &TaskSpec, certificate: &Certificate) -> B256 {
    keccak256(frame::canonical(&(spec.set_digest, &spec.quorums, certificate)))
}
