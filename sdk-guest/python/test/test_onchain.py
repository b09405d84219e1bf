import json
import unittest
from dataclasses import replace
from pathlib import Path
from typing import Any

from eigenshift import (
    Certificate,
    Create,
    EventLog,
    Ignore,
    InvalidTask,
    NotYet,
    Rejection,
    Service,
    Task,
    Timer,
    Transaction,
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


def event(name: str) -> EventLog:
    topics = [vector(name, "topic0"), (4).to_bytes(32, "big")]
    return EventLog(CONTRACT, topics, vector(name, "event"), BLOCK, bytes(32), 0)


def task_of(avs: onchain.Callbacks[Any, Any]) -> Task[Any]:
    # The service manager differs from the contract that asked, which alone may count.
    service = replace(SERVICE, service_manager=bytes(20))
    return Task(avs.request.decode_canonical(vector(avs.name, "request")), service, BLOCK, 0, 99)


class Onchain(unittest.TestCase):
    def test_request_digest_and_calldata_equal_the_vectors_of_all_sdks(self) -> None:
        plugins: list[onchain.Callbacks[Any, Any]] = [Squares().callbacks(), Flights().callbacks()]
        for avs in plugins:
            task = task_of(avs)
            self.assertEqual(avs.on_trigger(SERVICE, BLOCK, event(avs.name)), Create(task.request, 4))
            responses = avs.on_task_request(task)
            digest = vector(avs.name, "digest")
            self.assertEqual(testing.sign(avs, task, responses), [(b"0", vector(avs.name, "payload"), digest, b"")])
            self.assertEqual(avs.submit(task, [], False, BLOCK), NotYet())
            decision = avs.submit(task, [Certificate(b"0", responses[0], digest, b"\0", b"\1\2\3")], False, BLOCK)
            self.assertEqual(decision, Transaction(CONTRACT, vector(avs.name, "calldata")))

    def test_an_invalid_event_is_refused_with_its_cause(self) -> None:
        valid = event("flights")
        for invalid, cause in [
            (replace(valid, data=valid.data.replace(b"LH", b"\xffH")), "UTF-8"),
            (replace(valid, data=b""), "fields"),
            (replace(valid, topics=[]), "topics"),
            (replace(valid, address=bytes(20)), "not a contract of this plugin"),
        ]:
            self.assertRaisesRegex(InvalidTask, cause, Flights().callbacks().on_trigger, SERVICE, BLOCK, invalid)
        self.assertRaisesRegex(InvalidTask, "canonical", Squares().callbacks().on_trigger, SERVICE, BLOCK, valid)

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

    def test_the_cluster_numbers_the_tasks_of_several_contracts(self) -> None:
        avs = Hooked().callbacks()
        self.assertEqual([one.address for one in avs.event_filters(SERVICE)], [bytes(20), CONTRACT])
        self.assertEqual(avs.on_trigger(SERVICE, BLOCK, event("squares")), Create(task_of(avs).request))

    def test_a_timer_is_ignored_unless_the_hook_asks(self) -> None:
        self.assertIsInstance(Squares().callbacks().on_trigger(SERVICE, BLOCK, Timer("ask", 1)), Ignore)
        self.assertIsInstance(Hooked().callbacks().on_trigger(SERVICE, BLOCK, Timer("ask", 1)), Transaction)

    def test_is_answered_uses_the_questions_contract_and_index(self) -> None:
        avs = Squares().callbacks()
        with testing.Host() as host:
            host.chain.calls[CONTRACT, onchain.IS_ANSWERED.calldata(4), None] = abi.codec(bool).encode(True)
            self.assertTrue(avs.is_answered(task_of(avs), BLOCK))
