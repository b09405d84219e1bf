import unittest

from eigenshift import http, testing
from plugin import Plugin, Request, Response

TASK = testing.task(Request(station=42), index=7)


class Weather(unittest.TestCase):
    def test_the_observation_is_the_services_temperature(self) -> None:
        with testing.Host(http={"https://api.example.org/stations/42": http.Response(200, b"215\n")}):
            self.assertEqual(Plugin().observe(TASK), 215)

    def test_an_outlier_does_not_move_the_result(self) -> None:
        self.assertEqual(Plugin().combine(TASK, testing.observed([-31, -29, 9000, -30])), [Response(7, -30)])
