//! Verify many responses at once.
//!
//! A batch multiplies each signature by a random coefficient, so that invalid signatures cannot cancel each other out.
//! These multiplications are the expensive part. So there are two steps:
//!
//! 1. Aggregate the signatures that would go into the same certificate, and verify only the sum. Each sum needs one
//!    coefficient. All sums share one product of pairings.
//! 2. If a sum is invalid, verify each of its signatures with its own coefficient. This finds the invalid ones.

use std::collections::BTreeMap;

use eigenshift_bls::any::verify_each;
use eigenshift_bls::{PublicKey, Signature};
use eigenshift_types::B256;

use crate::core::{SumId, Ticket, Verdict};
use crate::prepared::PreparedKeys;

/// The result of [`verify_sums`].
#[derive(Clone, Debug, Default)]
pub struct Sums {
    /// Each item has the tickets of one valid sum, for [`Core::count_sum`](crate::core::Core::count_sum).
    pub valid: Vec<Vec<Ticket>>,
    /// Tickets without a verdict, for [`verify_alone`]. That takes much longer than verifying all sums.
    pub unproven: Vec<Ticket>,
}

/// Aggregates the signatures that belong to the same certificate, and verifies the sums.
#[must_use]
pub fn verify_sums(tickets: Vec<Ticket>) -> Sums {
    let mut unproven = Vec::new();
    let mut groups: BTreeMap<SumId, Vec<Ticket>> = BTreeMap::new();
    for ticket in tickets {
        // A second response of an operator may become evidence, so it is verified individually.
        if ticket.first.is_some() {
            unproven.push(ticket);
        } else {
            groups.entry(ticket.sum_id()).or_default().push(ticket);
        }
    }
    // A sum of one response saves nothing.
    let (groups, single): (Vec<_>, Vec<_>) = groups.into_values().partition(|group: &Vec<Ticket>| group.len() > 1);
    unproven.extend(single.into_iter().flatten());
    let sums: Vec<(PublicKey, B256, Signature)> = groups.iter().filter_map(|group| sum(group)).collect();
    let mut valid = Vec::new();
    for (group, is_valid) in groups.into_iter().zip(verify_each(&sums)) {
        if is_valid { valid.push(group) } else { unproven.extend(group) }
    }
    Sums { valid, unproven }
}

/// Adds up the keys and the signatures of a group. `None` if the group is empty.
fn sum(group: &[Ticket]) -> Option<(PublicKey, B256, Signature)> {
    let first = group.first()?;
    let curve = first.public_key.curve();
    let key = PublicKey::weighted_sum(curve, group.iter().map(|ticket| (ticket.public_key, 1)));
    let signature = Signature::weighted_sum(curve, group.iter().map(|ticket| (ticket.signature, 1)));
    Some((key, first.digest, signature))
}

/// Gives each ticket its own verdict. A single ticket uses its operator's prepared key; several share a product of pairings.
#[must_use]
pub fn verify_alone(tickets: Vec<Ticket>, keys: &PreparedKeys) -> Vec<(Ticket, Verdict)> {
    if let [ticket] = tickets.as_slice()
        && ticket.first.is_none()
    {
        let valid = keys.get(ticket.operator, ticket.public_key).verify(ticket.digest, &ticket.signature);
        return tickets.into_iter().map(|ticket| (ticket, valid.into())).collect();
    }
    let first_responses = tickets.iter().filter_map(Ticket::first_item);
    let items: Vec<_> = tickets.iter().map(Ticket::item).chain(first_responses).collect();
    let mut verdicts = verify_each(&items);
    let mut first_verdicts = verdicts.split_off(tickets.len().min(verdicts.len())).into_iter();
    let with_verdict = |(ticket, valid): (Ticket, bool)| {
        let first = ticket.first.and_then(|_| first_verdicts.next());
        (ticket, Verdict { valid, first })
    };
    tickets.into_iter().zip(verdicts).map(with_verdict).collect()
}
