// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {AvsBase} from "../avs/AvsBase.sol";
import {BN254} from "../libraries/BN254.sol";
import {Snapshots} from "../registries/Snapshots.sol";
import {StakeRegistry} from "../registries/StakeRegistry.sol";
import {Cheats} from "../testing/Cheats.sol";
import {Core, DELAY_BLOCKS, TestKeys, vm} from "./CoreFixtures.sol";

/// @dev A `StakeRegistry` on the genuine core. Operators are numbered from 1, and the number is the first secret key.
abstract contract StakeFixture {
    /// @dev About one token. Its small multiples are encoded without rounding.
    uint96 internal constant UNIT = 1 << 60;
    uint64 internal constant WHOLE = 1e18;
    uint32 internal constant WARM_UP = 1 days;
    uint32 internal constant GRACE = 1 days;
    uint256 internal constant CORE_DELAY = 12 * (uint256(DELAY_BLOCKS) + 1);
    uint96 internal constant DAILY_REFUNDS = 0.1 ether;
    address internal constant KEEPER = address(0x4ee9e4);
    address internal constant STAKER = address(0x57a4e4);
    bytes32 internal constant DIGEST = keccak256("digest");

    Core internal core;
    StakeRegistry internal registry;
    uint256 internal strategyCount;

    function _deploy(uint256 strategies) internal {
        vm.warp(20_000 days);
        vm.roll(2 * DELAY_BLOCKS);
        strategyCount = strategies;
        core = new Core();
        core.deploy(strategies);
        registry = new StakeRegistry(_terms());
    }

    function _terms() internal view returns (StakeRegistry.Terms memory terms) {
        terms.allocationManager = address(core.allocations());
        terms.keyRegistrar = address(core.keys());
        terms.avs = address(core);
        terms.strategies = core.strategies(strategyCount);
        terms.minTotalStake = 15 * UNIT;
        terms.warmUp = WARM_UP;
        terms.grace = GRACE;
        terms.dailyRefunds = DAILY_REFUNDS;
    }

    /// @dev Makes an operator that has allocated ten units of each strategy, and has no key.
    function _prepare(uint256 number) internal {
        core.becomeOperator(_operator(number));
        _pass(12);
        for (uint256 i = 0; i < strategyCount; i++) {
            core.deposit(_operator(number), i, 10 * UNIT);
            core.allocate(_operator(number), i, WHOLE);
        }
    }

    function _join(uint256 number) internal {
        _prepare(number);
        core.registerKey(_operator(number), number);
        core.join(_operator(number));
    }

    /// @dev Makes the first `count` operators count.
    function _launch(uint256 count) internal {
        for (uint256 number = 1; number <= count; number++) {
            _join(number);
        }
        _settle();
    }

    /// @dev Enrols everybody, and passes a warm-up.
    function _settle() internal {
        registry.enrol(_unenrolled());
        _refresh();
        _pass(WARM_UP);
        _refresh();
    }

    /// @dev Returns the refresh's block, and moves past it.
    function _refresh() internal returns (uint32 blockNumber) {
        registry.refresh();
        blockNumber = _block();
        _pass(12);
    }

    function _pass(uint256 duration) internal {
        vm.warp(vm.getBlockTimestamp() + duration);
        vm.roll(vm.getBlockNumber() + duration / 12);
    }

    function _block() internal view returns (uint32) {
        return uint32(vm.getBlockNumber());
    }

    function _unenrolled() internal view returns (address[] memory unenrolled) {
        (, unenrolled) = registry.roster();
    }

    function _sequence() internal view returns (uint32 sequence) {
        (sequence,,,) = registry.state();
    }

    function _total() internal view returns (uint96 total) {
        (,, total,) = registry.state();
    }

    function _counted(uint256 number) internal view returns (uint96 counted) {
        (, counted,) = registry.standing(_operator(number));
    }

    /// @dev Returns the stake that the registry finds in a proof of `DIGEST`.
    function _signed(uint32 blockNumber, bytes memory proof) internal view returns (uint96) {
        (uint96[] memory signed,) = registry.checkCertificate(DIGEST, hex"00", blockNumber, proof);
        return signed[0];
    }

    function _expectRefusal(bytes4 selector, uint32 blockNumber, bytes memory proof) internal {
        vm.expectPartialRevert(selector);
        registry.checkCertificate(DIGEST, hex"00", blockNumber, proof);
    }

    /// @dev The secret keys up to `signers` sign, and the others up to `count` are listed as non-signers.
    function _proof(bytes32 digest, uint256 signers, uint256 count) internal view returns (bytes memory) {
        BN254.G1Point[] memory absent = new BN254.G1Point[](count - signers);
        for (uint256 i = 0; i < absent.length; i++) {
            absent[i] = TestKeys.g1(signers + 1 + i);
            for (uint256 j = i; j != 0 && _id(absent[j - 1]) > _id(absent[j]); j--) {
                (absent[j - 1], absent[j]) = (absent[j], absent[j - 1]);
            }
        }
        return _proofOf(digest, signers * (signers + 1) / 2, absent);
    }

    /// @param secret the sum of the signers' secret keys
    function _proofOf(bytes32 digest, uint256 secret, BN254.G1Point[] memory absent)
        internal
        view
        returns (bytes memory)
    {
        BN254.G1Point memory sigma = BN254.scalar_mul(BN254.hashToG1(digest), secret);
        return abi.encode(Snapshots.SignatureParams(absent, TestKeys.g2(secret), sigma));
    }

    /// @dev Returns the last question in the recorded logs.
    function _lastQuestion() internal returns (AvsBase.Question memory question) {
        Cheats.Log[] memory logs = vm.getRecordedLogs();
        for (uint256 i = 0; i < logs.length; i++) {
            if (logs[i].topics[0] == AvsBase.Asked.selector) question = abi.decode(logs[i].data, (AvsBase.Question));
        }
    }

    function _id(BN254.G1Point memory key) internal pure returns (bytes32) {
        return keccak256(abi.encode(key));
    }

    function _operator(uint256 number) internal pure returns (address) {
        return address(uint160(uint256(keccak256(abi.encode("operator", number)))));
    }

    function _only(uint256 number) internal pure returns (address[] memory operators) {
        operators = new address[](1);
        operators[0] = _operator(number);
    }
}
