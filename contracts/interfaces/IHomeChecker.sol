// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.27;

/// @title Checks certificates for an `AvsMirror`, with the stakes of a block of the home chain
/// @notice The operators have signed that block, so an answer's deliverer cannot choose the stakes.
interface IHomeChecker {
    /// @notice No snapshot is known to count at this block of the home chain.
    error NoSnapshot(uint32 homeBlock);

    /// @notice Returns the first home block of the snapshot that counts at `homeBlock`, or 0 if there is none.
    function snapshotAt(uint32 homeBlock) external view returns (uint32);

    /// @notice Like `ICertificateChecker.checkCertificate`. Also reverts if the snapshot has expired.
    function checkHomeCertificate(bytes32 digest, bytes calldata quorumNumbers, uint32 homeBlock, bytes calldata proof)
        external
        view
        returns (uint96[] memory signedStakes, uint96[] memory totalStakes);
}
