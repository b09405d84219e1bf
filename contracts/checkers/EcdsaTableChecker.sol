// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.27;

import {ICertificateChecker} from "../interfaces/ICertificateChecker.sol";
import {TableHistory} from "./TableHistory.sol";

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

    function latestReferenceTimestamp(OperatorSet memory operatorSet) external view returns (uint32);
}

/// @title The `ICertificateChecker` of an AVS whose operators are in an EigenLayer operator set with ECDSA keys
/// @notice Works on every chain to which EigenLayer transports operator tables. A quorum is a type of weight: its number
/// is the position in the operators' weights.
contract EcdsaTableChecker is ICertificateChecker, TableHistory {
    /// @notice A certificate's signature is valid. Anybody can have a certificate checked, and more than once: to measure
    /// participation, count only the service manager's calls, once per digest.
    /// @param signers the signing keys that signed
    event CertificateChecked(address indexed caller, bytes32 indexed digest, uint32 tableTimestamp, address[] signers);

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
        noteTable();
    }

    /// @notice Always true. Operators register on another chain, and this contract cannot see them.
    function isRegistered(address) external pure returns (bool) {
        return true;
    }

    /// @inheritdoc ICertificateChecker
    /// @dev The certificate names its table, which must be at least as new as the one noted at the reference block.
    function checkCertificate(bytes32 digest, bytes calldata quorumNumbers, uint32 referenceBlock, bytes calldata proof)
        external
        returns (uint96[] memory signedStakes, uint96[] memory totalStakes)
    {
        (uint256[] memory signedWeights, uint256[] memory totalWeights) = _verify(digest, referenceBlock, proof);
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

    function _newestTable() internal view override returns (uint32) {
        return verifier.latestReferenceTimestamp(_set());
    }

    function _verify(bytes32 digest, uint32 referenceBlock, bytes calldata proof)
        private
        returns (uint256[] memory signedWeights, uint256[] memory totalWeights)
    {
        IECDSACertificateVerifier.ECDSACertificate memory cert =
            abi.decode(proof, (IECDSACertificateVerifier.ECDSACertificate));
        if (cert.messageHash != digest) revert OtherDigest(cert.messageHash);
        _checkTable(cert.referenceTimestamp, referenceBlock);
        address[] memory signers;
        (signedWeights, signers) = verifier.verifyCertificate(_set(), cert);
        totalWeights = verifier.getTotalStakeWeights(_set(), cert.referenceTimestamp);
        emit CertificateChecked(msg.sender, digest, cert.referenceTimestamp, signers);
    }

    function _set() private view returns (IECDSACertificateVerifier.OperatorSet memory) {
        return IECDSACertificateVerifier.OperatorSet(avs, operatorSetId);
    }
}
