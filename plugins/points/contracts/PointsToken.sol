// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {ERC20} from "@openzeppelin/contracts/token/ERC20/ERC20.sol";
import {ICertificateChecker} from "eigenshift/interfaces/ICertificateChecker.sol";
import {Points} from "./Points.sol";

/// @title A token that is its own service manager
/// @notice For `eigenshift plugin test` and `eigenshift dev`, which deploy one contract. The owner gets all tokens.
contract PointsToken is ERC20, Points {
    /// @dev See `setTiming` for `interval` and `window`.
    constructor(ICertificateChecker checker, address owner_, uint64 interval, uint64 window)
        ERC20("Points Example", "PTS")
        Points(checker, owner_, uint64(block.number))
    {
        _setTiming(interval, window);
        _mint(owner_, 1_000_000e18);
    }
}
