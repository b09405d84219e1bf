"""Names the packages that cannot work in a component, before the slow part of the build."""

import sys
from collections.abc import Generator, Sequence
from contextlib import contextmanager
from importlib.machinery import ExtensionFileLoader, ModuleSpec, PathFinder
from importlib.util import spec_from_file_location
from pathlib import Path

ALTERNATIVES = {
    "Crypto": "use `hashlib`, `hmac` or `eigenshift.keccak256`",
    "lxml": "use `xml.etree.ElementTree` or `html.parser`",
    "msgspec": "use `json` and `dataclasses`",
    "numpy": "use `statistics`, `fractions` or `decimal`",
    "orjson": "use `json`",
    "pydantic_core": "it belongs to pydantic 2; write `pydantic<2` in requirements.txt, or use `dataclasses`",
    "regex": "use `re`",
    "ujson": "use `json`",
}

HTTP_CLIENTS = ["aiohttp", "httpx", "requests", "urllib3"]


class _NativeCode(ModuleNotFoundError):
    """A package may catch it, and fall back to Python as it will in the component."""


class _SourceFinder:
    def __init__(self, packages: Path) -> None:
        self._packages = packages.resolve()

    def find_spec(self, name: str, path: Sequence[str] | None, _target: object = None, /) -> ModuleSpec | None:
        spec = PathFinder.find_spec(name, path)
        if spec is None or not isinstance(spec.loader, ExtensionFileLoader):
            return None
        library = Path(spec.loader.path).resolve()
        if not library.is_relative_to(self._packages):
            return None
        # Cython and mypyc leave the source beside the library.
        source = library.with_name(library.name.partition(".")[0] + ".py")
        if not source.is_file():
            raise _NativeCode(f"{name} is native code", name=name)
        return spec_from_file_location(name, source)


@contextmanager
def checked(packages: Path) -> Generator[None]:
    """Hides the native code in the folder `packages`, and ends the build if the block cannot do without it."""
    finder = _SourceFinder(packages)
    sys.meta_path.insert(0, finder)
    try:
        yield
    except ImportError as error:
        cause: BaseException | None = error
        while cause is not None and not isinstance(cause, _NativeCode):
            cause = cause.__context__
        if cause is None:
            raise
        name = str(cause.name).partition(".")[0]
        fix = ALTERNATIVES.get(name, "use a package in pure Python")
        raise SystemExit(f"the package {name} has native code, which cannot be part of a component: {fix}") from None
    finally:
        sys.meta_path.remove(finder)
    # Only a warning: a library may import a client that the plugin never calls.
    for name in HTTP_CLIENTS:
        if name in sys.modules:
            print(f"warning: {name} needs sockets, which no plugin has: use `eigenshift.http`", file=sys.stderr)
