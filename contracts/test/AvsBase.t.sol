// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {Batches} from "../avs/Batches.sol";
import {AvsBase, AvsTest, TestChecker} from "../testing/AvsTest.sol";
import {CustomService, Proxy, Reentrant, Service, vm} from "./Fixtures.sol";

abstract contract CountsBatches is Batches {
    uint256 public batches;

    function submitBatch(
        uint32 referenceBlock,
        bytes calldata quorumNumbers,
        bytes32[] calldata digests,
        bytes calldata proof,
        bytes[] calldata calls
    ) public virtual override {
        batches++;
        super.submitBatch(referenceBlock, quorumNumbers, digests, proof, calls);
    }
}

/// @dev Has only the overrides that it needs. Each further hook that `AvsBase` overrides breaks it.
contract CountingService is CountsBatches, AvsBase {
    constructor(TestChecker checker) AvsBase(checker) {}

    function ask() external returns (uint32) {
        return _ask("request");
    }

    function submitBatch(
        uint32 referenceBlock,
        bytes calldata quorumNumbers,
        bytes32[] calldata digests,
        bytes calldata proof,
        bytes[] calldata calls
    ) public override(Batches, CountsBatches) {
        super.submitBatch(referenceBlock, quorumNumbers, digests, proof, calls);
    }

    function avsSchemaHash() public pure override returns (bytes32) {
        return 0;
    }

    function _onAnswer(Question calldata, bytes calldata) internal override {}

    function _runBatchCall(uint256 position, bytes calldata data) internal override(Batches, AvsBase) returns (bool) {
        return super._runBatchCall(position, data);
    }
}

