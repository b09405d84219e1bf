"""Combines observations that differ between operators into one value. Each is weighted by its operator's stake in the first quorum.

The results are safe while Byzantine operators hold less than half of the stake in `seen`, so never remove honest values from it.
"""

from collections import namedtuple

from keccak import keccak256

Observed = namedtuple("Observed", "operator_id stake data value")


class NoAgreement(Exception):
    """The observations yield no agreed value."""


def decoded(observations, decode) -> list[Observed]:
    """Decodes the values. Skips those for which `decode` raises: otherwise one Byzantine operator could halt the AVS."""
    seen = []
    for one in observations:
        try:
            value = decode(one.value)
        except Exception:
            continue
        seen.append(Observed(one.operator_id, int.from_bytes(one.stakes[0], "big") if one.stakes else 0, one.value, value))
    return seen


def _stake(seen) -> int:
    return sum(one.stake for one in seen)


def median(seen: list[Observed], value):
    """The weighted median: the lowest value with half of the stake at or below it.

    `value` must always return the same type, and never a float: a malicious NaN would break the ordering.
    """
    total, reached = _stake(seen), 0
    for candidate, stake in sorted((value(one.value), one.stake) for one in seen):
        reached += stake
        if reached and 2 * reached >= total:
            return candidate
    raise NoAgreement("no operator with stake gave a valid observation")


def majority(seen: list[Observed], value):
    """The majority value: the one reported by more than half of the stake."""
    middle = median(seen, value)
    if 2 * _stake(one for one in seen if value(one.value) == middle) > _stake(seen):
        return middle
    raise NoAgreement("no value has more than half of the observers' stake")


most = majority  # Deprecated alias.


def within(seen: list[Observed], value, basis_points: int) -> int:
    """The median, if more than half of the stake is within the tolerance. 50 basis points are 0.5 % of the median."""
    middle = median(seen, value)
    near = (one for one in seen if abs(value(one.value) - middle) * 10_000 <= abs(middle) * basis_points)
    if 2 * _stake(near) > _stake(seen):
        return middle
    raise NoAgreement(f"the observations differ by more than {basis_points} basis points")


def observations_hash(seen: list[Observed]) -> bytes:
    """keccak256 of `abi.encodePacked(operatorId, uint64(value.length), value)`, concatenated over all entries of `seen`."""
    return keccak256(b"".join(one.operator_id + len(one.data).to_bytes(8, "big") + one.data for one in seen))
