// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

/// @title Predicts the gas in the running transaction's receipt, and divides it among its answers
/// @dev Only for `Fees`. A receipt shows the gas that was spent, less the EVM's capped refund (EIP-3529), but at least
/// the calldata floor (EIP-7623). Cap and floor apply to the whole transaction, so each answer is billed what it adds to
/// the running total, however many calls the transaction makes. Related amounts share a transient slot, because each
/// access costs 100 gas. Their fields have 64 bits, and are listed from the highest.
abstract contract ReceiptMeter {
    /// @dev Changing a warm storage slot costs 2,900 gas before the fork Amsterdam, and 10,100 from then on (EIP-8038).
    uint256 private constant AMSTERDAM_WRITE_GAS = 10_000;
    /// @dev What a batch uses outside the measurements: once, and again for each call.
    uint256 private constant BATCH_GAS = 2750;
    uint256 private constant BATCH_CALL_GAS = 945;
    /// @dev What an ERC-1967 proxy uses besides copying calldata: for each call, and for its first, cold access.
    uint256 private constant PROXY_CALL_GAS = 700;
    uint256 private constant PROXY_COLD_GAS = 4900;

    address private immutable _implementation = address(this);

    bool private transient _isTransactionClaimed;
    /// @dev What a batch's answers divide: the calldata's bytes, its tokens, the bytes of all calls, and their number.
    /// A zero byte is one token, and any other four.
    uint256 private transient _shares;
    /// @dev Each call's share of the gas before a batch's first call. Until then, that gas plus the gas that is left.
    uint256 private transient _sharedGas;
    /// @dev The length of a batch's running call, and the gas that it cannot see. Zero once an answer has taken them.
    uint256 private transient _call;
    /// @dev The transaction's gas so far: spent (signed), returned for cleared slots, its floor, and billed.
    uint256 private transient _totals;

    function _meterBatch(bytes[] calldata calls) internal {
        unchecked {
            uint256 startGas = gasleft();
            uint256 callBytes;
            // The batch checks each call's bounds when it runs that call.
            assembly ("memory-safe") {
                let end := add(calls.offset, shl(5, calls.length))
                for { let head := calls.offset } lt(head, end) { head := add(head, 32) } {
                    callBytes := add(callBytes, calldataload(add(calls.offset, calldataload(head))))
                }
            }
            (uint256 shares, uint256 proxyGas) = _meterTransaction();
            _shares = shares | callBytes << 64 | calls.length;
            _sharedGas = startGas + proxyGas + BATCH_GAS;
        }
    }

    function _meterBatchCall(uint256 position, uint256 length) internal {
        unchecked {
            uint256 startGas = gasleft();
            if (position == 0) _sharedGas = (_sharedGas - startGas) / (_shares & type(uint64).max);
            // The call is about to be copied there. Expanding memory now lets its cost be measured.
            assembly ("memory-safe") {
                mstore(add(mload(0x40), length), 0)
            }
            startGas += _sharedGas + BATCH_CALL_GAS + (length * 3 >> 5) + _meterProxy(length, 0);
            _call = length << 64 | startGas - gasleft();
        }
    }

    /// @dev Only a batch's last call needs it.
    function _meterBatchCallEnd() internal {
        _call = 0;
    }

    /// @dev Adds an answer's share of what `gasleft()` cannot see. The calls of a batch share calldata by their sizes,
    /// and the rest equally. Failed calls' shares are lost.
    /// @param clearingGas what clearing a warm slot has cost. An answer clears two.
    /// @return transferGas the cost of a transfer to a warm account without code
    function _meterAnswer(uint256 clearingGas) internal returns (uint256 transferGas) {
        uint256 running = _call;
        uint256 shares;
        if (running == 0) {
            (shares, running) = _meterTransaction();
            shares |= 1 << 64 | 1;
            running |= 1 << 64;
        } else {
            _call = 0;
            shares = _shares;
        }
        assembly ("memory-safe") {
            let tokens := shr(192, shl(64, shares))
            let intrinsic := 21000
            let floor := mul(10, tokens)
            let cleared := 9600
            transferGas := 6800
            if gt(clearingGas, AMSTERDAM_WRITE_GAS) {
                // EIP-2780 lowers the intrinsic gas, and EIP-7976 raises the floor.
                intrinsic := 15000
                floor := mul(64, shr(192, shares))
                cleared := 23232
                transferGas := 9100
            }
            intrinsic := div(mul(intrinsic, gt(tokens, 0)), and(shares, 0xffffffffffffffff))
            let weight := shr(64, running)
            let allWeight := and(shr(64, shares), 0xffffffffffffffff)
            let spent := add(add(intrinsic, div(mul(mul(4, tokens), weight), allWeight)), running)
            // Each of the floor's two divisions rounds down.
            floor := add(add(intrinsic, div(mul(floor, weight), allWeight)), 2)
            // The shift drops the length from `spent`.
            tstore(_totals.slot, add(tload(_totals.slot), or(shl(192, spent), or(shl(128, cleared), shl(64, floor)))))
        }
    }

    /// @dev Precedes `_meterAnswer` if the answer has filled one of its two slots again, which forfeits that refund.
    function _meterRefilledSlot(uint256 clearingGas) internal {
        unchecked {
            _totals -= uint256(clearingGas > AMSTERDAM_WRITE_GAS ? 11_616 : 4800) << 128;
        }
    }

    /// @dev Adds measured gas, and returns by how much the receipt has grown since the last call.
    /// @param measuredGas may have wrapped around: from Amsterdam on, undoing an earlier write returns gas
    function _meterGas(uint256 measuredGas) internal returns (uint256 growth) {
        assembly ("memory-safe") {
            let totals := add(tload(_totals.slot), shl(192, measuredGas))
            let total := sar(192, totals)
            let returned := shr(192, shl(64, totals))
            if slt(sdiv(total, 5), returned) { returned := sdiv(total, 5) }
            total := sub(total, returned)
            let floor := shr(192, shl(128, totals))
            if slt(total, floor) { total := floor }
            let billed := and(totals, 0xffffffffffffffff)
            if gt(total, billed) { growth := sub(total, billed) }
            tstore(_totals.slot, add(totals, growth))
        }
    }

    /// @dev Returns whether the caller may bill intrinsic gas and calldata: at most once in a transaction, in which
    /// `Multicall` can repeat a call. A contract, or an account that delegates to one (EIP-7702), never may, because it
    /// can call several contracts, and pads their calldata almost for free.
    function _meterClaim() internal returns (bool isFirst) {
        isFirst = !_isTransactionClaimed && msg.sender == tx.origin && msg.sender.code.length == 0;
        if (isFirst) _isTransactionClaimed = true;
    }

    /// @return shares the calldata's two fields of `_shares`, if they may be billed
    function _meterTransaction() private returns (uint256 shares, uint256 proxyGas) {
        uint256 length = _meterClaim() ? msg.data.length : 0;
        assembly ("memory-safe") {
            let ones := div(not(0), 0xff)
            let low := mul(ones, 0x7f)
            let nonzero := 0
            for { let offset := 0 } lt(offset, length) { offset := add(offset, 128) } {
                // Each byte of `sums` counts the nonzero bytes at its position in four words.
                let word := calldataload(offset)
                let sums := and(shr(7, or(word, add(and(word, low), low))), ones)
                word := calldataload(add(offset, 32))
                sums := add(and(shr(7, or(word, add(and(word, low), low))), ones), sums)
                word := calldataload(add(offset, 64))
                sums := add(and(shr(7, or(word, add(and(word, low), low))), ones), sums)
                word := calldataload(add(offset, 96))
                sums := add(and(shr(7, or(word, add(and(word, low), low))), ones), sums)
                // The product has their total in its top byte.
                nonzero := add(nonzero, shr(248, mul(sums, ones)))
            }
            shares := or(shl(192, length), shl(128, add(length, mul(3, nonzero))))
        }
        proxyGas = _meterProxy(length, length == 0 ? 0 : PROXY_COLD_GAS);
    }

    function _meterProxy(uint256 length, uint256 coldGas) private view returns (uint256) {
        if (address(this) == _implementation) return 0;
        unchecked {
            uint256 words = length >> 5;
            return PROXY_CALL_GAS + coldGas + 6 * words + (words * words >> 9);
        }
    }
}
