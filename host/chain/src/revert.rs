//! Explains why a contract reverted.

mod errors;

use std::sync::OnceLock;

use alloy_primitives::{Bytes, keccak256};
use alloy_sol_types::{GenericContractError, SolInterface};

pub use self::errors::ContractErrors;
use crate::error::sanitize_message;

/// Errors of EigenLayer's contracts and of this project's registries, each with its cause or fix.
const KNOWN_ERRORS: &[(&str, &str)] = &[
    ("AskedUnderOtherSchema(uint32)", "the contract's structs have changed since the question was asked: ask it again"),
    // Registering.
    ("AlreadyRegisteredForQuorums()", "the operator is already registered"),
    ("BelowMinimumStakeRequirement()", "the operator has less stake than a quorum requires"),
    ("MaxOperatorCountReached()", "a quorum is full"),
    ("QuorumDoesNotExist()", "the AVS has no quorum with this number"),
    ("CannotReregisterYet()", "the operator was ejected; wait until the ejection's cooldown is over"),
    ("BLSPubkeyAlreadyRegistered()", "another operator has registered this BLS key"),
    ("InvalidBLSSignatureOrPrivateKey()", "the proof does not match the BLS key"),
    ("InvalidOperator()", "the account is not an operator of EigenLayer"),
    ("InvalidOperatorSet()", "the AVS has no operator set with this number"),
    ("AlreadyMemberOfSet()", "the operator is already a member of the operator set"),
    ("NotMemberOfSet()", "the operator is not a member of the operator set"),
    ("ActivelyDelegated()", "the account delegates its stake to an operator, so it cannot become one"),
    ("OperatorNotRegistered()", "the operator is not registered"),
    ("NotRegistered()", "the operator is not registered"),
    ("InvalidPermissions()", "the account may not do this for the operator or AVS: send it from an admin"),
    ("InvalidCaller()", "the account may not do this for the operator or AVS: send it from an admin"),
    ("CurrentlyPaused()", "EigenLayer or the AVS has paused this function"),
    ("OperatorAlreadyRegistered()", "the operator has already registered a key for this operator set"),
    ("OperatorSetNotConfigured()", "the AVS has not set the curve of the operator set's keys"),
    ("InvalidCurveType()", "the operator set uses keys of a different curve"),
    (
        "InvalidSignature()",
        "the signature is for another digest or key; if this is an answer, compare the digests of plugin and contract",
    ),
    ("KeyNotRegistered()", "the operator must first register a key for the operator set"),
    ("UninitializedAllocationDelay()", "the operator's allocation delay has not taken effect yet; wait a few days"),
    ("ModificationAlreadyPending()", "the last change of this allocation has not taken effect yet; wait for it"),
    ("InsufficientMagnitude()", "the operator has allocated too much of its stake to other operator sets"),
    ("SameMagnitude()", "the allocation already has this value"),
    ("KeyAlreadyRegistered()", "this key was used before; each operator set needs a new one"),
    // Certificates that EigenLayer's middleware refuses.
    ("InvalidBLSSignature()", "the aggregated signature does not match the signers and the digest"),
    ("InvalidBLSPairingKey()", "the aggregated signature could not be checked: too little gas, or an invalid point"),
    ("NonSignerPubkeysNotSorted()", "the non-signers are not sorted by operator id"),
    ("BytesArrayNotOrdered()", "the quorum numbers are not in ascending order"),
    ("InvalidReferenceBlocknumber()", "the reference block is not in the past"),
    (
        "StaleStakesForbidden()",
        "the stakes of a quorum have not been updated recently; anyone can update them with `updateOperatorsForQuorum` of the registry coordinator",
    ),
    ("InvalidQuorumApkHash()", "the keys of a quorum are not those of the reference block"),
    // Certificates that EigenLayer's verifier for operator sets refuses.
    ("CertificateStale()", "the operator table is too old; transport a new one"),
    ("ReferenceTimestampDoesNotExist()", "the contract has no operator table for this reference timestamp"),
    ("RootDisabled()", "EigenLayer has disabled the operator table"),
    ("VerificationFailed()", "the aggregated signature or a proof is wrong, or the proof of a non-signer is missing"),
    ("NonSignerIndicesNotSorted()", "the non-signers are not sorted by their index in the operator table"),
    ("InvalidOperatorIndex()", "the operator table has no operator with this index"),
    ("ArrayLengthMismatch()", "there must be one threshold for each type of weight in the operator table"),
    ("ThresholdNotMet()", "too little stake has signed"),
    // ECDSA certificates and stake registries.
    (
        "InsufficientSignedStake()",
        "the signers' weight is below the stake registry's threshold; raise the cluster's `thresholds`",
    ),
    ("InvalidReferenceBlock()", "the reference block is not in the past"),
    ("InvalidSignatureLength()", "an ECDSA certificate has 65 bytes for each signer"),
    ("SignersNotOrdered()", "the signatures do not ascend by signing key, or they are for another digest"),
    ("NotSorted()", "the signatures do not ascend by the operators' accounts"),
    ("OperatorNotRegisteredToEigenLayer()", "the account is not an operator of EigenLayer"),
    // Operator tables.
    ("InvalidGlobalTableRoot()", "the global root differs from the one confirmed for this reference timestamp"),
    ("InvalidOperatorSetProof()", "the operator table is not under the global root"),
    ("InvalidRoot()", "EigenLayer has disabled this global root"),
    ("TableUpdateForPastTimestamp()", "the contract has a newer operator table"),
    ("GlobalTableRootStale()", "a newer global root is already confirmed"),
    ("GlobalTableRootInFuture()", "the global root's time is in the future"),
];

