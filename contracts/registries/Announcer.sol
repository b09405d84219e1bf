// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {Snapshots} from "./Snapshots.sol";
import {UpkeepRefunds} from "./UpkeepRefunds.sol";

// Durations are hours or days, so a validator gains nothing from the block's time.
// forge-lint: disable-start(block-timestamp)

/// @dev The OP stack's `OptimismPortal`.
interface IPortal {
    function depositTransaction(address to, uint256 value, uint64 gasLimit, bool isCreation, bytes calldata data)
        external
        payable;
}

/// @dev What a deposit calls.
interface IFollower {
    /// @param contents `keccak256(abi.encode(entries))` of the snapshot, or zero if it was announced before
    /// @param closed an earlier snapshot that has a successor now, or one with the number 0
    function receiveAnnouncement(Snapshots.Span calldata announced, bytes32 contents, Snapshots.Span calldata closed)
        external;
}

/// @title Tells one `FollowerRegistry` on an OP-stack chain about the snapshots of a `StakeRegistry`
/// @notice It has no owner, and anybody can announce. It reads everything that it sends from the registry.
contract Announcer is UpkeepRefunds {
    /// @notice The follower has been sent this snapshot already, with nearly the same expiry.
    error NothingToMaintain();
    /// @notice The registry has no snapshot with this number.
    error UnknownSnapshot(uint32 number);

    /// @notice A deposit with this much gas counts as a serious attempt to replace a failed one.
    uint64 public constant REPEAT_GAS = 1_000_000;
    /// @dev Fills two new slots under Amsterdam. The portal burns up to as much gas on this chain.
    uint64 private constant SNAPSHOT_GAS = 300_000;
    uint64 private constant RENEWAL_GAS = 100_000;
    /// @dev Anybody can extend the registry's expiry in every block, and must not drain the refunds in that way.
    uint256 private constant MIN_EXTENSION = 1 days;

    Snapshots public immutable registry;
    IPortal public immutable portal;
    address public immutable follower;

    /// @notice The last snapshot that `maintain` or a repetition has sent, its expiry then, and that block's time.
    uint32 public sentNumber;
    uint40 public sentValidUntil;
    uint40 public sentAt;

    constructor(Snapshots registry_, IPortal portal_, address follower_, uint96 dailyCap) UpkeepRefunds(dailyCap) {
        registry = registry_;
        portal = portal_;
        follower = follower_;
    }

    /// @notice Announces the newest snapshot, and refunds the caller. Reverts unless it is new, or lasts a day longer.
    /// @return gasUsed by the whole transaction
    /// @return allowance the most that is refunded for it, in wei
    function maintain() external returns (uint256 gasUsed, uint256 allowance) {
        uint256 startGas = gasleft();
        Snapshots.Span memory newest = registry.spanAt(type(uint32).max);
        bool isNew = newest.number != sentNumber;
        bool isRenewal = newest.validUntil >= sentValidUntil + MIN_EXTENSION;
        if (newest.number == 0 || block.timestamp > newest.validUntil) revert NothingToMaintain();
        if (!isNew && !isRenewal) revert NothingToMaintain();
        _send(newest, isNew, isNew ? SNAPSHOT_GAS : RENEWAL_GAS, true);
        return _refund(startGas, 0, 0, isRenewal);
    }

    /// @notice Announces any snapshot, without a refund: a skipped one that a mirror needs, or one whose deposit has failed.
    /// @param gasLimit of the deposit
    function announce(uint32 number, uint64 gasLimit) external {
        Snapshots.Span memory span = registry.span(number);
        if (span.number == 0) revert UnknownSnapshot(number);
        // A deposit that is meant to fail must not make others believe that the work is done.
        _send(span, true, gasLimit, span.untilBlock == 0 && gasLimit >= REPEAT_GAS);
    }

    function _send(Snapshots.Span memory span, bool hasContents, uint64 gasLimit, bool isRecorded) private {
        bytes32 contents = hasContents ? keccak256(abi.encode(registry.entries(span.number))) : bytes32(0);
        Snapshots.Span memory closed;
        if (sentNumber != 0 && sentNumber < span.number) closed = registry.span(sentNumber);
        // forge-lint: disable-next-line(unsafe-typecast)
        if (isRecorded) (sentNumber, sentValidUntil, sentAt) = (span.number, span.validUntil, uint40(block.timestamp));
        bytes memory data = abi.encodeCall(IFollower.receiveAnnouncement, (span, contents, closed));
        portal.depositTransaction(follower, 0, gasLimit, false, data);
    }
}
// forge-lint: disable-end(block-timestamp)
