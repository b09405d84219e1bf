// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.27;

import {BN254} from "../../../contracts/libraries/BN254.sol";
import {EcdsaOperatorInfo, IKeyRegistrar, OperatorSet} from "../../../contracts/readers/TableReader.sol";

interface IAllocationManager {
    function getMembers(OperatorSet memory set) external view returns (address[] memory);
    function getStrategiesInOperatorSet(OperatorSet memory set) external view returns (address[] memory);
    function getMinimumSlashableStake(
        OperatorSet memory set,
        address[] memory operators,
        address[] memory strategies,
        uint32 futureBlock
    ) external view returns (uint256[][] memory);
}

/// @title What an AVS with operator sets gives to EigenLayer, for tests: a registrar and a table calculator
/// @notice The registrar lets in everybody. An operator's weights are its slashable stakes, one for each strategy. As in
/// EigenLayer's own calculator, operators without stake or without a key are not in the table.
contract TableAvs {
    struct OperatorInfo {
        BN254.G1Point pubkey;
        uint256[] weights;
    }

    struct OperatorSetInfo {
        bytes32 operatorInfoTreeRoot;
        uint256 numOperators;
        BN254.G1Point aggregatePubkey;
        uint256[] totalWeights;
    }

    /// @dev `CurveType.ECDSA` of `KeyRegistrar`.
    uint8 private constant ECDSA = 1;

    IAllocationManager public immutable allocations;
    IKeyRegistrar public immutable keys;

    constructor(IAllocationManager allocations_, IKeyRegistrar keys_) {
        allocations = allocations_;
        keys = keys_;
    }

    function supportsAVS(address) external pure returns (bool) {
        return true;
    }

    function registerOperator(address, address, uint32[] calldata, bytes calldata) external {}

    function deregisterOperator(address, address, uint32[] calldata) external {}

    function getOperatorWeights(OperatorSet calldata set, address operator) external view returns (uint256[] memory) {
        (address[] memory operators, uint256[][] memory weights) = getOperatorSetWeights(set);
        for (uint256 i = 0; i < operators.length; i++) {
            if (operators[i] == operator) return weights[i];
        }
        return new uint256[](0);
    }

    function getOperatorSetWeights(OperatorSet calldata set)
        public
        view
        virtual
        returns (address[] memory operators, uint256[][] memory weights)
    {
        operators = allocations.getMembers(set);
        address[] memory strategies = allocations.getStrategiesInOperatorSet(set);
        weights = allocations.getMinimumSlashableStake(set, operators, strategies, uint32(block.number));
        uint256 count = 0;
        for (uint256 i = 0; i < operators.length; i++) {
            uint256 sum = 0;
            for (uint256 k = 0; k < strategies.length; k++) sum += weights[i][k];
            if (sum == 0) continue;
            (operators[count], weights[count]) = (operators[i], weights[i]);
            count++;
        }
        assembly ("memory-safe") {
            mstore(operators, count)
            mstore(weights, count)
        }
    }

    function calculateOperatorTableBytes(OperatorSet calldata set) external view returns (bytes memory) {
        (address[] memory operators, uint256[][] memory weights) = getOperatorSetWeights(set);
        if (keys.getOperatorSetCurveType(set) == ECDSA) return _ecdsaTable(set, operators, weights);
        OperatorSetInfo memory table;
        uint256 width = 1;
        while (width < operators.length) width *= 2;
        bytes32[] memory nodes = new bytes32[](width);
        table.totalWeights = new uint256[](operators.length == 0 ? 0 : weights[0].length);
        for (uint256 i = 0; i < operators.length; i++) {
            if (!keys.isRegistered(set, operators[i])) continue;
            (BN254.G1Point memory key,) = keys.getBN254Key(set, operators[i]);
            OperatorInfo memory info = OperatorInfo(key, weights[i]);
            nodes[table.numOperators++] = keccak256(abi.encodePacked(uint8(0x75), abi.encode(info)));
            table.aggregatePubkey = BN254.plus(table.aggregatePubkey, key);
            for (uint256 k = 0; k < weights[i].length; k++) table.totalWeights[k] += weights[i][k];
        }
        // A keyless operator leaves a place free, so the tree can be narrower than `width`.
        width = 1;
        while (width < table.numOperators) width *= 2;
        for (; width > 1; width /= 2) {
            for (uint256 i = 0; i < width / 2; i++) nodes[i] = keccak256(abi.encode(nodes[2 * i], nodes[2 * i + 1]));
        }
        table.operatorInfoTreeRoot = nodes[0];
        return abi.encode(table);
    }

    function _ecdsaTable(OperatorSet calldata set, address[] memory operators, uint256[][] memory weights)
        private
        view
        returns (bytes memory)
    {
        EcdsaOperatorInfo[] memory table = new EcdsaOperatorInfo[](operators.length);
        uint256 count = 0;
        for (uint256 i = 0; i < operators.length; i++) {
            if (!keys.isRegistered(set, operators[i])) continue;
            table[count++] = EcdsaOperatorInfo(keys.getECDSAAddress(set, operators[i]), weights[i]);
        }
        assembly ("memory-safe") {
            mstore(table, count)
        }
        return abi.encode(table);
    }
}

/// @title A table calculator that adds the stakes of all strategies into one weight, as Eigen Labs' calculators do
contract SummingCalculator is TableAvs {
    constructor(IAllocationManager allocations_, IKeyRegistrar keys_) TableAvs(allocations_, keys_) {}

    function getOperatorSetWeights(OperatorSet calldata set)
        public
        view
        override
        returns (address[] memory operators, uint256[][] memory weights)
    {
        (operators, weights) = super.getOperatorSetWeights(set);
        for (uint256 i = 0; i < operators.length; i++) {
            uint256[] memory sum = new uint256[](1);
            for (uint256 k = 0; k < weights[i].length; k++) sum[0] += weights[i][k];
            weights[i] = sum;
        }
    }
}
