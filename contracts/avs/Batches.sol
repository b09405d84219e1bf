// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {ICertificateChecker} from "../interfaces/ICertificateChecker.sol";

/// @title Lets many answers share one signature check
/// @notice Inherit this contract, and call `_checkCertificate` instead of the registry's `checkCertificate`. An answer with
/// a proof of its own works as before. Inside `submitBatch`, an answer with an empty proof gets the stakes that signed the
/// batch. Either way, your contract compares the stakes with the task's threshold.
/// @dev Needs transient storage (EIP-1153). Operators sign batches and responses with the same key, so no caller may be
/// able to choose the whole preimage of a response's digest: begin it with the chain id and the contract's address.
/// `submitBatch` calls this contract with arbitrary calldata, so do not combine it with ERC-2771 forwarders.
abstract contract Batches {
    /// @notice The call at this position of a batch reverted, and was skipped.
    event BatchCallFailed(uint256 position);

    /// @notice Every call of the batch reverted. A sender that simulates the batch thus never pays for a useless one.
    /// A batch with one call reverts with that call's error instead.
    error AllCallsFailed();
    /// @notice A call of a batch started another batch.
    error NestedBatch();
    /// @notice A call of the batch ran out of gas.
    error BatchOutOfGas(uint256 position);
    /// @notice The answer has no proof, and no running batch lists its digest for its quorums.
    error NotInBatch(bytes32 digest);
    /// @notice The batch's block is before the task's, or more than `maxSpan` blocks after it.
    error BatchBlockOutOfRange(uint32 batchBlock, uint32 taskBlock);

    bytes32 private constant BATCH_TYPEHASH =
        keccak256("EigenShiftBatch(uint256 chainId,address serviceManager,uint32 referenceBlock,bytes32[] digests)");

    /// @dev Transient. Where the lists of a batch that is being opened are in the calldata, 32 bits for each number.
    bytes32 private constant BATCH_ARGUMENTS_SLOT = keccak256("eigenshift.Batches.arguments");

    /// @dev Identifies the running batch and its quorums; zero outside a batch. Every other transient slot derives from it,
    /// so that no batch sees the digests or stakes of an earlier one in the same transaction.
    bytes32 private transient _batch;
    uint32 private transient _batchBlock;

    /// @notice How many blocks after a task's block the batch's block may be. On chain, the stakes of that later block count.
    function maxSpan() public view virtual returns (uint32) {
        return 64;
    }

    /// @notice Returns what operators sign for a batch.
    function batchDigest(uint32 referenceBlock, bytes32[] calldata digests) public view returns (bytes32) {
        bytes32 list = keccak256(abi.encodePacked(digests));
        return keccak256(abi.encode(BATCH_TYPEHASH, block.chainid, address(this), referenceBlock, list));
    }

    /// @notice Checks one signature over a list of digests, and runs calls to this contract in the sender's name.
    /// @param referenceBlock the block whose keys and stakes count
    /// @param quorumNumbers the quorums of all tasks in the batch
    /// @param digests the digests of the responses that the calls carry
    /// @param proof the signature over `batchDigest`, in the registry's encoding
    /// @param calls calldata of the answers, with empty proofs. A call that reverts is skipped, unless all do.
    function submitBatch(
        uint32 referenceBlock,
        bytes calldata quorumNumbers,
        bytes32[] calldata digests,
        bytes calldata proof,
        bytes[] calldata calls
    ) public virtual {
        if (_batch != 0) revert NestedBatch();
        _noteBatchArguments(digests, proof, calls);
        _open(referenceBlock, quorumNumbers, digests, proof);
        bool anySucceeded;
        for (uint256 i = 0; i < calls.length; i++) {
            if (_runBatchCall(i, calls[i])) anySucceeded = true;
        }
        if (!anySucceeded) {
            if (calls.length != 1) revert AllCallsFailed();
            assembly ("memory-safe") {
                let buffer := mload(0x40)
                returndatacopy(buffer, 0, returndatasize())
                revert(buffer, returndatasize())
            }
        }
        _batch = 0;
        _forgetBatchArguments();
    }

    /// @dev Returns the registry that checks signatures.
    function _certificateChecker() internal view virtual returns (ICertificateChecker);

    /// @dev See `ICertificateChecker.checkCertificate`.
    function _checkCertificate(bytes32 digest, bytes memory quorumNumbers, uint32 referenceBlock, bytes calldata proof)
        internal
        returns (uint96[] memory signedStakes, uint96[] memory totalStakes)
    {
        if (proof.length != 0) {
            return _certificateChecker().checkCertificate(digest, quorumNumbers, referenceBlock, proof);
        }
        bytes32 batch = _batch;
        if (batch == 0 || _load(_digestSlot(batch, digest)) != uint256(keccak256(quorumNumbers))) {
            revert NotInBatch(digest);
        }
        uint32 batchBlock = _batchBlock;
        if (batchBlock < referenceBlock || batchBlock - referenceBlock > maxSpan()) {
            revert BatchBlockOutOfRange(batchBlock, referenceBlock);
        }
        signedStakes = new uint96[](quorumNumbers.length);
        totalStakes = new uint96[](quorumNumbers.length);
        for (uint256 i = 0; i < quorumNumbers.length; i++) {
            uint256 stakes = _load(_stakesSlot(batch, i));
            signedStakes[i] = uint96(stakes >> 96);
            totalStakes[i] = uint96(stakes);
        }
    }

    /// @dev Whether the running batch lists this digest.
    function _batchListsDigest(bytes32 digest) internal view returns (bool) {
        return _load(_digestSlot(_batch, digest)) != 0;
    }

    /// @dev The arguments of the running `submitBatch`, for `AvsBase`. A hook would be simpler, but every contract that
    /// combines `AvsBase` with another heir of this one would have to override it. The lists are empty outside a batch, and
    /// after `_forgetBatchArguments`. A call of the batch must not read them, because it has other calldata.
    function _batchArguments()
        internal
        view
        returns (uint32 referenceBlock, bytes32[] calldata digests, bytes calldata proof, bytes[] calldata calls)
    {
        uint256 packed = _load(BATCH_ARGUMENTS_SLOT);
        if (packed != 0) referenceBlock = _batchBlock;
        assembly ("memory-safe") {
            digests.offset := shr(160, packed)
            digests.length := and(shr(128, packed), 0xffffffff)
            proof.offset := and(shr(96, packed), 0xffffffff)
            proof.length := and(shr(64, packed), 0xffffffff)
            calls.offset := and(shr(32, packed), 0xffffffff)
            calls.length := and(packed, 0xffffffff)
        }
    }

    function _forgetBatchArguments() internal {
        _store(BATCH_ARGUMENTS_SLOT, 0);
    }

    function _noteBatchArguments(bytes32[] calldata digests, bytes calldata proof, bytes[] calldata calls) private {
        uint256 packed;
        assembly ("memory-safe") {
            packed := or(shl(32, digests.offset), digests.length)
            packed := or(shl(64, packed), or(shl(32, proof.offset), proof.length))
            packed := or(shl(64, packed), or(shl(32, calls.offset), calls.length))
        }
        _store(BATCH_ARGUMENTS_SLOT, packed);
    }

    function _open(uint32 referenceBlock, bytes calldata quorumNumbers, bytes32[] calldata digests, bytes calldata proof)
        private
    {
        bytes32 batch = batchDigest(referenceBlock, digests);
        {
            (uint96[] memory signedStakes, uint96[] memory totalStakes) =
                _certificateChecker().checkCertificate(batch, quorumNumbers, referenceBlock, proof);
            batch = keccak256(abi.encode(batch, quorumNumbers));
            for (uint256 i = 0; i < quorumNumbers.length; i++) {
                _store(_stakesSlot(batch, i), uint256(signedStakes[i]) << 96 | totalStakes[i]);
            }
        }
        uint256 quorums = uint256(keccak256(quorumNumbers));
        for (uint256 i = 0; i < digests.length; i++) {
            _store(_digestSlot(batch, digests[i]), quorums);
        }
        _batch = batch;
        _batchBlock = referenceBlock;
    }

    /// @dev Runs one call of a batch. Its revert data is still the return data when this function returns.
    function _runBatchCall(uint256 position, bytes calldata data) internal virtual returns (bool succeeded) {
        uint256 before = gasleft();
        assembly ("memory-safe") {
            let buffer := mload(0x40)
            calldatacopy(buffer, data.offset, data.length)
            succeeded := delegatecall(gas(), address(), buffer, data.length, 0, 0)
        }
        if (succeeded) return true;
        // Otherwise a gas estimate would settle on a limit that starves the last calls. Each level of calls keeps 1/64.
        if (gasleft() < before / 16) revert BatchOutOfGas(position);
        emit BatchCallFailed(position);
    }

    function _digestSlot(bytes32 batch, bytes32 digest) private pure returns (bytes32 slot) {
        assembly ("memory-safe") {
            mstore(0, batch)
            mstore(32, digest)
            slot := keccak256(0, 64)
        }
    }

    function _stakesSlot(bytes32 batch, uint256 position) private pure returns (bytes32) {
        return batch ^ bytes32(position);
    }

    function _load(bytes32 slot) private view returns (uint256 value) {
        assembly ("memory-safe") {
            value := tload(slot)
        }
    }

    function _store(bytes32 slot, uint256 value) private {
        assembly ("memory-safe") {
            tstore(slot, value)
        }
    }
}
