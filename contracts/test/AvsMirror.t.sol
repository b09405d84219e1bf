// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {CountingMirror} from "../../testing/support/contracts/CountingMirror.sol";
import {LoggedSquares, Squares} from "../../testing/support/contracts/LoggedSquares.sol";
import {AvsBase, AvsMirror, ICertificateChecker} from "../avs/AvsMirror.sol";
import {EcdsaTableChecker, IECDSACertificateVerifier as IEcdsa} from "../checkers/EcdsaTableChecker.sol";
import {IBN254CertificateVerifier as IBn254, TableChecker, TableHistory} from "../checkers/TableChecker.sol";
import {AvsTest, Cheats, TestChecker} from "../testing/AvsTest.sol";
import {Proxy, vm, withBlockHash} from "./Fixtures.sol";

/// @dev Its hook for question 1 burns all gas, or calls the mirror, and keeps the reply.
contract UnrulyMirror is CountingMirror {
    bytes private _data;
    bytes public reply;

    constructor(ICertificateChecker checker_, Home memory home_) CountingMirror(checker_, home_) {}

    function plan(bytes calldata data) external {
        _data = data;
    }

    function _onDelivered(AvsBase.Question calldata question, bytes calldata response) internal override {
        super._onDelivered(question, response);
        if (question.index != 1) return;
        while (_data.length == 0) {}
        (bool succeeded, bytes memory data) = address(this).call(_data);
        reply = succeeded ? bytes("succeeded") : data;
    }
}

