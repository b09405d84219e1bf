// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {AvsBase, ICertificateChecker} from "../avs/AvsBase.sol";
import {AvsTest} from "../testing/AvsTest.sol";
import {vm} from "./Fixtures.sol";

contract SizedService is AvsBase {
    constructor(ICertificateChecker checker) AvsBase(checker) {}

    function ask(uint256 length) external returns (uint32) {
        return _ask(new bytes(length));
    }

    function avsSchemaHash() public pure override returns (bytes32) {
        return 0;
    }

    function _onAnswer(Question calldata, bytes calldata) internal override {}
}

contract RequestSizeTest is AvsTest {
    function test_aRequestThatNoTaskCanCarryIsRefused() public {
        SizedService avs = new SizedService(checker);
        avs.ask(61_440);
        vm.expectPartialRevert(AvsBase.AvsRequestTooLarge.selector);
        avs.ask(61_441);
    }
}
