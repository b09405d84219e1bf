from wit_world.exports import rotation as wit

from .. import _wit, avs
from ..records import Candidate
from . import PLUGIN, export

plugin: avs.Rotation = PLUGIN


class Rotation:
    @export()
    def next(self, candidates: list[wit.Candidate], last: bytes | None, seed: bytes) -> int:
        index = plugin.next_leader(
            [Candidate(one.operator_id, _wit.stakes(one.stakes)) for one in candidates], last, seed
        )
        return index if 0 <= index < len(candidates) else 0