contract AvsMirrorTest is AvsTest {
    address private constant VERIFIER = address(0xE16E);
    uint32 private constant GRACE_BLOCKS = 100;
    uint32 private constant BATCH_BLOCK = 1;
    /// @dev The reference block of a mirror that is younger than its grace period.
    uint32 private constant DEPLOYMENT_BLOCK = 1;

    LoggedSquares private avs = new LoggedSquares(checker);
    AvsMirror.Home private home;
    CountingMirror private mirror;
    bytes32[] private digests;
    bytes32[] private none;
    bytes private batchProof;

    function setUp() public {
        home = AvsMirror.Home(block.chainid, address(avs), avs.avsSchemaHash(), hex"00", 67, 0, GRACE_BLOCKS);
        mirror = new CountingMirror(checker, home);
        for (uint32 i = 0; i < 3; i++) {
            digests.push(withBlockHash(avs.digest(questionOf(avs, avs.ask(12)), abi.encode(144)), 0));
        }
        batchProof = certify(avs.batchDigest(BATCH_BLOCK, digests), DEPLOYMENT_BLOCK, 67);
    }

    function test_certificatesAreLoggedOnlyOnRequestAndInOrder() public {
        avs.answer(questionOf(avs, 0), abi.encode(144), certify(digests[0], 1, 67));
        Cheats.Log[] memory logs = recordedLogs();
        vm.assertTrue(logs.length == 2 && logs[1].topics[0] == AvsBase.Certified.selector);
        vm.assertTrue(keccak256(logs[1].data) == keccak256(abi.encode(1, certify(digests[0], 1, 67))));

        bytes[] memory responses = new bytes[](1);
        responses[0] = abi.encode(144);
        answerBatch(avs, 1, responses, hex"00", 67);
        logs = recordedLogs();
        vm.assertTrue(logs.length == 3 && logs[0].topics[0] == AvsBase.BatchCertified.selector);
        (uint32 referenceBlock, bytes32[] memory listed, bytes memory proof) =
            abi.decode(logs[0].data, (uint32, bytes32[], bytes));
        vm.assertTrue(listed.length == 1 && listed[0] == digests[1]);
        vm.assertTrue(keccak256(proof) == keccak256(certify(avs.batchDigest(referenceBlock, listed), 1, 67)));
        vm.assertTrue(keccak256(logs[2].data) == keccak256(abi.encode(1, "")));

        Squares silent = new Squares(checker);
        answerBatch(silent, silent.ask(12), responses, hex"00", 67);
        vm.assertEq(recordedLogs().length, 1);
    }

    function test_aHookRunsOnceOnAnotherChainAndADuplicateNeedsNoProof() public {
        vm.chainId(home.chainId + 1);
        AvsMirror.Answer[] memory answers = _answers(hex"01");
        mirror.deliver(answers, 0, none, certify(digests[1], DEPLOYMENT_BLOCK, 67));
        vm.expectRevert(abi.encodeWithSelector(AvsMirror.AlreadyDelivered.selector, 1));
        mirror.deliver(answers, 0, none, "");
        _assertRuns(0, 1, 0);
    }

    function test_anyPartOfABatchIsDeliveredOnceInAnyOrder() public {
        vm.chainId(home.chainId + 1);
        mirror.deliver(_answers(hex"020002"), BATCH_BLOCK, digests, batchProof);
        _assertRuns(1, 0, 1);
        mirror.deliver(_answers(hex"000102"), BATCH_BLOCK, digests, batchProof);
        _assertRuns(1, 1, 1);
    }

    function test_anAnswerCountsUntilItsDeadlineAlsoAfterANewerOne() public {
        AvsMirror.Answer[] memory late = _answers(hex"0102");
        vm.warp(late[0].question.deadline);
        mirror.deliver(_answers(hex"02"), BATCH_BLOCK, digests, batchProof);
        mirror.deliver(_answers(hex"00"), BATCH_BLOCK, digests, batchProof);
        vm.warp(late[0].question.deadline + 1);
        vm.expectPartialRevert(AvsMirror.AnswersExpired.selector);
        mirror.deliver(late, BATCH_BLOCK, digests, batchProof);
        _assertRuns(1, 0, 1);
    }

    function test_anExpiredAnswerDoesNotBlockTheRestOfItsBatch() public {
        AvsMirror.Answer[] memory answers = _answers(hex"000102");
        answers[1].question.deadline++;
        digests[1] = withBlockHash(avs.digest(answers[1].question, answers[1].response), 0);
        batchProof = certify(avs.batchDigest(BATCH_BLOCK, digests), DEPLOYMENT_BLOCK, 67);
        vm.warp(answers[1].question.deadline);
        mirror.deliver(answers, BATCH_BLOCK, digests, batchProof);
        _assertRuns(0, 1, 0);
        vm.expectPartialRevert(AvsMirror.AnswersExpired.selector);
        mirror.deliver(answers, BATCH_BLOCK, digests, batchProof);
    }

    function test_eachIndexRecordsItsOwnAnswer(uint32 index, uint32 other) public {
        AvsMirror.Answer[] memory answers = _answers(hex"00");
        answers[0].question.index = index;
        mirror.deliver(
            answers, 0, none, certify(avs.digest(answers[0].question, answers[0].response), DEPLOYMENT_BLOCK, 67)
        );
        vm.assertTrue(mirror.isDelivered(index) && mirror.isDelivered(other) == (other == index));
        vm.assertTrue(mirror.deliveredHash(index) == keccak256(abi.encode(answers[0])));
        vm.assertTrue(mirror.deliveredHash(index ^ 1) == 0);
        vm.assertFalse(
            mirror.isDelivered(index ^ 1) || mirror.isDelivered(index ^ 128) || mirror.isDelivered(index ^ 256)
        );
    }

    function test_anAnswerOfAnotherChainContractOrSchemaIsRefused() public {
        AvsMirror.Answer[] memory answers = _answers(hex"00");
        for (uint256 i = 0; i < 3; i++) {
            AvsMirror.Home memory other = home;
            if (i == 0) other.chainId++;
            if (i == 1) other.avs = address(1);
            if (i == 2) other.schemaHash = 0;
            mirror = new CountingMirror(checker, other);
            vm.expectPartialRevert(TestChecker.OtherDigest.selector);
            mirror.deliver(answers, 0, none, certify(digests[0], DEPLOYMENT_BLOCK, 67));
            vm.expectPartialRevert(AvsMirror.NotInBatch.selector);
            mirror.deliver(answers, BATCH_BLOCK, digests, batchProof);
        }
    }

    function test_anAnswerThatTheProofDoesNotCoverIsRefused() public {
        AvsMirror.Answer[] memory answers = _answers(hex"0001");
        vm.expectPartialRevert(AvsMirror.InvalidAnswerCount.selector);
        mirror.deliver(answers, 0, none, certify(digests[0], DEPLOYMENT_BLOCK, 67));
        vm.expectPartialRevert(AvsMirror.InvalidAnswerCount.selector);
        mirror.deliver(new AvsMirror.Answer[](0), BATCH_BLOCK, digests, batchProof);
        answers[1].response = abi.encode(145);
        vm.expectPartialRevert(AvsMirror.NotInBatch.selector);
        mirror.deliver(answers, BATCH_BLOCK, digests, batchProof);
        vm.expectPartialRevert(AvsMirror.NotDelivering.selector);
        mirror.runDeliveryHook(answers[0]);
    }

    function test_aBatchsBlockIsWithinTheSpanAfterEachQuestion() public {
        AvsMirror.Answer[] memory answers = _answers(hex"00");
        uint32 asked = answers[0].question.createdBlock;
        uint32 last = asked + avs.maxSpan();
        uint32[2] memory outside = [asked - 1, last + 1];
        for (uint256 i = 0; i < outside.length; i++) {
            batchProof = certify(avs.batchDigest(outside[i], digests), DEPLOYMENT_BLOCK, 67);
            vm.expectRevert(abi.encodeWithSelector(AvsMirror.BatchBlockOutOfRange.selector, outside[i], asked));
            mirror.deliver(answers, outside[i], digests, batchProof);
        }
        mirror.deliver(answers, last, digests, certify(avs.batchDigest(last, digests), DEPLOYMENT_BLOCK, 67));
        _assertRuns(1, 0, 0);
    }

    function test_anIndexBelowTheFirstIsRefused() public {
        home.firstIndex = 1;
        vm.roll(DEPLOYMENT_BLOCK);
        mirror = new CountingMirror(checker, home);
        vm.roll(DEPLOYMENT_BLOCK + 1);
        vm.expectPartialRevert(AvsMirror.BeforeFirstIndex.selector);
        mirror.deliver(_answers(hex"0100"), BATCH_BLOCK, digests, batchProof);
        mirror.deliver(_answers(hex"01"), BATCH_BLOCK, digests, batchProof);
    }

    function test_tooLittleOrNoStakeInAnyQuorumIsRefused() public {
        home.quorumNumbers = hex"0002";
        vm.roll(DEPLOYMENT_BLOCK);
        mirror = new CountingMirror(checker, home);
        vm.roll(DEPLOYMENT_BLOCK + 1);
        vm.expectRevert(abi.encodeWithSelector(AvsMirror.ThresholdNotMet.selector, 66, 100));
        mirror.deliver(_answers(hex"00"), 0, none, abi.encode(digests[0], DEPLOYMENT_BLOCK, hex"6442"));
        vm.mockCall(address(checker), checker.checkCertificate.selector, abi.encode(new uint96[](2), new uint96[](2)));
        vm.expectRevert(abi.encodeWithSelector(AvsMirror.ThresholdNotMet.selector, 0, 0));
        mirror.deliver(_answers(hex"00"), 0, none, "");
    }

    function test_settingsThatWouldCheckNothingAreRefused() public {
        for (uint256 i = 0; i < 4; i++) {
            AvsMirror.Home memory other = home;
            if (i == 0) other.quorumNumbers = "";
            if (i == 1) other.quorumNumbers = new bytes(33);
            if (i == 2) other.thresholdPercentage = 0;
            try new CountingMirror(i == 3 ? ICertificateChecker(VERIFIER) : checker, other) {
                vm.assertTrue(false);
            } catch (bytes memory reason) {
                vm.assertTrue(keccak256(reason) == keccak256(abi.encodePacked(AvsMirror.InvalidHome.selector)));
            }
        }
    }

    function test_aFailedAnswerCanBeDeliveredAgain() public {
        mirror.setFailing(true);
        mirror.deliver(_answers(hex"00"), BATCH_BLOCK, digests, batchProof);
        vm.assertTrue(recordedLogs()[0].topics[0] == AvsMirror.DeliveryFailed.selector);
        _assertRuns(0, 0, 0);
        mirror.setFailing(false);
        mirror.deliver(_answers(hex"00"), BATCH_BLOCK, digests, batchProof);
        vm.assertTrue(recordedLogs()[0].topics[0] == AvsMirror.Delivered.selector);
        _assertRuns(1, 0, 0);
    }

    function test_noGasLimitStarvesAHookEvenAfterOneThatBurnsItsGas(uint256 gasLimit) public {
        vm.roll(DEPLOYMENT_BLOCK);
        mirror = new UnrulyMirror(checker, home);
        vm.roll(DEPLOYMENT_BLOCK + 1);
        gasLimit %= 3e6;
        try mirror.deliver{gas: gasLimit}(_answers(hex"000102"), BATCH_BLOCK, digests, batchProof) {
            _assertRuns(1, 0, 1);
        } catch {
            vm.assertLe(gasLimit, 2.3e6);
        }
    }

    function test_aHookCannotDeliver() public {
        vm.roll(DEPLOYMENT_BLOCK);
        UnrulyMirror unruly = new UnrulyMirror(checker, home);
        vm.roll(DEPLOYMENT_BLOCK + 1);
        unruly.plan(abi.encodeCall(AvsMirror.deliver, (_answers(hex"00"), BATCH_BLOCK, digests, batchProof)));
        unruly.deliver(_answers(hex"01"), BATCH_BLOCK, digests, batchProof);
        vm.assertTrue(keccak256(unruly.reply()) == keccak256(abi.encodePacked(AvsMirror.ReentrantDelivery.selector)));
    }

    function test_aProxyNeedsNoInitializer() public {
        mirror = CountingMirror(address(new Proxy(address(mirror))));
        vm.assertTrue(keccak256(abi.encode(mirror.home())) == keccak256(abi.encode(home)));
        mirror.deliver(_answers(hex"00"), BATCH_BLOCK, digests, batchProof);
        vm.assertTrue(mirror.isDelivered(0));
    }

    function test_aSupersededBlsTableCountsForTheGracePeriod() public {
        _mockVerifier();
        TableChecker tables = new TableChecker(IBn254(VERIFIER), address(1), 0);
        IBn254.BN254Certificate memory certificate;
        certificate.referenceTimestamp = 1;
        certificate.messageHash = avs.batchDigest(BATCH_BLOCK, digests);
        _assertGrace(tables, abi.encode(certificate));
    }

    function test_aSupersededEcdsaTableCountsForTheGracePeriod() public {
        _mockVerifier();
        bytes memory proof = abi.encode(IEcdsa.ECDSACertificate(1, avs.batchDigest(BATCH_BLOCK, digests), ""));
        _assertGrace(new EcdsaTableChecker(IEcdsa(VERIFIER), address(1), 0), proof);
    }

    function test_aNewMirrorRefusesTablesThatWereSupersededBeforeItsDeployment() public {
        _mockVerifier();
        vm.mockCall(VERIFIER, IBn254.latestReferenceTimestamp.selector, abi.encode(2));
        vm.roll(1000);
        mirror = new CountingMirror(new TableChecker(IBn254(VERIFIER), address(1), 0), home);
        vm.roll(1001);
        IBn254.BN254Certificate memory certificate;
        certificate.referenceTimestamp = 1;
        certificate.messageHash = digests[0];
        AvsMirror.Answer[] memory answers = _answers(hex"00");
        vm.expectPartialRevert(TableHistory.TableSuperseded.selector);
        mirror.deliver(answers, 0, none, abi.encode(certificate));
        certificate.referenceTimestamp = 2;
        mirror.deliver(answers, 0, none, abi.encode(certificate));
        _assertRuns(1, 0, 0);
    }

    function _mockVerifier() private {
        uint256[] memory weights = new uint256[](1);
        weights[0] = 100;
        vm.mockCall(VERIFIER, IBn254.latestReferenceTimestamp.selector, abi.encode(1));
        vm.mockCall(VERIFIER, IBn254.getTotalStakeWeights.selector, abi.encode(weights));
        vm.mockCall(VERIFIER, IBn254.verifyCertificate.selector, abi.encode(weights));
        vm.mockCall(VERIFIER, IEcdsa.verifyCertificate.selector, abi.encode(weights, new address[](1)));
    }

    /// @dev The first delivery notes the newer table, on a chain that is younger than the grace period.
    function _assertGrace(ICertificateChecker tables, bytes memory proof) private {
        mirror = new CountingMirror(tables, home);
        vm.mockCall(VERIFIER, IBn254.latestReferenceTimestamp.selector, abi.encode(2));
        vm.roll(5);
        mirror.deliver(_answers(hex"00"), BATCH_BLOCK, digests, proof);
        vm.roll(5 + GRACE_BLOCKS - 1);
        mirror.deliver(_answers(hex"01"), BATCH_BLOCK, digests, proof);
        vm.roll(5 + GRACE_BLOCKS);
        vm.expectPartialRevert(TableHistory.TableSuperseded.selector);
        mirror.deliver(_answers(hex"02"), BATCH_BLOCK, digests, proof);
    }

    function _answers(bytes memory indexes) private returns (AvsMirror.Answer[] memory answers) {
        answers = new AvsMirror.Answer[](indexes.length);
        for (uint256 i = 0; i < indexes.length; i++) {
            answers[i] = AvsMirror.Answer(questionOf(avs, uint8(indexes[i])), abi.encode(144));
        }
    }

    function _assertRuns(uint256 first, uint256 second, uint256 third) private view {
        uint256[3] memory runs = [first, second, third];
        for (uint32 i = 0; i < runs.length; i++) {
            vm.assertEq(mirror.runs(i), runs[i]);
            vm.assertTrue(mirror.isDelivered(i) == (runs[i] == 1));
        }
    }
}
