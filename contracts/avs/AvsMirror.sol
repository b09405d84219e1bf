// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {IHomeChecker} from "../interfaces/IHomeChecker.sol";
import {AvsBase, ICertificateChecker} from "./AvsBase.sol";

/// @title Verifies the answers of an `AvsBase` contract on another chain, and handles each at most once
/// @notice Implement `_onDelivered`. A certificate proves that the operators signed an answer to a final question,
/// not that the home contract accepted it, and every mirror accepts the same certificate. So use a mirror for feeds,
/// not for transfers.
/// @dev A proxy needs no initializer: the settings are immutable, and storage is namespaced. Needs transient storage
/// (EIP-1153).
abstract contract AvsMirror {
    /// @notice The contract whose answers count, and the rules for their certificates.
    /// @param schemaHash its `avsSchemaHash()`
    /// @param quorumNumbers its `quorums()`; at most 32
    /// @param firstIndex earlier questions are refused. `team mirror` gives the home contract's `count()`.
    /// @param graceBlocks only for EigenLayer's operator tables: for how many blocks of this chain a superseded one still
    /// counts. One that was superseded before this contract's deployment never does.
    struct Home {
        uint256 chainId;
        address avs;
        bytes32 schemaHash;
        bytes quorumNumbers;
        uint8 thresholdPercentage;
        uint32 firstIndex;
        uint32 graceBlocks;
    }

    /// @notice From the home contract's events `Asked` and `Answered`.
    struct Answer {
        AvsBase.Question question;
        bytes response;
    }

    /// @custom:storage-location erc7201:eigenshift.storage.AvsMirror
    struct MirrorStorage {
        mapping(uint32 index => bytes32 answerHash) delivered;
    }

    /// @notice The hook has handled this answer, and never runs for its index again.
    event Delivered(uint32 indexed index);
    /// @notice The hook reverted, or used up `deliveryGas`. Anybody may deliver the answer again.
    event DeliveryFailed(uint32 indexed index);

    /// @notice Deploy the checker first. Name a home contract, 1 to 32 quorums, and a threshold from 1 to 100.
    error InvalidHome();
    /// @notice Pass one answer with its own proof, or at least one with the digests of its batch.
    error InvalidAnswerCount(uint256 count);
    /// @notice Every answer of the call has been delivered. `index` is the first one's.
    error AlreadyDelivered(uint32 index);
    /// @notice Every undelivered answer of the call is past its question's deadline.
    error AnswersExpired();
    /// @notice This mirror only takes questions from `firstIndex` on.
    error BeforeFirstIndex(uint32 index, uint32 firstIndex);
    /// @notice The batch does not list this answer: it is altered, or belongs to another batch, contract or schema.
    error NotInBatch(bytes32 digest);
    /// @notice The batch's block is before the question's, or more than `maxSpan` blocks after it.
    error BatchBlockOutOfRange(uint32 batchBlock, uint32 questionBlock);
    /// @notice Too little stake of one quorum has signed.
    error ThresholdNotMet(uint96 signedStake, uint96 totalStake);
    /// @notice Less than `needed` gas was left before a hook. Raise the gas limit, or deliver fewer answers.
    error InsufficientDeliveryGas(uint256 needed);
    /// @notice `deliver` was called during another delivery.
    error ReentrantDelivery();
    /// @notice Only `deliver` may call `runDeliveryHook`.
    error NotDelivering();

    bytes32 private constant MIRROR_SLOT = 0x02cf18b9cefdc92c32c6a8623c9603742f47dbd84db4a6bcbfe63e330b3a6b00;
    bytes32 private constant BATCH_TYPEHASH =
        keccak256("EigenShiftBatch(uint256 chainId,address serviceManager,uint32 referenceBlock,bytes32[] digests)");
    /// @dev The bytes of a question's hash that the schema's hash replaces, as in `AvsBase`.
    bytes32 private constant SCHEMA_MASK = bytes32(uint256(type(uint32).max));
    /// @dev Pays for the call itself, and for ending the delivery after a hook has burnt its gas.
    uint256 private constant HOOK_OVERHEAD_GAS = 20_000;

    /// @notice Knows the home contract's operators on this chain, and checks their signatures.
    ICertificateChecker public immutable checker;
    uint256 private immutable _homeChainId;
    address private immutable _homeAvs;
    bytes32 private immutable _schemaHash;
    bytes32 private immutable _quorumNumbers;
    uint256 private immutable _quorumCount;
    uint8 private immutable _thresholdPercentage;
    uint32 private immutable _firstIndex;
    uint32 private immutable _graceBlocks;
    uint256 private immutable _deploymentBlock;
    /// @dev Whether the checker is an `IHomeChecker`. Otherwise a certificate names its operator table, and signs that.
    bool private immutable _hasHomeSnapshots;

    bool private transient _isDelivering;

    /// @param checker_ a `FollowerRegistry`, `RegistryCopy`, `TableChecker` or `EcdsaTableChecker` on this chain
    constructor(ICertificateChecker checker_, Home memory home_) {
        uint256 quorumCount = home_.quorumNumbers.length;
        if (address(checker_).code.length == 0 || home_.avs == address(0)) revert InvalidHome();
        if (quorumCount == 0 || quorumCount > 32) revert InvalidHome();
        if (home_.thresholdPercentage == 0 || home_.thresholdPercentage > 100) revert InvalidHome();
        checker = checker_;
        _homeChainId = home_.chainId;
        _homeAvs = home_.avs;
        _schemaHash = home_.schemaHash;
        _quorumNumbers = bytes32(home_.quorumNumbers);
        _quorumCount = quorumCount;
        _thresholdPercentage = home_.thresholdPercentage;
        _firstIndex = home_.firstIndex;
        _graceBlocks = home_.graceBlocks;
        _deploymentBlock = block.number;
        (bool succeeded, bytes memory reply) =
            address(checker_).staticcall(abi.encodeCall(IHomeChecker.snapshotAt, type(uint32).max));
        _hasHomeSnapshots = succeeded && reply.length == 32;
    }

    /// @notice Checks a certificate, and runs the hook for each answer that is neither delivered nor expired. Anybody may
    /// call it.
    /// @param answers one answer with a proof of its own, or any answers of one batch
    /// @param batchBlock the `referenceBlock` of the event `BatchCertified`; ignored without digests
    /// @param digests all digests of that event, or none for an answer with its own proof
    /// @param proof the signature, in the checker's encoding
    function deliver(Answer[] calldata answers, uint32 batchBlock, bytes32[] calldata digests, bytes calldata proof)
        external
    {
        if (_isDelivering) revert ReentrantDelivery();
        _isDelivering = true;
        if (digests.length == 0 ? answers.length != 1 : answers.length == 0) revert InvalidAnswerCount(answers.length);
        _requireUndelivered(answers);
        uint32 signedBlock = digests.length == 0 ? answers[0].question.createdBlock : batchBlock;
        _requireThreshold(_signedDigest(answers, batchBlock, digests), signedBlock, proof);
        for (uint256 i = 0; i < answers.length; i++) {
            AvsBase.Question calldata question = answers[i].question;
            if (!isDelivered(question.index) && !_isPastDeadline(question)) _tryHook(answers[i]);
        }
        _isDelivering = false;
    }

    /// @notice Only `deliver` calls this. The separate call undoes a failed hook, and with it the answer's record.
    function runDeliveryHook(Answer calldata answer) external {
        if (msg.sender != address(this) || !_isDelivering) revert NotDelivering();
        _mirrorStorage().delivered[answer.question.index] = keccak256(abi.encode(answer));
        _onDelivered(answer.question, answer.response);
    }

    /// @notice Returns whether the hook has handled an answer to this question.
    function isDelivered(uint32 index) public view returns (bool) {
        return deliveredHash(index) != 0;
    }

    /// @notice Returns `keccak256(abi.encode(answer))` of the `Answer` that the hook has handled, or 0. After a reorg at
    /// home, it may differ from the answer that the home contract has for this index.
    function deliveredHash(uint32 index) public view returns (bytes32) {
        return _mirrorStorage().delivered[index];
    }

    /// @notice Returns the constructor's settings.
    function home() public view returns (Home memory) {
        return Home(_homeChainId, _homeAvs, _schemaHash, _quorums(), _thresholdPercentage, _firstIndex, _graceBlocks);
    }

    /// @notice The gas that each hook gets, whatever the sender has estimated. Unused gas costs nothing.
    function deliveryGas() public view virtual returns (uint32) {
        return 1_000_000;
    }

    /// @notice Must equal the home contract's `maxSpan()`.
    function maxSpan() public view virtual returns (uint32) {
        return 64;
    }

    /// @dev Handles a certified answer. Answers arrive in any order, until `question.deadline` by this chain's clock.
    /// `msg.sender` is this contract. A revert leaves the answer undelivered, and does not affect the others.
    function _onDelivered(AvsBase.Question calldata question, bytes calldata response) internal virtual;

    /// @dev Runs before the signature check, so that the slower of two relays pays for little more than calldata.
    function _requireUndelivered(Answer[] calldata answers) private view {
        bool isAnyNew = false;
        bool isAnyTimely = false;
        for (uint256 i = 0; i < answers.length; i++) {
            uint32 index = answers[i].question.index;
            if (index < _firstIndex) revert BeforeFirstIndex(index, _firstIndex);
            if (isAnyTimely || isDelivered(index)) continue;
            isAnyNew = true;
            isAnyTimely = !_isPastDeadline(answers[i].question);
        }
        if (!isAnyNew) revert AlreadyDelivered(answers[0].question.index);
        if (!isAnyTimely) revert AnswersExpired();
    }

    /// @dev A certificate outlives its deadline, also if the home contract never accepted it.
    function _isPastDeadline(AvsBase.Question calldata question) private view returns (bool) {
        // forge-lint: disable-next-line(block-timestamp)
        return block.timestamp > question.deadline;
    }

    /// @dev The digest of one answer, or what `Batches.batchDigest` returns at home. A batch must list every answer.
    function _signedDigest(Answer[] calldata answers, uint32 batchBlock, bytes32[] calldata digests)
        private
        view
        returns (bytes32)
    {
        if (digests.length == 0) return _answerDigest(answers[0]);
        uint256 position = 0;
        for (uint256 i = 0; i < answers.length; i++) {
            position = _findDigest(digests, _answerDigest(answers[i]), position);
            _requireSpan(batchBlock, answers[i].question.createdBlock);
        }
        bytes32 list = keccak256(abi.encodePacked(digests));
        return keccak256(abi.encode(BATCH_TYPEHASH, _homeChainId, _homeAvs, batchBlock, list));
    }

    function _requireSpan(uint32 batchBlock, uint32 questionBlock) private view {
        if (batchBlock < questionBlock || batchBlock - questionBlock > maxSpan()) {
            revert BatchBlockOutOfRange(batchBlock, questionBlock);
        }
    }

    /// @dev Starts at the previous answer's position, so that answers in the batch's order need one pass in all.
    function _findDigest(bytes32[] calldata digests, bytes32 digest, uint256 start) private pure returns (uint256) {
        for (uint256 i = start; i < start + digests.length; i++) {
            if (digests[i % digests.length] == digest) return i % digests.length;
        }
        revert NotInBatch(digest);
    }

    /// @dev `AvsBase.digest`, with the zero hash that says "final". This chain cannot check a hash of the home chain.
    function _answerDigest(Answer calldata answer) private view returns (bytes32) {
        bytes32 questionHash = keccak256(abi.encode(answer.question));
        if (_schemaHash != 0) questionHash = (questionHash & ~SCHEMA_MASK) | (_schemaHash & SCHEMA_MASK);
        bytes32 digest = keccak256(abi.encode(_homeChainId, _homeAvs, questionHash, keccak256(answer.response)));
        return keccak256(abi.encode(digest, bytes32(0)));
    }

    function _requireThreshold(bytes32 digest, uint32 signedBlock, bytes calldata proof) private {
        (uint96[] memory signed, uint96[] memory total) = _hasHomeSnapshots
            ? IHomeChecker(address(checker)).checkHomeCertificate(digest, _quorums(), signedBlock, proof)
            : checker.checkCertificate(digest, _quorums(), _graceStart(), proof);
        for (uint256 i = 0; i < _quorumCount; i++) {
            if (signed[i] == 0 || uint256(signed[i]) * 100 < uint256(total[i]) * _thresholdPercentage) {
                revert ThresholdNotMet(signed[i], total[i]);
            }
        }
    }

    /// @dev A table checker refuses what was superseded by this block. Before its first note it would refuse no table, so
    /// the block never precedes the deployment.
    function _graceStart() private view returns (uint32) {
        bool isYoung = block.number < _deploymentBlock + _graceBlocks;
        // forge-lint: disable-next-line(unsafe-typecast)
        return uint32(isYoung ? _deploymentBlock : block.number - _graceBlocks);
    }

    function _tryHook(Answer calldata answer) private {
        bytes memory data = abi.encodeCall(this.runDeliveryHook, (answer));
        uint256 hookGas = deliveryGas();
        // Otherwise a gas estimate would settle on a limit at which the hook fails. A call forwards at most 63/64.
        uint256 needed = hookGas * 64 / 63 + HOOK_OVERHEAD_GAS;
        if (gasleft() < needed) revert InsufficientDeliveryGas(needed);
        bool succeeded;
        // Solidity's `call` would copy the revert data, whose size the hook's callees choose.
        assembly ("memory-safe") {
            succeeded := call(hookGas, address(), 0, add(data, 32), mload(data), 0, 0)
        }
        if (succeeded) emit Delivered(answer.question.index);
        else emit DeliveryFailed(answer.question.index);
    }

    function _quorums() private view returns (bytes memory numbers) {
        numbers = abi.encodePacked(_quorumNumbers);
        uint256 count = _quorumCount;
        assembly ("memory-safe") {
            mstore(numbers, count)
        }
    }

    function _mirrorStorage() private pure returns (MirrorStorage storage state) {
        assembly ("memory-safe") {
            state.slot := MIRROR_SLOT
        }
    }
}
