// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {Fees, ICertificateChecker} from "eigenshift/avs/Fees.sol";

/// @title Lets a test choose a question's request, callback and payer
contract PaidEcho is Fees {
    mapping(uint32 index => bytes32) private _answers;
    address private transient _payer;

    constructor(ICertificateChecker checker, address owner_) Fees(checker, owner_) {}

    function ask(bytes calldata request, address consumer, uint32 callbackGas, address payer) external payable {
        _payer = payer;
        _ask(request, consumer, callbackGas);
    }

    /// @dev Requests and responses are arbitrary bytes.
    function avsSchemaHash() public pure override returns (bytes32) {
        return 0;
    }

    function _payment(Question memory) internal override returns (address, uint256) {
        return (_payer, msg.value);
    }

    /// @dev An empty response takes no storage.
    function _onAnswer(Question calldata question, bytes calldata response) internal override {
        if (response.length != 0) _answers[question.index] = keccak256(response);
    }
}
