// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {Multicall} from "@openzeppelin/contracts/utils/Multicall.sol";
import {AvsBase, Fees, ICertificateChecker} from "../avs/Fees.sol";
import {Cheats} from "../testing/Cheats.sol";
import {FeesKit, PaidService, Router, Wallet} from "./FeesFixtures.sol";
import {Proxy, Vm, installBlockHashHistory, vm} from "./Fixtures.sol";

contract StoringService is PaidService {
    mapping(uint32 index => uint256) private _answers;

    constructor(ICertificateChecker checker, address owner_) PaidService(checker, owner_) {}

    function _onAnswer(Question calldata question, bytes calldata response) internal override {
        super._onAnswer(question, response);
        _answers[question.index] = 144;
    }
}

contract LoggingService is PaidService {
    constructor(ICertificateChecker checker, address owner_) PaidService(checker, owner_) {}

    function logsCertificates() public pure override returns (bool) {
        return true;
    }
}

contract LatestConsumer {
    uint256 private _latest;

    function onAnswer(uint32 index, bytes calldata) external {
        _latest = index;
    }
}

contract Auditor {
    bool public isAllReserved;

    function onAnswer(uint32, bytes calldata) external {
        isAllReserved = msg.sender.balance == Fees(msg.sender).reserved();
    }
}

