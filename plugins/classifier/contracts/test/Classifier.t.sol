// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.28;

import {AvsTest} from "eigenshift/testing/AvsTest.sol";
import {Classifier} from "../Classifier.sol";

contract ClassifierTest is AvsTest {
    Classifier private avs = new Classifier(checker);
    string[] private labels = ["refund", "delivery"];

    function test_onlyALabelOfTheQuestionIsStored() public {
        uint32 id = avs.classify("Where is my parcel?", labels);
        cheats.expectRevert(abi.encodeWithSelector(Classifier.UnknownLabel.selector));
        answer(avs, id, abi.encode(Classifier.Response("other")), 100);
        answer(avs, id, abi.encode(Classifier.Response("delivery")), 67);
        assert(keccak256(bytes(avs.labelOf(id))) == keccak256("delivery"));
    }

    function test_anEmptyLabelSettlesTheQuestion() public {
        uint32 id = avs.classify("Hello", labels);
        answer(avs, id, abi.encode(Classifier.Response("")), 67);
        assert(avs.isAnswered(id));
    }

    function test_thePromptIsBounded() public {
        cheats.expectRevert(abi.encodeWithSelector(Classifier.TextTooLong.selector));
        avs.classify(new string(4097), labels);
        labels.push(new string(32));
        cheats.expectRevert(abi.encodeWithSelector(Classifier.InvalidLabels.selector));
        avs.classify("Hello", labels);
    }
}
