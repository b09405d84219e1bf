import unittest

from bindings import Claim, Leg, Verdict
from eigenshift import Failure, InvalidTask, http, testing
from plugin import Plugin

SERVICE = "http://127.0.0.1:8700"


def respond(replies: dict[str, bytes]) -> Verdict:
    routes = {f"{SERVICE}/flights/{flight}": http.Response(200, body) for flight, body in replies.items()}
    with testing.Host(config={"service": SERVICE}, secrets={"api-key": b"test"}, http=routes):
        return Plugin().respond(Claim(bytes(20), "P-1", [Leg(flight, 0) for flight in replies]), testing.CONTEXT)


class Flights(unittest.TestCase):
    def test_a_cancelled_flight_is_one_day_late(self) -> None:
        verdict = respond({"LH400": b'{"arrival":{"delay":135},"note":"fog"}', "CX1": b'{"arrival":null}'})
        self.assertEqual(verdict, Verdict([135, 1440], "fog"))

    def test_an_invalid_flight_number_makes_the_task_invalid(self) -> None:
        self.assertRaises(InvalidTask, respond, {"LH 400/1": b"{}"})

    def test_an_unexpected_reply_is_an_error_and_not_a_trap(self) -> None:
        for body in [b"[]", b'{"arrival":{}}', b'{"arrival":{"delay":-1}}', b'{"arrival":7}', b'{"note":7}']:
            with self.assertRaises(Failure):
                Plugin.schema.response.encode(respond({"LH400": body}))
