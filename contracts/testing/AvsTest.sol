// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {AvsBase} from "../avs/AvsBase.sol";
import {Cheats} from "./Cheats.sol";
import {TestChecker} from "./TestChecker.sol";

/// @title Plays the operators in a Foundry test
/// @notice Deploy your contract with `checker`, ask, and call `answer(avs, index, abi.encode(response), 70)`.
/// It needs no forge-std, and can be inherited beside it.
/// @dev Questions come from Foundry's recorded logs, which can be read only once. Call `recordedLogs` instead of the
/// cheatcodes `recordLogs` and `getRecordedLogs`. `answer` and `answerBatch` make exactly one call to a contract, so
/// `expectRevert`, `expectEmit` and `prank` apply to that call.
abstract contract AvsTest {
    /// @notice The question was not asked, or the test has consumed its log: use `recordedLogs`.
    error QuestionNotRecorded(address avs, uint32 index);

    Cheats internal constant cheats = Cheats(address(uint160(uint256(keccak256("hevm cheat code")))));
    /// @dev The location of `AvsStorage.unanswered`.
    bytes32 private constant UNANSWERED_SLOT = 0xa916474cbf5e65844b33b46400eeec599b94258e81fb7228e887c0ba6815ea01;
    TestChecker internal checker = _startKit();

    mapping(address avs => mapping(uint256 index => bytes)) private _questions;

    /// @dev Answers a question, signed by `percentage` of each quorum's stake.
    function answer(AvsBase avs, uint32 index, bytes memory response, uint8 percentage) internal {
        AvsBase.Question memory question = questionOf(avs, index);
        avs.answer(question, response, certify(digestOf(avs, question, response), question.createdBlock, percentage));
    }

    /// @dev Answers consecutive questions in one batch, starting with `first`.
    /// @param quorums those of the contract: `hex"00"` by default
    function answerBatch(AvsBase avs, uint32 first, bytes[] memory responses, bytes memory quorums, uint8 percentage)
        internal
    {
        (uint32 referenceBlock, bytes32[] memory digests, bytes[] memory calls) = batchOf(avs, first, responses);
        bytes memory proof = certify(_batchDigest(avs, referenceBlock, digests), referenceBlock, percentage);
        avs.submitBatch(referenceBlock, quorums, digests, proof, calls);
    }

    /// @dev Returns the arguments of `submitBatch` for consecutive questions, whose blocks it calls final.
    function batchOf(AvsBase avs, uint32 first, bytes[] memory responses)
        internal
        returns (uint32 referenceBlock, bytes32[] memory digests, bytes[] memory calls)
    {
        digests = new bytes32[](responses.length);
        calls = new bytes[](responses.length);
        for (uint32 i = 0; i < responses.length; i++) {
            AvsBase.Question memory question = questionOf(avs, first + i);
            referenceBlock = question.createdBlock;
            digests[i] = keccak256(abi.encode(digestOf(avs, question, responses[i]), bytes32(0)));
            calls[i] = abi.encodeCall(AvsBase.answer, (question, responses[i], ""));
        }
    }

    /// @dev Returns a proof that `checker` accepts, also for a contract without `AvsBase`. Moves past the reference
    /// block, as real registries require.
    function certify(bytes32 digest, uint32 referenceBlock, uint8 percentage) internal returns (bytes memory) {
        if (cheats.getBlockNumber() <= referenceBlock) cheats.roll(uint256(referenceBlock) + 1);
        return abi.encode(digest, referenceBlock, abi.encodePacked(percentage));
    }

    /// @dev Returns a question as the event `Asked` has it.
    function questionOf(AvsBase avs, uint32 index) internal returns (AvsBase.Question memory) {
        recordedLogs();
        bytes memory encoded = _questions[address(avs)][index];
        if (encoded.length == 0) revert QuestionNotRecorded(address(avs), index);
        return abi.decode(encoded, (AvsBase.Question));
    }

    /// @dev Returns the logs since the last call, or since the kit last looked up a question.
    function recordedLogs() internal returns (Cheats.Log[] memory logs) {
        logs = cheats.getRecordedLogs();
        for (uint256 i = 0; i < logs.length; i++) {
            Cheats.Log memory entry = logs[i];
            if (entry.topics.length == 2 && entry.topics[0] == AvsBase.Asked.selector) {
                _questions[entry.emitter][uint256(entry.topics[1])] = entry.data;
            }
        }
    }

    /// @dev Computes an open question's `digest`, without calling the contract.
    function digestOf(AvsBase avs, AvsBase.Question memory question, bytes memory response)
        internal
        view
        returns (bytes32)
    {
        bytes32 questionHash = keccak256(abi.encode(question));
        // The stored hash ends with the contract's schema, if it states one.
        // `Cheats` must gain no function, because users' interfaces extend it.
        bytes32 slot = keccak256(abi.encode(question.index, UNANSWERED_SLOT));
        (bool ok, bytes memory word) =
            address(cheats).staticcall(abi.encodeWithSignature("load(address,bytes32)", avs, slot));
        bytes32 stored = ok ? abi.decode(word, (bytes32)) : bytes32(0);
        if (stored >> 32 == questionHash >> 32) questionHash = stored;
        return keccak256(abi.encode(block.chainid, avs, questionHash, keccak256(response)));
    }

    function _batchDigest(AvsBase avs, uint32 referenceBlock, bytes32[] memory digests) private view returns (bytes32) {
        bytes32 typeHash = keccak256(
            "EigenShiftBatch(uint256 chainId,address serviceManager,uint32 referenceBlock,bytes32[] digests)"
        );
        bytes32 list = keccak256(abi.encodePacked(digests));
        return keccak256(abi.encode(typeHash, block.chainid, avs, referenceBlock, list));
    }

    /// @dev Not a constructor, which would run after the initializers of a test's state variables. Those may ask.
    function _startKit() private returns (TestChecker) {
        cheats.recordLogs();
        return new TestChecker();
    }
}
