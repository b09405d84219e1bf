"""keccak256 as contracts compute it: Keccak-f[1600] of FIPS 202, with a rate of 136 bytes and the older padding 0x01.

All backends of eth-hash have native code, and `hashlib` has only the newer padding.

An operation on a long integer costs little more fuel than one on a short integer, so the whole state is one integer.
Each lane takes nine bytes of it. The ninth is scratch space for rotations, and its value is ignored.
"""

from collections.abc import Iterable

MASK = (1 << 64) - 1
RATE = 136
LANE = 72
ROW = 5 * LANE


def _in_lanes(value: int, lanes: Iterable[int]) -> int:
    return sum(value << LANE * lane for lane in lanes)


def _moves() -> list[tuple[int, int]]:
    """The steps rho and pi. For each lane: its source, and the bits by which it rotates to the right."""
    moves = [(0, 0)] * 25
    x, y = 1, 0
    for t in range(1, 25):
        source = x + 5 * y
        x, y = y, (2 * x + 3 * y) % 5
        moves[x + 5 * y] = (source, -(t * (t + 1) // 2) % 64)
    return moves


def _constants() -> list[int]:
    """The round constants of the step iota, from a linear feedback shift register."""
    constants: list[int] = []
    register = 1
    for _ in range(24):
        constant = 0
        for j in range(7):
            constant |= (register & 1) << (2**j - 1)
            register = register << 1 ^ (0x171 if register & 0x80 else 0)
        constants.append(constant)
    return constants


MOVES = _moves()
CONSTANTS = _constants()
# Positions for `translate`, which then gathers bytes from its table.
MOVED_BYTES = bytes(9 * source + (byte + bits // 8) % 8 for source, bits in MOVES for byte in range(9))
INPUT_BYTES = bytes(8 * lane + byte for lane in range(RATE // 8) for byte in range(9))
OUTPUT_BYTES = bytes(9 * lane + byte for lane in range(4) for byte in range(8))
SHIFTS = [(bit, _in_lanes(2**LANE - 1, (lane for lane in range(25) if MOVES[lane][1] & bit))) for bit in (1, 2, 4)]
FIRST_ROW = _in_lanes(MASK, range(5))
LOW_BITS = _in_lanes(1, range(10))
FIRST_COLUMN = _in_lanes(2**LANE - 1, range(0, 25, 5))


def _next_column(state: int) -> int:
    first = state & FIRST_COLUMN
    return (state ^ first) >> LANE | first << 4 * LANE


def _permute(state: int) -> int:
    for constant in CONSTANTS:
        # Theta. Two copies of the parities turn a rotation of the row into a shift.
        parity = state ^ state >> 2 * ROW
        parity = (parity ^ parity >> ROW ^ state >> 4 * ROW) & FIRST_ROW
        parity |= parity << ROW
        mixed = (parity >> 4 * LANE ^ (parity << 1 | parity >> 63 & LOW_BITS) >> LANE) & FIRST_ROW
        twice = mixed | mixed << ROW
        state ^= twice | (twice | mixed << 2 * ROW) << 2 * ROW
        # Rho and pi: first whole bytes, then the remaining bits.
        state = int.from_bytes(MOVED_BYTES.translate(state.to_bytes(256, "little")), "little")
        for bits, lanes in SHIFTS:
            state ^= (state ^ state >> bits) & lanes
        # Chi and iota. `(a ^ b) & b` is `~a & b` without a negative number.
        following = _next_column(state)
        state ^= _next_column((state ^ following) & following) ^ constant
    return state


def keccak256(data: bytes) -> bytes:
    """Returns the hash of `data`, 32 bytes long."""
    padded = bytearray(data) + bytes(RATE - len(data) % RATE)
    padded[len(data)] ^= 0x01
    padded[-1] ^= 0x80
    state = 0
    for start in range(0, len(padded), RATE):
        block = INPUT_BYTES.translate(padded[start : start + RATE].ljust(256))
        state = _permute(state ^ int.from_bytes(block, "little"))
    return OUTPUT_BYTES.translate(state.to_bytes(256, "little"))
