// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {IAvsConsumer} from "../interfaces/IAvsConsumer.sol";
import {ICertificateChecker} from "../interfaces/ICertificateChecker.sol";
import {Batches} from "./Batches.sol";
import {NotesTables} from "./NotesTables.sol";

/// @title Asks an AVS's operators, and accepts one certified answer to each question
/// @notice Declare a request struct and a response struct, name both in `event Schema(Request, Response)`, call `_ask`,
/// and implement `avsSchemaHash` and `_onAnswer`. Operators pay for every answer, so charge for questions, or restrict
/// who may ask.
/// @dev A proxy needs no initializer: the checker is immutable, and storage is namespaced. Needs transient storage
/// (EIP-1153). Like `Batches`, it must not be combined with ERC-2771 forwarders.
abstract contract AvsBase is Batches, NotesTables {
    /// @param createdBlock the block whose keys and stakes count
    /// @param deadline the last block time for an answer, in unix seconds
    /// @param consumer receives the callback; zero for none
    /// @param request the ABI encoding of the request struct
    struct Question {
        uint32 index;
        uint32 createdBlock;
        uint64 deadline;
        address consumer;
        uint32 callbackGas;
        bytes request;
    }

    /// @dev A question below `count` has a hash until it is answered. Clearing the hash earns a refund, whereas a flag
    /// would cost gas. Expired questions keep theirs, or nodes would report them as answered. A failed callback's
    /// record takes the hash's place, because a slot of its own would cost 110,020 gas under Amsterdam.
    /// @custom:storage-location erc7201:eigenshift.storage.AvsBase
    struct AvsStorage {
        uint32 count;
        mapping(uint32 index => bytes32) unanswered;
    }

    /// @notice `answer` needs this question unchanged.
    event Asked(uint32 indexed index, Question question);
    /// @notice `response` is the ABI encoding of the response struct.
    event Answered(uint32 indexed index, bytes response);
    /// @notice Directly follows `Answered` if `logsCertificates()`. `createdBlock` has the event `Asked`. An empty proof
    /// refers to the last `BatchCertified` before it.
    event Certified(uint32 indexed index, uint32 createdBlock, bytes proof);
    /// @notice Precedes a batch's answers if `logsCertificates()`.
    event BatchCertified(uint32 referenceBlock, bytes32[] digests, bytes proof);
    /// @notice The consumer reverted, ran out of gas, or has no code. The answer stands. See `redeliverCallback`.
    event CallbackFailed(uint32 indexed index, address indexed consumer);
    /// @notice A callback that had failed has succeeded, and never runs again.
    event CallbackRedelivered(uint32 indexed index, address indexed consumer);

    /// @notice There is no such question, or it has other values.
    error UnknownRequest(uint32 index);
    /// @notice The question was asked under another `avsSchemaHash`, so this implementation would misread it.
    error AskedUnderOtherSchema(uint32 index);
    /// @notice The question has an answer already.
    error AlreadyAnswered(uint32 index);
    /// @notice The question could only be answered until `deadline`, in unix seconds.
    error ResponseWindowClosed(uint32 index, uint256 deadline);
    /// @notice Too little stake of one quorum has signed the response.
    error ThresholdNotMet(uint96 signedStake, uint96 totalStake);
    /// @notice `answer` or `redeliverCallback` was called during one of them.
    error ReentrantAnswer();
    /// @notice Less than `needed` gas was left before the callback. Raise the transaction's gas limit.
    error InsufficientCallbackGas(uint256 needed);
    /// @notice The question asks for more than `maxCallbackGas`.
    error CallbackGasTooHigh(uint32 requested, uint32 cap);
    /// @notice The encoded request is longer than `avsMaxRequestBytes`.
    error AvsRequestTooLarge(uint256 length, uint32 cap);
    /// @notice This contract does not call back that address.
    error ForbiddenConsumer(address consumer);
    /// @notice No callback with this question and response has failed under this schema, or it has succeeded since.
    error NoFailedCallback(uint32 index);
    /// @notice The consumer reverted, ran out of gas, or has no code. Its callback can still be delivered again.
    error CallbackFailedAgain(uint32 index);

    /// @dev The location of `AvsStorage`. The transient slot with the same number is the reentrancy lock.
    bytes32 private constant AVS_SLOT = 0xa916474cbf5e65844b33b46400eeec599b94258e81fb7228e887c0ba6815ea00;
    /// @dev Pays for the call itself, with cold access to an EIP-7702 delegate (2,700 gas), and for recording the
    /// failure and ending the answer after a consumer has burnt its gas. The record takes 20,000 if the same transaction
    /// has asked, as in a Foundry test, and otherwise 100. The rest is a margin for repriced opcodes.
    uint256 private constant CALLBACK_OVERHEAD_GAS = 40_000;
    /// @dev The bytes of a question's hash that `avsSchemaHash` replaces. A second slot would cost 22,100 gas.
    bytes32 private constant AVS_SCHEMA_MASK = bytes32(uint256(type(uint32).max));
    /// @dev The length of a failed callback's record. The 80 zero bits above it tell it from a question's hash.
    uint256 private constant CALLBACK_RECORD_BITS = 176;
    /// @dev Takes the place of the block's hash in a certificate which says that the question's block is final.
    bytes32 private constant FINAL_BLOCK = 0;
    /// @dev The system contract of EIP-2935. It has the hashes of the last 8,191 blocks.
    address private constant BLOCK_HASH_HISTORY = 0x0000F90827F1C53a10cb7A02335B175320002935;

    /// @notice Knows the operators and checks their signatures.
    ICertificateChecker public immutable registry;

    /// @param checker must be deployed already
    constructor(ICertificateChecker checker) NotesTables(checker) {
        registry = checker;
    }

    /// @notice Accepts a response that enough operators have signed. Anybody may call it.
    /// @param question from the event `Asked`
    /// @param response the ABI encoding of the response struct
    /// @param proof the signature over `digest` and the block, in the registry's encoding; empty inside a batch
    function answer(Question calldata question, bytes calldata response, bytes calldata proof) external {
        uint256 startGas = gasleft();
        if (_takeAnswerLock()) revert ReentrantAnswer();
        bytes32 questionHash = _withAvsSchema(_requireUnanswered(question));
        uint32 index = question.index;
        if (_avsStorage().unanswered[index] != questionHash) revert AskedUnderOtherSchema(index);
        // forge-lint: disable-next-line(block-timestamp)
        if (block.timestamp > question.deadline) revert ResponseWindowClosed(index, question.deadline);
        _requireThreshold(_answerDigest(questionHash, response), question.createdBlock, proof);
        delete _avsStorage().unanswered[index];
        emit Answered(index, response);
        if (logsCertificates()) emit Certified(index, question.createdBlock, proof);
        _onAnswer(question, response);
        if (question.consumer != address(0)) _deliverCallback(question, questionHash, response);
        _afterAnswer(question, startGas);
        _releaseAnswerLock();
    }

    /// @notice Repeats a failed callback, and reverts unless it succeeds. Anybody may call it until the question's
    /// deadline, and later only the consumer. The callback gets all remaining gas, and at least `callbackGas`.
    /// @param question from the event `Asked`
    /// @param response from the event `Answered`
    function redeliverCallback(Question calldata question, bytes calldata response) external {
        if (_takeAnswerLock()) revert ReentrantAnswer();
        uint32 index = question.index;
        bytes32 record = _callbackRecord(_withAvsSchema(_hashAvsQuestion(question)), response);
        if (_avsStorage().unanswered[index] != record) revert NoFailedCallback(index);
        // Otherwise anybody could hold a stale answer back, and deliver it when that pays.
        // forge-lint: disable-next-line(block-timestamp)
        if (block.timestamp > question.deadline && msg.sender != question.consumer) {
            revert ResponseWindowClosed(index, question.deadline);
        }
        delete _avsStorage().unanswered[index];
        // The revert restores the record, and makes a gas estimate find what the callback needs.
        if (!_callConsumer(question, _callbackData(question, response), gasleft())) revert CallbackFailedAgain(index);
        emit CallbackRedelivered(index, question.consumer);
        _releaseAnswerLock();
    }

    /// @notice Covers the chain, this contract, the question, the schema and the response. Operators sign
    /// `keccak256(abi.encode(digest, blockHash))` with the hash of the question's block, so a reorg voids their
    /// signatures. A zero hash says that the block is final. Only that counts once the chain has forgotten the hash.
    function digest(Question calldata question, bytes calldata response) public view returns (bytes32) {
        return _answerDigest(_withAvsSchema(_hashAvsQuestion(question)), response);
    }

    /// @notice Returns whether a question has an answer. It stays false for one that missed its deadline.
    function isAnswered(uint32 index) public view returns (bool) {
        return index < count() && !_isQuestionHash(_avsStorage().unanswered[index]);
    }

    /// @notice Returns whether a question's callback has failed, and has not been delivered since.
    function hasFailedCallback(uint32 index) public view returns (bool) {
        bytes32 stored = _avsStorage().unanswered[index];
        return stored != 0 && !_isQuestionHash(stored);
    }

    /// @notice Returns the number of questions, which is also the index of the next one.
    function count() public view returns (uint32) {
        return _avsStorage().count;
    }

    /// @notice Identifies the types and field names of request and response. Only a plugin that was built for them can
    /// answer.
    /// @dev Implement it as `pure`, and return `Schema.selector ^ keccak256("(number) -> (square)")` with your fields'
    /// names. `eigenshift plugin build` checks them, and prints the right line.
    function avsSchemaHash() public view virtual returns (bytes32);

    /// @notice Nodes call this before they work on a question.
    /// @return hash `avsSchemaHash()`
    /// @return isCurrent false if the question is unanswered, and was asked under another schema
    /// @return needsFinality whether only certificates count which say that the question's block is final
    function avsSchemaOf(uint32 index) external view returns (bytes32 hash, bool isCurrent, bool needsFinality) {
        bytes32 stored = _avsStorage().unanswered[index];
        return (avsSchemaHash(), !_isQuestionHash(stored) || stored == _withAvsSchema(stored), logsCertificates());
    }

    /// @notice The share of each quorum's stake that must sign. The cluster's tasks must require at least as much.
    /// @dev Below 67, less than a third of the stake can certify two answers by signing both.
    function thresholdPercentage() public view virtual returns (uint8) {
        return 67;
    }

    /// @notice The quorums that must sign: one byte each, in ascending order. The cluster's tasks must use the same.
    function quorums() public view virtual returns (bytes memory) {
        return hex"00";
    }

    /// @notice For how many seconds a new question can be answered. The stakes of the question's block count, so keep
    /// it well below the time that operators need to withdraw. Give the cluster the same `deadline`.
    function responseWindow() public view virtual returns (uint64) {
        return 1 days;
    }

    /// @notice The most gas that a new question may request for its callback. Operators pay for it.
    /// @dev The default fills 9 new storage slots under Amsterdam. `Fees` raises it, because there the asker pays.
    function maxCallbackGas() public view virtual returns (uint32) {
        return 1_000_000;
    }

    /// @notice The longest encoded request of a new question.
    /// @dev A task has 64 KiB. The default leaves 4 KiB for the question's other fields and the operators' observations.
    function avsMaxRequestBytes() public view virtual returns (uint32) {
        return 60 * 1024;
    }

    /// @notice Whether answers log their proofs, which a relay needs for an `AvsMirror`. Calldata is no substitute,
    /// because anybody may answer through another contract.
    /// @dev Another chain cannot check a block's hash, so each answer then waits until its question's block is final.
    function logsCertificates() public view virtual returns (bool) {
        return false;
    }

    /// @dev Asks without a callback. `request` is `abi.encode` of the request struct.
    function _ask(bytes memory request) internal returns (uint32 index) {
        return _ask(request, address(0), 0);
    }

    /// @dev Asks, and has the answer call `consumer` with exactly `callbackGas`. A zero `consumer` means no callback.
    function _ask(bytes memory request, address consumer, uint32 callbackGas) internal returns (uint32 index) {
        if (request.length > avsMaxRequestBytes()) revert AvsRequestTooLarge(request.length, avsMaxRequestBytes());
        if (consumer == address(0)) {
            callbackGas = 0;
        } else if (consumer == address(this) || consumer == address(registry) || !_isAllowedConsumer(consumer)) {
            revert ForbiddenConsumer(consumer);
        } else if (callbackGas > maxCallbackGas()) {
            revert CallbackGasTooHigh(callbackGas, maxCallbackGas());
        }
        _noteTable();
        index = _avsStorage().count++;
        Question memory question = Question({
            index: index,
            createdBlock: uint32(block.number),
            deadline: uint64(block.timestamp) + responseWindow(),
            consumer: consumer,
            callbackGas: callbackGas,
            request: request
        });
        _avsStorage().unanswered[index] = _withAvsSchema(keccak256(abi.encode(question)));
        emit Asked(index, question);
        _afterAsk(question);
    }

    /// @dev Handles a certified response, before the callback. A revert refuses the answer, so leave calls to untrusted
    /// contracts to the callback.
    function _onAnswer(Question calldata question, bytes calldata response) internal virtual;

    /// @dev Returns the callback's calldata. The call comes from this contract, so never let the asker choose the
    /// selector, and use one that means nothing to tokens and other contracts that trust this one.
    /// `redeliverCallback` calls it again, so use only the arguments, and state that belongs to this question.
    function _callbackData(Question calldata question, bytes calldata response)
        internal
        view
        virtual
        returns (bytes memory)
    {
        return abi.encodeCall(IAvsConsumer.onAnswer, (question.index, response));
    }

    /// @dev Override it to refuse more consumers. This contract and the checker are always refused.
    function _isAllowedConsumer(address) internal view virtual returns (bool) {
        return true;
    }

    /// @dev For extensions, such as one that charges a fee. A revert refuses the question.
    function _afterAsk(Question memory question) internal virtual {}

    /// @dev For extensions, such as one that refunds `msg.sender`. Runs after the callback, under the reentrancy lock.
    /// @param startGas `gasleft()` when `answer` began
    function _afterAnswer(Question calldata question, uint256 startGas) internal virtual {}

    /// @dev Reverts unless exactly this question was asked and has no answer. It may have expired, or have another
    /// schema: its fee must remain reclaimable.
    function _requireUnanswered(Question calldata question) internal view returns (bytes32 questionHash) {
        questionHash = _hashAvsQuestion(question);
        uint32 index = question.index;
        if ((_avsStorage().unanswered[index] ^ questionHash) & ~AVS_SCHEMA_MASK != 0) {
            if (isAnswered(index)) revert AlreadyAnswered(index);
            revert UnknownRequest(index);
        }
    }

    /// @dev Precedes every signature check, so a useless batch is refused here.
    function _certificateChecker() internal view override returns (ICertificateChecker) {
        if (msg.sig != this.answer.selector) {
            (,,, bytes[] calldata calls) = _batchArguments();
            if (calls.length != 0) _requireOpenBatchCall(calls);
        }
        return registry;
    }

    /// @dev Logs a batch's certificate once, before its first call.
    function _logBatchCertificate() internal {
        (uint32 referenceBlock, bytes32[] calldata digests, bytes calldata proof, bytes[] calldata calls) =
            _batchArguments();
        if (calls.length == 0) return;
        _forgetBatchArguments();
        if (logsCertificates()) emit BatchCertified(referenceBlock, digests, proof);
    }

    /// @dev A batch must not skip an answer that more gas would save, or a gas estimate would drop that answer.
    function _runBatchCall(uint256 position, bytes calldata data) internal virtual override returns (bool) {
        if (position == 0) _logBatchCertificate();
        uint256 startGas = gasleft();
        if (super._runBatchCall(position, data)) return true;
        bytes4 selector;
        assembly ("memory-safe") {
            if gt(returndatasize(), 3) {
                mstore(0, 0)
                returndatacopy(0, 0, 4)
                selector := mload(0)
            }
        }
        // Each level of calls keeps 1/64 when the next runs out. A quarter covers 18 levels, including proxies.
        // Under Amsterdam, a revert returns the gas of new state, which can hide the shortage. The call is then skipped,
        // and its question stays open.
        if (selector == InsufficientCallbackGas.selector || gasleft() < startGas / 4) revert BatchOutOfGas(position);
        return false;
    }

    /// @dev Refuses a batch whose questions are all answered, so that a sender whose batch was copied pays for little more
    /// than calldata. An ordinary batch ends the search at its first call, whose answer reads the same slot anyway.
    function _requireOpenBatchCall(bytes[] calldata calls) private view {
        uint32 index;
        for (uint256 i = 0; i < calls.length; i++) {
            bytes calldata data = calls[i];
            bytes4 selector;
            // A call that is too short for these reads fails whatever they return.
            assembly ("memory-safe") {
                selector := calldataload(data.offset)
                let arguments := add(data.offset, 4)
                index := calldataload(add(arguments, calldataload(arguments)))
            }
            if (selector != this.answer.selector || _isQuestionHash(_avsStorage().unanswered[index])) return;
        }
        if (calls.length != 1) revert AllCallsFailed();
        if (isAnswered(index)) revert AlreadyAnswered(index);
        revert UnknownRequest(index);
    }

    /// @dev `keccak256(abi.encode(question))`, for less gas. A field with excess bits gives a hash that no question has.
    function _hashAvsQuestion(Question calldata question) private pure returns (bytes32 hash) {
        bytes calldata request = question.request;
        assembly ("memory-safe") {
            let buffer := mload(0x40)
            mstore(buffer, 0x20)
            calldatacopy(add(buffer, 0x20), question, 0xa0)
            mstore(add(buffer, 0xc0), 0xc0)
            mstore(add(buffer, 0xe0), request.length)
            calldatacopy(add(buffer, 0x100), request.offset, request.length)
            mstore(add(add(buffer, 0x100), request.length), 0)
            hash := keccak256(buffer, and(add(request.length, 0x11f), not(0x1f)))
        }
    }

    function _requireThreshold(bytes32 answerDigest, uint32 referenceBlock, bytes calldata proof) private {
        bytes memory quorumNumbers = quorums();
        if (quorumNumbers.length == 0) revert ThresholdNotMet(0, 0);
        bytes32 signedDigest = _withAvsBlockHash(answerDigest, FINAL_BLOCK);
        // A batch may say "final" while the hash is still known, so a transaction cannot expire while it is pending.
        if (!logsCertificates() && (proof.length != 0 || !_batchListsDigest(signedDigest))) {
            signedDigest = _withAvsBlockHash(answerDigest, _knownAvsBlockHash(referenceBlock));
        }
        (uint96[] memory signed, uint96[] memory total) =
            _checkCertificate(signedDigest, quorumNumbers, referenceBlock, proof);
        uint256 percentage = thresholdPercentage();
        for (uint256 i = 0; i < quorumNumbers.length; i++) {
            uint256 stake = signed[i];
            // Stakes have 96 bits.
            unchecked {
                if (stake == 0 || stake * 100 < total[i] * percentage) revert ThresholdNotMet(signed[i], total[i]);
            }
        }
    }

    function _deliverCallback(Question calldata question, bytes32 questionHash, bytes calldata response) private {
        // Before the gas check, because its cost grows with the response.
        bytes32 record = _callbackRecord(questionHash, response);
        if (_callConsumer(question, _callbackData(question, response), question.callbackGas)) return;
        // This answer has cleared the slot, so filling it again creates no state.
        _avsStorage().unanswered[question.index] = record;
        emit CallbackFailed(question.index, question.consumer);
    }

    function _callConsumer(Question calldata question, bytes memory data, uint256 gasLimit)
        private
        returns (bool delivered)
    {
        address consumer = question.consumer;
        bool hasCode = consumer.code.length != 0;
        // A call forwards at most 63/64 of the remaining gas (EIP-150). The check also applies to a consumer without
        // code, which could get some between the estimate and the transaction.
        uint256 needed = uint256(question.callbackGas) * 64 / 63 + CALLBACK_OVERHEAD_GAS;
        if (gasleft() < needed) revert InsufficientCallbackGas(needed);
        if (hasCode) {
            // Solidity's `call` would copy the return data, whose size the consumer chooses.
            assembly ("memory-safe") {
                delivered := call(gasLimit, consumer, 0, add(data, 32), mload(data), 0, 0)
            }
        }
    }

    function _callbackRecord(bytes32 questionHash, bytes calldata response) private pure returns (bytes32) {
        return keccak256(abi.encode(questionHash, keccak256(response))) >> (256 - CALLBACK_RECORD_BITS);
    }

    function _isQuestionHash(bytes32 stored) private pure returns (bool) {
        return stored >> CALLBACK_RECORD_BITS != 0;
    }

    function _withAvsSchema(bytes32 questionHash) private view returns (bytes32) {
        bytes32 schema = avsSchemaHash();
        return schema == 0 ? questionHash : (questionHash & ~AVS_SCHEMA_MASK) | (schema & AVS_SCHEMA_MASK);
    }

    /// @dev The chain id comes first, so that no response's digest can equal a batch's.
    function _answerDigest(bytes32 questionHash, bytes calldata response) private view returns (bytes32 hash) {
        // keccak256(abi.encode(block.chainid, address(this), questionHash, keccak256(response)))
        assembly ("memory-safe") {
            let buffer := mload(0x40)
            calldatacopy(buffer, response.offset, response.length)
            mstore(add(buffer, 0x60), keccak256(buffer, response.length))
            mstore(buffer, chainid())
            mstore(add(buffer, 0x20), address())
            mstore(add(buffer, 0x40), questionHash)
            hash := keccak256(buffer, 0x80)
        }
    }

    function _withAvsBlockHash(bytes32 answerDigest, bytes32 blockHash) private pure returns (bytes32 hash) {
        assembly ("memory-safe") {
            mstore(0, answerDigest)
            mstore(0x20, blockHash)
            hash := keccak256(0, 0x40)
        }
    }

    /// @dev `FINAL_BLOCK` if the chain has forgotten the hash. That asks for more, so starving the call gains nothing.
    function _knownAvsBlockHash(uint256 blockNumber) private view returns (bytes32 hash) {
        hash = blockhash(blockNumber);
        if (hash != 0) return hash;
        assembly ("memory-safe") {
            mstore(0, blockNumber)
            let succeeded := staticcall(gas(), BLOCK_HASH_HISTORY, 0, 0x20, 0, 0x20)
            if and(succeeded, eq(returndatasize(), 0x20)) { hash := mload(0) }
        }
    }

    function _takeAnswerLock() private returns (bool wasLocked) {
        assembly ("memory-safe") {
            wasLocked := tload(AVS_SLOT)
            tstore(AVS_SLOT, 1)
        }
    }

    function _releaseAnswerLock() private {
        assembly ("memory-safe") {
            tstore(AVS_SLOT, 0)
        }
    }

    function _avsStorage() private pure returns (AvsStorage storage state) {
        assembly ("memory-safe") {
            state.slot := AVS_SLOT
        }
    }
}
