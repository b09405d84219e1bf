//! Convert certificates to the arguments of EigenLayer's `BLSSignatureChecker.checkSignatures`.
//!
//! Structs and fields have the names that the contracts use. `checkSignatures` also needs indices into the histories of
//! the registries. Get them from the chain: call `getCheckSignaturesIndices` of `OperatorStateRetriever` for the task's
//! reference block, with the non-signers' ids in the order of [`ContractParts::non_signers`](crate::ContractParts).

use alloy_sol_types::private::U256;
use alloy_sol_types::sol;
use eigenshift_bls::bn254::{G1, G2};

use crate::ContractParts;

sol! {
    #[derive(Debug, PartialEq, Eq)]
    struct G1Point {
        uint256 X;
        uint256 Y;
    }

    /// The imaginary part of each coordinate comes first.
    #[derive(Debug, PartialEq, Eq)]
    struct G2Point {
        uint256[2] X;
        uint256[2] Y;
    }

    /// The result of `getCheckSignaturesIndices`.
    #[derive(Debug, Default, PartialEq, Eq)]
    struct CheckSignaturesIndices {
        uint32[] nonSignerQuorumBitmapIndices;
        uint32[] quorumApkIndices;
        uint32[] totalStakeIndices;
        uint32[][] nonSignerStakeIndices;
    }

    /// The last argument of `checkSignatures`, after digest, quorums and block.
    #[derive(Debug, PartialEq, Eq)]
    struct NonSignerStakesAndSignature {
        uint32[] nonSignerQuorumBitmapIndices;
        G1Point[] nonSignerPubkeys;
        G1Point[] quorumApks;
        G2Point apkG2;
        G1Point sigma;
        uint32[] quorumApkIndices;
        uint32[] totalStakeIndices;
        uint32[][] nonSignerStakeIndices;
    }
}

/// Why a certificate and its indices cannot be converted to arguments of `checkSignatures`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum EigenLayerError {
    #[error("the certificate is not over BN254, the only curve that EigenLayer's contract checks")]
    Curve,
    #[error("the certificate has no signers")]
    NoSigner,
    /// The number of indices does not match the number of non-signers or quorums.
    #[error("{found} {what}, not {expected}: get them for the task's block, with its quorums and non-signers")]
    Length { what: &'static str, expected: usize, found: usize },
}

impl From<&G1> for G1Point {
    fn from(point: &G1) -> Self {
        let bytes = point.encode();
        let (x, y) = bytes.split_at(32);
        Self { X: U256::from_be_slice(x), Y: U256::from_be_slice(y) }
    }
}

pub(crate) fn g1(bytes: &[u8]) -> Result<G1Point, EigenLayerError> {
    // An aggregate may be the identity point.
    G1::decode_or_identity(bytes).map(|point| G1Point::from(&point)).map_err(|_| EigenLayerError::Curve)
}

pub(crate) fn g2(bytes: &[u8]) -> Result<G2Point, EigenLayerError> {
    G2::decode_or_identity(bytes).map_err(|_| EigenLayerError::Curve)?;
    let mut words = bytes.chunks(32).map(U256::from_be_slice);
    let mut pair = || Some([words.next()?, words.next()?]);
    pair().zip(pair()).map(|(x, y)| G2Point { X: x, Y: y }).ok_or(EigenLayerError::Curve)
}

fn expect(what: &'static str, found: usize, expected: usize) -> Result<(), EigenLayerError> {
    if found == expected { Ok(()) } else { Err(EigenLayerError::Length { what, expected, found }) }
}

/// Returns the last argument of `checkSignatures`, made from a certificate's parts and the indices from the chain.
pub fn non_signer_stakes_and_signature(
    parts: &ContractParts,
    indices: CheckSignaturesIndices,
) -> Result<NonSignerStakesAndSignature, EigenLayerError> {
    let non_signer_count = parts.non_signers.len();
    let quorums = parts.quorums.len();
    expect("nonSignerQuorumBitmapIndices", indices.nonSignerQuorumBitmapIndices.len(), non_signer_count)?;
    expect("quorumApkIndices", indices.quorumApkIndices.len(), quorums)?;
    expect("totalStakeIndices", indices.totalStakeIndices.len(), quorums)?;
    expect("nonSignerStakeIndices", indices.nonSignerStakeIndices.len(), quorums)?;
    // Each row has one index per non-signer of the quorum, so no row is longer than the list of non-signers.
    if let Some(row) = indices.nonSignerStakeIndices.iter().find(|row| row.len() > non_signer_count) {
        expect("indices in a row of nonSignerStakeIndices", row.len(), non_signer_count)?;
    }
    Ok(NonSignerStakesAndSignature {
        nonSignerQuorumBitmapIndices: indices.nonSignerQuorumBitmapIndices,
        nonSignerPubkeys: parts.non_signers.iter().map(|key| g1(key)).collect::<Result<_, _>>()?,
        quorumApks: parts.quorum_aggregate_keys.iter().map(|key| g1(key)).collect::<Result<_, _>>()?,
        apkG2: g2(&parts.signers_aggregate_key)?,
        sigma: g1(&parts.signature)?,
        quorumApkIndices: indices.quorumApkIndices,
        totalStakeIndices: indices.totalStakeIndices,
        nonSignerStakeIndices: indices.nonSignerStakeIndices,
    })
}
