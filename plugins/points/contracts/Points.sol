// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {Math} from "@openzeppelin/contracts/utils/math/Math.sol";
import {Owned} from "eigenshift/access/Owned.sol";
import {AvsBase, ICertificateChecker} from "eigenshift/avs/AvsBase.sol";
import {SharedState} from "eigenshift/avs/SharedState.sol";

/// @title Gives the holders of an ERC-20 a point for each unit and block held
/// @notice Operators fold the token's `Transfer` events into a map from accounts to `Holder`. The plugin's manifest
/// names the token, which needs no change.
contract Points is AvsBase, SharedState, Owned {
    /// @param points earned up to `lastBlock`. Before each change of the balance, the plugin adds
    /// `balance * (block - lastBlock)`, saturating.
    /// @param lastBlock that of the account's latest transfer
    struct Holder {
        uint256 balance;
        uint256 points;
        uint64 lastBlock;
    }

    /// @dev Never emitted. It puts both types into the ABI, from which the plugin's bindings are generated.
    event Schema(Step request, Checkpoint response);
    /// @notice `claimed(account)` has grown by `points`.
    event Claimed(address indexed account, uint256 points);
    event TimingSet(uint64 interval, uint64 window);

    /// @notice The current map has no such entry. Get a new proof if a step was answered in the meantime.
    error InvalidProof();
    /// @notice The account has claimed all its points up to the current checkpoint.
    error NothingToClaim(address account);
    /// @notice The response window must not be zero.
    error InvalidWindow();

    /// @notice All points that an account has been credited.
    mapping(address account => uint256) public claimed;

    uint64 private _interval = 1 hours;
    /// @dev Ten minutes for a step, and five for confirmations.
    uint64 private _window = 15 minutes;

    /// @param firstBlock at most the block of the token's first transfer, or balances will be wrong
    constructor(ICertificateChecker checker, address owner_, uint64 firstBlock) AvsBase(checker) {
        if (owner_ == address(0)) revert ZeroOwner();
        // `team launch` deploys through a factory, which must not stay the owner.
        owner = owner_;
        emit OwnershipTransferred(msg.sender, owner_);
        _resetState(firstBlock);
    }

    /// @notice Asks the operators to apply the new transfers. They call it themselves when a step is due.
    function advance() external {
        _ask(_beginStep(responseWindow()));
    }

    /// @notice Credits what an account has earned up to the checkpoint, and not yet claimed. Anybody may call it.
    /// @param holder the account's entry, which any operator's node returns with its proof
    function claim(address account, Holder calldata holder, bytes32[] calldata proof)
        external
        returns (uint256 points)
    {
        if (!stateContains(abi.encode(account), abi.encode(holder), proof)) {
            revert InvalidProof();
        }
        (Checkpoint memory checkpoint,) = sharedState();
        // No unread transfer is before `nextBlock`, so the balance has earned up to there. Inside that block, the
        // balance may still change, but it earns nothing before the block ends.
        uint256 blocksHeld = Math.saturatingSub(checkpoint.nextBlock, holder.lastBlock);
        uint256 earned = Math.saturatingAdd(holder.points, Math.saturatingMul(holder.balance, blocksHeld));
        // While operators replay the transfers after a reset, an account may have claimed more than the map shows.
        if (earned <= claimed[account]) revert NothingToClaim(account);
        points = earned - claimed[account];
        claimed[account] = earned;
        emit Claimed(account, points);
    }

    /// @notice An open step keeps its deadline.
    /// @param interval the seconds between steps
    /// @param window for how many seconds a step can be answered. Give the cluster the same `deadline`.
    function setTiming(uint64 interval, uint64 window) external onlyOwner {
        _setTiming(interval, window);
    }

    /// @notice Has the operators rebuild a wrong or lost map from the logs. Claims remain.
    function resetState(uint64 firstBlock) external onlyOwner {
        _resetState(firstBlock);
    }

    function stepInterval(bool isBehind) public view override returns (uint64) {
        return isBehind && _interval > 10 seconds ? 10 seconds : _interval;
    }

    function responseWindow() public view override returns (uint64) {
        return _window;
    }

    /// @dev Only a plugin that was built for steps can answer.
    function avsSchemaHash() public pure override returns (bytes32) {
        return STEP_SCHEMA_HASH;
    }

    function _setTiming(uint64 interval, uint64 window) internal {
        if (window == 0) revert InvalidWindow();
        _interval = interval;
        _window = window;
        emit TimingSet(interval, window);
    }

    function _onAnswer(Question calldata question, bytes calldata response) internal override {
        _endStep(question.request, response);
    }
}
