// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {AvsTest} from "eigenshift/testing/AvsTest.sol";
import {Owned, Points, SharedState} from "../Points.sol";
import {PointsToken} from "../PointsToken.sol";

contract PointsTest is AvsTest {
    address private constant ALICE = address(0xA11CE);

    Points private avs;
    Points.Holder private holder;
    /// @dev Empty, because each map has one entry.
    bytes32[] private proof;

    function setUp() public {
        avs = new Points(checker, address(this), 1);
        avs.setTiming(0, 60);
        cheats.roll(100);
        holder = Points.Holder({balance: 10, points: 7, lastBlock: 20});
    }

    function test_pointsAccrueUpToTheCheckpointAndAreCreditedOnce() public {
        _step(50, 0);
        cheats.assertEq(avs.claim(ALICE, holder, proof), 307);
        _expectNothingToClaim();
        _step(60, 0);
        cheats.assertEq(avs.claim(ALICE, holder, proof), 100);
        cheats.assertEq(avs.claimed(ALICE), 407);
    }

    function test_aBalanceThatIsHeldOnlyInsideABlockEarnsNothing() public {
        holder = Points.Holder({balance: 1e30, points: 7, lastBlock: 20});
        _step(20, 3);
        cheats.assertEq(avs.claim(ALICE, holder, proof), 7);
        holder.balance = 0;
        _step(21, 0);
        _expectNothingToClaim();
    }

    function test_pointsSaturate() public {
        holder.balance = type(uint256).max / 2;
        _step(50, 0);
        cheats.assertEq(avs.claim(ALICE, holder, proof), type(uint256).max);
        _step(60, 0);
        _expectNothingToClaim();
    }

    function test_aClaimNeedsTheAccountsCurrentEntry() public {
        _step(50, 0);
        cheats.expectPartialRevert(Points.InvalidProof.selector);
        avs.claim(address(this), holder, proof);
        Points.Holder memory former = holder;
        holder = Points.Holder({balance: 0, points: 357, lastBlock: 55});
        _step(60, 0);
        cheats.expectPartialRevert(Points.InvalidProof.selector);
        avs.claim(ALICE, former, proof);
    }

    function test_aReplayCreditsNothingTwice() public {
        _step(50, 0);
        avs.claim(ALICE, holder, proof);
        avs.resetState(1);
        _step(30, 0);
        _expectNothingToClaim();
        _step(51, 0);
        cheats.assertEq(avs.claim(ALICE, holder, proof), 10);
    }

    function test_onlyTheOwnerSetsTheTimingAndResets() public {
        cheats.expectPartialRevert(Owned.NotOwner.selector);
        cheats.prank(ALICE);
        avs.setTiming(1, 1);
        cheats.expectPartialRevert(Owned.NotOwner.selector);
        cheats.prank(ALICE);
        avs.resetState(1);
        cheats.expectPartialRevert(Points.InvalidWindow.selector);
        avs.setTiming(1, 0);
    }

    /// @dev Blocks take 12 seconds, and the timer of `avs.toml` fires every 15. Each transaction is in the next block.
    function test_aHundredStepsOfABacklogTakeLessThanAnHourOnEthereum() public {
        avs.setTiming(1 hours, 15 minutes);
        uint256 time = 12;
        for (uint64 i = 1; i <= 100; i++) {
            uint256 firing = time - time % 15 + 15;
            cheats.warp(firing - firing % 12);
            cheats.assertTrue(avs.isStepDue());
            cheats.warp(firing - firing % 12 + 12);
            avs.advance();
            time = firing - firing % 12 + 24;
            cheats.warp(time);
            answer(avs, avs.count() - 1, abi.encode(SharedState.Checkpoint(0, i, 0)), 67);
        }
        cheats.assertTrue(time < 1 hours);
    }

    function test_theFirstStepOfTheTokenReadsItsMint() public {
        PointsToken token = new PointsToken(checker, address(this), 5, 900);
        (SharedState.Checkpoint memory checkpoint,) = token.sharedState();
        cheats.assertEq(checkpoint.nextBlock, uint256(100));
        cheats.assertEq(token.balanceOf(address(this)), token.totalSupply());
        cheats.assertTrue(token.isStepDue() && token.stepInterval(true) == 5 && token.responseWindow() == 900);
    }

    /// @dev Certifies a map whose only entry is `holder`. Its root is that entry's leaf.
    function _step(uint64 nextBlock, uint32 nextLog) private {
        avs.advance();
        bytes32 root = keccak256(bytes.concat(keccak256(abi.encode(abi.encode(ALICE), abi.encode(holder)))));
        answer(avs, avs.count() - 1, abi.encode(SharedState.Checkpoint(root, nextBlock, nextLog)), 67);
    }

    function _expectNothingToClaim() private {
        cheats.expectPartialRevert(Points.NothingToClaim.selector);
        avs.claim(ALICE, holder, proof);
    }
}
