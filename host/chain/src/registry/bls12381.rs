//! Calls of the contract `OperatorRegistry12381`. It encodes points as Ethereum's precompiles do (EIP-2537).

use alloy_primitives::Bytes;
use alloy_sol_types::{SolCall, SolValue, sol};
use eigenshift_aggregation::ContractParts;
use eigenshift_bls::bls12381::{PublicKey, Signature};
use eigenshift_types::{OperatorId, OperatorRecord};

use super::state::{RegistryState, invalid_state, stakes};
use crate::Error;

pub(super) mod abi {
    #![allow(missing_docs, reason = "the macro's items mirror the contract's interface")]
    use super::sol;

    sol! {
        struct SignatureParams { bytes[] nonSignerPubkeys; bytes sigma; }
        struct Operator {
            address operator;
            bytes32 id;
            bytes pubkey;
            uint96[] stakes;
        }
        function operatorState(uint8[] quorums) external view
            returns (Operator[] operators, uint96[] totalStakes, bytes[] apks);
        function register(bytes signature, bytes pubkey) external;
    }
}

/// Validates the keys that the contract returned, and encodes them for an operator set.
pub(super) fn state(reply: abi::operatorStateReturn) -> Result<RegistryState, Error> {
    RegistryState::check_size(reply.operators.len())?;
    let operator = |operator: abi::Operator| {
        let key = PublicKey::decode_eip2537(&operator.pubkey)
            .map_err(|error| invalid_state(format_args!("key of operator {}: {error}", operator.operator)))?;
        Ok(OperatorRecord {
            id: OperatorId(operator.id),
            address: operator.operator,
            g1: Bytes::copy_from_slice(&key.encode()),
            // Always empty: over BLS12-381 the G1 key verifies signatures. Another value would change the set's digest.
            g2: Bytes::new(),
            stakes: stakes(operator.stakes),
            table_index: None,
        })
    };
    let apk = |apk: Bytes| {
        let key = PublicKey::decode_eip2537_or_identity(&apk)
            .map_err(|error| invalid_state(format_args!("aggregate key: {error}")))?;
        Ok(Bytes::copy_from_slice(&key.encode()))
    };
    Ok(RegistryState {
        operators: reply.operators.into_iter().map(operator).collect::<Result<_, Error>>()?,
        total_stakes: stakes(reply.totalStakes),
        apks: reply.apks.into_iter().map(apk).collect::<Result<_, Error>>()?,
    })
}

/// Encodes the contract's struct `SignatureParams`.
pub(super) fn proof(parts: &ContractParts) -> Result<Bytes, Error> {
    let key = |key: &Bytes| PublicKey::decode(key).map(|key| Bytes::copy_from_slice(&key.encode_eip2537()));
    let encoded = parts.non_signers.iter().map(key).collect::<Result<_, _>>().and_then(|keys| {
        let sigma = Signature::decode(&parts.signature)?;
        let sigma = Bytes::copy_from_slice(&sigma.encode_eip2537());
        Ok(abi::SignatureParams { nonSignerPubkeys: keys, sigma }.abi_encode())
    });
    encoded
        .map(Into::into)
        .map_err(|error| Error::InvalidInput(format!("invalid curve point in a certificate: {error}")))
}

pub(super) fn register_calldata(proof: &Signature, key: &PublicKey) -> Bytes {
    let call = abi::registerCall {
        signature: Bytes::copy_from_slice(&proof.encode_eip2537()),
        pubkey: Bytes::copy_from_slice(&key.encode_eip2537()),
    };
    call.abi_encode().into()
}

#[cfg(test)]
mod tests {
    use alloy_primitives::{Address, aliases::U96, keccak256};
    use eigenshift_bls::bls12381::{SecretKey, operator_id};

    use super::*;

    fn key() -> PublicKey {
        SecretKey::from_bytes(&[7; 32]).unwrap().public_key()
    }

    fn reply() -> abi::operatorStateReturn {
        let pubkey = Bytes::copy_from_slice(&key().encode_eip2537());
        let operator = abi::Operator {
            operator: Address::repeat_byte(1),
            id: operator_id(&key()).0,
            pubkey: pubkey.clone(),
            stakes: vec![U96::from(3), U96::ZERO],
        };
        abi::operatorStateReturn {
            operators: vec![operator],
            totalStakes: vec![U96::from(3), U96::ZERO],
            apks: vec![pubkey, vec![0; 128].into()],
        }
    }

    #[test]
    fn points_in_the_precompiles_encoding_are_read() {
        let state = state(reply()).unwrap();
        assert_eq!(state.operators[0].g1[..], key().encode());
        assert_eq!(state.operators[0].g2.len(), 0);
        assert_eq!(state.apks[0][..], key().encode());
        assert_eq!(state.apks[1][..], PublicKey::identity().encode());
        assert_eq!(keccak256(&state.operators[0].g1), state.operators[0].id.0);
    }

    #[test]
    fn a_reply_with_an_invalid_point_is_refused() {
        type Damage = fn(&mut abi::operatorStateReturn);
        let cases: [(&str, Damage); 4] = [
            ("the identity as a key", |reply| reply.operators[0].pubkey = vec![0; 128].into()),
            ("a short key", |reply| reply.operators[0].pubkey = vec![0; 96].into()),
            ("a key off the curve", |reply| reply.operators[0].pubkey = vec![1; 128].into()),
            ("an aggregate key off the curve", |reply| reply.apks[1] = vec![1; 128].into()),
        ];
        for (name, damage) in cases {
            let mut reply = reply();
            damage(&mut reply);
            assert!(matches!(state(reply), Err(Error::Malformed(_))), "{name}");
        }
    }
}
