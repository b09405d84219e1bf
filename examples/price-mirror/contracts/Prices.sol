// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {AvsBase, ICertificateChecker} from "eigenshift/avs/AvsBase.sol";

/// @title Asks operators for prices, and logs their certificates for mirrors and webhooks
contract Prices is AvsBase {
    struct Request {
        bytes32 feed;
    }

    /// @param time when the price was asked for, in unix seconds
    struct Response {
        int256 price;
        uint64 time;
    }

    /// @dev Never emitted. It puts both types into the ABI, from which the plugin's bindings are generated.
    event Schema(Request request, Response response);

    /// @notice Zero until `isAnswered(index)`.
    mapping(uint32 index => Response) public answers;

    constructor(ICertificateChecker checker) AvsBase(checker) {}

    /// @dev Operators pay for every answer. Before you launch, charge for questions, or restrict who may ask.
    function ask(bytes32 feed) external returns (uint32 index) {
        return _ask(abi.encode(Request(feed)));
    }

    function avsSchemaHash() public pure override returns (bytes32) {
        return Schema.selector ^ keccak256("(feed) -> (price, time)");
    }

    /// @dev The mirror takes a price for stale after the deadline, so leave time for this chain's finality.
    function responseWindow() public pure override returns (uint64) {
        return 1 hours;
    }

    function logsCertificates() public pure override returns (bool) {
        return true;
    }

    function _onAnswer(Question calldata question, bytes calldata response) internal override {
        answers[question.index] = abi.decode(response, (Response));
    }
}
