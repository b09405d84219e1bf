//! Verify many responses at once.
//!
//! A batch multiplies each signature by a random coefficient, so that invalid signatures cannot cancel each other out.
//! These multiplications are the expensive part. So there are two steps:
//!
//! 1. Aggregate the signatures that would go into the same certificate, and verify only the aggregate signature. Each aggregate needs one
//!    coefficient. All aggregates share one product of pairings.
//! 2. If an aggregate is invalid, verify each of its signatures with its own coefficient. This finds the invalid ones.

use std::collections::BTreeMap;

use eigenshift_bls::any::verify_each;
use eigenshift_bls::{PublicKey, Signature};
use eigenshift_types::B256;

use crate::core::{AdmittedResponse, AggregateId, Verdict};
use crate::prepared::PreparedKeys;

/// The result of [`verify_aggregates`].
#[derive(Clone, Debug, Default)]
pub struct AggregateVerdicts {
    /// Each item has the responses of one valid aggregate, for [`Core::count_aggregate`](crate::core::Core::count_aggregate).
    pub valid: Vec<Vec<AdmittedResponse>>,
    /// Responses that no aggregate check has validated. Pass them to [`verify_individually`], which takes much longer than verifying all
    /// aggregates.
    pub unverified: Vec<AdmittedResponse>,
}

/// Aggregates the signatures that belong to the same certificate, and verifies each aggregate signature.
#[must_use]
pub fn verify_aggregates(responses: Vec<AdmittedResponse>) -> AggregateVerdicts {
    let mut unverified = Vec::new();
    let mut groups: BTreeMap<AggregateId, Vec<AdmittedResponse>> = BTreeMap::new();
    for response in responses {
        // An operator's second response may become evidence, so it is verified individually. So is every ECDSA signature.
        if response.first.is_some() || response.signature.scheme().curve().is_none() {
            unverified.push(response);
        } else {
            groups.entry(response.aggregate_id()).or_default().push(response);
        }
    }
    // Aggregating a single response saves nothing.
    let (groups, single): (Vec<_>, Vec<_>) =
        groups.into_values().partition(|group: &Vec<AdmittedResponse>| group.len() > 1);
    unverified.extend(single.into_iter().flatten());
    let aggregates: Vec<(PublicKey, B256, Signature)> = groups.iter().filter_map(|group| aggregate(group)).collect();
    let mut valid = Vec::new();
    for (group, is_valid) in groups.into_iter().zip(crate::recent::verify_each(&aggregates)) {
        if is_valid { valid.push(group) } else { unverified.extend(group) }
    }
    AggregateVerdicts { valid, unverified }
}

/// Aggregates the public keys and the signatures of a group. `None` if the group is empty.
fn aggregate(group: &[AdmittedResponse]) -> Option<(PublicKey, B256, Signature)> {
    let first = group.first()?;
    let curve = first.public_key.scheme().curve()?;
    let key = PublicKey::weighted_sum(curve, group.iter().map(|response| (response.public_key, 1)));
    let signature = Signature::weighted_sum(curve, group.iter().map(|response| (response.signature, 1)));
    Some((key, first.digest, signature))
}

/// Verifies each response individually. A single response is verified with its operator's prepared key; several share a product of
/// pairings.
#[must_use]
pub fn verify_individually(responses: Vec<AdmittedResponse>, keys: &PreparedKeys) -> Vec<(AdmittedResponse, Verdict)> {
    if let [response] = responses.as_slice()
        && response.first.is_none()
    {
        let valid = keys.get(response.operator, response.public_key).verify(response.digest, &response.signature);
        return responses.into_iter().map(|response| (response, valid.into())).collect();
    }
    let first_responses = responses.iter().filter_map(AdmittedResponse::first_item);
    let items: Vec<_> = responses.iter().map(AdmittedResponse::item).chain(first_responses).collect();
    let mut verdicts = verify_each(&items);
    let mut first_verdicts = verdicts.split_off(responses.len().min(verdicts.len())).into_iter();
    let with_verdict = |(response, valid): (AdmittedResponse, bool)| {
        let first = response.first.and_then(|_| first_verdicts.next());
        (response, Verdict { valid, first })
    };
    responses.into_iter().zip(verdicts).map(with_verdict).collect()
}
