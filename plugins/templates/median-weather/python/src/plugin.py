"""Agree on a temperature. Each operator queries a service and may get a different value. All sign the median."""

from dataclasses import dataclass
from typing import Annotated

from eigenshift import Observed, Observer, Peer, Question, Rejection, Task, abi, codec, http, median


@dataclass
class Request:
    station: abi.Uint32


@dataclass
class Response:
    task_index: abi.Uint32
    tenths: Annotated[int, "int16"]


class Plugin(Observer[Request, Response, int]):
    name = "median-weather"
    schema = "(uint32 station) -> (uint32 taskIndex, int16 tenths)"
    request = abi.codec(Request)
    response = abi.codec(Response)
    observation = codec.decimal(-32768, 32767)  # tenths of a degree Celsius

    def observe(self, question: Question[Request]) -> int:
        reply = http.get(f"https://api.example.org/stations/{question.request.station}")
        return self.observation.decode(reply.raise_for_status().body)

    def combine(self, task: Task[Request], seen: list[Observed[int]]) -> list[Response]:
        return [Response(task.index, median(seen, lambda tenths: tenths))]

    def digest(self, task: Task[Request], response: Response) -> bytes:
        return self.task_digest(task, response)

    def check(self, task: Task[Request], peer: Peer, response: Response) -> None:
        if response.task_index != task.index:
            raise Rejection("wrong-task", f"the response is for task {response.task_index}")
