"""Tests of the ABI encoding. They need neither a host nor WebAssembly."""

import sys
import unittest
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parent.parent / "src"))

from abi import AbiError, calldata, decode, encode


class Abi(unittest.TestCase):
    def test_integers_survive_at_the_limits_of_their_types_and_are_refused_beyond_them(self) -> None:
        for kind, low, high in [("uint32", 0, 2**32 - 1), ("int16", -32768, 32767)]:
            self.assertEqual(decode(encode(low, high), [kind, kind]), [low, high])
            for value in [low - 1, high + 1]:
                self.assertRaises(AbiError, decode, encode(value), [kind])
        self.assertEqual(encode(-2), b"\xff" * 31 + b"\xfe")
        self.assertRaises(OverflowError, encode, 2**256)
        self.assertRaises(AbiError, decode, bytes(31), ["uint256"])

    def test_calldata_has_the_selector_and_pads_bytes_to_whole_words(self) -> None:
        self.assertEqual(calldata("transfer(address,uint256)", [1, 2]), bytes.fromhex("a9059cbb") + encode(1, 2))
        for length, padding in [(0, 0), (1, 31), (32, 0), (33, 31)]:
            data = b"\xab" * length
            self.assertEqual(calldata("f(uint256,bytes)", [7], data)[4:], encode(7, 64, length) + data + bytes(padding))
