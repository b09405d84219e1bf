"""The map that all operators share. `onchain.SharedState.step` gets it."""

from collections.abc import Iterator, Sequence
from typing import Generic, Protocol, TypeVar

from .codec import Codec
from .errors import Failure, HostError, Malformed, StateFull

KeyT = TypeVar("KeyT")
ValueT = TypeVar("ValueT")
T = TypeVar("T")

MAX_PAGE_ENTRIES = 1000


class Store(Protocol):
    """The host's side of the map. The methods raise the results of `store_error`."""

    def get(self, key: bytes) -> bytes | None: ...
    def set(self, key: bytes, value: bytes | None) -> None: ...
    def scan(self, start: bytes, limit: int) -> Sequence[tuple[bytes, bytes]]: ...


def store_error(name: str) -> Failure:
    if name == "FULL":
        return StateFull("the shared state is full: raise `bytes` under [state] in avs.toml, or remove entries")
    if name == "INVALID":
        return HostError("a key of the shared state may have at most 256 bytes, and a value 16,384: store less")
    return HostError("no access to the shared state: list `state` in the imports of avs.toml, and use it in step")


def _decode(codec: Codec[T], data: bytes, key: bytes) -> T:
    try:
        return codec.decode_canonical(data)
    except Malformed as error:
        fix = "declare the types that wrote it, or reset the state"
        raise Malformed(f"the shared state's entry 0x{key.hex()} has another type: {fix} ({error})") from None


class StateMap(Generic[KeyT, ValueT]):
    """Like a `dict` without `len`. It stores encoded keys and values: after changing a value, assign it again.

    Reading an entry of another type raises `Malformed`.
    """

    def __init__(self, key: Codec[KeyT], value: Codec[ValueT], store: Store) -> None:
        self._key = key
        self._value = value
        self._store = store
        self._writes = 0
        self._last_written = b""

    def get(self, key: KeyT, default: T = None) -> ValueT | T:
        encoded = self._key.encode(key)
        data = self._store.get(encoded)
        return default if data is None else _decode(self._value, data, encoded)

    def __getitem__(self, key: KeyT) -> ValueT:
        value = self.get(key)
        if value is None:
            raise KeyError(key)
        return value

    def __contains__(self, key: KeyT) -> bool:
        return self.get(key) is not None

    def __setitem__(self, key: KeyT, value: ValueT) -> None:
        """May raise `StateFull`, which leaves the map unchanged."""
        self._write(self._key.encode(key), self._value.encode(value))

    def __delitem__(self, key: KeyT) -> None:
        """Succeeds if the key does not exist."""
        self._write(self._key.encode(key), None)

    def _write(self, key: bytes, value: bytes | None) -> None:
        self._store.set(key, value)
        self._writes += 1
        self._last_written = key

    def __iter__(self) -> Iterator[KeyT]:
        return (key for key, _ in self.items())

    def items(self) -> Iterator[tuple[KeyT, ValueT]]:
        """In the bytewise order of the encoded keys. The loop may change the map, and sees changes to later keys."""
        start = b""
        limit = MAX_PAGE_ENTRIES
        while page := self._store.scan(start, limit):
            used = 0
            for key, value in page:
                before = self._writes
                yield _decode(self._key, key, key), _decode(self._value, value, key)
                used += 1
                # Unless the loop wrote only this entry, the rest of the page may be stale.
                writes = self._writes - before
                if writes > 1 or (writes == 1 and self._last_written != key):
                    break
            start = page[used - 1][0] + b"\0"
            # A loop that keeps discarding pages must not pay for full ones.
            limit = min(2 * used, MAX_PAGE_ENTRIES)
