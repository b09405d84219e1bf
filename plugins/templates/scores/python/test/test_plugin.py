import unittest

from eigenshift import EventLog, abi, testing
from plugin import ADDRESS, AWARDED, HALVED, Plugin, Points

ALICE = b"\xaa" * 20
BOB = b"\xbb" * 20


def awarded(account: bytes, points: int) -> EventLog:
    return testing.event_log([AWARDED.topic, ADDRESS.encode(account)], abi.codec(Points).encode(points))


def scores_after(*events: EventLog) -> dict[bytes, int]:
    plugin = Plugin()
    scores = testing.memory_state(plugin)
    plugin.step(list(events), scores)
    return dict(scores.items())


class Scores(unittest.TestCase):
    def test_awards_add_up(self) -> None:
        self.assertEqual(scores_after(awarded(ALICE, 5), awarded(BOB, 1), awarded(ALICE, 2)), {ALICE: 7, BOB: 1})

    def test_halving_rounds_down_and_removes_scores_that_become_0(self) -> None:
        halved = testing.event_log([HALVED.topic])
        self.assertEqual(scores_after(awarded(ALICE, 1), awarded(BOB, 7), halved), {BOB: 3})

    def test_an_award_of_0_and_other_events_store_nothing(self) -> None:
        other = testing.event_log([abi.signature_hash("Other")])
        self.assertEqual(scores_after(awarded(ALICE, 0), other, testing.event_log([])), {})

    def test_an_event_with_the_same_signature_and_other_indexed_fields_is_skipped(self) -> None:
        topics = [AWARDED.topic, ADDRESS.encode(ALICE), abi.codec(Points).encode(1)]
        self.assertEqual(scores_after(testing.event_log(topics)), {})
