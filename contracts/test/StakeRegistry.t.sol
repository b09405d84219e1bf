// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {AvsBase} from "../avs/AvsBase.sol";
import {BoundedRegistrar, IOperatorKeys} from "../launch/BoundedRegistrar.sol";
import {BN254} from "../libraries/BN254.sol";
import {PackedStakes} from "../libraries/PackedStakes.sol";
import {Snapshots} from "../registries/Snapshots.sol";
import {StakeRegistry} from "../registries/StakeRegistry.sol";
import {TestKeys, vm} from "./CoreFixtures.sol";
import {Service, withBlockHash} from "./Fixtures.sol";
import {StakeFixture} from "./StakeFixtures.sol";

/// @dev Starts with four operators that have ten units in each of two strategies.
contract StakeRegistryTest is StakeFixture {
    Service private avs;

    function setUp() public {
        _deploy(2);
        _launch(4);
        avs = new Service(registry);
    }

    function test_aLapseStopsQuestionsAndAnswersUntilAnyRefresh() public {
        uint32 asked = _refresh();
        (, uint256 expiry,,) = registry.state();
        vm.warp(expiry);
        avs.ask(address(0), 0);
        vm.warp(expiry + 1);
        vm.expectPartialRevert(Snapshots.StakeExpired.selector);
        avs.ask(address(0), 0);
        vm.warp(expiry + GRACE);
        vm.assertEq(_signed(asked, _proof(DIGEST, 4, 4)), 80 * UNIT);
        vm.warp(expiry + GRACE + 1);
        _expectRefusal(Snapshots.StakeExpired.selector, asked, _proof(DIGEST, 4, 4));
        vm.assertEq(_operators().length, 0);
        vm.assertEq(_unenrolled().length, 4);

        _refresh();
        _answer(_ask(), 3, 4);
    }

    function test_aMemberThatNeverEnrolsStopsRefreshesUntilAnybodyEnrolsIt() public {
        _join(5);
        vm.expectRevert(abi.encodeWithSelector(StakeRegistry.NotEnrolled.selector, _operator(5)));
        registry.refresh();
        vm.assertTrue(_unenrolled().length == 1 && _unenrolled()[0] == _operator(5));
        _settle();
        vm.assertEq(_total(), 100 * UNIT);
    }

    function test_oneEnrolledMemberOfFiveGetsNoSnapshot() public {
        _join(5);
        registry = new StakeRegistry(_terms());
        registry.enrol(_only(1));
        vm.expectPartialRevert(StakeRegistry.NotEnrolled.selector);
        registry.refresh();
        vm.expectPartialRevert(Snapshots.EmptyQuorum.selector);
        registry.noteTable();
    }

    function test_aMemberWithoutStakeNeedsNoSeat() public {
        core.becomeOperator(_operator(5));
        core.join(_operator(5));
        _refresh();
        vm.assertEq(_total(), 80 * UNIT);
    }

    function test_onlyMembersCanBeEnrolled() public {
        _prepare(5);
        vm.expectPartialRevert(StakeRegistry.NotRegistered.selector);
        registry.enrol(_only(5));
    }

    function test_stakeThatPassesThroughOneTransactionNeverCounts() public {
        core.deposit(STAKER, 0, 2000 * UNIT);
        core.delegate(STAKER, _operator(1));
        registry.refresh();
        core.undelegate(STAKER);
        vm.assertEq(_counted(1), 20 * UNIT);
        _pass(WARM_UP);
        _refresh();
        vm.assertEq(_counted(1), 20 * UNIT);
    }

    function test_anIncreaseCountsAfterItsOwnWarmUp() public {
        core.deposit(_operator(1), 0, UNIT);
        registry.refresh();
        (uint96 slashable,, uint40 warmAt) = registry.standing(_operator(1));
        vm.assertEq(slashable, 21 * UNIT);
        vm.assertEq(warmAt, vm.getBlockTimestamp() + WARM_UP);
        core.deposit(_operator(1), 0, 100 * UNIT);
        _pass(WARM_UP - 1);
        registry.refresh();
        vm.assertEq(_counted(1), 20 * UNIT);
        _pass(1);
        registry.refresh();
        vm.assertEq(_counted(1), 21 * UNIT);
        _pass(WARM_UP);
        registry.refresh();
        vm.assertEq(_counted(1), 121 * UNIT);
    }

    function test_aReadingThatFindsLessInterruptsAWarmUp() public {
        core.deposit(STAKER, 0, 100 * UNIT);
        core.delegate(STAKER, _operator(1));
        _refresh();
        core.undelegate(STAKER);
        _refresh();
        _pass(WARM_UP);
        core.deposit(_operator(1), 0, 100 * UNIT);
        _refresh();
        vm.assertEq(_counted(1), 20 * UNIT);
    }

    function test_aFinishedWarmUpDoesNotServeAgain() public {
        core.slash(_operator(1), 0, WHOLE / 2);
        _refresh();
        core.deposit(_operator(1), 0, 10 * UNIT);
        _refresh();
        vm.assertEq(_counted(1), 15 * UNIT);
        (,, uint40 warmAt) = registry.standing(_operator(2));
        vm.assertEq(warmAt, 0);
    }

    function test_aDepartureADeallocationAndASlashCountAtTheNextRefresh() public {
        core.depart(_operator(4));
        core.allocate(_operator(3), 0, 0);
        core.slash(_operator(2), 0, WHOLE / 2);
        vm.assertEq(_total(), 80 * UNIT);
        uint32 refreshed = _refresh();
        vm.assertEq(_counted(4), 0);
        vm.assertEq(_counted(3), 10 * UNIT);
        vm.assertEq(_counted(2), 15 * UNIT);
        vm.assertEq(_signed(refreshed, _proof(DIGEST, 3, 3)), 45 * UNIT);
        _expectRefusal(Snapshots.InvalidSignature.selector, refreshed, _proof(DIGEST, 4, 4));
        _expectRefusal(Snapshots.UnknownNonSigner.selector, refreshed, _proof(DIGEST, 3, 4));
    }

    function test_theCoreRefusesAKeyChangeAndAReturnWhileASnapshotLives() public {
        core.depart(_operator(4));
        _pass(registry.LIFETIME());
        vm.expectRevert();
        core.deregisterKey(_operator(4));
        vm.stopPrank();
        vm.expectRevert();
        core.join(_operator(4));
    }

    function test_aKeyThatChangedDuringALapseIsDetected() public {
        _changeKey(4, 9);
        vm.expectRevert(abi.encodeWithSelector(StakeRegistry.NotEnrolled.selector, _operator(4)));
        registry.refresh();
        registry.enrol(_only(4));
        uint32 refreshed = _refresh();
        vm.assertEq(_signed(refreshed, _proofOf(DIGEST, 6 + 9, new BN254.G1Point[](0))), 80 * UNIT);
        _expectRefusal(Snapshots.InvalidSignature.selector, refreshed, _proof(DIGEST, 4, 4));
    }

    /// @dev Otherwise a well-timed `enrol` would raise the others' shares for a warm-up.
    function test_aNewKeyKeepsItsStakeHoweverLateTheRefreshIs() public {
        _changeKey(4, 9);
        registry.enrol(_only(4));
        vm.assertEq(_counted(4), 20 * UNIT);
        _pass(8 days);
        _refresh();
        vm.assertEq(_total(), 80 * UNIT);
    }

    function test_aMemberWithoutAKeyIsANonSignerAndKeepsItsStakeWhenItGetsOne() public {
        _prepare(5);
        core.join(_operator(5));
        _settle();
        BN254.G1Point[] memory absent = new BN254.G1Point[](1);
        Snapshots.Operator[] memory operators = _operators();
        for (uint256 i = 0; i < operators.length; i++) {
            if (operators[i].pubkeyG2.X[0] == 0) absent[0] = operators[i].pubkeyG1;
        }
        uint32 keyless = _block() - 1;
        vm.assertEq(_total(), 100 * UNIT);
        _expectRefusal(Snapshots.InvalidSignature.selector, keyless, _proof(DIGEST, 4, 4));

        core.registerKey(_operator(5), 5);
        _refresh();
        vm.assertEq(_total(), 100 * UNIT);
        vm.assertEq(_unenrolled().length, 1);
        registry.enrol(_only(5));
        vm.assertEq(_signed(_refresh(), _proof(DIGEST, 5, 5)), 100 * UNIT);
        vm.assertEq(_signed(keyless, _proofOf(DIGEST, 10, absent)), 80 * UNIT);
    }

    function test_anOldSnapshotVerifiesAfterItsSeatHasPassedOn() public {
        _join(5);
        registry.enrol(_only(5));
        core.depart(_operator(5));
        uint32 old = _refresh();
        core.depart(_operator(4));
        _refresh();
        _join(6);
        registry.enrol(_only(6));
        vm.assertEq(_signed(old, _proof(DIGEST, 3, 4)), 60 * UNIT);
        BN254.G1Point[] memory absent = new BN254.G1Point[](1);
        absent[0] = TestKeys.g1(6);
        _expectRefusal(Snapshots.UnknownNonSigner.selector, old, _proofOf(DIGEST, 4, absent));
        _settle();
        vm.assertEq(registry.stakeAt(_id(TestKeys.g1(4)), 0, _block()), 0);
        vm.assertEq(registry.stakeAt(_id(TestKeys.g1(6)), 0, old), 0);
        vm.assertEq(_highestSeat(), 5);
    }

    function test_membersThatLeaveAndReturnReuseSeatsAndKeepTheirHistory() public {
        uint32 first = _refresh();
        _join(5);
        for (uint256 round = 0; round < 6; round++) {
            core.depart(_operator(4 + round % 2));
            _settle();
            _pass(CORE_DELAY);
            core.join(_operator(4 + round % 2));
            core.depart(_operator(3));
            _settle();
            _pass(CORE_DELAY);
            core.join(_operator(3));
        }
        _settle();
        vm.assertEq(_signed(_refresh(), _proof(DIGEST, 2, 5)), 40 * UNIT);
        vm.assertLe(_highestSeat(), 6);
        for (uint256 number = 1; number <= 5; number++) {
            vm.assertEq(registry.stakeAt(_id(TestKeys.g1(number)), 0, first), number == 5 ? 0 : 20 * UNIT);
        }
    }

    function test_aKeyThatReturnsToAnotherSeatKeepsItsHistory() public {
        uint32 first = _refresh();
        core.depart(_operator(4));
        uint32 absent = _refresh();
        _join(5);
        _settle();
        _pass(CORE_DELAY);
        core.join(_operator(4));
        _settle();
        bytes32 id = _id(TestKeys.g1(4));
        vm.assertEq(registry.stakeAt(id, 0, first), 20 * UNIT);
        vm.assertEq(registry.stakeAt(id, 0, absent), 0);
        vm.assertEq(registry.stakeAt(id, 0, _block()), 20 * UNIT);
    }

    function test_aNewcomerDoesNotTakeTheSeatOfAMemberThatHasReturned() public {
        core.depart(_operator(4));
        _refresh();
        for (uint256 i = 0; i < 3; i++) {
            _pass(5 days);
            _refresh();
        }
        core.join(_operator(4));
        _join(5);
        _settle();
        vm.assertEq(_total(), 100 * UNIT);
    }

    /// @dev Every refresh pays for each seat that has ever existed.
    function test_accountsThatJoinAndLeaveBetweenRefreshesCannotMultiplyTheSeats() public {
        for (uint256 number = 5; number < 270; number++) {
            core.becomeOperator(_operator(number));
            core.join(_operator(number));
            registry.enrol(_only(number));
            if (number != 5) core.depart(_operator(number));
            // Its seat has stake, so it must not pass on.
            if (number == 6) core.depart(_operator(4));
        }
        vm.assertLe(_highestSeat(), 255);
        vm.assertEq(_unenrolled().length, 0);
        vm.assertEq(_signed(_block() - 1, _proof(DIGEST, 3, 4)), 60 * UNIT);
        vm.assertEq(_signed(_refresh(), _proof(DIGEST, 3, 3)), 60 * UNIT);
    }

    function test_aRefreshBetweenAQuestionAndItsAnswerChangesNothingUntilTheDeadline() public {
        AvsBase.Question memory question = _ask();
        core.depart(_operator(4));
        _refresh();
        core.slash(_operator(1), 0, WHOLE);
        _refresh();
        vm.warp(question.deadline);
        _answer(question, 3, 4);
    }

    function test_aRefreshLaterInTheQuestionsBlockCounts() public {
        vm.recordLogs();
        avs.ask(address(0), 0);
        AvsBase.Question memory question = _lastQuestion();
        core.depart(_operator(4));
        registry.refresh();
        core.depart(_operator(3));
        _refresh();
        _answer(question, 2, 2);
    }

    function test_aBatchAcrossARefreshUsesTheStakesOfItsOwnBlock() public {
        AvsBase.Question[2] memory questions;
        questions[0] = _ask();
        core.depart(_operator(4));
        _refresh();
        questions[1] = _ask();
        bytes32[] memory digests = new bytes32[](2);
        bytes[] memory calls = new bytes[](2);
        for (uint256 i = 0; i < 2; i++) {
            digests[i] = withBlockHash(avs.digest(questions[i], "yes"), 0);
            calls[i] = abi.encodeCall(AvsBase.answer, (questions[i], "yes", ""));
        }
        uint256 start = vm.snapshotState();
        // The departed operator's snapshot does not reach the later question.
        uint32 earlier = questions[0].createdBlock;
        avs.submitBatch(earlier, hex"00", digests, _proof(avs.batchDigest(earlier, digests), 4, 4), calls);
        vm.assertTrue(avs.isAnswered(0) && !avs.isAnswered(1));
        vm.revertToState(start);
        uint32 later = questions[1].createdBlock;
        avs.submitBatch(later, hex"00", digests, _proof(avs.batchDigest(later, digests), 3, 3), calls);
        vm.assertTrue(avs.isAnswered(0) && avs.isAnswered(1));
    }

    function test_aSnapshotOutlivesItsSuccessorByTheGrace() public {
        uint32 old = _refresh();
        core.depart(_operator(4));
        registry.refresh();
        _pass(GRACE);
        registry.refresh();
        vm.assertEq(_signed(old, _proof(DIGEST, 4, 4)), 80 * UNIT);
        _pass(1);
        _expectRefusal(Snapshots.StakeExpired.selector, old, _proof(DIGEST, 4, 4));
    }

    function test_aSuccessorNeverRevivesAnExpiredSnapshot() public {
        uint32 old = _refresh();
        core.depart(_operator(4));
        _pass(7 days);
        _refresh();
        _expectRefusal(Snapshots.StakeExpired.selector, old, _proof(DIGEST, 4, 4));
    }

    function test_aTotalBelowTheMinimumCertifiesNothingUntilItReturns() public {
        for (uint256 number = 2; number <= 4; number++) {
            core.depart(_operator(number));
        }
        core.allocate(_operator(1), 1, 0);
        uint32 below = _refresh();
        vm.assertTrue(_total() == 0 && _counted(1) == 10 * UNIT && _operators().length == 0);
        _expectRefusal(Snapshots.EmptyQuorum.selector, below, _proof(DIGEST, 1, 1));
        vm.expectPartialRevert(Snapshots.EmptyQuorum.selector);
        avs.ask(address(0), 0);

        core.deposit(_operator(1), 0, 5 * UNIT);
        _settle();
        _answer(_ask(), 1, 1);
        _expectRefusal(Snapshots.EmptyQuorum.selector, below, _proof(DIGEST, 1, 1));
    }

    function test_aStakeBeyondItsFieldCountsAsTheLargest() public {
        core.deposit(_operator(1), 0, 1e37);
        _settle();
        uint256 largest = (1 << 88) - (1 << 64);
        vm.assertEq(_counted(1), largest);
        vm.assertEq(_signed(_refresh(), _proof(DIGEST, 4, 4)), largest + 60 * UNIT);
    }

    function test_aStrategyCountsOnlyWhileTheSetHasIt() public {
        core.setListed(0, false);
        _refresh();
        vm.assertEq(_total(), 40 * UNIT);
        core.setListed(1, false);
        _refresh();
        vm.assertEq(_total(), 0);
        core.setListed(0, true);
        _refresh();
        vm.assertEq(_total(), 0);
        _settle();
        vm.assertEq(_total(), 40 * UNIT);
    }

    function test_aStrategyThatTheOwnerAddsNeverCounts() public {
        core.setListed(3, true);
        core.deposit(_operator(1), 3, 1000 * UNIT);
        core.allocate(_operator(1), 3, WHOLE);
        _settle();
        vm.assertEq(_total(), 80 * UNIT);
    }

    function test_malformedCertificatesAreRefused() public {
        uint32 past = _block() - 1;
        bytes memory proof = _proof(DIGEST, 4, 4);
        _expectRefusal(Snapshots.InvalidReferenceBlock.selector, past + 1, proof);
        _expectRefusal(Snapshots.EmptyQuorum.selector, 1, proof);
        _expectRefusal(Snapshots.InvalidSignature.selector, past, _proof(0, 4, 4));
        _expectRefusal(Snapshots.InvalidSignature.selector, past, _proof(DIGEST, 3, 3));
        BN254.G1Point[] memory absent = new BN254.G1Point[](2);
        absent[0] = absent[1] = TestKeys.g1(4);
        _expectRefusal(Snapshots.NonSignersNotAscending.selector, past, _proofOf(DIGEST, 2, absent));
        Snapshots.SignatureParams memory nobody;
        nobody.nonSignerPubkeys = new BN254.G1Point[](4);
        for (uint256 i = 0; i < 4; i++) {
            nobody.nonSignerPubkeys[i] = _operators()[i].pubkeyG1;
        }
        _expectRefusal(Snapshots.NoSigners.selector, past, abi.encode(nobody));
        vm.expectPartialRevert(Snapshots.EmptyQuorum.selector);
        registry.checkCertificate(DIGEST, hex"0001", past, proof);
        vm.expectRevert();
        registry.checkCertificate(DIGEST, hex"00", past, hex"20");
    }

    function test_theRegistrarAdmitsNoMoreThanItsLimit() public {
        BoundedRegistrar registrar =
            new BoundedRegistrar(address(core.allocations()), IOperatorKeys(address(core.keys())), address(core), 0, 5);
        core.setRegistrar(address(registrar));
        for (uint256 number = 5; number <= 6; number++) {
            vm.prank(address(core));
            registrar.setAllowed(_operator(number), true);
            _prepare(number);
            core.registerKey(_operator(number), number);
        }
        core.join(_operator(5));
        vm.expectRevert(abi.encodeWithSelector(BoundedRegistrar.OperatorSetFull.selector, 5));
        core.join(_operator(6));
        core.depart(_operator(1));
        core.join(_operator(6));
    }

    function test_theConstructorRefusesInvalidTerms() public {
        vm.assertTrue(keccak256(abi.encode(registry.terms())) == keccak256(abi.encode(_terms())));
        for (uint256 i = 0; i < 9; i++) {
            StakeRegistry.Terms memory terms = _terms();
            if (i == 0) terms.minTotalStake = 0;
            if (i == 1) terms.strategies = new address[](0);
            if (i == 2) terms.grace = 0;
            if (i == 3) terms.grace = 3 days + 1;
            if (i == 4) terms.warmUp = 3 days + 1;
            if (i == 5) terms.strategies[0] = terms.strategies[1];
            if (i == 6) terms.strategies[1] = address(1);
            if (i == 7) terms.strategies[0] = address(0);
            if (i == 8) terms.strategies[0] = address(1);
            if (i == 8) terms.strategies[1] = 0xbeaC0eeEeeeeEEeEeEEEEeeEEeEeeeEeeEEBEaC0;
            try new StakeRegistry(terms) {
                revert("accepted");
            } catch (bytes memory reason) {
                vm.assertTrue(keccak256(reason) == keccak256(abi.encodePacked(StakeRegistry.InvalidTerms.selector)));
            }
        }
    }

    function test_theRegistryFitsIntoAContract() public view {
        vm.assertLe(address(registry).code.length, 24_576);
    }

    function _changeKey(uint256 number, uint256 secret) private {
        core.depart(_operator(number));
        _pass(CORE_DELAY);
        core.deregisterKey(_operator(number));
        core.registerKey(_operator(number), secret);
        core.join(_operator(number));
    }

    function _ask() private returns (AvsBase.Question memory) {
        vm.recordLogs();
        avs.ask(address(0), 0);
        _pass(12);
        return _lastQuestion();
    }

    function _answer(AvsBase.Question memory question, uint256 signers, uint256 count) private {
        bytes32 digest = withBlockHash(avs.digest(question, "yes"), blockhash(question.createdBlock));
        avs.answer(question, "yes", _proof(digest, signers, count));
    }

    function _operators() private view returns (Snapshots.Operator[] memory operators) {
        (operators,,) = registry.operatorState(new uint8[](1));
    }

    /// @dev No function returns it. It is in the slot that has `sequence` above it.
    function _highestSeat() private view returns (uint256 seat) {
        for (uint256 slot = 0; slot < 32; slot++) {
            uint256 word = uint256(vm.load(address(registry), bytes32(slot)));
            if (word >> 16 == _sequence()) seat = word & 0xffff;
        }
        vm.assertTrue(seat != 0);
    }
}

