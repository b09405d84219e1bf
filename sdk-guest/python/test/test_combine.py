import unittest

from eigenshift import Failure, Observed, _checks, codec, keccak256, majority, median, observations_hash, within
from eigenshift.testing import observed


class Combine(unittest.TestCase):
    def test_the_median_is_weighted_by_stake(self) -> None:
        self.assertEqual(median(observed([1, 2, 3, 4]), int), 2)
        self.assertEqual(median([*observed([1, 2]), Observed(bytes(32), [3], 9)], int), 9)
        self.assertRaises(Failure, median, [Observed(bytes(32), [], 9)], int)

    def test_half_of_the_stake_is_no_majority(self) -> None:
        self.assertEqual(majority(observed("aba"), str), "a")
        self.assertRaises(Failure, majority, observed("ab"), str)

    def test_the_tolerance_is_inclusive_and_relative_to_the_median(self) -> None:
        self.assertEqual(within(observed([-1005, -1000, 7]), int, 50), -1000)
        self.assertRaises(Failure, within, observed([-1006, -1000, 7]), int, 50)

    def test_only_canonical_observations_are_combined_and_hashed(self) -> None:
        digit = codec.decimal(0, 9)
        seen = _checks.observations(digit, observed([b"7", b"07", b"-0", b"10", b" 1", b"\xff", b""]))
        self.assertEqual(seen, observed([7]))
        self.assertEqual(observations_hash(seen, digit), keccak256(seen[0].operator_id + bytes(7) + b"\x017"))
