// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {AvsBase, AvsMirror, ICertificateChecker} from "eigenshift/avs/AvsMirror.sol";
import {Prices} from "./Prices.sol";

/// @title Has the newest price of each feed of `Prices` on another chain, until its question's deadline
contract PriceMirror is AvsMirror {
    struct Quote {
        int256 price;
        uint64 time;
        uint64 deadline;
        uint32 index;
    }

    /// @notice The price counted until `deadline`, which is zero for a feed without a price. Ask again at home.
    error StalePrice(bytes32 feed, uint64 deadline);

    mapping(bytes32 feed => Quote) private _quotes;

    constructor(ICertificateChecker checker_, Home memory home_) AvsMirror(checker_, home_) {}

    /// @notice Reverts if the price is stale. `time` is when it was asked for, in unix seconds.
    function latest(bytes32 feed) external view returns (int256 price, uint64 time) {
        Quote storage quote = _quotes[feed];
        // forge-lint: disable-next-line(block-timestamp)
        if (block.timestamp > quote.deadline) revert StalePrice(feed, quote.deadline);
        return (quote.price, quote.time);
    }

    function _onDelivered(AvsBase.Question calldata question, bytes calldata response) internal override {
        bytes32 feed = abi.decode(question.request, (Prices.Request)).feed;
        // Answers arrive in any order.
        if (question.index < _quotes[feed].index) return;
        Prices.Response memory answer = abi.decode(response, (Prices.Response));
        _quotes[feed] = Quote(answer.price, answer.time, question.deadline, question.index);
    }
}
