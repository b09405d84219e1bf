"""The component's exports. The contract `Weather` asks for the temperature at a station. Each operator queries a web service
with its own API key, and may get a different value. All sign the median, which goes to the contract.
"""

from abi import encode
from callbacks import Signing, TaskSource, TaskSubmission, reported
from componentize_py_types import Err
from contract import SCHEMA, SERVICE_URL, observation, tenths
from errors import InvalidTask
from fetch import FetchError, fetch
from observations import NoAgreement, decoded, median
from tasks import decode_request
from wit_world.exports.observer import Observation, Question
from wit_world.exports.task_lifecycle import Descriptor
from wit_world.imports import store as secrets
from wit_world.imports.eigenshift_avs_types import Task, TaskError_NotApplicable, TaskError_Other

# The build looks here for one class for each exported interface.
__all__ = ["Observer", "TaskLifecycle", "TaskSource", "TaskSubmission"]


def api_key() -> str:
    try:
        return secrets.open("api-key").reveal().decode(errors="replace").strip()
    except Err as error:
        raise Err(TaskError_Other(f'the secret "api-key" is not available: {error.value}')) from None


class Observer:
    @reported
    def observe(self, question: Question) -> bytes:
        _, _, station = decode_request(question.request)
        headers = {"authorization": f"Bearer {api_key()}"}
        try:
            status, body = fetch(f"{SERVICE_URL}/stations/{station}", headers)
            if status == 404:
                raise InvalidTask(f"the service has no station {station}")
            if not 200 <= status < 300:
                raise ValueError(f"status {status}")
            return observation(body)
        except (FetchError, ValueError) as error:
            raise Err(TaskError_Other(f"the service sent no temperature: {error}")) from None

    @reported
    def combine(self, task: Task, observations: list[Observation]) -> list[bytes]:
        decode_request(task.request)
        try:
            return [encode(task.index, median(decoded(observations, tenths), lambda value: value))]
        except NoAgreement as error:
            raise Err(TaskError_Other(str(error))) from None


class TaskLifecycle(Signing):
    def describe(self) -> Descriptor:
        return Descriptor("onchain-weather", "0.1.0", SCHEMA)

    def on_task_request(self, task: Task) -> list[bytes]:
        raise Err(TaskError_NotApplicable("this plugin observes"))
