// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.27;

import {Owned} from "eigenshift/access/Owned.sol";

interface IUpkeep {
    function performUpkeep(bytes calldata performData) external;
}

/// @title Calls `performUpkeep` from one address for a list of senders, and drops outdated calls
contract KeeperForwarder is Owned {
    /// @dev Pays for encoding the call, and for the event after it.
    uint256 private constant GAS_RESERVE = 20_000;

    mapping(address account => bool) public isSender;
    mapping(bytes32 upkeep => uint256 blockNumber) public lastRun;

    event SenderSet(address indexed account, bool allowed);
    event Performed(address indexed target, bool success);
    event Outdated(address indexed target);

    error NotASender(address caller);
    error TooLittleGas();

    function setSender(address account, bool allowed) external onlyOwner {
        isSender[account] = allowed;
        emit SenderSet(account, allowed);
    }

    /// @notice Runs an upkeep, unless it has run since `checkedBlock`, whose state `performData` is based on.
    /// @dev Neither that nor a failing target reverts: voters would replace a leader that sends nothing for a due slot.
    function perform(address target, bytes32 upkeep, uint64 checkedBlock, uint32 gasLimit, bytes calldata performData)
        external
        returns (bool success)
    {
        // Only a simulation comes from the zero address.
        if (!isSender[msg.sender] && msg.sender != address(0)) revert NotASender(msg.sender);
        if (lastRun[upkeep] > checkedBlock) {
            emit Outdated(target);
            return false;
        }
        lastRun[upkeep] = block.number;
        // Without this check, a gas estimate would starve the call whose failure is caught.
        if (gasleft() < uint256(gasLimit) * 64 / 63 + GAS_RESERVE) revert TooLittleGas();
        try IUpkeep(target).performUpkeep{gas: gasLimit}(performData) {
            success = true;
        } catch {}
        emit Performed(target, success);
    }
}
