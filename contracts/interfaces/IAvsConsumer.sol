// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

/// @title Receives the default callback of `AvsBase`
/// @dev If your contract also pays an AVS with `Fees`, its change becomes a credit there. Give it a `receive` function,
/// or a function that calls `withdrawFeeCreditTo`, or name another payer when you ask. Otherwise that ether is locked for ever.
interface IAvsConsumer {
    /// @notice Called at most once for each question. The answer stands even if this call reverts.
    /// @dev Check that the caller is the AVS, and that you asked question `index`: others may name you as consumer.
    /// @param response the ABI encoding of the AVS's response struct
    function onAnswer(uint32 index, bytes calldata response) external;
}
