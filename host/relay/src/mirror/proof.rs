//! Removes the padding from a proof. Anybody can submit an answer at home, and add bytes that its checker ignores.

use alloy_sol_types::{SolType, SolValue};
use eigenshift_aggregation::table::BN254Certificate;
use eigenshift_types::{Bytes, U256, keccak256};

/// More than a valid witness has in its Merkle proof, or as weights. The verifier does not read the witness of a cached operator.
const MAX_WITNESS_WORDS: usize = 32;

mod abi {
    // Points are flattened, which leaves their encoding as it is.
    alloy_sol_types::sol! {
        struct SignatureParams { uint256[2][] nonSigners; uint256[4] apk; uint256[2] signature; }
        struct EcdsaCertificate { uint32 time; bytes32 message; bytes signatures; }
    }
}

/// The type that the checker decodes. A padded proof may also decode as another one.
#[derive(Clone, Copy)]
pub(super) enum Form {
    Registry,
    Bn254Table,
    EcdsaTable,
}

impl Form {
    /// Returns the shortest encoding. A proof that does not decode stays as it is, for the mirror to judge.
    pub(super) fn trim(self, proof: &Bytes) -> Bytes {
        let trimmed = match self {
            Self::Registry => <abi::SignatureParams as SolType>::abi_decode(proof).map(|found| encode(&found)),
            Self::EcdsaTable => <abi::EcdsaCertificate as SolType>::abi_decode(proof).map(|found| encode(&found)),
            Self::Bn254Table => <BN254Certificate as SolType>::abi_decode(proof).map(|mut found| {
                for witness in &mut found.nonSignerWitnesses {
                    witness.operatorInfoProof.0.truncate(MAX_WITNESS_WORDS * 32);
                    witness.operatorInfo.weights.truncate(MAX_WITNESS_WORDS);
                }
                encode(&found)
            }),
        };
        trimmed.unwrap_or_else(|_| proof.clone())
    }
}

/// Returns the keys of the non-signers in a proof of [`Form::Registry`].
pub(super) fn non_signers(proof: &[u8]) -> Vec<[U256; 2]> {
    <abi::SignatureParams as SolType>::abi_decode(proof).map(|found| found.nonSigners).unwrap_or_default()
}

/// Removes the non-signers without stake, which the checker skips. `has_stake` has the order of [`non_signers`].
pub(super) fn with_stake(proof: &Bytes, has_stake: &[bool]) -> Bytes {
    let Ok(mut found) = <abi::SignatureParams as SolType>::abi_decode(proof) else { return proof.clone() };
    let mut has_stake = has_stake.iter().copied();
    found.nonSigners.retain(|_| has_stake.next().unwrap_or(true));
    encode(&found)
}

/// Adds non-signers, in the order of ids. `None` if there is none to add.
pub(super) fn with_non_signers(proof: &Bytes, keys: Vec<[U256; 2]>) -> Option<Bytes> {
    let mut found = <abi::SignatureParams as SolType>::abi_decode(proof).ok().filter(|_| !keys.is_empty())?;
    found.nonSigners.extend(keys);
    found.nonSigners.sort_by_cached_key(|key| keccak256(key.abi_encode()));
    found.nonSigners.dedup();
    Some(encode(&found))
}

fn encode<T: SolValue>(value: &T) -> Bytes {
    value.abi_encode().into()
}

#[cfg(test)]
mod tests {
    use eigenshift_aggregation::eigenlayer::{G1Point, G2Point};
    use eigenshift_aggregation::table::{BN254OperatorInfo, BN254OperatorInfoWitness};
    use eigenshift_types::B256;

    use super::*;

    const G1: [U256; 2] = [U256::MAX; 2];
    const G2: [U256; 4] = [U256::MAX; 4];

    fn bn254(words: usize) -> Bytes {
        let point = G1Point { X: U256::MAX, Y: U256::MAX };
        let witness = BN254OperatorInfoWitness {
            operatorIndex: 1,
            operatorInfoProof: vec![7_u8; words * 32].into(),
            operatorInfo: BN254OperatorInfo { pubkey: point.clone(), weights: vec![U256::MAX; words] },
        };
        encode(&BN254Certificate {
            referenceTimestamp: 9,
            messageHash: B256::ZERO,
            signature: point,
            apk: G2Point { X: G1, Y: G1 },
            nonSignerWitnesses: vec![witness],
        })
    }

    #[test]
    fn only_non_signers_without_stake_are_removed() {
        let listing = |numbers: &[u64]| {
            let keys = numbers.iter().map(|number| [U256::from(*number); 2]).collect();
            encode(&abi::SignatureParams { nonSigners: keys, apk: G2, signature: G1 })
        };
        assert_eq!(non_signers(&listing(&[1, 2, 3])).len(), 3);
        assert_eq!(with_stake(&listing(&[1, 2, 3]), &[false, true, false]), listing(&[2]));
        assert_eq!(with_stake(&listing(&[1, 2, 3]), &[]), listing(&[1, 2, 3]));
    }

    #[test]
    fn padding_is_removed_and_nothing_else() {
        let registry = encode(&abi::SignatureParams { nonSigners: vec![G1], apk: G2, signature: G1 });
        let ecdsa = encode(&abi::EcdsaCertificate { time: 9, message: B256::ZERO, signatures: vec![7_u8; 65].into() });
        for (form, proof) in [(Form::Registry, registry), (Form::EcdsaTable, ecdsa), (Form::Bn254Table, bn254(2))] {
            let mut padded = proof.to_vec();
            padded.resize(200_000, 1);
            assert_eq!(form.trim(&Bytes::from(padded)), proof);
            assert_eq!(form.trim(&proof), proof);
            assert_eq!(form.trim(&Bytes::new()), Bytes::new());
        }
        assert_eq!(Form::Bn254Table.trim(&bn254(4_000)), bn254(MAX_WITNESS_WORDS));
    }
}
