//! Reads the operators of an operator table with ECDSA keys.
//!
//! The `ECDSACertificateVerifier` stores the whole table: keys and weights. `KeyRegistrar` on the source chain names each key's operator,
//! and never forgets a key. So no archive endpoint is needed.

use std::collections::BTreeSet;

use alloy_primitives::Address;
use alloy_sol_types::SolCall;
use eigenshift_types::{OperatorSet, Stake, TableRegistry};

use super::state::invalid_state;
use super::table::{MAX_WEIGHTS, READER, decode_error};
use super::{ecdsa, operator_set as abi, run_reader};
use crate::{Chain, Error};

/// One row of an ECDSA table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Address of the signing key.
    pub key: Address,
    pub weights: Vec<Stake>,
}

/// Returns the table's operators. `source_block` is the block of the source chain at which the table was computed.
pub(super) async fn operators(
    source: &dyn Chain,
    set: &TableRegistry,
    entries: &[Entry],
    source_block: u64,
) -> Result<OperatorSet, Error> {
    let head = source.head().await?.block;
    if head.number < source_block {
        return Err(Error::Unavailable(format!("the endpoint of EigenLayer's chain has no block {source_block} yet")));
    }
    let entries = as_the_verifier_counts(entries)?;
    let keys = entries.iter().map(|entry| entry.key).collect();
    let call = abi::accountsCall { registry: set.registry, set: set.into(), keys };
    let output = run_reader(source, READER, &call, head.hash).await?;
    let accounts = abi::accountsCall::abi_decode_returns_validate(&output).map_err(decode_error)?;
    if accounts.len() != entries.len() {
        return Err(invalid_state("expected one account for each key"));
    }
    let quorums: Vec<u8> = (0..=u8::MAX).take(entries.first().map_or(0, |entry| entry.weights.len())).collect();
    let records =
        entries.into_iter().zip(accounts).map(|(entry, account)| ecdsa::record(account, entry.key, entry.weights));
    ecdsa::operator_set(records.collect(), &quorums, head)
}

/// Applies the verifier's rules to a table from an AVS's own calculator. The first row decides the number of weights. Only the first row of
/// a key can sign, but all rows count towards the total; the weights that cannot sign are gathered under the zero key.
fn as_the_verifier_counts(entries: &[Entry]) -> Result<Vec<Entry>, Error> {
    let types = entries.first().map_or(0, |entry| entry.weights.len());
    if types > MAX_WEIGHTS {
        return Err(Error::TooLarge { max: MAX_WEIGHTS, unit: "types of weight" });
    }
    let mut seen = BTreeSet::new();
    seen.insert(Address::ZERO);
    let mut counted = Vec::with_capacity(entries.len());
    let mut unusable: Option<Vec<Stake>> = None;
    for entry in entries {
        let mut weights = entry.weights.clone();
        weights.resize(types, Stake::default());
        if seen.insert(entry.key) {
            counted.push(Entry { key: entry.key, weights });
            continue;
        }
        for (sum, weight) in unusable.get_or_insert_with(|| vec![Stake::default(); types]).iter_mut().zip(weights) {
            *sum = sum.checked_add(weight).ok_or_else(|| invalid_state("the weights overflow"))?;
        }
    }
    counted.extend(unusable.map(|weights| Entry { key: Address::ZERO, weights }));
    Ok(counted)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(key: u8, weights: &[u128]) -> Entry {
        Entry { key: Address::with_last_byte(key), weights: weights.iter().copied().map(Stake::from).collect() }
    }

    #[test]
    fn repeated_and_zero_keys_count_towards_the_total_only() {
        let table = [entry(1, &[5, 1]), entry(2, &[7]), entry(1, &[3, 2, 9]), entry(0, &[1, 1])];
        assert_eq!(as_the_verifier_counts(&table).unwrap(), [entry(1, &[5, 1]), entry(2, &[7, 0]), entry(0, &[4, 3])]);
    }
}
