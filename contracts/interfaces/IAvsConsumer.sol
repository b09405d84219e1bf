// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

/// @title Receives the default callback of `AvsBase`
/// @dev If your contract also pays an AVS with `Fees`, its change becomes a credit there. Give it a `receive` function,
/// or a function that calls `withdrawFeeCreditTo`, or name another payer when you ask. Otherwise that ether is locked for ever.
interface IAvsConsumer {
    /// @notice Succeeds at most once for each question. If it reverts, the answer stands, and `redeliverCallback` can
    /// repeat the call with more gas: for anybody until the question's deadline, and later only for this contract.
    /// @dev Check that the caller is the AVS, and that you asked question `index`: others may name you as consumer.
    /// @param response the ABI encoding of the AVS's response struct
    function onAnswer(uint32 index, bytes calldata response) external;
}
