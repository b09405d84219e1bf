// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {BN254} from "../libraries/BN254.sol";
import {Announcer} from "../registries/Announcer.sol";
import {FollowerRegistry} from "../registries/FollowerRegistry.sol";
import {Snapshots} from "../registries/Snapshots.sol";
import {Cheats} from "../testing/Cheats.sol";
import {vm} from "./CoreFixtures.sol";
import {StakeFixture} from "./StakeFixtures.sol";

/// @dev The functions of the OP stack's `Proxy`, `SystemConfig` and `OptimismPortal2`.
interface IOptimism {
    struct Resources {
        uint32 maxResourceLimit;
        uint8 elasticityMultiplier;
        uint8 baseFeeMaxChangeDenominator;
        uint32 minimumBaseFee;
        uint32 systemTxMaxGas;
        uint128 maximumBaseFee;
    }

    event TransactionDeposited(address indexed from, address indexed to, uint256 indexed version, bytes opaqueData);

    function upgradeToAndCall(address implementation, bytes calldata data) external;
}

/// @dev Deploys the genuine portal behind its proxy, with the deposit market of OP Mainnet and Base.
contract Optimism {
    function deployPortal() external returns (address) {
        // The tuple that ends the arguments has seven addresses, all of which may be zero.
        address[7] memory others;
        IOptimism.Resources memory resources = IOptimism.Resources(20e6, 10, 8, 1 gwei, 1e6, type(uint128).max);
        bytes memory call = abi.encodeWithSignature(
            "initialize(address,uint32,uint32,bytes32,uint64,address,(uint32,uint8,uint8,uint32,uint32,uint128),address,"
            "(address,address,address,address,address,address,address))"
        );
        call = bytes.concat(call, abi.encode(this, 0, 0, 0, 30e6, 0), abi.encode(resources, 0, others));
        address config = _proxy(_create("SystemConfig", ""), call);
        call = abi.encodeWithSignature("initialize(address,address,address,uint32)", 0, config, 0, 0);
        return _proxy(_create("OptimismPortal2", abi.encode(7 days, 3.5 days)), call);
    }

    function _proxy(address implementation, bytes memory call) private returns (address proxy) {
        proxy = _create("Proxy", abi.encode(this));
        IOptimism(proxy).upgradeToAndCall(implementation, call);
    }

    function _create(string memory name, bytes memory arguments) private returns (address created) {
        string memory json = vm.readFile(string.concat("target/forge/optimism/", name, ".json"));
        bytes memory code = bytes.concat(vm.parseJsonBytes(json, ".bytecode.object"), arguments);
        assembly ("memory-safe") {
            created := create(0, add(code, 32), mload(code))
        }
        require(created != address(0), "deployment failed");
    }
}

