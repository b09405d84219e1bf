// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {AvsBase, AvsTest} from "eigenshift/testing/AvsTest.sol";
import {Squares} from "../Squares.sol";

contract SquaresTest is AvsTest {
    Squares private avs;
    uint32 private index;

    function setUp() public {
        avs = new Squares(checker);
        index = avs.ask(12);
    }

    function test_anAnswerWithEnoughStakeIsStored() public {
        answer(avs, index, abi.encode(Squares.Response(144)), 67);
        cheats.assertEq(avs.answers(index), 144);
    }

    function test_anAnswerWithTooLittleStakeIsRefused() public {
        cheats.expectPartialRevert(AvsBase.ThresholdNotMet.selector);
        answer(avs, index, abi.encode(Squares.Response(144)), 66);
    }
}
