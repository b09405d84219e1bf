// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {CountingMirror} from "../../testing/support/contracts/CountingMirror.sol";
import {AvsBase, AvsMirror} from "../avs/AvsMirror.sol";
import {BN254, Membership, OperatorRegistry} from "../registries/OperatorRegistry.sol";
import {IHomeChecker, Owned, RegistryCopy} from "../registries/RegistryCopy.sol";
import {Service, vm, withBlockHash} from "./Fixtures.sol";

/// @dev Public keys in G2, for which there is no precompile. Elements of Fp2 have the imaginary part first.
library G2 {
    uint256 private constant P = BN254.P;

    /// @param secret small, and at least 1
    function key(uint256 secret) internal view returns (BN254.G2Point memory sum) {
        BN254.G2Point memory one = BN254.negGeneratorG2();
        one.Y = [P - one.Y[0], P - one.Y[1]];
        if (secret == 1) return one;
        if (secret % 2 == 1) {
            sum = key(secret - 1);
            return _add(sum, one, _div(_sub(sum.Y, one.Y), _sub(sum.X, one.X)));
        }
        sum = key(secret / 2);
        return _add(sum, sum, _div(_mul([uint256(0), 3], _mul(sum.X, sum.X)), _mul([uint256(0), 2], sum.Y)));
    }

    function _add(BN254.G2Point memory a, BN254.G2Point memory b, uint256[2] memory slope)
        private
        pure
        returns (BN254.G2Point memory sum)
    {
        sum.X = _sub(_sub(_mul(slope, slope), a.X), b.X);
        sum.Y = _sub(_mul(slope, _sub(a.X, sum.X)), a.Y);
    }

    function _sub(uint256[2] memory a, uint256[2] memory b) private pure returns (uint256[2] memory) {
        return [addmod(a[0], P - b[0], P), addmod(a[1], P - b[1], P)];
    }

    function _mul(uint256[2] memory a, uint256[2] memory b) private pure returns (uint256[2] memory product) {
        product[0] = addmod(mulmod(a[0], b[1], P), mulmod(a[1], b[0], P), P);
        product[1] = addmod(mulmod(a[1], b[1], P), P - mulmod(a[0], b[0], P), P);
    }

    function _div(uint256[2] memory a, uint256[2] memory b) private view returns (uint256[2] memory) {
        uint256[2] memory conjugate = [P - b[0], b[1]];
        (bool succeeded, bytes memory inverse) =
            address(5).staticcall(abi.encode(32, 32, 32, _mul(b, conjugate)[1], P - 2, P));
        require(succeeded);
        return _mul(_mul(a, conjugate), [0, abi.decode(inverse, (uint256))]);
    }
}

