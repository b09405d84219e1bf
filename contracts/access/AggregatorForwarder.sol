// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.27;

import {Submitters} from "./Submitters.sol";

/// @dev The part of EigenLayer's registry coordinator that the forwarder uses.
interface IOperatorStatus {
    /// @dev 0: never registered, 1: registered, 2: left.
    function getOperatorStatus(address operator) external view returns (uint8);
}

/// @title Lets every registered operator answer tasks, where the task manager accepts answers from one account only
/// @notice The owner of the task manager makes this contract the account that sends answers. The contract forwards
/// every call to the task manager, except calls of its own functions. The sender must be a registered operator, or an
/// account that a registered operator has named. The task manager checks the signatures as before.
contract AggregatorForwarder is Submitters {
    IOperatorStatus public immutable coordinator;
    address public immutable taskManager;

    constructor(IOperatorStatus coordinator_, address taskManager_) {
        coordinator = coordinator_;
        taskManager = taskManager_;
    }

    fallback() external {
        if (!_maySubmit(msg.sender)) revert NotAnOperator(msg.sender);
        (bool ok, bytes memory answer) = taskManager.call(msg.data);
        assembly ("memory-safe") {
            switch ok
            case 0 { revert(add(answer, 0x20), mload(answer)) }
            default { return(add(answer, 0x20), mload(answer)) }
        }
    }

    function _isOperator(address account) internal view override returns (bool) {
        return coordinator.getOperatorStatus(account) == 1;
    }
}