/// Errors of this project's contracts. Their names say what is wrong.
const OWN_ERRORS: &str = "
    AlreadyAnswered(uint32) AlreadyRegistered(address) AnswersNotAscending() EmptyQuorum(uint8) FeedExists(bytes32)
    HashToCurveFailed() InvalidEncoding() InvalidMaxAge() InvalidPrice(bytes32,int256) InvalidProofOfPossession()
    InvalidReferenceBlock(uint32,uint256) InvalidSource(bytes32,address) InvalidSources(uint32,uint256)
    InvalidThreshold(uint8) InvalidTimestamp(uint256) InvalidWindow() LengthMismatch(uint256,uint256) ModExpFailed()
    NamedByAnother(address,address) NoData(uint80) NoPrice(bytes32) NoQuorums() NoSigners()
    NotEnrolled(address) OperatorSetFull(uint32) StakeExpired() AlreadyMaintained() NothingToMaintain() InvalidTerms()
    RefundRefused() NonSignersNotAscending() NoSnapshot(uint32) UnknownSnapshot(uint32) NotAnnouncer(address) NotAnnounced(uint32)
    InvalidKey(bytes32) MissingKey(bytes32) NeedsHomeBlock()
    NotAllowed(address) NotAnOperator(address) NotOnCurve() NotOwner(address) NotRegistered(address) NotTaskCreator(address)
    NoKeyRegistered(address) NotAllocationManager(address) OtherOperatorSet()
    AllCallsFailed() BatchBlockOutOfRange(uint32,uint32) BatchOutOfGas(uint256) NestedBatch() NotInBatch(bytes32)
    OtherBlock(uint32) OtherQuorums() NotNewestSnapshot(uint32) NumberWithdrawn()
    SignatureRefused() AlreadyAttested(bytes32) MessageTooLong(uint256)
    IncompleteAnswer(uint256,uint256) TableSuperseded(uint32,uint32) StakesTooOld(uint32) WrongMessage(bytes32,bytes32)
    OtherDigest(bytes32) PairingFailed() PointOperationFailed() PubkeyTaken(bytes32,address) QuorumsNotAscending()
    ResponseWindowClosed(uint32,uint256) StalePrice(uint64,uint64) TaskMismatch(uint32)
    ThresholdNotMet(bytes32,uint8,uint96,uint96) ThresholdNotMet(uint96,uint96) TooFewSources(uint256,uint32)
    UnknownFeed(bytes32) UnknownNonSigner(bytes32) UnknownRequest(uint32) UnknownSource(bytes32) UnknownTask(uint32)
    AvsRequestTooLarge(uint256,uint32) CheckpointOutOfRange(uint64,uint32) StepNotDue()
    CallbackGasTooHigh(uint32,uint32) ForbiddenConsumer(address) InsufficientCallbackGas(uint256) ReentrantAnswer()
    CallbackFailedAgain(uint32) NoFailedCallback(uint32)
    WeightTooLarge(uint256) WrongTask(uint32,uint32) WrongTaskIndex(uint32,uint32) ZeroOwner() ZeroPubkey() ZeroRegistry()";

/// A function that explains revert data, or returns `None` if it does not recognise the data.
pub type Explainer = Box<dyn Fn(&Bytes) -> Option<String> + Send + Sync>;

static EXTRA_EXPLAINER: OnceLock<Explainer> = OnceLock::new();

/// Registers the errors of further contracts with [`explain`], and so with this crate's error messages. Only the first call in a process
/// has an effect.
pub fn explain_more(explainer: Explainer) {
    let _ = EXTRA_EXPLAINER.set(explainer);
}

