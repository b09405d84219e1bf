// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {Batches} from "../../../../contracts/avs/Batches.sol";
import {ICertificateChecker} from "../../../../contracts/interfaces/ICertificateChecker.sol";
import {NotesTables} from "../../../../contracts/avs/NotesTables.sol";

/// @title Asks operators for the temperature at a weather station, and keeps their answers
/// @notice Anybody may ask, and anybody may bring an answer: the contract checks the operators' signatures.
/// @dev `Batches` lets many answers share one signature check, once `avs.toml` has `[batch]`.
contract Weather is Batches, NotesTables {
    /// @notice A question. `ask` emits it, and `answer` needs the same values.
    struct Request {
        uint32 index;
        uint32 createdBlock;
        uint32 station;
    }

    /// @notice What operators sign: the median of their observations, in tenths of a degree Celsius.
    struct Response {
        uint32 taskIndex;
        int16 tenths;
    }

    /// @dev One storage slot. Each further slot would add 22,100 gas to an answer.
    struct Record {
        bool isAnswered;
        int16 tenths;
    }

    /// @notice Somebody asked.
    event Asked(uint32 indexed index, Request request);
    /// @notice The operators answered.
    event Answered(uint32 indexed index, int16 tenths);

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
    mapping(uint32 index => Record) private _records;

    /// @param registry_ the operators' registry
    constructor(ICertificateChecker registry_) NotesTables(registry_) {
        registry = registry_;
    }

    /// @notice Asks for the temperature at a station.
    /// @return index the question's index, starting from 0
    function ask(uint32 station) external returns (uint32 index) {
        _noteTable();
        index = count++;
        Request memory request = Request(index, uint32(block.number), station);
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
        _records[request.index] = Record(true, response.tenths);
        (uint96[] memory signed, uint96[] memory total) =
            _checkCertificate(digest(response), hex"00", request.createdBlock, proof);
        if (uint256(signed[0]) * 100 < uint256(total[0]) * THRESHOLD_PERCENTAGE) {
            revert ThresholdNotMet(signed[0], total[0]);
        }
        emit Answered(request.index, response.tenths);
    }

    /// @notice Returns whether a question has an answer. Keep it false for a question that missed its deadline: nodes
    /// would otherwise report that question as answered, and raise no alert.
    function isAnswered(uint32 index) public view returns (bool) {
        return _records[index].isAnswered;
    }

    /// @notice Returns the answer to a question, in tenths of a degree Celsius. Look at `isAnswered` first.
    function answers(uint32 index) external view returns (int16) {
        return _records[index].tenths;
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
