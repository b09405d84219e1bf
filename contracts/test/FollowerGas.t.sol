// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {FollowerRegistry} from "../registries/FollowerRegistry.sol";
import {Snapshots} from "../registries/Snapshots.sol";
import {UpkeepRefunds} from "../registries/UpkeepRefunds.sol";
import {vm} from "./CoreFixtures.sol";
import {FollowerFixture, intrinsicGas} from "./FollowerFixtures.sol";

uint256 constant PRICE = 1 gwei;
uint256 constant FEE_PER_BYTE = 3 gwei;

/// @dev Stands in for the OP stack's `GasPriceOracle`.
contract DataFeeOracle {
    function getL1FeeUpperBound(uint256 size) external pure returns (uint256) {
        return size * FEE_PER_BYTE;
    }
}

/// @dev Isolation resets the gas price, so this contract sets it inside the transaction.
contract Sender {
    receive() external payable {}

    /// @return gas what a transaction of `account` with only this call would use
    function send(address account, address target, bytes memory call) public returns (uint256 gas) {
        vm.fee(PRICE);
        vm.txGasPrice(PRICE);
        vm.prank(account, account);
        (bool succeeded,) = target.call(call);
        require(succeeded, "the call failed");
        gas = vm.lastCallGas().used - uint64(vm.lastCallGas().refunded) + intrinsicGas(call);
    }

    function sendWithTip(address account, address target, bytes memory call, uint256 tip) external {
        vm.fee(PRICE);
        vm.txGasPrice(PRICE + tip);
        vm.prank(account, account);
        (bool succeeded,) = target.call(call);
        require(succeeded, "the call failed");
    }

    /// @return gas of all calls, and of one copy of their arguments
    function addSeparately(
        FollowerRegistry follower,
        uint32 number,
        Snapshots.Entry[] calldata entries,
        FollowerRegistry.NewKey[] calldata keys
    ) external returns (uint256 gas) {
        gas = intrinsicGas(msg.data);
        for (uint256 i = 0; i < keys.length; i++) {
            bytes memory call = abi.encodeCall(follower.addKeys, (number, entries, keys[i:i + 1]));
            gas += send(address(this), address(follower), call) - intrinsicGas(call);
        }
    }
}

