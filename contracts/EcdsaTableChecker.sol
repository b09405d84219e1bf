// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.27;

import {ICertificateChecker} from "./ICertificateChecker.sol";

/// @dev EigenLayer's `ECDSACertificateVerifier`.
interface IECDSACertificateVerifier {
    struct OperatorSet {
        address avs;
        uint32 id;
    }

    struct ECDSACertificate {
        uint32 referenceTimestamp;
        bytes32 messageHash;
        bytes sig;
    }

    function verifyCertificate(OperatorSet memory operatorSet, ECDSACertificate memory cert)
        external
        view
        returns (uint256[] memory signedWeights, address[] memory signers);

    function getTotalStakeWeights(OperatorSet memory operatorSet, uint32 referenceTimestamp)
        external
        view
        returns (uint256[] memory totalWeights);
}

/// @title The `ICertificateChecker` of an AVS whose operators are in an EigenLayer operator set with ECDSA keys
/// @notice Works on every chain to which EigenLayer transports operator tables. A quorum is a type of weight: its number
/// is the position in the operators' weights.
contract EcdsaTableChecker is ICertificateChecker {
    /// @notice The certificate is for another digest.
    error OtherDigest(bytes32 certified);
    /// @notice The table has no such type of weight, or nobody has weight of this type.
    error EmptyQuorum(uint8 quorum);
    /// @notice A weight is too large for the interface.
    error WeightTooLarge(uint256 weight);

    IECDSACertificateVerifier public immutable verifier;
    address public immutable avs;
    uint32 public immutable operatorSetId;

    constructor(IECDSACertificateVerifier verifier_, address avs_, uint32 operatorSetId_) {
        verifier = verifier_;
        avs = avs_;
        operatorSetId = operatorSetId_;
    }

    /// @notice Always true. Operators register on another chain, and this contract cannot see them.
    function isRegistered(address) external pure returns (bool) {
        return true;
    }

    /// @inheritdoc ICertificateChecker
    /// @dev The verifier refuses a stale table, so the reference block does not matter.
    function checkCertificate(bytes32 digest, bytes calldata quorumNumbers, uint32, bytes calldata proof)
        external
        view
        returns (uint96[] memory signedStakes, uint96[] memory totalStakes)
    {
        IECDSACertificateVerifier.ECDSACertificate memory cert =
            abi.decode(proof, (IECDSACertificateVerifier.ECDSACertificate));
        if (cert.messageHash != digest) revert OtherDigest(cert.messageHash);
        IECDSACertificateVerifier.OperatorSet memory set = IECDSACertificateVerifier.OperatorSet(avs, operatorSetId);
        (uint256[] memory signedWeights,) = verifier.verifyCertificate(set, cert);
        uint256[] memory totalWeights = verifier.getTotalStakeWeights(set, cert.referenceTimestamp);
        signedStakes = new uint96[](quorumNumbers.length);
        totalStakes = new uint96[](quorumNumbers.length);
        for (uint256 i = 0; i < quorumNumbers.length; i++) {
            uint8 quorum = uint8(quorumNumbers[i]);
            if (quorum >= totalWeights.length || totalWeights[quorum] == 0) revert EmptyQuorum(quorum);
            if (totalWeights[quorum] > type(uint96).max) revert WeightTooLarge(totalWeights[quorum]);
            signedStakes[i] = uint96(signedWeights[quorum]);
            totalStakes[i] = uint96(totalWeights[quorum]);
        }
    }
}
