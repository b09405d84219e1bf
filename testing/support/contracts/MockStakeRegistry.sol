// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.27;

/// @title What nodes and `EcdsaStakeChecker` use of an `ECDSAStakeRegistry`, for one operator with the weight 1
/// @notice For chains whose state is committed to the repository, which EigenLayer's own code must not be.
contract MockStakeRegistry {
    event OperatorWeightUpdated(address indexed operator, uint256 oldWeight, uint256 newWeight);

    error InvalidSignature();
    error InsufficientSignedStake();

    address private immutable _operator;
    address private immutable _signingKey;
    uint256 public getLastCheckpointThresholdWeight = 1;
    uint256 public constant getLastCheckpointTotalWeight = 1;
    uint256 public constant minimumWeight = 0;

    constructor(address operator, address signingKey) {
        _operator = operator;
        _signingKey = signingKey;
        emit OperatorWeightUpdated(operator, 0, 1);
    }

    /// @notice Unlike in the real registry, anybody may call this, and it also applies to earlier reference blocks.
    function updateStakeThreshold(uint256 weight) external {
        getLastCheckpointThresholdWeight = weight;
    }

    function operatorRegistered(address operator) public view returns (bool) {
        return operator == _operator;
    }

    function getOperatorWeight(address operator) public view returns (uint256) {
        return operatorRegistered(operator) ? 1 : 0;
    }

    function getLastCheckpointOperatorWeight(address operator) external view returns (uint256) {
        return getOperatorWeight(operator);
    }

    function getOperatorWeightAtBlock(address operator, uint32) external view returns (uint256) {
        return getOperatorWeight(operator);
    }

    function getLastCheckpointTotalWeightAtBlock(uint32) external pure returns (uint256) {
        return getLastCheckpointTotalWeight;
    }

    function getLatestOperatorSigningKey(address operator) external view returns (address) {
        return operatorRegistered(operator) ? _signingKey : address(0);
    }

    function isValidSignature(bytes32 digest, bytes calldata signatureData) external view returns (bytes4) {
        (, bytes[] memory signatures,) = abi.decode(signatureData, (address[], bytes[], uint32));
        (bytes32 r, bytes32 s) = abi.decode(signatures[0], (bytes32, bytes32));
        if (ecrecover(digest, uint8(signatures[0][64]), r, s) != _signingKey) revert InvalidSignature();
        if (getLastCheckpointThresholdWeight > getLastCheckpointTotalWeight) revert InsufficientSignedStake();
        return this.isValidSignature.selector;
    }
}
