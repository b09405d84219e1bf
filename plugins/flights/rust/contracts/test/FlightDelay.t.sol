// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {AvsTest} from "eigenshift/testing/AvsTest.sol";
import {FlightDelay} from "../FlightDelay.sol";
import {Insurer} from "../Insurer.sol";

contract FlightDelayTest is AvsTest {
    FlightDelay private avs = new FlightDelay(checker);
    uint32[] private delays = [135, 20];

    function test_anExpensiveInsurerGetsTheWorstDelay() public {
        Insurer insurer = new Insurer(address(avs), 40);
        answer(avs, _claim(address(insurer)), _verdict(), 67);
        cheats.assertEq(insurer.payout(0, 39), 136);
    }

    function test_anInsurerBeyondTheCapDoesNotBlockTheVerdict() public {
        Insurer insurer = new Insurer(address(avs), 50);
        answer(avs, _claim(address(insurer)), _verdict(), 67);
        cheats.assertEq(insurer.payout(0, 0), 0);
        cheats.assertEq(avs.worstMinutes(0), 135);
    }

    function test_aVerdictNeedsOneDelayForEachLeg() public {
        uint32 id = _claim(address(0));
        delays.pop();
        cheats.expectRevert(abi.encodeWithSelector(FlightDelay.WrongLegCount.selector, 2, 1));
        answer(avs, id, _verdict(), 100);
    }

    function _claim(address insurer) private returns (uint32) {
        FlightDelay.Leg[] memory legs = new FlightDelay.Leg[](2);
        legs[0] = FlightDelay.Leg("LH400", 1_700_000_000);
        legs[1] = FlightDelay.Leg("BA1", 1_700_003_600);
        return avs.claim(insurer, "P-1", legs);
    }

    function _verdict() private view returns (bytes memory) {
        return abi.encode(FlightDelay.Verdict(delays, unicode"Nebel in München"));
    }
}
