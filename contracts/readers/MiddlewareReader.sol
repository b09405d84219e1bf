// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.27;

import {BN254} from "../libraries/BN254.sol";

/// @dev The parts of EigenLayer's registry coordinator that the reader uses. All versions of the middleware have them.
interface IRegistryCoordinator {
    function blsApkRegistry() external view returns (IApkRegistry);
    function stakeRegistry() external view returns (IStakeRegistry);
    function indexRegistry() external view returns (IIndexRegistry);
    function getCurrentQuorumBitmap(bytes32 id) external view returns (uint192);
    function getQuorumBitmapIndicesAtBlockNumber(uint32 blockNumber, bytes32[] memory ids)
        external
        view
        returns (uint32[] memory);
    function getQuorumBitmapAtBlockNumberByIndex(bytes32 id, uint32 blockNumber, uint256 index)
        external
        view
        returns (uint192);
}

interface IApkRegistry {
    function getOperatorFromPubkeyHash(bytes32 id) external view returns (address);
    function operatorToPubkey(address operator) external view returns (BN254.G1Point memory);
    function getOperatorPubkeyG2(address operator) external view returns (BN254.G2Point memory);
    function getApk(uint8 quorum) external view returns (BN254.G1Point memory);
    function getApkIndicesAtBlockNumber(bytes memory quorums, uint256 blockNumber)
        external
        view
        returns (uint32[] memory);
}

interface IStakeRegistry {
    function getCurrentStake(bytes32 id, uint8 quorum) external view returns (uint96);
    function getCurrentTotalStake(uint8 quorum) external view returns (uint96);
    function getStakeAtBlockNumber(bytes32 id, uint8 quorum, uint32 blockNumber) external view returns (uint96);
    function getTotalStakeAtBlockNumberFromIndex(uint8 quorum, uint32 blockNumber, uint256 index)
        external
        view
        returns (uint96);
    function getTotalStakeIndicesAtBlockNumber(uint32 blockNumber, bytes memory quorums)
        external
        view
        returns (uint32[] memory);
    function getStakeUpdateIndexAtBlockNumber(bytes32 id, uint8 quorum, uint32 blockNumber)
        external
        view
        returns (uint32);
}

interface IIndexRegistry {
    function getOperatorListAtBlockNumber(uint8 quorum, uint32 blockNumber) external view returns (bytes32[] memory);
}

