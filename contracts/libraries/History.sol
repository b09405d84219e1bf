// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.27;

/// @title Values with their history: what each value was at the end of every past block
/// @dev A history is a list of checkpoints in the order of their blocks. The value of a checkpoint is valid from the
/// end of its block to the next checkpoint. Only the last change within a block is stored. Block numbers are uint32, as
/// in EigenLayer.
///
/// A checkpoint has room for a stake, but not for a public key. So the history of a key contains version numbers, and
/// the contract stores the key of each version in a mapping.
library History {
    struct Checkpoint {
        uint32 blockNumber;
        uint96 value;
    }

    function set(Checkpoint[] storage history, uint96 value) internal {
        uint256 length = history.length;
        uint32 current = uint32(block.number);
        if (length != 0 && history[length - 1].blockNumber == current) {
            history[length - 1].value = value;
        } else {
            history.push(Checkpoint(current, value));
        }
    }

    /// @dev For a history of version numbers: returns the version for a change in this block. All changes within a
    /// block have the same version. The first version is 1.
    function advance(Checkpoint[] storage history) internal returns (uint96 version) {
        uint256 length = history.length;
        uint32 current = uint32(block.number);
        if (length != 0 && history[length - 1].blockNumber == current) return history[length - 1].value;
        version = uint96(length) + 1;
        history.push(Checkpoint(current, version));
    }

    /// @dev Returns the current value, or 0 before the first checkpoint.
    function latest(Checkpoint[] storage history) internal view returns (uint96) {
        uint256 length = history.length;
        return length == 0 ? 0 : history[length - 1].value;
    }

    /// @dev Returns the value at the end of `blockNumber`, or 0 before the first checkpoint.
    function atBlock(Checkpoint[] storage history, uint32 blockNumber) internal view returns (uint96) {
        // Invariant: the checkpoints below `low` are not after the block, and those from `high` on are after it.
        uint256 low = 0;
        uint256 high = history.length;
        while (low < high) {
            uint256 middle = (low + high) / 2;
            if (history[middle].blockNumber <= blockNumber) low = middle + 1;
            else high = middle;
        }
        return low == 0 ? 0 : history[low - 1].value;
    }
}
