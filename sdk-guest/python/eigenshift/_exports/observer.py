from wit_world.exports import observer as wit
from wit_world.imports.avs_types import Task

from .. import _checks, _wit, avs
from ..records import Observed, Question
from . import AVS, export, task_error

plugin: avs.Observer[object, object, object] = AVS


class Observer:
    @export(task_error)
    def observe(self, raw: wit.Question) -> bytes:
        request = _checks.request(plugin.request, raw.request)
        question = Question(request, _wit.service(raw.service), _wit.block(raw.reference_block), raw.reference_time)
        return plugin.observation.encode(plugin.observe(question))

    @export(task_error)
    def combine(self, task: Task, observations: list[wit.Observation]) -> list[bytes]:
        raw = [Observed(one.operator_id, _wit.stakes(one.stakes), one.value) for one in observations]
        responses = plugin.combine(_wit.task(plugin.request, task), _checks.observations(plugin.observation, raw))
        return list(map(plugin.response.encode, responses))
