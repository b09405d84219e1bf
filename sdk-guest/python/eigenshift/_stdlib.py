"""Connects the standard library to the host. Only a component can import this module.

The build replaces the interpreter's system calls with stubs that trap, because no node provides its sockets. So the
functions that would reach a stub are replaced here, before the plugin's modules can bind them. Outside a callback,
which means during the build, they behave as usual.
"""

import builtins
import errno
import gc
import io
import os
import random
import sys
import time
from collections.abc import Callable
from datetime import date, datetime, timezone, tzinfo
from importlib import import_module
from importlib.machinery import PathFinder
from typing import Any, NoReturn, TextIO

from wit_world.imports import cli_stderr, clocks_monotonic_clock, clocks_wall_clock, random_random

from . import _streams

# The standard library imports these on first use, when there are no files any more.
LAZY_MODULES = ["_strptime", "ast", "hashlib", "heapq", "linecache", "tokenize", "unicodedata", "warnings"]
ENCODINGS = ["ascii", "cp1252", "latin_1", "unicode_escape", "utf_8_sig", "utf_16", "utf_16_be", "utf_16_le"]

_in_callback = False
_has_own_seed = False


def enter() -> None:
    """Starts a callback. Without a new seed, `random` would repeat the numbers of the build in every task."""
    global _in_callback
    _in_callback = True
    if not _has_own_seed:
        _seed_module(random_random.get_random_u64())


def leave() -> None:
    global _in_callback
    _in_callback = False


class _Output(io.StringIO):
    """Reaches the operator's log, also through a handler of `logging` that was created during the build."""

    def __init__(self, original: TextIO) -> None:
        super().__init__()
        self._original = original

    def write(self, text: str, /) -> int:
        if not _in_callback:
            return self._original.write(text)
        with cli_stderr.get_stderr() as stream:
            _streams.write(stream, text.encode(errors="replace"))
        return len(text)

    def __getattribute__(self, name: str) -> object:
        # During the build, a module may use anything of the real stream, such as `reconfigure` or `fileno`.
        if _in_callback or name == "write" or name.startswith("_"):
            return super().__getattribute__(name)
        return getattr(self._original, name)


STDERR = _Output(sys.stderr)


class _Replaced:
    """Like a built-in function, and unlike a `def`, it does not become a method when a class stores it."""

    def __init__(self, original: Callable[..., Any], replacement: Callable[..., Any]) -> None:
        self.__name__ = original.__name__
        self._original = original
        self._replacement = replacement

    def __call__(self, *arguments: object, **keywords: object) -> object:
        return (self._replacement if _in_callback else self._original)(*arguments, **keywords)


def _replace(owner: object, names: str, replacement: Callable[..., Any]) -> None:
    for name in names.split():
        if hasattr(owner, name):
            setattr(owner, name, _Replaced(getattr(owner, name), replacement))


def _time_ns() -> int:
    now = clocks_wall_clock.now()
    return now.seconds * 10**9 + now.nanoseconds


def _sleep(seconds: float) -> None:
    if seconds < 0:
        raise ValueError("sleep length must be non-negative")
    with clocks_monotonic_clock.subscribe_duration(min(int(seconds * 10**9), 2**63)) as timer:
        timer.block()


def _default_to_now(name: str, position: int, now: Callable[[], object]) -> None:
    original = getattr(time, name)

    def call(*arguments: object) -> object:
        return original(*arguments[:position], now()) if arguments[position:] in ((), (None,)) else original(*arguments)

    _replace(time, name, call)


def _now(cls: type[datetime], tz: tzinfo | None = None) -> datetime:
    return cls.fromtimestamp(time.time(), tz)


def _utcnow(cls: type[datetime]) -> datetime:
    return _now(cls, timezone.utc).replace(tzinfo=None)


def _today(cls: type[date]) -> date:
    return cls.fromtimestamp(time.time())


def _connect_clock() -> None:
    _replace(time, "time_ns", _time_ns)
    _replace(time, "time", lambda: _time_ns() / 10**9)
    _replace(time, "monotonic_ns perf_counter_ns process_time_ns", clocks_monotonic_clock.now)
    _replace(time, "monotonic perf_counter process_time", lambda: clocks_monotonic_clock.now() / 10**9)
    _replace(time, "sleep", _sleep)
    for name in ["gmtime", "localtime", "ctime"]:
        _default_to_now(name, 0, time.time)
    _default_to_now("asctime", 0, time.localtime)
    _default_to_now("strftime", 1, time.localtime)
    # These classes read the clock in C, and are immutable. Subclasses in their place would break `type(x) is date`.
    gc.get_referents(vars(datetime))[0].update(now=classmethod(_now), utcnow=classmethod(_utcnow))
    gc.get_referents(vars(date))[0].update(today=classmethod(_today))
    vars(sys)["_clear_internal_caches"]()


_seed_module = random.seed
_seed_instance = random.Random.seed


def _urandom(size: int) -> bytes:
    if size < 0:
        raise ValueError("negative argument not allowed")
    return random_random.get_random_bytes(size)


def _connect_random() -> None:
    def seed_instance(self: random.Random, a: int | None = None, version: int = 2) -> None:
        _seed_instance(self, os.urandom(16) if a is None else a, version)

    def seed_module(a: int | None = None, version: int = 2) -> None:
        global _has_own_seed
        if not _in_callback:
            _has_own_seed = a is not None
        _seed_module(os.urandom(16) if a is None else a, version)

    _replace(os, "urandom", _urandom)
    _replace(random, "_urandom", _urandom)
    module: Any = random
    module.Random.seed = seed_instance
    module.seed = seed_module


def _no_file(path: object = None, *_: object, **__: object) -> NoReturn:
    raise FileNotFoundError(errno.ENOENT, "a call has no files: read it at the top of your module", path)


def _no_module(name: str, *_: object, **__: object) -> NoReturn:
    raise ModuleNotFoundError(f"a call cannot load modules: add `import {name}` to the top of src/plugin.py", name=name)


def connect() -> None:
    sys.stdout = _Output(sys.stdout)
    sys.stderr = STDERR
    _connect_clock()
    _connect_random()
    # Libraries expect these exceptions: `logging.exception`, for one, then leaves out the source lines.
    for owner in [builtins, io, sys.modules["_io"]]:
        _replace(owner, "open", _no_file)
    _replace(os, "listdir lstat open scandir stat", _no_file)
    _replace(PathFinder, "find_spec", _no_module)
    for name in [*LAZY_MODULES, *(f"encodings.{name}" for name in ENCODINGS)]:
        import_module(name)
