import unittest
from collections.abc import Callable

from eigenshift import (
    EventLog,
    HostError,
    Ignore,
    Malformed,
    Manual,
    NotApplicable,
    StateFull,
    StateMap,
    Timer,
    Transaction,
    abi,
    keccak256,
    onchain,
    testing,
)
from eigenshift.testing import BLOCK, SERVICE, MemoryStore

UINT32 = abi.codec(abi.Uint32)
Numbers = StateMap[int, int]


class Idle(onchain.SharedState[int, int]):
    name = "idle"
    schema = onchain.Schema(int, int, "")
    key = UINT32
    value = UINT32

    def step(self, events: list[EventLog], state: Numbers) -> None:
        pass


class ShortPages(MemoryStore):
    def scan(self, start: bytes, limit: int) -> list[tuple[bytes, bytes]]:
        return super().scan(start, min(limit, 300))


def words(*values: int) -> bytes:
    return b"".join(value.to_bytes(32, "big") for value in values)


def put(state: Numbers, *keys: int) -> None:
    for key in keys:
        state[key] = 1


def remove(state: Numbers, key: int) -> None:
    del state[key]


class State(unittest.TestCase):
    def test_the_stored_bytes_are_abi_encode_of_key_and_value_also_of_dynamic_types(self) -> None:
        store = MemoryStore()
        StateMap(abi.codec(str), abi.codec(tuple[int, list[int]]), store)[""] = (7, [1])
        self.assertEqual(store.entries, {words(32, 0): words(32, 7, 64, 1, 1)})

    def test_a_missing_key_differs_from_a_value_of_0(self) -> None:
        state = testing.memory_state(Idle())
        state[1] = 0
        del state[2]
        self.assertEqual((state[1], state.get(1, 5), 1 in state), (0, 0, True))
        self.assertEqual((state.get(2), state.get(2, 5), 2 in state), (None, 5, False))
        self.assertRaises(KeyError, lambda: state[2])

    def test_iteration_visits_each_entry_once_in_key_order_also_with_short_pages(self) -> None:
        state = StateMap(UINT32, UINT32, ShortPages())
        put(state, *reversed(range(2001)))
        self.assertEqual(list(state), list(range(2001)))

    def test_iteration_sees_changes_to_later_keys_and_none_to_earlier_ones(self) -> None:
        cases: list[tuple[Callable[[Numbers], None], list[tuple[int, int]]]] = [
            (lambda state: remove(state, 20), [(30, 0)]),
            (lambda state: remove(state, 30), []),
            (lambda state: put(state, 15), [(30, 0)]),
            (lambda state: put(state, 25), [(25, 1), (30, 0)]),
            (lambda state: put(state, 30, 20), [(30, 1)]),
        ]
        for change, rest in cases:
            state = testing.memory_state(Idle())
            state[10] = state[20] = state[30] = 0
            seen: list[tuple[int, int]] = []
            for key, value in state.items():
                seen.append((key, value))
                if key == 20:
                    change(state)
            self.assertEqual(seen, [(10, 0), (20, 0), *rest])

    def test_a_full_map_can_be_caught_by_type_and_accepts_the_entry_after_a_removal(self) -> None:
        state = testing.memory_state(Idle(), max_keys=1)
        put(state, 1, 1)
        self.assertRaisesRegex(StateFull, r"raise `bytes` under \[state\]", put, state, 2)
        del state[1]
        put(state, 2)
        self.assertEqual(list(state), [2])

    def test_an_oversized_key_names_the_limit(self) -> None:
        state = StateMap(abi.codec(str), UINT32, MemoryStore())
        self.assertRaisesRegex(HostError, "at most 256 bytes", state.get, "a" * 193)

    def test_a_stored_value_of_another_type_is_an_error_not_an_absent_entry(self) -> None:
        for value in [b"", words(0, 0), words(2**32)]:
            state = StateMap(UINT32, UINT32, MemoryStore(entries={words(1): value}))
            self.assertRaisesRegex(Malformed, "another type", state.get, 1)
            self.assertRaisesRegex(Malformed, "another type", next, state.items())

    def test_a_timer_or_a_request_plans_advance_only_if_a_step_is_due(self) -> None:
        avs = Idle().callbacks()
        manager = SERVICE.service_manager
        is_due = (manager, keccak256(b"isStepDue()")[:4], None)
        for trigger in [Timer("step", 1), Manual(b"")]:
            with testing.Host() as host:
                host.chain.calls[is_due] = words(1)
                plan = avs.on_trigger(SERVICE, BLOCK, trigger)
                self.assertEqual(plan, Transaction(manager, keccak256(b"advance()")[:4]))
                host.chain.calls[is_due] = words(0)
                self.assertIsInstance(avs.on_trigger(SERVICE, BLOCK, trigger), Ignore)

    def test_a_plugin_with_state_never_responds_itself(self) -> None:
        self.assertRaises(NotApplicable, Idle().respond, 1, testing.CONTEXT)
