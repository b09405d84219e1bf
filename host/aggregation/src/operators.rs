//! Operator sets with decoded keys.

use eigenshift_bls::any::all_match;
use eigenshift_bls::{ContractKey, Curve, DecodeError, PublicKey, Scheme, bls12381};
use eigenshift_types::{Address, B256, BlockRef, Bytes, OperatorId, OperatorRecord, OperatorSet, QuorumRecord, Stake};

use crate::Error;
use crate::error::Group;

/// Maximum number of operators in a set. This bounds the time of a certificate check, which is linear in the number of operators.
pub const MAX_OPERATORS: usize = 1024;

#[derive(Clone, Debug)]
pub struct Operator {
    /// See [`ContractKey::id_in_set`].
    pub id: OperatorId,
    pub account: Address,
    pub contract_key: ContractKey,
    /// The key that verifies the operator's signatures. It is the identity point if the registry does not have the key.
    pub public_key: PublicKey,
    /// Stake in each of the set's quorums.
    pub stakes: Vec<Stake>,
    /// Position in the contract's operator table, if the set is one.
    pub table_index: Option<u32>,
}

impl Operator {
    /// Returns whether the operator's verification key is known. Without it, nobody can check its signatures.
    #[must_use]
    pub fn can_sign(&self) -> bool {
        !self.public_key.is_identity()
    }

    fn keys(&self) -> (ContractKey, PublicKey) {
        (self.contract_key, self.public_key)
    }
}

#[derive(Clone, Debug)]
pub struct Quorum {
    /// The quorum's number on chain.
    pub number: u8,
    /// Sum of the operators' stakes in this quorum.
    pub total: Stake,
    /// Aggregate of the G1 public keys of the operators with stake in this quorum, encoded. Empty for ECDSA.
    pub aggregate: Bytes,
}

/// An operator set that passed the checks of [`Operators::from_set`]. Share it in an `Arc`, because the checks are
/// slow.
#[derive(Clone, Debug)]
pub struct Operators {
    digest: B256,
    scheme: Scheme,
    quorums: Vec<Quorum>,
    operators: Vec<Operator>,
    /// For each quorum, the sum of the verification keys of the operators with stake in it. Empty unless the curve is BN254.
    key_sums: Vec<PublicKey>,
}

impl Operators {
    /// Decodes and checks a set: its size, its order, the number of stakes, the keys, the ids, the totals, the aggregate keys and the
    /// digest. Each operator's G1 and G2 keys must derive from the same secret key. The result is deterministic across nodes.
    ///
    /// Takes about 0.3 ms per operator, most of it for the subgroup check of the G2 key.
    pub fn from_set(set: &OperatorSet) -> Result<Self, Error> {
        Self::decode(set, scheme_of(&set.operators))
    }

    /// Like [`Self::from_set`], for a cluster with this scheme. In a BLS cluster, ECDSA keys are malformed points, as they are for releases
    /// that do not know ECDSA. The caller must still compare the curve.
    pub fn for_cluster(set: &OperatorSet, scheme: Scheme) -> Result<Self, Error> {
        Self::decode(set, if scheme == Scheme::Ecdsa { scheme } else { curve_of(&set.operators).into() })
    }

    fn decode(set: &OperatorSet, scheme: Scheme) -> Result<Self, Error> {
        if set.operators.is_empty() || set.operators.len() > MAX_OPERATORS {
            return Err(Error::SetSize { found: set.operators.len() });
        }
        if set.quorums.is_empty() || !set.quorums.is_sorted_by(|a, b| a.number < b.number) {
            return Err(Error::SetQuorumOrder);
        }
        // Check the digest before the slow checks, because a set with a wrong digest costs an attacker nothing to make.
        if set.digest != set.compute_digest() {
            return Err(Error::Digest);
        }
        let operators = decode(scheme, &set.operators, set.quorums.len())?;
        let quorums = quorum_totals(scheme, &operators, set.quorums.iter().map(|quorum| quorum.number))?;
        for (found, stated) in quorums.iter().zip(&set.quorums) {
            if found.total != stated.total_stake {
                return Err(Error::StakeSum { quorum: found.number });
            }
            if stated.aggregate_g1 != found.aggregate {
                return Err(Error::AggregateKey { quorum: found.number });
            }
        }
        let key_sums = match scheme {
            Scheme::Bls(Curve::Bn254) => (0..quorums.len()).map(|index| key_sum(&operators, index)).collect(),
            Scheme::Bls(Curve::Bls12381) | Scheme::Ecdsa => Vec::new(),
        };
        Ok(Self { digest: set.digest, scheme, quorums, operators, key_sums })
    }

