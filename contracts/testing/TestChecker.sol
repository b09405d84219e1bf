// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {ICertificateChecker} from "../interfaces/ICertificateChecker.sol";

/// @title A checker for tests only: anybody can make its proofs
/// @notice A proof is `abi.encode(digest, referenceBlock, percentages)`. Each quorum's total stake is 100, and
/// `percentages` is a `bytes` with the signed stake of each quorum, or with one value for all. A proof also counts
/// for the digest together with the block's hash, or with zero, as `AvsBase` checks it: a test need not know which.
contract TestChecker is ICertificateChecker {
    /// @notice The contract checks another digest than the one that was signed.
    error OtherDigest(bytes32 certified);
    /// @notice The proof is for another block, or that block is not in the past.
    error OtherBlock(uint32 certified);
    /// @notice More than all stake has signed.
    error InvalidPercentage(uint8 percentage);

    /// @dev The system contract of EIP-2935, which a fork test has.
    address private constant BLOCK_HASH_HISTORY = 0x0000F90827F1C53a10cb7A02335B175320002935;

    /// @inheritdoc ICertificateChecker
    function isRegistered(address) external pure returns (bool) {
        return true;
    }

    /// @inheritdoc ICertificateChecker
    function checkCertificate(bytes32 digest, bytes calldata quorumNumbers, uint32 referenceBlock, bytes calldata proof)
        external
        view
        returns (uint96[] memory signedStakes, uint96[] memory totalStakes)
    {
        bytes memory percentages = _verify(digest, referenceBlock, proof);
        signedStakes = new uint96[](quorumNumbers.length);
        totalStakes = new uint96[](quorumNumbers.length);
        for (uint256 i = 0; i < quorumNumbers.length; i++) {
            uint8 percentage = uint8(percentages[percentages.length == 1 ? 0 : i]);
            if (percentage > 100) revert InvalidPercentage(percentage);
            signedStakes[i] = percentage;
            totalStakes[i] = 100;
        }
    }

    function _verify(bytes32 digest, uint32 referenceBlock, bytes calldata proof) private view returns (bytes memory) {
        (bytes32 signed, uint32 signedBlock, bytes memory percentages) = abi.decode(proof, (bytes32, uint32, bytes));
        bool isSigned = digest == signed || digest == keccak256(abi.encode(signed, bytes32(0)))
            || digest == keccak256(abi.encode(signed, _knownBlockHash(referenceBlock)));
        if (!isSigned) revert OtherDigest(signed);
        if (signedBlock != referenceBlock || referenceBlock >= block.number) revert OtherBlock(signedBlock);
        return percentages;
    }

    function _knownBlockHash(uint256 blockNumber) private view returns (bytes32 hash) {
        hash = blockhash(blockNumber);
        if (hash != 0) return hash;
        (bool succeeded, bytes memory reply) = BLOCK_HASH_HISTORY.staticcall(abi.encode(blockNumber));
        if (succeeded && reply.length == 32) hash = abi.decode(reply, (bytes32));
    }
}
