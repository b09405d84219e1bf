// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {BN254} from "../libraries/BN254.sol";
import {PackedStakes} from "../libraries/PackedStakes.sol";
import {CoreSet, ICoreAllocations, ICoreKeys} from "./IEigenLayerCore.sol";
import {Snapshots} from "./Snapshots.sol";
import {UpkeepRefunds} from "./UpkeepRefunds.sol";

// Durations are hours or days, so a validator gains nothing from the block's time.
// forge-lint: disable-start(block-timestamp)

/// @title Takes an operator set's keys and stakes from EigenLayer's core contracts
/// @notice It has no owner, and anybody can refresh it. A member's stake is the sum of its shares that stay slashable for
/// this set. Decreases count at once, and increases after a warm-up. A snapshot expires after half of Ethereum's
/// deallocation delay, so counted stake cannot have left.
contract StakeRegistry is Snapshots, UpkeepRefunds {
    using PackedStakes for uint256[];

    /// @param strategies in ascending order. One counts only while the set has it, and none can be added.
    /// @param minTotalStake in shares. With less, nothing is certified.
    /// @param warmUp the seconds between the two readings that an increase needs
    /// @param grace at least the response window of the AVS's contract, in seconds
    /// @param dailyRefunds in wei
    struct Terms {
        address allocationManager;
        address keyRegistrar;
        address avs;
        uint32 operatorSetId;
        address[] strategies;
        uint96 minTotalStake;
        uint32 warmUp;
        uint32 grace;
        uint96 dailyRefunds;
    }

    /// @dev One slot.
    /// @param pending the encoded stake that has been read without interruption, and counts from `warmAt` on
    /// @param enrolledAt when its key was last known to be EigenLayer's
    /// @param carried the encoded stake that its former key has in the snapshot `carriedFrom`
    struct Member {
        uint16 seat;
        uint32 pending;
        uint40 warmAt;
        uint40 enrolledAt;
        uint32 carried;
        uint32 carriedFrom;
    }

    /// @dev The state of one refresh.
    /// @param moved the stake that has changed, or has begun its warm-up
    /// @param hasOtherOperators whether an operator has got or lost all its stake, or begins its first warm-up
    struct Reading {
        uint256[] before;
        uint256[] stakes;
        uint256[] taken;
        uint256 validUntil;
        uint256 moved;
        bool hasOtherOperators;
    }

    /// @notice The member has a seat for this key. Without a key in EigenLayer, `id` is one for which nobody can sign.
    event Enrolled(address indexed operator, bytes32 indexed id, bool hasKey);

    /// @notice A minimum of zero, a duration out of range, or strategies that are missing, unsorted or native ether.
    error InvalidTerms();
    /// @notice The account is not in the operator set.
    error NotRegistered(address operator);
    /// @notice Call `enrol` for this member first. Leaving out its stake would raise the others' shares.
    error NotEnrolled(address operator);
    /// @notice Somebody else has changed the registry since the caller read `sequence`.
    error AlreadyMaintained();
    /// @notice No renewal is due, and too little has changed for a refund.
    error NothingToMaintain();

    /// @notice How long a reading stays valid. The core lets no member return, or change its key, within this time.
    uint256 public constant LIFETIME = 7 days;
    uint256 private constant MAX_DELAY = 3 days;
    /// @dev The core never frees memory, whose price is quadratic.
    uint256 private constant MEMBERS_PER_CALL = 25;
    /// @dev An address in calldata.
    uint256 private constant ADDRESS_GAS = 368;
    address private constant BEACON_CHAIN_STRATEGY = 0xbeaC0eeEeeeeEEeEeEEEEeeEEeEeeeEeeEEBEaC0;

    ICoreAllocations public immutable allocationManager;
    ICoreKeys public immutable keyRegistrar;
    address private immutable _avs;
    uint32 private immutable _operatorSetId;
    uint96 private immutable _minTotalStake;
    uint32 private immutable _warmUp;

    address[] private _strategies;
    mapping(address operator => Member) private _members;
    /// @dev A bit for each seat of a member at the last refresh, or of one that was enrolled since.
    mapping(uint256 position => uint256) private _taken;
    uint16 private _highestSeat;
    uint32 private _sequence;

    constructor(Terms memory given) Snapshots(given.grace) UpkeepRefunds(given.dailyRefunds) {
        if (given.minTotalStake == 0 || given.strategies.length == 0) revert InvalidTerms();
        if (given.grace == 0 || given.grace > MAX_DELAY || given.warmUp > MAX_DELAY) revert InvalidTerms();
        address previous = address(0);
        for (uint256 i = 0; i < given.strategies.length; i++) {
            address strategy = given.strategies[i];
            if (strategy <= previous || strategy == BEACON_CHAIN_STRATEGY) revert InvalidTerms();
            previous = strategy;
        }
        allocationManager = ICoreAllocations(given.allocationManager);
        keyRegistrar = ICoreKeys(given.keyRegistrar);
        _avs = given.avs;
        _operatorSetId = given.operatorSetId;
        _strategies = given.strategies;
        _minTotalStake = given.minTotalStake;
        _warmUp = given.warmUp;
    }

    /// @notice Copies these members' keys from EigenLayer. Anybody may call it, also repeatedly. After a lapse, it spares
    /// the next refresh the comparison of their keys.
    function enrol(address[] calldata operators) external {
        for (uint256 i = 0; i < operators.length; i++) {
            _enrol(operators[i]);
        }
    }

    /// @notice Reads the stake of every member, or reverts. Anybody may call it.
    function refresh() external {
        _refresh();
    }

    /// @notice Enrols `operators`, or refreshes if there are none, and refunds the caller. Reverts unless that is needed:
    /// a renewal is due, the operators change, or more than 1 % of the stake moves.
    /// @param seen `sequence` of `state()`, so that the loser of a race pays little
    /// @return gasUsed by the whole transaction
    /// @return allowance the most that is refunded for it, in wei
    function maintain(uint32 seen, address[] calldata operators) external returns (uint256 gasUsed, uint256 allowance) {
        uint256 startGas = gasleft();
        if (seen != _sequence) revert AlreadyMaintained();
        bool isRenewal = block.timestamp >= _renewalTime();
        for (uint256 i = 0; i < operators.length; i++) {
            if (!_enrol(operators[i])) revert NothingToMaintain();
        }
        if (operators.length == 0 && !_refresh() && !isRenewal) revert NothingToMaintain();
        return _refund(startGas, operators.length * ADDRESS_GAS, 0, isRenewal);
    }

    /// @notice Whether the account is in the operator set now. Its stake may count later, or still count after it left.
    function isRegistered(address operator) public view returns (bool) {
        return allocationManager.isMemberOfOperatorSet(operator, _set());
    }

    /// @notice Returns the constructor's argument.
    function terms() external view returns (Terms memory) {
        return Terms({
            allocationManager: address(allocationManager),
            keyRegistrar: address(keyRegistrar),
            avs: _avs,
            operatorSetId: _operatorSetId,
            strategies: _strategies,
            minTotalStake: _minTotalStake,
            warmUp: _warmUp,
            grace: grace,
            dailyRefunds: dailyRefunds
        });
    }

    /// @return sequence counts enrolments and refreshes
    /// @return expiry the last block time for a new question, unless somebody refreshes. Zero before the first refresh.
    /// @return total the stake that counts. Zero below the minimum.
    /// @return balance for refunds, in wei
    function state() external view returns (uint32 sequence, uint256 expiry, uint96 total, uint256 balance) {
        uint256 validUntil = _newest.validUntil;
        return (_sequence, validUntil - _min(validUntil, grace), _newest.total, address(this).balance);
    }

    /// @notice Returns the set's members, and those of them that need `enrol`. This function is for callers off chain.
    function roster() external view returns (address[] memory members, address[] memory unenrolled) {
        members = allocationManager.getMembers(_set());
        unenrolled = new address[](members.length);
        uint256 count = 0;
        for (uint256 i = 0; i < members.length; i++) {
            if (_hasLapsed(_members[members[i]]) || !_hasCurrentKey(members[i])) unenrolled[count++] = members[i];
        }
        assembly ("memory-safe") {
            mstore(unenrolled, count)
        }
    }

    /// @return slashable what a refresh would read now. Zero for an account that is no member.
    /// @return counted its stake in the newest snapshot, even if the total is below the minimum
    /// @return warmAt the block time from which a refresh counts its pending increase. Zero without one.
    function standing(address operator) external view returns (uint96 slashable, uint96 counted, uint40 warmAt) {
        address[] memory one = new address[](1);
        one[0] = operator;
        if (isRegistered(operator)) slashable = PackedStakes.decode(_slashableStakes(one)[0]);
        Member memory member = _members[operator];
        counted = PackedStakes.decode(_counted(member));
        if (_pending(member, _newest.validUntil) != 0) warmAt = member.warmAt;
    }

    /// @dev Returns whether `roster` listed the operator as unenrolled.
    function _enrol(address operator) private returns (bool wasNeeded) {
        if (!isRegistered(operator)) revert NotRegistered(operator);
        Member memory member = _members[operator];
        wasNeeded = _hasLapsed(member);
        (BN254.G1Point memory g1, BN254.G2Point memory g2) = _keyOf(operator);
        if (member.seat == 0 || _ids[member.seat] != _id(g1)) {
            wasNeeded = true;
            // With another key, the stake must stay in the total.
            member.carried = _counted(member);
            member.carriedFrom = _newest.number;
            member.seat = _freeSeat();
            _seat(member.seat, operator, g1, g2);
            emit Enrolled(operator, _id(g1), _keys[_id(g1)].canSign);
        }
        member.enrolledAt = uint40(block.timestamp);
        _members[operator] = member;
        _taken[member.seat >> 8] |= _bit(member.seat);
        if (wasNeeded) _sequence++;
    }

    /// @dev Takes the lowest free seat from its former holder. Each refresh pays for all seats up to the highest, so accounts
    /// that join and leave between two refreshes must not add seats without end.
    function _freeSeat() private returns (uint16 seat) {
        seat = 1;
        // A member that has returned since the last refresh still has its seat.
        for (uint256 taken = _taken[0]; seat < 256 && (taken & _bit(seat) != 0 || _isNeeded(seat));) {
            seat++;
        }
        if (seat == 256) {
            seat = 1;
            while (_isNeeded(seat)) seat++;
        }
        if (seat > _highestSeat) _highestSeat = seat;
        address former = _keys[_ids[seat]].operator;
        if (_members[former].seat == seat) delete _members[former];
    }

    /// @dev Whether the seat has stake, or belongs to a member.
    function _isNeeded(uint16 seat) private view returns (bool) {
        if (_seatStake(_newest.number, seat) != 0) return true;
        address holder = _keys[_ids[seat]].operator;
        return _members[holder].seat == seat && isRegistered(holder);
    }

    /// @dev The member's encoded stake in the newest snapshot. A refresh after a change of key always adds a snapshot.
    function _counted(Member memory member) private view returns (uint32) {
        uint32 number = _newest.number;
        return member.carried != 0 && member.carriedFrom == number ? member.carried : _seatStake(number, member.seat);
    }

    /// @dev Returns whether enough has changed for a refund.
    function _refresh() private returns (bool isSignificant) {
        Reading memory reading;
        reading.before = _newestStakes();
        reading.stakes = new uint256[](_highestSeat / PackedStakes.PER_WORD + 1);
        reading.taken = new uint256[]((_highestSeat >> 8) + 1);
        reading.validUntil = _newest.validUntil;
        address[] memory members = allocationManager.getMembers(_set());
        uint32[] memory slashable = _slashableStakes(members);
        for (uint256 i = 0; i < members.length; i++) {
            _read(reading, members[i], slashable[i]);
        }
        for (uint256 i = 0; i < reading.taken.length; i++) {
            _taken[i] = reading.taken[i];
        }
        uint96 total = 0;
        uint256 seats = _highestSeat + 1;
        for (uint256 seat = 1; seat < seats; seat++) {
            uint96 stake = PackedStakes.decode(reading.stakes.get(seat));
            uint96 former = PackedStakes.decode(reading.before.get(seat));
            total += stake;
            if (stake == former) continue;
            reading.moved += stake > former ? stake - former : former - stake;
            if ((stake == 0) != (former == 0)) reading.hasOtherOperators = true;
        }
        isSignificant = reading.hasOtherOperators || reading.moved * 100 > total;
        if (total < _minTotalStake) total = 0;
        if ((total == 0) != (_newest.total == 0)) isSignificant = true;
        _sequence++;
        // forge-lint: disable-next-line(unsafe-typecast)
        _update(reading.before, reading.stakes, total, uint40(block.timestamp + LIFETIME));
    }

    /// @dev Adds a member with this encoded stake to a refresh.
    function _read(Reading memory reading, address operator, uint32 stake) private {
        Member memory member = _members[operator];
        uint32 counted = member.carried == 0 ? reading.before.get(member.seat) : _counted(member);
        bool isConfirmed = (counted != 0 && block.timestamp <= reading.validUntil) || _isRecent(member);
        if (stake != 0 && !isConfirmed && !_hasCurrentKey(operator)) revert NotEnrolled(operator);
        if (member.seat == 0) return;
        reading.taken[member.seat >> 8] |= _bit(member.seat);

        bool wasCounted = counted != 0;
        if (stake < counted || _warmUp == 0) counted = stake;
        uint32 pending = _pending(member, reading.validUntil);
        if (stake < pending) pending = stake;
        if (block.timestamp >= member.warmAt && pending > counted) counted = pending;
        reading.stakes.set(member.seat, counted);
        if (pending > counted) {
            if (pending != member.pending) _members[operator].pending = pending;
        } else if (stake > counted && (wasCounted || counted == 0)) {
            // One that has only begun to count waits for the next refresh. Both at once would not fit for 200 members.
            Member storage stored = _members[operator];
            (stored.pending, stored.warmAt) = (stake, uint40(block.timestamp + _warmUp));
            // Spares the refresh that ends the warm-up the comparison of this key.
            stored.enrolledAt = uint40(block.timestamp);
            reading.moved += PackedStakes.decode(stake) - PackedStakes.decode(counted);
            if (counted == 0) reading.hasOtherOperators = true;
        } else if (member.pending != 0 && block.timestamp < member.warmAt) {
            _members[operator].pending = 0;
        }
    }

    /// @dev The first refresh from `warmAt` on ends a warm-up, and needs no write for that. Without one, it expires.
    /// @param validUntil of the newest snapshot, which tells the time of the last refresh
    function _pending(Member memory member, uint256 validUntil) private view returns (uint32) {
        uint256 end = member.warmAt + LIFETIME;
        return validUntil >= end || block.timestamp > end ? 0 : member.pending;
    }

    /// @dev Returns encoded stakes. The core also reports stake that it cannot slash: that of an account which has left the
    /// set, and that in a strategy which the set no longer has.
    function _slashableStakes(address[] memory members) private view returns (uint32[] memory stakes) {
        address[] memory listed = allocationManager.getStrategiesInOperatorSet(_set());
        address[] memory strategies = _strategies;
        uint256 count = 0;
        for (uint256 i = 0; i < strategies.length; i++) {
            for (uint256 j = 0; j < listed.length; j++) {
                if (listed[j] == strategies[i]) strategies[count++] = listed[j];
            }
        }
        assembly ("memory-safe") {
            mstore(strategies, count)
        }
        stakes = new uint32[](members.length);
        for (uint256 first = 0; first < members.length; first += MEMBERS_PER_CALL) {
            address[] memory some = new address[](_min(MEMBERS_PER_CALL, members.length - first));
            for (uint256 i = 0; i < some.length; i++) {
                some[i] = members[first + i];
            }
            // At the last block, every pending deallocation has taken effect.
            uint256[][] memory shares =
                allocationManager.getMinimumSlashableStake(_set(), some, strategies, type(uint32).max);
            for (uint256 i = 0; i < some.length; i++) {
                stakes[first + i] = PackedStakes.encode(_sum(shares[i]));
            }
        }
    }

    function _sum(uint256[] memory values) private pure returns (uint256 sum) {
        for (uint256 i = 0; i < values.length; i++) {
            sum += values[i];
        }
    }

    /// @dev Without a usable key, a point whose secret nobody knows. The member is then a non-signer in every certificate.
    function _keyOf(address operator) private view returns (BN254.G1Point memory g1, BN254.G2Point memory g2) {
        (g1, g2) = keyRegistrar.getBN254Key(_set(), operator);
        address holder = _keys[_id(g1)].operator;
        if (BN254.isZero(g1) || !BN254.isOnCurve(g1) || (holder != operator && holder != address(0))) {
            g1 = BN254.hashToG1(keccak256(abi.encode("EigenShift: no key", address(this), operator)));
            delete g2;
        }
    }

    function _hasCurrentKey(address operator) private view returns (bool) {
        uint16 seat = _members[operator].seat;
        if (seat == 0) return false;
        (BN254.G1Point memory g1,) = _keyOf(operator);
        return _ids[seat] == _id(g1);
    }

    function _isRecent(Member memory member) private view returns (bool) {
        return member.seat != 0 && block.timestamp <= member.enrolledAt + LIFETIME;
    }

    /// @dev Whether the member may have left and returned with another key, unseen.
    function _hasLapsed(Member memory member) private view returns (bool) {
        return block.timestamp > _newest.validUntil && !_isRecent(member);
    }

    /// @dev A third of the time for which a refresh lets questions be asked.
    function _renewalTime() private view returns (uint256) {
        uint256 validUntil = _newest.validUntil;
        return validUntil == 0 ? 0 : validUntil - LIFETIME + (LIFETIME - grace) / 3;
    }

    function _set() private view returns (CoreSet memory) {
        return CoreSet(_avs, _operatorSetId);
    }

    function _bit(uint256 seat) private pure returns (uint256) {
        // forge-lint: disable-next-line(incorrect-shift)
        return 1 << (seat % 256);
    }
}
// forge-lint: disable-end(block-timestamp)
