// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {EcdsaStakeChecker, IECDSAStakeRegistry as IStakes} from "../checkers/EcdsaStakeChecker.sol";
import {EcdsaTableChecker, IECDSACertificateVerifier as IEcdsa} from "../checkers/EcdsaTableChecker.sol";
import {IBLSSignatureChecker as IBls, IOperatorStatus, MiddlewareChecker} from "../checkers/MiddlewareChecker.sol";
import {
    IBN254CertificateVerifier as IBn254,
    ICertificateChecker,
    TableChecker,
    TableHistory
} from "../checkers/TableChecker.sol";
import {AvsBase, AvsTest} from "../testing/AvsTest.sol";
import {Service, vm, withBlockHash} from "./Fixtures.sol";

/// @dev The base with each adapter, imported by its path of earlier releases. EigenLayer's verifiers are mocked.
contract CheckersTest is AvsTest {
    address private constant VERIFIER = address(0xE16E);

    uint96[] private signed = [70];
    uint96[] private total = [100];
    Service private avs;
    AvsBase.Question private question;

    function setUp() public {
        vm.mockCall(VERIFIER, IBn254.latestReferenceTimestamp.selector, abi.encode(1));
        vm.mockCall(VERIFIER, IBn254.getTotalStakeWeights.selector, abi.encode(total));
    }

    function test_theMiddlewareCertifiesAnAnswer() public {
        _ask(new MiddlewareChecker(IOperatorStatus(VERIFIER), IBls(VERIFIER)));
        vm.mockCall(VERIFIER, IBls.checkSignatures.selector, abi.encode(IBls.QuorumStakeTotals(signed, total), 0));
        IBls.NonSignerStakesAndSignature memory signature;
        avs.answer(question, "", abi.encode(signature));
    }

    function test_aStakeRegistryCertifiesAnAnswer() public {
        _ask(new EcdsaStakeChecker(IStakes(VERIFIER)));
        vm.mockCall(VERIFIER, IStakes.isValidSignature.selector, abi.encode(IStakes.isValidSignature.selector));
        vm.mockCall(VERIFIER, IStakes.getOperatorWeightAtBlock.selector, abi.encode(70));
        vm.mockCall(VERIFIER, IStakes.getLastCheckpointTotalWeightAtBlock.selector, abi.encode(100));
        avs.answer(question, "", abi.encode(new address[](1), new bytes[](1), question.createdBlock));
    }

    function test_anEcdsaTableCertifiesAnAnswer() public {
        bytes32 digest = _ask(new EcdsaTableChecker(IEcdsa(VERIFIER), address(1), 0));
        vm.mockCall(VERIFIER, IEcdsa.verifyCertificate.selector, abi.encode(signed, new address[](1)));
        avs.answer(question, "", abi.encode(IEcdsa.ECDSACertificate(1, digest, "")));
    }

    function test_aTableThatWasSupersededBeforeTheQuestionIsRefused() public {
        TableChecker tables = new TableChecker(IBn254(VERIFIER), address(1), 0);
        vm.mockCall(VERIFIER, IBn254.latestReferenceTimestamp.selector, abi.encode(2));
        vm.mockCall(VERIFIER, IBn254.verifyCertificate.selector, abi.encode(signed));
        IBn254.BN254Certificate memory certificate;
        certificate.messageHash = _ask(tables);
        certificate.referenceTimestamp = 1;
        vm.expectPartialRevert(TableHistory.TableSuperseded.selector);
        avs.answer(question, "", abi.encode(certificate));
        certificate.referenceTimestamp = 2;
        avs.answer(question, "", abi.encode(certificate));
    }

    function _ask(ICertificateChecker adapter) private returns (bytes32 digest) {
        avs = new Service(adapter);
        question = questionOf(avs, avs.ask(address(0), 0));
        vm.roll(question.createdBlock + 1);
        return withBlockHash(avs.digest(question, ""), blockhash(question.createdBlock));
    }
}