    /// Returns the sum of the verification keys in the quorum at this position. None unless the curve is BN254.
    pub(crate) fn key_sum(&self, index: usize) -> Option<PublicKey> {
        self.key_sums.get(index).copied()
    }

    #[must_use]
    pub fn digest(&self) -> B256 {
        self.digest
    }

    #[must_use]
    pub fn scheme(&self) -> Scheme {
        self.scheme
    }

    #[must_use]
    #[allow(clippy::len_without_is_empty, reason = "a checked set is never empty")]
    pub fn len(&self) -> usize {
        self.operators.len()
    }

    /// Returns the operators, ascending by id. An operator's position is also its bit in a certificate's bitmap.
    #[must_use]
    pub fn all(&self) -> &[Operator] {
        &self.operators
    }

    #[must_use]
    pub fn get(&self, position: usize) -> Option<&Operator> {
        self.operators.get(position)
    }

    #[must_use]
    pub fn position(&self, id: OperatorId) -> Option<usize> {
        self.operators.binary_search_by(|operator| operator.id.cmp(&id)).ok()
    }

    /// Returns the quorums, ascending by number.
    #[must_use]
    pub fn quorums(&self) -> &[Quorum] {
        &self.quorums
    }

    /// Returns the position of a quorum in [`Operators::quorums`] and in each operator's stakes.
    #[must_use]
    pub fn quorum_position(&self, number: u8) -> Option<usize> {
        self.quorums.binary_search_by(|quorum| quorum.number.cmp(&number)).ok()
    }
}

/// Builds an operator set from the operator records that were read at `block`. Sorts the records, checks them, and computes totals,
/// aggregate keys and the digest.
///
/// `numbers` are the numbers of the quorums, ascending. Each record must have its stakes in that order.
pub fn assemble(block: BlockRef, numbers: &[u8], mut records: Vec<OperatorRecord>) -> Result<OperatorSet, Error> {
    if records.is_empty() || records.len() > MAX_OPERATORS {
        return Err(Error::SetSize { found: records.len() });
    }
    if numbers.is_empty() || !numbers.is_sorted_by(|a, b| a < b) {
        return Err(Error::SetQuorumOrder);
    }
    records.sort_by_key(|record| record.id);
    let scheme = scheme_of(&records);
    let quorums = quorum_totals(scheme, &decode(scheme, &records, numbers.len())?, numbers.iter().copied())?
        .into_iter()
        .map(|quorum| QuorumRecord { number: quorum.number, total_stake: quorum.total, aggregate_g1: quorum.aggregate })
        .collect();
    let mut set = OperatorSet { digest: B256::ZERO, block, quorums, operators: records };
    set.digest = set.compute_digest();
    Ok(set)
}

/// Returns the scheme that matches the length of the first key. [`decode`] refuses keys of other schemes.
fn scheme_of(records: &[OperatorRecord]) -> Scheme {
    let is_address = records.first().is_some_and(|record| record.g1.len() == Address::len_bytes());
    if is_address { Scheme::Ecdsa } else { curve_of(records).into() }
}

fn curve_of(records: &[OperatorRecord]) -> Curve {
    let length = records.first().map_or(0, |record| record.g1.len());
    if length == bls12381::PublicKey::LEN { Curve::Bls12381 } else { Curve::Bn254 }
}

