// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {AvsBase} from "../avs/AvsBase.sol";
import {FeesKit} from "./FeesFixtures.sol";
import {Reentrant, vm} from "./Fixtures.sol";
import {TypedService} from "./Schema.t.sol";

/// @dev Needs more than 40,000 gas.
contract CountingConsumer {
    uint256 public calls;
    bytes32 public received;

    function onAnswer(uint32 index, bytes calldata response) external {
        calls++;
        received = keccak256(abi.encode(index, response));
    }
}

contract RedeliveryTest is FeesKit {
    uint32 private constant TOO_LITTLE_GAS = 10_000;

    TypedService private _typed = new TypedService(checker, OWNER);
    AvsBase.Question private _question;

    function setUp() public {
        avs = _typed;
        _typed.upgrade(keccak256("old"));
        vm.etch(CONSUMER, type(CountingConsumer).runtimeCode);
        _question = questionOf(avs, _ask(PAYER, 1 ether, TOO_LITTLE_GAS));
        answer(avs, 0, "a", 100);
    }

    function test_aStarvedCallbackGetsMoreGasAndSucceedsOnce() public {
        vm.assertTrue(avs.hasFailedCallback(0));
        vm.expectEmit();
        emit AvsBase.CallbackRedelivered(0, CONSUMER);
        // Far less than an answer reserves for its settlement.
        avs.redeliverCallback{gas: 100_000}(_question, "a");
        vm.assertTrue(CountingConsumer(CONSUMER).received() == keccak256(abi.encode(0, "a")));
        vm.assertTrue(avs.isAnswered(0) && !avs.hasFailedCallback(0));
        _assertRefused(_question, "a");
        vm.assertEq(CountingConsumer(CONSUMER).calls(), 1);
    }

    function test_onlyAFailedCallbackWithItsOwnValuesAndSchemaIsRepeated() public {
        _assertRefused(_question, "b");
        AvsBase.Question memory other = _question;
        other.deadline++;
        _assertRefused(other, "a");
        other = questionOf(avs, _ask(PAYER, 1 ether, 100_000));
        _assertRefused(other, "a");
        vm.assertFalse(avs.hasFailedCallback(1));
        answer(avs, 1, "a", 100);
        _assertRefused(other, "a");
        _typed.upgrade(keccak256("new"));
        _assertRefused(_question, "a");
    }

    function test_aQuestionWithAFailedCallbackCountsAsAnswered() public {
        (, bool isCurrent,) = avs.avsSchemaOf(0);
        vm.assertTrue(avs.isAnswered(0) && isCurrent);
        vm.expectPartialRevert(AvsBase.AlreadyAnswered.selector);
        answer(avs, 0, "a", 100);
        (uint32 referenceBlock, bytes32[] memory digests, bytes[] memory calls) = batchOf(avs, 0, new bytes[](1));
        bytes memory wrongProof = certify(0, referenceBlock, 100);
        vm.expectPartialRevert(AvsBase.AlreadyAnswered.selector);
        avs.submitBatch(referenceBlock, hex"00", digests, wrongProof, calls);
        vm.warp(_question.deadline + 1);
        vm.expectPartialRevert(AvsBase.AlreadyAnswered.selector);
        avs.reclaim(_question);
    }

    function test_anybodyMayRedeliverUntilTheDeadlineAndLaterOnlyTheConsumer() public {
        uint256 snapshot = vm.snapshotState();
        vm.warp(_question.deadline);
        avs.redeliverCallback(_question, "a");
        vm.revertToState(snapshot);
        vm.warp(_question.deadline + 1);
        vm.expectPartialRevert(AvsBase.ResponseWindowClosed.selector);
        avs.redeliverCallback(_question, "a");
        vm.prank(CONSUMER);
        avs.redeliverCallback(_question, "a");
        vm.assertEq(CountingConsumer(CONSUMER).calls(), 1);
    }

    function test_anotherFailureKeepsTheRecord() public {
        bytes[3] memory codes = [bytes(""), hex"5f5ffd", BURNS_GAS];
        for (uint256 i = 0; i < codes.length; i++) {
            vm.etch(CONSUMER, codes[i]);
            vm.expectPartialRevert(AvsBase.CallbackFailedAgain.selector);
            avs.redeliverCallback{gas: 500_000}(_question, "a");
        }
        vm.assertTrue(avs.hasFailedCallback(0));
    }

    function test_noRedeliveryGivesLessThanTheQuestionsGas(uint256 gasLimit) public {
        vm.etch(CONSUMER, BURNS_GAS);
        AvsBase.Question memory question = questionOf(avs, _ask(PAYER, 1 ether, 300_000));
        answer(avs, 1, "a", 100);
        // `sstore(0, gas())`, where `gas()` itself costs 2.
        vm.etch(CONSUMER, hex"5a5f55");
        bytes memory data = abi.encodeCall(AvsBase.redeliverCallback, (question, "a"));
        if (_send(SENDER, data, 250_000 + gasLimit % 150_000)) vm.assertLe(299_998, uint256(vm.load(CONSUMER, 0)));
        else vm.assertTrue(avs.hasFailedCallback(1));
    }

    function test_aConsumerCanNeitherRedeliverNorAnswerFromARepeatedCallback() public {
        bytes[2] memory calls =
            [abi.encodeCall(AvsBase.redeliverCallback, (_question, "a")), _answerCall(_ask(PAYER, 1 ether, 0))];
        vm.etch(CONSUMER, type(Reentrant).runtimeCode);
        for (uint256 i = 0; i < calls.length; i++) {
            uint256 snapshot = vm.snapshotState();
            Reentrant(CONSUMER).plan(calls[i]);
            avs.redeliverCallback(_question, "a");
            vm.assertTrue(bytes4(Reentrant(CONSUMER).reply()) == AvsBase.ReentrantAnswer.selector);
            vm.revertToState(snapshot);
        }
    }

    function _assertRefused(AvsBase.Question memory question, bytes memory response) private {
        vm.expectPartialRevert(AvsBase.NoFailedCallback.selector);
        avs.redeliverCallback(question, response);
    }
}
