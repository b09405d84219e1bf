//! Check certificates, and convert them for a contract.

use eigenshift_bls::any::verify;
use eigenshift_bls::{DecodeError, PublicKey, Signature};
use eigenshift_types::{Address, B256, Bitmap, Bytes, Certificate, Quorums, Stake};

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
    /// Each key must verify the signature beside it. For BLS there is one pair of aggregates, in which each signer is weighted by its
    /// [`TaskQuorums::multiplicity`]. For ECDSA there is one pair for each signer, in the order of the set.
    pub signatures: Vec<(PublicKey, Signature)>,
    pub digest: B256,
    /// Signed and total stake of each of the task's quorums, in their order.
    pub stakes: Vec<QuorumStake>,
}

impl CertificateCheck {
    /// Returns the arguments for [`verify_each`](eigenshift_bls::any::verify_each), which checks many certificates at
    /// once.
    pub fn items(&self) -> impl Iterator<Item = (PublicKey, B256, Signature)> {
        self.signatures.iter().map(|(key, signature)| (*key, self.digest, *signature))
    }

    #[must_use]
    pub fn verifies(&self) -> bool {
        self.signatures.iter().all(|(key, signature)| verify(key, self.digest, signature))
    }
}

/// Checks everything about a certificate except the signature itself, which needs a slow pairing. The bitmap must match the set, every
/// signer must have stake in the task's quorums, the thresholds must be met in exact integer arithmetic, and the signature must be
/// well-formed. The public keys come from the set, not from the certificate.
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
    let keys = sum_by_subtraction(operators, quorums, &certificate.signers, keys.len()).unwrap_or(keys);
    let signatures = operators.scheme().split(&keys, &certificate.signature)?;
    if signatures.iter().any(|(key, _)| key.is_identity()) {
        return Err(CertificateError::IdentityKey);
    }
    let stakes = quorums.stakes(&signed).collect();
    Ok(CertificateCheck { signatures, digest: certificate.digest, stakes })
}

/// Returns weighted keys with the same sum as the signers' keys: each quorum's total, and the negated keys of the non-signers.
/// None if the totals do not apply, or if these keys would not be fewer than `signer_count`.
fn sum_by_subtraction(
    operators: &Operators,
    quorums: &TaskQuorums,
    signers: &Bitmap,
    signer_count: usize,
) -> Option<Vec<(PublicKey, u64)>> {
    // An operator of a table counts once, however many quorums it is in.
    let is_table = operators.get(0)?.table_index.is_some();
    if (is_table && quorums.count() > 1) || quorums.count() + operators.len() >= 2 * signer_count {
        return None;
    }
    let totals = quorums.indices().map(|index| operators.key_sum(index).map(|total| (total, 1)));
    let mut keys: Vec<(PublicKey, u64)> = totals.collect::<Option<_>>()?;
    for (_, operator) in operators.all().iter().enumerate().filter(|(position, _)| !signers.contains(*position)) {
        let PublicKey::Bn254(key) = operator.public_key else { return None };
        keys.push((PublicKey::Bn254(-key), quorums.multiplicity(operator)));
    }
    Some(keys)
}

/// One signature of an ECDSA certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EcdsaSigner {
    pub account: Address,
    /// Address of the signing key.
    pub key: Address,
    pub signature: Bytes,
}

/// What a contract needs to check a certificate, besides the digest. An ECDSA certificate has only `ecdsa_signers` and `quorums`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ContractParts {
    /// The signers of an ECDSA certificate, ascending by operator id. Empty for BLS.
    pub ecdsa_signers: Vec<EcdsaSigner>,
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
    let (signers_key, signature) = match check.signatures.as_slice() {
        [aggregates] if operators.scheme().curve().is_some() => aggregates,
        signatures => {
            let ecdsa_signers = ecdsa_signers(operators, certificate, signatures);
            return Ok(ContractParts { ecdsa_signers, quorums: quorums.numbers.clone(), ..ContractParts::default() });
        }
    };
    let non_signer = |(position, operator): (usize, &Operator)| {
        let counts = operator.table_index.is_some() || resolved.multiplicity(operator) > 0;
        (counts && !certificate.signers.contains(position)).then(|| operator.contract_key.encode())
    };
    let aggregate_key = |index: usize| operators.quorums().get(index).map(|quorum| quorum.aggregate.clone());
    Ok(ContractParts {
        ecdsa_signers: Vec::new(),
        non_signers: operators.all().iter().enumerate().filter_map(non_signer).collect(),
        witnesses: witnesses(operators, &certificate.signers),
        quorum_aggregate_keys: resolved.indices().filter_map(aggregate_key).collect(),
        quorums: quorums.numbers.clone(),
        signers_aggregate_key: signers_key.encode(),
        signature: signature.encode(),
    })
}

fn ecdsa_signers(
    operators: &Operators,
    certificate: &Certificate,
    signatures: &[(PublicKey, Signature)],
) -> Vec<EcdsaSigner> {
    let signers = operators.all().iter().enumerate().filter(|(position, _)| certificate.signers.contains(*position));
    let signer = |((_, operator), (_, signature)): ((usize, &Operator), &(PublicKey, Signature))| {
        let key = operator.contract_key.address()?;
        Some(EcdsaSigner { account: operator.account, key, signature: signature.encode() })
    };
    signers.zip(signatures).filter_map(signer).collect()
}
