// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {BN254, Membership, OperatorRegistry} from "../registries/OperatorRegistry.sol";
import {Owned, RegistryCopy, TableHistory} from "../registries/RegistryCopy.sol";
import {vm} from "./Fixtures.sol";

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

    OperatorRegistry private registry = new OperatorRegistry();
    RegistryCopy private copy = new RegistryCopy(OWNER);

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
        (uint96[] memory expected,) = copy.checkCertificate(DIGEST, hex"00", 0, abi.encodePacked(uint32(10), padded));
        bytes memory trimmed = abi.encodePacked(uint32(10), _proof(63 ^ 4, 3));
        (uint96[] memory signed,) = copy.checkCertificate(DIGEST, hex"00", 0, trimmed);
        vm.assertTrue(signed[0] == expected[0]);
    }

    function test_aRepeatedNonSignerAndAForeignSignatureAreRefused() public {
        _change(10, 7, 0);
        OperatorRegistry.SignatureParams memory params = abi.decode(_proof(3, 3), (OperatorRegistry.SignatureParams));
        params.sigma = _sign(keccak256("other"), 3);
        vm.assertFalse(_agree(10, abi.encode(params)));
        params.nonSignerPubkeys[1] = params.nonSignerPubkeys[0];
        vm.expectPartialRevert(Membership.NonSignersNotAscending.selector);
        copy.checkCertificate(DIGEST, hex"00", 0, abi.encodePacked(uint32(10), abi.encode(params)));
    }

    function test_aSnapshotCountsUntilTheReferenceBlockReachesItsSuccessor() public {
        _change(10, 3, 0);
        vm.roll(500);
        vm.prank(OWNER);
        copy.post(20, new uint256[2][](0), new uint96[](0));
        vm.assertTrue(copy.snapshotAt(9) == 0 && copy.snapshotAt(19) == 10 && copy.snapshotAt(20) == 20);
        bytes memory proof = abi.encodePacked(uint32(10), _proof(3, 3));
        copy.checkCertificate(DIGEST, hex"00", 499, proof);
        vm.expectPartialRevert(TableHistory.TableSuperseded.selector);
        copy.checkCertificate(DIGEST, hex"00", 500, proof);
        vm.expectPartialRevert(RegistryCopy.OtherQuorums.selector);
        copy.checkCertificate(DIGEST, hex"01", 499, proof);
        bytes[3] memory unknown = [bytes(""), hex"0000000b", hex"00000014"];
        for (uint256 i = 0; i < unknown.length; i++) {
            vm.expectPartialRevert(Membership.EmptyQuorum.selector);
            copy.checkCertificate(DIGEST, hex"00", 499, unknown[i]);
        }
    }

    function test_onlyTheOwnerPostsAndOnlyValidNewerSnapshots() public {
        _change(10, 3, 0);
        (uint256[2][] memory keys, uint96[] memory stakes) = _state();
        vm.expectPartialRevert(Owned.NotOwner.selector);
        copy.post(11, keys, stakes);
        _assertRefused(10, keys, stakes, TableHistory.TableSuperseded.selector);
        _assertRefused(11, keys, new uint96[](1), Membership.LengthMismatch.selector);
        _assertRefused(11, keys, new uint96[](2), RegistryCopy.InvalidEncoding.selector);
        keys[1] = keys[0];
        _assertRefused(11, keys, stakes, RegistryCopy.InvalidEncoding.selector);
        keys[0] = [uint256(1), 1];
        _assertRefused(11, keys, stakes, RegistryCopy.InvalidEncoding.selector);
    }

    function test_aWithdrawnSnapshotCountsNoMoreAndBlocksNoOther(bool inSameBlock) public {
        _change(10, 3, 0);
        if (inSameBlock) vm.roll(10);
        (uint256[2][] memory keys, uint96[] memory stakes) = _state();
        vm.prank(OWNER);
        copy.post(9000, keys, stakes);
        _assertRefused(20, keys, stakes, TableHistory.TableSuperseded.selector);
        vm.roll(15);
        vm.expectPartialRevert(Owned.NotOwner.selector);
        copy.withdraw(9000);
        vm.prank(OWNER);
        vm.expectPartialRevert(RegistryCopy.NotNewestSnapshot.selector);
        copy.withdraw(10);
        vm.prank(OWNER);
        copy.withdraw(9000);
        vm.assertTrue(copy.snapshotAt(9000) == 10 && copy.notedTableAt(15) == 10);
        _assertRefused(9000, keys, stakes, RegistryCopy.NumberWithdrawn.selector);

        bytes memory proof = _proof(3, 3);
        vm.expectPartialRevert(Membership.EmptyQuorum.selector);
        copy.checkCertificate(DIGEST, hex"00", 14, abi.encodePacked(uint32(9000), proof));
        _change(20, 3, 0);
        vm.assertTrue(_agree(20, proof));
        copy.checkCertificate(DIGEST, hex"00", 14, abi.encodePacked(uint32(10), proof));
        vm.expectPartialRevert(TableHistory.TableSuperseded.selector);
        copy.checkCertificate(DIGEST, hex"00", 20, abi.encodePacked(uint32(10), proof));
    }

    function _assertRefused(uint32 homeBlock, uint256[2][] memory keys, uint96[] memory stakes, bytes4 reason) private {
        vm.prank(OWNER);
        vm.expectPartialRevert(reason);
        copy.post(homeBlock, keys, stakes);
    }

    function _change(uint32 homeBlock, uint256 members, bytes32 seed) private {
        vm.roll(homeBlock);
        uint96[] memory stake = new uint96[](1);
        for (uint160 i = 0; i < OPERATORS; i++) {
            stake[0] = (members >> i) & 1 == 0 ? 0 : uint96(bytes12(keccak256(abi.encode(seed, i)))) / 8 + 1;
            registry.setStakes(address(0x100 + i), new uint8[](1), stake);
        }
        (uint256[2][] memory keys, uint96[] memory stakes) = _state();
        vm.prank(OWNER);
        copy.post(homeBlock, keys, stakes);
        vm.roll(homeBlock + 1);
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
        proof = abi.encodePacked(copy.snapshotAt(homeBlock), proof);
        (bool atCopy, bytes memory reply) =
            address(copy).call(abi.encodeCall(copy.checkCertificate, (DIGEST, hex"00", homeBlock, proof)));
        vm.assertTrue(atHome == atCopy && keccak256(expected) == keccak256(reply));
        return atCopy;
    }

    function _proof(uint256 claimed, uint256 signers) private view returns (bytes memory) {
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
        return abi.encode(OperatorRegistry.SignatureParams(sorted, apk, _sign(DIGEST, signers)));
    }

    function _sign(bytes32 digest, uint256 secret) private view returns (BN254.G1Point memory) {
        return BN254.scalar_mul(BN254.hashToG1(digest), secret);
    }
}
