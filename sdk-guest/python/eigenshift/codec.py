"""Encodings of requests, responses and observations. `abi.codec` adds Solidity's."""

import json
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Generic, TypeVar

from .errors import Malformed, NonCanonical

T = TypeVar("T")


@dataclass(frozen=True)
class Codec(Generic[T]):
    """Both functions raise `Malformed`. `decode` gets untrusted bytes, and must raise nothing else."""

    encode: Callable[[T], bytes]
    decode: Callable[[bytes], T]

    def decode_canonical(self, data: bytes) -> T:
        """Accepts only what `encode` returns, so that equal values have equal bytes."""
        value = self.decode(data)
        if self.encode(value) != data:
            raise NonCanonical("not in its canonical encoding")
        return value


def decimal(low: int, high: int) -> Codec[int]:
    """An integer from `low` to `high`, inclusive, as human-readable text."""
    expected = f"expected an integer from {low} to {high}"

    def checked(value: int) -> int:
        if type(value) is not int or not low <= value <= high:
            raise Malformed(expected)
        return value

    def decode(data: bytes) -> int:
        try:
            return checked(int(data))
        except ValueError:
            raise Malformed(f"not decodable: {expected}") from None

    return Codec(lambda value: b"%d" % checked(value), decode)


def _to_json(value: object) -> bytes:
    try:
        return json.dumps(value, ensure_ascii=False, allow_nan=False, separators=(",", ":"), sort_keys=True).encode()
    except (TypeError, ValueError, RecursionError) as error:
        raise Malformed(f"not encodable as JSON: {error}") from None


def _from_json(data: bytes) -> object:
    try:
        return json.loads(data.decode())
    except (ValueError, RecursionError) as error:
        raise Malformed(f"not decodable as JSON: {error}") from None


RAW: Codec[bytes] = Codec(bytes, bytes)

JSON: Codec[Any] = Codec(_to_json, _from_json)
"""Any JSON value, without spaces and with sorted keys. Check the shape of a decoded value before you use it."""
