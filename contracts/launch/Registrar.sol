// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.27;

import {Owned} from "../access/Owned.sol";

/// @dev EigenLayer's `KeyRegistrar`.
interface IOperatorKeys {
    struct OperatorSet {
        address avs;
        uint32 id;
    }

    function isRegistered(OperatorSet memory operatorSet, address operator) external view returns (bool);
}

/// @title Decides who may register for one operator set of EigenLayer
/// @notice An operator needs the owner's permission, because registration opens the way to a Raft vote. It also needs a
/// key, or its stake would be missing from the operator table.
contract Registrar is Owned {
    /// @notice The owner gave or withdrew the permission to register.
    event AllowedChanged(address indexed operator, bool allowed);

    /// @notice Only EigenLayer's `AllocationManager` may call this function.
    error NotAllocationManager(address caller);
    /// @notice The registration is for another AVS or another operator set.
    error OtherOperatorSet();
    /// @notice The owner has not allowed this operator.
    error NotAllowed(address operator);
    /// @notice The operator has no key for this operator set in EigenLayer's `KeyRegistrar`.
    error NoKeyRegistered(address operator);

    address public immutable allocationManager;
    IOperatorKeys public immutable keyRegistrar;
    address public immutable avs;
    uint32 public immutable operatorSetId;

    /// @notice Whether the owner allows this operator to register.
    mapping(address operator => bool) public isAllowed;
    /// @notice Whether the owner has ever decided about this operator. A repeated launch leaves such operators alone.
    mapping(address operator => bool) public isKnown;

    /// @param firstOwner also the address by which EigenLayer knows the AVS
    constructor(address allocationManager_, IOperatorKeys keyRegistrar_, address firstOwner, uint32 operatorSetId_) {
        if (firstOwner == address(0)) revert ZeroOwner();
        allocationManager = allocationManager_;
        keyRegistrar = keyRegistrar_;
        avs = firstOwner;
        operatorSetId = operatorSetId_;
        emit OwnershipTransferred(owner, firstOwner);
        owner = firstOwner;
    }

    /// @notice Gives or withdraws the permission to register. A registered operator stays registered.
    function setAllowed(address operator, bool allowed) external onlyOwner {
        isAllowed[operator] = allowed;
        isKnown[operator] = true;
        emit AllowedChanged(operator, allowed);
    }

    /// @notice `AllocationManager` calls this during a registration, which fails if this function reverts.
    function registerOperator(address operator, address avs_, uint32[] calldata operatorSetIds, bytes calldata)
        external
        view
    {
        if (msg.sender != allocationManager) revert NotAllocationManager(msg.sender);
        if (avs_ != avs || operatorSetIds.length != 1 || operatorSetIds[0] != operatorSetId) revert OtherOperatorSet();
        if (!isAllowed[operator]) revert NotAllowed(operator);
        if (!keyRegistrar.isRegistered(IOperatorKeys.OperatorSet(avs, operatorSetId), operator)) {
            revert NoKeyRegistered(operator);
        }
        _checkAdmission();
    }

    /// @notice Does nothing, whoever calls it. A revert would keep the operator from leaving.
    function deregisterOperator(address, address, uint32[] calldata) external {}

    /// @notice `AllocationManager` asks this before it accepts the registrar for an AVS.
    function supportsAVS(address avs_) external view returns (bool) {
        return avs_ == avs;
    }

    /// @dev A revert refuses the registration. The set already has the operator.
    function _checkAdmission() internal view virtual {}
}