/// @dev Operator `i` has the secret key `2 ** i`, so a bitmap of signers is their aggregate secret key.
contract RegistryCopyTest {
    uint256 private constant OPERATORS = 6;
    address private constant OWNER = address(0xA11CE);
    bytes32 private constant DIGEST = keccak256("digest");
    /// @dev The expiry of each snapshot, unless a test posts another.
    uint40 private constant UNTIL = 14 days;

    OperatorRegistry private registry = new OperatorRegistry();
    RegistryCopy private copy = new RegistryCopy(OWNER);
    Service private avs = new Service(registry);

    function setUp() public {
        address[] memory operator = new address[](1);
        for (uint160 i = 0; i < OPERATORS; i++) {
            operator[0] = address(0x100 + i);
            registry.allow(operator);
            BN254.G1Point memory signature = _sign(registry.pubkeyRegistrationDigest(operator[0]), 2 ** i);
            BN254.G1Point memory g1 = BN254.scalar_mul(BN254.generatorG1(), 2 ** i);
            BN254.G2Point memory g2 = G2.key(2 ** i);
            vm.prank(operator[0]);
            registry.register(signature, g1, g2);
        }
    }

    /// @dev Non-signers without stake are listed too, which the registry allows.
    function test_theCopyJudgesEveryProofAsTheRegistryDoes(bytes32 seed) public {
        for (uint32 homeBlock = 10; homeBlock <= 20; homeBlock += 10) {
            seed = keccak256(abi.encode(seed));
            uint256 members = uint256(uint8(seed[0])) % 63 + 1;
            _change(homeBlock, members, seed);
            uint256 signers = members & uint8(seed[1] | seed[2]);
            vm.assertTrue(_agree(homeBlock, _proof(signers, signers)) == (signers != 0));
            // Others have signed than the proof claims.
            vm.assertFalse(_agree(homeBlock, _proof(signers, signers ^ (uint256(1) << (uint8(seed[3]) % OPERATORS)))));
        }
    }

    function test_aProofCountsTheSameWithoutTheNonSignersThatHaveNoStake() public {
        _change(10, 7, 0);
        bytes memory padded = _proof(3, 3);
        BN254.G1Point[] memory listed = abi.decode(padded, (OperatorRegistry.SignatureParams)).nonSignerPubkeys;
        bool[] memory found = copy.hasStake(10, abi.decode(abi.encode(listed), (uint256[2][])));
        vm.assertTrue(found.length == 4);
        for (uint256 i = 0; i < found.length; i++) {
            vm.assertTrue(found[i] == (listed[i].X == BN254.scalar_mul(BN254.generatorG1(), 4).X));
        }
        vm.assertEq(_signed(10, _proof(63 ^ 4, 3)), _signed(10, padded));
    }

    function test_aRepeatedNonSignerAndAForeignSignatureAreRefused() public {
        _change(10, 7, 0);
        OperatorRegistry.SignatureParams memory params = abi.decode(_proof(3, 3), (OperatorRegistry.SignatureParams));
        params.sigma = _sign(keccak256("other"), 3);
        vm.assertFalse(_agree(10, abi.encode(params)));
        params.nonSignerPubkeys[1] = params.nonSignerPubkeys[0];
        _expectRefusal(Membership.NonSignersNotAscending.selector, 10, abi.encode(params));
    }

    function test_aSnapshotCountsOnlyForItsOwnHomeBlocks() public {
        _change(10, 3, 0);
        vm.prank(OWNER);
        copy.post(20, new uint256[2][](0), new uint96[](0), UNTIL, UNTIL);
        vm.assertTrue(copy.snapshotAt(9) == 0 && copy.snapshotAt(19) == 10 && copy.snapshotAt(20) == 20);
        bytes memory proof = _proof(3, 3);
        vm.assertEq(_signed(10, proof), _signed(19, proof));
        _expectRefusal(IHomeChecker.NoSnapshot.selector, 9, proof);
        _expectRefusal(Membership.EmptyQuorum.selector, 20, proof);
        vm.expectPartialRevert(RegistryCopy.OtherQuorums.selector);
        copy.checkHomeCertificate(DIGEST, hex"01", 10, proof);
        vm.expectPartialRevert(RegistryCopy.NeedsHomeBlock.selector);
        copy.checkCertificate(DIGEST, hex"00", 10, proof);
    }

    function test_aSnapshotExpiresUnlessTheOwnerRenewsIt() public {
        _change(10, 3, 0);
        bytes memory proof = _proof(3, 3);
        vm.warp(UNTIL);
        _signed(30, proof);
        vm.warp(UNTIL + 1);
        _expectRefusal(RegistryCopy.StakeExpired.selector, 30, proof);
        // A renewal that was stuck for two weeks extends nothing.
        _post(20, UNTIL, UNTIL);
        _expectRefusal(RegistryCopy.StakeExpired.selector, 30, proof);
        _post(30, 2 * UNTIL, UNTIL);
        _signed(30, proof);
        _expectRefusal(RegistryCopy.StakeExpired.selector, 29, proof);
    }

    function test_aSuccessorSetsTheExpiryOfOnlyThePreviousSnapshot() public {
        _change(10, 3, 0);
        _post(20, UNTIL, 1 days);
        _post(30, UNTIL, 2 days);
        bytes memory proof = _proof(3, 3);
        vm.warp(1 days);
        _signed(19, proof);
        vm.warp(1 days + 1);
        _expectRefusal(RegistryCopy.StakeExpired.selector, 19, proof);
        _signed(20, proof);
        (uint256[2][] memory keys, uint96[] memory stakes) = _state();
        (bytes32 contents, uint40 validUntil) = copy.posted(20);
        vm.assertTrue(contents == keccak256(abi.encode(keys, stakes)) && validUntil == 2 days);
    }

    function test_noExpiryExceedsTheLifetime() public {
        vm.warp(1 days);
        _post(10, 16 days, 16 days);
        _post(20, 15 days - 1, 17 days);
        (, uint40 previous) = copy.posted(10);
        (, uint40 newest) = copy.posted(20);
        vm.assertTrue(previous == 15 days && newest == 15 days - 1);
        _post(30, 16 days, 0);
        (, newest) = copy.posted(30);
        vm.assertTrue(newest == 15 days);
    }

    function test_onlyTheOwnerPostsAndOnlyValidNewerSnapshots() public {
        _change(10, 3, 0);
        (uint256[2][] memory keys, uint96[] memory stakes) = _state();
        vm.expectPartialRevert(Owned.NotOwner.selector);
        copy.post(11, keys, stakes, UNTIL, UNTIL);
        _assertRefused(10, keys, stakes, RegistryCopy.NotNewestSnapshot.selector);
        _assertRefused(11, keys, new uint96[](1), Membership.LengthMismatch.selector);
        _assertRefused(11, keys, new uint96[](2), RegistryCopy.InvalidEncoding.selector);
        keys[1] = keys[0];
        _assertRefused(11, keys, stakes, RegistryCopy.InvalidEncoding.selector);
        keys[0] = [uint256(1), 1];
        _assertRefused(11, keys, stakes, RegistryCopy.InvalidEncoding.selector);
    }

    function test_aWithdrawnSnapshotCountsNoMoreAndBlocksNoOther() public {
        _change(10, 3, 0);
        (uint256[2][] memory keys, uint96[] memory stakes) = _state();
        vm.prank(OWNER);
        copy.post(9000, new uint256[2][](0), new uint96[](0), UNTIL, UNTIL);
        _assertRefused(20, keys, stakes, RegistryCopy.NotNewestSnapshot.selector);
        vm.expectPartialRevert(Owned.NotOwner.selector);
        copy.withdraw(9000);
        vm.prank(OWNER);
        vm.expectPartialRevert(RegistryCopy.NotNewestSnapshot.selector);
        copy.withdraw(10);
        vm.prank(OWNER);
        copy.withdraw(9000);
        vm.assertEq(_signed(9000, _proof(3, 3)), stakes[0] + stakes[1]);
        _assertRefused(9000, keys, stakes, RegistryCopy.NumberWithdrawn.selector);
        _change(20, 7, 0);
        vm.assertTrue(_agree(20, _proof(3, 3)));
    }

    function test_aMirrorRefusesAMinorityThatLaterGainsTheThreshold() public {
        _setStakes(10, [uint96(25), 25, 25, 25]);
        CountingMirror mirror = _newMirror();
        (AvsMirror.Answer[] memory answers, bytes32 digest) = _ask();
        _setStakes(5000, [uint96(35), 35, 15, 15]);
        bytes memory proof = _proofOf(digest, 3, 3);
        vm.expectRevert(abi.encodeWithSelector(AvsMirror.ThresholdNotMet.selector, 50, 100));
        mirror.deliver(answers, 5000, new bytes32[](0), proof);
        mirror.deliver(answers, 5000, new bytes32[](0), _proofOf(digest, 7, 7));
        vm.assertEq(mirror.runs(0), 1);
    }

    function test_aNewMirrorRefusesAYearOldAnswer() public {
        _setStakes(10, [uint96(25), 25, 25, 25]);
        (AvsMirror.Answer[] memory answers, bytes32 digest) = _ask();
        bytes memory proof = _proofOf(digest, 7, 7);
        vm.warp(365 days);
        _post(2_600_000, 366 days, UNTIL);
        CountingMirror mirror = _newMirror();
        vm.expectPartialRevert(AvsMirror.BeforeFirstIndex.selector);
        mirror.deliver(answers, 0, new bytes32[](0), proof);
        answers[0].question.index = 1;
        vm.expectPartialRevert(AvsMirror.AnswersExpired.selector);
        mirror.deliver(answers, 0, new bytes32[](0), proof);
        // Former operators can sign any index and deadline, but their snapshot has expired.
        answers[0].question.deadline = 366 days;
        proof = _proofOf(withBlockHash(avs.digest(answers[0].question, "yes"), 0), 7, 7);
        vm.expectPartialRevert(RegistryCopy.StakeExpired.selector);
        mirror.deliver(answers, 0, new bytes32[](0), proof);
    }

    function _newMirror() private returns (CountingMirror) {
        return new CountingMirror(copy, AvsMirror.Home(block.chainid, address(avs), 0, hex"00", 67, avs.count(), 0));
    }

    function _ask() private returns (AvsMirror.Answer[] memory answers, bytes32 digest) {
        vm.recordLogs();
        avs.ask(address(0), 0);
        answers = new AvsMirror.Answer[](1);
        answers[0] = AvsMirror.Answer(abi.decode(vm.getRecordedLogs()[0].data, (AvsBase.Question)), "yes");
        digest = withBlockHash(avs.digest(answers[0].question, "yes"), 0);
    }

    function _signed(uint32 homeBlock, bytes memory proof) private view returns (uint96) {
        (uint96[] memory signed,) = copy.checkHomeCertificate(DIGEST, hex"00", homeBlock, proof);
        return signed[0];
    }

    function _expectRefusal(bytes4 reason, uint32 homeBlock, bytes memory proof) private {
        vm.expectPartialRevert(reason);
        copy.checkHomeCertificate(DIGEST, hex"00", homeBlock, proof);
    }

    function _assertRefused(uint32 homeBlock, uint256[2][] memory keys, uint96[] memory stakes, bytes4 reason) private {
        vm.prank(OWNER);
        vm.expectPartialRevert(reason);
        copy.post(homeBlock, keys, stakes, UNTIL, UNTIL);
    }

    function _change(uint32 homeBlock, uint256 members, bytes32 seed) private {
        vm.roll(homeBlock);
        for (uint160 i = 0; i < OPERATORS; i++) {
            _setStake(i, (members >> i) & 1 == 0 ? 0 : uint96(bytes12(keccak256(abi.encode(seed, i)))) / 8 + 1);
        }
        _post(homeBlock, UNTIL, UNTIL);
        vm.roll(homeBlock + 1);
    }

    function _setStakes(uint32 homeBlock, uint96[4] memory stakes) private {
        vm.roll(homeBlock);
        for (uint160 i = 0; i < stakes.length; i++) {
            _setStake(i, stakes[i]);
        }
        _post(homeBlock, UNTIL, UNTIL);
        vm.roll(homeBlock + 1);
    }

    function _setStake(uint160 operator, uint96 amount) private {
        uint96[] memory stake = new uint96[](1);
        stake[0] = amount;
        registry.setStakes(address(0x100 + operator), new uint8[](1), stake);
    }

    function _post(uint32 homeBlock, uint40 validUntil, uint40 previousUntil) private {
        (uint256[2][] memory keys, uint96[] memory stakes) = _state();
        vm.prank(OWNER);
        copy.post(homeBlock, keys, stakes, validUntil, previousUntil);
    }

    function _state() private view returns (uint256[2][] memory keys, uint96[] memory stakes) {
        (OperatorRegistry.Operator[] memory operators,,) = registry.operatorState(new uint8[](1));
        keys = new uint256[2][](operators.length);
        stakes = new uint96[](operators.length);
        for (uint256 i = 0; i < operators.length; i++) {
            keys[i] = [operators[i].pubkeyG1.X, operators[i].pubkeyG1.Y];
            stakes[i] = operators[i].stakes[0];
        }
    }

    /// @dev Requires the same stakes or the same error from both.
    function _agree(uint32 homeBlock, bytes memory proof) private returns (bool) {
        (bool atHome, bytes memory expected) =
            address(registry).call(abi.encodeCall(registry.checkCertificate, (DIGEST, hex"00", homeBlock, proof)));
        (bool atCopy, bytes memory reply) =
            address(copy).call(abi.encodeCall(copy.checkHomeCertificate, (DIGEST, hex"00", homeBlock, proof)));
        vm.assertTrue(atHome == atCopy && keccak256(expected) == keccak256(reply));
        return atCopy;
    }

    function _proof(uint256 claimed, uint256 signers) private view returns (bytes memory) {
        return _proofOf(DIGEST, claimed, signers);
    }

    function _proofOf(bytes32 digest, uint256 claimed, uint256 signers) private view returns (bytes memory) {
        BN254.G1Point[] memory sorted = new BN254.G1Point[](OPERATORS);
        uint256 count = 0;
        for (uint256 i = 0; i < OPERATORS; i++) {
            if ((claimed >> i) & 1 == 1) continue;
            BN254.G1Point memory key = BN254.scalar_mul(BN254.generatorG1(), 2 ** i);
            uint256 slot = count++;
            for (; slot != 0 && keccak256(abi.encode(sorted[slot - 1])) > keccak256(abi.encode(key)); slot--) {
                sorted[slot] = sorted[slot - 1];
            }
            sorted[slot] = key;
        }
        assembly ("memory-safe") {
            mstore(sorted, count)
        }
        BN254.G2Point memory apk;
        if (signers != 0) apk = G2.key(signers);
        return abi.encode(OperatorRegistry.SignatureParams(sorted, apk, _sign(digest, signers)));
    }

    function _sign(bytes32 digest, uint256 secret) private view returns (BN254.G1Point memory) {
        return BN254.scalar_mul(BN254.hashToG1(digest), secret);
    }
}
