// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.27;

import {ITableHistory} from "../avs/NotesTables.sol";
import {ICertificateChecker} from "../interfaces/ICertificateChecker.sol";
import {BN254} from "../libraries/BN254.sol";
import {PackedStakes} from "../libraries/PackedStakes.sol";

// Durations are hours or days, so a validator gains nothing from the block's time.
// forge-lint: disable-start(block-timestamp)

/// @title Checks BN254 certificates against expiring snapshots of the operators' stakes
/// @notice Nodes read it like an `OperatorRegistry` with the single quorum 0, and proofs have the same encoding. The
/// inheriting contract decides where keys and stakes come from.
/// @dev Each key has a *seat*, its position in a snapshot's stakes. A seat without stake can pass to another key.
abstract contract Snapshots is ICertificateChecker, ITableHistory {
    using PackedStakes for uint256[];

    /// @dev One slot.
    /// @param fromBlock the first block whose questions use it
    /// @param validUntil the last block time at which it accepts a certificate
    /// @param total zero if it certifies nothing, although its seats may have stake
    /// @param apkVersion the number of the snapshot with which a seat last got or lost all its stake
    /// @param words the length of its packed stakes
    struct Snapshot {
        uint32 number;
        uint32 fromBlock;
        uint40 validUntil;
        uint96 total;
        uint32 apkVersion;
        uint16 words;
    }

    /// @notice Where and until when a snapshot counts.
    /// @param untilBlock the `fromBlock` of its successor, or zero without one
    struct Span {
        uint32 number;
        uint32 fromBlock;
        uint32 untilBlock;
        uint40 validUntil;
    }

    /// @notice A key with stake in a snapshot.
    /// @param canSign whether it has a point in G2
    struct Entry {
        bytes32 id;
        address operator;
        bool canSign;
        uint96 stake;
    }

    /// @dev The key has its seat in the snapshots from `firstSnapshot` to `lastSnapshot`.
    struct Key {
        address operator;
        uint16 seat;
        uint32 firstSnapshot;
        uint32 lastSnapshot;
        bool canSign;
        BN254.G1Point g1;
        BN254.G2Point g2;
    }

    /// @dev A seat that a key had before its present one, as in `Key`.
    struct FormerSeat {
        uint16 seat;
        uint32 firstSnapshot;
        uint32 lastSnapshot;
    }

    /// @dev A key that had a seat before its present holder.
    struct FormerHolder {
        bytes32 id;
        uint32 lastSnapshot;
    }

    /// @notice As in `OperatorRegistry`. `pubkeyG2` is zero for an operator that cannot sign.
    struct Operator {
        address operator;
        bytes32 id;
        BN254.G1Point pubkeyG1;
        BN254.G2Point pubkeyG2;
        uint96[] stakes;
    }

    /// @dev As in `OperatorRegistry`.
    struct SignatureParams {
        BN254.G1Point[] nonSignerPubkeys;
        BN254.G2Point apkG2;
        BN254.G1Point sigma;
    }

    /// @notice Emitted only when a key stops counting, with the stake 0. Nodes without an archive find former keys by it.
    event StakeChanged(bytes32 indexed id, uint8 indexed quorum, uint96 stake);
    /// @notice The stakes have changed. `total` is zero if the snapshot certifies nothing.
    event SnapshotAdded(uint32 indexed number, uint96 total);

    /// @notice The snapshot has expired, or would before a new question's answer. Anybody may refresh the registry.
    error StakeExpired();
    /// @notice The quorum is not 0, or the operators have less than the minimum stake.
    error EmptyQuorum(uint8 quorum);
    /// @notice The reference block must be a past one.
    error InvalidReferenceBlock(uint32 referenceBlockNumber, uint256 currentBlock);
    /// @notice The non-signers must be sorted by id, without repetition.
    error NonSignersNotAscending();
    /// @notice This key has no stake at the reference block.
    error UnknownNonSigner(bytes32 id);
    /// @notice Every operator is listed as a non-signer.
    error NoSigners();
    /// @notice The signature is not that of the signers for this digest.
    error InvalidSignature();

    /// @notice For how many seconds a snapshot outlives its successor, and the least that a new question can rely on.
    uint32 public immutable grace;

    Snapshot internal _newest;
    mapping(uint256 number => Snapshot) private _earlier;
    mapping(uint256 number => mapping(uint256 position => uint256)) private _words;
    mapping(uint256 version => BN254.G1Point) internal _apks;
    mapping(bytes32 id => Key) internal _keys;
    mapping(bytes32 id => FormerSeat[]) private _formerSeats;
    /// @dev The key that has each seat now. No key has the seat 0.
    mapping(uint256 seat => bytes32) internal _ids;
    mapping(uint256 seat => FormerHolder[]) private _formerHolders;

    constructor(uint32 graceSeconds) {
        grace = graceSeconds;
    }

    /// @notice Reverts unless a new question can be answered for `grace` seconds. `AvsBase` calls it for each question.
    function noteTable() external view {
        Snapshot memory newest = _newest;
        if (newest.total == 0) revert EmptyQuorum(0);
        if (block.timestamp + grace > newest.validUntil) revert StakeExpired();
    }

    /// @notice Always 0, because the reference block alone selects the snapshot.
    function notedTableAt(uint32) external pure returns (uint32) {
        return 0;
    }

    /// @inheritdoc ICertificateChecker
    /// @dev The proof is the ABI encoding of `SignatureParams`.
    function checkCertificate(
        bytes32 digest,
        bytes calldata quorumNumbers,
        uint32 referenceBlockNumber,
        bytes calldata proof
    ) external view returns (uint96[] memory signedStakes, uint96[] memory totalStakes) {
        if (referenceBlockNumber >= block.number) {
            revert InvalidReferenceBlock(referenceBlockNumber, block.number);
        }
        return _check(_at(referenceBlockNumber), digest, quorumNumbers, proof);
    }

    /// @notice Returns the snapshot that counts at the end of a block. It has the number 0 before the first one.
    function spanAt(uint32 blockNumber) external view returns (Span memory) {
        return span(_at(blockNumber).number);
    }

    /// @notice Does the same for a snapshot's number.
    function span(uint32 number) public view returns (Span memory) {
        Snapshot memory snapshot = _numbered(number);
        return Span(snapshot.number, snapshot.fromBlock, _numbered(number + 1).fromBlock, snapshot.validUntil);
    }

    /// @notice Returns a snapshot's keys and stakes, in the order of their seats. There are none if it certifies nothing.
    function entries(uint32 number) external view returns (Entry[] memory found) {
        Snapshot memory snapshot = _numbered(number);
        if (snapshot.total != 0) found = new Entry[](snapshot.words * PackedStakes.PER_WORD);
        uint256 count = 0;
        for (uint256 seat = 1; seat < found.length; seat++) {
            uint96 stake = PackedStakes.decode(_seatStake(number, seat));
            if (stake == 0) continue;
            bytes32 id = number == _newest.number ? _ids[seat] : _holder(seat, number);
            found[count++] = Entry(id, _keys[id].operator, _keys[id].canSign, stake);
        }
        // An empty array that was never allocated is Solidity's shared zero slot.
        assembly ("memory-safe") {
            if mload(found) { mstore(found, count) }
        }
    }

    /// @notice Returns the operators whose stake counts now, sorted by id. There are none while the snapshot is expired.
    /// This function is for callers off chain.
    function operatorState(uint8[] calldata quorums)
        external
        view
        returns (Operator[] memory operators, uint96[] memory totalStakes, BN254.G1Point[] memory apks)
    {
        for (uint256 i = 0; i < quorums.length; i++) {
            if (i != 0 || quorums[i] != 0) revert EmptyQuorum(quorums[i]);
        }
        Snapshot memory newest = _newest;
        apks = new BN254.G1Point[](1);
        if (newest.total == 0 || block.timestamp > newest.validUntil) return (operators, _one(0), apks);
        apks[0] = _apks[newest.apkVersion];
        return (_newestOperators(), _one(newest.total), apks);
    }

    /// @notice Returns the key with this id and its operator, even if that has left.
    function pubkey(bytes32 id)
        external
        view
        returns (address operator, BN254.G1Point memory pubkeyG1, BN254.G2Point memory pubkeyG2)
    {
        Key storage key = _keys[id];
        return (key.operator, key.g1, key.g2);
    }

    /// @notice Returns a key's stake at the end of a block, whether or not that snapshot has expired.
    function stakeAt(bytes32 id, uint8 quorum, uint32 blockNumber) external view returns (uint96) {
        return quorum == 0 ? _stake(_at(blockNumber), id) : 0;
    }

    /// @notice Does the same for the total.
    function totalStakeAt(uint8 quorum, uint32 blockNumber) external view returns (uint96) {
        return quorum == 0 ? _at(blockNumber).total : 0;
    }

    /// @notice Does the same for the sum of the keys.
    function apkAt(uint8 quorum, uint32 blockNumber) external view returns (BN254.G1Point memory apk) {
        Snapshot memory snapshot = _at(blockNumber);
        if (quorum == 0 && snapshot.total != 0) apk = _apks[snapshot.apkVersion];
    }

    /// @dev Gives a key a seat that has no stake in the newest snapshot.
    function _seat(uint16 seat, address operator, BN254.G1Point memory g1, BN254.G2Point memory g2) internal {
        uint32 newest = _newest.number;
        Key storage former = _keys[_ids[seat]];
        if (former.seat == seat) former.lastSnapshot = newest;
        // A key that has moved on may have had this seat for longer than its present one.
        if (former.seat != 0 && (former.seat != seat || former.firstSnapshot <= newest)) {
            _formerHolders[seat].push(FormerHolder(_ids[seat], newest));
        }
        bytes32 id = _id(g1);
        Key storage key = _keys[id];
        if (key.seat != 0 && key.firstSnapshot <= key.lastSnapshot) {
            _formerSeats[id].push(FormerSeat(key.seat, key.firstSnapshot, key.lastSnapshot));
        }
        _keys[id] = Key(operator, seat, newest + 1, type(uint32).max, g2.X[0] | g2.X[1] != 0, g1, g2);
        _ids[seat] = id;
    }

    /// @dev Makes `stakes` count from this block on. `before` are those of the newest snapshot, and no longer than
    /// `stakes`. Equal stakes only extend its life.
    /// @param total the sum of `stakes`, or zero if they must certify nothing
    function _update(uint256[] memory before, uint256[] memory stakes, uint96 total, uint40 validUntil) internal {
        Snapshot memory old = _newest;
        if (total == old.total && stakes.equals(before)) {
            _newest.validUntil = validUntil;
            return;
        }
        uint32 number = old.number + 1;
        BN254.G1Point memory apk = _apks[old.apkVersion];
        uint32 apkVersion = old.apkVersion;
        uint256 seats = stakes.length * PackedStakes.PER_WORD;
        for (uint256 seat = 1; seat < seats; seat++) {
            bool hasStake = stakes.get(seat) != 0;
            bool hadStake = before.get(seat) != 0;
            if (hadStake && old.total != 0 && (!hasStake || total == 0)) emit StakeChanged(_ids[seat], 0, 0);
            if (hasStake == hadStake) continue;
            BN254.G1Point memory key = _keys[_ids[seat]].g1;
            apk = BN254.plus(apk, hasStake ? key : BN254.negate(key));
            apkVersion = number;
        }
        if (apkVersion == number) _apks[number] = apk;
        _storeStakes(number, stakes);
        if (old.validUntil > block.timestamp + grace) old.validUntil = uint40(block.timestamp + grace);
        _earlier[old.number] = old;
        _newest = Snapshot(number, uint32(block.number), validUntil, total, apkVersion, uint16(stakes.length));
        emit SnapshotAdded(number, total);
    }

    function _storeStakes(uint32 number, uint256[] memory stakes) internal {
        for (uint256 i = 0; i < stakes.length; i++) {
            if (stakes[i] != 0) _words[number][i] = stakes[i];
        }
    }

    /// @dev Returns the signed and the total stake.
    function _check(Snapshot memory snapshot, bytes32 digest, bytes calldata quorumNumbers, bytes calldata proof)
        internal
        view
        returns (uint96[] memory, uint96[] memory)
    {
        if (quorumNumbers.length != 1 || quorumNumbers[0] != 0) {
            // forge-lint: disable-next-line(unsafe-typecast)
            revert EmptyQuorum(uint8(bytes1(quorumNumbers)));
        }
        if (snapshot.total == 0) revert EmptyQuorum(0);
        if (block.timestamp > snapshot.validUntil) revert StakeExpired();
        return (_one(_signedStake(snapshot, digest, abi.decode(proof, (SignatureParams)))), _one(snapshot.total));
    }

    function _newestStakes() internal view returns (uint256[] memory stakes) {
        stakes = new uint256[](_newest.words);
        mapping(uint256 => uint256) storage words = _words[_newest.number];
        for (uint256 i = 0; i < stakes.length; i++) {
            stakes[i] = words[i];
        }
    }

    /// @dev Returns a seat's encoded stake.
    function _seatStake(uint256 number, uint256 seat) internal view returns (uint32) {
        return PackedStakes.inWord(_words[number][seat / PackedStakes.PER_WORD], seat);
    }

    /// @dev EigenLayer's operator id.
    function _id(BN254.G1Point memory key) internal pure returns (bytes32) {
        return keccak256(abi.encode(key.X, key.Y));
    }

    function _signedStake(Snapshot memory snapshot, bytes32 digest, SignatureParams memory params)
        private
        view
        returns (uint96 signed)
    {
        signed = snapshot.total;
        BN254.G1Point memory apk = _apks[snapshot.apkVersion];
        bytes32 previous = 0;
        for (uint256 i = 0; i < params.nonSignerPubkeys.length; i++) {
            BN254.G1Point memory key = params.nonSignerPubkeys[i];
            bytes32 id = _id(key);
            if (id <= previous) revert NonSignersNotAscending();
            uint96 stake = _stake(snapshot, id);
            if (stake == 0) revert UnknownNonSigner(id);
            previous = id;
            signed -= stake;
            apk = BN254.plus(apk, BN254.negate(key));
        }
        // The pairing would accept the point at infinity as a signature of nobody.
        if (BN254.isZero(apk)) revert NoSigners();
        if (!BN254.isOnCurve(params.sigma)) revert InvalidSignature();
        uint256 gamma = uint256(keccak256(abi.encode(digest, apk, params.apkG2, params.sigma))) % BN254.R;
        if (!BN254.verify(BN254.hashToG1(digest), params.sigma, apk, params.apkG2, gamma)) revert InvalidSignature();
    }

    function _stake(Snapshot memory snapshot, bytes32 id) private view returns (uint96) {
        Key storage key = _keys[id];
        uint32 number = snapshot.number;
        if (snapshot.total == 0 || number > key.lastSnapshot) return 0;
        if (number >= key.firstSnapshot) return PackedStakes.decode(_seatStake(number, key.seat));
        FormerSeat[] storage seats = _formerSeats[id];
        for (uint256 i = seats.length; i != 0; i--) {
            FormerSeat storage former = seats[i - 1];
            if (number > former.lastSnapshot) break;
            if (number >= former.firstSnapshot) return PackedStakes.decode(_seatStake(number, former.seat));
        }
        return 0;
    }

    /// @dev The key that had a seat in a snapshot in which the seat has stake.
    function _holder(uint256 seat, uint32 number) private view returns (bytes32 id) {
        id = _ids[seat];
        FormerHolder[] storage holders = _formerHolders[seat];
        for (uint256 i = holders.length; i != 0 && holders[i - 1].lastSnapshot >= number; i--) {
            id = holders[i - 1].id;
        }
    }

    /// @dev Empty if there is none with this number.
    function _numbered(uint32 number) private view returns (Snapshot memory) {
        return number == _newest.number ? _newest : _earlier[number];
    }

    /// @dev The last snapshot that began in or before a block. Number 0 is empty.
    function _at(uint32 blockNumber) private view returns (Snapshot memory snapshot) {
        snapshot = _newest;
        if (snapshot.fromBlock <= blockNumber) return snapshot;
        uint256 low = 0;
        uint256 high = snapshot.number;
        // An open question usually has the previous one.
        for (uint256 middle = high - 1; high - low > 1; middle = (low + high) / 2) {
            if (_earlier[middle].fromBlock <= blockNumber) low = middle;
            else high = middle;
        }
        return _earlier[low];
    }

    function _newestOperators() private view returns (Operator[] memory operators) {
        uint256[] memory stakes = _newestStakes();
        operators = new Operator[](stakes.length * PackedStakes.PER_WORD);
        uint256 count = 0;
        for (uint256 seat = 1; seat < operators.length; seat++) {
            uint96 stake = PackedStakes.decode(stakes.get(seat));
            if (stake == 0) continue;
            bytes32 id = _ids[seat];
            uint256 position = count++;
            for (; position != 0 && operators[position - 1].id > id; position--) {
                operators[position] = operators[position - 1];
            }
            Key storage key = _keys[id];
            operators[position] = Operator(key.operator, id, key.g1, key.g2, _one(stake));
        }
        assembly ("memory-safe") {
            mstore(operators, count)
        }
    }

    function _one(uint96 stake) private pure returns (uint96[] memory stakes) {
        stakes = new uint96[](1);
        stakes[0] = stake;
    }
}
// forge-lint: disable-end(block-timestamp)
