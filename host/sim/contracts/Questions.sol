// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {Batches} from "../../../contracts/avs/Batches.sol";
import {ICertificateChecker} from "../../../contracts/interfaces/ICertificateChecker.sol";

/// @title The weakest contract that an AVS may have, for the simulator's adversary
/// @notice It cannot compute an answer, anybody may submit one, and its digest covers only the response. Do not copy it.
contract Questions is Batches {
    struct Request {
        uint32 index;
        uint32 createdBlock;
        uint64 number;
    }

    struct Response {
        uint32 question;
        /// The cluster's index of the task. The contract ignores it.
        uint32 task;
        bytes32 value;
    }

    event Asked(Request request);
    event Answered(Response response);

    error UnknownRequest();
    error AlreadyAnswered();
    error ThresholdNotMet();
    error WindowClosed();

    uint256 private constant THRESHOLD_PERCENTAGE = 60;
    /// A question with this bit in its number can be answered only for so many blocks.
    uint64 private constant URGENT = 1 << 59;
    uint256 private constant WINDOW = 40;

    ICertificateChecker private immutable registry;
    uint32 private count;
    mapping(uint32 index => bytes32) private requestHashes;
    mapping(uint32 index => bool) public isAnswered;

    constructor(ICertificateChecker registry_) {
        registry = registry_;
    }

    /// @notice Small, so that the batches of a run reach it.
    function maxSpan() public pure override returns (uint32) {
        return 8;
    }

    function askMany(uint64 first, uint32 many) external {
        for (uint64 number = first; number < first + many; number++) {
            ask(number);
        }
    }

    function ask(uint64 number) public {
        Request memory request = Request(count++, uint32(block.number), number);
        requestHashes[request.index] = keccak256(abi.encode(request));
        emit Asked(request);
    }

    function answer(Request calldata request, Response calldata response, bytes calldata proof) external {
        if (requestHashes[response.question] != keccak256(abi.encode(request))) revert UnknownRequest();
        if (isAnswered[response.question]) revert AlreadyAnswered();
        if (request.number & URGENT != 0 && block.number > request.createdBlock + WINDOW) revert WindowClosed();
        isAnswered[response.question] = true;
        (uint96[] memory signed, uint96[] memory total) =
            _checkCertificate(keccak256(abi.encode(response)), hex"00", request.createdBlock, proof);
        if (uint256(signed[0]) * 100 < uint256(total[0]) * THRESHOLD_PERCENTAGE) revert ThresholdNotMet();
        emit Answered(response);
    }

    function _certificateChecker() internal view override returns (ICertificateChecker) {
        return registry;
    }
}
