// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.27;

import {Owned} from "../access/Owned.sol";
import {TableHistory} from "../checkers/TableHistory.sol";
import {ICertificateChecker} from "../interfaces/ICertificateChecker.sol";
import {BN254} from "../libraries/BN254.sol";
import {History} from "../libraries/History.sol";
import {Membership, OperatorRegistry} from "./OperatorRegistry.sol";

/// @title Checks the proofs of an `OperatorRegistry` on another chain, for an `AvsMirror`
/// @notice The owner posts a snapshot of quorum 0 after each change at home. A snapshot's number is its home block.
/// @dev Nothing proves a snapshot, so the owner is trusted, as it is with the stakes at home.
contract RegistryCopy is ICertificateChecker, Owned, TableHistory {
    using History for History.Checkpoint[];

    struct Snapshot {
        BN254.G1Point apk;
        uint96 totalStake;
        /// @dev `stakes` cannot be cleared, so the number is never used again.
        bool isWithdrawn;
        mapping(bytes32 id => uint96) stakes;
    }

    /// @notice From this block on, earlier snapshots are superseded.
    event SnapshotPosted(uint32 indexed homeBlock, uint256 operators, uint96 totalStake);
    /// @notice The previous snapshot is the newest again.
    event SnapshotWithdrawn(uint32 indexed homeBlock);

    /// @notice A key is not a point of G1, is not in ascending order of ids, or has no stake.
    error InvalidEncoding();
    /// @notice Snapshots only have quorum 0.
    error OtherQuorums();
    /// @notice Only the newest snapshot can be withdrawn.
    error NotNewestSnapshot(uint32 newest);
    /// @notice A snapshot with this number was withdrawn. Post a later block.
    error NumberWithdrawn();

    /// @dev Block and value of each checkpoint are both the snapshot's number.
    History.Checkpoint[] private _numbers;
    mapping(uint32 number => Snapshot) private _snapshots;

    constructor(address owner_) {
        if (owner_ == address(0)) revert ZeroOwner();
        emit OwnershipTransferred(owner, owner_);
        owner = owner_;
    }

    /// @notice Posts what the registry's `operatorState([0])` returns at the end of `homeBlock`.
    /// @param keys the operators' keys in G1, sorted by id. Without any, no proof counts after the grace period.
    function post(uint32 homeBlock, uint256[2][] calldata keys, uint96[] calldata stakes) external onlyOwner {
        if (homeBlock <= _newestTable()) revert TableSuperseded(homeBlock, _newestTable());
        if (keys.length != stakes.length) revert Membership.LengthMismatch(keys.length, stakes.length);
        Snapshot storage snapshot = _snapshots[homeBlock];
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
        _numbers.push(History.Checkpoint(homeBlock, homeBlock));
        noteTable();
        emit SnapshotPosted(homeBlock, keys.length, snapshot.totalStake);
    }

    /// @notice Withdraws the newest snapshot, such as one whose number is too high for any other to follow.
    /// @dev The previous snapshot counts again until the next `post`. The owner could post its operators anyway.
    function withdraw(uint32 homeBlock) external onlyOwner {
        if (homeBlock == 0 || homeBlock != _newestTable()) revert NotNewestSnapshot(_newestTable());
        _snapshots[homeBlock].totalStake = 0;
        _snapshots[homeBlock].isWithdrawn = true;
        _numbers.pop();
        _withdrawNote(homeBlock);
        emit SnapshotWithdrawn(homeBlock);
    }

    /// @notice Returns the number of the newest snapshot at or before a home block, or 0 if there is none.
    function snapshotAt(uint32 homeBlock) external view returns (uint32) {
        return uint32(_numbers.atBlock(homeBlock));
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

    /// @inheritdoc ICertificateChecker
    /// @dev The proof is `abi.encodePacked(uint32 snapshot, homeProof)`. The snapshot must not have been superseded by
    /// the reference block, which is a block of this chain.
    function checkCertificate(bytes32 digest, bytes calldata quorumNumbers, uint32 referenceBlock, bytes calldata proof)
        external
        returns (uint96[] memory signedStakes, uint96[] memory totalStakes)
    {
        if (quorumNumbers.length != 1 || quorumNumbers[0] != 0) revert OtherQuorums();
        // forge-lint: disable-next-line(unsafe-typecast)
        uint32 number = proof.length < 4 ? 0 : uint32(bytes4(proof));
        signedStakes = new uint96[](1);
        totalStakes = new uint96[](1);
        totalStakes[0] = _snapshots[number].totalStake;
        // Also if no snapshot has this number.
        if (totalStakes[0] == 0) revert Membership.EmptyQuorum(0);
        _checkTable(number, referenceBlock);
        signedStakes[0] = _signedStake(_snapshots[number], digest, proof[4:]);
    }

    function _newestTable() internal view override returns (uint32) {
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
