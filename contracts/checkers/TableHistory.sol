// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.27;

import {History} from "../libraries/History.sol";
import {ITableHistory} from "../avs/NotesTables.sol";

/// @title Refuses an operator table that was already superseded at a certificate's reference block
/// @dev EigenLayer's verifiers accept every table that is not stale, and do not record when a table arrived. Nodes use
/// the newest table at the end of the reference block. Timestamps of tables only rise, so that table always passes.
abstract contract TableHistory is ITableHistory {
    using History for History.Checkpoint[];

    /// @notice A newer table had been noted by the certificate's reference block.
    error TableSuperseded(uint32 certified, uint32 noted);

    History.Checkpoint[] private _notes;

    /// @inheritdoc ITableHistory
    function noteTable() public {
        uint32 newest = _newestTable();
        if (newest > _notes.latest()) _notes.set(newest);
    }

    /// @inheritdoc ITableHistory
    function notedTableAt(uint32 blockNumber) public view returns (uint32) {
        return uint32(_notes.atBlock(blockNumber));
    }

    /// @dev Returns the timestamp of the verifier's newest table, or 0 if it has none.
    function _newestTable() internal view virtual returns (uint32);

    function _checkTable(uint32 certified, uint32 referenceBlock) internal {
        noteTable();
        // Saves the search in the usual case.
        if (certified >= _notes.latest()) return;
        uint32 noted = notedTableAt(referenceBlock);
        if (certified < noted) revert TableSuperseded(certified, noted);
    }
}
