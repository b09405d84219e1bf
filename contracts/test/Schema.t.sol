// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {AvsBase, ICertificateChecker} from "../avs/AvsBase.sol";
import {FeesKit, PaidService} from "./FeesFixtures.sol";
import {vm} from "./Fixtures.sol";

contract TypedService is PaidService {
    bytes32 private _hash;

    constructor(ICertificateChecker checker, address owner_) PaidService(checker, owner_) {}

    /// @dev Stands for the upgrade of a proxy.
    function upgrade(bytes32 hash) external {
        _hash = hash;
    }

    function avsSchemaHash() public view override returns (bytes32) {
        return _hash;
    }
}

contract SchemaTest is FeesKit {
    bytes32[3] private _hashes = [bytes32(0), keccak256("old"), keccak256("new")];
    TypedService private _typed = new TypedService(checker, OWNER);

    function setUp() public {
        avs = _typed;
    }

    function test_anAnswerNeedsTheSameSchemaInQuestionPluginAndContract() public {
        for (uint256 i = 0; i < 27; i++) {
            _typed.upgrade(_hashes[i % 3]);
            AvsBase.Question memory question = questionOf(avs, _ask(PAYER, 1 ether, 0));
            _typed.upgrade(_hashes[i / 3 % 3]);
            bytes memory proof = certify(avs.digest(question, ""), question.createdBlock, 100);
            _typed.upgrade(_hashes[i / 9]);
            (, bool isCurrent,) = avs.avsSchemaOf(question.index);
            vm.assertTrue(isCurrent == (i / 9 == i % 3 || i / 9 == 0));
            bool isAccepted = _send(SENDER, abi.encodeCall(AvsBase.answer, (question, "", proof)), 1e6);
            vm.assertTrue(isAccepted == (i % 13 == 0));
        }
    }

    function test_withoutAHashTheDigestCoversTheWholeHashOfTheQuestion() public {
        AvsBase.Question memory question = questionOf(avs, _ask(PAYER, 1 ether, 0));
        bytes32 expected = keccak256(abi.encode(block.chainid, avs, keccak256(abi.encode(question)), keccak256("")));
        vm.assertTrue(avs.digest(question, "") == expected);
    }

    function test_aQuestionOfAnotherSchemaIsNamedAndItsFeeCanBeReclaimed() public {
        _typed.upgrade(_hashes[1]);
        AvsBase.Question memory question = questionOf(avs, _ask(PAYER, 1 ether, 0));
        _typed.upgrade(_hashes[2]);
        vm.expectPartialRevert(AvsBase.AskedUnderOtherSchema.selector);
        answer(avs, 0, "", 100);
        vm.warp(question.deadline + 1);
        avs.reclaim(question);
        vm.assertEq(PAYER.balance, 1 ether);
    }
}
