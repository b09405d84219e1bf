// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {Fees, ICertificateChecker} from "eigenshift/avs/Fees.sol";
import {SharedState} from "eigenshift/avs/SharedState.sol";

/// @title Emits the event of the template `state`
contract Awards {
    event Awarded(address indexed account, uint128 points);

    function award(address account, uint128 points) external {
        emit Awarded(account, points);
    }
}

contract AwardsFactory {
    function create() external returns (Awards) {
        return new Awards();
    }
}

/// @title Follows another contract's awards, in steps that the owner sponsors. The template's plugin answers it.
contract SponsoredScores is Fees, SharedState {
    event Schema(Step request, Checkpoint response);

    constructor(ICertificateChecker checker, address owner_, Awards awards) Fees(checker, owner_) {
        require(address(awards).code.length != 0, "no awards");
        _resetState(0);
    }

    function advance() external {
        _askSponsored(_beginStep(responseWindow()));
    }

    function stepInterval(bool) public pure override returns (uint64) {
        return 0;
    }

    function responseWindow() public pure override returns (uint64) {
        return 15 minutes;
    }

    function avsSchemaHash() public pure override returns (bytes32) {
        return STEP_SCHEMA_HASH;
    }

    function _onAnswer(Question calldata question, bytes calldata response) internal override {
        _endStep(question.request, response);
    }
}
