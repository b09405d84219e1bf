// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.27;

/// @title Checks lists of quorums: at least one, one byte each, in strictly ascending order
library Quorums {
    /// @notice The list is empty.
    error NoQuorums();
    /// @notice Quorum numbers must be strictly ascending.
    error QuorumsNotAscending();

    function check(bytes memory quorumNumbers) internal pure {
        if (quorumNumbers.length == 0) revert NoQuorums();
        for (uint256 i = 1; i < quorumNumbers.length; i++) {
            if (quorumNumbers[i - 1] >= quorumNumbers[i]) revert QuorumsNotAscending();
        }
    }
}
