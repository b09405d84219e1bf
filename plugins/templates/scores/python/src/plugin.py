"""Add up the awards of the contract `Scores` in a map that all operators share."""

from typing import Annotated

from bindings import Contract
from eigenshift import EventLog, StateMap, abi, onchain

Points = Annotated[int, "uint128"]

AWARDED = abi.Event("Awarded", abi.Indexed(abi.Address), Points)
HALVED = abi.Event("Halved")
ADDRESS = abi.codec(abi.Address)


class Plugin(onchain.SharedState[bytes, int]):
    name = "shared-scores"
    schema = Contract.schema
    key = ADDRESS
    value = abi.codec(abi.Uint256)

    def step(self, events: list[EventLog], state: StateMap[bytes, int]) -> None:
        for event in events:
            if (award := AWARDED.decode(event)) is not None:
                account, points = award
                set_score(state, account, state.get(account, 0) + points)
            elif HALVED.decode(event) is not None:
                for account, score in state.items():
                    set_score(state, account, score // 2)


def set_score(scores: StateMap[bytes, int], account: bytes, score: int) -> None:
    """A score of 0 is not stored, so that it takes no capacity."""
    if score:
        scores[account] = score
    else:
        del scores[account]
