// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {AvsBase, ICertificateChecker} from "./AvsBase.sol";

/// @title Escrows a fee for each question, and refunds the gas of its answer
/// @notice Inherit this contract instead of `AvsBase`, and make the function that asks `payable`. The answer refunds
/// its sender, credits the premium to the owner, and returns the rest to the payer. Without an answer, `reclaim`
/// returns everything.
/// @dev Invariant: `reserved()` is the sum of all escrows and credits, and the balance covers it. A proxy needs no
/// initializer.
abstract contract Fees is AvsBase {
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
    }

    /// @notice The sender of an answer got `amount` wei, as a transfer or else as a credit.
    event Refunded(uint32 indexed index, address indexed sender, uint256 amount);
    /// @notice The question expired, and its payer got the fee back, as a transfer or else as a credit.
    event Reclaimed(uint32 indexed index, address indexed payer, uint256 amount);
    event Withdrawn(address indexed account, uint256 amount);
    event RefundableSet(address indexed sender, bool refundable);
    event TermsSet(Terms terms);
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
    /// @notice The account refuses ether. It keeps its credit.
    error WithdrawalFailed(address account);
    /// @notice `answerGas` must be at least 21,000, and `minGasPrice` at least 1.
    error InvalidTerms();
    /// @notice Only the owner may call this function.
    error NotOwner(address caller);
    /// @notice The zero address cannot own a contract.
    error ZeroOwner();

    bytes32 private constant FEES_SLOT = 0x9f91c3b576426a823a4c43520b575ccf10c02c3c9e89f59954764d0f4cdcce00;
    uint256 private constant INTRINSIC_GAS = 21_000;
    /// @dev A transfer to a warm account, less the stipend that it returns.
    uint256 private constant TRANSFER_GAS = 6800;
    /// @dev What an answer uses outside the measurement, without the change, less the EVM's refund for two cleared slots.
    uint256 private constant UNMEASURED_GAS = 1900;
    /// @dev What a batch uses outside the measurements: once, and again for each call.
    uint256 private constant BATCH_GAS = 2000;
    /// @dev Covers the end of an answer with three new credits, and `AvsBase`'s own margin for the callback.
    uint256 private constant SETTLEMENT_GAS = 130_000;

    address private immutable _firstOwner;

    bool private transient _isSponsored;
    uint32 private transient _batchCalls;
    uint32 private transient _batchCallBytes;
    uint64 private transient _batchCalldataGas;
    /// @dev Until the first call, the gas left when the batch began, plus the intrinsic gas. Then, how much was used.
    uint64 private transient _batchGas;
    /// @dev The running call's part of the batch's gas. Zero outside a batch.
    uint256 private transient _batchShare;

    modifier onlyOwner() {
        if (msg.sender != owner()) revert NotOwner(msg.sender);
        _;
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
        Escrow memory escrow = _release(question.index);
        if (escrow.amount == 0) revert NothingToReclaim(question.index);
        emit Reclaimed(question.index, escrow.payer, escrow.amount);
        _payPayer(escrow.payer, escrow.amount);
    }

    /// @notice Sends an account its credit. Anybody may call it, so a running node's account needs no transaction.
    function withdraw(address account) external {
        if (account == address(this)) revert WithdrawalFailed(account);
        uint256 amount = credits(account);
        _debit(account, amount);
        emit Withdrawn(account, amount);
        // Without an amount, anybody could make this contract call any address.
        if (amount != 0 && !_transfer(account, amount, gasleft())) revert WithdrawalFailed(account);
    }

    /// @notice Lists or unlists a sender. If everybody got refunds, copying a pending answer would cost nothing.
    function setRefundable(address sender, bool refundable) external onlyOwner {
        _feesStorage().refundable[sender] = refundable;
        emit RefundableSet(sender, refundable);
    }

    /// @notice Sets the terms of new questions. Open questions keep theirs.
    function setTerms(Terms calldata newTerms) external onlyOwner {
        if (newTerms.answerGas < INTRINSIC_GAS || newTerms.minGasPrice == 0) revert InvalidTerms();
        FeesStorage storage state = _feesStorage();
        state.terms[++state.termsId] = newTerms;
        emit TermsSet(newTerms);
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

    /// @dev Notes what the batch's answers share. `_runBatchCall` divides it.
    function submitBatch(
        uint32 referenceBlock,
        bytes calldata quorumNumbers,
        bytes32[] calldata digests,
        bytes calldata proof,
        bytes[] calldata calls
    ) public override {
        _measureBatch(calls);
        super.submitBatch(referenceBlock, quorumNumbers, digests, proof, calls);
    }

    /// @notice Returns the least that a question must pay in this block. It covers a doubling of the base fee. All that
    /// is sent is escrowed, and the unused part is returned, so send more if the base fee may rise first.
    /// @dev Some endpoints run an `eth_call` without a gas price at a base fee of zero. Give the call a gas price.
    function fee(uint32 callbackGas) public view returns (uint256) {
        Terms memory current = terms();
        uint256 price = 2 * block.basefee + current.maxTip;
        if (price < current.minGasPrice) price = current.minGasPrice;
        return (uint256(current.answerGas) + callbackGas) * price + current.dataFee + current.premium;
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
        return _feesStorage().reserved;
    }

    /// @dev Asks at the expense of the owner's sponsorship, as for a scheduled question. Restrict who may call it, or when.
    function _askSponsored(bytes memory request) internal returns (uint32) {
        _isSponsored = true;
        return _ask(request);
    }

    /// @dev Returns who gets the change, and how much of `msg.value` pays for this question.
    function _payment(Question memory) internal virtual returns (address payer, uint256 amount) {
        return (msg.sender, msg.value);
    }

    /// @dev The terms until the owner sets others. They must be valid for `setTerms`.
    function _defaultTerms() internal view virtual returns (Terms memory) {
        return Terms({answerGas: 1_000_000, minGasPrice: 5 gwei, maxTip: 2 gwei, dataFee: 0, premium: 0});
    }

    function _afterAsk(Question memory question) internal virtual override {
        uint256 needed = fee(question.callbackGas);
        (address payer, uint256 amount) = _isSponsored ? _drawSponsorship(needed) : _payment(question);
        if (amount < needed) revert InsufficientFee(amount, needed);
        if (amount > type(uint72).max) revert FeeTooHigh(amount);
        _requireReceived(amount);
        _reserve(amount);
        FeesStorage storage state = _feesStorage();
        // forge-lint: disable-next-line(unsafe-typecast)
        state.escrows[question.index] = Escrow({payer: payer, amount: uint72(amount), termsId: state.termsId});
    }

    /// @dev Gas is estimated at another price than the transaction's, often zero. So no branch depends on the price, and
    /// both refund and change are at least 1 wei: a transfer of nothing would need less gas.
    function _afterAnswer(Question calldata question, uint256 startGas) internal virtual override {
        Escrow memory escrow = _release(question.index);
        // The question was asked before an upgrade added fees.
        if (escrow.amount == 0) return;
        Terms memory agreed = _terms(escrow.termsId);
        if (agreed.premium != 0) _credit(owner(), agreed.premium);
        uint256 change = escrow.amount - agreed.premium;
        if (isRefundable(msg.sender)) {
            uint256 gasUsed = _sharedGas() + _changeGas(escrow.payer) + UNMEASURED_GAS + startGas;
            gasUsed = _min(gasUsed - gasleft(), uint256(agreed.answerGas) + question.callbackGas);
            uint256 cost = gasUsed * _min(tx.gasprice, block.basefee + agreed.maxTip) + agreed.dataFee;
            uint256 refund = _min(cost + 1, change - 1);
            change -= refund;
            emit Refunded(question.index, msg.sender, refund);
            if (!_transfer(msg.sender, refund, 0)) _credit(msg.sender, refund);
        }
        _payPayer(escrow.payer, change);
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
        uint256 needed = uint256(question.callbackGas) * 64 / 63 + SETTLEMENT_GAS + 4 * msg.data.length;
        if (gasleft() < needed) revert InsufficientCallbackGas(needed);
    }

    /// @dev The calls share the signature check equally, and the calldata by their sizes. Failed calls' shares are lost.
    function _runBatchCall(uint256 position, bytes calldata data) internal override returns (bool succeeded) {
        if (position == 0) _batchGas -= uint64(gasleft());
        _batchShare = BATCH_GAS + _batchGas / _batchCalls + _batchCalldataGas * data.length / _batchCallBytes;
        succeeded = super._runBatchCall(position, data);
        _batchShare = 0;
    }

    function _measureBatch(bytes[] calldata calls) private {
        bool isTransaction = _isTransaction();
        // forge-lint: disable-next-line(unsafe-typecast)
        _batchGas = uint64(gasleft() + BATCH_GAS + (isTransaction ? INTRINSIC_GAS : 0));
        _batchCalldataGas = uint64(isTransaction ? _calldataGas() : 0);
        _batchCalls = uint32(calls.length);
        uint32 callBytes = 1;
        for (uint256 i = 0; i < calls.length; i++) {
            callBytes += uint32(calls[i].length);
        }
        _batchCallBytes = callBytes;
    }

    /// @dev Returns this answer's part of the gas that was spent before `answer` began.
    function _sharedGas() private returns (uint256 share) {
        share = _batchShare;
        if (share != 0) _batchShare = 0;
        else if (_isTransaction()) share = INTRINSIC_GAS + _calldataGas();
    }

    /// @dev Whether the sender has paid intrinsic gas and calldata for this very call. A contract, or an account that
    /// delegates to one (EIP-7702), can make many calls in a transaction, and pads their calldata almost for free.
    function _isTransaction() private view returns (bool) {
        return msg.sender == tx.origin && msg.sender.code.length == 0;
    }

    /// @dev 4 gas for a zero byte, and 16 for any other. A flat rate would make padding with zeros profitable.
    function _calldataGas() private pure returns (uint256) {
        uint256 nonzeroBytes;
        assembly ("memory-safe") {
            let ones := div(not(0), 0xff)
            let lowBits := mul(ones, 0x7f)
            for { let offset := 0 } lt(offset, calldatasize()) { offset := add(offset, 32) } {
                let word := calldataload(offset)
                // Each byte of `flags` is 1 if that byte of `word` is not zero. The product sums them in its top byte.
                let flags := and(shr(7, or(word, add(and(word, lowBits), lowBits))), ones)
                nonzeroBytes := add(nonzeroBytes, shr(248, mul(flags, ones)))
            }
        }
        return 4 * msg.data.length + 12 * nonzeroBytes;
    }

    /// @dev What `_payPayer` will use.
    function _changeGas(address payer) private view returns (uint256) {
        if (payer.code.length == 0) return TRANSFER_GAS;
        return credits(payer) == 0 ? 21_000 : 1000;
    }

    /// @dev A contract always gets a credit. Otherwise it could accept a transfer in the estimate, and refuse it on chain.
    function _payPayer(address payer, uint256 amount) private {
        if (payer.code.length != 0 || !_transfer(payer, amount, 0)) _credit(payer, amount);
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

    /// @dev Keeps a `msg.value` that is counted twice from being paid out of other people's escrows.
    function _requireReceived(uint256 amount) private view {
        if (address(this).balance < reserved() + amount) revert PaymentNotReceived(amount);
    }

    function _release(uint32 index) private returns (Escrow memory escrow) {
        FeesStorage storage state = _feesStorage();
        escrow = state.escrows[index];
        delete state.escrows[index];
        state.reserved -= escrow.amount;
    }

    function _credit(address account, uint256 amount) private {
        _feesStorage().credits[account] += amount;
        _reserve(amount);
    }

    function _debit(address account, uint256 amount) private {
        FeesStorage storage state = _feesStorage();
        state.credits[account] -= amount;
        // forge-lint: disable-next-line(unsafe-typecast)
        state.reserved -= uint128(amount);
    }

    /// @dev `amount` is part of the balance, which is far below 2^128 wei.
    function _reserve(uint256 amount) private {
        FeesStorage storage state = _feesStorage();
        // forge-lint: disable-next-line(unsafe-typecast)
        state.reserved += uint128(amount);
        state.isUsed = true;
    }

    /// @dev The recipient gets `gasLimit`, plus the EVM's stipend of 2,300, which cannot change storage.
    function _transfer(address recipient, uint256 amount, uint256 gasLimit) private returns (bool succeeded) {
        assembly ("memory-safe") {
            succeeded := call(gasLimit, recipient, amount, 0, 0, 0, 0)
        }
    }

    function _terms(uint24 id) private view returns (Terms memory) {
        if (id == 0) return _defaultTerms();
        return _feesStorage().terms[id];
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
