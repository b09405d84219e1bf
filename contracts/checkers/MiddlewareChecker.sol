// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.27;

import {IOperatorStatus} from "../access/AggregatorForwarder.sol";
import {BN254} from "../libraries/BN254.sol";
import {ICertificateChecker} from "../interfaces/ICertificateChecker.sol";

/// @dev EigenLayer's `BLSSignatureChecker`.
interface IBLSSignatureChecker {
    struct NonSignerStakesAndSignature {
        uint32[] nonSignerQuorumBitmapIndices;
        BN254.G1Point[] nonSignerPubkeys;
        BN254.G1Point[] quorumApks;
        BN254.G2Point apkG2;
        BN254.G1Point sigma;
        uint32[] quorumApkIndices;
        uint32[] totalStakeIndices;
        uint32[][] nonSignerStakeIndices;
    }

    struct QuorumStakeTotals {
        uint96[] signedStakeForQuorum;
        uint96[] totalStakeForQuorum;
    }

    function checkSignatures(
        bytes32 msgHash,
        bytes calldata quorumNumbers,
        uint32 referenceBlockNumber,
        NonSignerStakesAndSignature memory params
    ) external view returns (QuorumStakeTotals memory totals, bytes32 hashOfNonSigners);
}

/// @title The `ICertificateChecker` of an AVS whose operators are registered with EigenLayer's middleware
contract MiddlewareChecker is ICertificateChecker {
    /// @notice The quorum had no stake at the reference block. For such a quorum, the middleware accepts a certificate
    /// that nobody signed.
    error EmptyQuorum(uint8 quorum);

    IOperatorStatus public immutable coordinator;
    IBLSSignatureChecker public immutable checker;

    constructor(IOperatorStatus coordinator_, IBLSSignatureChecker checker_) {
        coordinator = coordinator_;
        checker = checker_;
    }

    function isRegistered(address operator) external view returns (bool) {
        return coordinator.getOperatorStatus(operator) == 1;
    }

    function checkCertificate(
        bytes32 digest,
        bytes calldata quorumNumbers,
        uint32 referenceBlockNumber,
        bytes calldata proof
    ) external view returns (uint96[] memory signedStakes, uint96[] memory totalStakes) {
        IBLSSignatureChecker.NonSignerStakesAndSignature memory params =
            abi.decode(proof, (IBLSSignatureChecker.NonSignerStakesAndSignature));
        (IBLSSignatureChecker.QuorumStakeTotals memory totals,) =
            checker.checkSignatures(digest, quorumNumbers, referenceBlockNumber, params);
        for (uint256 i = 0; i < quorumNumbers.length; i++) {
            if (totals.totalStakeForQuorum[i] == 0) revert EmptyQuorum(uint8(quorumNumbers[i]));
        }
        return (totals.signedStakeForQuorum, totals.totalStakeForQuorum);
    }
}
