// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.27;

import {BLS12381} from "../libraries/BLS12381.sol";
import {History} from "../libraries/History.sol";
import {ICertificateChecker} from "../interfaces/ICertificateChecker.sol";
import {Membership} from "./Membership.sol";

/// @title Registry of an AVS's operators with BLS12-381 keys: stores keys and stakes, and checks aggregated signatures
/// @notice Keys are in G1, signatures in G2, as on the beacon chain. All points use the encoding of EIP-2537: 128 bytes
/// for G1, 256 for G2. `Membership` explains who is an operator. The contract needs a chain with EIP-2537 (Prague).
contract OperatorRegistry12381 is Membership {
    using History for History.Checkpoint[];

    /// @notice A registered operator. `stakes` has the order of the requested quorums.
    struct Operator {
        address operator;
        bytes32 id;
        bytes pubkey;
        uint96[] stakes;
    }

    /// @notice An aggregated signature: the keys of the non-signers and the sum of the signatures. The sum counts a
    /// signer once for each quorum in which it has stake.
    struct SignatureParams {
        bytes[] nonSignerPubkeys;
        bytes sigma;
    }

    /// @notice `operator` registered a key with this id.
    event OperatorRegistered(address indexed operator, bytes32 indexed id, bytes pubkey);

    mapping(bytes32 id => BLS12381.G1Point) private _keys;
    mapping(uint8 quorum => mapping(uint96 version => BLS12381.G1Point)) private _apks;

    /// @notice Registers the caller's BLS key. The caller has no stake until the owner sets one.
    /// @param signature proof of possession: this key's signature of `pubkeyRegistrationDigest(caller)`
    /// @param pubkey_ the key
    function register(bytes calldata signature, bytes calldata pubkey_) external {
        BLS12381.G1Point memory key = BLS12381.decodeG1(pubkey_);
        bytes32 id = _id(key);
        _checkNewcomer(msg.sender, id);
        if (BLS12381.isZero(key)) revert ZeroPubkey();

        // The pairing also checks that the key is in the subgroup. Adding keys later does not check this.
        BLS12381.G2Point memory message = BLS12381.hashToG2(pubkeyRegistrationDigest(msg.sender));
        if (!BLS12381.verify(message, BLS12381.decodeG2(signature), key)) revert InvalidProofOfPossession();

        _keys[id] = key;
        _enter(msg.sender, id);
        emit OperatorRegistered(msg.sender, id, pubkey_);
    }

    /// @notice Returns the key with this id and the operator that registered it, even if the operator has left. The key
    /// is the point at infinity when nobody registered it.
    /// @param id keccak256 of the key's coordinates, each as 48 bytes, big-endian
    function pubkey(bytes32 id) external view returns (address operator, bytes memory key) {
        return (_holder[id], abi.encode(_keys[id]));
    }

    /// @notice Returns the sum of the keys in `quorum` at the end of `blockNumber`.
    function apkAt(uint8 quorum, uint32 blockNumber) external view returns (bytes memory) {
        return abi.encode(_apkAt(quorum, blockNumber));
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
        returns (Operator[] memory operators, uint96[] memory totalStakes, bytes[] memory apks)
    {
        totalStakes = _latestTotalStakes(quorums);
        apks = new bytes[](quorums.length);
        for (uint256 i = 0; i < quorums.length; i++) {
            apks[i] = abi.encode(_latestApk(quorums[i]));
        }
        bytes32[] memory ids = _sortedIds(quorums);
        operators = new Operator[](ids.length);
        for (uint256 i = 0; i < ids.length; i++) {
            bytes32 id = ids[i];
            operators[i] = Operator(_holder[id], id, abi.encode(_keys[id]), _latestStakes(id, quorums));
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
        BLS12381.G1Point memory apk =
            _signersKey(quorumNumbers, referenceBlockNumber, params.nonSignerPubkeys, signedStakes);
        // The key is the point at infinity only when nobody signed: proofs of possession exclude other cases. Without
        // this check, the pairing would accept the point at infinity as a signature of nobody.
        if (BLS12381.isZero(apk)) revert NoSigners();

        if (!BLS12381.verify(BLS12381.hashToG2(digest), BLS12381.decodeG2(params.sigma), apk)) revert InvalidSignature();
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
        BLS12381.G1Point memory key = _keys[id];
        BLS12381.G1Point memory apk = BLS12381.plus(_latestApk(quorum), joins ? key : BLS12381.negate(key));
        _apks[quorum][_apkVersions[quorum].advance()] = apk;
    }

    function _latestApk(uint8 quorum) private view returns (BLS12381.G1Point memory) {
        return _apks[quorum][_apkVersions[quorum].latest()];
    }

    function _apkAt(uint8 quorum, uint32 blockNumber) private view returns (BLS12381.G1Point memory) {
        return _apks[quorum][_apkVersions[quorum].atBlock(blockNumber)];
    }

    /// @dev Returns the sum of the quorums' aggregate keys without the keys of the non-signers. Subtracts the
    /// non-signers' stakes from `signedStakes`, in place.
    function _signersKey(
        bytes calldata quorumNumbers,
        uint32 blockNumber,
        bytes[] calldata nonSigners,
        uint96[] memory signedStakes
    ) private view returns (BLS12381.G1Point memory apk) {
        for (uint256 i = 0; i < quorumNumbers.length; i++) {
            apk = BLS12381.plus(apk, _apkAt(uint8(quorumNumbers[i]), blockNumber));
        }
        BLS12381.G1Point memory absent;
        bytes32 previous = 0;
        for (uint256 i = 0; i < nonSigners.length; i++) {
            BLS12381.G1Point memory key = BLS12381.decodeG1(nonSigners[i]);
            bytes32 id = _id(key);
            uint256 times = _takeOff(previous, id, quorumNumbers, blockNumber, signedStakes);
            previous = id;
            // Add the key `times` times: an addition costs a thirtieth of a multiplication, and there are few quorums.
            for (; times != 0; times--) {
                absent = BLS12381.plus(absent, key);
            }
        }
        return BLS12381.plus(apk, BLS12381.negate(absent));
    }

    /// @dev Returns keccak256 of the key's coordinates, without the zero bytes that EIP-2537 adds.
    function _id(BLS12381.G1Point memory key) private pure returns (bytes32) {
        return keccak256(abi.encodePacked(uint128(key.xHigh), key.xLow, uint128(key.yHigh), key.yLow));
    }
}
