// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {ICertificateChecker, Squares} from "../../../plugins/templates/squares/rust/contracts/Squares.sol";

/// @title The template `squares` with logged certificates. The template's plugin answers it unchanged.
contract LoggedSquares is Squares {
    constructor(ICertificateChecker checker) Squares(checker) {}

    function logsCertificates() public pure override returns (bool) {
        return true;
    }
}
