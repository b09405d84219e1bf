// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.27;

import {BN254} from "../libraries/BN254.sol";
import {Membership} from "../registries/Membership.sol";
import {OperatorRegistry} from "../registries/OperatorRegistry.sol";
import {OperatorRegistry12381} from "../registries/OperatorRegistry12381.sol";

/// @title Rebuilds the `operatorState` of a past block from a registry's checkpoints, in one call
/// @notice Nobody deploys this contract: a node sends its code with `eth_call`, as the code of an unused address.
contract RegistryReader {
    struct Query {
        address registry;
        bool isBn254;
        uint8[] quorums;
        uint32 blockNumber;
        /// Ids of the keys that may have had stake, strictly ascending.
        bytes32[] candidates;
    }

    /// @dev The first `count` entries of `ids` and `rows` are the candidates that had stake.
    struct Stakes {
        uint256 count;
        bytes32[] ids;
        uint96[][] rows;
        uint96[] totals;
    }

    /// @notice Returns what `operatorState` returned at the end of the block, or no bytes if the candidates' stakes do
    /// not add up to the totals.
    function stateAt(Query calldata query) external view returns (bytes memory state) {
        require(query.blockNumber < block.number, "not a past block");
        Stakes memory stakes = _stakes(query);
        for (uint256 q = 0; q < query.quorums.length; q++) {
            uint96 total = Membership(query.registry).totalStakeAt(query.quorums[q], query.blockNumber);
            if (total != stakes.totals[q]) return "";
        }
        return query.isBn254 ? _bn254(query, stakes) : _bls12381(query, stakes);
    }

    function _stakes(Query calldata query) private view returns (Stakes memory stakes) {
        stakes.ids = new bytes32[](query.candidates.length);
        stakes.rows = new uint96[][](query.candidates.length);
        stakes.totals = new uint96[](query.quorums.length);
        for (uint256 i = 0; i < query.candidates.length; i++) {
            uint96[] memory row = new uint96[](query.quorums.length);
            bool hasStake = false;
            for (uint256 q = 0; q < row.length; q++) {
                row[q] = Membership(query.registry).stakeAt(query.candidates[i], query.quorums[q], query.blockNumber);
                stakes.totals[q] += row[q];
                hasStake = hasStake || row[q] != 0;
            }
            if (!hasStake) continue;
            stakes.ids[stakes.count] = query.candidates[i];
            stakes.rows[stakes.count++] = row;
        }
    }

    function _bn254(Query calldata query, Stakes memory stakes) private view returns (bytes memory) {
        OperatorRegistry registry = OperatorRegistry(query.registry);
        OperatorRegistry.Operator[] memory found = new OperatorRegistry.Operator[](stakes.count);
        for (uint256 i = 0; i < found.length; i++) {
            OperatorRegistry.Operator memory entry = found[i];
            entry.id = stakes.ids[i];
            entry.stakes = stakes.rows[i];
            (entry.operator, entry.pubkeyG1, entry.pubkeyG2) = registry.pubkey(entry.id);
        }
        BN254.G1Point[] memory apks = new BN254.G1Point[](query.quorums.length);
        for (uint256 q = 0; q < apks.length; q++) {
            apks[q] = registry.apkAt(query.quorums[q], query.blockNumber);
        }
        return abi.encode(found, stakes.totals, apks);
    }

    function _bls12381(Query calldata query, Stakes memory stakes) private view returns (bytes memory) {
        OperatorRegistry12381 registry = OperatorRegistry12381(query.registry);
        OperatorRegistry12381.Operator[] memory found = new OperatorRegistry12381.Operator[](stakes.count);
        for (uint256 i = 0; i < found.length; i++) {
            OperatorRegistry12381.Operator memory entry = found[i];
            entry.id = stakes.ids[i];
            entry.stakes = stakes.rows[i];
            (entry.operator, entry.pubkey) = registry.pubkey(entry.id);
        }
        bytes[] memory apks = new bytes[](query.quorums.length);
        for (uint256 q = 0; q < apks.length; q++) {
            apks[q] = registry.apkAt(query.quorums[q], query.blockNumber);
        }
        return abi.encode(found, stakes.totals, apks);
    }
}
