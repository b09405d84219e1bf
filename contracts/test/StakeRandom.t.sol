// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {BN254} from "../libraries/BN254.sol";
import {RegistryReader} from "../readers/RegistryReader.sol";
import {Snapshots} from "../registries/Snapshots.sol";
import {Cheats} from "../testing/Cheats.sol";
import {TestKeys, vm} from "./CoreFixtures.sol";
import {StakeFixture} from "./StakeFixtures.sol";

/// @dev Judges each refresh by what a real slash takes once all of the core's delays have passed. That uses none of the
/// views that the registry reads.
contract StakeRandomTest is StakeFixture {
    uint256 private constant OPERATORS = 9;
    uint256 private constant STEPS = 200;

    /// @param state the reply of `operatorState` at the end of the block
    struct Reading {
        uint256 time;
        uint32 blockNumber;
        uint256[OPERATORS + 1] slashable;
        bytes state;
    }

    Reading[] private readings;
    mapping(address operator => uint256) private secrets;
    uint256 private lastSecret = OPERATORS;
    uint256 private random;
    /// @dev As a node finds them: ascending, from `StakeChanged` and the newest state.
    bytes32[] private candidates;
    mapping(bytes32 id => bool) private isCandidate;

    function setUp() public {
        _deploy(2);
        for (uint256 number = 1; number <= OPERATORS; number++) {
            secrets[_operator(number)] = number;
            _prepare(number);
            core.registerKey(_operator(number), number);
            if (number <= 6) core.join(_operator(number));
        }
    }

    /// forge-config: default.fuzz.runs = 8
    function testFuzz_eachSnapshotIsWithinTheSlashableStake(uint256 seed) public {
        vm.pauseGasMetering();
        random = seed;
        vm.recordLogs();
        for (uint256 step = 0; step < STEPS; step++) {
            uint256 kind = _draw(20);
            if (kind < 4) _refreshAndCheck();
            else if (kind < 7) _pass(12 * _draw(kind == 4 ? 100_000 : 8000));
            // The core refuses some, such as a second deallocation.
            else try this.act(kind, _operator(1 + _draw(OPERATORS)), _draw(2), _draw(1e18)) {} catch {}
        }
        // In the end, all slashable stake counts.
        for (uint256 i = 0; i < 3; i++) {
            _pass(WARM_UP);
            _refreshAndCheck();
        }
        for (uint256 number = 1; number <= OPERATORS; number++) {
            uint256 slashable = readings[readings.length - 1].slashable[number];
            vm.assertLe(slashable - _counted(number), (slashable >> 23) + 1e4);
        }
        _checkHistory();
    }

    function act(uint256 kind, address operator, uint256 strategy, uint256 fraction) external {
        address staker = _operator(100 + fraction % 6);
        if (kind < 10) {
            core.deposit(staker, strategy, 1 + fraction * 30);
            if (!core.delegation().isDelegated(staker)) core.delegate(staker, operator);
        } else if (kind == 10) {
            core.undelegate(staker);
        } else if (kind < 14) {
            uint256 most = core.allocations().getMaxMagnitude(operator, core.strategies(2)[strategy]);
            // forge-lint: disable-next-line(unsafe-typecast)
            core.allocate(operator, strategy, uint64(fraction % 4 == 0 ? 0 : most * fraction / 1e18));
        } else if (kind == 14) {
            core.slash(operator, strategy, fraction);
        } else if (kind == 15) {
            core.depart(operator);
        } else if (kind < 18) {
            core.join(operator);
        } else if (kind == 18) {
            core.deregisterKey(operator);
            secrets[operator] = ++lastSecret;
            core.registerKey(operator, lastSecret);
            core.join(operator);
        } else {
            core.setListed(1, fraction % 4 != 0);
        }
    }

    function _refreshAndCheck() private {
        try registry.refresh() {}
        catch {
            registry.enrol(_unenrolled());
            registry.refresh();
        }
        uint256[OPERATORS + 1] memory slashable = _slashEverybody();
        (bool succeeded, bytes memory state) =
            address(registry).staticcall(abi.encodeCall(registry.operatorState, new uint8[](1)));
        vm.assertTrue(succeeded);
        readings.push(Reading(vm.getBlockTimestamp(), _block(), slashable, state));
        uint256 sum = 0;
        for (uint256 number = 1; number <= OPERATORS; number++) {
            vm.assertLe(_counted(number), _leastDuringWarmUp(number));
            sum += _counted(number);
        }
        vm.assertEq(_total(), sum < 15 * UNIT ? 0 : sum);
        _pass(12);
        if (_total() != 0) _checkOperators(state);
    }

    function _slashEverybody() private returns (uint256[OPERATORS + 1] memory lost) {
        uint256 start = vm.snapshotState();
        _pass(CORE_DELAY);
        for (uint256 number = 1; number <= OPERATORS; number++) {
            for (uint256 strategy = 0; strategy < 2; strategy++) {
                try core.slash(_operator(number), strategy, WHOLE) returns (uint256 shares) {
                    lost[number] += shares;
                } catch {}
            }
        }
        vm.revertToState(start);
    }

    /// @dev The least of the readings since the last one that is a whole warm-up old.
    function _leastDuringWarmUp(uint256 number) private view returns (uint256 least) {
        least = type(uint256).max;
        for (uint256 i = readings.length; i != 0; i--) {
            Reading storage reading = readings[i - 1];
            if (reading.slashable[number] < least) least = reading.slashable[number];
            if (reading.time + WARM_UP <= vm.getBlockTimestamp()) return least;
        }
        return 0;
    }

    /// @dev The keys are those that the core has now, and all but the first of them certify with their stake.
    function _checkOperators(bytes memory state) private view {
        (Snapshots.Operator[] memory operators, uint96[] memory totals, BN254.G1Point[] memory apks) =
            abi.decode(state, (Snapshots.Operator[], uint96[], BN254.G1Point[]));
        uint256 secret = 0;
        uint256 sum = 0;
        for (uint256 i = 0; i < operators.length; i++) {
            vm.assertTrue(operators[i].id == _id(TestKeys.g1(secrets[operators[i].operator])));
            vm.assertTrue(i == 0 || operators[i - 1].id < operators[i].id);
            secret += secrets[operators[i].operator];
            sum += operators[i].stakes[0];
        }
        vm.assertTrue(sum == totals[0] && sum == _total() && _id(apks[0]) == _id(TestKeys.g1(secret)));
        if (operators.length == 1) return;
        BN254.G1Point[] memory absent = new BN254.G1Point[](1);
        absent[0] = operators[0].pubkeyG1;
        bytes memory proof = _proofOf(DIGEST, secret - secrets[operators[0].operator], absent);
        vm.assertEq(_signed(_block() - 1, proof), sum - operators[0].stakes[0]);
    }

    /// @dev A node without an archive rebuilds every earlier state.
    function _checkHistory() private {
        Cheats.Log[] memory logs = vm.getRecordedLogs();
        for (uint256 i = 0; i < logs.length; i++) {
            if (logs[i].topics[0] == Snapshots.StakeChanged.selector) _addCandidate(logs[i].topics[1]);
        }
        (Snapshots.Operator[] memory operators,,) = registry.operatorState(new uint8[](1));
        for (uint256 i = 0; i < operators.length; i++) {
            _addCandidate(operators[i].id);
        }
        RegistryReader reader = new RegistryReader();
        RegistryReader.Query memory query = RegistryReader.Query(address(registry), true, new uint8[](1), 0, candidates);
        for (uint256 i = 0; i < readings.length; i++) {
            query.blockNumber = readings[i].blockNumber;
            vm.assertTrue(keccak256(reader.stateAt(query)) == keccak256(readings[i].state));
        }
    }

    function _addCandidate(bytes32 id) private {
        if (isCandidate[id]) return;
        isCandidate[id] = true;
        candidates.push(id);
        for (uint256 i = candidates.length - 1; i != 0 && candidates[i - 1] > id; i--) {
            (candidates[i - 1], candidates[i]) = (id, candidates[i - 1]);
        }
    }

    function _draw(uint256 bound) private returns (uint256) {
        random = uint256(keccak256(abi.encode(random)));
        return random % bound;
    }
}
