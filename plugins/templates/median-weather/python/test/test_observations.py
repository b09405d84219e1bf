"""Tests `median`, `majority` and `within` against Byzantine operators. They run without a host."""

import sys
import unittest
from dataclasses import dataclass
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parent.parent / "src"))

from observations import NoAgreement, decoded, median, majority, observations_hash, within


@dataclass
class Observation:
    operator_id: bytes
    stakes: list[bytes]
    value: bytes


def staked(*pairs):
    observations = [
        Observation(operator_id=number.to_bytes(32, "big"), stakes=[stake.to_bytes(32, "big")], value=str(value).encode())
        for number, (value, stake) in enumerate(pairs, 1)
    ]
    return decoded(observations, int)


class Observations(unittest.TestCase):
    def test_a_byzantine_third_can_neither_move_the_result_out_of_the_honest_range_nor_cause_an_error(self):
        for forged in [-(2**255), 0, 1002, 2**256, "garbage"]:
            self.assertIn(within(staked((1000, 17), (forged, 33), (1004, 17)), int, 40), range(1000, 1005))
            self.assertEqual(majority(staked((7, 17), (forged, 33), (7, 17)), int), 7)

    def test_values_are_weighted_by_stake_and_half_of_it_is_not_a_majority(self):
        self.assertEqual(median(staked((1, 1), (1, 1), (9, 3)), int), 9)
        self.assertRaises(NoAgreement, median, staked((1, 0)), int)
        seen = staked((1005, 1), (1000, 1))
        self.assertRaises(NoAgreement, majority, seen, int)
        self.assertRaises(NoAgreement, within, seen, int, 49)
        self.assertEqual(within(seen, int, 50), 1000)

    def test_the_hash_matches_the_rust_sdk(self):
        expected = "a11f48e531f68f24e318af11d4c5207d29cfcc086970c7efe854cc2d373da240"
        self.assertEqual(observations_hash(staked((215, 1))).hex(), expected)
