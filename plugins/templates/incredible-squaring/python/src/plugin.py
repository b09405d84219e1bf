"""Square a number."""

from dataclasses import dataclass

from eigenshift import Avs, InvalidTask, Peer, Rejection, Task, abi


@dataclass
class Response:
    task_index: abi.Uint32
    number_squared: abi.Uint256


class Plugin(Avs[int, Response]):
    name = "incredible-squaring-py"
    schema = "(uint256 numberToBeSquared) -> (uint32 taskIndex, uint256 numberSquared)"
    request = abi.codec(int)
    response = abi.codec(Response)

    def on_task_request(self, task: Task[int]) -> list[Response]:
        squared = task.request * task.request
        if squared >> 256:
            raise InvalidTask(f"the square of {task.request} exceeds uint256")
        return [Response(task.index, squared)]

    def digest(self, task: Task[int], response: Response) -> bytes:
        return self.task_digest(task, response)

    def check(self, task: Task[int], peer: Peer, response: Response) -> None:
        if response.task_index != task.index:
            raise Rejection("wrong-task", f"the response is for task {response.task_index}")
