// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

/// @title Stands in for the OP stack's portal and both of its messengers, on two local chains
/// @notice It has only what a launch and an announcer use. Unlike the portal, it charges nothing for a deposit's gas.
contract LocalBridge {
    event TransactionDeposited(address indexed from, address indexed to, uint256 indexed version, bytes opaqueData);

    uint160 private constant ALIAS_OFFSET = uint160(0x1111000000000000000000000000000000001111);

    /// @notice Its address on the first chain. It is immutable, so a copy of the code on the second chain has it too.
    address public immutable otherMessenger = address(this);
    address public immutable portal = address(this);

    function depositTransaction(address to, uint256 value, uint64 gasLimit, bool isCreation, bytes calldata data)
        external
        payable
    {
        uint160 from = uint160(msg.sender);
        unchecked {
            if (msg.sender != tx.origin) from += ALIAS_OFFSET;
        }
        emit TransactionDeposited(address(from), to, 0, abi.encodePacked(msg.value, value, gasLimit, isCreation, data));
    }
}
