// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {AvsBase, ICertificateChecker} from "../avs/AvsBase.sol";
import {Cheats} from "../testing/Cheats.sol";

interface Vm is Cheats {
    struct Gas {
        uint64 limit;
        uint64 used;
        uint64 memoryUsed;
        int64 refunded;
        uint64 remaining;
    }

    function assertLe(uint256 left, uint256 right) external pure;
    function chainId(uint256 id) external;
    function cool(address account) external;
    function etch(address account, bytes calldata code) external;
    function expectEmit(bool topic1, bool topic2, bool topic3, bool data) external;
    function fee(uint256 baseFee) external;
    function lastCallGas() external view returns (Gas memory);
    function load(address account, bytes32 slot) external view returns (bytes32);
    function mockCall(address callee, bytes4 selector, bytes calldata reply) external;
    function prank(address sender, address origin) external;
    function revertToState(uint256 snapshot) external returns (bool);
    function setBlockhash(uint256 blockNumber, bytes32 blockHash) external;
    function snapshotState() external returns (uint256);
    function store(address account, bytes32 slot, bytes32 value) external;
    function txGasPrice(uint256 price) external;
}

Vm constant vm = Vm(address(uint160(uint256(keccak256("hevm cheat code")))));
address constant BLOCK_HASH_HISTORY = 0x0000F90827F1C53a10cb7A02335B175320002935;

/// @dev What operators sign for an answer's `digest`. A zero hash says that the question's block is final.
function withBlockHash(bytes32 digest, bytes32 blockHash) pure returns (bytes32) {
    return keccak256(abi.encode(digest, blockHash));
}

/// @dev Deploys the runtime code of EIP-2935, and stores one hash as the system call does.
function installBlockHashHistory(uint256 blockNumber, bytes32 blockHash) {
    vm.etch(
        BLOCK_HASH_HISTORY,
        hex"3373fffffffffffffffffffffffffffffffffffffffe14604657602036036042575f35600143038111604257"
        hex"611fff81430311604257611fff9006545f5260205ff35b5f5ffd5b5f35611fff60014303065500"
    );
    vm.store(BLOCK_HASH_HISTORY, bytes32(blockNumber % 8191), blockHash);
}

contract Service is AvsBase {
    error Refused();

    constructor(ICertificateChecker checker) AvsBase(checker) {}

    function ask(address consumer, uint32 callbackGas) external payable returns (uint32) {
        return _ask("request", consumer, callbackGas);
    }

    /// @dev Writes 20 slots from `depth` calls further down.
    function descend(uint256 depth, uint256 slot) external {
        if (depth != 0) return this.descend(depth - 1, slot);
        for (uint256 i = 0; i < 20; i++) {
            assembly {
                sstore(add(slot, i), 1)
            }
        }
    }

    function avsSchemaHash() public pure override returns (bytes32) {
        return 0;
    }

    function _onAnswer(Question calldata, bytes calldata response) internal override {
        if (keccak256(response) == keccak256("refuse")) revert Refused();
        if (keccak256(response) == keccak256("deep")) this.descend(5, 100);
    }
}

/// @dev Overrides every setting, and passes a fee from the asker to the submitter.
contract CustomService is Service {
    mapping(uint32 index => uint256) private _fees;
    mapping(address submitter => uint256) public earned;

    constructor(ICertificateChecker checker) Service(checker) {}

    function thresholdPercentage() public pure override returns (uint8) {
        return 80;
    }

    function quorums() public pure override returns (bytes memory) {
        return hex"0002";
    }

    function responseWindow() public pure override returns (uint64) {
        return 60;
    }

    function maxCallbackGas() public pure override returns (uint32) {
        return 5;
    }

    function _isAllowedConsumer(address consumer) internal view override returns (bool) {
        return consumer == msg.sender;
    }

    function _afterAsk(Question memory question) internal override {
        _fees[question.index] = msg.value;
    }

    function _afterAnswer(Question calldata question, uint256) internal override {
        earned[msg.sender] += _fees[question.index];
    }
}

/// @dev Keeps the implementation in slot 0, which the base must leave alone.
contract Proxy {
    address private _implementation;

    constructor(address implementation) {
        _implementation = implementation;
    }

    function upgrade(address implementation) external {
        _implementation = implementation;
    }

    fallback(bytes calldata data) external returns (bytes memory) {
        (bool succeeded, bytes memory reply) = _implementation.delegatecall(data);
        if (succeeded) return reply;
        assembly {
            revert(add(reply, 32), mload(reply))
        }
    }
}

/// @dev Calls the AVS from its callback, and keeps the reply.
contract Reentrant {
    bytes private _data;
    bytes public reply;

    function plan(bytes calldata data) external {
        _data = data;
    }

    function onAnswer(uint32, bytes calldata) external {
        (bool succeeded, bytes memory data) = msg.sender.call(_data);
        reply = succeeded ? bytes("succeeded") : data;
    }
}
