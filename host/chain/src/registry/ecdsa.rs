//! What the two kinds of ECDSA registry share: operator records, typed data, and the encodings of proofs.

use alloy_primitives::{Address, B256, Bytes};
use alloy_sol_types::{SolStruct, SolValue, sol};
use eigenshift_aggregation::operators::assemble;
use eigenshift_aggregation::{ContractParts, EcdsaSigner};
use eigenshift_bls::ContractKey;
use eigenshift_types::{BlockRef, OperatorRecord, OperatorSet, Stake};

use super::read;
use super::state::{RegistryState, invalid_state};
use crate::{Chain, Error};

sol! {
    struct ECDSACertificate { uint32 referenceTimestamp; bytes32 messageHash; bytes sig; }

    function domainSeparator() external view returns (bytes32);
}

pub(super) fn record(account: Address, key: Address, stakes: Vec<Stake>) -> OperatorRecord {
    let key = ContractKey::Ecdsa(key);
    let id = key.id_in_set(account);
    OperatorRecord { id, address: account, g1: key.encode(), g2: Bytes::new(), stakes, table_index: None }
}

pub(super) fn operator_set(records: Vec<OperatorRecord>, quorums: &[u8], at: BlockRef) -> Result<OperatorSet, Error> {
    RegistryState::check_size(records.len())?;
    if records.is_empty() {
        // The other registries also yield an empty set, which no task can use.
        let total_stakes = vec![Stake::default(); quorums.len()];
        return RegistryState { operators: records, total_stakes, apks: vec![Bytes::new(); quorums.len()] }
            .into_set(quorums, at);
    }
    assemble(at, quorums, records).map_err(invalid_state)
}

/// Returns the EIP-712 message for `data` in the domain of `contract`.
///
/// Contracts offer to compute the whole digest. But a malicious endpoint could return the hash of a transaction instead, so only the domain
/// separator is read from the chain.
pub(super) async fn typed_message(
    chain: &dyn Chain,
    contract: Address,
    data: &(impl SolStruct + Sync),
    at: B256,
) -> Result<Vec<u8>, Error> {
    let domain = read(chain, contract, &domainSeparatorCall {}, at).await?;
    Ok([&[0x19, 0x01], domain.as_slice(), data.eip712_hash_struct().as_slice()].concat())
}

fn sorted_signers(parts: &ContractParts, order: fn(&EcdsaSigner) -> Address) -> Result<Vec<&EcdsaSigner>, Error> {
    let mut signers: Vec<&EcdsaSigner> = parts.ecdsa_signers.iter().collect();
    if signers.is_empty() {
        return Err(Error::InvalidInput("the certificate has no ECDSA signatures".to_owned()));
    }
    signers.sort_by_key(|signer| order(signer));
    Ok(signers)
}

/// Encodes the argument of `ECDSACertificateVerifier`, which wants the signatures ascending by signing key.
pub(super) fn table_proof(parts: &ContractParts, time: u32, message: B256) -> Result<Bytes, Error> {
    let signers = sorted_signers(parts, |signer| signer.key)?;
    let sig = signers.into_iter().flat_map(|signer| signer.signature.iter().copied()).collect();
    Ok(ECDSACertificate { referenceTimestamp: time, messageHash: message, sig }.abi_encode().into())
}

/// Encodes the `signatureData` of `ECDSAStakeRegistry`, which wants the signatures ascending by account.
pub(super) fn stake_proof(parts: &ContractParts, block: u32) -> Result<Bytes, Error> {
    let signers = sorted_signers(parts, |signer| signer.account)?;
    let (accounts, signatures): (Vec<Address>, Vec<Bytes>) =
        signers.into_iter().map(|signer| (signer.account, signer.signature.clone())).unzip();
    Ok((accounts, signatures, block).abi_encode_params().into())
}
