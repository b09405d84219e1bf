//! Check certificates, and convert them for a contract.

use eigenshift_bls::any::verify;
use eigenshift_bls::{DecodeError, PublicKey, Signature};
use eigenshift_types::{B256, Bytes, Certificate, Quorums, Stake};

use crate::operators::Operator;
use crate::quorums::{QuorumStake, Shortfall};
use crate::table::{BN254OperatorInfoWitness, witnesses};
use crate::{Error, Operators, TaskQuorums};

/// Why a certificate is refused. An honest aggregator never makes such a certificate.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CertificateError {
    #[error(transparent)]
    Quorums(#[from] Error),
    /// The bitmap's length differs from the set's, or a bit is set beyond its end.
    #[error("the signer bitmap does not fit a set of {operators} operators")]
    Bitmap { operators: usize },
    /// The signer has no stake in the task's quorums. Its bit would change nothing, so one certificate would have
    /// several encodings. `position` is the operator's index in the set.
    #[error("signer {position} has no stake in any of the task's quorums")]
    SignerWithoutStake { position: usize },
    #[error("signer {position} has no verification key in the registry")]
    SignerWithoutKey { position: usize },
    #[error("quorum {quorum}: {signed} of {total} signed, but {threshold} percent are needed")]
    BelowThreshold { quorum: u8, signed: Stake, total: Stake, threshold: u8 },
    #[error("the aggregate signature cannot be decoded: {0}")]
    Signature(#[from] DecodeError),
    /// The signers' aggregate public key is the identity point, so any signature would verify.
    #[error("the signers' keys add up to the identity")]
    IdentityKey,
}

/// A certificate that passed every check except the slow signature check, which is [`verifies`](Self::verifies).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateCheck {
    /// Aggregate of the signers' verification keys, each weighted by its [`TaskQuorums::multiplicity`].
    pub aggregate_key: PublicKey,
    pub digest: B256,
    pub signature: Signature,
    /// Signed and total stake of each of the task's quorums, in their order.
    pub stakes: Vec<QuorumStake>,
}

impl CertificateCheck {
    /// Returns the argument for [`verify_each`](eigenshift_bls::any::verify_each), which checks many certificates at
    /// once.
    #[must_use]
    pub fn item(&self) -> (PublicKey, B256, Signature) {
        (self.aggregate_key, self.digest, self.signature)
    }

    #[must_use]
    pub fn verifies(&self) -> bool {
        verify(&self.aggregate_key, self.digest, &self.signature)
    }
}

/// Checks everything about a certificate except the signature itself, which needs a slow pairing. The bitmap must match the set, every
/// signer must have stake in the task's quorums, the thresholds must be met in exact integer arithmetic, and the signature must be a valid
/// curve point. The public keys come from the set, not from the certificate.
pub fn check_certificate(
    operators: &Operators,
    quorums: &Quorums,
    certificate: &Certificate,
) -> Result<CertificateCheck, CertificateError> {
    check_resolved(operators, &TaskQuorums::resolve(operators, quorums)?, certificate)
}

fn check_resolved(
    operators: &Operators,
    quorums: &TaskQuorums,
    certificate: &Certificate,
) -> Result<CertificateCheck, CertificateError> {
    if !certificate.signers.fits(operators.len()) {
        return Err(CertificateError::Bitmap { operators: operators.len() });
    }
    let mut signed = vec![Stake::default(); quorums.count()];
    let mut keys = Vec::new();
    for (position, operator) in operators.all().iter().enumerate() {
        if !certificate.signers.contains(position) {
            continue;
        }
        if !operator.can_sign() {
            return Err(CertificateError::SignerWithoutKey { position });
        }
        let multiplicity = quorums.multiplicity(operator);
        if multiplicity == 0 {
            return Err(CertificateError::SignerWithoutStake { position });
        }
        quorums.add(&mut signed, operator);
        keys.push((operator.public_key, multiplicity));
    }
    if let Some(Shortfall { quorum, stake: QuorumStake { signed, total }, threshold }) =
        quorums.first_shortfall(&signed)
    {
        return Err(CertificateError::BelowThreshold { quorum, signed, total, threshold });
    }
    let signature = Signature::decode(operators.curve(), &certificate.signature)?;
    let aggregate_key = PublicKey::weighted_sum(operators.curve(), keys);
    if aggregate_key.is_identity() {
        return Err(CertificateError::IdentityKey);
    }
    let stakes = quorums.stakes(&signed).collect();
    Ok(CertificateCheck { aggregate_key, digest: certificate.digest, signature, stakes })
}

/// What a contract needs to check a certificate, besides the digest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContractParts {
    /// G1 public keys of the operators that have stake in the task but did not sign, ascending by operator id. If the set is an operator
    /// table, non-signers without stake are listed too.
    pub non_signers: Vec<Bytes>,
    /// The non-signers of an operator table, with proofs, ascending by table index. Empty if the set is not a table.
    pub witnesses: Vec<BN254OperatorInfoWitness>,
    /// The aggregate public key (APK) of each quorum, in the order of `quorums`.
    pub quorum_aggregate_keys: Vec<Bytes>,
    /// Numbers of the task's quorums, ascending.
    pub quorums: Vec<u8>,
    /// Aggregate of the signers' verification keys, each weighted by its [`TaskQuorums::multiplicity`]. In the BN254 encoding, the
    /// imaginary part of each coordinate comes first.
    pub signers_aggregate_key: Bytes,
    /// The aggregate signature, with the same weights as the verification keys.
    pub signature: Bytes,
}

/// Converts a certificate for a contract.
pub fn contract_parts(
    operators: &Operators,
    quorums: &Quorums,
    certificate: &Certificate,
) -> Result<ContractParts, CertificateError> {
    let resolved = TaskQuorums::resolve(operators, quorums)?;
    let check = check_resolved(operators, &resolved, certificate)?;
    let non_signer = |(position, operator): (usize, &Operator)| {
        let counts = operator.table_index.is_some() || resolved.multiplicity(operator) > 0;
        (counts && !certificate.signers.contains(position)).then(|| operator.contract_key.encode())
    };
    let aggregate_key = |index: usize| operators.quorums().get(index).map(|quorum| quorum.aggregate.encode());
    Ok(ContractParts {
        non_signers: operators.all().iter().enumerate().filter_map(non_signer).collect(),
        witnesses: witnesses(operators, &certificate.signers),
        quorum_aggregate_keys: resolved.indices().filter_map(aggregate_key).collect(),
        quorums: quorums.numbers.clone(),
        signers_aggregate_key: check.aggregate_key.encode(),
        signature: check.signature.encode(),
    })
}
