// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {MerkleProof} from "@openzeppelin/contracts/utils/cryptography/MerkleProof.sol";
import {AvsBase, Fees, ICertificateChecker} from "../avs/Fees.sol";
import {SharedState} from "../avs/SharedState.sol";
import {AvsTest} from "../testing/AvsTest.sol";
import {Proxy, vm} from "./Fixtures.sol";

interface JsonCheats {
    function keyExistsJson(string calldata json, string calldata key) external view returns (bool);
    function parseJsonBytes32(string calldata json, string calldata key) external pure returns (bytes32);
    function parseJsonBytes32Array(string calldata json, string calldata key) external pure returns (bytes32[] memory);
    function parseJsonBytesArray(string calldata json, string calldata key) external pure returns (bytes[] memory);
    function readFile(string calldata path) external view returns (string memory);
    function toString(uint256 value) external pure returns (string memory);
}

uint64 constant WINDOW = 10 minutes;

contract StateService is AvsBase, SharedState {
    event Schema(Step request, Checkpoint response);

    constructor(ICertificateChecker checker) AvsBase(checker) {}

    function advance() external {
        _ask(_beginStep(responseWindow()));
    }

    /// @dev A team's mistake: step and question expire at different times.
    function advanceWithWindow(uint64 window) external {
        _ask(_beginStep(window));
    }

    function reset(uint64 firstBlock) external {
        _resetState(firstBlock);
    }

    function responseWindow() public pure override returns (uint64) {
        return WINDOW;
    }

    function avsSchemaHash() public pure override returns (bytes32) {
        return STEP_SCHEMA_HASH;
    }

    function _onAnswer(Question calldata question, bytes calldata response) internal override {
        _endStep(question.request, response);
    }
}

contract SponsoredStateService is Fees, SharedState {
    constructor(ICertificateChecker checker) Fees(checker, msg.sender) {}

    function advance() external refundsAsker {
        _askSponsored(_beginStep(responseWindow()));
    }

    function reset(uint64 firstBlock) external {
        _resetState(firstBlock);
    }

    function avsSchemaHash() public pure override returns (bytes32) {
        return STEP_SCHEMA_HASH;
    }

    function _onAnswer(Question calldata question, bytes calldata response) internal override {
        _endStep(question.request, response);
    }
}

abstract contract SharedStateKit is AvsTest {
    bytes32 internal constant ROOT = keccak256("root");
    uint64 internal constant START_BLOCK = 100;

    StateService internal avs;

    function setUp() public virtual {
        avs = new StateService(checker);
        vm.roll(START_BLOCK);
        vm.warp(1);
    }

    function _step(uint32 index) internal returns (SharedState.Step memory) {
        return abi.decode(questionOf(avs, index).request, (SharedState.Step));
    }

    function _checkpoint(bytes32 root, uint64 nextBlock, uint32 nextLog) internal pure returns (bytes memory) {
        return abi.encode(SharedState.Checkpoint({root: root, nextBlock: nextBlock, nextLog: nextLog}));
    }

    function _assertState(bytes memory checkpoint, uint64 askedBlock) internal view {
        (SharedState.Checkpoint memory stored, uint64 storedBlock) = avs.sharedState();
        vm.assertTrue(keccak256(abi.encode(stored)) == keccak256(checkpoint));
        vm.assertEq(storedBlock, uint256(askedBlock));
    }
}

