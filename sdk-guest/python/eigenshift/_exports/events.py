from wit_world.exports.task_source import Plan
from wit_world.imports.avs_types import BlockId, EventLog, Service

from .. import _wit, avs
from . import AVS, export
from .task_source import plan, source_error

plugin: avs.ChainEvents[object, object] = AVS


class Events:
    @export(source_error)
    def on_chain_event(self, service: Service, block: BlockId, chain_id: int, event: EventLog) -> Plan:
        return plan(plugin.on_chain_event(_wit.service(service), _wit.block(block), chain_id, _wit.event(event)))
