// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {Batches} from "../../../contracts/avs/Batches.sol";
import {ICertificateChecker} from "../../../contracts/interfaces/ICertificateChecker.sol";
import {NotesTables} from "../../../contracts/avs/NotesTables.sol";

/// @title Asks operators for the squares of numbers, and keeps their answers
/// @notice Anybody may ask, and anybody may bring an answer: the contract checks the operators' signatures.
/// @dev `Batches` lets many answers share one signature check, once `avs.toml` has `[batch]`.
contract Squares is Batches, NotesTables {
    /// @notice A question. `ask` emits it, and `answer` needs the same values.
    struct Request {
        uint32 index;
        uint32 createdBlock;
        uint256 number;
    }

    /// @notice What operators sign.
    struct Response {
        uint32 taskIndex;
        uint256 numberSquared;
    }

    /// @notice Somebody asked.
    event Asked(uint32 indexed index, Request request);
    /// @notice The operators answered.
    event Answered(uint32 indexed index, uint256 numberSquared);

    /// @notice There is no such question, or it has other values.
    error UnknownRequest(uint32 index);
    /// @notice The response is for another question.
    error WrongTask(uint32 expected, uint32 given);
    /// @notice The question has an answer already. Operators may send an answer twice, so this check must stay.
    error AlreadyAnswered(uint32 index);
    /// @notice The question could only be answered until `deadline`, in unix seconds.
    error ResponseWindowClosed(uint32 index, uint256 deadline);
    /// @notice Too little stake has signed the response.
    error ThresholdNotMet(uint96 signedStake, uint96 totalStake);

    /// @notice The part of the stake that must sign a response, in percent.
    uint256 public constant THRESHOLD_PERCENTAGE = 66;
    /// @notice For how long a question can be answered. The stakes of the question's block count, so keep it well below
    /// the time that operators need to withdraw. Give the cluster the same `deadline`.
    uint256 public constant RESPONSE_WINDOW = 1 days;

    /// @notice Knows the operators and checks their signatures.
    ICertificateChecker public immutable registry;
    /// @notice The number of questions, which is also the index of the next one.
    uint32 public count;
    /// @notice keccak256(abi.encode(request)) of each question.
    mapping(uint32 index => bytes32) public requestHashes;
    /// @notice The last block time at which each question can be answered, in unix seconds.
    mapping(uint32 index => uint256) public deadlines;
    /// @dev Zero means no answer. A separate flag would cost a second storage slot, 22,100 gas. If your answers can be
    /// `type(uint256).max`, which no square is, you need that flag.
    mapping(uint32 index => uint256) private _answersPlusOne;

    /// @param registry_ the operators' registry
    constructor(ICertificateChecker registry_) NotesTables(registry_) {
        registry = registry_;
    }

    /// @notice Asks for the square of a number.
    /// @return index the question's index, starting from 0
    function ask(uint256 number) external returns (uint32 index) {
        _noteTable();
        index = count++;
        Request memory request = Request(index, uint32(block.number), number);
        requestHashes[index] = keccak256(abi.encode(request));
        deadlines[index] = block.timestamp + RESPONSE_WINDOW;
        emit Asked(index, request);
    }

    /// @notice Stores an answer that enough operators have signed.
    /// @param request the question from the event `Asked`
    /// @param response the operators' answer
    /// @param proof their signature, in the registry's encoding; empty inside a batch
    function answer(Request calldata request, Response calldata response, bytes calldata proof) external {
        if (requestHashes[request.index] != keccak256(abi.encode(request))) revert UnknownRequest(request.index);
        if (response.taskIndex != request.index) revert WrongTask(request.index, response.taskIndex);
        if (isAnswered(request.index)) revert AlreadyAnswered(request.index);
        uint256 deadline = deadlines[request.index];
        if (block.timestamp > deadline) revert ResponseWindowClosed(request.index, deadline);
        _answersPlusOne[request.index] = response.numberSquared + 1;
        (uint96[] memory signed, uint96[] memory total) =
            _checkCertificate(digest(response), hex"00", request.createdBlock, proof);
        if (uint256(signed[0]) * 100 < uint256(total[0]) * THRESHOLD_PERCENTAGE) {
            revert ThresholdNotMet(signed[0], total[0]);
        }
        emit Answered(request.index, response.numberSquared);
    }

    /// @notice Returns whether a question has an answer. Keep it false for a question that missed its deadline: nodes
    /// would otherwise report that question as answered, and raise no alert.
    function isAnswered(uint32 index) public view returns (bool) {
        return _answersPlusOne[index] != 0;
    }

    /// @notice Returns the answer to a question, or zero if it has none. Look at `isAnswered` first.
    function answers(uint32 index) external view returns (uint256) {
        return isAnswered(index) ? _answersPlusOne[index] - 1 : 0;
    }

    /// @notice Returns what operators sign for a response. It covers the chain, this contract and the question, so that
    /// a signature is valid for nothing else. Keep the chain id first: then no response's digest can equal a batch's.
    function digest(Response calldata response) public view returns (bytes32) {
        return keccak256(abi.encode(block.chainid, address(this), requestHashes[response.taskIndex], response));
    }

    function _certificateChecker() internal view override returns (ICertificateChecker) {
        return registry;
    }
}