contract SharedStateTest is SharedStateKit {
    function test_theSchemaHashIsThatOfTheDeclaredTypes() public view {
        bytes32 names =
            keccak256("(number, start(root, nextBlock, nextLog), parentHash, misses) -> (root, nextBlock, nextLog)");
        vm.assertTrue(avs.avsSchemaHash() == StateService.Schema.selector ^ names);
    }

    function test_aStepStartsWhereTheLastOneEnded() public {
        avs.advance();
        SharedState.Step memory step = _step(0);
        vm.assertTrue(step.number == 1 && step.misses == 0 && step.start.root == 0 && step.start.nextBlock == 0);
        vm.assertTrue(step.parentHash != 0 && step.parentHash == blockhash(START_BLOCK - 1));
        vm.expectEmit();
        emit SharedState.StateAdvanced(1, SharedState.Checkpoint({root: ROOT, nextBlock: 40, nextLog: 7}));
        answer(avs, 0, _checkpoint(ROOT, 40, 7), 100);
        _assertState(_checkpoint(ROOT, 40, 7), START_BLOCK);
        vm.warp(1 hours);
        avs.advance();
        step = _step(1);
        vm.assertTrue(step.number == 2 && keccak256(abi.encode(step.start)) == keccak256(_checkpoint(ROOT, 40, 7)));
    }

    function test_theIntervalIsTenSecondsWhileBehindAndOtherwiseAnHour() public {
        avs.advance();
        answer(avs, 0, _checkpoint(ROOT, START_BLOCK - 1, 5), 100);
        _assertDueFrom(1 + 10 seconds);
        avs.advance();
        answer(avs, 1, _checkpoint(ROOT, START_BLOCK + 1, 0), 100);
        _assertDueFrom(1 + 10 seconds + 1 hours);
    }

    function test_atItsDeadlineAStepIsAnswerableAndNoOtherIsDue() public {
        avs.advance();
        _assertDueFrom(1 + WINDOW + 1);
        vm.expectPartialRevert(AvsBase.ResponseWindowClosed.selector);
        answer(avs, 0, _checkpoint(ROOT, START_BLOCK, 0), 100);
        vm.warp(1 + WINDOW);
        answer(avs, 0, _checkpoint(ROOT, START_BLOCK, 0), 100);
        _assertState(_checkpoint(ROOT, START_BLOCK, 0), START_BLOCK);
    }

    function test_missesSaturateAndAnAnswerClearsThem() public {
        for (uint32 i = 0; i < 258; i++) {
            vm.warp(1 + i * (WINDOW + 1));
            avs.advance();
            vm.assertEq(_step(i).misses, uint256(i < 255 ? i : 255));
        }
        answer(avs, 257, _checkpoint(ROOT, 1, 0), 100);
        vm.warp(365 days);
        avs.advance();
        vm.assertEq(_step(258).misses, uint256(0));
    }

    function test_anAnswerToASupersededStepChangesNothing() public {
        avs.advanceWithWindow(1);
        vm.warp(2 minutes);
        avs.advance();
        answer(avs, 0, _checkpoint(ROOT, 50, 0), 100);
        _assertState(_checkpoint(0, 0, 0), START_BLOCK);
        _assertDueFrom(2 minutes + WINDOW + 1);
    }

    function test_aHugeWindowDoesNotWrapAround() public {
        avs.advanceWithWindow(1 << 40);
        vm.warp(1000 * 365 days);
        vm.assertFalse(avs.isStepDue());
    }

    function test_aResetCancelsTheOpenStepAndKeepsAskedBlock() public {
        avs.advance();
        answer(avs, 0, _checkpoint(ROOT, 40, 7), 100);
        vm.warp(1 hours);
        avs.advance();
        vm.warp(2 hours);
        avs.advance();
        vm.expectEmit();
        emit SharedState.StateReset(5);
        avs.reset(5);
        answer(avs, 2, _checkpoint(ROOT, 50, 0), 100);
        _assertState(_checkpoint(0, 5, 0), START_BLOCK + 1);
        avs.advance();
        vm.assertTrue(_step(3).number == 4 && _step(3).misses == 0);
    }

    function test_aCheckpointStaysBetweenTheStartAndTheStepsBlock() public {
        avs.advance();
        answer(avs, 0, _checkpoint(ROOT, 40, 7), 100);
        vm.warp(1 hours);
        avs.advance();
        _assertOutOfRange(1, 39, 8);
        _assertOutOfRange(1, 40, 6);
        _assertOutOfRange(1, START_BLOCK + 1, 1);
        _assertOutOfRange(1, START_BLOCK + 2, 0);
        answer(avs, 1, _checkpoint(ROOT, 40, 8), 100);
    }

    function test_aStepThatStartsInTheFutureStaysThere() public {
        avs.reset(500);
        avs.advance();
        _assertOutOfRange(0, 501, 0);
        _assertOutOfRange(0, START_BLOCK, 0);
        answer(avs, 0, _checkpoint(0, 500, 0), 100);
        _assertDueFrom(1 + 1 hours);
    }

    function test_aBatchAppliesOnlyTheOpenStep() public {
        avs.advance();
        avs.reset(0);
        avs.advance();
        bytes[] memory responses = new bytes[](2);
        responses[0] = _checkpoint(keccak256("cancelled"), 50, 0);
        responses[1] = _checkpoint(ROOT, 60, 0);
        answerBatch(avs, 0, responses, hex"00", 100);
        vm.assertTrue(avs.isAnswered(0) && avs.isAnswered(1));
        _assertState(responses[1], START_BLOCK);
    }

    function test_aProxyKeepsTheStateInItsNamespace() public {
        Proxy proxy = new Proxy(address(avs));
        avs = StateService(address(proxy));
        avs.advance();
        proxy.upgrade(address(new StateService(checker)));
        answer(avs, 0, _checkpoint(ROOT, 40, 7), 100);
        _assertState(_checkpoint(ROOT, 40, 7), START_BLOCK);
        bytes32 slot = keccak256(abi.encode(uint256(keccak256("eigenshift.storage.SharedState")) - 1)) >> 8 << 8;
        vm.assertTrue(vm.load(address(proxy), slot) == ROOT);
    }

    function _assertDueFrom(uint256 timestamp) private {
        vm.warp(timestamp - 1);
        vm.assertFalse(avs.isStepDue());
        vm.expectPartialRevert(SharedState.StepNotDue.selector);
        avs.advance();
        vm.warp(timestamp);
        vm.assertTrue(avs.isStepDue());
    }

    function _assertOutOfRange(uint32 index, uint64 nextBlock, uint32 nextLog) private {
        vm.expectRevert(abi.encodeWithSelector(SharedState.CheckpointOutOfRange.selector, nextBlock, nextLog));
        answer(avs, index, _checkpoint(ROOT, nextBlock, nextLog), 100);
    }
}

