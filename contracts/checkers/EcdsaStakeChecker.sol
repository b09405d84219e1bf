// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.27;

import {ICertificateChecker} from "../interfaces/ICertificateChecker.sol";

/// @dev The `ECDSAStakeRegistry` of EigenLayer's middleware.
interface IECDSAStakeRegistry {
    function isValidSignature(bytes32 digest, bytes memory signatureData) external view returns (bytes4);
    function operatorRegistered(address operator) external view returns (bool);
    function getOperatorWeightAtBlock(address operator, uint32 blockNumber) external view returns (uint256);
    function getLastCheckpointTotalWeightAtBlock(uint32 blockNumber) external view returns (uint256);
}

/// @title The `ICertificateChecker` of an AVS whose operators are in an `ECDSAStakeRegistry`
/// @notice The only quorum is 0. The registry also enforces its own threshold weight. A contract that already calls
/// `isValidSignature` with the EIP-191 hash of its digest does not need this checker.
contract EcdsaStakeChecker is ICertificateChecker {
    /// @notice A stake registry has only the quorum 0.
    error OtherQuorums();
    /// @notice The proof uses the weights of another block than the task's.
    error OtherBlock(uint32 certified);
    /// @notice The registry did not return the magic value of ERC-1271.
    error SignatureRefused();
    /// @notice Nobody has weight, so any share of it would be reached without a signer that counts.
    error EmptyQuorum(uint8 quorum);
    /// @notice A weight is too large for the interface.
    error WeightTooLarge(uint256 weight);

    IECDSAStakeRegistry public immutable registry;

    constructor(IECDSAStakeRegistry registry_) {
        registry = registry_;
    }

    /// @inheritdoc ICertificateChecker
    function isRegistered(address operator) external view returns (bool) {
        return registry.operatorRegistered(operator);
    }

    /// @inheritdoc ICertificateChecker
    function checkCertificate(
        bytes32 digest,
        bytes calldata quorumNumbers,
        uint32 referenceBlockNumber,
        bytes calldata proof
    ) external view returns (uint96[] memory signedStakes, uint96[] memory totalStakes) {
        if (quorumNumbers.length != 1 || quorumNumbers[0] != 0) revert OtherQuorums();
        (address[] memory operators,, uint32 certified) = abi.decode(proof, (address[], bytes[], uint32));
        if (certified != referenceBlockNumber) revert OtherBlock(certified);
        bytes32 signed = keccak256(abi.encodePacked("\x19Ethereum Signed Message:\n32", digest));
        // The registry refuses a list that does not ascend strictly, so no operator counts twice below.
        if (registry.isValidSignature(signed, proof) != IECDSAStakeRegistry.isValidSignature.selector) {
            revert SignatureRefused();
        }
        uint256 total = registry.getLastCheckpointTotalWeightAtBlock(certified);
        if (total == 0) revert EmptyQuorum(0);
        if (total > type(uint96).max) revert WeightTooLarge(total);
        signedStakes = new uint96[](1);
        totalStakes = new uint96[](1);
        totalStakes[0] = uint96(total);
        for (uint256 i = 0; i < operators.length; i++) {
            signedStakes[0] += uint96(registry.getOperatorWeightAtBlock(operators[i], certified));
        }
    }
}
