// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.27;

import {Owned} from "../access/Owned.sol";
import {ICertificateChecker} from "../interfaces/ICertificateChecker.sol";
import {IHomeChecker} from "../interfaces/IHomeChecker.sol";
import {BN254} from "../libraries/BN254.sol";
import {History} from "../libraries/History.sol";
import {Membership, OperatorRegistry} from "./OperatorRegistry.sol";

// Durations are days, so a validator gains nothing from the block's time.
// forge-lint: disable-start(block-timestamp)

/// @title Checks the proofs of one of this project's BN254 registries on another chain, for an `AvsMirror`
/// @notice The owner posts a snapshot of quorum 0 for each change at home, and again before the newest one expires. A
/// snapshot's number is its home block. It counts from there until its successor's.
/// @dev Nothing proves a snapshot, so the owner can make a mirror accept anything.
contract RegistryCopy is ICertificateChecker, IHomeChecker, Owned {
    using History for History.Checkpoint[];

    struct Snapshot {
        BN254.G1Point apk;
        uint96 totalStake;
        /// @dev `stakes` cannot be cleared, so the number is never used again.
        bool isWithdrawn;
        uint40 validUntil;
        mapping(bytes32 id => uint96) stakes;
        bytes32 contents;
    }

    /// @notice From this home block on, earlier snapshots do not count.
    event SnapshotPosted(uint32 indexed homeBlock, uint256 operators, uint96 totalStake);
    /// @notice The previous snapshot is the newest again.
    event SnapshotWithdrawn(uint32 indexed homeBlock);

    /// @notice A key is not a point of G1, is not in ascending order of ids, or has no stake.
    error InvalidEncoding();
    /// @notice Snapshots only have quorum 0.
    error OtherQuorums();
    /// @notice Only the newest snapshot can be withdrawn, and a new one needs a higher number.
    error NotNewestSnapshot(uint32 newest);
    /// @notice A snapshot with this number was withdrawn. Post a later block.
    error NumberWithdrawn();
    /// @notice The snapshot has expired. The owner must post a newer one.
    error StakeExpired();
    /// @notice Only an `AvsMirror` of this release can use a copy, because it passes the signed home block.
    error NeedsHomeBlock();

    /// @notice No expiry is set to more than this from now.
    uint256 public constant MAX_LIFETIME = 14 days;

    /// @dev Unused. The library's storage layouts never change, because a team may have put a contract behind a proxy.
    History.Checkpoint[] private _notes;
    /// @dev Block and value of each checkpoint are both the snapshot's number.
    History.Checkpoint[] private _numbers;
    mapping(uint32 number => Snapshot) private _snapshots;

    constructor(address owner_) {
        if (owner_ == address(0)) revert ZeroOwner();
        emit OwnershipTransferred(owner, owner_);
        owner = owner_;
    }

    /// @notice Posts what the registry's `operatorState([0])` returns at the end of `homeBlock`. The times are arguments, so
    /// that a late transaction extends nothing.
    /// @param keys the operators' keys in G1, sorted by id. Without any, no proof counts.
    /// @param validUntil the last block time at which the snapshot accepts a certificate
    /// @param previousUntil replaces that of the previous snapshot: the deadline of its last question
    function post(
        uint32 homeBlock,
        uint256[2][] calldata keys,
        uint96[] calldata stakes,
        uint40 validUntil,
        uint40 previousUntil
    ) external onlyOwner {
        if (homeBlock <= _newest()) revert NotNewestSnapshot(_newest());
        if (_numbers.length != 0) _snapshots[_newest()].validUntil = _capped(previousUntil);
        Snapshot storage snapshot = _snapshots[homeBlock];
        _fill(snapshot, keys, stakes);
        snapshot.validUntil = _capped(validUntil);
        _numbers.push(History.Checkpoint(homeBlock, homeBlock));
        emit SnapshotPosted(homeBlock, keys.length, snapshot.totalStake);
    }

    /// @notice Withdraws the newest snapshot, such as one whose number is too high for any other to follow.
    /// @dev The previous snapshot counts again until it expires. The owner could post its operators anyway.
    function withdraw(uint32 homeBlock) external onlyOwner {
        if (homeBlock == 0 || homeBlock != _newest()) revert NotNewestSnapshot(_newest());
        _snapshots[homeBlock].totalStake = 0;
        _snapshots[homeBlock].isWithdrawn = true;
        _numbers.pop();
        emit SnapshotWithdrawn(homeBlock);
    }

    /// @inheritdoc IHomeChecker
    function snapshotAt(uint32 homeBlock) public view returns (uint32) {
        return uint32(_numbers.atBlock(homeBlock));
    }

    /// @notice Returns a snapshot's `keccak256(abi.encode(keys, stakes))`, and its expiry.
    function posted(uint32 snapshot) external view returns (bytes32 contents, uint40 validUntil) {
        return (_snapshots[snapshot].contents, _snapshots[snapshot].validUntil);
    }

    /// @notice Returns which keys have stake in a snapshot. A proof that omits the others as non-signers counts the same.
    function hasStake(uint32 snapshot, uint256[2][] calldata keys) external view returns (bool[] memory found) {
        found = new bool[](keys.length);
        for (uint256 i = 0; i < keys.length; i++) {
            found[i] = _snapshots[snapshot].stakes[keccak256(abi.encode(keys[i]))] != 0;
        }
    }

    /// @notice Always true. Operators register on another chain, and this contract cannot see them.
    function isRegistered(address) external pure returns (bool) {
        return true;
    }

    /// @notice Always reverts: a block of this chain would leave the choice of the snapshot to the caller.
    function checkCertificate(bytes32, bytes calldata, uint32, bytes calldata)
        external
        pure
        returns (uint96[] memory, uint96[] memory)
    {
        revert NeedsHomeBlock();
    }

    /// @inheritdoc IHomeChecker
    function checkHomeCertificate(bytes32 digest, bytes calldata quorumNumbers, uint32 homeBlock, bytes calldata proof)
        external
        view
        returns (uint96[] memory signedStakes, uint96[] memory totalStakes)
    {
        if (quorumNumbers.length != 1 || quorumNumbers[0] != 0) revert OtherQuorums();
        if (snapshotAt(homeBlock) == 0) revert NoSnapshot(homeBlock);
        Snapshot storage snapshot = _snapshots[snapshotAt(homeBlock)];
        if (snapshot.totalStake == 0) revert Membership.EmptyQuorum(0);
        if (block.timestamp > snapshot.validUntil) revert StakeExpired();
        signedStakes = new uint96[](1);
        totalStakes = new uint96[](1);
        totalStakes[0] = snapshot.totalStake;
        signedStakes[0] = _signedStake(snapshot, digest, proof);
    }

    function _fill(Snapshot storage snapshot, uint256[2][] calldata keys, uint96[] calldata stakes) private {
        if (keys.length != stakes.length) revert Membership.LengthMismatch(keys.length, stakes.length);
        if (snapshot.isWithdrawn) revert NumberWithdrawn();
        bytes32 previous = 0;
        for (uint256 i = 0; i < keys.length; i++) {
            BN254.G1Point memory key = BN254.G1Point(keys[i][0], keys[i][1]);
            bytes32 id = keccak256(abi.encode(key));
            if (id <= previous || stakes[i] == 0 || BN254.isZero(key) || !BN254.isOnCurve(key)) {
                revert InvalidEncoding();
            }
            previous = id;
            snapshot.apk = BN254.plus(snapshot.apk, key);
            snapshot.totalStake += stakes[i];
            snapshot.stakes[id] = stakes[i];
        }
        snapshot.contents = keccak256(abi.encode(keys, stakes));
    }

    function _capped(uint40 time) private view returns (uint40) {
        // forge-lint: disable-next-line(unsafe-typecast)
        return time < block.timestamp + MAX_LIFETIME ? time : uint40(block.timestamp + MAX_LIFETIME);
    }

    function _newest() private view returns (uint32) {
        return uint32(_numbers.latest());
    }

    /// @dev `OperatorRegistry.checkSignatures` for one quorum.
    function _signedStake(Snapshot storage snapshot, bytes32 digest, bytes calldata homeProof)
        private
        view
        returns (uint96 signed)
    {
        OperatorRegistry.SignatureParams memory params = abi.decode(homeProof, (OperatorRegistry.SignatureParams));
        signed = snapshot.totalStake;
        BN254.G1Point memory apk = snapshot.apk;
        bytes32 previous = 0;
        for (uint256 i = 0; i < params.nonSignerPubkeys.length; i++) {
            bytes32 id = keccak256(abi.encode(params.nonSignerPubkeys[i]));
            if (id <= previous) revert Membership.NonSignersNotAscending();
            previous = id;
            // The registry accepts non-signers without stake, so a proof that counted at home may list unknown keys.
            if (snapshot.stakes[id] == 0) continue;
            signed -= snapshot.stakes[id];
            apk = BN254.plus(apk, BN254.negate(params.nonSignerPubkeys[i]));
        }
        if (BN254.isZero(apk)) revert Membership.NoSigners();
        uint256 gamma = uint256(keccak256(abi.encode(digest, apk, params.apkG2, params.sigma))) % BN254.R;
        if (!BN254.verify(BN254.hashToG1(digest), params.sigma, apk, params.apkG2, gamma)) {
            revert Membership.InvalidSignature();
        }
    }
}
// forge-lint: disable-end(block-timestamp)
