// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.27;

import {CoreSet, ICoreAllocations} from "../registries/IEigenLayerCore.sol";
import {IOperatorKeys, Registrar} from "./Registrar.sol";

/// @title A `Registrar` that admits no more members than a `StakeRegistry` can read in one transaction
contract BoundedRegistrar is Registrar {
    /// @notice Another member must leave first.
    error OperatorSetFull(uint32 maxMembers);

    uint32 public immutable maxMembers;

    constructor(address manager, IOperatorKeys keys, address firstOwner, uint32 setId, uint32 memberLimit)
        Registrar(manager, keys, firstOwner, setId)
    {
        maxMembers = memberLimit;
    }

    function _checkAdmission() internal view override {
        uint256 count = ICoreAllocations(allocationManager).getMemberCount(CoreSet(avs, operatorSetId));
        if (count > maxMembers) revert OperatorSetFull(maxMembers);
    }
}
