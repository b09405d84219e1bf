"""Tests of the service's replies and the operators' observations. They run without a host."""

import sys
import unittest
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parent.parent / "src"))

from contract import observation, tenths


class Contract(unittest.TestCase):
    def test_the_observation_of_an_honest_operator_is_never_skipped(self) -> None:
        for value in [-32768, -31, 0, 215, 32767]:
            self.assertEqual(tenths(observation(b'{"station":42,"tenths":%d}' % value)), value)

    def test_a_reply_without_an_int16_is_refused(self) -> None:
        for value in [b'"215"', b"true", b"21.5", b"32768"]:
            self.assertRaises(ValueError, observation, b'{"tenths":%s}' % value)
        for reply in [b"", b"\xff", b"null", b"215", b"{}"]:
            self.assertRaises(ValueError, observation, reply)

    def test_an_observation_has_only_one_valid_encoding(self) -> None:
        for text in [b"", b"warm", b"007", b"-0", b"+1", b" 1", b"1_0", b"32768"]:
            self.assertRaises(ValueError, tenths, text)
