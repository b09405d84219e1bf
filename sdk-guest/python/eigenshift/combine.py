"""Combines observations into one value. Each is weighted by its operator's stake in the first quorum.

The results are safe while Byzantine operators hold less than half of the stake in `seen`, so never remove honest
values from it. `value` must not return a float: a malicious NaN would break the ordering.
"""

from collections.abc import Callable
from typing import TypeVar

from .codec import Codec
from .errors import Failure
from .keccak import keccak256
from .records import Observed

T = TypeVar("T")
V = TypeVar("V", bool, int, str, bytes)


def _stake(observed: Observed[T]) -> int:
    return observed.stakes[0] if observed.stakes else 0


def _is_majority(seen: list[Observed[T]], agrees: Callable[[T], bool]) -> bool:
    return 2 * sum(_stake(one) for one in seen if agrees(one.value)) > sum(map(_stake, seen))


def median(seen: list[Observed[T]], value: Callable[[T], V]) -> V:
    """The lowest value with half of the stake at or below it."""
    total = sum(map(_stake, seen))
    reached = 0
    for candidate, stake in sorted((value(one.value), _stake(one)) for one in seen):
        reached += stake
        if reached and 2 * reached >= total:
            return candidate
    raise Failure("no operator with stake gave a valid observation")


def majority(seen: list[Observed[T]], value: Callable[[T], V]) -> V:
    """The value reported by more than half of the stake."""
    middle = median(seen, value)
    if _is_majority(seen, lambda other: value(other) == middle):
        return middle
    raise Failure("no value has more than half of the observers' stake")


def within(seen: list[Observed[T]], value: Callable[[T], int], basis_points: int) -> int:
    """The median, if more than half of the stake is within the tolerance. 50 basis points are 0.5 % of the median."""
    middle = median(seen, value)
    if _is_majority(seen, lambda other: abs(value(other) - middle) * 10_000 <= abs(middle) * basis_points):
        return middle
    raise Failure(f"the observations differ by more than {basis_points} basis points")


def observations_hash(seen: list[Observed[T]], codec: Codec[T]) -> bytes:
    """keccak256 of `abi.encodePacked(operatorId, uint64(value.length), value)`, concatenated over `seen`."""
    encoded = ((one.operator_id, codec.encode(one.value)) for one in seen)
    return keccak256(b"".join(operator + len(data).to_bytes(8, "big") + data for operator, data in encoded))
