// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

/// @title Keeps the Merkle root of a map into which operators fold events
/// @notice Inherit this contract beside `AvsBase` or `Fees`. Declare `event Schema(Step request, Checkpoint response)`,
/// return `STEP_SCHEMA_HASH` from `avsSchemaHash`, let `advance()` call `_ask(_beginStep(responseWindow()))`, and let
/// `_onAnswer` call `_endStep`. Ask no other questions.
/// @dev Storage is namespaced, and there is no constructor. Steps start at block 0, unless your constructor or
/// initializer calls `_resetState`. This contract does not inherit `AvsBase`, because combining it with `Fees` would
/// then require overriding functions that are not virtual.
abstract contract SharedState {
    /// @notice The map after all events before a position in the chain.
    /// @param root that of OpenZeppelin's `StandardMerkleTree.of(entries, ["bytes", "bytes"])`; zero for the empty map
    /// @param nextBlock the first block that has not been read completely
    /// @param nextLog the first log index in that block that has not been read
    struct Checkpoint {
        bytes32 root;
        uint64 nextBlock;
        uint32 nextLog;
    }

    /// @notice Asks for the checkpoint that follows `start`. A step reads no further than the block before its own.
    /// @param number counts all steps from 1, also across resets
    /// @param parentHash the hash of that last block, so that a reorg invalidates the signatures
    /// @param misses how many steps in a row have expired, up to 255. Each one halves what the operators read.
    struct Step {
        uint32 number;
        Checkpoint start;
        bytes32 parentHash;
        uint8 misses;
    }

    /// @dev The fields after `root` fill one slot, and those from `askedBlock` on describe the latest step. Nodes delete
    /// old maps by `askedBlock`, so it must never decrease.
    /// @param askedAt in unix seconds; zero before the first step, and after a reset
    /// @param deadline in unix seconds; zero once the step is answered or cancelled
    /// @custom:storage-location erc7201:eigenshift.storage.SharedState
    struct SharedStateStorage {
        bytes32 root;
        uint64 nextBlock;
        uint32 nextLog;
        uint40 askedBlock;
        uint40 askedAt;
        uint40 deadline;
        uint32 number;
        uint8 misses;
    }

    /// @notice The answer to step `number` has been stored. Proofs must now lead to this root.
    event StateAdvanced(uint32 indexed number, Checkpoint checkpoint);
    /// @notice The map is empty again, and the next step reads from `firstBlock`.
    event StateReset(uint64 firstBlock);

    /// @notice A step can still be answered, or `stepInterval` has not passed. See `isStepDue`.
    error StepNotDue();
    /// @notice The response's position is before the step's start, or beyond the blocks that the step may read.
    error CheckpointOutOfRange(uint64 nextBlock, uint32 nextLog);

    /// @dev What `avsSchemaHash` must return. The first part is `Schema.selector`.
    bytes32 internal constant STEP_SCHEMA_HASH = keccak256(
        "Schema((uint32,(bytes32,uint64,uint32),bytes32,uint8),(bytes32,uint64,uint32))"
    ) ^ keccak256("(number, start(root, nextBlock, nextLog), parentHash, misses) -> (root, nextBlock, nextLog)");
    /// @dev While `stepInterval` returns this, no step is due, not even the first.
    uint64 internal constant NO_STEP = type(uint64).max;

    bytes32 private constant SHARED_STATE_SLOT = 0x63c34184a905b0d21156da0eda852aae4f9ab750620f9e2c103017f98038dc00;

    /// @notice Returns the current checkpoint, and the block in which the latest step was asked: zero before the first.
    function sharedState() public view returns (Checkpoint memory checkpoint, uint64 askedBlock) {
        SharedStateStorage storage state = _sharedStateStorage();
        return (Checkpoint({root: state.root, nextBlock: state.nextBlock, nextLog: state.nextLog}), state.askedBlock);
    }

    /// @notice Returns whether the latest step is answered, expired or cancelled, and `stepInterval` has passed. The
    /// first step, and the first after a reset, do not wait for the interval.
    function isStepDue() public view returns (bool) {
        SharedStateStorage storage state = _sharedStateStorage();
        // `AvsBase` still accepts an answer at the deadline itself.
        // forge-lint: disable-next-line(block-timestamp)
        if (block.timestamp <= state.deadline) return false;
        uint64 interval = stepInterval(state.deadline != 0 || state.nextBlock < state.askedBlock);
        if (interval == NO_STEP) return false;
        // forge-lint: disable-next-line(block-timestamp)
        return state.askedAt == 0 || block.timestamp - state.askedAt >= interval;
    }

    /// @notice The least number of seconds from asking one step to asking the next. Anybody may ask a step that is due,
    /// so this bounds what the operators, or the sponsorship, spend.
    /// @dev A contract that knows when there are no new events can return `NO_STEP`.
    /// @param isBehind whether the latest step has expired, or has left earlier blocks unread
    function stepInterval(bool isBehind) public view virtual returns (uint64) {
        // Less than a block of Ethereum, so that the next step is due as soon as this one is answered.
        return isBehind ? 10 seconds : 1 hours;
    }

    /// @notice Returns whether the current map has this entry. A proof is valid only until the root changes.
    /// @param key `abi.encode` of the key
    /// @param value `abi.encode` of the value
    /// @param proof the sibling hashes from the leaf upwards, as OpenZeppelin's `MerkleProof` takes them
    function stateContains(bytes memory key, bytes memory value, bytes32[] calldata proof) public view returns (bool) {
        // Hashing twice keeps an inner node from passing as a leaf.
        bytes32 node = keccak256(bytes.concat(keccak256(abi.encode(key, value))));
        for (uint256 i = 0; i < proof.length; i++) {
            bytes32 sibling = proof[i];
            // Hashes the pair in ascending order.
            assembly ("memory-safe") {
                let offset := shl(5, gt(node, sibling))
                mstore(offset, node)
                mstore(xor(offset, 32), sibling)
                node := keccak256(0, 64)
            }
        }
        return node == _sharedStateStorage().root;
    }

    /// @dev Opens a step, and returns the request for `_ask` or `_askSponsored`. Reverts unless a step is due.
    /// @param window `responseWindow()`, so that step and question expire together
    function _beginStep(uint64 window) internal returns (bytes memory request) {
        if (!isStepDue()) revert StepNotDue();
        SharedStateStorage storage state = _sharedStateStorage();
        uint8 misses = state.misses;
        if (state.deadline != 0 && misses < type(uint8).max) misses++;
        uint32 number = state.number + 1;
        uint256 deadline = block.timestamp + window;
        state.askedBlock = uint40(block.number);
        state.askedAt = uint40(block.timestamp);
        // forge-lint: disable-next-line(unsafe-typecast, block-timestamp)
        state.deadline = deadline < type(uint40).max ? uint40(deadline) : type(uint40).max;
        state.number = number;
        state.misses = misses;
        (Checkpoint memory start,) = sharedState();
        return abi.encode(Step({number: number, start: start, parentHash: blockhash(block.number - 1), misses: misses}));
    }

    /// @dev Stores a step's certified checkpoint. It ignores a cancelled or superseded step instead of reverting, so
    /// that the question ends and its answer is refunded. Do not ask the next step from here: an exhausted sponsorship
    /// would revert the answer.
    function _endStep(bytes calldata request, bytes calldata response) internal {
        SharedStateStorage storage state = _sharedStateStorage();
        uint32 number = abi.decode(request, (Step)).number;
        if (state.deadline == 0 || number != state.number) return;
        Checkpoint memory next = abi.decode(response, (Checkpoint));
        uint256 start = _logPosition(state.nextBlock, state.nextLog);
        uint256 end = _logPosition(next.nextBlock, next.nextLog);
        // Either would repeat or skip events. A step whose start is not before its own block stays there.
        if (end < start || (end > start && end > _logPosition(state.askedBlock, 0))) {
            revert CheckpointOutOfRange(next.nextBlock, next.nextLog);
        }
        _storeCheckpoint(next);
        emit StateAdvanced(number, next);
    }

    /// @dev Starts from the empty map, and cancels the open step. Operators need the logs from `firstBlock` on.
    function _resetState(uint64 firstBlock) internal {
        _storeCheckpoint(Checkpoint({root: 0, nextBlock: firstBlock, nextLog: 0}));
        _sharedStateStorage().askedAt = 0;
        emit StateReset(firstBlock);
    }

    /// @dev Also closes the open step.
    function _storeCheckpoint(Checkpoint memory checkpoint) private {
        SharedStateStorage storage state = _sharedStateStorage();
        state.root = checkpoint.root;
        state.nextBlock = checkpoint.nextBlock;
        state.nextLog = checkpoint.nextLog;
        state.deadline = 0;
        state.misses = 0;
    }

    function _logPosition(uint256 blockNumber, uint256 logIndex) private pure returns (uint256) {
        return blockNumber << 32 | logIndex;
    }

    function _sharedStateStorage() private pure returns (SharedStateStorage storage state) {
        assembly ("memory-safe") {
            state.slot := SHARED_STATE_SLOT
        }
    }
}
