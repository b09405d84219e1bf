// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {ICertificateChecker} from "../../../contracts/interfaces/ICertificateChecker.sol";

/// @title Records the messages of other chains that the operators have attested
/// @notice Anybody may bring an attestation: the contract checks the operators' signatures. Before you act on a message,
/// check its `sourceChain`, `outbox` and `sender`.
contract Inbox {
    /// @notice An event `MessageSent` of a source chain.
    struct Message {
        uint64 sourceChain;
        address outbox;
        uint64 sourceBlock;
        bytes32 transactionHash;
        uint32 logIndex;
        address sender;
        bytes data;
    }

    /// @notice What operators sign. The stakes of `referenceBlock`, a block of this chain, count.
    struct Attestation {
        bytes32 messageHash;
        uint32 referenceBlock;
    }

    /// @notice The operators attested a message.
    event MessageAttested(bytes32 indexed id, Message message);

    /// @notice The attestation is for another message.
    error WrongMessage(bytes32 expected, bytes32 given);
    /// @notice The message is attested already. An attestation may be sent twice, so this check must stay.
    error AlreadyAttested(bytes32 id);
    /// @notice Too little stake has signed the attestation.
    error ThresholdNotMet(uint96 signedStake, uint96 totalStake);
    /// @notice The attestation relies on stakes that may have been withdrawn since.
    error StakesTooOld(uint32 referenceBlock);

    /// @notice Maximum age of an attestation's stakes, in blocks: a week on Ethereum. Keep it above the cluster's
    /// `deadline`, and below the time that operators need to withdraw.
    uint256 public constant MAX_STAKE_AGE = 50_400;
    /// @notice The part of the stake that must sign an attestation, in percent.
    uint256 public constant THRESHOLD_PERCENTAGE = 66;

    /// @notice Knows the operators and checks their signatures.
    ICertificateChecker public immutable registry;
    /// @notice keccak256(abi.encode(message)) of each attested message.
    mapping(bytes32 id => bytes32) public messageHashes;

    /// @param registry_ the operators' registry
    constructor(ICertificateChecker registry_) {
        registry = registry_;
    }

    /// @notice Records a message that enough operators have attested.
    /// @param proof their signature, in the registry's encoding
    function attest(Message calldata message, Attestation calldata attestation, bytes calldata proof) external {
        bytes32 id = messageId(message.sourceChain, message.transactionHash, message.logIndex);
        if (isAttested(id)) revert AlreadyAttested(id);
        bytes32 messageHash = keccak256(abi.encode(message));
        if (attestation.messageHash != messageHash) revert WrongMessage(messageHash, attestation.messageHash);
        messageHashes[id] = messageHash;
        _checkSignatures(digest(id, attestation), attestation.referenceBlock, proof);
        emit MessageAttested(id, message);
    }

    /// @notice Returns whether a message is attested.
    function isAttested(bytes32 id) public view returns (bool) {
        return messageHashes[id] != 0;
    }

    /// @notice Identifies a message by its event. The task's index cannot serve, because the cluster assigns it.
    function messageId(uint64 sourceChain, bytes32 transactionHash, uint32 logIndex) public pure returns (bytes32) {
        return keccak256(abi.encode(sourceChain, transactionHash, logIndex));
    }

    /// @notice Returns what operators sign. It covers this chain, this contract and the event, so that a signature is
    /// valid for nothing else.
    function digest(bytes32 id, Attestation calldata attestation) public view returns (bytes32) {
        return keccak256(abi.encode(block.chainid, address(this), id, attestation));
    }

    function _checkSignatures(bytes32 signedDigest, uint32 referenceBlock, bytes calldata proof) private {
        if (block.number > referenceBlock + MAX_STAKE_AGE) revert StakesTooOld(referenceBlock);
        (uint96[] memory signed, uint96[] memory total) =
            registry.checkCertificate(signedDigest, hex"00", referenceBlock, proof);
        if (uint256(signed[0]) * 100 < uint256(total[0]) * THRESHOLD_PERCENTAGE) {
            revert ThresholdNotMet(signed[0], total[0]);
        }
    }
}
