from wit_world.exports import task_source as wit
from wit_world.imports.avs_types import BlockId, Service

from .. import _wit, avs
from ..errors import Failure, InvalidTask, NotApplicable
from ..records import Ignore, Manual, Plan, Timer, Transaction, Trigger
from . import AVS, export, message, retry_delay

plugin: avs.TaskSource[object, object] = AVS


def source_error(error: Failure) -> wit.SourceError:
    if isinstance(error, InvalidTask | NotApplicable):
        return wit.SourceError_InvalidTrigger(message(error))
    delay = retry_delay(error)
    return wit.SourceError_Other(message(error)) if delay is None else wit.SourceError_RetryAfterMs(delay)


def plan(own: Plan[object]) -> wit.Plan:
    if isinstance(own, Ignore):
        return wit.Plan_Ignore(own.reason)
    if isinstance(own, Transaction):
        return wit.Plan_Transact(_wit.transaction(own))
    _wit.unsigned(32, index=own.index, keys_expected=own.keys_expected)
    return wit.Plan_Create(wit.NewTask(own.index, plugin.request.encode(own.request), own.keys_expected))


def _trigger(raw: wit.Trigger) -> Trigger:
    if isinstance(raw, wit.Trigger_Event):
        return _wit.event(raw.value)
    return Timer(*raw.value) if isinstance(raw, wit.Trigger_Timer) else Manual(raw.value)


class TaskSource:
    @export()
    def event_filters(self, service: Service) -> list[wit.EventFilter]:
        return [wit.EventFilter(one.address, one.topics0) for one in plugin.event_filters(_wit.service(service))]

    @export(source_error)
    def on_trigger(self, service: Service, block: BlockId, trigger: wit.Trigger) -> wit.Plan:
        return plan(plugin.on_trigger(_wit.service(service), _wit.block(block), _trigger(trigger)))
