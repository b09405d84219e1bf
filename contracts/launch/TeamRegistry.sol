// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.27;

import {OperatorRegistry} from "../registries/OperatorRegistry.sol";

/// @title An `OperatorRegistry` that a factory can deploy, and whose owner need not wait for operators to register
contract TeamRegistry is OperatorRegistry {
    /// @notice The owner withdrew the permission of `operator` to register.
    event OperatorEjected(address indexed operator);

    /// @notice The stake in quorum 0 that an operator gets when it registers.
    mapping(address operator => uint96) public admittedStake;
    /// @notice Whether the owner has ever admitted or ejected this operator. A repeated launch leaves such operators alone.
    mapping(address operator => bool) public isKnown;

    constructor(address firstOwner) {
        if (firstOwner == address(0)) revert ZeroOwner();
        emit OwnershipTransferred(owner, firstOwner);
        owner = firstOwner;
    }

    /// @notice Allows an operator. It gets this stake in quorum 0 when it registers, or at once if it is registered.
    function admit(address operator, uint96 stake) external onlyOwner {
        isAllowed[operator] = true;
        isKnown[operator] = true;
        admittedStake[operator] = stake;
        emit OperatorAllowed(operator);
        if (operatorId[operator] != 0) _setStake(operatorId[operator], 0, stake);
    }

    /// @notice Withdraws the permission to register, and deregisters the operator if it is registered.
    function eject(address operator) external onlyOwner {
        isAllowed[operator] = false;
        isKnown[operator] = true;
        delete admittedStake[operator];
        emit OperatorEjected(operator);
        if (operatorId[operator] != 0) _leave(operator);
    }

    /// @dev Also changes `admittedStake`. Otherwise an operator could undo a reduction by registering again.
    function setStakes(address operator, uint8[] calldata quorums, uint96[] calldata stakes) public override {
        super.setStakes(operator, quorums, stakes);
        for (uint256 i = 0; i < quorums.length; i++) {
            if (quorums[i] == 0) admittedStake[operator] = stakes[i];
        }
    }

    function _enter(address operator, bytes32 id) internal override {
        super._enter(operator, id);
        _setStake(id, 0, admittedStake[operator]);
    }

    /// @dev What `deregister` does for its caller. Sharing the code would change the bytecode of the other registries.
    function _leave(address operator) private {
        bytes32 id = operatorId[operator];
        uint256 quorums = _quorumsOf[id];
        for (uint256 q = 0; quorums >> q != 0; q++) {
            // `quorums` has 256 bits, so `q` is below 256.
            // forge-lint: disable-next-line(unsafe-typecast)
            if ((quorums >> q) & 1 == 1) _setStake(id, uint8(q), 0);
        }

        uint256 position = _position[id];
        bytes32 last = _registered[_registered.length - 1];
        _registered[position - 1] = last;
        _position[last] = position;
        _registered.pop();
        delete _position[id];
        delete operatorId[operator];
        emit OperatorDeregistered(operator, id);
    }
}