contract AvsBaseTest is AvsTest {
    address private constant CONSUMER = address(0xC0FFEE);
    address private constant DELEGATE = address(0xDE1E);
    /// @dev `sstore(0, gas())`, where `gas()` itself costs 2.
    bytes private constant RECORDS_GAS = hex"5a5f55";
    bytes private constant BURNS_GAS = hex"fe";
    bytes private constant REVERTS = hex"5f5ffd";
    /// @dev `revert(0, 0x90000)`, which takes 720,000 gas, and as much again to copy.
    bytes private constant RETURN_BOMB = hex"620900005ffd";

    Service internal avs = new Service(checker);

    function test_aContractMayCombineTheBaseWithAnotherHeirOfBatches() public {
        CountingService counting = new CountingService(checker);
        uint32 index = counting.ask();
        answerBatch(counting, index, new bytes[](1), counting.quorums(), 100);
        assert(counting.isAnswered(index) && counting.batches() == 1);
    }

    function test_aQuestionIsAnsweredOnce() public {
        vm.assertFalse(avs.isAnswered(0));
        vm.assertEq(_ask(), 0);
        vm.assertEq(_ask(), 1);
        vm.expectEmit();
        emit AvsBase.Answered(1, "a");
        answer(avs, 1, "a", 67);
        vm.assertTrue(avs.isAnswered(1) && !avs.isAnswered(0) && !avs.isAnswered(2));
        vm.expectPartialRevert(AvsBase.AlreadyAnswered.selector);
        answer(avs, 1, "b", 100);
    }

    function test_theThresholdHoldsAloneAndInABatch() public {
        _ask();
        vm.expectPartialRevert(AvsBase.ThresholdNotMet.selector);
        answer(avs, 0, "", 66);
        vm.expectPartialRevert(AvsBase.ThresholdNotMet.selector);
        answerBatch(avs, 0, new bytes[](1), hex"00", 66);
        _ask();
        vm.expectPartialRevert(Batches.AllCallsFailed.selector);
        answerBatch(avs, 0, new bytes[](2), hex"00", 66);
    }

    function test_aBatchOfAnsweredQuestionsRevertsBeforeItsSignatureCheck() public {
        _ask();
        _ask();
        (uint32 referenceBlock, bytes32[] memory digests, bytes[] memory calls) = batchOf(avs, 0, new bytes[](2));
        bytes memory wrongProof = certify(0, referenceBlock, 100);
        answer(avs, 0, "", 100);
        vm.expectPartialRevert(TestChecker.OtherDigest.selector);
        avs.submitBatch(referenceBlock, hex"00", digests, wrongProof, calls);
        answerBatch(avs, 0, new bytes[](2), hex"00", 100);
        vm.expectPartialRevert(Batches.AllCallsFailed.selector);
        avs.submitBatch(referenceBlock, hex"00", digests, wrongProof, calls);
        // Another function's call might succeed.
        calls[1] = abi.encodeCall(AvsBase.count, ());
        vm.expectPartialRevert(TestChecker.OtherDigest.selector);
        avs.submitBatch(referenceBlock, hex"00", digests, wrongProof, calls);
    }

    function test_theDigestIsTheDocumentedOne(AvsBase.Question memory question, bytes memory response) public view {
        bytes memory signed = abi.encode(block.chainid, avs, keccak256(abi.encode(question)), keccak256(response));
        vm.assertTrue(avs.digest(question, response) == keccak256(signed));
    }

    function test_theWindowIncludesItsLastSecond() public {
        _ask();
        uint64 deadline = questionOf(avs, _ask()).deadline;
        vm.warp(deadline);
        answer(avs, 0, "", 100);
        vm.warp(deadline + 1);
        vm.expectPartialRevert(AvsBase.ResponseWindowClosed.selector);
        answer(avs, 1, "", 100);
        vm.assertFalse(avs.isAnswered(1));
    }

    function test_aChangeToAnyFieldOfAQuestionIsRefused() public {
        _ask();
        for (uint256 field = 0; field < 6; field++) {
            AvsBase.Question memory question = questionOf(avs, 0);
            if (field == 0) question.index++;
            if (field == 1) question.createdBlock++;
            if (field == 2) question.deadline++;
            if (field == 3) question.consumer = CONSUMER;
            if (field == 4) question.callbackGas++;
            if (field == 5) question.request = "other";
            bytes memory proof = _proof(question);
            vm.expectPartialRevert(AvsBase.UnknownRequest.selector);
            avs.answer(question, "", proof);
        }
    }

    function test_anAnswerNeedsAProofOfItsResponse() public {
        AvsBase.Question memory question = questionOf(avs, _ask());
        bytes memory proof = _proof(question);
        vm.expectPartialRevert(TestChecker.OtherDigest.selector);
        avs.answer(question, "other", proof);
        vm.expectPartialRevert(Batches.NotInBatch.selector);
        avs.answer(question, "", "");
    }

    function test_privilegedConsumersAndTooMuchGasAreRefused() public {
        vm.expectPartialRevert(AvsBase.ForbiddenConsumer.selector);
        avs.ask(address(avs), 1);
        vm.expectPartialRevert(AvsBase.ForbiddenConsumer.selector);
        avs.ask(address(checker), 1);
        vm.expectPartialRevert(AvsBase.CallbackGasTooHigh.selector);
        avs.ask(CONSUMER, 1_000_001);
    }

    function test_theLowestGasLimitGivesTheCallbackAllItsGas(uint32 seed, bool delegated, bool batched) public {
        uint32 callbackGas = 1_000_000 - seed % 970_000;
        vm.etch(DELEGATE, RECORDS_GAS);
        vm.etch(CONSUMER, delegated ? abi.encodePacked(hex"ef0100", DELEGATE) : RECORDS_GAS);
        _ask();
        avs.ask(CONSUMER, callbackGas);
        _sendWithLowestGas(batched ? _batchCall(0, new bytes[](2)) : _answerCall(1));
        vm.assertEq(uint256(vm.load(CONSUMER, 0)), callbackGas - 2);
    }

    function test_noConsumerBlocksAnAnswerThatWasEstimatedWithoutItsCode() public {
        bytes[4] memory codes = [bytes(""), REVERTS, BURNS_GAS, RETURN_BOMB];
        for (uint32 i = 0; i < 8; i++) {
            vm.etch(CONSUMER, "");
            bytes memory data = _answerCall(avs.ask(CONSUMER, i < 4 ? 1_000_000 : 0));
            uint256 limit = _estimate(data);
            vm.etch(CONSUMER, codes[i % 4]);
            vm.expectEmit();
            emit AvsBase.CallbackFailed(i, CONSUMER);
            vm.assertTrue(_send(data, limit) && avs.isAnswered(i));
        }
    }

    function test_tooLittleCallbackGasRevertsTheWholeBatch() public {
        _ask();
        avs.ask(CONSUMER, 1_000_000);
        bytes memory data = _batchCall(0, new bytes[](2));
        (bool succeeded, bytes memory reply) = address(avs).call{gas: 900_000}(data);
        vm.assertFalse(succeeded);
        vm.assertTrue(keccak256(reply) == keccak256(abi.encodeWithSelector(Batches.BatchOutOfGas.selector, 1)));
    }

    function test_anEstimatedBatchSkipsOnlyRefusedAnswers() public {
        vm.etch(CONSUMER, BURNS_GAS);
        bytes[] memory responses = new bytes[](3);
        avs.ask(CONSUMER, 100_000);
        responses[_ask()] = "refuse";
        responses[_ask()] = "deep";
        _sendWithLowestGas(_batchCall(0, responses));
        vm.assertTrue(avs.isAnswered(0) && !avs.isAnswered(1) && avs.isAnswered(2));
    }

    function test_aConsumerCannotAnswer() public {
        _ask();
        _assertReentry(_answerCall(0), false, abi.encodePacked(AvsBase.ReentrantAnswer.selector));
        _assertReentry(_answerCall(0), true, abi.encodePacked(AvsBase.ReentrantAnswer.selector));
        _assertReentry(_batchCall(0, new bytes[](1)), false, abi.encodePacked(AvsBase.ReentrantAnswer.selector));
        _assertReentry(_batchCall(0, new bytes[](1)), true, abi.encodePacked(Batches.NestedBatch.selector));
        answer(avs, 0, "", 100);
    }

    function test_aConsumerMayAskAgain() public {
        _assertReentry(abi.encodeCall(Service.ask, (address(0), 0)), false, "succeeded");
        _assertReentry(abi.encodeCall(Service.ask, (address(0), 0)), true, "succeeded");
        answer(avs, 3, "", 100);
    }

    /// @dev Always reverts, to undo the call. The revert data is empty if the call failed.
    function simulate(bytes calldata data, uint256 limit) external {
        require(_send(data, limit));
        revert("succeeded");
    }

    function _ask() internal returns (uint32) {
        return avs.ask(address(0), 0);
    }

    function _assertReentry(bytes memory data, bool batched, bytes memory expected) private {
        Reentrant consumer = new Reentrant();
        consumer.plan(data);
        uint32 index = avs.ask(address(consumer), 500_000);
        if (batched) answerBatch(avs, index, new bytes[](1), hex"00", 100);
        else answer(avs, index, "", 100);
        vm.assertTrue(keccak256(consumer.reply()) == keccak256(expected));
    }

    function _proof(AvsBase.Question memory question) private returns (bytes memory) {
        return certify(avs.digest(question, ""), question.createdBlock, 100);
    }

    function _answerCall(uint32 index) private returns (bytes memory) {
        AvsBase.Question memory question = questionOf(avs, index);
        return abi.encodeCall(AvsBase.answer, (question, "", _proof(question)));
    }

    function _batchCall(uint32 first, bytes[] memory responses) private returns (bytes memory) {
        (uint32 referenceBlock, bytes32[] memory digests, bytes[] memory calls) = batchOf(avs, first, responses);
        bytes memory proof = certify(avs.batchDigest(referenceBlock, digests), referenceBlock, 100);
        return abi.encodeCall(Batches.submitBatch, (referenceBlock, hex"00", digests, proof, calls));
    }

    /// @dev Bisects like `eth_estimateGas`.
    function _estimate(bytes memory data) private returns (uint256 high) {
        high = 3_000_000;
        for (uint256 low = 0; low + 1 < high;) {
            uint256 middle = (low + high) / 2;
            try this.simulate(data, middle) {}
            catch (bytes memory reason) {
                if (reason.length == 0) low = middle;
                else high = middle;
            }
        }
    }

    function _sendWithLowestGas(bytes memory data) private {
        vm.assertTrue(_send(data, _estimate(data)));
    }

    function _send(bytes memory data, uint256 limit) private returns (bool succeeded) {
        vm.cool(CONSUMER);
        vm.cool(DELEGATE);
        (succeeded,) = address(avs).call{gas: limit}(data);
    }
}

