// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.27;

/// @title Runs an account's transactions one after the other, and reads the state that they leave
/// @notice Nobody deploys this contract: `eigenshift team` sends its code with `eth_call`, as the code of the account.
contract Simulator {
    struct Call {
        address to;
        bytes data;
    }

    /// @return executed the number of transactions before the first one that reverted
    /// @return reason that transaction's revert data
    /// @return replies one for each read; empty if the read or a transaction reverted
    function simulate(Call[] calldata transactions, Call[] calldata reads)
        external
        returns (uint256 executed, bytes memory reason, bytes[] memory replies)
    {
        replies = new bytes[](reads.length);
        for (; executed < transactions.length; executed++) {
            (bool succeeded, bytes memory reply) = transactions[executed].to.call(transactions[executed].data);
            if (!succeeded) return (executed, reply, replies);
        }
        for (uint256 i = 0; i < reads.length; i++) {
            // A fallback function that writes burns all the gas of a static call.
            (bool succeeded, bytes memory reply) = reads[i].to.staticcall{gas: gasleft() / 2}(reads[i].data);
            if (succeeded) replies[i] = reply;
        }
    }
}
