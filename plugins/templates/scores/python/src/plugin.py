"""Add up the awards of the contract `Scores` in a map that all operators share."""

from typing import Annotated

from bindings import Contract
from eigenshift import EventLog, StateMap, abi, onchain

Points = Annotated[int, "uint128"]

AWARDED = abi.signature_hash("Awarded", abi.Address, Points)
HALVED = abi.signature_hash("Halved")
ADDRESS = abi.codec(abi.Address)
AWARDED_DATA = abi.parameters(Points)  # the fields that are not indexed


class Plugin(onchain.SharedState[bytes, int]):
    name = "shared-scores"
    schema = Contract.schema
    key = ADDRESS
    value = abi.codec(abi.Uint256)

    def step(self, events: list[EventLog], state: StateMap[bytes, int]) -> None:
        for event in events:
            if event.topics[:1] == [AWARDED]:
                account = ADDRESS.decode(event.topics[1])
                (points,) = AWARDED_DATA.decode(event.data)
                set_score(state, account, state.get(account, 0) + points)
            elif event.topics[:1] == [HALVED]:
                for account, score in state.items():
                    set_score(state, account, score // 2)


def set_score(scores: StateMap[bytes, int], account: bytes, score: int) -> None:
    """A score of 0 is not stored, so that it takes no capacity."""
    if score:
        scores[account] = score
    else:
        del scores[account]
