// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {IHomeChecker} from "../interfaces/IHomeChecker.sol";
import {BN254} from "../libraries/BN254.sol";
import {PackedStakes} from "../libraries/PackedStakes.sol";
import {Announcer, IFollower} from "./Announcer.sol";
import {Snapshots} from "./Snapshots.sol";
import {UpkeepRefunds} from "./UpkeepRefunds.sol";

/// @title Takes the snapshots of a `StakeRegistry` to an OP-stack chain, through its canonical bridge
/// @notice It has no owner. A deposit of its `Announcer` brings a snapshot's hash and expiry. Anybody can then add the keys,
/// and adopt it. An AVS on this chain uses the newest announced snapshot from the block of its adoption on. A mirror uses
/// the one that counted at the signed block of the registry's chain, the *home*.
/// @dev Keys keep their seats for good, so a snapshot for mirrors can be stored after its successors.
contract FollowerRegistry is Snapshots, UpkeepRefunds, IFollower, IHomeChecker {
    using PackedStakes for uint256[];

    /// @param registry and `portal` are on the home chain
    /// @param grace the registry's
    /// @param dailyRefunds the announcer's, in wei. This contract refunds a tenth as much.
    struct Terms {
        address registry;
        address portal;
        uint32 grace;
        uint96 dailyRefunds;
    }

    /// @notice What is known of a snapshot at home. The first three fields are those of its `Span` there.
    /// @param total zero until it `isStored`
    struct Announcement {
        uint32 fromBlock;
        uint32 untilBlock;
        uint40 validUntil;
        uint96 total;
        bool isStored;
        bytes32 contents;
    }

    /// @param position in the snapshot's entries
    struct NewKey {
        uint256 position;
        BN254.G1Point g1;
        BN254.G2Point g2;
    }

    /// @notice A deposit has arrived. `number` is the snapshot's at home.
    event Announced(uint32 indexed number, uint40 validUntil);

    /// @notice Only a deposit of the announcer may call this.
    error NotAnnouncer(address caller);
    /// @notice No snapshot with this number and these entries has been announced.
    error NotAnnounced(uint32 number);
    /// @notice The points are not those of this entry.
    error InvalidKey(bytes32 id);
    /// @notice Call `addKeys` for this entry first.
    error MissingKey(bytes32 id);
    /// @notice Somebody else has added the key, or adopted the snapshot.
    error AlreadyMaintained();

    /// @dev The standard CREATE2 factory, which deploys the announcer with a salt of zero.
    address private constant FACTORY = 0x4e59b44847b379578588920cA78FbF26c0B4956C;
    /// @dev What the portal adds to the address of a contract that deposits.
    uint160 private constant ALIAS_OFFSET = uint160(0x1111000000000000000000000000000000001111);
    address private constant GAS_PRICE_ORACLE = 0x420000000000000000000000000000000000000F;
    /// @dev A rollup's gas is so cheap that `MAX_TIP` would let any caller multiply a refund by hundreds.
    uint256 private constant MAX_ROLLUP_TIP = 0.05 gwei;
    /// @dev Keeps the numbers of home snapshots apart from this contract's own, in the storage of `Snapshots`.
    uint32 private constant HOME = 1 << 31;
    /// @dev An entry and a key in calldata.
    uint256 private constant ENTRY_GAS = 1_200;
    uint256 private constant KEY_GAS = 3_200;

    /// @notice On the home chain.
    address public immutable announcer;
    address private immutable _registry;
    address private immutable _portal;
    uint96 private immutable _announcerRefunds;

    /// @notice The highest number that was announced as the newest. Only this one can become the AVS's snapshot.
    uint32 public announced;
    /// @notice The home number of the AVS's snapshot.
    uint32 public adopted;
    uint40 private _announcedUntil;
    /// @dev Also keeps this slot from being zero, so that no deposit pays for filling it.
    uint16 private _nextSeat = 1;
    mapping(uint32 number => Announcement) public announcements;
    /// @dev The numbers that are stored, in ascending order.
    uint32[] private _stored;
    mapping(address operator => uint16[]) private _seatsOf;

    constructor(Terms memory given) Snapshots(given.grace) UpkeepRefunds(given.dailyRefunds / 10) {
        _registry = given.registry;
        _portal = given.portal;
        _announcerRefunds = given.dailyRefunds;
        // Each of the two contracts needs the other's address. Deriving it also proves the announcer's code.
        bytes memory arguments = abi.encode(given.registry, given.portal, address(this), given.dailyRefunds);
        bytes32 codeHash = keccak256(bytes.concat(type(Announcer).creationCode, arguments));
        announcer = address(uint160(uint256(keccak256(abi.encodePacked(hex"ff", FACTORY, bytes32(0), codeHash)))));
    }

    /// @inheritdoc IFollower
    /// @dev Deposits can fail, and be repeated in any order. Each expiry is one that the registry has had.
    function receiveAnnouncement(Span calldata home, bytes32 contents, Span calldata closed) external {
        unchecked {
            if (uint160(msg.sender) - ALIAS_OFFSET != uint160(announcer)) revert NotAnnouncer(msg.sender);
        }
        _note(home);
        if (contents != 0) announcements[home.number].contents = contents;
        if (announcements[closed.number].fromBlock != 0) _note(closed);
        emit Announced(home.number, home.validUntil);
        if (home.untilBlock != 0 || home.number < announced || home.validUntil < _announcedUntil) return;
        (announced, _announcedUntil) = (home.number, home.validUntil);
        if (adopted == home.number) _newest.validUntil = home.validUntil;
    }

    /// @notice Stores keys of an announced snapshot. Anybody may call it, and is refunded if that snapshot is the newest.
    /// Only an account without code is also refunded for the calldata.
    /// @param contents what the registry's `entries(number)` returns
    /// @return gasUsed by the whole transaction
    /// @return allowance the most that is refunded for it, in wei
    function addKeys(uint32 number, Entry[] calldata contents, NewKey[] calldata keys)
        external
        returns (uint256 gasUsed, uint256 allowance)
    {
        uint256 startGas = gasleft();
        if (keys.length == 0) revert AlreadyMaintained();
        _requireAnnounced(number, contents);
        for (uint256 i = 0; i < keys.length; i++) {
            _addKey(contents[keys[i].position], keys[i].g1, keys[i].g2);
        }
        if (number == announced) return _refundWork(startGas, contents.length, keys.length, _isRenewal());
    }

    /// @notice Makes an announced snapshot count, once all its keys are stored. Otherwise like `addKeys`.
    function adopt(uint32 number, Entry[] calldata contents) external returns (uint256 gasUsed, uint256 allowance) {
        uint256 startGas = gasleft();
        Announcement storage known = announcements[number];
        bool isNewest = number == announced && number != adopted;
        if (known.isStored && !isNewest) revert AlreadyMaintained();
        _requireAnnounced(number, contents);
        uint256[] memory stakes = new uint256[](_nextSeat / PackedStakes.PER_WORD + 1);
        for (uint256 i = 0; i < contents.length; i++) {
            uint16 seat = _keys[contents[i].id].seat;
            if (seat == 0) revert MissingKey(contents[i].id);
            stakes.set(seat, PackedStakes.encode(contents[i].stake));
        }
        if (!known.isStored) _store(number, contents, stakes);
        if (!isNewest) return (0, 0);
        bool isRenewal = _isRenewal();
        adopted = number;
        _update(_newestStakes(), stakes, known.total, _announcedUntil);
        return _refundWork(startGas, contents.length, 0, isRenewal);
    }

    /// @inheritdoc IHomeChecker
    function checkHomeCertificate(bytes32 digest, bytes calldata quorumNumbers, uint32 homeBlock, bytes calldata proof)
        external
        view
        returns (uint96[] memory signedStakes, uint96[] memory totalStakes)
    {
        return _check(_homeSnapshot(homeBlock), digest, quorumNumbers, proof);
    }

    /// @inheritdoc IHomeChecker
    function snapshotAt(uint32 homeBlock) external view returns (uint32) {
        return announcements[_numberAt(homeBlock)].fromBlock;
    }

    /// @notice Whether the account has stake in the AVS's newest snapshot.
    function isRegistered(address operator) external view returns (bool) {
        uint16[] storage seats = _seatsOf[operator];
        for (uint256 i = 0; i < seats.length; i++) {
            if (_seatStake(_newest.number, seats[i]) != 0) return true;
        }
        return false;
    }

    /// @notice Returns the constructor's argument.
    function terms() external view returns (Terms memory) {
        return Terms(_registry, _portal, grace, _announcerRefunds);
    }

    /// @notice As in `StakeRegistry`.
    function state() external view returns (uint256 expiry, uint96 total, uint256 balance) {
        uint256 validUntil = _newest.validUntil;
        return (validUntil - _min(validUntil, grace), _newest.total, address(this).balance);
    }

    /// @notice Returns for each entry whether its key is stored. This function is for callers off chain.
    function hasKeys(Entry[] calldata contents) external view returns (bool[] memory found) {
        found = new bool[](contents.length);
        for (uint256 i = 0; i < contents.length; i++) {
            found[i] = _keys[contents[i].id].seat != 0;
        }
    }

    /// @dev A development chain has no oracle, and suggests Ethereum's tips.
    function _maxTip() internal view override returns (uint256) {
        return GAS_PRICE_ORACLE.code.length == 0 ? MAX_TIP : MAX_ROLLUP_TIP;
    }

    /// @dev A successor ends a span for good, and may shorten its life. Until then, its expiry only rises.
    function _note(Span calldata home) private {
        Announcement storage known = announcements[home.number];
        if (known.untilBlock != 0 || (home.untilBlock == 0 && home.validUntil <= known.validUntil)) return;
        (known.fromBlock, known.untilBlock, known.validUntil) = (home.fromBlock, home.untilBlock, home.validUntil);
    }

    function _requireAnnounced(uint32 number, Entry[] calldata contents) private view {
        if (keccak256(abi.encode(contents)) != announcements[number].contents) revert NotAnnounced(number);
    }

    /// @dev The id proves the point in G1, and the pairing that in G2.
    function _addKey(Entry calldata entry, BN254.G1Point memory g1, BN254.G2Point memory g2) private {
        if (_keys[entry.id].seat != 0) revert AlreadyMaintained();
        if (_id(g1) != entry.id) revert InvalidKey(entry.id);
        if (!entry.canSign) delete g2;
        else if (!BN254.pairing(g1, BN254.negGeneratorG2(), BN254.generatorG1(), g2)) revert InvalidKey(entry.id);
        _seatsOf[entry.operator].push(_nextSeat);
        _seat(_nextSeat++, entry.operator, g1, g2);
    }

    /// @dev Stores a snapshot for mirrors.
    function _store(uint32 number, Entry[] calldata contents, uint256[] memory stakes) private {
        BN254.G1Point memory apk;
        uint96 total = 0;
        for (uint256 i = 0; i < contents.length; i++) {
            apk = BN254.plus(apk, _keys[contents[i].id].g1);
            total += contents[i].stake;
        }
        _apks[HOME | number] = apk;
        _storeStakes(HOME | number, stakes);
        (announcements[number].total, announcements[number].isStored) = (total, true);
        uint256 position = _stored.length;
        _stored.push();
        for (; position != 0 && _stored[position - 1] > number; position--) {
            _stored[position] = _stored[position - 1];
        }
        _stored[position] = number;
    }

    function _homeSnapshot(uint32 homeBlock) private view returns (Snapshot memory) {
        uint32 number = _numberAt(homeBlock);
        if (number == 0) revert NoSnapshot(homeBlock);
        Announcement storage known = announcements[number];
        return Snapshot(HOME | number, known.fromBlock, known.validUntil, known.total, HOME | number, 0);
    }

    /// @dev Zero for the blocks of a snapshot that is not stored, and of a superseded one whose end is unknown.
    function _numberAt(uint32 homeBlock) private view returns (uint32) {
        for (uint256 i = _stored.length; i != 0; i--) {
            uint32 number = _stored[i - 1];
            Announcement storage known = announcements[number];
            if (known.fromBlock > homeBlock) continue;
            return (known.untilBlock == 0 ? number == announced : homeBlock < known.untilBlock) ? number : 0;
        }
        return 0;
    }

    function _isRenewal() private view returns (bool) {
        return _announcedUntil >= _newest.validUntil + 1 days;
    }

    function _refundWork(uint256 startGas, uint256 entryCount, uint256 keyCount, bool isRenewal)
        private
        returns (uint256, uint256)
    {
        // A contract can pass the same entries to many calls, and pay for them once. So can an account under EIP-7702.
        if (msg.sender != tx.origin || msg.sender.code.length != 0) return _refund(startGas, 0, 0, isRenewal);
        // An entry has four words, a key seven, and the rest of the transaction about eight.
        uint256 size = 32 * (4 * entryCount + 7 * keyCount + 8);
        (bool hasFee, bytes memory fee) =
            GAS_PRICE_ORACLE.staticcall(abi.encodeWithSignature("getL1FeeUpperBound(uint256)", size));
        uint256 dataFee = hasFee && fee.length == 32 ? abi.decode(fee, (uint256)) : 0;
        return _refund(startGas, entryCount * ENTRY_GAS + keyCount * KEY_GAS, dataFee, isRenewal);
    }
}
