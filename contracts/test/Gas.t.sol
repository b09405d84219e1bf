// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {Squares as Plain} from "../../plugins/onchain-squares/contracts/Squares.sol";
import {Scores} from "../../plugins/templates/scores/rust/contracts/Scores.sol";
import {Squares} from "../../plugins/templates/squares/rust/contracts/Squares.sol";
import {BN254, OperatorRegistry} from "../registries/OperatorRegistry.sol";
import {AvsBase, AvsTest} from "../testing/AvsTest.sol";
import {vm, withBlockHash} from "./Fixtures.sol";

/// @dev Compares whole transactions with those of the contract without the base, on a real registry with one operator.
/// `forge test -vv` prints the figures.
/// forge-config: default.isolate = true
contract GasTest is AvsTest {
    event log_named_uint(string key, uint256 value);

    uint32 private constant BATCH_SIZE = 16;
    uint32 private constant ASKED_BLOCK = 10;

    Plain private plain;
    Squares private avs;

    function setUp() public {
        OperatorRegistry registry = new OperatorRegistry();
        address[] memory operators = new address[](1);
        operators[0] = address(this);
        registry.allow(operators);
        bytes32 registration = registry.pubkeyRegistrationDigest(address(this));
        registry.register(BN254.hashToG1(registration), BN254.generatorG1(), _key());
        uint96[] memory stakes = new uint96[](1);
        stakes[0] = 100;
        registry.setStakes(address(this), new uint8[](1), stakes);
        plain = new Plain(registry);
        avs = new Squares(registry);
        vm.roll(ASKED_BLOCK);
        for (uint32 i = 0; i < BATCH_SIZE; i++) {
            plain.ask(12);
            avs.ask(12);
        }
        vm.roll(ASKED_BLOCK + 1);
    }

    function test_aQuestionCostsAtMostFivePercentMore() public {
        plain.ask(12);
        uint256 plainGas = vm.lastCallGas().used;
        avs.ask(12);
        _compare(plainGas, vm.lastCallGas().used);
    }

    /// @dev Averages, because hashing to the curve takes a number of attempts that depends on the digest.
    function test_anAnswerCostsAtMostFivePercentMore() public {
        uint256 plainGas;
        uint256 baseGas;
        for (uint32 i = 0; i < BATCH_SIZE; i++) {
            Plain.Response memory response = Plain.Response(i, 144);
            plain.answer(Plain.Request(i, ASKED_BLOCK, 12), response, _sign(plain.digest(response)));
            plainGas += vm.lastCallGas().used;
            AvsBase.Question memory question = questionOf(avs, i);
            avs.answer(question, abi.encode(144), _signAnswer(avs, question, abi.encode(144)));
            baseGas += vm.lastCallGas().used;
        }
        _compare(plainGas / BATCH_SIZE, baseGas / BATCH_SIZE);
    }

    function test_aBatchCostsAtMostFivePercentMore() public {
        bytes32[] memory digests = new bytes32[](BATCH_SIZE);
        bytes[] memory calls = new bytes[](BATCH_SIZE);
        bytes[] memory responses = new bytes[](BATCH_SIZE);
        for (uint32 i = 0; i < BATCH_SIZE; i++) {
            digests[i] = plain.digest(Plain.Response(i, 144));
            calls[i] = abi.encodeCall(Plain.answer, (Plain.Request(i, ASKED_BLOCK, 12), Plain.Response(i, 144), ""));
            responses[i] = abi.encode(144);
        }
        plain.submitBatch(ASKED_BLOCK, hex"00", digests, _sign(plain.batchDigest(ASKED_BLOCK, digests)), calls);
        uint256 plainGas = vm.lastCallGas().used;
        (, digests, calls) = batchOf(avs, 0, responses);
        avs.submitBatch(ASKED_BLOCK, hex"00", digests, _sign(avs.batchDigest(ASKED_BLOCK, digests)), calls);
        _compare(plainGas, vm.lastCallGas().used);
        for (uint32 i = 0; i < BATCH_SIZE; i++) {
            vm.assertTrue(plain.isAnswered(i) && avs.isAnswered(i));
        }
    }

    /// @dev Averages, without the first step, which fills empty slots.
    function test_aStepOfSharedStateCostsAtMost360000Gas() public {
        Scores scores = new Scores(avs.registry(), address(this));
        uint256 askingGas;
        uint256 answeringGas;
        for (uint32 i = 0; i <= BATCH_SIZE; i++) {
            scores.halve();
            vm.roll(100 + 2 * i);
            scores.advance();
            if (i != 0) askingGas += vm.lastCallGas().used;
            vm.roll(101 + 2 * i);
            AvsBase.Question memory question = questionOf(scores, i);
            bytes memory response = abi.encode(keccak256(abi.encode(i)), question.createdBlock, 0);
            scores.answer(question, response, _signAnswer(scores, question, response));
            if (i != 0) answeringGas += vm.lastCallGas().used;
        }
        emit log_named_uint("asking", askingGas / BATCH_SIZE);
        emit log_named_uint("answering", answeringGas / BATCH_SIZE);
        vm.assertLe((askingGas + answeringGas) / BATCH_SIZE, 360_000);
    }

    function _compare(uint256 plainGas, uint256 baseGas) private {
        emit log_named_uint("without the base", plainGas);
        emit log_named_uint("with the base", baseGas);
        vm.assertLe(baseGas * 100, plainGas * 105);
    }

    function _signAnswer(AvsBase target, AvsBase.Question memory question, bytes memory response)
        private
        view
        returns (bytes memory)
    {
        return _sign(withBlockHash(target.digest(question, response), blockhash(question.createdBlock)));
    }

    function _sign(bytes32 digest) private view returns (bytes memory) {
        return abi.encode(OperatorRegistry.SignatureParams(new BN254.G1Point[](0), _key(), BN254.hashToG1(digest)));
    }

    /// @dev The public key of the secret key 1, which needs no arithmetic in G2.
    function _key() private pure returns (BN254.G2Point memory key) {
        key = BN254.negGeneratorG2();
        key.Y = [BN254.P - key.Y[0], BN254.P - key.Y[1]];
    }
}
