"""Solidity's ABI for annotated Python types, on top of eth-abi.

| Solidity | Python |
|---|---|
| `bool`, `string`, `bytes` | `bool`, `str`, `bytes` |
| `uint64`, `int24`, ... | `Annotated[int, "uint64"]`; a plain `int` is a `uint256` |
| `address`, `bytes32`, ... | `Annotated[bytes, "address"]` |
| `T[]`, `T[3]` | `list[T]`, `Annotated[list[T], 3]` |
| a struct | a dataclass, or `tuple[A, B]` |

Create codecs, events and functions at module or class level: that work is done during the build, and costs no fuel.
"""

import dataclasses
import re
from collections.abc import Callable, Sequence
from itertools import accumulate
from typing import Annotated, Any, Generic, NoReturn, TypeVar, get_args, get_origin, get_type_hints, overload

from . import _eth_abi, _lossy
from .codec import Codec
from .errors import Malformed
from .keccak import keccak256
from .records import EventLog

T = TypeVar("T")

Address = Annotated[bytes, "address"]
Bytes32 = Annotated[bytes, "bytes32"]
Uint32 = Annotated[int, "uint32"]
Uint64 = Annotated[int, "uint64"]
Uint256 = Annotated[int, "uint256"]

_PLAIN: dict[object, str] = {bool: "bool", str: "string", bytes: "bytes", int: "uint256"}
_BYTES = (bytes, bytearray)


def _identity(value: object) -> object:
    return value


@dataclasses.dataclass
class _Words:
    """Encodes a value of one word, or a struct of them, without eth-abi, which needs many times the fuel.

    A step of shared state does this thousands of times. `unpack` gets exactly `size` bytes.
    """

    pack: Callable[[Any], bytes]
    unpack: Callable[[bytes], Any]
    size: int = 32


@dataclasses.dataclass
class _Shape:
    """A type's name in signatures and in eth-abi, and the conversions of its values to and from eth-abi's."""

    name: str
    wire: str
    lower: Callable[[Any], Any] = _identity
    lift: Callable[[Any], Any] = _identity
    words: _Words | None = None
    layout: _lossy.Layout = dataclasses.field(default_factory=lambda: _lossy.BYTES)

    def __post_init__(self) -> None:
        if self.words:
            self.layout = _lossy.words(self.words.size, self.words.unpack)


def _refuse(name: str) -> NoReturn:
    raise Malformed(f"not decodable: a word is not a valid {name}")


def _integer(name: str, bits: int, path: str) -> _Shape:
    low = 0 if name.startswith("u") else -(1 << bits - 1)
    end = low + (1 << bits)

    def lower(value: object) -> int:
        if not isinstance(value, int) or isinstance(value, bool) or not low <= value < end:
            raise Malformed(f"{path} is not in the range of {name}")
        return value

    def unpack(word: bytes) -> int:
        value = int.from_bytes(word, "big", signed=low < 0)
        return value if low <= value < end else _refuse(name)

    words = _Words(lambda value: lower(value).to_bytes(32, "big", signed=low < 0), unpack)
    return _Shape(name, name, lower, words=words)


def _sized(value: object, size: int, path: str) -> bytes:
    # eth-abi would pad a short value.
    if not isinstance(value, _BYTES) or len(value) != size:
        raise Malformed(f"{path} must be {size} bytes")
    return bytes(value)


def _padded(name: str, start: int, end: int, path: str) -> _Words:
    """Bytes at `start:end` of a word that is otherwise zero."""
    before = bytes(start)
    after = bytes(32 - end)
    return _Words(
        lambda value: before + _sized(value, end - start, path) + after,
        lambda word: bytes(word[start:end]) if word[:start] == before and word[end:] == after else _refuse(name),
    )


def _pack_bool(value: object) -> bytes:
    if not isinstance(value, bool):
        raise Malformed("not encodable: expected a bool")
    return value.to_bytes(32, "big")


def _unpack_bool(word: bytes) -> bool:
    value = int.from_bytes(word, "big")
    return value == 1 if value <= 1 else _refuse("bool")


def _joined(parts: list[_Shape], split: Callable[[Any], Sequence[Any]], join: Callable[[Any], Any]) -> _Words | None:
    words = [part.words for part in parts if part.words]
    if not words or len(words) < len(parts):
        return None
    ends = list(accumulate(part.size for part in words))
    spans = [(part.unpack, slice(end - part.size, end)) for part, end in zip(words, ends, strict=True)]
    return _Words(
        lambda value: b"".join([part.pack(field) for part, field in zip(words, split(value), strict=True)]),
        lambda data: join([unpack(data[span]) for unpack, span in spans]),
        ends[-1],
    )


def _tuple(parts: list[_Shape], split: Callable[[Any], Sequence[Any]], join: Callable[[list[Any]], Any]) -> _Shape:
    return _Shape(
        f"({','.join(part.name for part in parts)})",
        f"({','.join(part.wire for part in parts)})",
        lambda value: [part.lower(field) for part, field in zip(parts, split(value), strict=True)],
        lambda fields: join([part.lift(field) for part, field in zip(parts, fields, strict=True)]),
        _joined(parts, split, join),
        _lossy.struct([part.layout for part in parts], join),
    )


def _struct(kind: type[Any]) -> _Shape:
    hints = get_type_hints(kind, include_extras=True)
    names = [field.name for field in dataclasses.fields(kind)]
    return _tuple(
        [_shape(hints[name], f"{kind.__name__}.{name}") for name in names],
        lambda value: [getattr(value, name) for name in names],
        lambda fields: kind(**dict(zip(names, fields, strict=True))),
    )