/// @dev Repeats every test behind a proxy.
contract ProxyTest is AvsBaseTest {
    function setUp() public {
        avs = Service(address(new Proxy(address(avs))));
    }

    function test_questionsSurviveAnUpgradeInTheirNamespace() public {
        _ask();
        bytes32 slot = keccak256(abi.encode(uint256(keccak256("eigenshift.storage.AvsBase")) - 1)) >> 8 << 8;
        vm.assertEq(uint256(vm.load(address(avs), slot)), 1);
        Proxy(address(avs)).upgrade(address(new Service(checker)));
        answer(avs, 0, "", 100);
    }
}

contract OverridesTest is AvsTest {
    CustomService private avs = new CustomService(checker);

    function test_eachQuorumMustMeetTheTeamsThreshold() public {
        AvsBase.Question memory question = questionOf(avs, avs.ask(address(0), 0));
        vm.roll(question.createdBlock + 1);
        vm.expectRevert(abi.encodeWithSelector(AvsBase.ThresholdNotMet.selector, 79, 100));
        avs.answer(question, "", abi.encode(digestOf(avs, question, ""), question.createdBlock, hex"644f"));
        answer(avs, 0, "", 80);
    }

    function test_theTeamsLimitsApplyToQuestions() public {
        vm.assertEq(questionOf(avs, avs.ask(address(this), 5)).deadline, block.timestamp + 60);
        vm.expectPartialRevert(AvsBase.CallbackGasTooHigh.selector);
        avs.ask(address(this), 6);
        vm.expectPartialRevert(AvsBase.ForbiddenConsumer.selector);
        avs.ask(address(1), 5);
    }

    function test_anExtensionSeesTheFeeAndTheSubmitterOfABatch() public {
        avs.ask{value: 7}(address(0), 0);
        vm.prank(address(0xA));
        answerBatch(avs, 0, new bytes[](1), hex"0002", 80);
        vm.assertEq(avs.earned(address(0xA)), 7);
    }
}
