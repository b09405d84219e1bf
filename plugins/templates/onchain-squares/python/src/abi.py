"""The part of Solidity's ABI that the contract needs: integers, and one `bytes` as the last argument of a function.

For strings, arrays and the rest, install a package such as eth-abi.
"""

from keccak import keccak256

WORD_BYTES = 32


class AbiError(Exception):
    """The bytes are not an encoding of the expected types."""


def fits(value: int, kind: str) -> bool:
    """Whether a value is in the range of a type, such as `uint32` or `int16`."""
    size = 1 << int(kind.removeprefix("u").removeprefix("int"))
    return 0 <= value < size if kind.startswith("u") else -size <= 2 * value < size


def encode(*values: int) -> bytes:
    """Encodes integers like `abi.encode`. A struct of integers has the same encoding as its fields."""
    return b"".join(value.to_bytes(WORD_BYTES, "big", signed=value < 0) for value in values)


def decode(data: bytes, kinds: list[str]) -> list[int]:
    """Decodes integers like `abi.decode`. Ignores trailing bytes."""
    if len(data) < WORD_BYTES * len(kinds):
        raise AbiError(f"not decodable: {len(data)} bytes, needs {WORD_BYTES * len(kinds)}")
    values = []
    for i, kind in enumerate(kinds):
        value = int.from_bytes(data[WORD_BYTES * i : WORD_BYTES * (i + 1)], "big", signed=not kind.startswith("u"))
        if not fits(value, kind):
            raise AbiError(f"not decodable: a value is out of range for {kind}")
        values.append(value)
    return values


def calldata(signature: str, integers: list[int], data: bytes | None = None) -> bytes:
    """Encodes a call of a function that takes `integers`, and then `data` as `bytes` if it is given."""
    selector = keccak256(signature.encode())[:4]
    if data is None:
        return selector + encode(*integers)
    offset = WORD_BYTES * (len(integers) + 1)
    return selector + encode(*integers, offset, len(data)) + data + bytes(-len(data) % WORD_BYTES)
