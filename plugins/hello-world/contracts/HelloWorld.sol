// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.27;

/// @dev An operator's signed consent to register with an AVS.
struct Consent {
    bytes signature;
    bytes32 salt;
    uint256 expiry;
}

/// @dev EigenLayer's `AVSDirectory`.
interface IAvsDirectory {
    function registerOperatorToAVS(address operator, Consent calldata consent) external;
    function deregisterOperatorFromAVS(address operator) external;
}

/// @dev ERC-1271, which the `ECDSAStakeRegistry` implements for its operators as a group.
interface ISignatureValidator {
    function isValidSignature(bytes32 digest, bytes calldata proof) external view returns (bytes4);
}

/// @title A service manager with the task interface and the rules of EigenLayer's Hello World AVS
/// @notice For tests and the demo. As in Hello World, signatures cover only the name, so anyone can replay them for another
/// task with the same name. Do not build on this rule. Hello World's rewards and its `slashOperator` stub are left out.
contract HelloWorld {
    struct Task {
        string name;
        uint32 taskCreatedBlock;
    }

    event NewTaskCreated(uint32 indexed taskIndex, Task task);
    event TaskResponded(uint32 indexed taskIndex, Task task, address operator);

    /// @notice Only the stake registry may call this function.
    error NotAllowed(address caller);
    /// @notice The contract has no such task under this index.
    error TaskMismatch(uint32 index);
    /// @notice The response came after `lastBlock`.
    error ResponseWindowClosed(uint32 index, uint256 lastBlock);
    /// @notice The proof must use the weights of the block that created the task.
    error InvalidReferenceBlock(uint32 certified, uint256 expected);
    /// @notice One of the signers is part of an earlier response to this task.
    error AlreadyAnswered(uint32 index);
    /// @notice The registry did not return the magic value of ERC-1271.
    error SignatureRefused();

    IAvsDirectory public immutable avsDirectory;
    ISignatureValidator public immutable stakeRegistry;
    uint32 public immutable MAX_RESPONSE_INTERVAL_BLOCKS;

    /// @notice The index of the next task.
    uint32 public latestTaskNum;
    mapping(uint32 index => bytes32) public allTaskHashes;
    mapping(uint32 index => bool) public taskWasResponded;
    mapping(address operator => mapping(uint32 index => bytes signature)) public allTaskResponses;

    constructor(IAvsDirectory directory, ISignatureValidator registry, uint32 responseWindowBlocks) {
        avsDirectory = directory;
        stakeRegistry = registry;
        MAX_RESPONSE_INTERVAL_BLOCKS = responseWindowBlocks;
    }

    modifier onlyStakeRegistry() {
        if (msg.sender != address(stakeRegistry)) revert NotAllowed(msg.sender);
        _;
    }

    function registerOperatorToAVS(address operator, Consent calldata consent) external onlyStakeRegistry {
        avsDirectory.registerOperatorToAVS(operator, consent);
    }

    function deregisterOperatorFromAVS(address operator) external onlyStakeRegistry {
        avsDirectory.deregisterOperatorFromAVS(operator);
    }

    /// @notice Asks the operators to greet `name`. Anyone may call it.
    function createNewTask(string calldata name) external returns (Task memory task) {
        uint32 index = latestTaskNum++;
        task = Task(name, uint32(block.number));
        allTaskHashes[index] = keccak256(abi.encode(task));
        emit NewTaskCreated(index, task);
    }

    /// @notice Records the operators' signatures for a task. Anyone may call it.
    /// @param proof `abi.encode(address[] operators, bytes[] signatures, uint32 referenceBlock)`
    function respondToTask(Task calldata task, uint32 index, bytes calldata proof) external {
        if (allTaskHashes[index] != keccak256(abi.encode(task))) revert TaskMismatch(index);
        uint256 lastBlock = uint256(task.taskCreatedBlock) + MAX_RESPONSE_INTERVAL_BLOCKS;
        if (block.number > lastBlock) revert ResponseWindowClosed(index, lastBlock);
        _verify(task.name, proof);
        _record(task, index, proof);
    }

    function _verify(string calldata name, bytes calldata proof) private view {
        bytes32 greeting = keccak256(bytes(string.concat("Hello, ", name)));
        bytes32 signed = keccak256(bytes.concat("\x19Ethereum Signed Message:\n32", greeting));
        if (stakeRegistry.isValidSignature(signed, proof) != ISignatureValidator.isValidSignature.selector) {
            revert SignatureRefused();
        }
    }

    function _record(Task calldata task, uint32 index, bytes calldata proof) private {
        (address[] memory signers, bytes[] memory signatures, uint32 certified) =
            abi.decode(proof, (address[], bytes[], uint32));
        if (certified != task.taskCreatedBlock) revert InvalidReferenceBlock(certified, task.taskCreatedBlock);
        taskWasResponded[index] = true;
        for (uint256 i = 0; i < signers.length; i++) {
            mapping(uint32 => bytes) storage responses = allTaskResponses[signers[i]];
            if (responses[index].length > 0) revert AlreadyAnswered(index);
            responses[index] = signatures[i];
            emit TaskResponded(index, task, signers[i]);
        }
    }
}
