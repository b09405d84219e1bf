import unittest

from bindings import Request, Response
from eigenshift import InvalidTask, testing
from plugin import Plugin


class Squares(unittest.TestCase):
    def test_the_response_is_the_square(self) -> None:
        self.assertEqual(Plugin().respond(Request(12), testing.CONTEXT), Response(144))

    def test_a_square_beyond_uint256_makes_the_task_invalid(self) -> None:
        with self.assertRaises(InvalidTask):
            Plugin().respond(Request(2**128), testing.CONTEXT)
