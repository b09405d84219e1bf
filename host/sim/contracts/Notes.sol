// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {AvsBase, ICertificateChecker} from "../../../contracts/avs/AvsBase.sol";
import {SharedState} from "../../../contracts/avs/SharedState.sol";

/// @title Emits the events that the simulator's operators fold into shared state
/// @notice Anybody may reset the state. Do not copy it.
contract Notes is AvsBase, SharedState {
    event Written(uint64 number);
    event Erased(uint64 number);
    /// @dev No filter matches it, so the log indices of the other events have gaps.
    event Unrelated();

    uint64 private immutable WINDOW;

    /// @notice State that no question covers.
    uint64 public level;

    constructor(ICertificateChecker checker, uint64 window) AvsBase(checker) {
        WINDOW = window;
    }

    function note(uint64 first, uint32 many) external {
        for (uint64 number = first; number < first + many; number++) {
            if (number % 7 == 0) emit Unrelated();
            if (number % 5 == 0) emit Erased(number);
            else emit Written(number);
        }
    }

    function setLevel(uint64 next) external {
        level = next;
    }

    function advance() external {
        _ask(_beginStep(responseWindow()));
    }

    function resetState(uint64 firstBlock) external {
        _resetState(firstBlock);
    }

    function stepInterval(bool) public pure override returns (uint64) {
        return 2;
    }

    function responseWindow() public view override returns (uint64) {
        return WINDOW;
    }

    /// @dev The simulator's logic is native, and has no schema.
    function avsSchemaHash() public pure override returns (bytes32) {
        return 0;
    }

    function thresholdPercentage() public pure override returns (uint8) {
        return 60;
    }

    function _onAnswer(Question calldata question, bytes calldata response) internal override {
        _endStep(question.request, response);
    }
}
