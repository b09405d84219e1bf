// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {AvsBase, ICertificateChecker} from "eigenshift/avs/AvsBase.sol";

/// @title Asks the operators' language models which label fits a text
contract Classifier is AvsBase {
    struct Request {
        string text;
        string[] labels;
    }

    /// @param label one of the request's labels, or empty if none has a majority
    struct Response {
        string label;
    }

    /// @dev Never emitted. It puts both types into the ABI, from which the plugin's bindings are generated.
    event Schema(Request request, Response response);

    /// @notice The text exceeds `MAX_TEXT_BYTES`.
    error TextTooLong();
    /// @notice A question needs 2 to `MAX_LABELS` labels of 1 to `MAX_LABEL_BYTES` bytes.
    error InvalidLabels();
    /// @notice The response has a label that the question does not offer.
    error UnknownLabel();

    // Operators pay for each token of the prompt.
    uint256 public constant MAX_TEXT_BYTES = 4096;
    uint256 public constant MAX_LABELS = 16;
    uint256 public constant MAX_LABEL_BYTES = 31;

    /// @notice Empty until `isAnswered(id)`, and afterwards if no label had a majority.
    mapping(uint32 id => string) public labelOf;

    constructor(ICertificateChecker checker) AvsBase(checker) {}

    function classify(string calldata text, string[] memory labels) external returns (uint32 id) {
        if (bytes(text).length > MAX_TEXT_BYTES) revert TextTooLong();
        if (labels.length < 2 || labels.length > MAX_LABELS) revert InvalidLabels();
        for (uint256 i = 0; i < labels.length; i++) {
            uint256 length = bytes(labels[i]).length;
            if (length == 0 || length > MAX_LABEL_BYTES) revert InvalidLabels();
        }
        return _ask(abi.encode(Request(text, labels)));
    }

    /// @dev Only a plugin that was built for these types and field names can answer.
    function avsSchemaHash() public pure override returns (bytes32) {
        return Schema.selector ^ keccak256("(text, labels) -> (label)");
    }

    function _onAnswer(Question calldata question, bytes calldata response) internal override {
        string memory label = abi.decode(response, (Response)).label;
        if (bytes(label).length == 0) return;
        string[] memory labels = abi.decode(question.request, (Request)).labels;
        for (uint256 i = 0; i < labels.length; i++) {
            if (keccak256(bytes(labels[i])) == keccak256(bytes(label))) {
                labelOf[question.index] = label;
                return;
            }
        }
        revert UnknownLabel();
    }
}
