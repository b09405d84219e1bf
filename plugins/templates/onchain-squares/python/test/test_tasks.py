"""Tests of a question's path. They follow the types in `contract.py`, so they still pass after you change those."""

import sys
import unittest
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parent.parent / "src"))

import tasks
from abi import calldata, encode
from contract import REQUEST, RESPONSE
from errors import InvalidTrigger, Rejected

QUESTION = [4] * len(REQUEST)
ANSWER = [4] * len(RESPONSE)


class Tasks(unittest.TestCase):
    def test_a_signature_is_valid_for_one_question_of_one_contract_on_one_chain(self) -> None:
        contract = b"\7" * 20
        variants = [(1, contract, QUESTION), (1, contract, [5] * len(REQUEST)), (2, contract, QUESTION), (1, bytes(20), QUESTION)]
        self.assertEqual(len({tasks.digest(*variant, ANSWER) for variant in variants}), len(variants))

    def test_an_invalid_response_is_rejected_with_a_code(self) -> None:
        self.assertEqual(tasks.decode_response(4, encode(*ANSWER)), ANSWER)
        for payload, extension, code in [
            (encode(5, *ANSWER[1:]), b"", "wrong-task"),
            (b"", b"", "malformed"),
            (encode(*ANSWER, 0), b"", "non-canonical"),
            (encode(*ANSWER), b"\1", "malformed-extension"),
        ]:
            with self.assertRaises(Rejected) as caught:
                tasks.decode_response(4, payload, extension)
            self.assertEqual(caught.exception.code, code)

    def test_a_number_is_a_question_and_other_requests_are_refused(self) -> None:
        self.assertEqual(tasks.parse_question(b" 12\n"), 12)
        for text in [b"", b"-1", b"twelve", b"%d" % 2**256, b"9" * 5000]:
            self.assertRaises(InvalidTrigger, tasks.parse_question, text)

    def test_only_a_complete_event_creates_a_task(self) -> None:
        request = encode(*QUESTION)
        self.assertEqual(tasks.task_from_event([tasks.ASKED, encode(4)], request), (4, request))
        for topics, data in [([tasks.ASKED, encode(4)], b""), ([tasks.ASKED], request), ([encode(1), encode(4)], request)]:
            self.assertRaises(InvalidTrigger, tasks.task_from_event, topics, data)

    def test_a_certificate_goes_to_the_contract(self) -> None:
        data = tasks.answer_calldata(4, encode(*QUESTION), encode(*ANSWER), b"proof")
        self.assertEqual(data, calldata(tasks.ANSWER, QUESTION + ANSWER, b"proof"))
