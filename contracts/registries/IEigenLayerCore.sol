// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.27;

import {BN254} from "../libraries/BN254.sol";

/// @dev EigenLayer's `OperatorSet`.
struct CoreSet {
    address avs;
    uint32 id;
}

/// @title What this project's contracts read from EigenLayer's `AllocationManager`
interface ICoreAllocations {
    function getMembers(CoreSet memory set) external view returns (address[] memory);
    function getMemberCount(CoreSet memory set) external view returns (uint256);
    function isMemberOfOperatorSet(address operator, CoreSet memory set) external view returns (bool);
    function getStrategiesInOperatorSet(CoreSet memory set) external view returns (address[] memory);
    function getMinimumSlashableStake(
        CoreSet memory set,
        address[] memory operators,
        address[] memory strategies,
        uint32 futureBlock
    ) external view returns (uint256[][] memory shares);
}

/// @title What they read from `KeyRegistrar`, which has checked each key's proof of possession
interface ICoreKeys {
    /// @notice Returns zeros for an operator without a key.
    function getBN254Key(CoreSet memory set, address operator)
        external
        view
        returns (BN254.G1Point memory g1, BN254.G2Point memory g2);
}
