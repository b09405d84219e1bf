// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.27;

/// @title Knows an AVS's operators, and checks whether enough of them signed a response
/// @notice A contract that uses this interface works with every kind of registry. EigenShift gives the proof to the
/// AVS's plugin in the registry's own encoding. The plugin passes it on unchanged.
interface ICertificateChecker {
    /// @notice Returns whether `operator` is registered now.
    function isRegistered(address operator) external view returns (bool);

    /// @notice Checks an aggregated signature with the operators of a past block. Reverts when the signature is
    /// invalid. The caller decides whether the signed stake is enough.
    /// @param digest the signed digest, before it is hashed to the curve
    /// @param quorumNumbers one byte per quorum, in strictly ascending order
    /// @param referenceBlockNumber the registry uses the stakes and keys at the end of this past block
    /// @param proof the signature and the non-signers, in the registry's own encoding
    /// @return signedStakes the signers' stake in each quorum
    /// @return totalStakes the total stake of each quorum
    function checkCertificate(
        bytes32 digest,
        bytes calldata quorumNumbers,
        uint32 referenceBlockNumber,
        bytes calldata proof
    ) external returns (uint96[] memory signedStakes, uint96[] memory totalStakes);
}
