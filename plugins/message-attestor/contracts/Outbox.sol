// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

/// @title Publishes messages on the source chain
/// @notice The AVS's operators attest each message in the contract `Inbox`, on the AVS's chain.
contract Outbox {
    /// @notice Somebody sent a message.
    event MessageSent(address indexed sender, bytes message);

    /// @notice The message has more than `MAX_MESSAGE_BYTES` bytes.
    error MessageTooLong(uint256 length);

    /// @notice Operators pay for each byte on the AVS's chain. A production contract would also charge the sender.
    uint256 public constant MAX_MESSAGE_BYTES = 1024;

    /// @notice Sends a message.
    function send(bytes calldata message) external {
        if (message.length > MAX_MESSAGE_BYTES) revert MessageTooLong(message.length);
        emit MessageSent(msg.sender, message);
    }
}