contract FeesTest is FeesKit {
    function setUp() public {
        _list(SENDER);
        _setPrices(10 gwei, 1 gwei);
        vm.deal(SENDER, 1);
        vm.deal(OWNER, 1 ether);
    }

    function test_underpaymentIsRefused() public {
        uint256 fee = avs.fee(100_000);
        vm.assertEq(fee, 1_100_000 * 22 gwei);
        vm.expectRevert(abi.encodeWithSelector(Fees.InsufficientFee.selector, fee - 1, fee));
        avs.ask{value: fee - 1}(CONSUMER, 100_000);
        vm.expectPartialRevert(Fees.FeeTooHigh.selector);
        avs.ask{value: 1 << 72}(address(0), 0);
    }

    function test_onePaymentCannotPayTwoQuestions() public {
        _ask(PAYER, 1 ether, 0);
        vm.expectPartialRevert(Fees.PaymentNotReceived.selector);
        avs.askTwice{value: 1 ether}();
    }

    function test_theSenderIsRefundedOnceAndThePayerGetsTheRest() public {
        bytes memory data = _answerCall(_ask(PAYER, 1 ether, 0));
        uint256 refund = _refund(data);
        vm.assertTrue(refund > 0 && !_send(SENDER, data, 1e6));
        vm.assertEq(PAYER.balance, 1 ether - refund);
        vm.assertEq(address(avs).balance, 0);
    }

    function test_anUnlistedSenderGetsNothing() public {
        vm.assertTrue(_send(CONSUMER, _answerCall(_ask(PAYER, 1 ether, 0)), 1e6));
        vm.assertEq(PAYER.balance, 1 ether);
    }

    function test_openQuestionsKeepTheirTerms() public {
        _setTerms(1_000_000, 0, 7);
        _ask(PAYER, 1 ether, 0);
        _setTerms(21_000, 5, 0.5 ether);
        _ask(PAYER, 1 ether, 0);
        vm.assertTrue(_refund(_answerCall(0)) > 30_000 * 11 gwei);
        vm.assertEq(avs.credits(OWNER), 7);
        vm.assertEq(_refund(_answerCall(1)), 21_000 * 11 gwei + 5 + 1);
        vm.assertEq(avs.credits(OWNER), 0.5 ether + 7);
    }

    function test_noGasPriceRevertsAnAnswerOrExceedsTheEscrow(uint64 baseFee, uint56 tip) public {
        uint256 fee = avs.fee(0);
        bytes memory data = _answerCall(_ask(PAYER, fee, 0));
        _setPrices(baseFee / 2, tip);
        uint256 refund = _refund(data);
        vm.assertEq(refund + PAYER.balance, fee);
    }

    function test_theFeeCoversAllCallbackGasAtTwiceTheBaseFee() public {
        vm.etch(CONSUMER, BURNS_GAS);
        _setTerms(150_000, 0, 0);
        bytes memory data = _answerCall(_ask(PAYER, avs.fee(1_000_000), 1_000_000));
        _setPrices(20 gwei, 2 gwei);
        vm.assertTrue(_refund(data) > 1_040_000 * 22 gwei && PAYER.balance > 1);
    }

    function test_aTipAboveTheLimitIsNotRefunded() public {
        _setTerms(21_000, 0, 0);
        _setPrices(10 gwei, 500 gwei);
        vm.assertEq(_refund(_answerCall(_ask(PAYER, 1 ether, 0))), 21_000 * 12 gwei + 1);
    }

    function test_aFailedCallOfABatchKeepsItsEscrow() public {
        _ask(PAYER, 1 ether, 0);
        _ask(PAYER, 2 ether, 0);
        bytes[] memory responses = new bytes[](2);
        responses[0] = "refuse";
        uint256 refund = _refund(_batchCall(0, responses));
        vm.assertEq(refund + PAYER.balance, 2 ether);
        vm.assertEq(avs.escrowed(0), 1 ether);
    }

    function test_aRevertingCallbackLeavesItsSiblingsAnsweredAndPaid() public {
        vm.etch(CONSUMER, hex"5f5ffd");
        address[5] memory payers = [PAYER, PAYER, OWNER, PAYER, OWNER];
        for (uint256 i = 0; i < payers.length; i++) {
            _ask(payers[i], 1 ether, i == 1 ? 50_000 : 0);
        }
        uint256 paid = _refund(_batchCall(0, new bytes[](5)));
        Cheats.Log[] memory logs = recordedLogs();
        uint256[5] memory refunds;
        uint256 failures;
        for (uint256 i = 0; i < logs.length; i++) {
            if (logs[i].topics[0] == AvsBase.CallbackFailed.selector) failures++;
            if (logs[i].topics[0] != Fees.Refunded.selector) continue;
            refunds[uint256(logs[i].topics[1])] = abi.decode(logs[i].data, (uint256));
        }
        for (uint32 i = 0; i < refunds.length; i++) {
            vm.assertTrue(avs.isAnswered(i) && refunds[i] > 1);
        }
        vm.assertEq(failures, 1);
        vm.assertEq(PAYER.balance, 3 ether - refunds[0] - refunds[1] - refunds[3]);
        vm.assertEq(OWNER.balance, 3 ether - refunds[2] - refunds[4]);
        vm.assertEq(paid + PAYER.balance + OWNER.balance, 6 ether);
        vm.assertEq(avs.reserved(), 0);
    }

    function test_whatABatchHoldsBackIsReservedDuringItsCallbacks() public {
        vm.etch(CONSUMER, address(new Auditor()).code);
        _ask(PAYER, 1 ether, 0);
        _ask(PAYER, 1 ether, 0);
        _ask(PAYER, 1 ether, 100_000);
        _refund(_batchCall(0, new bytes[](3)));
        vm.assertTrue(Auditor(CONSUMER).isAllReserved());
    }

    function test_aPayerWithoutReceiveWithdrawsItsChangeToAnother() public {
        Router router = new Router();
        router.forward{value: 1 ether}(address(avs), abi.encodeCall(PaidService.ask, (address(0), 0)));
        uint256 change = 1 ether - _refund(_answerCall(0));
        vm.expectPartialRevert(Fees.WithdrawalFailed.selector);
        avs.withdraw(address(router));
        vm.prank(SENDER);
        avs.withdrawFeeCreditTo(PAYER);
        vm.assertEq(avs.credits(address(router)), change);
        address[3] memory refused = [address(0), address(avs), address(router)];
        for (uint256 i = 0; i < refused.length; i++) {
            vm.expectRevert(abi.encodeWithSelector(Fees.WithdrawalFailed.selector, refused[i]));
            vm.prank(address(router));
            avs.withdrawFeeCreditTo(refused[i]);
        }
        router.forward(address(avs), abi.encodeCall(Fees.withdrawFeeCreditTo, PAYER));
        vm.assertEq(PAYER.balance, change);
        vm.assertEq(avs.reserved(), 0);
    }

    function test_aRouterNamesThePayerOfOneQuestion() public {
        Router router = new Router();
        router.forward{value: 1 ether}(address(avs), abi.encodeCall(PaidService.askFor, PAYER));
        _ask(OWNER, 1 ether, 0);
        uint256 refund = _refund(_answerCall(0));
        _refund(_answerCall(1));
        vm.assertEq(PAYER.balance, 1 ether - refund);
        vm.assertEq(address(avs).balance, 0);
    }

    function test_theContractIsNoPayer() public {
        vm.expectPartialRevert(Fees.InvalidPayer.selector);
        PaidService(address(avs)).askFor{value: 1 ether}(address(avs));
    }

    function test_theSponsorshipCannotBeWithdrawnToAnother() public {
        vm.prank(OWNER);
        avs.sponsor{value: 1 ether}(1 ether);
        vm.assertFalse(_send(address(avs), abi.encodeCall(Fees.withdrawFeeCreditTo, PAYER), 1e6));
    }

    function test_aSenderThatRefusesTheTransferIsCreditedAndPaidOnce() public {
        Wallet wallet = new Wallet();
        _list(address(wallet));
        _ask(PAYER, 1 ether, 0);
        bytes[] memory calls = new bytes[](1);
        calls[0] = _answerCall(_ask(PAYER, 1 ether, 0));
        wallet.forward(address(avs), calls);
        uint256 credit = avs.credits(address(wallet));
        vm.assertTrue(credit > 0 && credit == 1 ether - PAYER.balance);
        avs.withdraw(address(wallet));
        vm.assertEq(address(wallet).balance, credit);
        vm.assertEq(address(avs).balance, 1 ether);
    }

    function test_aPayerThatRevertsBlocksNothingAndKeepsItsCredit() public {
        vm.etch(PAYER, BURNS_GAS);
        uint256 refund = _refund(_answerCall(_ask(PAYER, 1 ether, 0)));
        vm.expectPartialRevert(Fees.WithdrawalFailed.selector);
        avs.withdraw{gas: 1e6}(PAYER);
        vm.assertEq(avs.credits(PAYER), 1 ether - refund);
    }

    function test_theFeeReturnsOnlyAfterTheLastSecondAndTheQuestionStaysUnanswered() public {
        AvsBase.Question memory first = questionOf(avs, _ask(PAYER, 1 ether, 0));
        AvsBase.Question memory second = questionOf(avs, _ask(address(0xB0B01), 1 ether, 0));
        vm.warp(first.deadline);
        vm.expectPartialRevert(Fees.ResponseWindowOpen.selector);
        avs.reclaim(first);
        answer(avs, 1, "", 100);
        vm.warp(first.deadline + 1);
        vm.expectPartialRevert(AvsBase.AlreadyAnswered.selector);
        avs.reclaim(second);
        avs.reclaim(first);
        vm.assertEq(PAYER.balance, 1 ether);
        vm.expectPartialRevert(Fees.NothingToReclaim.selector);
        avs.reclaim(first);
        vm.expectPartialRevert(AvsBase.ResponseWindowClosed.selector);
        answer(avs, 0, "", 100);
        vm.assertFalse(avs.isAnswered(0));
    }

    function test_theOwnerKeepsTheNonrefundablePartUnlessAListedSenderAnswers() public {
        vm.prank(OWNER);
        avs.setFeePrices(Fees.FeePrices(0, 0, 0, 7));
        _setTerms(1_000_000, 0, 0);
        uint256 refund = _refund(_answerCall(_ask(PAYER, 1 ether, 0)));
        vm.assertTrue(_send(CONSUMER, _answerCall(_ask(PAYER, 1 ether, 0)), 1e6));
        AvsBase.Question memory question = questionOf(avs, _ask(PAYER, 1 ether, 0));
        vm.prank(OWNER);
        avs.setFeePrices(Fees.FeePrices(0, 0, 0, 1 ether));
        vm.warp(question.deadline + 1);
        avs.reclaim(question);
        vm.assertEq(avs.credits(OWNER), 14);
        vm.assertEq(PAYER.balance, 3 ether - refund - 14);
    }

    function test_pricesApplyOnlyToTheBytesBeyondThoseThatFeeCovers() public {
        uint256 fee = avs.fee(0);
        vm.assertEq(avs.feeForRequest(0, 60_000), fee);
        vm.prank(OWNER);
        avs.setFeePrices(Fees.FeePrices(64, 5000, 3, 7));
        vm.assertEq(avs.fee(0), fee);
        vm.assertEq(avs.feeForRequest(0, 1026), fee + 2 * (64 * 22 gwei + 3));
    }

    function test_aCreditHasAnEvent() public {
        vm.etch(PAYER, BURNS_GAS);
        bytes memory data = _answerCall(_ask(PAYER, 1 ether, 0));
        vm.expectEmit(true, false, false, false);
        emit Fees.FeeCredited(PAYER, 0);
        _send(SENDER, data, 3e6);
    }

    function test_anEarlierDeadlineCannotBeClaimed() public {
        AvsBase.Question memory question = questionOf(avs, _ask(PAYER, 1 ether, 0));
        question.deadline = 0;
        vm.expectPartialRevert(AvsBase.UnknownRequest.selector);
        avs.reclaim(question);
    }

    function test_sponsoredQuestionsStayWithinTheDailyLimit() public {
        uint128 fee = uint128(avs.fee(0));
        vm.prank(OWNER);
        avs.sponsor{value: 1 ether}(fee);
        uint256 refund = _refund(_answerCall(avs.askSponsored()));
        vm.expectPartialRevert(Fees.SponsorshipExhausted.selector);
        avs.askSponsored();
        vm.expectPartialRevert(Fees.InsufficientFee.selector);
        avs.ask(address(0), 0);
        vm.expectPartialRevert(Fees.WithdrawalFailed.selector);
        avs.withdraw(address(avs));
        vm.warp(block.timestamp + 1 days);
        avs.askSponsored();
        vm.prank(OWNER);
        avs.sponsor(0);
        vm.assertEq(avs.credits(OWNER), 1 ether - refund - fee);
    }

    function test_onlyTheOwnerAdministersAlsoBehindAProxy() public {
        avs = PaidService(address(new Proxy(address(avs))));
        bytes[5] memory calls = [
            abi.encodeCall(Fees.setRefundable, (SENDER, true)),
            abi.encodeCall(Fees.setTerms, avs.terms()),
            abi.encodeCall(Fees.setFeePrices, avs.feePrices()),
            abi.encodeCall(Fees.sponsor, 1),
            abi.encodeCall(Fees.transferOwnership, PAYER)
        ];
        for (uint256 i = 0; i < calls.length; i++) {
            vm.assertTrue(!_send(PAYER, calls[i], 1e6) && _send(OWNER, calls[i], 1e6));
        }
        bytes32 slot = keccak256(abi.encode(uint256(keccak256("eigenshift.storage.Fees")) - 1)) >> 8 << 8;
        vm.assertEq(uint256(vm.load(address(avs), bytes32(uint256(slot) + 1))), uint160(PAYER));
        vm.assertTrue(avs.owner() == PAYER && !_send(OWNER, calls[0], 1e6));
    }

    function test_anEstimateAtPriceZeroSufficesAtAnyPrice(bool batched, bool exhausts) public {
        _ask(PAYER, 1 ether, 0);
        _ask(PAYER, 1 ether, 0);
        _assertEstimateHolds(batched ? _batchCall(0, new bytes[](2)) : _answerCall(1), exhausts ? 1e18 : 1 gwei);
    }

    function test_anEstimateSufficesIfTheConsumerThenBurnsItsGas() public {
        _setTerms(1_000_000, 0, 7);
        vm.etch(PAYER, BURNS_GAS);
        _assertEstimateHolds(_answerCall(_ask(PAYER, 1 ether, 500_000)), 1 gwei);
    }

    function test_aPaidCallbackMayFill45NewSlotsUnderAmsterdam() public {
        _ask(PAYER, 1 ether, 45 * 110_020);
        vm.expectPartialRevert(AvsBase.CallbackGasTooHigh.selector);
        avs.ask(CONSUMER, 5_000_001);
    }

    function test_aCallbackLeavesTheGasOfTwoNewCreditsAndANewAccountUnderAmsterdam() public {
        bytes memory data = _answerCall(_ask(PAYER, 1 ether, 100_000));
        vm.assertFalse(_send(SENDER, data, 100_000 + 2 * 110_020 + 183_600 + 100_000));
        vm.assertTrue(_send(SENDER, data, 1e6));
    }

    /// @dev Bisects like `eth_estimateGas`, and then sends with exactly that limit.
    function _assertEstimateHolds(bytes memory data, uint256 baseFee) private {
        _setPrices(0, 0);
        uint256 high = 1 << 21;
        for (uint256 low = 0; low + 1 < high;) {
            uint256 middle = (low + high) / 2;
            try this.simulate(data, middle) {}
            catch (bytes memory reason) {
                if (reason.length == 0) low = middle;
                else high = middle;
            }
        }
        _setPrices(baseFee, 1);
        vm.etch(CONSUMER, BURNS_GAS);
        vm.assertTrue(_send(SENDER, data, high) && avs.isAnswered(avs.count() - 1));
    }

    /// @dev Always reverts, to undo the call. The revert data is empty if the call failed.
    function simulate(bytes calldata data, uint256 limit) external {
        require(_send(SENDER, data, limit));
        revert("succeeded");
    }

    function _setTerms(uint32 answerGas, uint56 dataFee, uint72 premium) private {
        vm.prank(OWNER);
        avs.setTerms(Fees.Terms(answerGas, 1 gwei, 2 gwei, dataFee, premium));
    }

    function _refund(bytes memory data) private returns (uint256) {
        uint256 before = SENDER.balance;
        vm.assertTrue(_send(SENDER, data, 3e6));
        return SENDER.balance - before;
    }
}