contract SharedStateFeesTest is SharedStateKit {
    address private constant SENDER = address(0x5E4DE4);
    uint256 private constant GAS_PRICE = 1 gwei;

    SponsoredStateService private paid;

    function setUp() public override {
        super.setUp();
        paid = new SponsoredStateService(checker);
        avs = StateService(address(paid));
        paid.setRefundable(SENDER, true);
        paid.sponsor{value: 1 ether}(1 ether);
        vm.deal(SENDER, 1);
        vm.txGasPrice(GAS_PRICE);
    }

    function test_theSponsorshipRefundsTheAnswer() public {
        uint256 refund = _refundedStep(0);
        vm.assertTrue(refund > 21_000 * GAS_PRICE);
        vm.assertEq(paid.credits(address(paid)), 1 ether - refund);
        _assertState(_checkpoint(ROOT, START_BLOCK, 0), START_BLOCK);
    }

    function test_extraGasCanPayForAdvance() public {
        uint256 snapshot = vm.snapshotState();
        paid.setFeePrices(Fees.FeePrices({gasPerByte: 0, extraGas: 1, dataFeePerByte: 0, nonrefundable: 0}));
        uint256 refund = _refundedStep(0);
        vm.revertToState(snapshot);
        paid.setFeePrices(Fees.FeePrices({gasPerByte: 0, extraGas: 120_001, dataFeePerByte: 0, nonrefundable: 0}));
        vm.assertEq(_refundedStep(0), refund + 120_000 * GAS_PRICE);
    }

    function test_theSponsorshipRefundsAListedSenderOfAdvance() public {
        StateService service = avs;
        // A transaction's recipient is warm.
        vm.assertTrue(address(service).code.length > 0);
        vm.prank(SENDER, SENDER);
        uint256 startGas = gasleft();
        service.advance();
        uint256 cost = (21_000 + startGas - gasleft()) * GAS_PRICE;
        uint256 refund = SENDER.balance - 1;
        vm.assertTrue(refund <= cost && refund > cost - 2000 * GAS_PRICE);
        vm.assertEq(paid.credits(address(paid)), 1 ether - paid.escrowed(0) - refund);
        vm.assertEq(paid.reserved(), address(paid).balance);
    }

    function test_theRefundOfAdvanceStaysWithinTheDailyLimit() public {
        paid.sponsor(uint128(paid.fee(0)) + 5);
        vm.prank(SENDER, SENDER);
        avs.advance();
        vm.assertEq(SENDER.balance, 1 + 5);
    }

    function test_anExhaustedSponsorshipStopsNewStepsButNotTheOpenOne() public {
        avs.advance();
        paid.sponsor(0);
        answer(avs, 0, _checkpoint(ROOT, START_BLOCK, 0), 100);
        vm.warp(2 hours);
        vm.expectPartialRevert(Fees.SponsorshipExhausted.selector);
        avs.advance();
        vm.assertTrue(avs.isStepDue());
        _assertState(_checkpoint(ROOT, START_BLOCK, 0), START_BLOCK);
    }

    function test_theFeesOfCancelledAndExpiredStepsAreReleased() public {
        avs.advance();
        avs.reset(0);
        avs.advance();
        answer(avs, 0, _checkpoint(ROOT, START_BLOCK, 0), 100);
        vm.warp(2 days);
        paid.reclaim(questionOf(avs, 1));
        vm.assertEq(paid.credits(address(paid)), 1 ether);
        _assertState(_checkpoint(0, 0, 0), START_BLOCK);
    }

    function _refundedStep(uint32 index) private returns (uint256 refund) {
        avs.advance();
        vm.prank(SENDER, SENDER);
        answer(avs, index, _checkpoint(ROOT, START_BLOCK, 0), 100);
        return SENDER.balance - 1;
    }
}

