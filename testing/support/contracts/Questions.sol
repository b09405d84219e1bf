// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {Batches} from "../../../contracts/avs/Batches.sol";
import {ICertificateChecker} from "../../../contracts/interfaces/ICertificateChecker.sol";
import {NotesTables} from "../../../contracts/avs/NotesTables.sol";

/// @title A service manager for tests, which choose what an answer costs and whether it reverts
abstract contract Questions is NotesTables {
    struct Question {
        uint32 createdBlock;
        /// The number of new storage slots that the answer writes. Each costs 22,100 gas.
        uint32 slots;
        bool revertsInBatch;
    }

    event Asked(uint32 indexed index);
    event Answered(uint32 indexed index, uint256 value);

    uint256 private constant THRESHOLD_PERCENTAGE = 67;

    ICertificateChecker internal immutable _checker;
    uint32 public count;
    mapping(uint32 index => bool) public isAnswered;
    mapping(uint32 index => Question) private _questions;
    bool private _revertsMinedBatches;
    mapping(uint32 index => mapping(uint256 slot => uint256)) private _ballast;

    constructor(ICertificateChecker checker) NotesTables(checker) {
        _checker = checker;
    }

    /// @notice Asks `number` questions in one block.
    function ask(uint32 number, uint32 slots) external {
        _noteTable();
        for (uint32 i = 0; i < number; i++) {
            uint32 index = count++;
            _questions[index].createdBlock = uint32(block.number);
            _questions[index].slots = slots;
            emit Asked(index);
        }
    }

    /// @notice Makes the answer to a question revert unless it has its own proof. The question need not exist yet.
    function revertInBatch(uint32 index) external {
        _questions[index].revertsInBatch = true;
    }

    /// Batches then pass their estimate, which has no gas price, and revert on chain.
    function revertMinedBatches() external {
        _revertsMinedBatches = true;
    }

    function answer(uint32 index, uint256 value, bytes calldata proof) external {
        Question memory question = _questions[index];
        require(index < count && !isAnswered[index], "the question is not open");
        require(proof.length != 0 || !question.revertsInBatch, "the question takes no answer in a batch");
        require(proof.length != 0 || !_revertsMinedBatches || tx.gasprice == 0, "mined batches revert");
        (uint96[] memory signed, uint96[] memory total) = _check(digest(index, value), question.createdBlock, proof);
        require(uint256(signed[0]) * 100 >= uint256(total[0]) * THRESHOLD_PERCENTAGE, "too little stake has signed");
        for (uint256 slot = 0; slot < question.slots; slot++) {
            _ballast[index][slot] = 1;
        }
        isAnswered[index] = true;
        emit Answered(index, value);
    }

    function digest(uint32 index, uint256 value) public view returns (bytes32) {
        return keccak256(abi.encode(block.chainid, address(this), index, value));
    }

    function _check(bytes32 message, uint32 referenceBlock, bytes calldata proof)
        internal
        virtual
        returns (uint96[] memory signed, uint96[] memory total);
}

/// @title Has no batch function
contract PlainQuestions is Questions {
    constructor(ICertificateChecker checker) Questions(checker) {}

    function _check(bytes32 message, uint32 referenceBlock, bytes calldata proof)
        internal
        override
        returns (uint96[] memory, uint96[] memory)
    {
        return _checker.checkCertificate(message, hex"00", referenceBlock, proof);
    }
}

/// @title Takes batches
contract BatchedQuestions is Batches, Questions {
    constructor(ICertificateChecker checker) Questions(checker) {}

    function _certificateChecker() internal view override returns (ICertificateChecker) {
        return _checker;
    }

    function _check(bytes32 message, uint32 referenceBlock, bytes calldata proof)
        internal
        override
        returns (uint96[] memory, uint96[] memory)
    {
        return _checkCertificate(message, hex"00", referenceBlock, proof);
    }
}
