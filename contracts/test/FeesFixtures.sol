// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {Multicall} from "@openzeppelin/contracts/utils/Multicall.sol";
import {Batches} from "../avs/Batches.sol";
import {AvsBase, Fees, ICertificateChecker} from "../avs/Fees.sol";
import {AvsTest} from "../testing/AvsTest.sol";
import {vm} from "./Fixtures.sol";

contract PaidService is Fees, Multicall {
    error Refused();

    constructor(ICertificateChecker checker, address owner_) Fees(checker, owner_) {}

    function ask(address consumer, uint32 callbackGas) external payable returns (uint32) {
        return _ask("request", consumer, callbackGas);
    }

    function askFor(address payer) external payable returns (uint32) {
        return _askWithPayer(payer, "request", address(0), 0);
    }

    /// @dev A team's mistake: both questions count the same `msg.value`.
    function askTwice() external payable {
        _ask("first");
        _ask("second");
    }

    function askSponsored() external refundsAsker returns (uint32) {
        return _askSponsored("request");
    }

    function avsSchemaHash() public view virtual override returns (bytes32) {
        return 0;
    }

    function _onAnswer(Question calldata, bytes calldata response) internal virtual override {
        if (keccak256(response) == keccak256("refuse")) revert Refused();
    }
}

/// @dev Forwards calls, and tries to withdraw again whenever it receives ether.
contract Wallet {
    uint256 public receipts;

    receive() external payable {
        if (++receipts == 1) Fees(msg.sender).withdraw(address(this));
    }

    function forward(address target, bytes[] calldata calls) external {
        for (uint256 i = 0; i < calls.length; i++) {
            (bool succeeded,) = target.call(calls[i]);
            require(succeeded);
        }
    }
}

/// @dev Makes any call for anybody, and has no `receive`.
contract Router {
    function forward(address target, bytes calldata data) external payable {
        (bool succeeded,) = target.call{value: msg.value}(data);
        require(succeeded);
    }
}

abstract contract FeesKit is AvsTest {
    address internal constant OWNER = address(0xA11CE);
    address internal constant PAYER = address(0xB0B00);
    address internal constant SENDER = address(0x5E4DE4);
    address internal constant CONSUMER = address(0xC0FFEE);
    bytes internal constant BURNS_GAS = hex"fe";

    PaidService internal avs = new PaidService(checker, OWNER);

    function _list(address sender) internal {
        vm.prank(OWNER);
        avs.setRefundable(sender, true);
    }

    function _setPrices(uint256 baseFee, uint256 tip) internal {
        vm.fee(baseFee);
        vm.txGasPrice(baseFee + tip);
    }

    function _ask(address payer, uint256 value, uint32 callbackGas) internal returns (uint32) {
        vm.deal(payer, payer.balance + value);
        vm.prank(payer);
        return avs.ask{value: value}(callbackGas == 0 ? address(0) : CONSUMER, callbackGas);
    }

    function _answerCall(uint32 index) internal returns (bytes memory) {
        AvsBase.Question memory question = questionOf(avs, index);
        bytes memory proof = certify(digestOf(avs, question, ""), question.createdBlock, 100);
        return abi.encodeCall(AvsBase.answer, (question, "", proof));
    }

    function _batchCall(uint32 first, bytes[] memory responses) internal returns (bytes memory) {
        (uint32 referenceBlock, bytes32[] memory digests, bytes[] memory calls) = batchOf(avs, first, responses);
        bytes memory proof = certify(avs.batchDigest(referenceBlock, digests), referenceBlock, 100);
        return abi.encodeCall(Batches.submitBatch, (referenceBlock, hex"00", digests, proof, calls));
    }

    function _send(address sender, bytes memory data, uint256 gasLimit) internal returns (bool succeeded) {
        vm.prank(sender, sender);
        (succeeded,) = address(avs).call{gas: gasLimit}(data);
    }
}
