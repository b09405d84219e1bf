"""The AVS's logic: square a number. This file makes no host calls, so its tests run without a host."""

from keccak import keccak256

SCHEMA = "(uint256 numberToBeSquared) -> (uint32 taskIndex, uint256 numberSquared)"
KEY = b"0"
"""The response key. A task has one response, so there is one key."""


class InvalidTask(Exception):
    """The task itself is invalid."""


class Rejected(Exception):
    """A response is invalid. `code` is machine-readable, `message` is human-readable."""

    def __init__(self, code: str, message: str) -> None:
        super().__init__(message)
        self.code, self.message = code, message


def encode(*values: int) -> bytes:
    """Encodes unsigned integers like `abi.encode` in Solidity: each as a big-endian word of 32 bytes."""
    return b"".join(value.to_bytes(32, "big") for value in values)


def decode(data: bytes, *bits: int) -> list[int]:
    """Decodes unsigned integers of the given bit widths. Ignores trailing bytes."""
    if len(data) < 32 * len(bits):
        raise ValueError(f"not decodable: {len(data)} bytes, needs {32 * len(bits)}")
    values = [int.from_bytes(data[32 * i : 32 * i + 32], "big") for i in range(len(bits))]
    if any(value >> size for value, size in zip(values, bits, strict=True)):
        raise ValueError("not decodable: a value is too large for its type")
    return values


def decode_request(request: bytes) -> int:
    """Returns the number in a task's request."""
    try:
        return decode(request, 256)[0]
    except ValueError as error:
        raise InvalidTask(f"the request is {error}") from None


def decode_response(payload: bytes) -> int:
    """Returns the task index in a response. Each response has only one valid encoding."""
    try:
        index, _ = decode(payload, 32, 256)
    except ValueError as error:
        raise Rejected("malformed", str(error)) from None
    if len(payload) != 64:
        raise Rejected("non-canonical", "not in its canonical encoding")
    return index


def answer(index: int, request: bytes) -> bytes:
    """Returns the response to a task."""
    number = decode_request(request)
    squared = number * number
    # An int can be larger than the contract's type.
    if squared >> 256:
        raise InvalidTask(f"the square of {number} exceeds uint256")
    return encode(index, squared)


def check(index: int, request: bytes, payload: bytes, extension: bytes) -> bytes:
    """Checks the response of any operator and returns its digest."""
    try:
        decode_request(request)
    except InvalidTask as error:
        raise Rejected("invalid-task", str(error)) from None
    try:
        response_index = decode_response(payload)
    except Rejected as error:
        expected = f"; expected {SCHEMA}" if error.code == "malformed" else ""
        raise Rejected(error.code, f"the response is {error}{expected}") from None
    if extension:
        raise Rejected("malformed-extension", "the extension is not decodable: no bytes expected")
    if response_index != index:
        raise Rejected("wrong-task", f"the response is for task {response_index}")
    return keccak256(payload)
