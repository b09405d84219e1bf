// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

/// @title Predicts the gas in the running transaction's receipt, and divides it among its answers
/// @dev Only for `Fees`. A receipt shows the gas that was spent, less the EVM's capped refund (EIP-3529), but at least
/// the calldata floor (EIP-7623). Cap and floor apply to the whole transaction, so each answer is billed what it adds to
/// the running total. All amounts are gas, which is far below 2^64.
abstract contract ReceiptMeter {
    /// @dev Changing a warm storage slot costs 2,900 gas before the fork Amsterdam, and 10,100 from then on (EIP-8038).
    uint256 private constant AMSTERDAM_WRITE_GAS = 10_000;
    /// @dev What a batch uses outside the measurements: once, and again for each call.
    uint256 private constant BATCH_GAS = 1450;
    uint256 private constant BATCH_CALL_GAS = 1000;
    /// @dev What an ERC-1967 proxy uses besides copying calldata: for each call, and for its first, cold access.
    uint256 private constant PROXY_CALL_GAS = 700;
    uint256 private constant PROXY_COLD_GAS = 4900;

    address private immutable _implementation = address(this);

    uint256 private transient _calls;
    uint256 private transient _allCallBytes;
    /// @dev The transaction's calldata. A zero byte is one token, and any other four. Zero if the sender has code.
    uint256 private transient _calldataBytes;
    uint256 private transient _calldataTokens;
    /// @dev Spent before a batch's first call. Until then, it is too high by the gas that is left.
    uint256 private transient _sharedGas;
    /// @dev The length of the running call of a batch. Zero outside a batch.
    uint256 private transient _callBytes;
    uint256 private transient _callGas;

    /// @dev The running totals of the answers so far.
    uint256 private transient _spentGas;
    uint256 private transient _clearingRefund;
    uint256 private transient _floorGas;
    uint256 private transient _billedGas;

    function _meterBatch(bytes[] calldata calls) internal {
        unchecked {
            uint256 sharedGas = gasleft() + BATCH_GAS;
            uint256 callBytes;
            for (uint256 i = 0; i < calls.length; i++) {
                callBytes += calls[i].length;
            }
            _meterTransaction(calls.length, callBytes, sharedGas);
        }
    }

    function _meterBatchCall(uint256 position, uint256 length) internal {
        unchecked {
            uint256 startGas = gasleft();
            if (position == 0) _sharedGas -= startGas;
            _callBytes = length;
            // The call is about to be copied there. Expanding memory now lets its cost be measured.
            assembly ("memory-safe") {
                mstore(add(mload(0x40), length), 0)
            }
            startGas += BATCH_CALL_GAS + length * 3 / 32 + _meterProxy(length, 0);
            _callGas = startGas - gasleft();
        }
    }

    function _meterBatchCallEnd() internal {
        _callBytes = 0;
    }

    /// @dev Adds an answer's share of what `gasleft()` cannot see. The calls of a batch share calldata by their sizes,
    /// and the rest equally. Failed calls' shares are lost.
    /// @param clearingGas what clearing a warm slot has cost. An answer clears two.
    /// @return transferGas the cost of a transfer to a warm account without code
    function _meterAnswer(uint256 clearingGas) internal returns (uint256 transferGas) {
        unchecked {
            uint256 weight = _callBytes;
            _callBytes = 0;
            if (weight == 0) {
                weight = 1;
                _meterTransaction(1, 1, 0);
            }
            bool isAmsterdam = clearingGas > AMSTERDAM_WRITE_GAS;
            // EIP-2780 lowers the intrinsic gas, and EIP-7976 raises the floor.
            uint256 intrinsic = _calldataBytes == 0 ? 0 : (isAmsterdam ? 15_000 : 21_000) / _calls;
            uint256 floor = isAmsterdam ? 64 * _calldataBytes : 10 * _calldataTokens;
            // Each of the two divisions rounds down.
            _floorGas += intrinsic + floor * weight / _allCallBytes + 2;
            _spentGas += intrinsic + 4 * _calldataTokens * weight / _allCallBytes + _sharedGas / _calls + _callGas;
            _clearingRefund += isAmsterdam ? 2 * 11_616 : 2 * 4800;
            return isAmsterdam ? 9100 : 6800;
        }
    }

    /// @dev Adds measured gas, and returns by how much the receipt has grown since the last call.
    /// @param measuredGas may have wrapped around: from Amsterdam on, undoing an earlier answer's write returns gas
    function _meterGas(uint256 measuredGas) internal returns (uint256 growth) {
        unchecked {
            uint256 total = _spentGas += measuredGas;
            total -= total / 5 < _clearingRefund ? total / 5 : _clearingRefund;
            if (total < _floorGas) total = _floorGas;
            uint256 billed = _billedGas;
            if (total < billed) return 0;
            _billedGas = total;
            return total - billed;
        }
    }

    function _meterTransaction(uint256 calls, uint256 callBytes, uint256 sharedGas) private {
        // A contract, or an account that delegates to one (EIP-7702), can make many calls in a transaction, and pads
        // their calldata almost for free.
        uint256 length = msg.sender == tx.origin && msg.sender.code.length == 0 ? msg.data.length : 0;
        uint256 tokens;
        assembly ("memory-safe") {
            let ones := div(not(0), 0xff)
            let lowBits := mul(ones, 0x7f)
            for { let offset := 0 } lt(offset, length) { offset := add(offset, 32) } {
                let word := calldataload(offset)
                // Each byte of `flags` is 1 if that byte of `word` is not zero. The product sums them in its top byte.
                let flags := and(shr(7, or(word, add(and(word, lowBits), lowBits))), ones)
                tokens := add(tokens, shr(248, mul(flags, ones)))
            }
            tokens := add(length, mul(3, tokens))
        }
        _calls = calls;
        _allCallBytes = callBytes;
        _calldataBytes = length;
        _calldataTokens = tokens;
        _sharedGas = sharedGas + _meterProxy(length, length == 0 ? 0 : PROXY_COLD_GAS);
        _callGas = _spentGas = _clearingRefund = _floorGas = _billedGas = 0;
    }

    function _meterProxy(uint256 length, uint256 coldGas) private view returns (uint256) {
        if (address(this) == _implementation) return 0;
        unchecked {
            uint256 words = length >> 5;
            return PROXY_CALL_GAS + coldGas + 6 * words + (words * words >> 9);
        }
    }
}
