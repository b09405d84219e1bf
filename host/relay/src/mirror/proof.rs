//! Removes the padding from a proof. Anybody can submit an answer at home, and add bytes that its checker ignores.

use alloy_sol_types::{SolType, SolValue};
use eigenshift_types::Bytes;

/// More than a valid witness has in its Merkle proof, or as weights. The verifier does not read the witness of a cached operator.
const MAX_WITNESS_WORDS: usize = 32;

mod abi {
    // Points are flattened, which leaves their encoding as it is.
    alloy_sol_types::sol! {
        struct SignatureParams { uint256[2][] nonSigners; uint256[4] apk; uint256[2] signature; }
        struct Operator { uint256[2] key; uint256[] weights; }
        struct Witness { uint32 index; bytes proof; Operator operator; }
        struct Bn254Certificate { uint32 time; bytes32 message; uint256[2] signature; uint256[4] apk; Witness[] witnesses; }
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
            Self::Bn254Table => <abi::Bn254Certificate as SolType>::abi_decode(proof).map(|mut found| {
                for witness in &mut found.witnesses {
                    witness.proof.0.truncate(MAX_WITNESS_WORDS * 32);
                    witness.operator.weights.truncate(MAX_WITNESS_WORDS);
                }
                encode(&found)
            }),
        };
        trimmed.unwrap_or_else(|_| proof.clone())
    }
}

fn encode<T: SolValue>(value: &T) -> Bytes {
    value.abi_encode().into()
}

#[cfg(test)]
mod tests {
    use eigenshift_types::{B256, U256};

    use super::*;

    const G1: [U256; 2] = [U256::MAX; 2];
    const G2: [U256; 4] = [U256::MAX; 4];

    fn bn254(words: usize) -> Bytes {
        let operator = abi::Operator { key: G1, weights: vec![U256::MAX; words] };
        let witnesses = vec![abi::Witness { index: 1, proof: vec![7_u8; words * 32].into(), operator }];
        encode(&abi::Bn254Certificate { time: 9, message: B256::ZERO, signature: G1, apk: G2, witnesses })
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
