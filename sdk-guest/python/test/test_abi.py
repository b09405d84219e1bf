import random
import unittest
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Annotated, Any

from eigenshift import Malformed, abi, keccak256
from eigenshift.codec import Codec


@dataclass
class Mixed:
    small: Annotated[int, "int24"]
    owner: abi.Address
    tag: Annotated[bytes, "bytes3"]
    names: Annotated[list[str], 2]
    rows: list[list[tuple[bool, bytes]]]


MIXED = abi.codec(Mixed)
VALUE = Mixed(-(2**23), bytes(range(20)), b"abc", ["", "é"], [[], [(True, b""), (False, bytes(33))], []])


def words(*values: int) -> bytes:
    return b"".join(value.to_bytes(32, "big") for value in values)


class Abi(unittest.TestCase):
    def test_nested_and_empty_values_round_trip(self) -> None:
        self.assertEqual(MIXED.decode_canonical(MIXED.encode(VALUE)), VALUE)

    def test_an_empty_string_has_no_data_word(self) -> None:
        self.assertEqual(abi.codec(str).encode(""), words(32, 0))

    def test_a_value_that_does_not_fit_is_neither_truncated_nor_padded(self) -> None:
        for field, value in [
            ("small", 2**23),
            ("small", True),
            ("small", 1.0),
            ("owner", bytes(19)),
            ("tag", b"ab"),
            ("names", ["a"]),
            ("names", ["a", "\ud800"]),
        ]:
            with self.subTest(field), self.assertRaises(Malformed):
                MIXED.encode(replace(VALUE, **{field: value}))

    def test_corrupt_bytes_raise_only_malformed(self) -> None:
        generator = random.Random(1)
        valid = MIXED.encode(VALUE)
        for position in range(len(valid)):
            with suppress(Malformed):
                MIXED.decode_canonical(valid[:position] + generator.randbytes(1) + valid[position + 1 :])
            self.assertRaises(Malformed, MIXED.decode, valid[:position])

    def test_shared_offsets_cannot_multiply_the_work(self) -> None:
        self.assertRaises(Malformed, abi.codec(list[list[int]]).decode, words(32, 2, 64, 64, 1, 7))

    def test_keccak256_returns_the_known_hashes_also_when_the_padding_fills_a_block(self) -> None:
        for length, digest in [
            (0, "c5d2460186f7233c927e7db2dcc703c0e500b653ca82273b7bfad8045d85a470"),
            (135, "cbdfd9dee5faad3818d6b06f95a219fd290b0e1706f6a82e5a595b9ce9faca62"),
            (136, "7ce759f1ab7f9ce437719970c26b0a66ff11fe3e38e17df89cf5d29c7d7f807e"),
            (272, "8e2476e65823b24d96ebe239f2c1534cdf763e689e2410c3b1cb0c74e6177bfc"),
        ]:
            self.assertEqual(keccak256(bytes(i % 251 for i in range(length))).hex(), digest, length)

    def test_values_of_one_word_and_tuples_of_them_agree_with_eth_abi_on_valid_and_invalid_words(self) -> None:
        nested = tuple[Annotated[int, "int16"], tuple[abi.Address]]
        integers = [Annotated[int, name] for name in ["uint8", "uint256", "int24", "int256"]]
        kinds: list[Any] = [*integers, bool, abi.Address, Annotated[bytes, "bytes3"], abi.Bytes32, nested]
        powers = [1 << bit for bit in [0, 1, 7, 8, 15, 23, 160, 232, 255]]
        edges = [edge % 2**256 for power in powers for edge in [power - 1, power, -power, -power - 1]]
        for kind in kinds:
            direct: Codec[Any] = abi.codec(kind)
            # Arrays always go through eth-abi, and one of length 1 has the encoding of its item.
            general: Codec[Any] = abi.codec(Annotated[list[kind], 1])
            for edge in edges:
                data = words(edge, edge) if kind is nested else words(edge)
                try:
                    (value,) = general.decode(data)
                except Malformed:
                    self.assertRaises(Malformed, direct.decode, data)
                else:
                    self.assertEqual((direct.decode(data), direct.encode(value)), (value, data))
