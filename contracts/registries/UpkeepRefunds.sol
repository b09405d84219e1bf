// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

/// @title Refunds the gas of those who keep a registry fresh
/// @notice Anybody can fund it with a transfer. Nobody can withdraw. Half of the daily cap is a reserve for renewals, both
/// within each day and in the balance, so that frequent changes of stake cannot make the registry lapse.
abstract contract UpkeepRefunds {
    /// @notice `caller` got this much for its gas.
    event Refunded(address indexed caller, uint256 amount);

    /// @notice The caller takes no ether.
    error RefundRefused();

    /// @notice The highest refunded tip. A block's builder could otherwise pay itself the whole cap.
    uint256 public constant MAX_TIP = 2 gwei;
    /// @dev The transaction itself, and its first write to the counters.
    uint256 private constant TRANSACTION_GAS = 23_800;
    /// @dev The call's fixed arguments, and the refund.
    uint256 private constant UNMETERED_GAS = 10_400;

    /// @notice The most that is refunded on one day (UTC), in wei.
    uint96 public immutable dailyRefunds;

    /// @notice All refunds so far, in wei.
    uint128 public refunded;
    uint96 private _refundedOnDay;
    /// @dev Never zero, so that no refund pays for a new slot.
    uint32 private _day = 1;
    /// @dev Whether this transaction has had its `TRANSACTION_GAS`.
    bool private transient _hasRefunded;

    constructor(uint96 dailyCap) {
        dailyRefunds = dailyCap;
    }

    receive() external payable {}

    /// @dev Call it last. Returns the transaction's gas, and the most that is refunded for it, in wei.
    /// @param startGas `gasleft()` when the work began
    /// @param listGas for the lists in the calldata. Its length must not count, because padding is cheaper than its refund.
    /// @param dataFee what a rollup charges besides the gas, in wei
    function _refund(uint256 startGas, uint256 listGas, uint256 dataFee, bool isRenewal)
        internal
        returns (uint256 gasUsed, uint256 allowance)
    {
        uint32 day = uint32(block.timestamp / 1 days);
        uint256 spent = day == _day ? _refundedOnDay : 0;
        allowance = _min(address(this).balance, dailyRefunds - spent);
        if (!isRenewal) allowance -= _min(allowance, dailyRefunds / 2);
        gasUsed = (_hasRefunded ? 0 : TRANSACTION_GAS) + UNMETERED_GAS + listGas;
        _hasRefunded = true;
        // From Amsterdam on, clearing a new slot returns gas.
        gasUsed += startGas - _min(startGas, gasleft());
        uint256 amount = _min(allowance, gasUsed * _min(tx.gasprice, block.basefee + _maxTip()) + dataFee);
        if (amount == 0) return (gasUsed, allowance);
        // Both are at most `dailyRefunds`.
        // forge-lint: disable-next-line(unsafe-typecast)
        (_day, _refundedOnDay, refunded) = (day, uint96(spent + amount), refunded + uint96(amount));
        emit Refunded(msg.sender, amount);
        (bool isSent,) = msg.sender.call{value: amount}("");
        if (!isSent) revert RefundRefused();
    }

    function _maxTip() internal view virtual returns (uint256) {
        return MAX_TIP;
    }

    function _min(uint256 a, uint256 b) internal pure returns (uint256) {
        return a < b ? a : b;
    }
}
