"""keccak256 as contracts compute it: Keccak-f[1600] of FIPS 202, with a rate of 136 bytes and the older padding 0x01.

All backends of eth-hash have native code, and `hashlib` has only the newer padding.
"""

MASK = (1 << 64) - 1
RATE = 136


def _moves() -> list[tuple[int, int, int, int]]:
    """The steps rho and pi. For each lane: its source, the source's column, and the two shifts of its rotation."""
    moves = [(0, 0, 0, 64)] * 25
    x, y = 1, 0
    for t in range(1, 25):
        source = x + 5 * y
        x, y = y, (2 * x + 3 * y) % 5
        rotation = t * (t + 1) // 2 % 64
        moves[x + 5 * y] = (source, source % 5, rotation, 64 - rotation)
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
ROWS = (0, 5, 10, 15, 20)
COLUMNS = [tuple(range(x, 25, 5)) for x in range(5)]


def _permute(state: list[int]) -> list[int]:
    # Calls and index arithmetic cost much fuel, hence the tables.
    for constant in CONSTANTS:
        a, b, c, d, e = [state[i] ^ state[j] ^ state[k] ^ state[m] ^ state[n] for i, j, k, m, n in COLUMNS]
        mixed = [left ^ (right << 1 & MASK | right >> 63) for left, right in ((e, b), (a, c), (b, d), (c, e), (d, a))]
        moved = [(lane := state[i] ^ mixed[x]) << up & MASK | lane >> down for i, x, up, down in MOVES]
        state = []
        for row in ROWS:
            a, b, c, d, e = moved[row : row + 5]
            # `(b ^ c) & c` is `~b & c` without a negative number.
            state += (a ^ (b ^ c) & c, b ^ (c ^ d) & d, c ^ (d ^ e) & e, d ^ (e ^ a) & a, e ^ (a ^ b) & b)
        state[0] ^= constant
    return state


def keccak256(data: bytes) -> bytes:
    """Returns the hash of `data`, 32 bytes long."""
    padded = bytearray(data) + bytes(RATE - len(data) % RATE)
    padded[len(data)] ^= 0x01
    padded[-1] ^= 0x80
    state = [0] * 25
    for block in range(0, len(padded), RATE):
        for lane in range(RATE // 8):
            start = block + 8 * lane
            state[lane] ^= int.from_bytes(padded[start : start + 8], "little")
        state = _permute(state)
    return b"".join(lane.to_bytes(8, "little") for lane in state[:4])
