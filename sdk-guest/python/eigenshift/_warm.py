"""Runs the SDK's codecs and hash while a component is built.

The interpreter fills caches and specializes bytecode on first use. Each call starts from the build's snapshot, so it
would otherwise repeat that work. The plugin's own callbacks must not run: they may have side effects.
"""

import gc
import sys

from .keccak import keccak256

ROUNDS = 8


def warm() -> None:
    keccak256(bytes(1024))
    if abi := sys.modules.get("eigenshift.abi"):
        static = abi.codec(tuple[abi.Uint32, abi.Address, abi.Bytes32, bool])
        dynamic = abi.codec(tuple[abi.Uint32, abi.Uint64, abi.Address, bytes, str, list[int]])
        for _ in range(ROUNDS):
            static.decode_canonical(bytes(128))
            dynamic.decode_canonical(dynamic.encode((1, 1, bytes(20), b"sample", "sample", [1])))
    # A collection in a call would write to, and so copy, every page that holds an object of the snapshot.
    gc.freeze()
