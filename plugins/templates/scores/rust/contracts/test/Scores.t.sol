// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {AvsBase, AvsTest} from "eigenshift/testing/AvsTest.sol";
import {Scores, SharedState} from "../Scores.sol";

contract ScoresTest is AvsTest {
    address private constant ALICE = address(0xA11CE);

    Scores private avs;

    function setUp() public {
        avs = new Scores(checker, address(this));
    }

    function test_aScoreCanBeProvenAfterAStep() public {
        avs.award(ALICE, 5);
        cheats.roll(10);
        avs.advance();
        answer(avs, 0, _checkpoint(5, 10), 67);
        cheats.assertTrue(avs.hasScore(ALICE, 5, new bytes32[](0)));
        cheats.assertFalse(avs.hasScore(ALICE, 6, new bytes32[](0)));
    }

    function test_aStepIsDueAtOnceWhileEventsAreUnreadAndOtherwiseHourly() public {
        avs.award(ALICE, 4);
        cheats.roll(10);
        avs.advance();
        // A step does not read its own block.
        avs.halve();
        answer(avs, 0, _checkpoint(4, 10), 67);
        avs.advance();
        answer(avs, 1, _checkpoint(2, 11), 67);
        uint256 askedAt = questionOf(avs, 1).deadline - avs.responseWindow();
        cheats.warp(askedAt + 1 hours - 1);
        cheats.assertFalse(avs.isStepDue());
        cheats.warp(askedAt + 1 hours);
        cheats.assertTrue(avs.isStepDue());
    }

    /// @dev Another contract may have emitted events in between.
    function test_aStepStartsWhereThePreviousOneEnded() public {
        avs.award(ALICE, 4);
        cheats.roll(10);
        avs.advance();
        answer(avs, 0, _checkpoint(4, 10), 67);
        cheats.roll(500);
        avs.award(ALICE, 1);
        cheats.roll(600);
        avs.halve();
        avs.advance();
        SharedState.Step memory step = abi.decode(questionOf(avs, 1).request, (SharedState.Step));
        cheats.assertTrue(keccak256(abi.encode(step.start)) == keccak256(_checkpoint(4, 10)));
    }

    function test_anAnswerWithTooLittleStakeIsRefused() public {
        avs.award(ALICE, 5);
        cheats.roll(10);
        avs.advance();
        cheats.expectPartialRevert(AvsBase.ThresholdNotMet.selector);
        answer(avs, 0, _checkpoint(5, 10), 66);
    }

    function test_onlyTheOwnerChangesScores() public {
        cheats.expectPartialRevert(Scores.NotOwner.selector);
        cheats.prank(ALICE);
        avs.award(ALICE, 5);
        cheats.expectPartialRevert(Scores.NotOwner.selector);
        cheats.prank(ALICE);
        avs.halve();
    }

    /// @dev The root of a map with one entry is that entry's leaf, and its proof is empty.
    function _checkpoint(uint256 score, uint64 nextBlock) private pure returns (bytes memory) {
        bytes32 root = keccak256(bytes.concat(keccak256(abi.encode(abi.encode(ALICE), abi.encode(score)))));
        return abi.encode(SharedState.Checkpoint(root, nextBlock, 0));
    }
}