/// @title Reads what a node needs from EigenLayer's middleware, in one call
/// @notice Nobody deploys this contract: a node sends its code with `eth_call`, as the code of an unused address.
contract MiddlewareReader {
    /// @notice An operator that is registered for at least one of the requested quorums.
    struct Operator {
        address operator;
        bytes32 id;
        BN254.G1Point pubkeyG1;
        /// Zero if the operator registered before the middleware stored these keys.
        BN254.G2Point pubkeyG2;
        /// One entry for each requested quorum.
        Share[] shares;
    }

    /// @notice An operator's part in a quorum. `stake` is zero if the operator is not registered for the quorum.
    struct Share {
        bool registered;
        uint96 stake;
    }

    struct Quorum {
        uint96 totalStake;
        BN254.G1Point apk;
    }

    /// @notice The positions at which the middleware's histories hold the values of a block. `checkSignatures` needs
    /// them.
    struct Indices {
        uint32[] nonSignerQuorumBitmapIndices;
        uint32[] quorumApkIndices;
        uint32[] totalStakeIndices;
        uint32[][] nonSignerStakeIndices;
    }

    /// @notice Returns the operators of the quorums at the block of the call, in no particular order. Each operator
    /// appears once.
    function operators(IRegistryCoordinator coordinator, uint8[] calldata numbers)
        external
        view
        returns (Operator[] memory found, Quorum[] memory quorums)
    {
        bytes32[][] memory ids = new bytes32[][](numbers.length);
        quorums = new Quorum[](numbers.length);
        uint256 most = 0;
        for (uint256 i = 0; i < numbers.length; i++) {
            ids[i] = coordinator.indexRegistry().getOperatorListAtBlockNumber(numbers[i], uint32(block.number));
            most += ids[i].length;
            quorums[i] = Quorum(
                coordinator.stakeRegistry().getCurrentTotalStake(numbers[i]),
                coordinator.blsApkRegistry().getApk(numbers[i])
            );
        }
        found = new Operator[](most);
        uint256 count = 0;
        for (uint256 i = 0; i < numbers.length; i++) {
            for (uint256 k = 0; k < ids[i].length; k++) {
                uint256 bitmap = coordinator.getCurrentQuorumBitmap(ids[i][k]);
                // An operator of several quorums is in several lists. Take it from the first one.
                if (_first(bitmap, numbers) == i) found[count++] = _operator(coordinator, ids[i][k], bitmap, numbers);
            }
        }
        assembly ("memory-safe") {
            mstore(found, count) // shortens the array to its used part
        }
    }

    /// @notice Returns what `operators` returned at the end of a past block, except that the G2 keys are today's.
    function operatorsAt(IRegistryCoordinator coordinator, uint8[] calldata numbers, uint32 blockNumber)
        external
        view
        returns (Operator[] memory found, Quorum[] memory quorums)
    {
        require(blockNumber < block.number, "not a past block");
        found = _membersAt(coordinator, numbers, blockNumber);
        quorums = new Quorum[](numbers.length);
        for (uint256 i = 0; i < numbers.length; i++) {
            quorums[i] = _fillQuorum(coordinator.stakeRegistry(), found, i, numbers[i], blockNumber);
        }
    }

    /// @notice Returns the positions that `checkSignatures` needs for a certificate of an earlier block. `nonSigners`
    /// are operator ids, in ascending order.
    function indices(
        IRegistryCoordinator coordinator,
        bytes calldata quorums,
        uint32 blockNumber,
        bytes32[] calldata nonSigners
    ) external view returns (Indices memory found) {
        IStakeRegistry stakes = coordinator.stakeRegistry();
        found.nonSignerQuorumBitmapIndices = coordinator.getQuorumBitmapIndicesAtBlockNumber(blockNumber, nonSigners);
        found.quorumApkIndices = coordinator.blsApkRegistry().getApkIndicesAtBlockNumber(quorums, blockNumber);
        found.totalStakeIndices = stakes.getTotalStakeIndicesAtBlockNumber(blockNumber, quorums);
        found.nonSignerStakeIndices = new uint32[][](quorums.length);
        for (uint256 i = 0; i < quorums.length; i++) {
            uint32[] memory row = new uint32[](nonSigners.length);
            uint256 count = 0;
            for (uint256 k = 0; k < nonSigners.length; k++) {
                uint256 bitmap = coordinator.getQuorumBitmapAtBlockNumberByIndex(
                    nonSigners[k], blockNumber, found.nonSignerQuorumBitmapIndices[k]
                );
                if (!_has(bitmap, uint8(quorums[i]))) continue;
                row[count++] = stakes.getStakeUpdateIndexAtBlockNumber(nonSigners[k], uint8(quorums[i]), blockNumber);
            }
            assembly ("memory-safe") {
                mstore(row, count) // shortens the array to its used part
            }
            found.nonSignerStakeIndices[i] = row;
        }
    }

    /// @dev Returns the operators of a past block with their keys and quorums, but without stakes.
    function _membersAt(IRegistryCoordinator coordinator, uint8[] calldata numbers, uint32 blockNumber)
        private
        view
        returns (Operator[] memory found)
    {
        bytes32[][] memory ids = new bytes32[][](numbers.length);
        uint256 count = 0;
        for (uint256 i = 0; i < numbers.length; i++) {
            ids[i] = coordinator.indexRegistry().getOperatorListAtBlockNumber(numbers[i], blockNumber);
            count += ids[i].length;
        }
        found = new Operator[](count);
        count = 0;
        for (uint256 i = 0; i < numbers.length; i++) {
            for (uint256 k = 0; k < ids[i].length; k++) {
                uint256 bitmap = _bitmapAt(coordinator, ids[i][k], blockNumber);
                if (_first(bitmap, numbers) == i) found[count++] = _member(coordinator, ids[i][k], bitmap, numbers);
            }
        }
        assembly ("memory-safe") {
            mstore(found, count) // shortens the array to its used part
        }
    }

    function _bitmapAt(IRegistryCoordinator coordinator, bytes32 id, uint32 blockNumber)
        private
        view
        returns (uint256)
    {
        bytes32[] memory ids = new bytes32[](1);
        ids[0] = id;
        uint32 index = coordinator.getQuorumBitmapIndicesAtBlockNumber(blockNumber, ids)[0];
        return coordinator.getQuorumBitmapAtBlockNumberByIndex(id, blockNumber, index);
    }

    /// @dev Writes the past stakes of one quorum into `found`. The middleware keeps only hashes of past aggregate keys,
    /// so this function adds the keys up.
    function _fillQuorum(
        IStakeRegistry stakes,
        Operator[] memory found,
        uint256 position,
        uint8 number,
        uint32 blockNumber
    ) private view returns (Quorum memory quorum) {
        uint32 index = stakes.getTotalStakeIndicesAtBlockNumber(blockNumber, abi.encodePacked(number))[0];
        quorum.totalStake = stakes.getTotalStakeAtBlockNumberFromIndex(number, blockNumber, index);
        for (uint256 k = 0; k < found.length; k++) {
            Share memory share = found[k].shares[position];
            if (!share.registered) continue;
            share.stake = stakes.getStakeAtBlockNumber(found[k].id, number, blockNumber);
            quorum.apk = BN254.plus(quorum.apk, found[k].pubkeyG1);
        }
    }

    function _operator(IRegistryCoordinator coordinator, bytes32 id, uint256 bitmap, uint8[] calldata numbers)
        private
        view
        returns (Operator memory operator)
    {
        operator = _member(coordinator, id, bitmap, numbers);
        for (uint256 i = 0; i < numbers.length; i++) {
            Share memory share = operator.shares[i];
            if (share.registered) share.stake = coordinator.stakeRegistry().getCurrentStake(id, numbers[i]);
        }
    }

    /// @dev Returns an operator with its keys and quorums, but without stakes.
    function _member(IRegistryCoordinator coordinator, bytes32 id, uint256 bitmap, uint8[] calldata numbers)
        private
        view
        returns (Operator memory operator)
    {
        IApkRegistry keys = coordinator.blsApkRegistry();
        operator.operator = keys.getOperatorFromPubkeyHash(id);
        operator.id = id;
        operator.pubkeyG1 = keys.operatorToPubkey(operator.operator);
        // Older versions of the middleware do not have this function.
        try keys.getOperatorPubkeyG2(operator.operator) returns (BN254.G2Point memory key) {
            operator.pubkeyG2 = key;
        } catch {}
        operator.shares = new Share[](numbers.length);
        for (uint256 i = 0; i < numbers.length; i++) {
            operator.shares[i].registered = _has(bitmap, numbers[i]);
        }
    }

    /// @dev Returns the position of the first number that is in the bitmap.
    function _first(uint256 bitmap, uint8[] calldata numbers) private pure returns (uint256 position) {
        while (position < numbers.length && !_has(bitmap, numbers[position])) position++;
    }

    function _has(uint256 bitmap, uint8 number) private pure returns (bool) {
        return (bitmap >> number) & 1 == 1;
    }
}
