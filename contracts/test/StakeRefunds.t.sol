// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {StakeRegistry} from "../registries/StakeRegistry.sol";
import {UpkeepRefunds} from "../registries/UpkeepRefunds.sol";
import {vm} from "./CoreFixtures.sol";
import {StakeFixture} from "./StakeFixtures.sol";

/// @dev Isolation resets the gas price, so this contract sets it inside the transaction.
contract Keeper {
    uint64 private _baseFee;
    uint64 private _price;
    bool private _refusesEther;

    receive() external payable {
        require(!_refusesEther, "no ether");
    }

    function configure(uint64 baseFee, uint64 price, bool refusesEther) external {
        (_baseFee, _price, _refusesEther) = (baseFee, price, refusesEther);
    }

    /// @return gas what a transaction with only this call would use
    function send(address registry, bytes memory call) public returns (uint256 gas) {
        vm.fee(_baseFee);
        vm.txGasPrice(_price);
        (bool succeeded, bytes memory reason) = registry.call(call);
        assembly ("memory-safe") {
            if iszero(succeeded) { revert(add(reason, 32), mload(reason)) }
        }
        gas = 21_000 + vm.lastCallGas().used - uint64(vm.lastCallGas().refunded);
        for (uint256 i = 0; i < call.length; i++) {
            gas += call[i] == 0 ? 4 : 16;
        }
    }

    function enrolSeparately(StakeRegistry registry, uint32 seen, address[] calldata operators)
        external
        returns (uint256 gas)
    {
        gas = 21_000;
        for (uint32 i = 0; i < operators.length; i++) {
            gas += send(address(registry), abi.encodeCall(registry.maintain, (seen + i, operators[i:i + 1]))) - 21_000;
        }
    }
}

