from wit_world.exports import task_lifecycle as wit
from wit_world.imports.avs_types import Task

from .. import _checks, _wit, avs
from ..errors import Failure, InvalidTask, Rejection
from ..records import Peer
from . import AVS, export, message, task_error

plugin: avs.Avs[object, object] = AVS


def _rejection(error: Failure) -> wit.Rejection:
    if isinstance(error, Rejection):
        return wit.Rejection(error.code, message(error))
    return wit.Rejection("invalid-task" if isinstance(error, InvalidTask) else "rejected", message(error))


class TaskLifecycle:
    @export()
    def describe(self) -> wit.Descriptor:
        return wit.Descriptor(plugin.name, plugin.version, plugin.schema)

    @export(task_error)
    def on_task_request(self, task: Task) -> list[bytes]:
        return list(map(plugin.response.encode, plugin.on_task_request(_wit.task(plugin.request, task))))

    @export(task_error)
    def on_submit_task_to_leader(self, task: Task, responses: list[bytes]) -> list[wit.Signable]:
        return [wit.Signable(*one) for one in _checks.signables(plugin, _wit.task(plugin.request, task), responses)]

    @export(_rejection)
    def on_leader_process_task_response(self, task: Task, response: wit.PeerResponse) -> wit.AggregateKey:
        typed = _wit.task(plugin.request, task)
        value = _checks.peer_response(plugin, typed, Peer(response.operator_id, response.extension), response.payload)
        return wit.AggregateKey(task.index, plugin.key(typed, value), plugin.digest(typed, value))
