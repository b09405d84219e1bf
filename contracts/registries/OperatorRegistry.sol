// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.27;

import {BN254} from "../libraries/BN254.sol";
import {History} from "../libraries/History.sol";
import {ICertificateChecker} from "../interfaces/ICertificateChecker.sol";
import {Membership} from "./Membership.sol";

/// @title Registry of an AVS's operators with BN254 keys: stores keys and stakes, and checks aggregated signatures
/// @notice Keys and signatures have EigenLayer's form: signatures and operator ids use G1, verification keys use G2.
/// `Membership` explains who is an operator.
contract OperatorRegistry is Membership {
    using History for History.Checkpoint[];

    /// @notice A registered operator. `stakes` has the order of the requested quorums.
    struct Operator {
        address operator;
        bytes32 id;
        BN254.G1Point pubkeyG1;
        BN254.G2Point pubkeyG2;
        uint96[] stakes;
    }

    /// @notice An aggregated signature: the keys of the non-signers, the sum of the signers' G2 keys, and the sum of
    /// their signatures. Both sums count a signer once for each quorum in which it has stake.
    struct SignatureParams {
        BN254.G1Point[] nonSignerPubkeys;
        BN254.G2Point apkG2;
        BN254.G1Point sigma;
    }

    struct Key {
        BN254.G1Point g1;
        BN254.G2Point g2;
    }

    /// @notice `operator` registered a key with this id.
    event OperatorRegistered(
        address indexed operator, bytes32 indexed id, BN254.G1Point pubkeyG1, BN254.G2Point pubkeyG2
    );

    /// @notice A point is not on the curve, or a coordinate is not below the field's modulus.
    error NotOnCurve();

    mapping(bytes32 id => Key) private _keys;
    mapping(uint8 quorum => mapping(uint96 version => BN254.G1Point)) private _apks;

    /// @notice Registers the caller's BLS key. The caller has no stake until the owner sets one.
    /// @param signature proof of possession: this key's signature of `pubkeyRegistrationDigest(caller)`
    /// @param pubkeyG1 the key in G1
    /// @param pubkeyG2 the same key in G2
    function register(
        BN254.G1Point calldata signature,
        BN254.G1Point calldata pubkeyG1,
        BN254.G2Point calldata pubkeyG2
    ) external {
        bytes32 id = _id(pubkeyG1);
        _checkNewcomer(msg.sender, id);
        if (BN254.isZero(pubkeyG1)) revert ZeroPubkey();
        if (!BN254.isOnCurve(pubkeyG1) || !BN254.isOnCurve(signature)) revert NotOnCurve();

        BN254.G1Point memory message = BN254.hashToG1(pubkeyRegistrationDigest(msg.sender));
        uint256 gamma = uint256(keccak256(abi.encode(signature, pubkeyG1, pubkeyG2, message))) % BN254.R;
        if (!BN254.verify(message, signature, pubkeyG1, pubkeyG2, gamma)) revert InvalidProofOfPossession();

        _keys[id] = Key(pubkeyG1, pubkeyG2);
        _enter(msg.sender, id);
        emit OperatorRegistered(msg.sender, id, pubkeyG1, pubkeyG2);
    }

    /// @notice Returns the key with this id and the operator that registered it, even if the operator has left.
    /// @param id keccak256 of the key's G1 coordinates, each as 32 bytes, big-endian
    function pubkey(bytes32 id)
        external
        view
        returns (address operator, BN254.G1Point memory pubkeyG1, BN254.G2Point memory pubkeyG2)
    {
        Key storage key = _keys[id];
        return (_holder[id], key.g1, key.g2);
    }

    /// @notice Returns the sum of the keys in `quorum` at the end of `blockNumber`.
    function apkAt(uint8 quorum, uint32 blockNumber) external view returns (BN254.G1Point memory) {
        return _apkAt(quorum, blockNumber);
    }

    /// @notice Returns the operators with stake in any of `quorums` now, sorted by id. This function is for callers off
    /// chain. For the operators of a past block, they call it in the state of that block.
    /// @param quorums quorum numbers, in any order
    /// @return operators the operators, with one stake per requested quorum
    /// @return totalStakes the total stake of each quorum
    /// @return apks the sum of the keys in each quorum
    function operatorState(uint8[] calldata quorums)
        external
        view
        returns (Operator[] memory operators, uint96[] memory totalStakes, BN254.G1Point[] memory apks)
    {
        totalStakes = _latestTotalStakes(quorums);
        apks = new BN254.G1Point[](quorums.length);
        for (uint256 i = 0; i < quorums.length; i++) {
            apks[i] = _latestApk(quorums[i]);
        }
        bytes32[] memory ids = _sortedIds(quorums);
        operators = new Operator[](ids.length);
        for (uint256 i = 0; i < ids.length; i++) {
            Key storage key = _keys[ids[i]];
            operators[i] = Operator(_holder[ids[i]], ids[i], key.g1, key.g2, _latestStakes(ids[i], quorums));
        }
    }

    /// @notice Checks an aggregated signature with the operators of a past block. Reverts when the signature is
    /// invalid. The caller decides whether the signed stake is enough.
    /// @param digest the signed digest, before it is hashed to the curve
    /// @param quorumNumbers one byte per quorum, in strictly ascending order
    /// @param referenceBlockNumber the contract uses the stakes and keys at the end of this past block
    /// @param params the signature, with the non-signers sorted by id
    /// @return signedStakes the signers' stake in each quorum
    /// @return totalStakes the total stake of each quorum
    function checkSignatures(
        bytes32 digest,
        bytes calldata quorumNumbers,
        uint32 referenceBlockNumber,
        SignatureParams calldata params
    ) external view returns (uint96[] memory signedStakes, uint96[] memory totalStakes) {
        (signedStakes, totalStakes) = _stakesAt(quorumNumbers, referenceBlockNumber);
        if (!BN254.isOnCurve(params.sigma)) revert NotOnCurve();

        BN254.G1Point memory apk =
            _signersKey(quorumNumbers, referenceBlockNumber, params.nonSignerPubkeys, signedStakes);
        // The key is the point at infinity only when nobody signed: proofs of possession exclude other cases. Without
        // this check, the pairing would accept the point at infinity as a signature of nobody.
        if (BN254.isZero(apk)) revert NoSigners();

        uint256 gamma = uint256(keccak256(abi.encode(digest, apk, params.apkG2, params.sigma))) % BN254.R;
        if (!BN254.verify(BN254.hashToG1(digest), params.sigma, apk, params.apkG2, gamma)) revert InvalidSignature();
    }

    /// @inheritdoc ICertificateChecker
    /// @dev The proof is the ABI encoding of `SignatureParams`.
    function checkCertificate(
        bytes32 digest,
        bytes calldata quorumNumbers,
        uint32 referenceBlockNumber,
        bytes calldata proof
    ) external view returns (uint96[] memory signedStakes, uint96[] memory totalStakes) {
        // An external call, because `checkSignatures` reads its arguments from calldata.
        return this.checkSignatures(digest, quorumNumbers, referenceBlockNumber, abi.decode(proof, (SignatureParams)));
    }

    function _changeApk(bytes32 id, uint8 quorum, bool joins) internal override {
        BN254.G1Point memory key = _keys[id].g1;
        BN254.G1Point memory apk = BN254.plus(_latestApk(quorum), joins ? key : BN254.negate(key));
        _apks[quorum][_apkVersions[quorum].advance()] = apk;
    }

    function _latestApk(uint8 quorum) private view returns (BN254.G1Point memory) {
        return _apks[quorum][_apkVersions[quorum].latest()];
    }

    function _apkAt(uint8 quorum, uint32 blockNumber) private view returns (BN254.G1Point memory) {
        return _apks[quorum][_apkVersions[quorum].atBlock(blockNumber)];
    }

    /// @dev Returns the sum of the quorums' aggregate keys without the keys of the non-signers. Subtracts the
    /// non-signers' stakes from `signedStakes`, in place.
    function _signersKey(
        bytes calldata quorumNumbers,
        uint32 blockNumber,
        BN254.G1Point[] calldata nonSigners,
        uint96[] memory signedStakes
    ) private view returns (BN254.G1Point memory apk) {
        for (uint256 i = 0; i < quorumNumbers.length; i++) {
            apk = BN254.plus(apk, _apkAt(uint8(quorumNumbers[i]), blockNumber));
        }
        bytes32 previous = 0;
        for (uint256 i = 0; i < nonSigners.length; i++) {
            bytes32 id = _id(nonSigners[i]);
            uint256 times = _takeOff(previous, id, quorumNumbers, blockNumber, signedStakes);
            previous = id;
            if (times != 0) apk = BN254.plus(apk, BN254.negate(_times(nonSigners[i], times)));
        }
    }

    function _times(BN254.G1Point memory point, uint256 times) private view returns (BN254.G1Point memory) {
        return times == 1 ? point : BN254.scalar_mul(point, times);
    }

    /// @dev Returns EigenLayer's operator id. Only canonical points can be registered, so a key has only one id.
    function _id(BN254.G1Point calldata point) private pure returns (bytes32) {
        return keccak256(abi.encodePacked(point.X, point.Y));
    }
}
