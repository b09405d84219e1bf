// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {Squares} from "../../plugins/templates/paid/contracts/Squares.sol";
import {AvsBase} from "../avs/AvsBase.sol";
import {BN254} from "../libraries/BN254.sol";
import {vm} from "./CoreFixtures.sol";
import {withBlockHash} from "./Fixtures.sol";
import {StakeFixture} from "./StakeFixtures.sol";

/// @dev Measures whole transactions with cold storage. `forge test -vv` prints the figures.
/// forge-config: default.isolate = true
/// forge-config: default.gas_limit = 2000000000
contract StakeGasTest is StakeFixture {
    event log_named_uint(string key, uint256 value);

    uint256 private constant MAX_TRANSACTION_GAS = 1 << 24;
    /// @dev What Amsterdam adds to a new storage slot.
    uint256 private constant NEW_SLOT_GAS = 110_020 - 22_100;
    /// @dev What Osaka adds to the average two attempts to hash to the curve (EIP-7883).
    uint256 private constant OSAKA_HASH_GAS = 2 * (4016 - 1338);

    function test_aLonePaidAnswerOfFourCostsAtMost250000Gas() public {
        _measureAnswers(4, 3);
    }

    function test_aLonePaidAnswerOfThirtyCostsAtMost250000Gas() public {
        _measureAnswers(30, 21);
    }

    function test_aRefreshOf200OperatorsFitsIntoATransaction() public {
        _deploy(1);
        _measureRefreshes(200);
    }

    function test_200OperatorsWithThreeStrategiesRecoverFromALapse() public {
        _deploy(3);
        _measureRefreshes(200);
        // The dearest refresh: every key returns to the aggregate, and every stake has grown again.
        for (uint256 strategy = 0; strategy < 3; strategy++) {
            core.setListed(strategy, false);
        }
        _measure("everybody drops out", abi.encodeCall(registry.refresh, ()));
        for (uint256 strategy = 0; strategy < 3; strategy++) {
            core.setListed(strategy, true);
        }
        _pass(8 days);
        registry.roster();
        _report("roster", vm.lastCallGas().used);
        _measure("confirming all keys", abi.encodeCall(registry.enrol, _unenrolled()));
        _measure("everybody begins a warm-up", abi.encodeCall(registry.refresh, ()));
        _pass(WARM_UP);
        for (uint256 number = 1; number <= 200; number++) {
            core.deposit(_operator(number), 0, UNIT);
        }
        _measure("everybody returns", abi.encodeCall(registry.maintain, (_sequence(), new address[](0))));
        registry.operatorState(new uint8[](1));
        _report("operatorState", vm.lastCallGas().used);
        _pass(12);
        vm.assertEq(_signed(_block() - 1, _proof(DIGEST, 140, 200)), _total() - 60 * 30 * UNIT);
        // A slash adds a slot to each later reading.
        for (uint256 i = 0; i < 600; i++) {
            core.slash(_operator(1 + i / 3), i % 3, WHOLE / 100);
        }
        core.slash(_operator(1), 0, WHOLE / 2);
        _measure("all are slashed, and begin a warm-up", abi.encodeCall(registry.refresh, ()));
    }

    function _measureRefreshes(uint256 count) private {
        for (uint256 number = 1; number <= count; number++) {
            _join(number);
        }
        registry.enrol(_only(1));
        _measure("enrol", abi.encodeCall(registry.enrol, _only(2)));
        _settle();
        _pass(2 days);
        _measure("renewal", abi.encodeCall(registry.refresh, ()));
        core.slash(_operator(1), 0, WHOLE / 2);
        core.deposit(_operator(1), 0, 5 * UNIT);
        core.allocate(_operator(2), 0, WHOLE / 2);
        core.deposit(_operator(2), 0, 10 * UNIT);
        core.deposit(_operator(3), 0, UNIT);
        _refresh();
        _pass(WARM_UP);
        _measure("new snapshot", abi.encodeCall(registry.refresh, ()));
        _pass(12);
    }

    function _measureAnswers(uint256 count, uint256 fewer) private {
        _deploy(1);
        _measureRefreshes(count);
        Squares avs = new Squares(registry, address(this));
        avs.setRefundable(KEEPER, true);
        vm.deal(KEEPER, 1 ether);
        vm.deal(STAKER, 1 ether);
        vm.assertLe(_answer(avs, count, count), 250_000);
        _answer(avs, fewer, count);
    }

    /// @dev Returns the gas under Osaka.
    function _answer(Squares avs, uint256 signers, uint256 count) private returns (uint256 gas) {
        uint256 fee = avs.fee(0);
        vm.recordLogs();
        vm.prank(STAKER);
        avs.ask{value: fee}(12);
        AvsBase.Question memory question = _lastQuestion();
        _pass(12);
        bytes memory response;
        bytes32 digest;
        // Finds a digest that needs two attempts.
        for (uint256 square = 144; BN254.hashToG1(digest).X != uint256(digest) % BN254.P + 1 || digest == 0; square++) {
            response = abi.encode(square);
            digest = withBlockHash(avs.digest(question, response), blockhash(question.createdBlock));
        }
        bytes memory proof = _proof(digest, signers, count);
        vm.prank(KEEPER);
        avs.answer(question, response, proof);
        gas = vm.lastCallGas().used + OSAKA_HASH_GAS;
        emit log_named_uint("signers", signers);
        emit log_named_uint("  answer", gas);
    }

    /// @dev Calls the registry, and requires that the call also fits under Amsterdam.
    function _measure(string memory what, bytes memory call) private {
        uint256 start = vm.snapshotState();
        vm.record();
        _call(call);
        (, bytes32[] memory writes) = vm.accesses(address(registry));
        vm.revertToState(start);
        bool[] memory wasEmpty = new bool[](writes.length);
        for (uint256 i = 0; i < writes.length; i++) {
            wasEmpty[i] = vm.load(address(registry), writes[i]) == 0;
            for (uint256 j = 0; wasEmpty[i] && j < i; j++) {
                if (writes[j] == writes[i]) wasEmpty[i] = false;
            }
        }
        uint256 gas = _call(call);
        emit log_named_uint(what, gas);
        for (uint256 i = 0; i < writes.length; i++) {
            if (wasEmpty[i] && vm.load(address(registry), writes[i]) != 0) gas += NEW_SLOT_GAS;
        }
        _report("  under Amsterdam", gas);
    }

    function _call(bytes memory call) private returns (uint256) {
        (bool succeeded,) = address(registry).call(call);
        require(succeeded, "the call failed");
        return vm.lastCallGas().used;
    }

    function _report(string memory what, uint256 gas) private {
        emit log_named_uint(what, gas);
        vm.assertLe(gas, MAX_TRANSACTION_GAS);
    }
}
