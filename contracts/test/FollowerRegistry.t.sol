// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {CountingMirror} from "../../testing/support/contracts/CountingMirror.sol";
import {AvsBase, AvsMirror} from "../avs/AvsMirror.sol";
import {IHomeChecker} from "../interfaces/IHomeChecker.sol";
import {BN254} from "../libraries/BN254.sol";
import {Announcer} from "../registries/Announcer.sol";
import {FollowerRegistry} from "../registries/FollowerRegistry.sol";
import {Snapshots} from "../registries/Snapshots.sol";
import {TestKeys, vm} from "./CoreFixtures.sol";
import {Service, withBlockHash} from "./Fixtures.sol";
import {FollowerFixture} from "./FollowerFixtures.sol";

/// @dev Four operators have ten units each, and the follower has adopted that snapshot.
contract FollowerRegistryTest is FollowerFixture {
    /// @dev On the registry's chain. `mirror` takes its answers.
    Service private home;
    CountingMirror private mirror;
    /// @dev On the follower's chain.
    Service private avs;
    Snapshots.Span private first;
    bytes32[] private none;

    function setUp() public {
        _deployBoth();
        _launch(4);
        _follow();
        first = _newest();
        home = new Service(registry);
        avs = new Service(follower);
        mirror = _newMirror();
    }

    function test_theFollowerDerivesTheAddressOfItsAnnouncer() public view {
        vm.assertTrue(follower.announcer() == address(announcer));
        FollowerRegistry.Terms memory terms = follower.terms();
        vm.assertTrue(keccak256(abi.encode(terms)) == keccak256(abi.encode(registry, portal, GRACE, DAILY_REFUNDS)));
    }

    function test_aForgedAnnouncementIsRefused() public {
        Deposit memory deposit = _announce(_halve(1).number, REPEAT_GAS);
        deposit.from = address(announcer);
        vm.assertFalse(_execute(deposit));
        // The same code, with a registry of the forger's choice.
        announcer = _deployAnnouncer(address(follower));
        deposit = _maintain();
        vm.prank(deposit.from);
        (bool succeeded, bytes memory reason) = deposit.to.call(deposit.data);
        bytes memory expected = abi.encodeWithSelector(FollowerRegistry.NotAnnouncer.selector, deposit.from);
        vm.assertTrue(!succeeded && keccak256(reason) == keccak256(expected));
    }

    function test_onlyTheAnnouncedEntriesAndTheirKeysAreAdopted() public {
        _join(5);
        _settle();
        uint32 number = _newest().number;
        Snapshots.Entry[] memory entries = registry.entries(number);
        FollowerRegistry.NewKey[] memory keys = _missingKeys(entries, 1);
        _expectAdoptionError(FollowerRegistry.NotAnnounced.selector, number, entries);
        _expectKeyError(FollowerRegistry.NotAnnounced.selector, number, entries, keys);
        _arrive(_maintain());
        _expectAdoptionError(FollowerRegistry.MissingKey.selector, number, entries);
        keys[0].g2 = TestKeys.g2(6);
        _expectKeyError(FollowerRegistry.InvalidKey.selector, number, entries, keys);
        keys[0].g1 = TestKeys.g1(6);
        _expectKeyError(FollowerRegistry.InvalidKey.selector, number, entries, keys);
        keys = _missingKeys(entries, 1);
        follower.addKeys(number, entries, keys);
        _expectKeyError(FollowerRegistry.AlreadyMaintained.selector, number, entries, keys);
        _expectKeyError(FollowerRegistry.AlreadyMaintained.selector, number, entries, _missingKeys(entries, 1));
        entries[0].stake++;
        _expectAdoptionError(FollowerRegistry.NotAnnounced.selector, number, entries);
        _adopt(number);
        _assertSameOperators();
        _expectAdoptionError(FollowerRegistry.AlreadyMaintained.selector, number, registry.entries(number));
    }

    function test_onlyANewSnapshotOrAnotherDayIsMaintained() public {
        _expectNothingToMaintain();
        vm.warp(first.validUntil - 6 days - 1);
        registry.refresh();
        _expectNothingToMaintain();
        _pass(1);
        registry.refresh();
        _arrive(_maintain());
        vm.assertEq(_expiry(), first.validUntil + 1 days);
        _halve(1);
        _pass(7 days);
        _expectNothingToMaintain();
        uint32[2] memory unknown = [0, _newest().number + 1];
        for (uint256 i = 0; i < unknown.length; i++) {
            vm.expectPartialRevert(Announcer.UnknownSnapshot.selector);
            announcer.announce(unknown[i], REPEAT_GAS);
        }
    }

    function test_theOrderAndRepetitionOfDepositsDoNotMatter(uint256 seed) public {
        Deposit[5] memory deposits;
        deposits[0] = _announce(first.number, REPEAT_GAS);
        Snapshots.Span memory second = _halve(1);
        deposits[1] = _maintain();
        _pass(1 days);
        _refresh();
        deposits[2] = _maintain();
        uint32 third = _halve(2).number;
        deposits[3] = _maintain();
        _pass(1 days);
        _refresh();
        deposits[4] = _maintain();
        for (uint256 i = 0; i < 15; i++) {
            _arrive(deposits[i < 10 ? uint256(keccak256(abi.encode(seed, i))) % 5 : (seed % 5 + 4 * i) % 5]);
        }
        _adopt(third);
        _adopt(second.number);
        vm.assertEq(follower.adopted(), third);
        vm.assertEq(_expiry(), _newest().validUntil);
        _assertSameOperators();
        // Its end is known unless it arrived after its successor.
        vm.assertTrue(follower.snapshotAt(second.fromBlock) != first.fromBlock);
        _expectHomeRefusal(Snapshots.StakeExpired.selector, first.fromBlock);
    }

    function test_aDepositThatFailsForGasCanBeRepeated() public {
        Snapshots.Span memory second = _halve(1);
        // One that is meant to fail leaves the work to others.
        vm.assertFalse(_execute(_announce(second.number, 30_000)));
        Deposit memory deposit = _maintain();
        deposit.gasLimit = 50_000;
        vm.assertFalse(_execute(deposit));
        _expectNothingToMaintain();
        // A renewal does not replace it.
        _pass(1 days);
        _refresh();
        _arrive(_maintain());
        vm.assertEq(_expiry(), first.validUntil);
        _expectAdoptionError(FollowerRegistry.NotAnnounced.selector, second.number, registry.entries(second.number));
        _expectHomeRefusal(IHomeChecker.NoSnapshot.selector, second.fromBlock);

        deposit = _announce(second.number, announcer.REPEAT_GAS());
        vm.assertEq(announcer.sentAt(), vm.getBlockTimestamp());
        _arrive(deposit);
        _adopt(second.number);
        _assertSameOperators();
        vm.assertEq(_expiry(), _newest().validUntil);
    }

    function test_aLateDepositOrAdoptionExtendsNothing() public {
        Snapshots.Span memory second = _halve(1);
        Deposit memory deposit = _maintain();
        _pass(3 days);
        _arrive(deposit);
        _pass(2 days);
        _adopt(second.number);
        _assertCountsUntil(second.validUntil, second.fromBlock);
    }

    function test_aRenewalExtendsTheStakeToTheRegistrysExpiry() public {
        _pass(2 days);
        _refresh();
        _arrive(_maintain());
        _assertCountsUntil(_newest().validUntil, first.fromBlock);
    }

    function test_aSuccessorsExpiryDoesNotExtendTheAdoptedStake() public {
        _pass(2 days);
        _halve(1);
        _arrive(_maintain());
        vm.assertEq(_expiry(), first.validUntil);
    }

    function test_aSupersededSnapshotEndsForMirrorsWhenItDoesAtHome() public {
        Deposit memory stale = _announce(first.number, REPEAT_GAS);
        _halve(1);
        _arrive(_maintain());
        _arrive(stale);
        vm.warp(registry.span(first.number).validUntil);
        vm.assertEq(_signedAtHome(first.fromBlock, _proof(DIGEST, 4, 4)), 40 * UNIT);
        _pass(1);
        _expectHomeRefusal(Snapshots.StakeExpired.selector, first.fromBlock);
    }

    function test_aSequencerThatStopsBeyondTheExpiryRevivesNoStake() public {
        _pass(2 days);
        _refresh();
        Deposit memory renewal = _maintain();
        Snapshots.Span memory second = _halve(1);
        Deposit memory change = _maintain();
        _pass(9 days);
        _arrive(renewal);
        _assertExpired(first.fromBlock);
        _arrive(change);
        _adopt(second.number);
        _assertExpired(first.fromBlock);
        _assertExpired(second.fromBlock);

        _settle();
        _arrive(_maintain());
        _answer(_ask(avs), 3, 4);
    }

    function test_anEjectedOperatorSignsOnlyQuestionsFromBeforeTheAdoption() public {
        core.depart(_operator(4));
        _refresh();
        _arrive(_maintain());
        AvsBase.Question memory earlier = _ask(avs);
        vm.assertTrue(follower.isRegistered(_operator(4)));
        _adopt(_newest().number);
        vm.assertTrue(follower.isRegistered(_operator(3)) && !follower.isRegistered(_operator(4)));
        AvsBase.Question memory later = _ask(avs);
        _halve(1);
        _follow();
        _answer(earlier, 4, 4);
        bytes memory proof = _proof(_digest(later), 4, 4);
        vm.expectPartialRevert(Snapshots.InvalidSignature.selector);
        avs.answer(later, "yes", proof);
        _answer(later, 3, 3);

        _pass(GRACE);
        vm.expectPartialRevert(Snapshots.StakeExpired.selector);
        follower.checkCertificate(DIGEST, hex"00", earlier.createdBlock, "");
    }

    function test_aSnapshotBelowTheMinimumCertifiesNothing() public {
        for (uint256 number = 2; number <= 4; number++) {
            core.depart(_operator(number));
        }
        uint32 changed = _refresh();
        _follow();
        _expectHomeRefusal(Snapshots.EmptyQuorum.selector, changed);
        vm.expectPartialRevert(Snapshots.EmptyQuorum.selector);
        avs.ask(address(0), 0);
        _join(5);
        _settle();
        _follow();
        _assertSameOperators();
    }

    function test_aMemberWithoutAKeyCountsAndCannotSign() public {
        _prepare(5);
        core.join(_operator(5));
        _settle();
        _arrive(_maintain());
        uint32 number = _newest().number;
        Snapshots.Entry[] memory entries = registry.entries(number);
        FollowerRegistry.NewKey[] memory keys = _missingKeys(entries, 1);
        keys[0].g2 = TestKeys.g2(5);
        follower.addKeys(number, entries, keys);
        _adopt(number);
        _assertSameOperators();
        _expectHomeRefusal(Snapshots.InvalidSignature.selector, _block());
        BN254.G1Point[] memory absent = new BN254.G1Point[](1);
        absent[0] = keys[0].g1;
        vm.assertEq(_signedAtHome(_block(), _proofOf(DIGEST, 10, absent)), 40 * UNIT);
    }

    function test_aMirrorGetsAnAnswerFromBetweenTwoChanges() public {
        core.depart(_operator(4));
        _refresh();
        uint32 skipped = _newest().number;
        (AvsMirror.Answer[] memory answers, bytes32 digest) = _askAtHome();
        bytes memory proof = _proof(digest, 3, 3);
        _halve(1);
        _follow();
        vm.expectPartialRevert(IHomeChecker.NoSnapshot.selector);
        mirror.deliver(answers, 0, none, proof);
        // A later answer does not wait for it.
        (AvsMirror.Answer[] memory later, bytes32 laterDigest) = _askAtHome();
        mirror.deliver(later, 0, none, _proof(laterDigest, 3, 3));

        _fetch(skipped);
        vm.warp(answers[0].question.deadline);
        mirror.deliver(answers, 0, none, proof);
        vm.assertTrue(mirror.runs(0) == 1 && mirror.runs(1) == 1);
        _assertSameOperators();
    }

    function test_aSnapshotWhoseEndIsUnknownNeedsAnotherAnnouncement() public {
        Snapshots.Span memory second = _halve(1);
        // With this little gas, the announcer does not remember it.
        _arrive(_announce(second.number, REPEAT_GAS - 1));
        _adopt(second.number);
        _halve(2);
        _follow();
        _expectHomeRefusal(IHomeChecker.NoSnapshot.selector, second.fromBlock);
        _fetch(second.number);
        vm.assertEq(_signedAtHome(second.fromBlock, _proof(DIGEST, 4, 4)), 35 * UNIT);
    }

    function test_aSnapshotThatIsSupersededInItsOwnBlockCountsForNoBlock() public {
        core.slash(_operator(1), 0, WHOLE / 2);
        registry.refresh();
        Deposit memory deposit = _maintain();
        Snapshots.Span memory last = _halve(2);
        _arrive(deposit);
        _adopt(last.number - 1);
        _arrive(_maintain());
        _expectHomeRefusal(IHomeChecker.NoSnapshot.selector, last.fromBlock);
        _adopt(last.number);
        vm.assertEq(_signedAtHome(last.fromBlock, _proof(DIGEST, 4, 4)), 30 * UNIT);
        vm.assertEq(_signedAtHome(last.fromBlock - 1, _proof(DIGEST, 4, 4)), 40 * UNIT);
    }

    function test_aMirrorRefusesAMinorityThatLaterGainsTheThreshold() public {
        (AvsMirror.Answer[] memory answers, bytes32 digest) = _askAtHome();
        _pass(12 * uint256(home.maxSpan()));
        core.slash(_operator(3), 0, WHOLE * 3 / 4);
        uint32 changed = _halve(4).fromBlock;
        _follow();
        bytes memory proof = _proof(digest, 2, 4);
        vm.expectRevert(abi.encodeWithSelector(AvsMirror.ThresholdNotMet.selector, 20 * UNIT, 40 * UNIT));
        mirror.deliver(answers, changed, none, proof);
        bytes32[] memory digests = new bytes32[](1);
        digests[0] = digest;
        proof = _proof(home.batchDigest(changed, digests), 2, 4);
        vm.expectPartialRevert(AvsMirror.BatchBlockOutOfRange.selector);
        mirror.deliver(answers, changed, digests, proof);
    }

    function test_aBatchAtAMirrorUsesTheStakesOfItsSignedBlock() public {
        (AvsMirror.Answer[] memory answers, bytes32 digest) = _askAtHome();
        core.depart(_operator(4));
        uint32 changed = _refresh();
        _follow();
        bytes32[] memory digests = new bytes32[](1);
        digests[0] = digest;
        bytes memory proof = _proof(home.batchDigest(changed - 1, digests), 3, 3);
        vm.expectPartialRevert(Snapshots.InvalidSignature.selector);
        mirror.deliver(answers, changed, digests, proof);
        vm.expectPartialRevert(Snapshots.InvalidSignature.selector);
        mirror.deliver(answers, changed - 1, digests, proof);
        mirror.deliver(answers, changed, digests, _proof(home.batchDigest(changed, digests), 3, 3));
        vm.assertEq(mirror.runs(0), 1);
    }

    function test_aNewMirrorRefusesAYearOldAnswer() public {
        (AvsMirror.Answer[] memory answers, bytes32 digest) = _askAtHome();
        bytes memory proof = _proof(digest, 3, 4);
        _halve(4);
        _pass(365 days);
        _settle();
        _follow();
        vm.expectPartialRevert(AvsMirror.AnswersExpired.selector);
        mirror.deliver(answers, 0, none, proof);
        mirror = _newMirror();
        vm.expectPartialRevert(AvsMirror.BeforeFirstIndex.selector);
        mirror.deliver(answers, 0, none, proof);
        // Former operators can sign any index and deadline, but their snapshot has expired.
        answers[0].question.index = 1;
        answers[0].question.deadline = type(uint64).max;
        proof = _proof(withBlockHash(home.digest(answers[0].question, "yes"), 0), 3, 4);
        vm.expectPartialRevert(Snapshots.StakeExpired.selector);
        mirror.deliver(answers, 0, none, proof);
    }

    /// @dev For the AVS, and for mirrors at `homeBlock`.
    function _assertCountsUntil(uint256 validUntil, uint32 homeBlock) private {
        vm.warp(validUntil - GRACE);
        avs.ask(address(0), 0);
        _pass(1);
        vm.expectPartialRevert(Snapshots.StakeExpired.selector);
        avs.ask(address(0), 0);
        vm.warp(validUntil);
        bytes memory proof = _proof(DIGEST, 4, 4);
        follower.checkCertificate(DIGEST, hex"00", _block() - 1, proof);
        _signedAtHome(homeBlock, proof);
        _pass(1);
        _assertExpired(homeBlock);
    }

    function _assertExpired(uint32 homeBlock) private {
        _expectHomeRefusal(Snapshots.StakeExpired.selector, homeBlock);
        uint32 previous = _block() - 1;
        vm.expectPartialRevert(Snapshots.StakeExpired.selector);
        follower.checkCertificate(DIGEST, hex"00", previous, "");
        (Snapshots.Operator[] memory operators,,) = follower.operatorState(new uint8[](1));
        vm.assertEq(operators.length, 0);
    }

    function _expectHomeRefusal(bytes4 reason, uint32 homeBlock) private {
        bytes memory proof = _proof(DIGEST, 4, 4);
        vm.expectPartialRevert(reason);
        follower.checkHomeCertificate(DIGEST, hex"00", homeBlock, proof);
    }

    function _expectAdoptionError(bytes4 reason, uint32 number, Snapshots.Entry[] memory entries) private {
        vm.expectPartialRevert(reason);
        follower.adopt(number, entries);
    }

    function _expectKeyError(
        bytes4 reason,
        uint32 number,
        Snapshots.Entry[] memory entries,
        FollowerRegistry.NewKey[] memory keys
    ) private {
        vm.expectPartialRevert(reason);
        follower.addKeys(number, entries, keys);
    }

    function _expectNothingToMaintain() private {
        vm.expectPartialRevert(Announcer.NothingToMaintain.selector);
        announcer.maintain();
    }

    function _signedAtHome(uint32 homeBlock, bytes memory proof) private view returns (uint96) {
        (uint96[] memory signed,) = follower.checkHomeCertificate(DIGEST, hex"00", homeBlock, proof);
        return signed[0];
    }

    /// @dev Of the AVS's snapshot.
    function _expiry() private view returns (uint256) {
        return follower.spanAt(type(uint32).max).validUntil;
    }

    function _newMirror() private returns (CountingMirror) {
        return
            new CountingMirror(follower, AvsMirror.Home(block.chainid, address(home), 0, hex"00", 67, home.count(), 0));
    }

    function _ask(Service service) private returns (AvsBase.Question memory) {
        vm.recordLogs();
        service.ask(address(0), 0);
        _pass(12);
        return _lastQuestion();
    }

    function _askAtHome() private returns (AvsMirror.Answer[] memory answers, bytes32 digest) {
        answers = new AvsMirror.Answer[](1);
        answers[0] = AvsMirror.Answer(_ask(home), "yes");
        digest = withBlockHash(home.digest(answers[0].question, "yes"), 0);
    }

    function _digest(AvsBase.Question memory question) private view returns (bytes32) {
        return withBlockHash(avs.digest(question, "yes"), blockhash(question.createdBlock));
    }

    function _answer(AvsBase.Question memory question, uint256 signers, uint256 count) private {
        avs.answer(question, "yes", _proof(_digest(question), signers, count));
    }
}