def _shape(kind: object, path: str = "a value") -> _Shape:
    detail = ""
    if get_origin(kind) is Annotated:
        detail = str(get_args(kind)[1])
        kind = get_args(kind)[0]
    plain = _PLAIN.get(kind, "")
    if get_origin(kind) is list:
        item = _shape(get_args(kind)[0], f"{path}[]")
        return _Shape(
            f"{item.name}[{detail}]",
            f"{item.wire}[{detail}]",
            lambda items: list(map(item.lower, items)),
            lambda items: list(map(item.lift, items)),
            layout=_lossy.array(item.layout, detail),
        )
    if get_origin(kind) is tuple:
        return _tuple([_shape(part, path) for part in get_args(kind)], tuple, tuple)
    if isinstance(kind, type) and dataclasses.is_dataclass(kind):
        return _struct(kind)
    name = detail or plain
    if kind is int and (bits := re.fullmatch(r"u?int(\d+)", name)):
        return _integer(name, int(bits[1]), path)
    if kind is bytes and (size := re.fullmatch(r"bytes(\d+)", name)):
        length = int(size[1])
        words = _padded(name, 0, length, path) if length <= 32 else None
        return _Shape(name, name, lambda value: _sized(value, length, path), words=words)
    if kind is bytes and name == "address":
        # The same encoding, without eth-abi's detour through hexadecimal text.
        return _Shape(
            name,
            "uint160",
            lambda value: int.from_bytes(_sized(value, 20, path), "big"),
            lambda number: number.to_bytes(20, "big"),
            _padded(name, 12, 32, path),
        )
    if kind is bool and name == plain:
        return _Shape(name, name, words=_Words(_pack_bool, _unpack_bool))
    if plain and name == plain:
        return _Shape(name, name, layout=_lossy.STRING if kind is str else _lossy.BYTES)
    raise TypeError(f"{path} has no Solidity type; the documentation of eigenshift.abi lists the annotations")


def _prefer(words: _Words | None, general: Codec[T]) -> Codec[T]:
    if words is None:
        return general
    return Codec(words.pack, lambda data: words.unpack(data) if len(data) == words.size else general.decode(data))


def parameters(*kinds: object) -> Codec[tuple[Any, ...]]:
    """`abi.encode(a, b, ...)`: arguments or return values. Decoding ignores trailing bytes."""
    if not kinds:
        return Codec(lambda _: b"", lambda _: ())
    shape = _tuple([_shape(kind) for kind in kinds], tuple, tuple)
    wire = _eth_abi.parameters(shape.wire)
    return _prefer(
        shape.words,
        Codec(lambda values: wire.encode(shape.lower(values)), lambda data: shape.lift(wire.decode(data))),
    )


@overload
def codec(kind: type[T]) -> Codec[T]: ...


# For a type checker, an `Annotated` such as `Address` is not a `type`.
@overload
def codec(kind: object) -> Codec[Any]: ...


def codec(kind: object) -> Codec[Any]:
    """`abi.encode(value)`. A value that does not fit its type raises `Malformed`, and is never truncated."""
    single = parameters(kind)
    general: Codec[Any] = Codec(lambda value: single.encode((value,)), lambda data: single.decode(data)[0])
    return _prefer(_shape(kind).words, general)


def signature_hash(name: str, *kinds: object) -> bytes:
    """An event's first topic. For a function or an error, the first four bytes are the selector."""
    return keccak256(f"{name}({','.join(_shape(kind).name for kind in kinds)})".encode())


@dataclasses.dataclass(frozen=True)
class Indexed:
    """An indexed field of an event. For a string, `bytes`, list or struct, a log has only the hash, in 32 bytes."""

    kind: object


def _topic_reader(kind: object) -> Callable[[bytes], Any]:
    shape = _shape(kind)
    return shape.words.unpack if shape.words and not shape.name.startswith("(") else bytes


class Event:
    """A contract's event: `Event("Deposit", Indexed(Address), Uint256)`. `topic` is the hash of its signature.

    It decodes logs by the same rules as the other languages' SDKs, in time and memory that are linear in their size.
    """

    def __init__(self, name: str, *kinds: object) -> None:
        self.topic = signature_hash(name, *(kind.kind if isinstance(kind, Indexed) else kind for kind in kinds))
        self._indexed = [(at, _topic_reader(kind.kind)) for at, kind in enumerate(kinds) if isinstance(kind, Indexed)]
        self._data = _lossy.struct([_shape(kind).layout for kind in kinds if not isinstance(kind, Indexed)], _identity)

    def decode(self, log: EventLog) -> tuple[Any, ...] | None:
        """Returns the fields, or `None` if the log is another event or is malformed. Invalid UTF-8 becomes U+FFFD.

        An event without fields gives `()`, so compare the result with `None`.
        """
        # ERC-20 and ERC-721 give `Transfer` the same signature, and differ in the number of topics.
        if len(log.topics) != 1 + len(self._indexed) or log.topics[0] != self.topic:
            return None
        try:
            fields: list[Any] = self._data.read(_lossy.Input(log.data), 0)
            for (at, read), topic in zip(self._indexed, log.topics[1:], strict=True):
                fields.insert(at, read(topic))
        except Malformed:
            return None
        return tuple(fields)


class Function(Generic[T]):
    """A contract's function: `Function("balanceOf", Address, returns=codec(int))`."""

    def __init__(self, name: str, *kinds: object, returns: Codec[T]) -> None:
        self.selector = signature_hash(name, *kinds)[:4]
        self.arguments = parameters(*kinds)
        self.returns = returns

    def calldata(self, *arguments: object) -> bytes:
        return self.selector + self.arguments.encode(arguments)
