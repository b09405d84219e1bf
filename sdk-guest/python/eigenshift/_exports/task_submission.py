from wit_world.exports import task_submission as wit
from wit_world.imports.avs_types import BlockId, Task

from .. import _wit, avs
from ..errors import Failure
from ..records import Certificate, Fail, NotYet
from . import AVS, export, message, retry_delay

plugin: avs.TaskSubmission[object, object] = AVS


def _error(error: Failure) -> wit.SubmissionError:
    delay = retry_delay(error)
    return wit.SubmissionError_Other(message(error)) if delay is None else wit.SubmissionError_RetryAfterMs(delay)


def _certificate(raw: wit.Certificate) -> Certificate[object]:
    return Certificate(raw.key, plugin.response.decode_canonical(raw.payload), raw.digest, raw.quorums, raw.proof)


class TaskSubmission:
    @export(_error)
    def submit(self, task: Task, certificates: list[wit.Certificate], final: bool, block: BlockId) -> wit.Decision:
        typed = _wit.task(plugin.request, task)
        decision = plugin.submit(typed, list(map(_certificate, certificates)), final, _wit.block(block))
        if isinstance(decision, NotYet):
            return wit.Decision_NotYet()
        if isinstance(decision, Fail):
            return wit.Decision_Fail(decision.reason)
        return wit.Decision_Submit(_wit.transaction(decision))

    @export(_error)
    def is_answered(self, task: Task, block: BlockId) -> bool:
        return plugin.is_answered(_wit.task(plugin.request, task), _wit.block(block))
