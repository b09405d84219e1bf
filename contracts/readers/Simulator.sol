// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.27;

/// @title Runs an account's transactions one after the other, and reads the state that they leave
/// @notice Nobody deploys this contract: `eigenshift team` sends its code with `eth_call`, as the code of the account.
contract Simulator {
    /// @param to zero runs `data` as creation code
    struct Call {
        address to;
        bytes data;
    }

    /// @dev Kept for the reads, which would otherwise look like missing functions.
    uint256 private constant READ_GAS = 2_000_000;

    /// @return used the gas of each transaction before the first one that failed
    /// @return reason that transaction's revert data
    /// @return isExhausted whether it may have failed for lack of gas
    /// @return replies one for each read; empty if it reverted
    function simulate(Call[] calldata transactions, Call[] calldata reads)
        external
        returns (uint64[] memory used, bytes memory reason, bool isExhausted, bytes[] memory replies)
    {
        used = new uint64[](transactions.length);
        for (uint256 i = 0; i < transactions.length; i++) {
            uint256 start = gasleft();
            uint256 limit = start > READ_GAS ? start - READ_GAS : 0;
            (bool succeeded, bytes memory reply) = _run(transactions[i].to, transactions[i].data, limit);
            // From Amsterdam on, clearing a slot that an earlier step has set returns gas.
            if (start > gasleft()) used[i] = uint64(start - gasleft());
            if (succeeded) continue;
            reason = reply;
            // Each level of calls keeps 1/64, and a revert returns the gas of the state that it undoes.
            isExhausted = used[i] > limit / 2 || (reply.length == 0 && limit < READ_GAS);
            assembly ("memory-safe") {
                mstore(used, i)
            }
            break;
        }
        replies = new bytes[](reads.length);
        for (uint256 i = 0; i < reads.length; i++) {
            // A fallback function that writes burns all the gas of a static call.
            uint256 limit = gasleft() / (reads.length - i + 1);
            (bool succeeded, bytes memory reply) = reads[i].to.staticcall{gas: limit}(reads[i].data);
            if (succeeded) replies[i] = reply;
        }
    }

    function _run(address to, bytes memory data, uint256 limit) private returns (bool succeeded, bytes memory reply) {
        if (to != address(0)) return to.call{gas: limit}(data);
        uint256 length;
        assembly ("memory-safe") {
            succeeded := gt(create(0, add(data, 32), mload(data)), 0)
            length := returndatasize()
        }
        reply = new bytes(length);
        assembly ("memory-safe") {
            returndatacopy(add(reply, 32), 0, length)
        }
    }
}
