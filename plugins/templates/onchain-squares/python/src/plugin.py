"""The component's exports. They answer the questions of the contract `Squares` with `work` in `contract.py`."""

from abi import encode
from callbacks import Signing, TaskSource, TaskSubmission, reported
from contract import SCHEMA, work
from tasks import decode_request
from wit_world.exports.task_lifecycle import Descriptor
from wit_world.imports.eigenshift_avs_types import Task

# The build looks here for one class for each exported interface.
__all__ = ["TaskLifecycle", "TaskSource", "TaskSubmission"]


class TaskLifecycle(Signing):
    def describe(self) -> Descriptor:
        return Descriptor("onchain-squares", "0.1.0", SCHEMA)

    @reported
    def on_task_request(self, task: Task) -> list[bytes]:
        return [encode(task.index, work(decode_request(task.request)))]
