import json
import unittest
from pathlib import Path
from typing import Annotated

from eigenshift import abi, keccak256, testing
from eigenshift.abi import Address, Indexed

CASES = json.loads((Path(__file__).parents[2] / "testdata/events.json").read_bytes())["cases"]

Uint16 = Annotated[int, "uint16"]
EVENTS: dict[str, tuple[str, list[object]]] = {
    "erc20": ("Transfer", [Indexed(Address), Indexed(Address), int]),
    "erc721": ("Transfer", [Indexed(Address), Indexed(Address), Indexed(int)]),
    "ping": ("Ping", []),
    "memo": ("Memo", [Indexed(Address), str, abi.Uint64]),
    "words": ("Words", [Indexed(Annotated[int, "int24"]), bool, Annotated[bytes, "bytes4"], Annotated[int, "uint128"]]),
    "batch": ("Batch", [Indexed(str), list[tuple[str, Uint16]], Annotated[list[bytes], 2]]),
    "grid": ("Grid", [list[list[Annotated[list[Uint16], 2]]]]),
}


def from_notation(items: str) -> bytes:
    def digits(item: str) -> str:
        return {"=": item[1:], "<": item[1:].ljust(64, "0")}.get(item[0], item.rjust(64, "0"))

    return bytes.fromhex("".join(map(digits, items.split())))


def decoded_kind(kind: object) -> object:
    if not isinstance(kind, Indexed):
        return kind
    return abi.Bytes32 if kind.kind is str else kind.kind


class Events(unittest.TestCase):
    def test_events_decode_as_in_the_other_languages(self) -> None:
        for case in CASES:
            with self.subTest(case["name"]):
                name, kinds = EVENTS[case["event"]]
                topics = [keccak256(case["signature"].encode())] if case["signature"] else []
                topics += map(from_notation, case["topics"].split())
                fields = abi.Event(name, *kinds).decode(testing.event_log(topics, from_notation(case["data"])))
                encoded = None if fields is None else abi.parameters(*map(decoded_kind, kinds)).encode(fields)
                self.assertEqual(encoded, None if case["fields"] is None else from_notation(case["fields"]))