/// Returns the name of the error in a contract's revert data, and what it means if that is known.
#[must_use]
pub fn explain(data: &Bytes) -> String {
    if data.is_empty() {
        return "no reason given".to_owned();
    }
    if let Ok(error) = GenericContractError::abi_decode(data) {
        return match error {
            GenericContractError::Revert(revert) => sanitize_message(&revert.reason),
            GenericContractError::Panic(panic) => format!("panic {}", panic.code),
            GenericContractError::CustomError(never) => match never {},
        };
    }
    let known = KNOWN_ERRORS.iter().find(|(signature, _)| data.get(..4) == keccak256(signature).get(..4));
    if let Some((signature, meaning)) = known {
        return format!("{}: {meaning}", signature.trim_end_matches("()"));
    }
    let own = || {
        let signature =
            OWN_ERRORS.split_whitespace().find(|signature| data.get(..4) == keccak256(signature).get(..4))?;
        Some(signature.split('(').next()?.to_owned())
    };
    let explained = EXTRA_EXPLAINER.get().and_then(|explainer| explainer(data)).or_else(own);
    sanitize_message(&explained.unwrap_or_else(|| data.to_string()))
}

/// Like [`explain`], with the errors of an AVS's contract. A known error keeps its cause or fix.
#[must_use]
pub fn explain_with(data: &Bytes, errors: &ContractErrors) -> String {
    let is_known = KNOWN_ERRORS.iter().any(|(signature, _)| data.get(..4) == keccak256(signature).get(..4));
    errors.describe(data).filter(|_| !is_known).map_or_else(|| explain(data), |text| sanitize_message(&text))
}

#[cfg(test)]
mod tests {
    use alloy_sol_types::{Revert, SolError};

    use super::*;

    #[test]
    fn every_error_of_this_projects_contracts_has_its_name() {
        let root = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let folders = [
            "contracts/out",
            "examples/price-oracle/contracts/out",
            "plugins/onchain-squares/contracts/out",
            "plugins/templates/scores/rust/contracts/out",
            "plugins/templates/squares/rust/contracts/out",
            "plugins/message-attestor/contracts/out",
        ];
        let files = folders.iter().filter_map(|folder| std::fs::read_dir(root.join(folder)).ok()).flatten().flatten();
        let mut seen = 0;
        for file in files {
            let compiled: serde_json::Value = serde_json::from_slice(&std::fs::read(file.path()).unwrap()).unwrap();
            let errors = compiled["abi"].as_array().into_iter().flatten().filter(|item| item["type"] == "error");
            for error in errors {
                let inputs = error["inputs"].as_array().unwrap().iter().map(|input| input["type"].as_str().unwrap());
                let name = error["name"].as_str().unwrap();
                let inputs = inputs.collect::<Vec<_>>().join(",");
                let data = keccak256(format!("{name}({inputs})")).split_at(4).0.to_vec();
                assert!(explain(&data.into()).starts_with(name), "{name}({inputs})");
                seen += 1;
            }
        }
        assert!(seen > 40, "{seen}");
    }

    #[test]
    fn reverts_are_explained_as_far_as_they_are_known() {
        let text = |data: &[u8]| explain(&Bytes::copy_from_slice(data));
        assert_eq!(text(&[]), "no reason given");
        assert_eq!(text(&Revert::from("too late").abi_encode()), "too late");
        assert_eq!(
            text(&[0xc8, 0x1f, 0x9a, 0xd6]),
            "CertificateStale: the operator table is too old; transport a new one"
        );
        assert!(text(&[0xaf, 0xfc, 0x5e, 0xdb]).starts_with("StaleStakesForbidden: the stakes of a quorum"));
        assert_eq!(text(&[1, 2, 3, 4, 5]), "0x0102030405");
        explain_more(Box::new(|data: &Bytes| data.starts_with(&[1, 2, 3, 4]).then(|| "TooEarly()".repeat(100))));
        assert_eq!(text(&[1, 2, 3, 4, 5]), "TooEarly()".repeat(26).split_at(256).0);
        assert_eq!(text(&[5, 4, 3, 2, 1]), "0x0504030201");
    }

    #[test]
    fn a_contracts_errors_are_named_and_an_invalid_signature_points_to_the_digest() {
        let errors = ContractErrors::parse("TooLate(uint64 deadline)\nInvalidSignature()\n");
        let text = |signature: &str, arguments: &[u8]| {
            let data = [keccak256(signature).split_at(4).0, arguments].concat();
            explain_with(&data.into(), &errors)
        };
        assert_eq!(text("TooLate(uint64)", &[0; 32]), "TooLate(deadline 0)");
        assert!(text("InvalidSignature()", &[]).contains("digest"));
        assert!(text("Unlisted()", &[]).starts_with("0x"));
    }
}