/// @dev Measures whole transactions with cold storage, and their refunds. `forge test -vv` prints the figures. At a base fee
/// of 1 gwei or less, the portal burns the most gas for a deposit.
/// forge-config: default.isolate = true
/// forge-config: default.gas_limit = 4000000000
contract FollowerGasTest is FollowerFixture {
    event log_named_uint(string key, uint256 value);

    uint256 private constant MAX_TRANSACTION_GAS = 1 << 24;
    /// @dev What Amsterdam adds to a new storage slot.
    uint256 private constant NEW_SLOT_GAS = 110_020 - 22_100;
    address private constant ORACLE = 0x420000000000000000000000000000000000000F;

    Sender private sender = new Sender();

    function setUp() public {
        _deployBoth();
        vm.deal(KEEPER, 1 ether);
        vm.deal(address(announcer), 1 ether);
        vm.deal(address(follower), 1 ether);
    }

    function test_theUpkeepOfFourOperatorsIsRefunded() public {
        _measureUpkeep(4, 3);
    }

    function test_theUpkeepOfThirtyOperatorsIsRefunded() public {
        _measureUpkeep(30, 21);
    }

    function test_eachStepFor200OperatorsFitsIntoATransaction() public {
        _measureUpkeep(200, 140);
    }

    function test_theDataFeeIsRefundedForTheListsButNotForPadding() public {
        (uint32 number, Snapshots.Entry[] memory entries) = _announceLaunch(4);
        bytes memory call = abi.encodeCall(follower.addKeys, (number, entries, _missingKeys(entries, 4)));
        uint256 start = vm.snapshotState();
        uint256 plain = _refundOf(follower, call);
        vm.revertToState(start);
        vm.etch(ORACLE, type(DataFeeOracle).runtimeCode);
        uint256 dataFee = _refundOf(follower, bytes.concat(call, new bytes(10_000))) - plain;
        // The call of the oracle takes a little gas too.
        vm.assertLe(call.length * FEE_PER_BYTE, dataFee);
        vm.assertLe(dataFee, (call.length + 128) * FEE_PER_BYTE + 1000 * PRICE);
    }

    function test_onARollupAHighTipRaisesARefundOnlyALittle() public {
        (uint32 number, Snapshots.Entry[] memory entries) = _announceLaunch(4);
        bytes memory call = abi.encodeCall(follower.addKeys, (number, entries, _missingKeys(entries, 4)));
        vm.etch(ORACLE, type(DataFeeOracle).runtimeCode);
        uint256 start = vm.snapshotState();
        uint256 plain = _refundOf(follower, call);
        vm.revertToState(start);
        sender.sendWithTip(KEEPER, address(follower), call, 2 gwei);
        vm.assertTrue(plain < follower.refunded() && follower.refunded() <= plain * (PRICE + 0.05 gwei) / PRICE);
    }

    function test_manyCallsWithOneCopyOfTheEntriesEarnNoMoreThanTheyCost() public {
        (uint32 number, Snapshots.Entry[] memory entries) = _announceLaunch(12);
        vm.etch(ORACLE, type(DataFeeOracle).runtimeCode);
        uint256 gas = sender.addSeparately(follower, number, entries, _missingKeys(entries, 12));
        vm.assertTrue(follower.refunded() != 0);
        vm.assertLe(follower.refunded(), gas * PRICE);
    }

    function test_aSupersededSnapshotEarnsNoRefund() public {
        _launch(4);
        uint32 number = _newest().number;
        Snapshots.Entry[] memory entries = registry.entries(number);
        _halve(1);
        vm.recordLogs();
        vm.assertEq(_refundOf(announcer, abi.encodeCall(announcer.announce, (number, REPEAT_GAS))), 0);
        _arrive(_lastDeposit());
        vm.assertEq(
            _refundOf(follower, abi.encodeCall(follower.addKeys, (number, entries, _missingKeys(entries, 4)))), 0
        );
        vm.assertEq(_refundOf(follower, abi.encodeCall(follower.adopt, (number, entries))), 0);
    }

    function test_frequentChangesLeaveTheReserveOfBothContractsForARenewal() public {
        _launch(4);
        _follow();
        vm.deal(address(announcer), announcer.dailyRefunds() / 2);
        vm.deal(address(follower), follower.dailyRefunds() / 2);
        for (uint256 day = 0; day < 2; day++) {
            _pass(day * 1 days);
            uint32 number = _halve(1).number;
            vm.recordLogs();
            vm.assertTrue((_refundOf(announcer, abi.encodeCall(announcer.maintain, ())) != 0) == (day == 1));
            _arrive(_lastDeposit());
            bytes memory call = abi.encodeCall(follower.adopt, (number, registry.entries(number)));
            vm.assertTrue((_refundOf(follower, call) != 0) == (day == 1));
        }
    }

    function _announceLaunch(uint256 count) private returns (uint32 number, Snapshots.Entry[] memory entries) {
        _launch(count);
        _arrive(_maintain());
        number = _newest().number;
        entries = registry.entries(number);
    }

    function _measureUpkeep(uint256 count, uint256 signers) private {
        _launch(count);
        _measureAnnouncement("first announcement");
        uint32 number = _newest().number;
        Snapshots.Entry[] memory entries = registry.entries(number);
        FollowerRegistry.NewKey[] memory keys = _missingKeys(entries, 1);
        _measure("addKeys of the first", follower, abi.encodeCall(follower.addKeys, (number, entries, keys)));
        keys = _missingKeys(entries, KEYS_PER_CALL);
        emit log_named_uint("keys", keys.length);
        // The day's cap for changes would not cover them all.
        _pass(1 days);
        _measure("addKeys of these", follower, abi.encodeCall(follower.addKeys, (number, entries, keys)));
        _addKeys(number, entries);
        _pass(1 days);
        _measure("first adoption", follower, abi.encodeCall(follower.adopt, (number, entries)));

        _pass(1 days);
        _refresh();
        _measureAnnouncement("renewal");
        number = _halve(1).number;
        _measureAnnouncement("new snapshot");
        _measure("adoption", follower, abi.encodeCall(follower.adopt, (number, registry.entries(number))));
        _assertSameOperators();
        _measureCheck(count, count);
        _measureCheck(signers, count);
    }

    /// @dev A view is no transaction, so this is only what the call adds to a delivery.
    function _measureCheck(uint256 signers, uint256 count) private {
        bytes memory proof = _proof(DIGEST, signers, count);
        bytes memory call = abi.encodeCall(follower.checkHomeCertificate, (DIGEST, hex"00", _block(), proof));
        emit log_named_uint("signers", signers);
        emit log_named_uint("  a mirror's check", sender.send(KEEPER, address(follower), call) - intrinsicGas(call));
    }

    function _measureAnnouncement(string memory what) private {
        vm.recordLogs();
        _measure(what, announcer, abi.encodeCall(announcer.maintain, ()));
        Deposit memory deposit = _lastDeposit();
        (uint256 gas, uint256 amsterdam) = _send(deposit.from, deposit.to, deposit.data);
        emit log_named_uint("  its deposit", gas);
        emit log_named_uint("    under Amsterdam", amsterdam);
        vm.assertLe(amsterdam, deposit.gasLimit);
    }

    /// @dev Requires that the call fits under Amsterdam, and that its refund is within 2 % of its cost.
    function _measure(string memory what, UpkeepRefunds target, bytes memory call) private {
        uint256 before = KEEPER.balance;
        (uint256 gas, uint256 amsterdam) = _send(KEEPER, address(target), call);
        uint256 refund = (KEEPER.balance - before) / PRICE;
        emit log_named_uint(what, gas);
        emit log_named_uint("  refunded", refund);
        emit log_named_uint("  under Amsterdam", amsterdam);
        vm.assertLe(amsterdam, MAX_TRANSACTION_GAS);
        vm.assertLe(refund, gas + gas / 50);
        vm.assertLe(gas - gas / 50, refund);
    }

    function _send(address account, address target, bytes memory call)
        private
        returns (uint256 gas, uint256 amsterdam)
    {
        uint256 start = vm.snapshotState();
        vm.record();
        sender.send(account, target, call);
        (, bytes32[] memory writes) = vm.accesses(target);
        vm.revertToState(start);
        bool[] memory wasEmpty = new bool[](writes.length);
        for (uint256 i = 0; i < writes.length; i++) {
            wasEmpty[i] = vm.load(target, writes[i]) == 0;
            for (uint256 j = 0; wasEmpty[i] && j < i; j++) {
                if (writes[j] == writes[i]) wasEmpty[i] = false;
            }
        }
        gas = sender.send(account, target, call);
        amsterdam = gas;
        for (uint256 i = 0; i < writes.length; i++) {
            if (wasEmpty[i] && vm.load(target, writes[i]) != 0) amsterdam += NEW_SLOT_GAS;
        }
    }

    function _refundOf(UpkeepRefunds target, bytes memory call) private returns (uint256) {
        uint256 before = target.refunded();
        sender.send(KEEPER, address(target), call);
        return target.refunded() - before;
    }
}
