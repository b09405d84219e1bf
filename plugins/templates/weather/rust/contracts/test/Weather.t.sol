// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {AvsBase, AvsTest} from "eigenshift/testing/AvsTest.sol";
import {Weather} from "../Weather.sol";

contract WeatherTest is AvsTest {
    Weather private avs;
    uint32 private index;

    function setUp() public {
        avs = new Weather(checker);
        index = avs.ask(7);
    }

    function test_anAnswerWithEnoughStakeIsStored() public {
        answer(avs, index, abi.encode(Weather.Response(-35)), 67);
        cheats.assertEq(avs.answers(index), -35);
    }

    function test_anAnswerWithTooLittleStakeIsRefused() public {
        cheats.expectPartialRevert(AvsBase.ThresholdNotMet.selector);
        answer(avs, index, abi.encode(Weather.Response(-35)), 66);
    }
}
