//! Checks an encoded proof, as a contract receives it, and finds the stake that has signed.
//!
//! The registry's own verifier judges the proof in an `eth_call`. EigenLayer's middleware is the exception: its signature checker is part of
//! the AVS's contract, which the registry does not name. So this module checks the signature against the middleware's operators, and then
//! requires the exact bytes that a node would encode.
//!
//! A proof is untrusted. Its nested arrays are never decoded, because overlapping offsets can make them take gigabytes.

use alloy_primitives::{Address, B256, Bytes, U256, keccak256};
use alloy_sol_types::{SolCall, SolValue};
use eigenshift_aggregation::{CertificateError, Operators, QuorumStake, check_certificate, contract_parts};
use eigenshift_bls::Curve;
use eigenshift_types::{
    Bitmap, BlockRef, Certificate, Quorums, Registry, ResponseKey, SigningDomain, Stake, TableRegistry,
};

use super::{MAX_OPERATORS, ProofForm, decode, operators, read};
use crate::revert::explain;
use crate::{Chain, Error};

const WORD_BYTES: usize = 32;

mod abi {
    #![allow(missing_docs, reason = "the macro's items mirror the contracts' interfaces")]

    alloy_sol_types::sol! {
        function checkCertificate(bytes32 digest, bytes quorums, uint32 referenceBlock, bytes proof) external view
            returns (uint96[] signed, uint96[] total);

        struct SetId { address avs; uint32 id; }
        function getTotalStakeWeights(SetId set, uint32 time) external view returns (uint256[] total);

        function isValidSignature(bytes32 digest, bytes signatureData) external view returns (bytes4);
        function getOperatorWeightAtBlock(address operator, uint32 blockNumber) external view returns (uint256);
        function getLastCheckpointTotalWeightAtBlock(uint32 blockNumber) external view returns (uint256);

        struct G1Point { uint256 X; uint256 Y; }
        /// The first fields of `NonSignerStakesAndSignature`, with offsets in place of the arrays that are not needed.
        struct MiddlewareProof {
            uint256 bitmapIndicesOffset;
            G1Point[] nonSignerPubkeys;
            uint256 quorumApksOffset;
            uint256[4] apkG2;
            G1Point sigma;
        }
    }
}

/// `verifyCertificate` of `BN254CertificateVerifier` and of `ECDSACertificateVerifier`.
const VERIFY_BN254: &str = "verifyCertificate((address,uint32),(uint32,bytes32,(uint256,uint256),(uint256[2],uint256[2]),\
                            (uint32,bytes,((uint256,uint256),uint256[]))[]))";
const VERIFY_ECDSA: &str = "verifyCertificate((address,uint32),(uint32,bytes32,bytes))";

