// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.27;

import {BN254} from "../libraries/BN254.sol";

/// @dev An operator set of EigenLayer.
struct OperatorSet {
    address avs;
    uint32 id;
}

/// @dev The parts of EigenLayer's contracts that the reader uses.
interface ICrossChainRegistry {
    function getOperatorTableCalculator(OperatorSet memory set) external view returns (IOperatorTableCalculator);
    function keyRegistrar() external view returns (IKeyRegistrar);
}

interface IOperatorTableCalculator {
    function getOperatorSetWeights(OperatorSet memory set)
        external
        view
        returns (address[] memory operators, uint256[][] memory weights);
}

interface IKeyRegistrar {
    function isRegistered(OperatorSet memory set, address operator) external view returns (bool);
    function getBN254Key(OperatorSet memory set, address operator)
        external
        view
        returns (BN254.G1Point memory, BN254.G2Point memory);
    function getECDSAAddress(OperatorSet memory set, address operator) external view returns (address);
    function getOperatorFromSigningKey(OperatorSet memory set, bytes memory key) external view returns (address, bool);
    function getOperatorSetCurveType(OperatorSet memory set) external view returns (uint8);
}

/// @dev A row of an operator table with ECDSA keys.
struct EcdsaOperatorInfo {
    address key;
    uint256[] weights;
}

interface ICertificateVerifier {
    struct OperatorSetInfo {
        bytes32 operatorInfoTreeRoot;
        uint256 numOperators;
        BN254.G1Point aggregatePubkey;
        uint256[] totalWeights;
    }

    function operatorTableUpdater() external view returns (IOperatorTableUpdater);
    function latestReferenceTimestamp(OperatorSet memory set) external view returns (uint32);
    function maxOperatorTableStaleness(OperatorSet memory set) external view returns (uint32);
    function getOperatorSetInfo(OperatorSet memory set, uint32 time) external view returns (OperatorSetInfo memory);
    // Only the verifier for ECDSA keys has these two.
    function getOperatorInfos(OperatorSet memory set, uint32 time) external view returns (EcdsaOperatorInfo[] memory);
    function domainSeparator() external view returns (bytes32);
}

interface IOperatorTableUpdater {
    function ecdsaCertificateVerifier() external view returns (address);
    function getReferenceBlockNumberByTimestamp(uint32 time) external view returns (uint32);
    function isRootValidByTimestamp(uint32 time) external view returns (bool);
}

/// @title Reads what a node needs about an operator table of EigenLayer, in one call
/// @notice Nobody deploys this contract: a node sends its code with `eth_call`, as the code of an unused address.
contract TableReader {
    struct Operator {
        address operator;
        BN254.G1Point pubkeyG1;
        BN254.G2Point pubkeyG2;
        /// One entry for each type of weight.
        uint256[] weights;
    }

    /// @notice The sums over the operators that have some of one type of weight.
    struct Sum {
        uint256 weight;
        BN254.G1Point apk;
    }

    struct Table {
        uint32 time;
        uint32 sourceBlock;
        bytes32 root;
        uint32 maxStaleness;
        bool valid;
        /// Zero if the verifier is the one for BN254 keys.
        bytes32 ecdsaDomain;
        EcdsaOperatorInfo[] ecdsaOperators;
    }

    /// @notice Returns the operators that a table made at the block of the call has, in the table's order. Operators
    /// without a key are not in a table.
    function operators(ICrossChainRegistry registry, OperatorSet calldata set)
        external
        view
        returns (Operator[] memory found, Sum[] memory sums)
    {
        IKeyRegistrar keys = registry.keyRegistrar();
        (address[] memory members, uint256[][] memory weights) =
            registry.getOperatorTableCalculator(set).getOperatorSetWeights(set);
        found = new Operator[](members.length);
        sums = new Sum[](members.length == 0 ? 0 : weights[0].length);
        uint256 count = 0;
        for (uint256 i = 0; i < members.length; i++) {
            if (!keys.isRegistered(set, members[i])) continue;
            (BN254.G1Point memory g1, BN254.G2Point memory g2) = keys.getBN254Key(set, members[i]);
            found[count++] = Operator(members[i], g1, g2, weights[i]);
            for (uint256 k = 0; k < sums.length; k++) {
                if (weights[i][k] == 0) continue;
                sums[k].weight += weights[i][k];
                sums[k].apk = BN254.plus(sums[k].apk, g1);
            }
        }
        assembly ("memory-safe") {
            mstore(found, count)
        }
    }

    /// @notice Returns the operator that registered each ECDSA key, or zero if nobody did.
    function accounts(ICrossChainRegistry registry, OperatorSet calldata set, address[] calldata keys)
        external
        view
        returns (address[] memory found)
    {
        IKeyRegistrar registrar = registry.keyRegistrar();
        found = new address[](keys.length);
        for (uint256 i = 0; i < keys.length; i++) {
            (found[i],) = registrar.getOperatorFromSigningKey(set, abi.encodePacked(keys[i]));
        }
    }

    /// @notice Returns the table that the verifier has of a time. Time 0 stands for the newest one. The root is zero if
    /// there is no table, or if it is empty.
    function table(ICertificateVerifier verifier, OperatorSet calldata set, uint32 time)
        external
        view
        returns (Table memory found)
    {
        IOperatorTableUpdater updater = verifier.operatorTableUpdater();
        found.time = time == 0 ? verifier.latestReferenceTimestamp(set) : time;
        found.sourceBlock = updater.getReferenceBlockNumberByTimestamp(found.time);
        if (updater.ecdsaCertificateVerifier() == address(verifier)) {
            found.ecdsaDomain = verifier.domainSeparator();
            found.ecdsaOperators = verifier.getOperatorInfos(set, found.time);
            if (found.ecdsaOperators.length > 0) found.root = keccak256(abi.encode(found.ecdsaOperators));
        } else {
            found.root = verifier.getOperatorSetInfo(set, found.time).operatorInfoTreeRoot;
        }
        found.maxStaleness = verifier.maxOperatorTableStaleness(set);
        found.valid = updater.isRootValidByTimestamp(found.time);
    }
}
