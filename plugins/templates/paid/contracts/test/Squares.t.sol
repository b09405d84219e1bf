// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {Fees} from "eigenshift/avs/Fees.sol";
import {AvsBase, AvsTest} from "eigenshift/testing/AvsTest.sol";
import {Squares} from "../Squares.sol";

contract SquaresTest is AvsTest {
    address private constant SENDER = address(0x5e4de4);
    address private constant USER = address(0xa11ce);

    Squares private avs;
    uint256 private fee;
    uint32 private index;

    function setUp() public {
        avs = new Squares(checker, address(this));
        fee = avs.fee(0);
        index = avs.ask{value: fee}(12);
    }

    function test_anAnswerWithEnoughStakeIsStored() public {
        answer(avs, index, abi.encode(Squares.Response(144)), 67);
        cheats.assertEq(avs.answers(index), 144);
    }

    function test_anAnswerWithTooLittleStakeIsRefused() public {
        cheats.expectPartialRevert(AvsBase.ThresholdNotMet.selector);
        answer(avs, index, abi.encode(Squares.Response(144)), 66);
    }

    function test_aQuestionThatPaysTooLittleIsRefused() public {
        cheats.expectPartialRevert(Fees.InsufficientFee.selector);
        avs.ask{value: fee - 1}(12);
    }

    function test_theFeeRefundsAListedSenderAndTheUserGetsTheChange() public {
        avs.setRefundable(SENDER, true);
        uint32 asked = avs.askFor{value: fee}(5, USER);
        cheats.prank(SENDER);
        answer(avs, asked, abi.encode(Squares.Response(25)), 67);
        cheats.assertTrue(SENDER.balance > 0);
        cheats.assertEq(USER.balance, fee - SENDER.balance);
    }

    function test_answersShareABatch() public {
        uint32 next = avs.ask{value: fee}(5);
        bytes[] memory responses = new bytes[](2);
        responses[0] = abi.encode(Squares.Response(144));
        responses[1] = abi.encode(Squares.Response(25));
        answerBatch(avs, index, responses, hex"00", 67);
        cheats.assertEq(avs.answers(index), 144);
        cheats.assertEq(avs.answers(next), 25);
    }
}