/// Why a proof was not accepted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProofError {
    /// The endpoint failed, or the registry is not of the stated kind. The proof may be valid.
    #[error(transparent)]
    Chain(#[from] Error),
    #[error("the contract refuses it: {}", explain(.0))]
    Refused(Bytes),
    #[error("it is not in the registry's encoding for this task")]
    Encoding,
    #[error("it is for another {0}")]
    Other(&'static str),
    #[error("quorum {0} does not exist, or has no stake")]
    EmptyQuorum(u8),
    #[error(transparent)]
    Certificate(#[from] CertificateError),
    #[error("the signature does not match the message and the operators' keys")]
    Signature,
}

/// A proof, and what it claims to prove.
#[derive(Clone, Copy, Debug)]
pub struct Proof<'a> {
    pub registry: Registry,
    /// All quorums of the task, strictly ascending.
    pub quorums: &'a [u8],
    /// The block whose stakes count. The caller checks that it is canonical. Not used for an operator set.
    pub reference: BlockRef,
    /// Reference timestamp of the operator table. Used only for an operator set.
    pub table_time: Option<u32>,
    /// The digest of the AVS's logic, before the signing domain is applied.
    pub message: B256,
    pub bytes: &'a [u8],
}

impl Proof<'_> {
    /// Checks the proof, and returns the signed and the total stake of each quorum. No total is zero. Thresholds are left to the caller.
    ///
    /// For the middleware, this does curve arithmetic on the calling thread.
    #[eigenshift_env::boxed]
    pub async fn signed_stakes(&self, chain: &dyn Chain) -> Result<Vec<QuorumStake>, ProofError> {
        if self.quorums.is_empty() || !self.quorums.is_sorted_by(|a, b| a < b) {
            return Err(ProofError::Other("list of quorums"));
        }
        let head = chain.head().await?.block;
        let stakes = match self.registry {
            Registry::OperatorRegistry(_) | Registry::StakeRegistry(_) => {
                self.in_own_registry(chain, self.registry.checker(), head).await?
            }
            Registry::Middleware { .. } => self.in_middleware(chain).await?,
            Registry::OperatorSet(set) => self.in_table(chain, set, VERIFY_BN254, head).await?,
            Registry::EcdsaOperatorSet(set) => self.in_table(chain, set, VERIFY_ECDSA, head).await?,
            Registry::EcdsaStakeRegistry(registry) => self.in_stake_registry(chain, registry.address, head).await?,
        };
        let checked = |(position, quorum): (usize, &u8)| {
            let stake = stakes.get(position).filter(|stake| stake.total != Stake::default());
            stake.copied().ok_or(ProofError::EmptyQuorum(*quorum))
        };
        self.quorums.iter().enumerate().map(checked).collect()
    }

    /// Returns the number of the reference block. Registries accept only past blocks.
    fn past_block(&self, head: BlockRef) -> Result<u32, ProofError> {
        let number = self.reference.number;
        if number >= head.number {
            return Err(Error::Unavailable(format!("the endpoint has no block after block {number} yet")).into());
        }
        u32::try_from(number).map_err(|_| ProofError::Other("block"))
    }

    async fn in_own_registry(
        &self,
        chain: &dyn Chain,
        registry: Address,
        head: BlockRef,
    ) -> Result<Vec<QuorumStake>, ProofError> {
        let call = abi::checkCertificateCall {
            digest: self.message,
            quorums: Bytes::copy_from_slice(self.quorums),
            referenceBlock: self.past_block(head)?,
            proof: Bytes::copy_from_slice(self.bytes),
        };
        let output = judge(chain, registry, call.abi_encode(), head).await?;
        let reply = decode::<abi::checkCertificateCall>(registry, &output)?;
        let stakes = reply.signed.into_iter().zip(reply.total);
        Ok(stakes.map(|(signed, total)| stake(U256::from(signed), U256::from(total))).collect())
    }

    async fn in_table(
        &self,
        chain: &dyn Chain,
        set: TableRegistry,
        function: &str,
        head: BlockRef,
    ) -> Result<Vec<QuorumStake>, ProofError> {
        // The certificates of both schemes begin alike.
        let (offset, time, message) =
            <(U256, U256, B256)>::abi_decode_params(self.bytes).map_err(|_| ProofError::Encoding)?;
        let certificate = self.bytes.get(WORD_BYTES..).filter(|_| offset == U256::from(WORD_BYTES));
        let certificate = certificate.ok_or(ProofError::Encoding)?;
        let time = self.table_time.filter(|own| U256::from(*own) == time).ok_or(ProofError::Other("operator table"))?;
        if message != self.message {
            return Err(ProofError::Other("message"));
        }
        let mut data = selector(function);
        data.extend((set.avs, set.id, U256::from(3 * WORD_BYTES)).abi_encode_params());
        data.extend_from_slice(certificate);
        let output = judge(chain, set.verifier, data, head).await?;
        // Both verifiers return the signed weights first.
        let signed = Vec::<U256>::abi_decode(&output)
            .map_err(|_| Error::malformed(format_args!("{} does not respond like a verifier", set.verifier)))?;
        let call = abi::getTotalStakeWeightsCall { set: abi::SetId { avs: set.avs, id: set.id }, time };
        let total = read(chain, set.verifier, &call, head.hash).await?;
        let of_quorum = |quorum: &u8| {
            let weight = |weights: &[U256]| weights.get(usize::from(*quorum)).copied().unwrap_or_default();
            stake(weight(&signed), weight(&total))
        };
        Ok(self.quorums.iter().map(of_quorum).collect())
    }

    async fn in_stake_registry(
        &self,
        chain: &dyn Chain,
        registry: Address,
        head: BlockRef,
    ) -> Result<Vec<QuorumStake>, ProofError> {
        if let Some(quorum) = self.quorums.iter().find(|quorum| **quorum != 0) {
            return Err(ProofError::EmptyQuorum(*quorum));
        }
        let block = self.past_block(head)?;
        let (signers, _signatures_offset, signed_block) =
            <(Vec<Address>, U256, U256)>::abi_decode_params(self.bytes).map_err(|_| ProofError::Encoding)?;
        if signers.len() > MAX_OPERATORS || !signers.is_sorted_by(|a, b| a < b) {
            return Err(ProofError::Encoding);
        }
        if signed_block != U256::from(block) {
            return Err(ProofError::Other("block"));
        }
        let digest = SigningDomain::PersonalMessage.signed_digest(self.message);
        let call = abi::isValidSignatureCall { digest, signatureData: Bytes::copy_from_slice(self.bytes) };
        let output = judge(chain, registry, call.abi_encode(), head).await?;
        if decode::<abi::isValidSignatureCall>(registry, &output)?.0 != abi::isValidSignatureCall::SELECTOR {
            return Err(ProofError::Signature);
        }
        let mut signed = U256::ZERO;
        for operator in signers {
            let call = abi::getOperatorWeightAtBlockCall { operator, blockNumber: block };
            signed = signed.saturating_add(read(chain, registry, &call, head.hash).await?);
        }
        let call = abi::getLastCheckpointTotalWeightAtBlockCall { blockNumber: block };
        Ok(vec![stake(signed, read(chain, registry, &call, head.hash).await?)])
    }

    async fn in_middleware(&self, chain: &dyn Chain) -> Result<Vec<QuorumStake>, ProofError> {
        let decoded = abi::MiddlewareProof::abi_decode(self.bytes).map_err(|_| ProofError::Encoding)?;
        if decoded.nonSignerPubkeys.len() > MAX_OPERATORS {
            return Err(ProofError::Encoding);
        }
        let non_signers: Vec<Bytes> = decoded.nonSignerPubkeys.iter().map(|key| key.abi_encode().into()).collect();
        let set = operators(chain, self.registry, Curve::Bn254, self.quorums, self.reference).await?;
        let has_signed =
            |position: usize| set.operators.get(position).is_some_and(|record| !non_signers.contains(&record.g1));
        // No check reads the task, the key or the payload.
        let certificate = Certificate {
            task: 0,
            key: ResponseKey::new(vec![0_u8]).map_err(|_| ProofError::Encoding)?,
            payload: Bytes::new(),
            digest: self.message,
            signers: Bitmap::from_fn(set.operators.len(), has_signed),
            signature: decoded.sigma.abi_encode().into(),
        };
        let quorums = Quorums { numbers: self.quorums.to_vec(), thresholds: vec![1; self.quorums.len()] };
        let keys = Operators::from_set(&set).map_err(CertificateError::from)?;
        let check = check_certificate(&keys, &quorums, &certificate)?;
        if !check.verifies() {
            return Err(ProofError::Signature);
        }
        let parts = contract_parts(&keys, &quorums, &certificate)?;
        let form = ProofForm::read(chain, self.registry, Curve::Bn254, &parts, self.reference).await?;
        if form.encode(&parts)?[..] != *self.bytes {
            return Err(ProofError::Encoding);
        }
        Ok(check.stakes)
    }
}

fn selector(function: &str) -> Vec<u8> {
    keccak256(function).0.into_iter().take(4).collect()
}

fn stake(signed: U256, total: U256) -> QuorumStake {
    QuorumStake { signed: signed.into(), total: total.into() }
}

/// Calls a verifier. A revert is its verdict on the proof.
async fn judge(chain: &dyn Chain, verifier: Address, data: Vec<u8>, head: BlockRef) -> Result<Bytes, ProofError> {
    chain.call(verifier, data.into(), head.hash).await.map_err(|error| match error {
        Error::Reverted(data) => ProofError::Refused(data),
        error => ProofError::Chain(error),
    })
}
