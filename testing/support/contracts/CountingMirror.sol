// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {AvsBase, AvsMirror, ICertificateChecker} from "eigenshift/avs/AvsMirror.sol";

/// @title A mirror that counts the runs of its hook, and whose hook anybody can make revert
contract CountingMirror is AvsMirror {
    error Failing();

    mapping(uint32 index => uint256) public runs;
    bool private _isFailing;

    constructor(ICertificateChecker checker_, Home memory home_) AvsMirror(checker_, home_) {}

    function setFailing(bool isFailing) external {
        _isFailing = isFailing;
    }

    function _onDelivered(AvsBase.Question calldata question, bytes calldata) internal virtual override {
        runs[question.index]++;
        if (_isFailing) revert Failing();
    }
}
