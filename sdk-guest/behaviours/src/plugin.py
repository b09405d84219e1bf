"""Shows the behaviour that the request names. `tasks.toml` has the results that all languages must give."""

import json
import logging
import random
import time
import uuid
from datetime import date, datetime, timezone
from pathlib import Path

from eigenshift import (
    Avs,
    Failure,
    InvalidTask,
    NotApplicable,
    RetryAfter,
    Task,
    codec,
    http,
    keccak256,
    keyvalue,
    log,
    secrets,
)

URL = "https://api.example.org/price"

logging.basicConfig()


def price() -> str:
    key = secrets.text("api-key")
    reply = http.send(URL, headers={"authorization": f"Bearer {key}"})
    if reply.status == 404:
        raise InvalidTask("the service has no such price")
    text = reply.raise_for_status().text()
    keyvalue.set("last-price", text.encode())
    return text


def show(behaviour: str) -> str:
    match behaviour:
        case "log":
            log.error("from the SDK")
            print("from standard output")
            try:
                json.loads("{")
            except ValueError:
                logging.exception("from the standard logger")
            return "logged"
        case "clock":
            assert date.today() == datetime.now().date() and time.strftime("%F") == str(date.today())
            return str(int(datetime.now(timezone.utc).timestamp()))
        case "elapsed":
            start = time.monotonic()
            return str(int((time.monotonic() - start) * 10**9))
        case "date":
            return str(int(datetime.strptime("2024-05-06T07:08:09+02:00", "%Y-%m-%dT%H:%M:%S%z").timestamp()))
        case "json":
            return json.dumps(json.loads('{ "a": [1, "\\u00fc"] }'), ensure_ascii=False, separators=(",", ":"))
        case "random":
            values = [uuid.uuid4(), random.random(), random.Random().random()]
            runs = keyvalue.increment(f"runs-{time.time()}")
            return "own" if all(keyvalue.increment(f"random-{value}") == runs for value in values) else "shared"
        case "file":
            try:
                return Path("avs.toml").read_text()
            except OSError:
                return "none"
        case "status":
            return str(http.send(URL).status)
        case "price":
            return price()
        case "last-price":
            return (keyvalue.get("last-price") or b"").decode()
        case "delete":
            keyvalue.increment("count")
            keyvalue.delete("count")
            return str(keyvalue.increment("count"))
        case "secret":
            return f"{len(secrets.get('api-key'))} {len(secrets.text('api-key'))}"
        case "unlisted-secret":
            return secrets.text("other")
        case "failure":
            raise Failure("no result")
        case "retry":
            raise RetryAfter(1000)
        case "not-applicable":
            raise NotApplicable("not here")
        case "bug":
            raise RuntimeError("a bug")
        case _:
            raise InvalidTask("no such behaviour")


class Plugin(Avs[bytes, bytes]):
    name = "behaviours"
    schema = "text -> text"
    request = response = codec.RAW

    def on_task_request(self, task: Task[bytes]) -> list[bytes]:
        return [show(task.request.decode()).encode()]

    def digest(self, task: Task[bytes], response: bytes) -> bytes:
        return keccak256(response)
