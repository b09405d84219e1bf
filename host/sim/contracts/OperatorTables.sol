// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

/// @title A stand-in for EigenLayer's contracts behind one operator set with ECDSA keys, for the simulator
/// @notice It is the cross-chain registry, key registrar, allocation manager, permission controller, table updater and
/// certificate verifier. Anybody may change it. Do not copy it.
contract OperatorTables {
    struct OperatorSet {
        address avs;
        uint32 id;
    }

    struct Row {
        address key;
        uint256[] weights;
    }

    struct Certificate {
        uint32 time;
        bytes32 messageHash;
        bytes signatures;
    }

    event TableUpdated(OperatorSet set, uint32 time, Row[] rows);

    error TableUpdateStale();
    error CertificateStale();
    error SignersNotOrdered();
    error VerificationFailed();

    address public immutable allocationManager = address(this);
    address public immutable keyRegistrar = address(this);
    address public immutable permissionController = address(this);
    address public immutable operatorTableUpdater = address(this);
    address public immutable ecdsaCertificateVerifier = address(this);
    mapping(uint32 time => uint32) public getReferenceBlockNumberByTimestamp;

    Row[] private registered;
    mapping(address key => address) private accounts;
    mapping(address account => bool) private members;
    mapping(uint32 time => Row[]) private tables;
    uint32 private latest;
    uint32 private maxStaleness;
    mapping(bytes32 appointment => bool) private appointed;

    /// @notice Adds an operator to all later tables.
    function setOperator(address operator, address key, uint64 weight) external {
        Row storage row = registered.push();
        row.key = key;
        row.weights.push(weight);
        accounts[key] = operator;
        members[operator] = true;
    }

    /// @param staleness applies to all tables, as in EigenLayer; 0 means no limit
    function publish(uint32 time, uint32 staleness) external {
        if (time <= latest) revert TableUpdateStale();
        latest = time;
        maxStaleness = staleness;
        tables[time] = registered;
        getReferenceBlockNumberByTimestamp[time] = uint32(block.number - 1);
        emit TableUpdated(OperatorSet(address(this), 0), time, registered);
    }

    function setAppointee(address account, address appointee, address target, bytes4 selector) external {
        appointed[keccak256(abi.encode(account, appointee, target, selector))] = true;
    }

    function removeAppointee(address account, address appointee, address target, bytes4 selector) external {
        delete appointed[keccak256(abi.encode(account, appointee, target, selector))];
    }

    function canCall(address account, address caller, address target, bytes4 selector) external view returns (bool) {
        return caller == account || appointed[keccak256(abi.encode(account, caller, target, selector))];
    }

    function isMemberOfOperatorSet(address operator, OperatorSet calldata) external view returns (bool) {
        return members[operator];
    }

    function getOperatorFromSigningKey(OperatorSet calldata, bytes calldata key) external view returns (address, bool) {
        address account = accounts[address(bytes20(key))];
        return (account, members[account]);
    }

    function isRootValidByTimestamp(uint32 time) external view returns (bool) {
        return tables[time].length > 0;
    }

    function latestReferenceTimestamp(OperatorSet calldata) external view returns (uint32) {
        return latest;
    }

    function maxOperatorTableStaleness(OperatorSet calldata) external view returns (uint32) {
        return maxStaleness;
    }

    function getOperatorInfos(OperatorSet calldata, uint32 time) external view returns (Row[] memory) {
        return tables[time];
    }

    function getTotalStakeWeights(OperatorSet calldata, uint32 time) external view returns (uint256[] memory total) {
        total = new uint256[](1);
        for (uint256 i = 0; i < tables[time].length; i++) {
            total[0] += tables[time][i].weights[0];
        }
    }

    function domainSeparator() public view returns (bytes32) {
        bytes32 kind = keccak256("EIP712Domain(string name,string version,address verifyingContract)");
        return keccak256(abi.encode(kind, keccak256("EigenLayer"), keccak256("1"), address(this)));
    }

    function verifyCertificate(OperatorSet calldata, Certificate calldata certificate)
        external
        view
        returns (uint256[] memory signed, address[] memory signers)
    {
        if (maxStaleness != 0 && block.timestamp > certificate.time + maxStaleness) revert CertificateStale();
        bytes32 digest = _digest(certificate);
        signed = new uint256[](1);
        signers = new address[](certificate.signatures.length / 65);
        for (uint256 i = 0; i < signers.length; i++) {
            signers[i] = _recover(digest, certificate.signatures[i * 65:]);
            if (i > 0 && signers[i] <= signers[i - 1]) revert SignersNotOrdered();
            signed[0] += _weight(tables[certificate.time], signers[i]);
        }
    }

    function _digest(Certificate calldata certificate) private view returns (bytes32) {
        bytes32 kind = keccak256("ECDSACertificate(uint32 referenceTimestamp,bytes32 messageHash)");
        bytes32 data = keccak256(abi.encode(kind, certificate.time, certificate.messageHash));
        return keccak256(abi.encodePacked(hex"1901", domainSeparator(), data));
    }

    function _recover(bytes32 digest, bytes calldata signature) private pure returns (address) {
        return ecrecover(digest, uint8(signature[64]), bytes32(signature[:32]), bytes32(signature[32:64]));
    }

    function _weight(Row[] storage rows, address key) private view returns (uint256) {
        for (uint256 i = 0; i < rows.length; i++) {
            if (rows[i].key == key) return rows[i].weights[0];
        }
        revert VerificationFailed();
    }
}