/// @dev `forge test -vv` prints the gas.
contract SharedStateProofTest is SharedStateKit {
    event log_named_uint(string key, uint256 value);

    JsonCheats private constant JSON = JsonCheats(address(vm));

    function test_theProofsOfOpenZeppelinsLibraryAreAccepted() public {
        // forge-lint: disable-next-line(unsafe-cheatcode)
        string memory json = JSON.readFile("host/state/tests/vectors.json");
        uint256 checked;
        for (uint256 map = 0; JSON.keyExistsJson(json, _element("$", map)); map++) {
            string memory path = _element("$", map);
            bytes32 root = JSON.parseJsonBytes32(json, string.concat(path, ".root"));
            _store(root);
            for (uint256 i = 0; JSON.keyExistsJson(json, _element(string.concat(path, ".entries"), i)); i++) {
                bytes[] memory entry = JSON.parseJsonBytesArray(json, _element(string.concat(path, ".entries"), i));
                bytes32[] memory proof = JSON.parseJsonBytes32Array(json, _element(string.concat(path, ".proofs"), i));
                vm.assertTrue(MerkleProof.verify(proof, root, _leaf(entry[0], entry[1])));
                vm.assertTrue(avs.stateContains(entry[0], entry[1], proof));
                vm.assertFalse(avs.stateContains(entry[0], bytes.concat(entry[1], hex"00"), proof));
                vm.assertFalse(avs.stateContains(entry[1], entry[0], proof));
                checked++;
            }
        }
        vm.assertEq(checked, 19);
    }

    function testFuzz_everyProofLeadsToTheRootOfMerkleProof(
        bytes memory key,
        bytes memory value,
        bytes32[] memory proof
    ) public {
        vm.assertFalse(avs.stateContains(key, value, proof));
        _store(MerkleProof.processProof(proof, _leaf(key, value)));
        vm.assertTrue(avs.stateContains(key, value, proof));
    }

    function test_aProofInAFullMapCostsAtMost15000Gas() public {
        bytes32[] memory proof = new bytes32[](18);
        for (uint256 i = 0; i < proof.length; i++) {
            proof[i] = keccak256(abi.encode(i));
        }
        bytes memory key = abi.encode(address(this));
        bytes memory value = abi.encode(1, 2, 3);
        _store(MerkleProof.processProof(proof, _leaf(key, value)));
        vm.cool(address(avs));
        bool isContained = avs.stateContains(key, value, proof);
        uint256 used = vm.lastCallGas().used;
        emit log_named_uint("18 hashes", used);
        vm.assertTrue(isContained);
        vm.assertLe(used, 15_000);
    }

    function _store(bytes32 root) private {
        avs.reset(0);
        avs.advance();
        answer(avs, avs.count() - 1, _checkpoint(root, 1, 0), 100);
    }

    function _element(string memory path, uint256 index) private pure returns (string memory) {
        return string.concat(path, "[", JSON.toString(index), "]");
    }

    function _leaf(bytes memory key, bytes memory value) private pure returns (bytes32) {
        return keccak256(bytes.concat(keccak256(abi.encode(key, value))));
    }
}
