"""Converts the records that many interfaces share. Only a component can import this module."""

from wit_world.imports import avs_types as wit

from . import _checks
from .avs import RequestT
from .codec import Codec
from .errors import Malformed
from .records import BlockId, EventLog, Service, Task, Transaction


def block(raw: wit.BlockId) -> BlockId:
    return BlockId(raw.number, raw.hash)


def service(raw: wit.Service) -> Service:
    return Service(raw.avs, raw.chain_id, raw.service_manager)


def task(codec: Codec[RequestT], raw: wit.Task) -> Task[RequestT]:
    request = _checks.request(codec, raw.request)
    return Task(request, service(raw.service), block(raw.reference_block), raw.reference_time, raw.index)


def event(raw: wit.EventLog) -> EventLog:
    return EventLog(raw.address, raw.topics, raw.data, block(raw.block), raw.transaction_hash, raw.log_index)


def stakes(raw: list[bytes]) -> list[int]:
    return [int.from_bytes(stake, "big") for stake in raw]


def unsigned(bits: int, **values: int | None) -> None:
    """Checks numbers for the host. The generated bindings would trap without a message."""
    for name, value in values.items():
        if value is not None and value >> bits:
            raise Malformed(f"`{name}` is not in the range of uint{bits}")


def transaction(own: Transaction) -> wit.Transaction:
    unsigned(256, value=own.value)
    return wit.Transaction(own.to, own.data, own.value.to_bytes(32, "big"))
