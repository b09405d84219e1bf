import unittest

from eigenshift import InvalidTask, Rejection, testing
from plugin import Plugin, Response


class Squaring(unittest.TestCase):
    def test_the_response_has_the_square_and_the_tasks_index(self) -> None:
        self.assertEqual(Plugin().on_task_request(testing.task(12, index=7)), [Response(7, 144)])

    def test_a_square_beyond_uint256_makes_the_task_invalid(self) -> None:
        with self.assertRaises(InvalidTask):
            Plugin().on_task_request(testing.task(2**128))

    def test_a_response_to_another_task_is_rejected(self) -> None:
        with self.assertRaises(Rejection):
            testing.sign(Plugin(), testing.task(12, index=7), [Response(8, 144)])
