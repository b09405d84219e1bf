// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {AvsBase, ICertificateChecker} from "eigenshift/avs/AvsBase.sol";

/// @title Asks operators for the temperature at a weather station, and keeps their answers
contract Weather is AvsBase {
    struct Request {
        uint32 station;
    }

    struct Response {
        int16 tenths;
    }

    /// @dev Never emitted. It puts both types into the ABI, from which the plugin's bindings are generated.
    event Schema(Request request, Response response);

    /// @notice The median observation, in tenths of a degree Celsius. Zero until `isAnswered(index)`.
    mapping(uint32 index => int16) public answers;

    constructor(ICertificateChecker checker) AvsBase(checker) {}

    /// @dev Operators pay for every answer. Before you launch, charge for questions, or restrict who may ask.
    function ask(uint32 station) external returns (uint32 index) {
        return _ask(abi.encode(Request(station)));
    }

    /// @dev Only a plugin that was built for these types and field names can answer.
    function avsSchemaHash() public pure override returns (bytes32) {
        return Schema.selector ^ keccak256("(station) -> (tenths)");
    }

    function _onAnswer(Question calldata question, bytes calldata response) internal override {
        answers[question.index] = abi.decode(response, (Response)).tenths;
    }
}
