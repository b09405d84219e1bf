"""What is specific to the contract `Weather`: its types, its questions, and the web service that answers them."""

import json

from abi import fits

SCHEMA = "(uint32 index, uint32 createdBlock, uint32 station) -> (uint32 taskIndex, int16 tenths)"

REQUEST = ["uint32", "uint32", "uint32"]
"""The fields of the contract's struct `Request`."""

RESPONSE = ["uint32", "int16"]
"""The fields of the contract's struct `Response`. The first is the task's index."""

QUESTION = "uint32"
"""The argument of the contract's function `ask`."""

QUESTION_ADVICE = "send a station's number, for example 42"
"""For an administrator who sends something else."""

SERVICE_URL = "https://api.example.org"
"""The web service. `avs.toml` must allow it under `[http]`."""


def timer_question(slot: int) -> int:
    """Returns the station that the timer asks about."""
    return 42


def observation(reply: bytes) -> bytes:
    """Makes an observation of the service's reply: tenths of a degree Celsius, as text, so that it is human-readable."""
    fields = json.loads(reply.decode())
    value = fields.get("tenths") if isinstance(fields, dict) else None
    # An honest operator must never report a value that `combine` skips. `isinstance` would accept a bool.
    if type(value) is not int or not fits(value, "int16"):
        raise ValueError("`tenths` is not an int16")
    return b"%d" % value


def tenths(data: bytes) -> int:
    """Reads the observation of any operator. Each value has only one valid encoding."""
    value = int(data)
    if not fits(value, "int16") or b"%d" % value != data:
        raise ValueError("not an int16 in its canonical encoding")
    return value
