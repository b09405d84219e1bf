"""Reads ABI data by the rules for events, which all four SDKs share. eth-abi refuses bad text and missing padding."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any

from .errors import Malformed

# Limits the values' canonical encoding to this multiple of the data. Missing padding stays below it.
MAX_EXPANSION = 2


class Input:
    """Counts what is read. Otherwise many offsets could point at one large value, and fill the memory."""

    def __init__(self, data: bytes) -> None:
        self.data = data
        self.budget = MAX_EXPANSION * len(data)

    def take(self, start: int, length: int) -> bytes:
        self.budget -= length + -length % 32
        if self.budget < 0 or start + length > len(self.data):
            raise Malformed("not decodable: the data is too short")
        return self.data[start : start + length]

    def size(self, start: int) -> int:
        """Reads an offset or a length."""
        return int.from_bytes(self.take(start, 32), "big")


@dataclass
class Layout:
    """`size` is 0 for a dynamic type."""

    size: int
    read: Callable[[Input, int], Any]


def _items(source: Input, start: int, items: Iterable[Layout]) -> list[Any]:
    values: list[Any] = []
    head = start
    for item in items:
        values.append(item.read(source, head if item.size else start + source.size(head)))
        head += item.size or 32
    return values


def words(size: int, unpack: Callable[[bytes], Any]) -> Layout:
    return Layout(size, lambda source, start: unpack(source.take(start, size)))


def struct(parts: list[Layout], join: Callable[[list[Any]], Any]) -> Layout:
    size = sum(part.size for part in parts) if all(part.size for part in parts) else 0
    return Layout(size, lambda source, start: join(_items(source, start, parts)))


def array(item: Layout, count: str) -> Layout:
    """`count` is empty for `T[]`."""
    if count:
        length = int(count)
        return Layout(length * item.size, lambda source, start: _items(source, start, (item for _ in range(length))))
    return Layout(0, lambda source, start: _items(source, start + 32, (item for _ in range(source.size(start)))))


BYTES = Layout(0, lambda source, start: bytes(source.take(start + 32, source.size(start))))
STRING = Layout(0, lambda source, start: BYTES.read(source, start).decode(errors="replace"))