contract PackedStakesTest {
    /// forge-config: default.fuzz.runs = 2000
    function testFuzz_encodingRoundsDownSlightlyAndKeepsTheOrder(uint96 bits, uint8 shift, uint96 step) public pure {
        uint256 stake = bits >> (shift % 96);
        uint256 capped = stake < PackedStakes.MAX_STAKE ? stake : PackedStakes.MAX_STAKE;
        uint32 encoded = PackedStakes.encode(stake);
        vm.assertLe(capped - PackedStakes.decode(encoded), capped >> 23);
        vm.assertEq(PackedStakes.encode(PackedStakes.decode(encoded)), encoded);
        uint32 larger = PackedStakes.encode(stake + step);
        vm.assertLe(encoded, larger);
        vm.assertTrue((encoded < larger) == (PackedStakes.decode(encoded) < PackedStakes.decode(larger)));
    }

    function testFuzz_positionsAreIndependent(uint32[20] memory stakes) public pure {
        uint256[] memory words = new uint256[](3);
        for (uint256 i = 0; i < 20; i++) {
            PackedStakes.set(words, i, stakes[i]);
        }
        for (uint256 i = 0; i < 30; i++) {
            vm.assertEq(PackedStakes.get(words, i), i < 20 ? stakes[i] : 0);
        }
    }
}