/// @dev Each call is a transaction of its own, with cold storage.
/// forge-config: default.isolate = true
contract RefundGasTest is FeesKit {
    event log_named_uint(string key, uint256 value);

    function setUp() public {
        _list(SENDER);
        vm.deal(SENDER, 1 ether);
        vm.etch(CONSUMER, BURNS_GAS);
    }

    /// @dev The figures of docs/teams/fees.md: what each way to deliver an answer adds to the event alone.
    function test_aCallbackThatUpdatesASlotIsCheaperThanStoringTheAnswer() public {
        this.transact(address(avs), _answerCall(_ask(PAYER, 1 ether, 0)));
        uint256 eventGas = this.transact(address(avs), _answerCall(_ask(PAYER, 1 ether, 0)));
        vm.etch(CONSUMER, address(new LatestConsumer()).code);
        uint256 fillingGas = this.transact(address(avs), _answerCall(_ask(PAYER, 1 ether, 50_000))) - eventGas;
        uint256 updatingGas = this.transact(address(avs), _answerCall(_ask(PAYER, 1 ether, 50_000))) - eventGas;
        avs = new StoringService(checker, OWNER);
        _list(SENDER);
        _ask(PAYER, 1 ether, 0);
        uint256 storingGas = this.transact(address(avs), _answerCall(_ask(PAYER, 1 ether, 0))) - eventGas;
        emit log_named_uint("storing", storingGas);
        emit log_named_uint("a callback that fills a slot", fillingGas);
        emit log_named_uint("a callback that updates a slot", updatingGas);
        vm.assertTrue(updatingGas < storingGas && storingGas < fillingGas);
    }

    function test_aSingleAnswer() public {
        _assertCovers(_answerCall(_ask(PAYER, 1 ether, 0)), 1);
    }

    function test_aFinalityBatchOfOneIsRefundedAsExactlyAsASingleAnswer() public {
        _assertCovers(_batchCall(_ask(PAYER, 1 ether, 0), new bytes[](1)), 1);
        bytes memory data = _batchCall(_ask(PAYER, 1 ether, 0), new bytes[](1));
        vm.roll(10_000);
        _assertCovers(data, 1);
        _assertCovers(_batchCall(_ask(CONSUMER, 1 ether, 300_000), new bytes[](1)), 1);
    }

    function test_theCallForAnOldBlockHashIsRefunded() public {
        bytes memory data = _answerCall(_ask(PAYER, 1 ether, 0));
        vm.roll(1000);
        installBlockHashHistory(1, keccak256("block"));
        _assertCovers(data, 1);
    }

    function test_loggedCertificates() public {
        avs = new LoggingService(checker, OWNER);
        _list(SENDER);
        _assertCovers(_answerCall(_ask(PAYER, 1 ether, 0)), 1);
        _assertCovers(_batchCall(_ask(PAYER, 1 ether, 0), new bytes[](1)), 1);
        for (uint256 i = 0; i < 16; i++) {
            _ask(PAYER, 1 ether, 0);
        }
        _assertCovers(_batchCall(2, new bytes[](16)), 16);
    }

    function test_anAnswerWithACallbackForAContract() public {
        _assertCovers(_answerCall(_ask(CONSUMER, 1 ether, 300_000)), 1);
    }

    function test_aFailedCallbackAloneAndInABatch() public {
        _assertCovers(_answerCall(_ask(PAYER, 1 ether, 300_000)), 1);
        for (uint256 i = 0; i < 16; i++) {
            _ask(PAYER, 1 ether, 50_000);
        }
        _assertCovers(_batchCall(1, new bytes[](16)), 16);
        vm.assertTrue(avs.hasFailedCallback(0) && avs.hasFailedCallback(16));
    }

    function test_aContractThatHasACredit() public {
        this.transact(address(avs), _answerCall(_ask(CONSUMER, 1 ether, 0)));
        _assertCovers(_answerCall(_ask(CONSUMER, 1 ether, 0)), 1);
    }

    function test_aBatch() public {
        for (uint160 i = 0; i < 16; i++) {
            _ask(address(uint160(PAYER) + i), 1 ether, i % 4 == 0 ? 50_000 : 0);
        }
        _assertCovers(_batchCall(0, new bytes[](16)), 16);
    }

    function test_aBatchOfOnePayer() public {
        for (uint256 i = 0; i < 16; i++) {
            _ask(CONSUMER, 1 ether, 0);
        }
        _assertCovers(_batchCall(0, new bytes[](16)), 16);
    }

    function test_aBatchOfOneWallet() public {
        for (uint256 i = 0; i < 16; i++) {
            _ask(PAYER, 1 ether, 0);
        }
        _assertCovers(_batchCall(0, new bytes[](16)), 16);
    }

    function test_aBatchOfAPayerWithoutCodeThatRefusesEther() public {
        // The precompile for pairings needs more than a transfer's 2,300 gas.
        avs.askFor{value: 1 ether}(address(8));
        avs.askFor{value: 1 ether}(address(8));
        uint256 used = this.transact(address(avs), _batchCall(0, new bytes[](2)));
        vm.assertLe(used, (SENDER.balance - 1 ether) / 1 gwei);
        vm.assertEq(avs.credits(address(8)) + SENDER.balance, 3 ether);
    }

    function test_multicallEarnsNothingWithAnswers() public {
        _assertEarnsNothing(abi.encodeCall(Multicall.multicall, _answerCalls()));
    }

    function test_multicallEarnsNothingWithSharedPadding() public {
        bytes[] memory calls = _answerCalls();
        bytes memory offsets;
        bytes memory bodies;
        for (uint256 i = 0; i < calls.length; i++) {
            // Each call reaches to the end of the calldata.
            uint256 length = (calls.length - i) * (32 + calls[i].length) - 32 + 3000;
            offsets = abi.encodePacked(offsets, 32 * calls.length + bodies.length);
            bodies = abi.encodePacked(bodies, length, calls[i]);
        }
        bytes memory head = abi.encodeWithSelector(Multicall.multicall.selector, 32, calls.length);
        _assertEarnsNothing(bytes.concat(head, offsets, bodies, new bytes(3000)));
    }

    function test_multicallEarnsNothingWithBatches() public {
        bytes[] memory calls = new bytes[](8);
        for (uint256 i = 0; i < calls.length; i++) {
            calls[i] = _batchCall(_ask(PAYER, 1 ether, 0), new bytes[](1));
        }
        _assertEarnsNothing(abi.encodeCall(Multicall.multicall, calls));
    }

    function test_multicallEarnsNothingInsideABatch() public {
        bytes[] memory calls = new bytes[](1);
        calls[0] = abi.encodeCall(Multicall.multicall, _answerCalls());
        _assertEarnsNothing(_batchOfCalls(calls));
    }

    function test_repeatedSponsoredQuestionsEarnNothing() public {
        vm.deal(OWNER, 1 ether);
        vm.prank(OWNER);
        avs.sponsor{value: 1 ether}(1 ether);
        bytes[] memory calls = new bytes[](8);
        for (uint256 i = 0; i < calls.length; i++) {
            calls[i] = abi.encodeCall(PaidService.askSponsored, ());
        }
        _assertEarnsNothing(abi.encodeCall(Multicall.multicall, calls));
        _assertEarnsNothing(_batchOfCalls(calls));
    }

    function test_aDelegatedSenderEarnsNothing() public {
        bytes memory data = abi.encodeCall(Wallet.forward, (address(avs), _answerCalls()));
        vm.etch(SENDER, abi.encodePacked(hex"ef0100", new Wallet()));
        uint256 used = this.transact(SENDER, data);
        vm.assertTrue(avs.credits(SENDER) > 0);
        vm.assertLe(avs.credits(SENDER) / 1 gwei, used);
    }

    function test_paddingEarnsNothing() public {
        _assertCovers(bytes.concat(_answerCall(_ask(PAYER, 1 ether, 0)), new bytes(3000)), 1);
    }

    function test_paddingABatchEarnsNothing() public {
        _assertCovers(bytes.concat(_batchCall(_ask(PAYER, 1 ether, 0), new bytes[](1)), new bytes(3000)), 1);
    }

    function test_wrappingCallsEarnsNothing() public {
        Wallet wallet = new Wallet();
        _list(address(wallet));
        bytes[] memory calls = _answerCalls();
        uint256 used = this.transact(address(wallet), abi.encodeCall(Wallet.forward, (address(avs), calls)));
        vm.assertTrue(avs.credits(address(wallet)) > 0);
        vm.assertLe(avs.credits(address(wallet)) / 1 gwei, used);
    }

    /// @dev Returns the gas that a receipt would show. Foundry resets the gas price for each isolated call.
    function transact(address target, bytes memory data) external returns (uint256 used) {
        _setPrices(0, 1 gwei);
        vm.prank(SENDER, SENDER);
        (bool succeeded,) = target.call(data);
        Vm.Gas memory gas = vm.lastCallGas();
        require(succeeded);
        used = 21_000 + gas.used;
        for (uint256 i = 0; i < data.length; i++) {
            used += data[i] == 0 ? 4 : 16;
        }
        used -= uint64(gas.refunded) < used / 5 ? uint64(gas.refunded) : used / 5;
    }

    function _answerCalls() private returns (bytes[] memory calls) {
        calls = new bytes[](8);
        for (uint256 i = 0; i < calls.length; i++) {
            calls[i] = _answerCall(_ask(PAYER, 1 ether, 0));
        }
    }

    /// @dev Any signed batch lets its sender choose the calls.
    function _batchOfCalls(bytes[] memory calls) private returns (bytes memory) {
        bytes32[] memory digests;
        bytes memory proof = certify(avs.batchDigest(0, digests), 0, 100);
        return abi.encodeCall(Fees.submitBatch, (0, hex"00", digests, proof, calls));
    }

    function _assertEarnsNothing(bytes memory data) private {
        uint256 before = SENDER.balance;
        uint256 used = this.transact(address(avs), data);
        vm.assertTrue(SENDER.balance > before + used * 0.5 gwei);
        vm.assertLe((SENDER.balance - before) / 1 gwei, used);
    }

    function _assertCovers(bytes memory data, uint256 answers) private {
        uint256 before = SENDER.balance;
        uint256 used = this.transact(address(avs), data);
        uint256 refunded = (SENDER.balance - before) / 1 gwei;
        emit log_named_uint("used", used);
        emit log_named_uint("refunded", refunded);
        vm.assertLe(used, refunded);
        vm.assertLe(refunded, used + answers * 600);
    }
}
