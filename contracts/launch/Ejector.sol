// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.27;

/// @dev EigenLayer's `AllocationManager`.
interface IOperatorSets {
    struct OperatorSet {
        address avs;
        uint32 id;
    }

    struct DeregisterParams {
        address operator;
        address avs;
        uint32[] ids;
    }

    function isMemberOfOperatorSet(address operator, OperatorSet calldata set) external view returns (bool);
    function deregisterFromOperatorSets(DeregisterParams calldata params) external;
}

/// @title Deregisters an operator from the caller's operator set, if it is a member
/// @notice EigenLayer reverts for an operator that has left, so a colluder could undo a whole batch of ejections. The
/// AVS must appoint this contract for `deregisterFromOperatorSets`. It has no state, and acts only for its caller.
contract Ejector {
    function eject(IOperatorSets manager, uint32 id, address operator) external {
        if (!manager.isMemberOfOperatorSet(operator, IOperatorSets.OperatorSet(msg.sender, id))) return;
        uint32[] memory ids = new uint32[](1);
        ids[0] = id;
        manager.deregisterFromOperatorSets(IOperatorSets.DeregisterParams(operator, msg.sender, ids));
    }
}
