// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {IInsurer} from "./FlightDelay.sol";

/// @title A consumer for tests, whose callback needs about 22,400 gas for each passenger
contract Insurer is IInsurer {
    error NotFlightDelay(address caller);

    address public immutable flightDelay;
    uint256 public immutable passengers;
    /// @notice One more than the worst delay in minutes, or zero without a verdict.
    mapping(uint32 id => mapping(uint256 passenger => uint256)) public payout;

    constructor(address flightDelay_, uint256 passengers_) {
        flightDelay = flightDelay_;
        passengers = passengers_;
    }

    function onVerdict(uint32 id, uint32 worstMinutes) external {
        if (msg.sender != flightDelay) revert NotFlightDelay(msg.sender);
        for (uint256 i = 0; i < passengers; i++) {
            payout[id][i] = 1 + uint256(worstMinutes);
        }
    }
}