/// forge-config: default.isolate = true
contract StakeRefundsTest is StakeFixture {
    event log_named_uint(string key, uint256 value);

    uint64 private constant PRICE = 1 gwei;

    Keeper private keeper = new Keeper();
    address[] private nobody;

    function setUp() public {
        _deploy(1);
        _launch(4);
        vm.deal(address(registry), 1 ether);
        _setPrice(PRICE, PRICE);
    }

    function test_aRefundIsCloseToTheCostAndNotAboveIt() public {
        _pass(2 days);
        _compare("renewal", nobody);
        core.slash(_operator(1), 0, WHOLE / 2);
        _compare("new snapshot", nobody);
        core.depart(_operator(4));
        _compare("departure", nobody);
        _join(5);
        _compare("enrolment into a used seat", _only(5));
        for (uint256 number = 6; number < 16; number++) {
            _join(number);
        }
        _compare("ten enrolments", _unenrolled());
        _pass(8 days);
        _compare("one confirmation", _only(1));
        _compare("confirmations", _unenrolled());
    }

    function test_paddedCalldataEarnsNothing() public {
        _pass(2 days);
        uint256 start = vm.snapshotState();
        uint256 plain = _maintain(nobody);
        vm.revertToState(start);
        bytes memory call = abi.encodeCall(registry.maintain, (_sequence(), nobody));
        keeper.send(address(registry), bytes.concat(call, new bytes(10_000)));
        vm.assertEq(registry.refunded(), plain);
    }

    function test_severalCallsInOneTransactionEarnNoMoreThanItCosts() public {
        _pass(8 days);
        uint256 cost = keeper.enrolSeparately(registry, _sequence(), _unenrolled()) * PRICE;
        vm.assertTrue(registry.refunded() != 0);
        vm.assertLe(registry.refunded(), cost);
    }

    function test_onlyNeededWorkIsRefunded() public {
        _expectRefusal(StakeRegistry.NothingToMaintain.selector, nobody);
        _expectRefusal(StakeRegistry.NothingToMaintain.selector, _only(1));
        core.slash(_operator(1), 0, WHOLE / 100);
        _expectRefusal(StakeRegistry.NothingToMaintain.selector, nobody);
        core.slash(_operator(1), 0, WHOLE / 10);
        vm.assertTrue(_maintain(nobody) != 0);
        // An increase needs both of its readings.
        core.deposit(_operator(2), 0, UNIT);
        vm.assertTrue(_maintain(nobody) != 0);
        _expectRefusal(StakeRegistry.NothingToMaintain.selector, nobody);
        _pass(WARM_UP);
        vm.assertTrue(_maintain(nobody) != 0);
        _pass(2 days - 1);
        _expectRefusal(StakeRegistry.NothingToMaintain.selector, nobody);
        _pass(1);
        vm.assertTrue(_maintain(nobody) != 0);
    }

    function test_theLoserOfARacePaysLittle() public {
        _pass(2 days);
        uint32 seen = _sequence();
        _maintain(nobody);
        try registry.maintain(seen, nobody) {
            revert("accepted");
        } catch (bytes memory reason) {
            vm.assertLe(vm.lastCallGas().used, 25_000);
            vm.assertTrue(keccak256(reason) == keccak256(abi.encodePacked(StakeRegistry.AlreadyMaintained.selector)));
        }
    }

    function test_theTipIsCapped() public {
        _pass(2 days);
        uint256 start = vm.snapshotState();
        uint256 plain = _maintain(nobody);
        vm.revertToState(start);
        _setPrice(PRICE, 100 * PRICE);
        vm.assertEq(_maintain(nobody), plain / PRICE * (PRICE + registry.MAX_TIP()));
    }

    function test_changesGetHalfOfADaysCapAndARenewalTheRest() public {
        _setPrice(1000 gwei, 1000 gwei);
        _pass(12 hours);
        _refresh();
        // The renewal is due later on the same day.
        _pass(2 days - 1 hours);
        _join(5);
        vm.assertEq(_maintain(_only(5)), DAILY_REFUNDS / 2);
        _join(6);
        vm.assertEq(_maintain(_only(6)), 0);
        _pass(1 hours);
        vm.assertEq(_maintain(nobody), DAILY_REFUNDS / 2);
        core.depart(_operator(1));
        vm.assertEq(_maintain(nobody), 0);
        _pass(1 days);
        vm.assertEq(_maintain(nobody), DAILY_REFUNDS / 2);
    }

    function test_theEndOfTheBalanceIsForRenewals() public {
        vm.deal(address(registry), DAILY_REFUNDS / 2 + 7);
        core.depart(_operator(4));
        vm.assertEq(_maintain(nobody), 7);
        core.depart(_operator(3));
        vm.assertEq(_maintain(nobody), 0);
        _pass(2 days);
        vm.assertTrue(_maintain(nobody) != 0);
        vm.deal(address(registry), 0);
        _pass(2 days);
        vm.assertEq(_maintain(nobody), 0);
    }

    function test_aMemberThatLeavesAndReturnsEarnsNoEnrolments() public {
        for (uint256 round = 0; round < 3; round++) {
            core.depart(_operator(4));
            _maintain(nobody);
            for (uint256 i = 0; i < 3; i++) {
                _pass(5 days);
                _maintain(nobody);
            }
            core.join(_operator(4));
            _expectRefusal(StakeRegistry.NothingToMaintain.selector, _only(4));
            _maintain(nobody);
            vm.assertEq(_counted(4), 0);
            _pass(WARM_UP);
            _maintain(nobody);
            vm.assertEq(_counted(4), 10 * UNIT);
        }
        vm.assertLe(registry.refunded(), 18 * 400_000 * uint256(PRICE));
    }

    function test_aCallerThatTakesNoEtherIsTold() public {
        _pass(2 days);
        keeper.configure(PRICE, PRICE, true);
        bytes memory call = abi.encodeCall(registry.maintain, (_sequence(), nobody));
        vm.expectPartialRevert(UpkeepRefunds.RefundRefused.selector);
        keeper.send(address(registry), call);
    }

    function _compare(string memory what, address[] memory operators) private {
        uint256 earlier = registry.refunded();
        uint256 cost = keeper.send(address(registry), abi.encodeCall(registry.maintain, (_sequence(), operators)));
        uint256 refund = (registry.refunded() - earlier) / PRICE;
        emit log_named_uint(what, cost);
        emit log_named_uint("  refunded", refund);
        // The contract cannot see the 4,800 gas that clearing a former holder's slot returns.
        vm.assertLe(refund, cost + cost / 60);
        vm.assertLe(cost, refund + cost / 100);
    }

    /// @dev Returns the refund.
    function _maintain(address[] memory operators) private returns (uint256) {
        uint256 balance = address(registry).balance;
        keeper.send(address(registry), abi.encodeCall(registry.maintain, (_sequence(), operators)));
        return balance - address(registry).balance;
    }

    function _expectRefusal(bytes4 selector, address[] memory operators) private {
        uint32 seen = _sequence();
        vm.expectPartialRevert(selector);
        registry.maintain(seen, operators);
    }

    function _setPrice(uint64 baseFee, uint64 price) private {
        keeper.configure(baseFee, price, false);
    }
}
