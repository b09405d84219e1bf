from wit_world.exports import operator_directory as wit
from wit_world.imports.avs_types import BlockId, Service

from .. import _wit, avs
from ..errors import Failure
from . import PLUGIN, export, message, retry_delay

plugin: avs.OperatorDirectory = PLUGIN


def _error(error: Failure) -> wit.DirectoryError:
    if retry_delay(error) is None:
        return wit.DirectoryError_Other(message(error))
    return wit.DirectoryError_Unavailable(message(error))


class OperatorDirectory:
    @export(_error)
    def is_registered_operator(self, service: Service, block: BlockId, operator: bytes) -> bool:
        return plugin.is_registered_operator(_wit.service(service), _wit.block(block), operator)

    @export(_error)
    def fetch_operator_url(self, service: Service, block: BlockId, operator: bytes) -> str | None:
        return plugin.fetch_operator_url(_wit.service(service), _wit.block(block), operator)