/// @dev A `StakeRegistry` and its follower. One EVM plays both chains, and a test decides when a deposit arrives.
abstract contract FollowerFixture is StakeFixture {
    /// @dev What the second chain derives from the portal's event.
    struct Deposit {
        address from;
        address to;
        uint64 gasLimit;
        bytes data;
    }

    address internal constant FACTORY = 0x4e59b44847b379578588920cA78FbF26c0B4956C;
    uint64 internal constant REPEAT_GAS = 1_000_000;
    uint256 internal constant KEYS_PER_CALL = 8;

    address internal portal;
    FollowerRegistry internal follower;
    Announcer internal announcer;

    function _deployBoth() internal {
        _deploy(1);
        portal = new Optimism().deployPortal();
        follower = new FollowerRegistry(FollowerRegistry.Terms(address(registry), portal, GRACE, DAILY_REFUNDS));
        announcer = _deployAnnouncer(address(registry));
    }

    function _deployAnnouncer(address source) internal returns (Announcer) {
        bytes memory arguments = abi.encode(source, portal, follower, DAILY_REFUNDS);
        (bool succeeded, bytes memory created) =
            FACTORY.call(bytes.concat(bytes32(0), type(Announcer).creationCode, arguments));
        require(succeeded, "deployment failed");
        // forge-lint: disable-next-line(unsafe-typecast)
        return Announcer(payable(address(bytes20(created))));
    }

    /// @dev Announces and adopts the newest snapshot.
    function _follow() internal {
        _arrive(_maintain());
        _adopt(_newest().number);
    }

    /// @dev Announces and stores any snapshot, as a relay does for a mirror.
    function _fetch(uint32 number) internal {
        _arrive(_announce(number, REPEAT_GAS));
        (,,,, bool isStored,) = follower.announcements(number);
        if (!isStored) _adopt(number);
    }

    function _maintain() internal returns (Deposit memory) {
        vm.recordLogs();
        announcer.maintain();
        return _lastDeposit();
    }

    function _announce(uint32 number, uint64 gasLimit) internal returns (Deposit memory) {
        vm.recordLogs();
        announcer.announce(number, gasLimit);
        return _lastDeposit();
    }

    function _lastDeposit() internal returns (Deposit memory deposit) {
        Cheats.Log[] memory logs = vm.getRecordedLogs();
        for (uint256 i = 0; i < logs.length; i++) {
            if (logs[i].emitter != portal || logs[i].topics[0] != IOptimism.TransactionDeposited.selector) continue;
            (deposit.from, deposit.to) =
                abi.decode(abi.encode(logs[i].topics[1], logs[i].topics[2]), (address, address));
            (deposit.gasLimit, deposit.data) = this.decodeDeposit(abi.decode(logs[i].data, (bytes)));
        }
        require(deposit.from != address(0), "no deposit");
    }

    /// @dev Version 0 packs the minted ether, the value, the gas limit, whether it creates a contract, and the calldata.
    function decodeDeposit(bytes calldata opaque) external pure returns (uint64 gasLimit, bytes memory data) {
        require(keccak256(opaque[:64]) == keccak256(new bytes(64)) && opaque[72] == 0, "not a plain call");
        return (uint64(bytes8(opaque[64:72])), opaque[73:]);
    }

    function _arrive(Deposit memory deposit) internal {
        require(_execute(deposit), "the deposit failed");
    }

    function _execute(Deposit memory deposit) internal returns (bool succeeded) {
        uint256 gas = deposit.gasLimit - intrinsicGas(deposit.data);
        vm.prank(deposit.from, deposit.from);
        (succeeded,) = deposit.to.call{gas: gas}(deposit.data);
    }

    /// @dev Adds the missing keys first, and moves past the adoption's block.
    function _adopt(uint32 number) internal {
        Snapshots.Entry[] memory entries = registry.entries(number);
        _addKeys(number, entries);
        follower.adopt(number, entries);
        _pass(12);
    }

    function _addKeys(uint32 number, Snapshots.Entry[] memory entries) internal {
        while (true) {
            FollowerRegistry.NewKey[] memory keys = _missingKeys(entries, KEYS_PER_CALL);
            if (keys.length == 0) return;
            follower.addKeys(number, entries, keys);
        }
    }

    function _missingKeys(Snapshots.Entry[] memory entries, uint256 limit)
        internal
        view
        returns (FollowerRegistry.NewKey[] memory keys)
    {
        bool[] memory isStored = follower.hasKeys(entries);
        keys = new FollowerRegistry.NewKey[](limit);
        uint256 count = 0;
        for (uint256 i = 0; i < entries.length && count < limit; i++) {
            if (isStored[i]) continue;
            (, BN254.G1Point memory g1, BN254.G2Point memory g2) = registry.pubkey(entries[i].id);
            keys[count++] = FollowerRegistry.NewKey(i, g1, g2);
        }
        assembly ("memory-safe") {
            mstore(keys, count)
        }
    }

    /// @dev Halves an operator's stake, and returns the new snapshot.
    function _halve(uint256 number) internal returns (Snapshots.Span memory) {
        core.slash(_operator(number), 0, WHOLE / 2);
        _refresh();
        return _newest();
    }

    function _newest() internal view returns (Snapshots.Span memory) {
        return registry.spanAt(type(uint32).max);
    }

    /// @dev Nodes read the same keys and stakes from both.
    function _assertSameOperators() internal view {
        bytes memory call = abi.encodeCall(registry.operatorState, new uint8[](1));
        vm.assertTrue(_reply(address(follower), call) == _reply(address(registry), call));
    }

    /// @dev The hash of a view's result or error.
    function _reply(address target, bytes memory call) internal view returns (bytes32) {
        (bool succeeded, bytes memory data) = target.staticcall(call);
        return keccak256(abi.encode(succeeded, data));
    }
}

function intrinsicGas(bytes memory data) pure returns (uint256 gas) {
    gas = 21_000;
    for (uint256 i = 0; i < data.length; i++) {
        gas += data[i] == 0 ? 4 : 16;
    }
}
