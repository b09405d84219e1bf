import unittest

from bindings import Request, Response
from eigenshift import Failure, InvalidTask, http, testing
from plugin import SERVICE_URL, Plugin


def observe(status: int, body: bytes) -> int:
    with testing.Host(secrets={"api-key": b"test"}, http={f"{SERVICE_URL}/stations/42": http.Response(status, body)}):
        return Plugin().observe(Request(42), testing.CONTEXT)


class Weather(unittest.TestCase):
    def test_the_observation_is_the_services_temperature(self) -> None:
        self.assertEqual(observe(200, b'{"tenths":215}'), 215)

    def test_an_unknown_station_makes_the_task_invalid(self) -> None:
        self.assertRaises(InvalidTask, observe, 404, b"")

    def test_an_unexpected_reply_is_an_error_and_not_a_trap(self) -> None:
        for body in [b"<html>", b"[]", b'{"tenths":21.5}']:
            self.assertRaises(Failure, observe, 200, body)

    def test_an_outlier_does_not_move_the_result(self) -> None:
        seen = testing.observed([-31, -29, 9000, -30])
        self.assertEqual(Plugin().combine(Request(42), seen, testing.CONTEXT), Response(-30))
