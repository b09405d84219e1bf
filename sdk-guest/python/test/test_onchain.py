import json
import subprocess
import sys
import unittest
from pathlib import Path
from typing import Any

from eigenshift import (
    EventFilter,
    Failure,
    Ignore,
    InvalidTask,
    Rejection,
    Service,
    Task,
    TaskSubmission,
    Timer,
    Transaction,
    _checks,  # pyright: ignore[reportPrivateUsage]
    abi,
    onchain,
    testing,
)
from eigenshift.testing import BLOCK

VECTORS = json.loads((Path(__file__).parents[2] / "testdata/onchain.json").read_bytes())
CONTRACT = (7).to_bytes(20, "big")
SERVICE = Service("test", 1, CONTRACT)

Claim = tuple[abi.Address, str, list[tuple[str, abi.Uint64]]]
Verdict = tuple[list[abi.Uint32], str]


class Squares(onchain.Responder[int, int]):
    name = "squares"
    schema = onchain.Schema(int, int, "")

    def respond(self, request: int, context: onchain.Context) -> int:
        return request * request


class Flights(onchain.Responder[Claim, Verdict]):
    name = "flights"
    schema = onchain.Schema(Claim, Verdict, "")

    def respond(self, request: Claim, context: onchain.Context) -> Verdict:
        return [135, 1440], "verspätet"


class Hooked(Squares):
    def contracts(self, service: Service) -> list[bytes]:
        return [bytes(20), CONTRACT]

    def ask(self, service: Service, trigger: object) -> Transaction:
        return Transaction(CONTRACT, b"ask")


def vector(name: str, part: str) -> bytes:
    return bytes.fromhex(VECTORS[name][part][2:])


def task_of(avs: onchain.Callbacks[Any, Any]) -> Task[Any]:
    return testing.task(avs.request.decode(vector(avs.name, "request")))


class Onchain(unittest.TestCase):
    def test_request_and_response_equal_the_vectors_of_all_sdks(self) -> None:
        plugins: list[onchain.Callbacks[Any, Any]] = [Squares().callbacks(), Flights().callbacks()]
        for avs in plugins:
            payloads = list(map(avs.response.encode, avs.on_task_request(task_of(avs))))
            self.assertEqual(payloads, [vector(avs.name, "payload")])

    def test_a_request_that_is_not_canonical_is_an_invalid_task(self) -> None:
        valid = vector("flights", "request")
        for name, request in {
            "empty": b"",
            "other types": vector("squares", "request"),
            "trailing bytes": valid + bytes(32),
            "dirty padding": valid[:-1] + b"\1",
            "odd offset": (64).to_bytes(32, "big") + bytes(32) + valid[32:],
            "invalid UTF-8": valid.replace(b"LH", b"\xffH"),
        }.items():
            # The exports `on-task-request`, `observe` and `combine` all decode with this function.
            with self.subTest(name), self.assertRaisesRegex(InvalidTask, "must pass abi.encode of the request"):
                _checks.request(Flights().callbacks().request, request)

    def test_an_invalid_response_is_rejected_with_a_code(self) -> None:
        avs = Squares().callbacks()
        for size, extension, code in [
            (31, b"", "malformed"),
            (33, b"", "non-canonical"),
            (32, b"x", "malformed-extension"),
        ]:
            with self.assertRaises(Rejection) as caught:
                testing.process(avs, task_of(avs), bytes(size), extension)
            self.assertEqual(caught.exception.code, code)

    def test_the_filters_are_the_listed_contracts_without_a_topic(self) -> None:
        self.assertEqual(Squares().callbacks().event_filters(SERVICE), [])
        listed = [EventFilter(bytes(20), []), EventFilter(CONTRACT, [])]
        self.assertEqual(Hooked().callbacks().event_filters(SERVICE), listed)

    def test_a_timer_is_ignored_unless_the_hook_asks(self) -> None:
        self.assertIsInstance(Squares().callbacks().on_trigger(SERVICE, BLOCK, Timer("ask", 1)), Ignore)
        self.assertIsInstance(Hooked().callbacks().on_trigger(SERVICE, BLOCK, Timer("ask", 1)), Transaction)

    def test_the_callbacks_that_the_host_replaces_are_missing_or_name_the_build_command(self) -> None:
        avs = Hooked().callbacks()
        self.assertNotIsInstance(avs, TaskSubmission)
        text = "^the node answers an AvsBase only for a plugin that `eigenshift plugin build` has built$"
        self.assertRaisesRegex(Failure, text, avs.on_trigger, SERVICE, BLOCK, testing.event_log([]))
        self.assertRaisesRegex(Failure, text, testing.sign, avs, task_of(avs), [144])

    def test_only_shared_state_loads_the_module_chain(self) -> None:
        # The build derives the imports from the loaded modules, and other tests load this one.
        script = """
import sys
from eigenshift import onchain
assert "eigenshift.chain" not in sys.modules
class Idle(onchain.SharedState):
    name, schema, step = "idle", onchain.Schema(int, int, ""), None
Idle().callbacks()
assert "eigenshift.chain" in sys.modules
"""
        subprocess.run([sys.executable, "-c", script], check=True, cwd=Path(onchain.__file__).parents[1])
