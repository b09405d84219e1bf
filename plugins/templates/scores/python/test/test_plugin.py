import unittest

from eigenshift import EventLog, abi, testing
from plugin import ADDRESS, AWARDED, AWARDED_DATA, HALVED, Plugin

ALICE = b"\xaa" * 20
BOB = b"\xbb" * 20


def awarded(account: bytes, points: int) -> EventLog:
    return testing.event_log([AWARDED, ADDRESS.encode(account)], AWARDED_DATA.encode((points,)))


def scores_after(*events: EventLog) -> dict[bytes, int]:
    plugin = Plugin()
    scores = testing.memory_state(plugin)
    plugin.step(list(events), scores)
    return dict(scores.items())


class Scores(unittest.TestCase):
    def test_awards_add_up(self) -> None:
        self.assertEqual(scores_after(awarded(ALICE, 5), awarded(BOB, 1), awarded(ALICE, 2)), {ALICE: 7, BOB: 1})

    def test_halving_rounds_down_and_removes_scores_that_become_0(self) -> None:
        self.assertEqual(scores_after(awarded(ALICE, 1), awarded(BOB, 7), testing.event_log([HALVED])), {BOB: 3})

    def test_an_award_of_0_and_other_events_store_nothing(self) -> None:
        other = testing.event_log([abi.signature_hash("Other")])
        self.assertEqual(scores_after(awarded(ALICE, 0), other, testing.event_log([])), {})