/// Returns whether no operator has a table index, or the indices are a permutation of `0..len` and the curve is BN254.
fn has_valid_table_indices(scheme: Scheme, records: &[OperatorRecord]) -> bool {
    let mut indices: Vec<u32> = records.iter().filter_map(|record| record.table_index).collect();
    indices.sort_unstable();
    let complete = indices.len() == records.len() && indices.iter().zip(0..).all(|(index, number)| *index == number);
    indices.is_empty() || (complete && scheme == Scheme::Bls(Curve::Bn254))
}

fn decode(scheme: Scheme, records: &[OperatorRecord], quorums: usize) -> Result<Vec<Operator>, Error> {
    if !has_valid_table_indices(scheme, records) {
        return Err(Error::TableIndices);
    }
    let mut operators: Vec<Operator> = Vec::with_capacity(records.len());
    for (position, record) in records.iter().enumerate() {
        if operators.last().is_some_and(|before| before.id >= record.id) {
            return Err(Error::OperatorOrder { position });
        }
        if record.stakes.len() != quorums {
            return Err(Error::StakeCount { position, found: record.stakes.len(), quorums });
        }
        let key_error = |group| move |source| Error::OperatorKey { position, group, source };
        let contract_key = ContractKey::decode(scheme, &record.g1).map_err(key_error(Group::G1))?;
        if contract_key.id_in_set(record.address) != record.id {
            return Err(Error::OperatorId { position });
        }
        let public_key = match contract_key {
            // Over BLS12-381 and for ECDSA, the first key also verifies signatures. A second key would give the set a second encoding.
            ContractKey::Bls12381(key) if record.g2.is_empty() => PublicKey::Bls12381(key),
            ContractKey::Ecdsa(key) if record.g2.is_empty() => PublicKey::Ecdsa(key),
            ContractKey::Bls12381(_) | ContractKey::Ecdsa(_) => {
                let source = DecodeError::Length { expected: 0, found: record.g2.len() };
                return Err(key_error(Group::G2)(source));
            }
            // The operator registered before EigenLayer's contracts stored G2 keys. Its stake counts, but it cannot
            // sign.
            ContractKey::Bn254(_) if record.g2.is_empty() => PublicKey::weighted_sum(Curve::Bn254, []),
            ContractKey::Bn254(_) => PublicKey::decode(scheme, &record.g2).map_err(key_error(Group::G2))?,
        };
        let stakes = record.stakes.clone();
        let table_index = record.table_index;
        operators.push(Operator {
            id: record.id,
            account: record.address,
            contract_key,
            public_key,
            stakes,
            table_index,
        });
    }
    let keys: Vec<(ContractKey, PublicKey)> =
        operators.iter().filter(|operator| operator.can_sign()).map(Operator::keys).collect();
    if all_match(&keys) { Ok(operators) } else { Err(Error::KeysDiffer) }
}

fn key_sum(operators: &[Operator], index: usize) -> PublicKey {
    let has_stake = |operator: &&Operator| operator.stakes.get(index).is_some_and(|stake| *stake != Stake::default());
    PublicKey::weighted_sum(Curve::Bn254, operators.iter().filter(has_stake).map(|operator| (operator.public_key, 1)))
}

fn quorum_totals(
    scheme: Scheme,
    operators: &[Operator],
    numbers: impl Iterator<Item = u8>,
) -> Result<Vec<Quorum>, Error> {
    let sum = |(index, number): (usize, u8)| {
        let stake = |operator: &Operator| operator.stakes.get(index).copied().unwrap_or_default();
        let total = operators
            .iter()
            .try_fold(Stake::default(), |total, operator| total.checked_add(stake(operator)))
            .ok_or(Error::StakeSum { quorum: number })?;
        let staked = operators.iter().filter(|operator| stake(operator) != Stake::default());
        let keys = staked.map(|operator| (operator.contract_key, 1));
        let aggregate = scheme.curve().map(|curve| ContractKey::weighted_sum(curve, keys).encode());
        Ok(Quorum { number, total, aggregate: aggregate.unwrap_or_default() })
    };
    numbers.enumerate().map(sum).collect()
}
