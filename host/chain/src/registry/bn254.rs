//! Calls of `OperatorRegistry`. Its points have the encoding of EigenLayer's contracts.

use alloy_primitives::{Bytes, U256};
use alloy_sol_types::{SolCall, SolValue, sol};
use eigenshift_aggregation::ContractParts;
use eigenshift_bls::bn254::{G1, G2};
use eigenshift_types::{OperatorId, OperatorRecord};

use super::state::{RegistryState, stakes};
use crate::Error;

pub(super) mod abi {
    #![allow(missing_docs, reason = "the macro's items mirror the contract's interface")]
    use super::sol;

    sol! {
        struct G1Point { uint256 X; uint256 Y; }
        struct G2Point { uint256[2] X; uint256[2] Y; }
        struct SignatureParams { G1Point[] nonSignerPubkeys; G2Point apkG2; G1Point sigma; }
        struct Operator {
            address operator;
            bytes32 id;
            G1Point pubkeyG1;
            G2Point pubkeyG2;
            uint96[] stakes;
        }
        function operatorState(uint8[] quorums) external view
            returns (Operator[] operators, uint96[] totalStakes, G1Point[] apks);
        function register(G1Point signature, G1Point pubkeyG1, G2Point pubkeyG2) external;
    }
}

/// Converts a reply without validating its points: `Operators::from_set` (`eigenshift-aggregation`) does that.
pub(super) fn state(reply: abi::operatorStateReturn) -> RegistryState {
    let operator = |operator: abi::Operator| OperatorRecord {
        id: OperatorId(operator.id),
        address: operator.operator,
        g1: operator.pubkeyG1.abi_encode().into(),
        // A `StakeRegistry` counts the stake of a member without a key.
        g2: if operator.pubkeyG2.X == [U256::ZERO; 2] { Bytes::new() } else { operator.pubkeyG2.abi_encode().into() },
        stakes: stakes(operator.stakes),
        table_index: None,
    };
    RegistryState {
        operators: reply.operators.into_iter().map(operator).collect(),
        total_stakes: stakes(reply.totalStakes),
        apks: reply.apks.iter().map(|apk| apk.abi_encode().into()).collect(),
    }
}

/// Encodes the contract's struct `SignatureParams`.
pub(super) fn proof(parts: &ContractParts) -> Result<Bytes, Error> {
    let g1 = |point: &Bytes| abi::G1Point::abi_decode(point);
    let encoded = parts.non_signers.iter().map(g1).collect::<Result<_, _>>().and_then(|keys| {
        let key = abi::G2Point::abi_decode(&parts.signers_aggregate_key)?;
        Ok(abi::SignatureParams { nonSignerPubkeys: keys, apkG2: key, sigma: g1(&parts.signature)? }.abi_encode())
    });
    encoded
        .map(Into::into)
        .map_err(|error| Error::InvalidInput(format!("invalid curve point in a certificate: {error}")))
}

pub(super) fn register_calldata(proof: &G1, g1: &G1, g2: &G2) -> Bytes {
    // The arguments have fixed lengths, so the ABI concatenates them. `encode` already returns their ABI encoding.
    [&abi::registerCall::SELECTOR[..], &proof.encode(), &g1.encode(), &g2.encode()].concat().into()
}

#[cfg(test)]
mod tests {
    use alloy_primitives::{Address, B256, U256, aliases::U96};
    use eigenshift_bls::bn254::SecretKey;

    use super::*;

    #[test]
    fn points_are_written_and_read_in_eigenlayers_encoding() {
        let secret = SecretKey::from_bytes(&[7; 32]).unwrap();
        let proof = secret.sign(B256::ZERO);
        let calldata = register_calldata(&proof, &secret.g1(), &secret.g2());
        let plain = [&proof.encode()[..], &secret.g1().encode(), &secret.g2().encode()].concat();
        assert_eq!(calldata[4..], plain, "imaginary parts come first, as in our own encoding");

        let call = abi::registerCall::abi_decode_validate(&calldata).unwrap();
        let reply = abi::operatorStateReturn {
            operators: vec![abi::Operator {
                operator: Address::repeat_byte(1),
                id: B256::repeat_byte(2),
                pubkeyG1: call.pubkeyG1.clone(),
                pubkeyG2: call.pubkeyG2,
                stakes: vec![U96::from(3)],
            }],
            totalStakes: vec![U96::from(3)],
            apks: vec![call.pubkeyG1, abi::G1Point { X: U256::ZERO, Y: U256::ZERO }],
        };
        let state = state(reply);
        assert_eq!(state.operators[0].g1[..], secret.g1().encode());
        assert_eq!(state.operators[0].g2[..], secret.g2().encode());
        assert_eq!(state.apks[0][..], secret.g1().encode());
        assert_eq!(state.apks[1][..], G1::identity().encode());
    }
}
