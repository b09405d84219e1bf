// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {Fees, ICertificateChecker} from "eigenshift/avs/Fees.sol";

/// @title The template `squares` with fees. The template's plugin answers it unchanged.
contract PaidSquares is Fees {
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

    /// @notice Send at least `fee(0)`.
    function ask(uint256 number) external payable returns (uint32 index) {
        return _ask(abi.encode(Request(number)));
    }

    /// @dev Only a plugin that was built for these types and field names can answer.
    function avsSchemaHash() public pure override returns (bytes32) {
        return Schema.selector ^ keccak256("(number) -> (square)");
    }

    function _onAnswer(Question calldata question, bytes calldata response) internal override {
        answers[question.index] = abi.decode(response, (Response)).square;
    }
}
