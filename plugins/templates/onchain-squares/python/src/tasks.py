"""The path of a question: a transaction calls `ask`, the event `Asked` creates a task, operators sign a response, and a
transaction calls `answer`. This file makes no host calls, so its tests run without a host.
"""

from abi import WORD_BYTES, AbiError, calldata, decode, encode, fits
from contract import QUESTION, QUESTION_ADVICE, REQUEST, RESPONSE, SCHEMA
from errors import InvalidTask, InvalidTrigger, Rejected
from keccak import keccak256

ASK = f"ask({QUESTION})"
ASKED = keccak256(f"Asked(uint32,({','.join(REQUEST)}))".encode())
ANSWER = f"answer(({','.join(REQUEST)}),({','.join(RESPONSE)}),bytes)"

KEY = b"0"
"""The response key. A task has one response, so there is one key."""

MAX_DIGITS = 78
"""Those of a uint256. Parsing a long number would exhaust the fuel."""


def decode_request(request: bytes) -> list[int]:
    """Returns the fields of a task's request."""
    try:
        return decode(request, REQUEST)
    except AbiError as error:
        raise InvalidTask(f"the request is {error}") from None


def decode_response(index: int, payload: bytes, extension: bytes = b"") -> list[int]:
    """Checks any operator's response to the task `index`, and returns its fields. It has only one valid encoding."""
    try:
        response = decode(payload, RESPONSE)
    except AbiError as error:
        raise Rejected("malformed", f"the response is {error}; expected {SCHEMA}") from None
    if len(payload) != WORD_BYTES * len(RESPONSE):
        raise Rejected("non-canonical", "the response is not in its canonical encoding")
    if extension:
        raise Rejected("malformed-extension", "the extension is not decodable: no bytes expected")
    if response[0] != index:
        raise Rejected("wrong-task", f"the response is for task {response[0]}")
    return response


def digest(chain_id: int, contract: bytes, request: list[int], response: list[int]) -> bytes:
    """The same digest as the contract's function `digest`."""
    return keccak256(encode(chain_id, int.from_bytes(contract, "big")) + keccak256(encode(*request)) + encode(*response))


def parse_question(text: bytes) -> int:
    """Reads the decimal number that an administrator sent."""
    digits = text.strip()
    if not (digits.isdigit() and len(digits) <= MAX_DIGITS and fits(int(digits), QUESTION)):
        raise InvalidTrigger(QUESTION_ADVICE)
    return int(digits)


def task_from_event(topics: list[bytes], data: bytes) -> tuple[int, bytes]:
    """Returns the index and the request of the task that an `Asked` event creates."""
    invalid = InvalidTrigger("the event does not have the fields of Asked")
    if len(topics) != 2 or topics[0] != ASKED:
        raise invalid
    try:
        return decode(topics[1], ["uint32"])[0], encode(*decode(data, REQUEST))
    except AbiError:
        raise invalid from None


def answer_calldata(index: int, request: bytes, payload: bytes, proof: bytes) -> bytes:
    """Encodes the call that brings a certified response to the contract."""
    return calldata(ANSWER, decode_request(request) + decode_response(index, payload), proof)
