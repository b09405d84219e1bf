// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {AvsBase, ICertificateChecker} from "./AvsBase.sol";
import {ReceiptMeter} from "./ReceiptMeter.sol";

/// @title Escrows a fee for each question, and refunds the gas of its answer
/// @notice Inherit this contract instead of `AvsBase`, and make the function that asks `payable`. The answer refunds
/// its sender, credits the premium to the owner, and returns the rest to the payer. Without an answer, `reclaim`
/// returns all but the nonrefundable part.
/// @dev Invariant: `reserved()` is the sum of all escrows and credits, and the balance covers it. A proxy needs no
/// initializer.
abstract contract Fees is AvsBase, ReceiptMeter {
    /// @param answerGas the most gas that is refunded for an answer, without its callback
    /// @param minGasPrice the lowest price that a fee assumes, in wei per gas
    /// @param maxTip the highest priority fee that is refunded, in wei per gas
    /// @param dataFee added to each refund, in wei, for a rollup's L1 data fee
    /// @param premium what the owner earns for each answer, in wei
    struct Terms {
        uint32 answerGas;
        uint48 minGasPrice;
        uint48 maxTip;
        uint56 dataFee;
        uint72 premium;
    }

    /// @notice Further terms, which are zero until the owner sets them. A request's first 1,024 bytes are not priced.
    /// @param gasPerByte added to `answerGas` for each byte of the request
    /// @param extraGas added to the gas of each refund, for costs that the contract cannot see
    /// @param dataFeePerByte added to `dataFee` for each byte of the request, in wei
    /// @param nonrefundable the wei of a fee that the owner keeps if no listed sender answers
    struct FeePrices {
        uint32 gasPerByte;
        uint32 extraGas;
        uint56 dataFeePerByte;
        uint72 nonrefundable;
    }

    /// @param change the wei that the sender and the payer divide
    /// @param measuredUntil the value of `gasleft()` up to which `gasUsed` counts
    struct FeeSettlement {
        uint256 change;
        uint256 maxGas;
        uint256 gasPrice;
        uint256 dataFee;
        uint256 gasUsed;
        uint256 measuredUntil;
    }

    struct Escrow {
        address payer;
        uint72 amount;
        uint24 termsId;
    }

    /// @dev `isUsed` keeps the slot of `reserved` from returning to zero, so that its gas cost is constant.
    /// @custom:storage-location erc7201:eigenshift.storage.Fees
    struct FeesStorage {
        uint128 reserved;
        uint24 termsId;
        bool isUsed;
        address owner;
        uint32 sponsoredDay;
        uint128 sponsoredToday;
        uint128 sponsoredPerDay;
        mapping(uint24 id => Terms) terms;
        mapping(uint32 index => Escrow) escrows;
        mapping(address account => uint256) credits;
        mapping(address sender => bool) refundable;
        mapping(uint24 id => FeePrices) prices;
    }

    /// @notice The sender of an answer or sponsored question got `amount` wei, as a transfer or else as a credit.
    event Refunded(uint32 indexed index, address indexed sender, uint256 amount);
    /// @notice The question expired, and its payer got the fee back, as a transfer or else as a credit.
    event Reclaimed(uint32 indexed index, address indexed payer, uint256 amount);
    /// @notice The account's credit has grown by `amount` wei. `withdraw` sends it.
    event FeeCredited(address indexed account, uint256 amount);
    event Withdrawn(address indexed account, uint256 amount);
    event RefundableSet(address indexed sender, bool refundable);
    event TermsSet(Terms terms);
    event FeePricesSet(FeePrices prices);
    event SponsorshipSet(uint256 balance, uint256 dailyLimit);
    event OwnershipTransferred(address indexed previousOwner, address indexed newOwner);

    /// @notice Send at least `needed` wei with the question. What the answer does not use is returned.
    error InsufficientFee(uint256 sent, uint256 needed);
    /// @notice An escrow holds less than 2^72 wei.
    error FeeTooHigh(uint256 sent);
    /// @notice The contract has not received this payment. To ask several questions in one call, override `_payment`.
    error PaymentNotReceived(uint256 amount);
    /// @notice The sponsorship's balance, or what is left of its daily limit, is below `needed`. See `sponsor`.
    error SponsorshipExhausted(uint256 needed);
    /// @notice The question can be answered until `deadline`, in unix seconds. Reclaim its fee afterwards.
    error ResponseWindowOpen(uint32 index, uint256 deadline);
    /// @notice The fee has been reclaimed already.
    error NothingToReclaim(uint32 index);
    /// @notice This recipient cannot take the ether, and the credit stays. Its holder can call `withdrawFeeCreditTo`.
    error WithdrawalFailed(address account);
    /// @notice `answerGas` must be at least 21,000, and `minGasPrice` at least 1.
    error InvalidTerms();
    /// @notice This contract cannot be a question's payer: the change would become sponsorship.
    error InvalidPayer();
    /// @notice Only the owner may call this function.
    error NotOwner(address caller);
    /// @notice The zero address cannot own a contract.
    error ZeroOwner();

    bytes32 private constant FEES_SLOT = 0x9f91c3b576426a823a4c43520b575ccf10c02c3c9e89f59954764d0f4cdcce00;
    uint256 private constant MIN_ANSWER_GAS = 21_000;
    /// @dev `fee` covers a request of this length under any prices.
    uint256 private constant UNPRICED_BYTES = 1024;
    /// @dev What an answer uses before and after the measurement, without its transfers or its payer's credit. It is
    /// computation, warm access and events, so forks leave it alone. It suffices without the optimizer.
    uint256 private constant UNMEASURED_GAS = 4200;
    uint256 private constant CREDIT_GAS = 2070;
    /// @dev What paying a batch's held change uses besides the transfer.
    uint256 private constant HELD_GAS = 400;
    /// @dev Warm access to a wallet's delegate, and the stipend that its code may use.
    uint256 private constant DELEGATE_GAS = 2400;
    /// @dev Covers the end of an answer under Amsterdam, and `AvsBase`'s own margin for the callback. The worst case has
    /// two new credits of 110,020 gas each, and a new account of 183,600 for the payer. Unused gas costs nothing.
    uint256 private constant SETTLEMENT_GAS = 520_000;
    /// @dev What `refundsAsker` uses outside its measurement, with the transfer.
    uint256 private constant ASK_REFUND_GAS = 12_000;
    uint256 private constant HELD_WEI = type(uint96).max;

    address private immutable _firstOwner;

    bool private transient _isSponsored;
    address private transient _namedPayer;
    /// @dev What a batch pays at its end, to save transfers: all refunds, and the change of one wallet that has asked
    /// repeatedly. Each has the account above `HELD_WEI`, and is zero outside a batch.
    uint256 private transient _heldRefunds;
    uint256 private transient _heldChange;

    modifier onlyOwner() {
        _requireFeesOwner();
        _;
    }

    /// @dev For an external function that calls `_askSponsored`. The sponsorship refunds its gas to a listed sender.
    modifier refundsAsker() {
        uint256 startGas = gasleft();
        uint32 index = count();
        _;
        if (count() > index && isRefundable(msg.sender)) _refundAsker(index, startGas);
    }

    /// @param checker must be deployed already
    /// @param firstOwner lists the senders, sets the terms, and earns the premium
    constructor(ICertificateChecker checker, address firstOwner) AvsBase(checker) {
        if (firstOwner == address(0)) revert ZeroOwner();
        _firstOwner = firstOwner;
        emit OwnershipTransferred(address(0), firstOwner);
    }

    /// @notice Returns the fee of an expired question to its payer. Anybody may call it. `isAnswered` stays false.
    /// @param question from the event `Asked`
    function reclaim(Question calldata question) external {
        _requireUnanswered(question);
        // forge-lint: disable-next-line(block-timestamp)
        if (block.timestamp <= question.deadline) revert ResponseWindowOpen(question.index, question.deadline);
        (address payer, uint256 amount, uint24 termsId,) = _release(question.index);
        if (amount == 0) revert NothingToReclaim(question.index);
        emit Reclaimed(question.index, payer, _returnFee(payer, amount, termsId));
    }

    /// @notice Sends an account its credit. Anybody may call it, so a running node's account needs no transaction.
    function withdraw(address account) external {
        _withdrawFeeCredit(account, account);
    }

    /// @notice Sends the caller's credit to another account. A contract without `receive` gets its change this way.
    function withdrawFeeCreditTo(address recipient) external {
        if (recipient == address(0) || recipient == address(this)) revert WithdrawalFailed(recipient);
        _withdrawFeeCredit(msg.sender, recipient);
    }

    /// @notice Lists or unlists a sender. If everybody got refunds, copying a pending answer would cost nothing.
    function setRefundable(address sender, bool refundable) external onlyOwner {
        _feesStorage().refundable[sender] = refundable;
        emit RefundableSet(sender, refundable);
    }

    /// @notice Sets the terms of new questions. Open questions keep theirs.
    function setTerms(Terms calldata newTerms) external onlyOwner {
        _setFeeTerms(newTerms, feePrices());
    }

    /// @notice Sets the prices of new questions. Open questions keep theirs.
    function setFeePrices(FeePrices memory prices) external onlyOwner {
        _setFeeTerms(terms(), prices);
    }

    /// @notice Adds the value to the balance that pays for `_askSponsored`, which is this contract's own credit.
    /// @param dailyLimit the most wei that such questions may escrow per day (UTC). Zero credits the balance to the owner.
    function sponsor(uint128 dailyLimit) external payable onlyOwner {
        _feesStorage().sponsoredPerDay = dailyLimit;
        _requireReceived(msg.value);
        _credit(address(this), msg.value);
        if (dailyLimit == 0) {
            uint256 balance = credits(address(this));
            _debit(address(this), balance);
            _credit(msg.sender, balance);
        }
        emit SponsorshipSet(credits(address(this)), dailyLimit);
    }

    /// @notice Makes `newOwner` the owner at once. The former owner keeps its credit.
    function transferOwnership(address newOwner) external onlyOwner {
        if (newOwner == address(0)) revert ZeroOwner();
        _feesStorage().owner = newOwner;
        emit OwnershipTransferred(msg.sender, newOwner);
    }

    /// @dev Notes what the batch's answers share, which `_runBatchCall` divides. Then pays what they have held back.
    function submitBatch(
        uint32 referenceBlock,
        bytes calldata quorumNumbers,
        bytes32[] calldata digests,
        bytes calldata proof,
        bytes[] calldata calls
    ) public override {
        _meterBatch(calls);
        _heldRefunds = uint256(uint160(msg.sender)) << 96;
        super.submitBatch(referenceBlock, quorumNumbers, digests, proof, calls);
        _meterBatchCallEnd();
        uint256 refunds = _heldRefunds & HELD_WEI;
        uint256 change = _heldChange;
        _heldRefunds = _heldChange = 0;
        if (refunds != 0) _payFeeSender(refunds);
        // forge-lint: disable-next-line(unsafe-typecast)
        if (change & HELD_WEI != 0) _payFeePayer(address(uint160(change >> 96)), change & HELD_WEI);
    }

    /// @notice Returns the least that a question must pay in this block. It covers a doubling of the base fee. All that
    /// is sent is escrowed, and the unused part is returned, so send more if the base fee may rise first.
    /// @dev Some endpoints run an `eth_call` without a gas price at a base fee of zero. Give the call a gas price.
    function fee(uint32 callbackGas) public view returns (uint256) {
        return feeForRequest(callbackGas, 0);
    }

    /// @notice Like `fee`, for a request whose encoding may be longer than 1,024 bytes.
    function feeForRequest(uint32 callbackGas, uint256 requestBytes) public view returns (uint256) {
        Terms memory current = terms();
        FeeSettlement memory most = _feeLimits(current, _feesStorage().termsId, callbackGas, requestBytes);
        uint256 price = 2 * block.basefee + current.maxTip;
        if (price < current.minGasPrice) price = current.minGasPrice;
        return most.maxGas * price + most.dataFee + current.premium;
    }

    /// @notice The most gas that a new question may request for its callback. The fee covers it.
    /// @dev The default fills 45 new storage slots under Amsterdam, at 110,020 gas each.
    function maxCallbackGas() public view virtual override returns (uint32) {
        return 5_000_000;
    }

    /// @notice Returns the prices of new questions.
    function feePrices() public view returns (FeePrices memory) {
        return _feesStorage().prices[_feesStorage().termsId];
    }

    /// @notice Returns the terms of new questions.
    function terms() public view returns (Terms memory) {
        return _terms(_feesStorage().termsId);
    }

    function owner() public view returns (address) {
        address stored = _feesStorage().owner;
        return stored == address(0) ? _firstOwner : stored;
    }

    function isRefundable(address sender) public view returns (bool) {
        return _feesStorage().refundable[sender];
    }

    /// @notice Returns the wei that `withdraw` would send to an account.
    function credits(address account) public view returns (uint256) {
        return _feesStorage().credits[account];
    }

    /// @notice Returns the wei that are held for a question. Zero once it is answered or reclaimed.
    function escrowed(uint32 index) public view returns (uint256) {
        return _feesStorage().escrows[index].amount;
    }

    /// @notice Returns the sum of all escrows and credits. Never spend this part of the balance.
    function reserved() public view returns (uint256) {
        return _feesStorage().reserved + (_heldRefunds & HELD_WEI) + (_heldChange & HELD_WEI);
    }

    /// @dev Asks at the expense of the owner's sponsorship, as for a scheduled question. Restrict who may call it, or when.
    function _askSponsored(bytes memory request) internal returns (uint32) {
        _isSponsored = true;
        return _ask(request);
    }

    /// @dev Like `_ask`, but `payer` gets the change, or the reclaimed fee. Offer it to callers that cannot receive
    /// ether, such as routers. Zero means the caller. An override of `_payment` must call `super` to keep it working.
    function _askWithPayer(address payer, bytes memory request, address consumer, uint32 callbackGas)
        internal
        returns (uint32 index)
    {
        if (payer == address(this)) revert InvalidPayer();
        address outer = _namedPayer;
        _namedPayer = payer;
        index = _ask(request, consumer, callbackGas);
        _namedPayer = outer;
    }

    /// @dev Returns who gets the change, and how much of `msg.value` pays for this question.
    function _payment(Question memory) internal virtual returns (address payer, uint256 amount) {
        payer = _namedPayer;
        if (payer == address(0)) return (msg.sender, msg.value);
        // A question that is asked from within this one has another payer.
        _namedPayer = address(0);
        return (payer, msg.value);
    }

    /// @dev The terms until the owner sets others. They must be valid for `setTerms`.
    function _defaultTerms() internal view virtual returns (Terms memory) {
        return Terms({answerGas: 1_000_000, minGasPrice: 5 gwei, maxTip: 2 gwei, dataFee: 0, premium: 0});
    }

    function _afterAsk(Question memory question) internal virtual override {
        uint256 needed = feeForRequest(question.callbackGas, question.request.length);
        (address payer, uint256 amount) = _isSponsored ? _drawSponsorship(needed) : _payment(question);
        if (amount < needed) revert InsufficientFee(amount, needed);
        if (amount > type(uint72).max) revert FeeTooHigh(amount);
        _requireReceived(amount);
        _changeFeesReserved(amount, 0);
        FeesStorage storage state = _feesStorage();
        state.isUsed = true;
        // forge-lint: disable-next-line(unsafe-typecast)
        state.escrows[question.index] = Escrow({payer: payer, amount: uint72(amount), termsId: state.termsId});
    }

    /// @dev Gas is estimated at another price than the transaction's, often zero. So no branch depends on the price, and
    /// both refund and change are at least 1 wei: a transfer of nothing would need less gas.
    function _afterAnswer(Question calldata question, uint256 startGas) internal virtual override {
        uint32 index = question.index;
        (address payer, uint256 amount, uint24 termsId, uint256 clearingGas) = _release(index);
        // The question was asked before an upgrade added fees.
        if (amount == 0) return;
        Terms memory agreed = _terms(termsId);
        if (agreed.premium != 0) {
            _credit(owner(), agreed.premium);
            amount -= agreed.premium;
        }
        if (!isRefundable(msg.sender)) {
            _returnFee(payer, amount, termsId);
            return;
        }
        FeeSettlement memory settlement = _feeLimits(agreed, termsId, question.callbackGas, question.request.length);
        settlement.change = amount;
        settlement.measuredUntil = startGas;
        if (question.consumer != address(0) && hasFailedCallback(index)) _meterRefilledSlot(clearingGas);
        emit Refunded(index, msg.sender, _settleFee(settlement, payer, _meterAnswer(clearingGas)));
    }

    /// @dev A consumer may use little gas in the estimate, and all of it on chain. The answer must still end, so an
    /// override should call `_requireSettlementGas` too.
    function _callbackData(Question calldata question, bytes calldata response)
        internal
        view
        virtual
        override
        returns (bytes memory data)
    {
        data = super._callbackData(question, response);
        _requireSettlementGas(question);
    }

    function _requireSettlementGas(Question calldata question) internal view {
        // The answer has settled the fee.
        if (msg.sig == this.redeliverCallback.selector) return;
        uint256 needed = uint256(question.callbackGas) * 64 / 63 + SETTLEMENT_GAS + 4 * msg.data.length;
        if (gasleft() < needed) revert InsufficientCallbackGas(needed);
    }

    function _runBatchCall(uint256 position, bytes calldata data) internal override returns (bool) {
        // The event's gas is shared among the batch's answers.
        if (position == 0) _logBatchCertificate();
        _meterBatchCall(position, data.length);
        return super._runBatchCall(position, data);
    }

    /// @dev Pays the sender and the payer. The first answer that holds back a payment is billed for its transfer.
    function _settleFee(FeeSettlement memory settlement, address payer, uint256 transferGas)
        private
        returns (uint256 refund)
    {
        unchecked {
            uint256 held = _heldRefunds;
            if (held == 0 || held >> 96 != uint160(msg.sender)) {
                refund = _payChange(settlement, payer, transferGas, transferGas);
                _payFeeSender(refund);
            } else {
                refund = _payChange(settlement, payer, transferGas, held & HELD_WEI == 0 ? transferGas : 0);
                _heldRefunds = held + refund;
            }
        }
    }

    /// @dev Gives the payer all but the refund. Whatever the payer can make expensive happens before the measurement ends.
    function _payChange(FeeSettlement memory settlement, address payer, uint256 transferGas, uint256 senderGas)
        private
        returns (uint256 refund)
    {
        unchecked {
            uint256 held = _heldChange;
            if (held != 0 && held >> 96 == uint160(payer)) {
                refund = _refundDue(settlement, senderGas + (held & HELD_WEI == 0 ? transferGas + HELD_GAS : 0));
                _heldChange = held + settlement.change - refund;
                return refund;
            }
            // The first transfer to an address creates its account.
            if (payer.codehash == 0 && _transfer(payer, 1, 0)) settlement.change--;
            uint256 change = settlement.change;
            if (_isFeeWallet(payer)) {
                // An account without code takes another transfer at the batch's end, or a credit if it has code by then.
                if (payer.code.length != 0) transferGas += DELEGATE_GAS;
                else if (held & HELD_WEI == 0 && _heldRefunds != 0) _heldChange = uint256(uint160(payer)) << 96;
                refund = _refundDue(settlement, senderGas + transferGas);
                if (_transfer(payer, change - refund, 0)) return refund;
                _heldChange = held;
            }
            mapping(address => uint256) storage all = _feesStorage().credits;
            all[payer] += change;
            refund = _refundDue(settlement, senderGas + CREDIT_GAS);
            all[payer] -= refund;
            _changeFeesReserved(change, refund);
            emit FeeCredited(payer, change - refund);
        }
    }

    /// @dev Measures up to here, and assumes `remainingGas` for the payments. A second call corrects the first.
    function _refundDue(FeeSettlement memory settlement, uint256 remainingGas) private returns (uint256) {
        unchecked {
            uint256 end = gasleft() - remainingGas - UNMEASURED_GAS;
            uint256 gasUsed = settlement.gasUsed += _meterGas(settlement.measuredUntil - end);
            settlement.measuredUntil = end;
            uint256 cost = _min(gasUsed, settlement.maxGas) * settlement.gasPrice + settlement.dataFee;
            return _min(cost + 1, settlement.change - 1);
        }
    }

    /// @dev Ends a question without a refund. Returns what its payer got.
    function _returnFee(address payer, uint256 amount, uint24 termsId) private returns (uint256 returned) {
        uint256 kept = _min(amount - 1, _feesStorage().prices[termsId].nonrefundable);
        if (kept != 0) _credit(owner(), kept);
        returned = amount - kept;
        _payFeePayer(payer, returned);
    }

    function _payFeePayer(address payer, uint256 amount) private {
        if (!_isFeeWallet(payer) || !_transfer(payer, amount, 0)) _credit(payer, amount);
    }

    function _payFeeSender(uint256 amount) private {
        if (!_transfer(msg.sender, amount, 0)) _credit(msg.sender, amount);
    }

    function _withdrawFeeCredit(address account, address recipient) private {
        if (account == address(this)) revert WithdrawalFailed(account);
        uint256 amount = credits(account);
        _debit(account, amount);
        emit Withdrawn(account, amount);
        // Without an amount, anybody could make this contract call any address.
        if (amount != 0 && !_transfer(recipient, amount, gasleft())) revert WithdrawalFailed(recipient);
    }

    /// @dev Whether a key controls the account. A contract always gets a credit, because it may not expect ether.
    function _isFeeWallet(address account) private view returns (bool isWallet) {
        assembly ("memory-safe") {
            extcodecopy(account, 0, 0, 32)
            isWallet := iszero(extcodesize(account))
            // An EIP-7702 delegation. The test of the delegate's size is always true, and makes its account warm.
            if eq(shr(232, mload(0)), 0xef0100) { isWallet := lt(extcodesize(shr(72, mload(0))), 0xffffffff) }
        }
    }

    /// @dev Fills in `maxGas`, `gasPrice`, `dataFee` and the extra `gasUsed`.
    function _feeLimits(Terms memory agreed, uint24 id, uint256 callbackGas, uint256 requestBytes)
        private
        view
        returns (FeeSettlement memory settlement)
    {
        FeePrices storage prices = _feesStorage().prices[id];
        settlement.gasUsed = prices.extraGas;
        settlement.dataFee = agreed.dataFee;
        unchecked {
            settlement.maxGas = callbackGas + agreed.answerGas;
            settlement.gasPrice = _min(tx.gasprice, block.basefee + agreed.maxTip);
        }
        if (requestBytes <= UNPRICED_BYTES) return settlement;
        uint256 pricedBytes = requestBytes - UNPRICED_BYTES;
        settlement.maxGas += pricedBytes * prices.gasPerByte;
        settlement.dataFee += pricedBytes * prices.dataFeePerByte;
    }

    function _setFeeTerms(Terms memory newTerms, FeePrices memory prices) private {
        if (newTerms.answerGas < MIN_ANSWER_GAS || newTerms.minGasPrice == 0) revert InvalidTerms();
        FeesStorage storage state = _feesStorage();
        uint24 id = ++state.termsId;
        state.terms[id] = newTerms;
        state.prices[id] = prices;
        emit TermsSet(newTerms);
        emit FeePricesSet(prices);
    }

    function _requireFeesOwner() private view {
        if (msg.sender != owner()) revert NotOwner(msg.sender);
    }

    function _drawSponsorship(uint256 amount) private returns (address, uint256) {
        _isSponsored = false;
        FeesStorage storage state = _feesStorage();
        uint32 day = uint32(block.timestamp / 1 days);
        // forge-lint: disable-next-line(block-timestamp)
        uint256 today = (day == state.sponsoredDay ? state.sponsoredToday : 0) + amount;
        if (today > state.sponsoredPerDay || amount > credits(address(this))) revert SponsorshipExhausted(amount);
        state.sponsoredDay = day;
        // forge-lint: disable-next-line(unsafe-typecast)
        state.sponsoredToday = uint128(today);
        _debit(address(this), amount);
        return (address(this), amount);
    }

    /// @dev Pays what the sponsorship has left, so that the question stands. As for an answer, no branch depends on the
    /// price.
    function _refundAsker(uint32 index, uint256 startGas) private {
        FeesStorage storage state = _feesStorage();
        Terms memory current = terms();
        uint256 limit = state.sponsoredPerDay;
        uint256 left = _min(limit - _min(limit, state.sponsoredToday), credits(address(this)));
        uint256 intrinsicGas = _meterClaim() ? MIN_ANSWER_GAS : 0;
        uint256 gasUsed = _min(_meterGas(intrinsicGas + ASK_REFUND_GAS + startGas - gasleft()), current.answerGas);
        uint256 refund = _min(gasUsed * _min(tx.gasprice, block.basefee + current.maxTip) + 1, left);
        if (refund == 0) return;
        _drawSponsorship(refund);
        emit Refunded(index, msg.sender, refund);
        _payFeeSender(refund);
    }

    /// @dev Keeps a `msg.value` that is counted twice from being paid out of other people's escrows.
    function _requireReceived(uint256 amount) private view {
        if (address(this).balance < reserved() + amount) revert PaymentNotReceived(amount);
    }

    /// @dev `clearingGas` is what the deletion has cost, which tells the chain's fork
    function _release(uint32 index)
        private
        returns (address payer, uint256 amount, uint24 termsId, uint256 clearingGas)
    {
        FeesStorage storage state = _feesStorage();
        Escrow storage escrow = state.escrows[index];
        payer = escrow.payer;
        amount = escrow.amount;
        termsId = escrow.termsId;
        assembly ("memory-safe") {
            clearingGas := gas()
            sstore(escrow.slot, 0)
            clearingGas := sub(clearingGas, gas())
        }
        _changeFeesReserved(0, amount);
    }

    function _credit(address account, uint256 amount) private {
        _feesStorage().credits[account] += amount;
        _changeFeesReserved(amount, 0);
        emit FeeCredited(account, amount);
    }

    function _debit(address account, uint256 amount) private {
        _feesStorage().credits[account] -= amount;
        _changeFeesReserved(0, amount);
    }

    /// @dev `reserved` is the low half of its slot. It contains `removed`, and the balance is far below 2^128 wei.
    function _changeFeesReserved(uint256 added, uint256 removed) private {
        assembly ("memory-safe") {
            sstore(FEES_SLOT, sub(add(sload(FEES_SLOT), added), removed))
        }
    }

    /// @dev The recipient gets `gasLimit`, plus the EVM's stipend of 2,300, which cannot change storage.
    function _transfer(address recipient, uint256 amount, uint256 gasLimit) private returns (bool succeeded) {
        assembly ("memory-safe") {
            succeeded := call(gasLimit, recipient, amount, 0, 0, 0, 0)
        }
    }

    function _terms(uint24 id) private view returns (Terms memory) {
        return id == 0 ? _defaultTerms() : _feesStorage().terms[id];
    }

    /// @dev Uses the same gas for all values.
    function _min(uint256 a, uint256 b) private pure returns (uint256 lower) {
        assembly ("memory-safe") {
            lower := xor(a, mul(xor(a, b), lt(b, a)))
        }
    }

    function _feesStorage() private pure returns (FeesStorage storage state) {
        assembly ("memory-safe") {
            state.slot := FEES_SLOT
        }
    }
}
