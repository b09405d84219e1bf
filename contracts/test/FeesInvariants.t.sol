// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {AvsBase, Fees} from "../avs/Fees.sol";
import {FeesKit, PaidService, Wallet} from "./FeesFixtures.sol";
import {vm} from "./Fixtures.sol";

/// @dev Plays users, operators and the owner. A call that must succeed reverts the handler, which fails the run.
contract FeesHandler is FeesKit {
    /// @dev Plain accounts, a contract that burns gas, one that reenters, and the owner.
    address[5] private _accounts = [PAYER, SENDER, CONSUMER, address(new Wallet()), OWNER];
    AvsBase.Question[] private _asked;
    uint256 public paidIn;

    constructor() {
        vm.etch(CONSUMER, BURNS_GAS);
        for (uint256 i = 1; i < 4; i++) {
            _list(_accounts[i]);
        }
    }

    function ask(uint8 payer, uint56 extra, uint16 callbackGas) external {
        uint256 value = avs.fee(callbackGas) + extra;
        paidIn += value;
        _asked.push(questionOf(avs, _ask(_accounts[payer % 5], value, callbackGas)));
    }

    function askSponsored(uint8 dailyFees) external {
        uint128 fee = uint128(avs.fee(0));
        paidIn += fee;
        vm.deal(OWNER, OWNER.balance + fee);
        vm.prank(OWNER);
        avs.sponsor{value: fee}(fee * (dailyFees % 4));
        try avs.askSponsored() returns (uint32 index) {
            _asked.push(questionOf(avs, index));
        } catch {}
    }

    function answerOne(uint8 seed, uint8 sender) external {
        if (_asked.length == 0) return;
        uint32 index = _recent(seed);
        bool isOpen = !avs.isAnswered(index) && !_hasExpired(index);
        require(_send(_accounts[sender % 5], _answerCall(index), 1e6) == isOpen);
    }

    function answerMany(uint8 seed, uint8 sender, bool refusesFirst) external {
        if (_asked.length == 0) return;
        uint32 first = _recent(seed);
        bytes[] memory responses = new bytes[](_asked.length - first);
        if (refusesFirst) responses[0] = "refuse";
        _send(_accounts[sender % 5], _batchCall(first, responses), 5e6);
    }

    function reclaim(uint8 seed) external {
        if (_asked.length == 0) return;
        uint32 index = _recent(seed);
        bool isDue = avs.escrowed(index) != 0 && _hasExpired(index);
        require(_send(SENDER, abi.encodeCall(Fees.reclaim, _asked[index]), 1e6) == isDue);
    }

    function withdraw(uint8 seed) external {
        address account = _accounts[seed % 5];
        require(_send(SENDER, abi.encodeCall(Fees.withdraw, account), 1e6) || account == CONSUMER);
    }

    function setTerms(uint16 answerGas, uint32 maxTip, uint40 dataFee, uint56 premium) external {
        vm.prank(OWNER);
        avs.setTerms(Fees.Terms(21_000 + uint32(answerGas), 1, maxTip, dataFee, premium));
    }

    function setFeePrices(uint16 extraGas, uint56 nonrefundable) external {
        vm.prank(OWNER);
        avs.setFeePrices(Fees.FeePrices(64, extraGas, 1, nonrefundable));
    }

    function pass(uint16 time, uint40 baseFee, uint40 tip) external {
        vm.warp(block.timestamp + uint256(time) * 3);
        _setPrices(baseFee, tip);
    }

    function service() external view returns (PaidService) {
        return avs;
    }

    function owed() external view returns (uint256 sum) {
        sum = avs.credits(address(avs));
        for (uint256 i = 0; i < _accounts.length; i++) {
            sum += avs.credits(_accounts[i]);
        }
        for (uint32 i = 0; i < _asked.length; i++) {
            sum += avs.escrowed(i);
        }
    }

    function paidOut() external view returns (uint256 sum) {
        for (uint256 i = 0; i < _accounts.length; i++) {
            sum += _accounts[i].balance;
        }
    }

    /// @dev One of the last four questions.
    function _recent(uint8 seed) private view returns (uint32) {
        return uint32(_asked.length - 1 - (seed % 4) % _asked.length);
    }

    function _hasExpired(uint32 index) private view returns (bool) {
        // forge-lint: disable-next-line(block-timestamp)
        return block.timestamp > _asked[index].deadline;
    }
}

contract FeesInvariantTest {
    FeesHandler private handler;

    function setUp() public {
        handler = new FeesHandler();
    }

    function targetContracts() public view returns (address[] memory targets) {
        targets = new address[](1);
        targets[0] = address(handler);
    }

    /// @dev Foundry funds its senders, so none may be an account of the handler.
    function targetSenders() public pure returns (address[] memory senders) {
        senders = new address[](1);
        senders[0] = address(0xF0221);
    }

    function invariant_theBalanceEqualsEscrowsAndCredits() public view {
        PaidService avs = handler.service();
        vm.assertEq(address(avs).balance, handler.owed());
        vm.assertEq(avs.reserved(), handler.owed());
    }

    function invariant_etherReachesOnlyPayersSendersAndTheOwner() public view {
        vm.assertEq(handler.paidIn(), handler.paidOut() + handler.owed());
    }
}
