// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {AvsTest} from "eigenshift/testing/AvsTest.sol";
import {AvsMirror, PriceMirror, Prices} from "../PriceMirror.sol";

contract PriceMirrorTest is AvsTest {
    bytes32 private constant FEED = "EUR/USD";
    uint32 private constant GRACE_BLOCKS = 10;

    Prices private prices = new Prices(checker);
    PriceMirror private mirror;

    function setUp() public {
        bytes32 schema = prices.avsSchemaHash();
        mirror = new PriceMirror(
            checker, AvsMirror.Home(block.chainid, address(prices), schema, hex"00", 67, 0, GRACE_BLOCKS)
        );
    }

    function test_anOlderAnswerDoesNotReplaceANewerOne() public {
        uint32 older = prices.ask(FEED);
        _deliver(prices.ask(FEED), 2);
        _deliver(older, 1);
        (int256 price,) = mirror.latest(FEED);
        cheats.assertEq(price, 2);
        cheats.assertTrue(mirror.isDelivered(older));
    }

    function test_aPriceIsNeitherReadNorTakenAfterItsDeadline() public {
        _deliver(prices.ask(FEED), 1);
        uint32 late = prices.ask(FEED);
        cheats.warp(questionOf(prices, late).deadline + 1);
        cheats.expectPartialRevert(AvsMirror.AnswersExpired.selector);
        this.deliver(late, 2);
        cheats.assertFalse(mirror.isDelivered(late));
        cheats.expectPartialRevert(PriceMirror.StalePrice.selector);
        mirror.latest(FEED);
    }

    /// @dev Lets `expectRevert` cover all calls of a delivery.
    function deliver(uint32 index, int256 price) external {
        _deliver(index, price);
    }

    function _deliver(uint32 index, int256 price) private {
        AvsMirror.Answer[] memory answers = new AvsMirror.Answer[](1);
        answers[0] = AvsMirror.Answer(questionOf(prices, index), abi.encode(Prices.Response(price, 1)));
        bytes32 digest = prices.digest(answers[0].question, answers[0].response);
        // The mirror names the block `GRACE_BLOCKS` ago, but none before its deployment, which is block 1.
        mirror.deliver(answers, 0, new bytes32[](0), certify(digest, 1, 67));
    }
}
