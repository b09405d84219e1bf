// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {AvsBase, ICertificateChecker} from "eigenshift/avs/AvsBase.sol";
import {SharedState} from "eigenshift/avs/SharedState.sol";

/// @title Emits awards, which operators add up in a map from accounts to scores. It stores only the map's root.
contract Scores is AvsBase, SharedState {
    /// @dev Never emitted. It puts both types into the ABI, from which the plugin's bindings are generated.
    event Schema(Step request, Checkpoint response);
    event Awarded(address indexed account, uint128 points);
    event Halved();

    error NotOwner(address caller);

    address public immutable owner;
    /// @dev The block after that of the latest event.
    uint64 private _eventsEnd;

    /// @dev Restricts the caller, because whoever can create keys can fill the map. Makes a step due.
    modifier changesScores() {
        if (msg.sender != owner) revert NotOwner(msg.sender);
        _eventsEnd = uint64(block.number) + 1;
        _;
    }

    /// @dev `team launch` deploys through a factory, so `msg.sender` must not become the owner.
    constructor(ICertificateChecker checker, address owner_) AvsBase(checker) {
        owner = owner_;
        _resetState(uint64(block.number));
    }

    function award(address account, uint128 points) external changesScores {
        emit Awarded(account, points);
    }

    /// @notice Halves every score. The gas does not depend on the number of accounts.
    function halve() external changesScores {
        emit Halved();
    }

    /// @notice Asks the operators to apply the new events. They call it themselves when a step is due.
    function advance() external {
        _ask(_beginStep(responseWindow()));
    }

    /// @param proof from any operator's node
    function hasScore(address account, uint256 score, bytes32[] calldata proof) external view returns (bool) {
        return stateContains(abi.encode(account), abi.encode(score), proof);
    }

    /// @dev A step is due at once while this contract's events are unread. The default steps, one an hour, read any
    /// other events that avs.toml selects, and spare the operators old logs.
    function stepInterval(bool isBehind) public view override returns (uint64) {
        (Checkpoint memory checkpoint,) = sharedState();
        return checkpoint.nextBlock < _eventsEnd ? 0 : super.stepInterval(isBehind);
    }

    /// @dev Ten minutes for a step, and five for confirmations. Give the cluster the same `deadline`.
    function responseWindow() public pure override returns (uint64) {
        return 15 minutes;
    }

    /// @dev Only a plugin that was built for steps can answer.
    function avsSchemaHash() public pure override returns (bytes32) {
        return STEP_SCHEMA_HASH;
    }

    function _onAnswer(Question calldata question, bytes calldata response) internal override {
        _endStep(question.request, response);
    }
}
