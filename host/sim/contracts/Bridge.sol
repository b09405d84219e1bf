// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {ICertificateChecker} from "../../../contracts/interfaces/ICertificateChecker.sol";

/// @title The interface of `Questions`, for an AVS whose questions also come from another chain
/// @notice It is deployed on both chains. It cannot know what the other one asked, so it accepts any certified response. Do not copy it.
contract Bridge {
    struct Request {
        uint32 index;
        uint32 createdBlock;
        uint64 number;
    }

    struct Response {
        uint32 question;
        uint32 task;
        bytes32 value;
    }

    event Asked(Request request);
    event Answered(Response response);

    error AlreadyAnswered();
    error ThresholdNotMet();

    uint256 private constant THRESHOLD_PERCENTAGE = 60;

    ICertificateChecker private immutable registry;
    mapping(uint32 index => bool) public isAnswered;

    constructor(ICertificateChecker registry_) {
        registry = registry_;
    }

    /// @notice The low bits of a number are its question's index, so the caller keeps the indexes of the two chains apart.
    function askMany(uint64 first, uint32 many) external {
        for (uint64 number = first; number < first + many; number++) {
            emit Asked(Request(uint32(number), uint32(block.number), number));
        }
    }

    /// @notice `request.createdBlock` must be the task's reference block on this chain.
    function answer(Request calldata request, Response calldata response, bytes calldata proof) external {
        if (isAnswered[response.question]) revert AlreadyAnswered();
        isAnswered[response.question] = true;
        (uint96[] memory signed, uint96[] memory total) =
            registry.checkCertificate(keccak256(abi.encode(response)), hex"00", request.createdBlock, proof);
        if (uint256(signed[0]) * 100 < uint256(total[0]) * THRESHOLD_PERCENTAGE) revert ThresholdNotMet();
        emit Answered(response);
    }
}
