"""Combines observations that differ between operators into one value. Each is weighted by its operator's stake in the first quorum.

The results are safe while Byzantine operators hold less than half of the stake in `seen`, so never remove honest values from it.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Generic, Protocol, TypeVar

from keccak import keccak256

T = TypeVar("T")
V = TypeVar("V", int, str, bytes)


class Observation(Protocol):
    """The host's record. Its generated module is not imported, so that tests run without it."""

    operator_id: bytes
    stakes: list[bytes]
    value: bytes


@dataclass(frozen=True)
class Observed(Generic[T]):
    operator_id: bytes
    stake: int
    data: bytes
    value: T


class NoAgreement(Exception):
    """The observations yield no agreed value."""


def decoded(observations: Iterable[Observation], decode: Callable[[bytes], T]) -> list[Observed[T]]:
    """Decodes the values. Skips those for which `decode` raises: otherwise one Byzantine operator could halt the AVS."""
    seen = []
    for one in observations:
        try:
            value = decode(one.value)
        except Exception:
            continue
        seen.append(Observed(one.operator_id, int.from_bytes(one.stakes[0], "big") if one.stakes else 0, one.value, value))
    return seen


def _stake(seen: Iterable[Observed[T]]) -> int:
    return sum(one.stake for one in seen)


def median(seen: list[Observed[T]], value: Callable[[T], V]) -> V:
    """The weighted median: the lowest value with half of the stake at or below it.

    `value` must always return the same type, and never a float: a malicious NaN would break the ordering.
    """
    total, reached = _stake(seen), 0
    for candidate, stake in sorted((value(one.value), one.stake) for one in seen):
        reached += stake
        if reached and 2 * reached >= total:
            return candidate
    raise NoAgreement("no operator with stake gave a valid observation")


def majority(seen: list[Observed[T]], value: Callable[[T], V]) -> V:
    """The majority value: the one reported by more than half of the stake."""
    middle = median(seen, value)
    if 2 * _stake(one for one in seen if value(one.value) == middle) > _stake(seen):
        return middle
    raise NoAgreement("no value has more than half of the observers' stake")


most = majority  # Deprecated alias.


def within(seen: list[Observed[T]], value: Callable[[T], int], basis_points: int) -> int:
    """The median, if more than half of the stake is within the tolerance. 50 basis points are 0.5 % of the median."""
    middle = median(seen, value)
    near = (one for one in seen if abs(value(one.value) - middle) * 10_000 <= abs(middle) * basis_points)
    if 2 * _stake(near) > _stake(seen):
        return middle
    raise NoAgreement(f"the observations differ by more than {basis_points} basis points")


def observations_hash(seen: list[Observed[T]]) -> bytes:
    """keccak256 of `abi.encodePacked(operatorId, uint64(value.length), value)`, concatenated over all entries of `seen`."""
    return keccak256(b"".join(one.operator_id + len(one.data).to_bytes(8, "big") + one.data for one in seen))
