// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {CountingMirror} from "../../testing/support/contracts/CountingMirror.sol";
import {AvsBase, AvsMirror, ICertificateChecker} from "../avs/AvsMirror.sol";
import {Batches} from "../avs/Batches.sol";
import {AvsTest} from "../testing/AvsTest.sol";
import {BLOCK_HASH_HISTORY, Service, installBlockHashHistory, vm, withBlockHash} from "./Fixtures.sol";

/// @dev A proof is the signed digest. Unlike `TestChecker`, it counts for no other digest.
contract StrictChecker is ICertificateChecker {
    error WrongDigest();

    function isRegistered(address) external pure returns (bool) {
        return true;
    }

    function checkCertificate(bytes32 digest, bytes calldata, uint32, bytes calldata proof)
        external
        pure
        returns (uint96[] memory, uint96[] memory)
    {
        if (abi.decode(proof, (bytes32)) != digest) revert WrongDigest();
        uint96[] memory stakes = new uint96[](1);
        stakes[0] = 100;
        return (stakes, stakes);
    }
}

contract MirroredService is Service {
    constructor(ICertificateChecker checker) Service(checker) {}

    function logsCertificates() public pure override returns (bool) {
        return true;
    }
}

contract BlockBindingTest is AvsTest {
    uint32 private constant ASKED_BLOCK = 10_000;
    bytes32 private constant HASH = keccak256("the question's block");
    bytes32 private constant OTHER_HASH = keccak256("another block");
    bytes32 private constant FINAL = 0;
    /// @dev A day of two-second blocks.
    uint256 private constant DAY_BLOCKS = 43_200;

    uint256[6] private ages = [1, 256, 257, 8191, 8192, DAY_BLOCKS];
    StrictChecker private strict = new StrictChecker();
    Service private avs = new Service(strict);
    AvsBase.Question private question;

    function setUp() public {
        vm.roll(ASKED_BLOCK);
        question = _ask();
    }

    function test_anAnswerForAnOrphanedBlockIsRefusedAndOneForItsReplacementCounts() public {
        vm.roll(ASKED_BLOCK);
        uint256 parent = vm.snapshotState();
        question = _ask();
        _age(1, false);
        bytes32 orphaned = _signed(HASH);
        _assertCounts(orphaned, true, true);
        bytes32 questionHash = keccak256(abi.encode(question));

        vm.revertToState(parent);
        question = _ask();
        vm.assertTrue(keccak256(abi.encode(question)) == questionHash);
        _age(1, false);
        vm.setBlockhash(ASKED_BLOCK, OTHER_HASH);
        _assertCounts(orphaned, false, false);
        _assertCounts(_signed(OTHER_HASH), true, true);
    }

    function test_anAnswerForAnotherBlockIsRefusedAtEveryAge() public {
        for (uint256 i = 0; i < 2 * ages.length; i++) {
            _age(ages[i / 2], i % 2 == 0);
            _assertCounts(_signed(OTHER_HASH), false, false);
        }
    }

    function test_theUnboundDigestIsRefusedAtEveryAge() public {
        for (uint256 i = 0; i < 2 * ages.length; i++) {
            _age(ages[i / 2], i % 2 == 0);
            _assertCounts(avs.digest(question, ""), false, false);
        }
    }

    function test_withoutHistoryTheHashCountsFor256BlocksAndFinalityCountsAloneAfterwards() public {
        _assertHashCountsFor(256, false);
    }

    function test_withHistoryTheHashCountsFor8191BlocksAndFinalityCountsAloneAfterwards() public {
        _assertHashCountsFor(8191, true);
    }

    function test_aBlockFromBeforeTheHistoryBeganNeedsFinality() public {
        _age(257, true);
        installBlockHashHistory(ASKED_BLOCK, 0);
        _assertCounts(_signed(HASH), false, false);
        _assertCounts(_signed(FINAL), true, true);
    }

    function test_aFinalityBatchCountsAtEveryAgeUntilTheDeadline(uint16 age, bool hasHistory) public {
        _age(1 + age % DAY_BLOCKS, hasHistory);
        vm.warp(question.deadline);
        vm.assertTrue(_isAccepted(_batchOfOne(_signed(FINAL)), 1e6));
        vm.warp(question.deadline + 1);
        _assertReverts(
            _batchOfOne(_signed(FINAL)),
            abi.encodeWithSelector(AvsBase.ResponseWindowClosed.selector, 0, question.deadline)
        );
    }

    function test_noGasLimitMakesAnotherCertificateCount() public {
        _age(257, true);
        bytes[4] memory calls =
            [_lone(_signed(HASH)), _lone(_signed(OTHER_HASH)), _lone(_signed(FINAL)), _lone(avs.digest(question, ""))];
        uint256 accepted;
        for (uint256 limit = 0; limit < 50_000; limit += 100) {
            for (uint256 i = 0; i < calls.length; i++) {
                vm.cool(BLOCK_HASH_HISTORY);
                if (!_isAccepted(calls[i], limit)) continue;
                vm.assertEq(i, 0);
                accepted++;
            }
        }
        vm.assertTrue(accepted > 0 && accepted < 500);
    }

    /// @dev The gas limit leaves enough for the answer after the call has burnt its 63/64.
    function test_aFailedHistoryCallLeavesOnlyFinality() public {
        _age(257, true);
        // Burns all gas; reverts with a word; returns 31 bytes.
        bytes[3] memory codes = [bytes(hex"fe"), hex"60015f5260205ffd", hex"5f195f52601f5ff3"];
        for (uint256 i = 0; i < codes.length; i++) {
            vm.etch(BLOCK_HASH_HISTORY, codes[i]);
            vm.assertFalse(_isAccepted(_lone(_signed(HASH)), 5e6));
            vm.assertFalse(_isAccepted(_lone(avs.digest(question, "")), 5e6));
            vm.assertTrue(_isAccepted(_lone(_signed(FINAL)), 5e6));
        }
    }

    function test_aContractThatLogsCertificatesTakesOnlyFinality() public {
        (,, bool needsFinality) = avs.avsSchemaOf(0);
        vm.assertFalse(needsFinality);
        avs = new MirroredService(strict);
        question = _ask();
        (,, needsFinality) = avs.avsSchemaOf(0);
        vm.assertTrue(needsFinality);
        for (uint256 i = 0; i < 2 * ages.length; i++) {
            _age(ages[i / 2], i % 2 == 0);
            _assertCounts(_signed(HASH), false, false);
            _assertCounts(avs.digest(question, ""), false, false);
            _assertCounts(_signed(FINAL), true, true);
        }
    }

    function test_aMirrorTakesOnlyFinality() public {
        CountingMirror mirror =
            new CountingMirror(strict, AvsMirror.Home(block.chainid, address(avs), 0, hex"00", 67, 0, 0));
        _age(1, false);
        AvsMirror.Answer[] memory answers = new AvsMirror.Answer[](1);
        answers[0] = AvsMirror.Answer(question, abi.encode(144));
        bytes32 unbound = avs.digest(question, abi.encode(144));
        bytes32[3] memory signed = [unbound, withBlockHash(unbound, HASH), withBlockHash(unbound, FINAL)];
        bytes32[] memory digests = new bytes32[](1);
        for (uint256 i = 0; i < signed.length; i++) {
            bool isFinal = i == 2;
            digests[0] = signed[i];
            bytes memory batchProof = abi.encode(avs.batchDigest(ASKED_BLOCK, digests));
            uint256 snapshot = vm.snapshotState();
            if (!isFinal) vm.expectPartialRevert(StrictChecker.WrongDigest.selector);
            mirror.deliver(answers, 0, new bytes32[](0), abi.encode(signed[i]));
            vm.assertTrue(mirror.isDelivered(0) == isFinal);
            vm.revertToState(snapshot);
            if (!isFinal) vm.expectPartialRevert(AvsMirror.NotInBatch.selector);
            mirror.deliver(answers, ASKED_BLOCK, digests, batchProof);
            vm.assertTrue(mirror.isDelivered(0) == isFinal);
        }
    }

    function test_aBatchMayMixBothKindsAndSkipsAnOrphanedAnswer() public {
        bytes32[4] memory hashes = [HASH, FINAL, OTHER_HASH, HASH];
        bytes32[] memory digests = new bytes32[](4);
        bytes[] memory calls = new bytes[](4);
        for (uint256 i = 0; i < hashes.length; i++) {
            if (i != 0) question = _ask();
            digests[i] = _signed(hashes[i]);
            calls[i] = abi.encodeCall(AvsBase.answer, (question, "", ""));
        }
        _age(1, false);
        (bool succeeded,) = address(avs).call(_batch(digests, calls));
        vm.assertTrue(succeeded && avs.isAnswered(0) && avs.isAnswered(1) && !avs.isAnswered(2) && avs.isAnswered(3));
    }

    function test_aBatchOfOneRevertsWithItsCallsError() public {
        _age(1, false);
        _assertReverts(
            _batchOfOne(_signed(OTHER_HASH)), abi.encodeWithSelector(Batches.NotInBatch.selector, _signed(HASH))
        );
        bytes32[] memory digests = new bytes32[](1);
        digests[0] = withBlockHash(avs.digest(question, "refuse"), FINAL);
        bytes[] memory calls = new bytes[](1);
        calls[0] = abi.encodeCall(AvsBase.answer, (question, "refuse", ""));
        _assertReverts(_batch(digests, calls), abi.encodePacked(Service.Refused.selector));
    }

    function test_aBatchOfOneNamesAnAnsweredOrUnknownQuestion() public {
        _age(1, false);
        avs.answer(question, "", abi.encode(_signed(HASH)));
        _assertReverts(_batchOfOne(_signed(FINAL)), abi.encodeWithSelector(AvsBase.AlreadyAnswered.selector, 0));
        question.index = 1;
        _assertReverts(_batchOfOne(_signed(FINAL)), abi.encodeWithSelector(AvsBase.UnknownRequest.selector, 1));
    }

    function test_aBatchOfNoneOrSeveralRevertsWithAllCallsFailed() public {
        _age(1, false);
        bytes memory expected = abi.encodePacked(Batches.AllCallsFailed.selector);
        _assertReverts(_batch(new bytes32[](0), new bytes[](0)), expected);
        bytes[] memory calls = new bytes[](2);
        calls[0] = calls[1] = abi.encodeCall(AvsBase.answer, (question, "", ""));
        _assertReverts(_batch(new bytes32[](0), calls), expected);
    }

    function test_theTestKitAnswersAtEveryAge() public {
        avs = new Service(checker);
        question = _ask();
        for (uint256 i = 0; i < 2 * ages.length; i++) {
            _age(ages[i / 2], i % 2 == 0);
            uint256 snapshot = vm.snapshotState();
            answer(avs, 0, "", 100);
            vm.revertToState(snapshot);
            answerBatch(avs, 0, new bytes[](1), hex"00", 100);
            vm.revertToState(snapshot);
        }
    }

    function _ask() private returns (AvsBase.Question memory) {
        return questionOf(avs, avs.ask(address(0), 0));
    }

    /// @dev Moves to `age` blocks after the question's, whose hash is `HASH`. The history keeps it in its ring buffer
    /// even when it is too old, so that only the EIP's own range check hides it.
    function _age(uint256 age, bool hasHistory) private {
        vm.roll(ASKED_BLOCK + age);
        vm.warp(question.deadline - 1 days + 2 * age);
        vm.setBlockhash(ASKED_BLOCK, HASH);
        if (hasHistory) installBlockHashHistory(ASKED_BLOCK, HASH);
        else vm.etch(BLOCK_HASH_HISTORY, "");
    }

    function _assertHashCountsFor(uint256 lastAge, bool hasHistory) private {
        for (uint256 i = 0; i < ages.length; i++) {
            _age(ages[i], hasHistory);
            bool isKnown = ages[i] <= lastAge;
            _assertCounts(_signed(HASH), isKnown, isKnown);
            _assertCounts(_signed(FINAL), !isKnown, true);
        }
    }

    /// @dev Also checks that a refusal is about the digest. Leaves the question open.
    function _assertCounts(bytes32 signed, bool alone, bool batched) private {
        if (alone) vm.assertTrue(_isAccepted(_lone(signed), 1e6));
        else _assertReverts(_lone(signed), abi.encodePacked(StrictChecker.WrongDigest.selector));
        bytes memory batch = _batchOfOne(signed);
        if (batched) return vm.assertTrue(_isAccepted(batch, 1e6));
        (bool succeeded, bytes memory reply) = address(avs).call(batch);
        // forge-lint: disable-next-line(unsafe-typecast)
        vm.assertTrue(!succeeded && bytes4(reply) == Batches.NotInBatch.selector);
    }

    function _assertReverts(bytes memory data, bytes memory expected) private {
        (bool succeeded, bytes memory reply) = address(avs).call(data);
        vm.assertTrue(!succeeded && keccak256(reply) == keccak256(expected));
    }

    /// @dev Undoes the call.
    function _isAccepted(bytes memory data, uint256 gasLimit) private returns (bool succeeded) {
        uint256 snapshot = vm.snapshotState();
        (succeeded,) = address(avs).call{gas: gasLimit}(data);
        vm.assertTrue(avs.isAnswered(question.index) == succeeded);
        vm.revertToState(snapshot);
    }

    function _signed(bytes32 blockHash) private view returns (bytes32) {
        return withBlockHash(avs.digest(question, ""), blockHash);
    }

    function _lone(bytes32 signed) private view returns (bytes memory) {
        return abi.encodeCall(AvsBase.answer, (question, "", abi.encode(signed)));
    }

    function _batchOfOne(bytes32 signed) private view returns (bytes memory) {
        bytes32[] memory digests = new bytes32[](1);
        digests[0] = signed;
        bytes[] memory calls = new bytes[](1);
        calls[0] = abi.encodeCall(AvsBase.answer, (question, "", ""));
        return _batch(digests, calls);
    }

    function _batch(bytes32[] memory digests, bytes[] memory calls) private view returns (bytes memory) {
        bytes memory proof = abi.encode(avs.batchDigest(ASKED_BLOCK, digests));
        return abi.encodeCall(Batches.submitBatch, (ASKED_BLOCK, hex"00", digests, proof, calls));
    }
}
