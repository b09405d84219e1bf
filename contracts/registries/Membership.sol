// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.27;

import {History} from "../libraries/History.sol";
import {ICertificateChecker} from "../interfaces/ICertificateChecker.sol";
import {Owned} from "../access/Owned.sol";
import {Quorums} from "../libraries/Quorums.sol";

/// @title The operators of one AVS with their stakes: the common part of the registries for both curves
/// @notice The owner decides who may register and how much stake each operator has. Operators register their own keys.
/// The contract stores the history of every stake and of every quorum's aggregate key, so that it can check a signature
/// against a past block. An operator belongs to a quorum while it is registered and has stake in it.
/// @dev A key belongs forever to the operator that registered it first. Stakes belong to keys. An operator that
/// deregistered may register again with the same key or a new one.
///
/// Callers of `setStakes` and `deregister` should set an explicit gas limit. `eth_estimateGas` runs in the latest
/// block. If that block has already changed the same history, the estimate overwrites a checkpoint, but the transaction
/// will add one, which costs more.
///
/// The registries that inherit this contract store the keys and the quorums' aggregate keys. An aggregate key is stored
/// by its version in `_apkVersions`. Version 0, before the first change, is the point at infinity.
abstract contract Membership is Owned, ICertificateChecker {
    using History for History.Checkpoint[];

    /// @notice The owner allowed `operator` to register.
    event OperatorAllowed(address indexed operator);
    /// @notice `operator` left the registry. Its stakes are zero from this block on.
    event OperatorDeregistered(address indexed operator, bytes32 indexed id);
    /// @notice The stake of the key `id` in `quorum` is now `stake`.
    event StakeChanged(bytes32 indexed id, uint8 indexed quorum, uint96 stake);

    /// @notice The owner has not allowed this operator.
    error NotAllowed(address operator);
    /// @notice The operator is already registered. It can have only one key.
    error AlreadyRegistered(address operator);
    /// @notice The operator is not registered.
    error NotRegistered(address operator);
    /// @notice The point at infinity is not a valid key.
    error ZeroPubkey();
    /// @notice The key belongs to another operator.
    error PubkeyTaken(bytes32 id, address operator);
    /// @notice The proof of possession is not valid for this operator and this key.
    error InvalidProofOfPossession();
    /// @notice There must be one stake for each quorum.
    error LengthMismatch(uint256 quorums, uint256 stakes);
    /// @notice The reference block must be in the past.
    error InvalidReferenceBlock(uint32 referenceBlockNumber, uint256 currentBlock);
    /// @notice The quorum had no stake at the reference block.
    error EmptyQuorum(uint8 quorum);
    /// @notice The non-signers must be sorted by id, without duplicates.
    error NonSignersNotAscending();
    /// @notice No operator ever registered this non-signer's key.
    error UnknownNonSigner(bytes32 id);
    /// @notice The list of non-signers contains all operators of the quorums.
    error NoSigners();
    /// @notice These signers did not sign this digest with the given aggregated signature.
    error InvalidSignature();

    bytes32 private constant DOMAIN_TYPEHASH =
        keccak256("EIP712Domain(string name,string version,uint256 chainId,address verifyingContract)");
    bytes32 private constant DOMAIN_NAME_HASH = keccak256("EigenShiftOperatorRegistry");
    bytes32 private constant DOMAIN_VERSION_HASH = keccak256("1");
    bytes32 private constant REGISTRATION_TYPEHASH = keccak256("PubkeyRegistration(address operator)");

    /// @notice Whether the owner allows this operator to register.
    mapping(address operator => bool) public isAllowed;
    /// @notice The id of the operator's key, or zero when the operator is not registered.
    mapping(address operator => bytes32 id) public operatorId;

    /// @dev The operator that registered the key. The entry stays when the operator leaves.
    mapping(bytes32 id => address operator) internal _holder;
    /// @dev The version of each quorum's aggregate key.
    mapping(uint8 quorum => History.Checkpoint[]) internal _apkVersions;

    /// @dev The keys of registered operators, in any order. `_position` has the index of each key in this list, plus 1.
    bytes32[] internal _registered;
    mapping(bytes32 id => uint256) internal _position;
    /// @dev Bit q is set while the key has stake in quorum q. Keys that are not registered have no bit set.
    mapping(bytes32 id => uint256) internal _quorumsOf;

    mapping(bytes32 id => mapping(uint8 quorum => History.Checkpoint[])) private _stakes;
    mapping(uint8 quorum => History.Checkpoint[]) private _totalStakes;

    /// @notice Allows `operators` to register. To remove an operator later, set its stakes to 0.
    /// @param operators addresses of operators
    function allow(address[] calldata operators) external onlyOwner {
        for (uint256 i = 0; i < operators.length; i++) {
            isAllowed[operators[i]] = true;
            emit OperatorAllowed(operators[i]);
        }
    }

    /// @notice Removes the caller from the registry and from every quorum, from this block on.
    function deregister() external {
        bytes32 id = _registeredId(msg.sender);
        uint256 quorums = _quorumsOf[id];
        for (uint256 q = 0; quorums >> q != 0; q++) {
            if ((quorums >> q) & 1 == 1) _setStake(id, uint8(q), 0);
        }

        uint256 position = _position[id];
        bytes32 last = _registered[_registered.length - 1];
        _registered[position - 1] = last;
        _position[last] = position;
        _registered.pop();
        delete _position[id];
        delete operatorId[msg.sender];
        emit OperatorDeregistered(msg.sender, id);
    }

    /// @notice Sets the stakes of a registered operator, from this block on. Stakes in other quorums do not change.
    /// @param operator the operator's address
    /// @param quorums quorum numbers
    /// @param stakes its stake in each of them, in the AVS's own unit; 0 takes it out of the quorum
    function setStakes(address operator, uint8[] calldata quorums, uint96[] calldata stakes) public virtual onlyOwner {
        if (quorums.length != stakes.length) revert LengthMismatch(quorums.length, stakes.length);
        bytes32 id = _registeredId(operator);
        for (uint256 i = 0; i < quorums.length; i++) {
            _setStake(id, quorums[i], stakes[i]);
        }
    }

    /// @inheritdoc ICertificateChecker
    function isRegistered(address operator) external view returns (bool) {
        return operatorId[operator] != 0;
    }

    /// @notice Returns the stake of the key `id` in `quorum` at the end of `blockNumber`.
    function stakeAt(bytes32 id, uint8 quorum, uint32 blockNumber) external view returns (uint96) {
        return _stakes[id][quorum].atBlock(blockNumber);
    }

    /// @notice Returns the total stake in `quorum` at the end of `blockNumber`.
    function totalStakeAt(uint8 quorum, uint32 blockNumber) external view returns (uint96) {
        return _totalStakes[quorum].atBlock(blockNumber);
    }

    /// @notice Returns the digest that `operator` signs to prove that it has the private key. It is the digest of
    /// EIP-712 typed data and covers the chain and this contract.
    /// @param operator the operator's address
    function pubkeyRegistrationDigest(address operator) public view returns (bytes32) {
        bytes32 domain = keccak256(
            abi.encode(DOMAIN_TYPEHASH, DOMAIN_NAME_HASH, DOMAIN_VERSION_HASH, block.chainid, address(this))
        );
        return keccak256(abi.encodePacked("\x19\x01", domain, keccak256(abi.encode(REGISTRATION_TYPEHASH, operator))));
    }

    /// @dev Adds the key `id` to the aggregate key of `quorum`, or subtracts it. Stores the result as the version that
    /// `_apkVersions[quorum].advance()` returns.
    function _changeApk(bytes32 id, uint8 quorum, bool joins) internal virtual;

    /// @dev Reverts unless `operator` may register the key `id`.
    function _checkNewcomer(address operator, bytes32 id) internal view {
        if (!isAllowed[operator]) revert NotAllowed(operator);
        if (operatorId[operator] != 0) revert AlreadyRegistered(operator);
        address holder = _holder[id];
        if (holder != address(0) && holder != operator) revert PubkeyTaken(id, holder);
    }

    /// @dev Registers `operator`. The caller has checked its key.
    function _enter(address operator, bytes32 id) internal virtual {
        _holder[id] = operator;
        operatorId[operator] = id;
        _registered.push(id);
        _position[id] = _registered.length;
    }

    /// @dev Returns the current total stake of each quorum.
    function _latestTotalStakes(uint8[] calldata quorums) internal view returns (uint96[] memory totalStakes) {
        totalStakes = new uint96[](quorums.length);
        for (uint256 i = 0; i < quorums.length; i++) {
            totalStakes[i] = _totalStakes[quorums[i]].latest();
        }
    }

    /// @dev Returns the current stake of the key `id` in each quorum.
    function _latestStakes(bytes32 id, uint8[] calldata quorums) internal view returns (uint96[] memory stakes) {
        stakes = new uint96[](quorums.length);
        for (uint256 i = 0; i < quorums.length; i++) {
            stakes[i] = _stakes[id][quorums[i]].latest();
        }
    }

    /// @dev Returns the sorted ids of the keys that have stake in any of the quorums now. An insertion sort is good
    /// enough: there are at most a few hundred operators, and only callers off chain use this.
    function _sortedIds(uint8[] calldata quorums) internal view returns (bytes32[] memory ids) {
        uint256 wanted = 0;
        for (uint256 i = 0; i < quorums.length; i++) {
            wanted |= 1 << quorums[i];
        }
        ids = new bytes32[](_registered.length);
        uint256 count = 0;
        for (uint256 i = 0; i < _registered.length; i++) {
            bytes32 id = _registered[i];
            if (_quorumsOf[id] & wanted == 0) continue;
            uint256 slot = count++;
            while (slot != 0 && ids[slot - 1] > id) {
                ids[slot] = ids[slot - 1];
                slot--;
            }
            ids[slot] = id;
        }
        assembly ("memory-safe") {
            mstore(ids, count) // shortens the array to its used part
        }
    }

    /// @dev Returns the total stake of each quorum at the reference block, twice. The caller subtracts the non-signers'
    /// stakes from `signedStakes`. Reverts when the quorums are not sorted, the block is not in the past, or a quorum
    /// had no stake.
    function _stakesAt(bytes calldata quorumNumbers, uint32 referenceBlockNumber)
        internal
        view
        returns (uint96[] memory signedStakes, uint96[] memory totalStakes)
    {
        Quorums.check(quorumNumbers);
        if (referenceBlockNumber >= block.number) revert InvalidReferenceBlock(referenceBlockNumber, block.number);
        signedStakes = new uint96[](quorumNumbers.length);
        totalStakes = new uint96[](quorumNumbers.length);
        for (uint256 i = 0; i < quorumNumbers.length; i++) {
            uint8 quorum = uint8(quorumNumbers[i]);
            uint96 total = _totalStakes[quorum].atBlock(referenceBlockNumber);
            // Without stake, every threshold would be reached without any signature.
            if (total == 0) revert EmptyQuorum(quorum);
            signedStakes[i] = total;
            totalStakes[i] = total;
        }
    }

    /// @dev Subtracts the stakes of the non-signer `id` from `signedStakes`, in place.
    /// @param previous the id of the previous non-signer, or zero
    /// @return times the number of quorums in which the non-signer had stake. The sum of the quorums' aggregate keys
    /// contains its key this many times.
    function _takeOff(
        bytes32 previous,
        bytes32 id,
        bytes calldata quorumNumbers,
        uint32 referenceBlockNumber,
        uint96[] memory signedStakes
    ) internal view returns (uint256 times) {
        if (id <= previous) revert NonSignersNotAscending();
        if (_holder[id] == address(0)) revert UnknownNonSigner(id);
        for (uint256 i = 0; i < quorumNumbers.length; i++) {
            uint96 stake = _stakes[id][uint8(quorumNumbers[i])].atBlock(referenceBlockNumber);
            if (stake == 0) continue;
            signedStakes[i] -= stake;
            times++;
        }
    }

    function _setStake(bytes32 id, uint8 quorum, uint96 stake) internal {
        uint96 before = _stakes[id][quorum].latest();
        if (stake == before) return;
        _stakes[id][quorum].set(stake);
        _totalStakes[quorum].set(_totalStakes[quorum].latest() - before + stake);
        if (before == 0) {
            _quorumsOf[id] |= 1 << quorum;
            _changeApk(id, quorum, true);
        } else if (stake == 0) {
            _quorumsOf[id] &= ~(1 << quorum);
            _changeApk(id, quorum, false);
        }
        emit StakeChanged(id, quorum, stake);
    }

    function _registeredId(address operator) private view returns (bytes32 id) {
        id = operatorId[operator];
        if (id == 0) revert NotRegistered(operator);
    }
}
