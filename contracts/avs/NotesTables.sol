// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.27;

import {ICertificateChecker} from "../interfaces/ICertificateChecker.sol";

/// @title A checker that remembers which operator table was the newest at each block
interface ITableHistory {
    /// @notice Records the newest operator table. Certificates whose reference block is this block or a later one must
    /// use that table or a newer one. Anybody may call it.
    function noteTable() external;

    /// @notice Returns the timestamp of the last table noted at or before a block, or 0 if there is none.
    function notedTableAt(uint32 blockNumber) external view returns (uint32);
}

/// @title Keeps former operators from answering new questions
/// @notice Inherit this contract, and call `_noteTable` whenever somebody asks. It works with every registry, and does
/// nothing if the registry has no `noteTable`.
abstract contract NotesTables {
    /// @dev Zero if the checker has no `noteTable`. Decided once: if each question tried the call and ignored a failure,
    /// an asker could skip the note by giving it too little gas.
    ITableHistory private immutable _tableHistory;

    /// @param checker must be deployed already
    constructor(ICertificateChecker checker) {
        (bool succeeded, bytes memory reply) = address(checker).staticcall(abi.encodeCall(ITableHistory.notedTableAt, 0));
        _tableHistory = ITableHistory(succeeded && reply.length == 32 ? address(checker) : address(0));
    }

    function _noteTable() internal {
        if (address(_tableHistory) != address(0)) _tableHistory.noteTable();
    }
}
