// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {Fees, ICertificateChecker} from "eigenshift/avs/Fees.sol";

/// @title Asks operators for the squares of numbers, and keeps their answers. Each question pays for its answer's gas.
contract Squares is Fees {
    struct Request {
        uint256 number;
    }

    struct Response {
        uint256 square;
    }

    /// @dev Never emitted. It puts both types into the ABI, from which the plugin's bindings are generated.
    event Schema(Request request, Response response);

    /// @notice Zero until `isAnswered(index)`.
    mapping(uint32 index => uint256) public answers;

    constructor(ICertificateChecker checker, address owner_) Fees(checker, owner_) {}

    /// @notice Send at least `fee(0)`. The caller gets back what the answer does not use.
    function ask(uint256 number) external payable returns (uint32 index) {
        return _ask(abi.encode(Request(number)));
    }

    /// @notice Like `ask`, for a contract that asks on a user's behalf.
    /// @param recipient gets the change, or the fee of an expired question. Zero stands for the caller.
    function askFor(uint256 number, address recipient) external payable returns (uint32 index) {
        return _askWithPayer(recipient, abi.encode(Request(number)), address(0), 0);
    }

    /// @dev Only a plugin that was built for these types and field names can answer.
    function avsSchemaHash() public pure override returns (bytes32) {
        return Schema.selector ^ keccak256("(number) -> (square)");
    }

    function _onAnswer(Question calldata question, bytes calldata response) internal override {
        answers[question.index] = abi.decode(response, (Response)).square;
    }
}
