"""Builds the project in the current folder. `eigenshift plugin build` runs this module.

    python -m eigenshift.build component FILE    writes the component
    python -m eigenshift.build types FOLDER      writes the bindings of all interfaces, to type-check the SDK

The world follows from the SDK modules that the plugin loads, and the classes that it inherits.
"""

import re
import subprocess
import sys
import sysconfig
from collections.abc import Iterable
from pathlib import Path
from tempfile import TemporaryDirectory

from . import _packages, avs
from ._load import load

# `--stub-wasi` removes the files and sockets that CPython imports, but also every other interface of that namespace.
# So ours have an alias during the build. It has the same length, because the binary is patched in place.
WASI = b"wasi:"
WASI_ALIAS = b"wazi:"

IMPORTS = {
    # Every plugin uses the log: its tracebacks go there. Clocks and random bytes need no grant.
    "eigenshift": [
        "eigenshift:avs/types@0.1.0",
        "eigenshift:avs/log@0.1.0",
        "wazi:io/streams@0.2.12",
        "wazi:cli/stderr@0.2.12",
        "wazi:clocks/monotonic-clock@0.2.12",
        "wazi:clocks/wall-clock@0.2.12",
        "wazi:random/random@0.2.12",
    ],
    "eigenshift.chain": ["eigenshift:avs/chain@0.1.0"],
    "eigenshift.chains": ["eigenshift:avs/chain@0.1.0", "eigenshift:chains/reader@0.1.0"],
    "eigenshift.config": ["wazi:config/store@0.2.0-rc.1"],
    "eigenshift.http": ["wazi:http/types@0.2.12", "wazi:http/outgoing-handler@0.2.12"],
    "eigenshift.keyvalue": ["wazi:keyvalue/store@0.2.0-draft2", "wazi:keyvalue/atomics@0.2.0-draft2"],
    "eigenshift.secrets": ["eigenshift:secrets/store@0.1.0"],
}

EXPORTS: dict[type, str] = {
    avs.Avs: "eigenshift:avs/task-lifecycle@0.1.0",
    avs.TaskSource: "eigenshift:avs/task-source@0.1.0",
    avs.TaskSubmission: "eigenshift:avs/task-submission@0.1.0",
    avs.Rotation: "eigenshift:avs/rotation@0.1.0",
    avs.OperatorDirectory: "eigenshift:avs/operator-directory@0.1.0",
    avs.ChainEvents: "eigenshift:chains/events@0.1.0",
    avs.Observer: "eigenshift:observation/observer@0.1.0",
}

# Only the world of a plugin with shared state has these: nodes of release 0.4 refuse them.
STATE_STORE = "eigenshift:state/store@0.1.0"
STATE_FOLD = "eigenshift:state/fold@0.1.0"
STATE_WIT = Path("wit/deps/state")


def _imports(modules: Iterable[str]) -> list[str]:
    return list(dict.fromkeys(name for module in IMPORTS if module in modules for name in IMPORTS[module]))


def world() -> tuple[list[str], list[str]]:
    """Loads the plugin, and returns the interfaces that it imports and exports."""
    with _packages.checked(Path(sysconfig.get_path("platlib"))):
        parts = load()
    exports = [name for base, name in EXPORTS.items() if any(isinstance(part, base) for part in parts)]
    if isinstance(parts[0], avs.Fold):
        return [*_imports(sys.modules), STATE_STORE], [*exports, STATE_FOLD]
    return _imports(sys.modules), exports


def _names(interface: str) -> list[str]:
    """Returns the names of an interface's package and of itself, in snake case."""
    return re.split("[:/@]", interface.replace("-", "_"))[1:3]


def _componentize_py(imports: list[str], exports: Iterable[str], arguments: list[str]) -> None:
    with TemporaryDirectory() as folder:
        for source in Path("wit/deps").rglob("*.wit"):
            copy = folder / source.relative_to("wit")
            copy.parent.mkdir(parents=True, exist_ok=True)
            copy.write_bytes(source.read_bytes().replace(WASI, WASI_ALIAS))
        items = [f"import {name};" for name in imports] + [f"export {name};" for name in exports]
        Path(folder, "world.wit").write_text("\n".join(["package local:plugin;", "world avs-plugin {", *items, "}"]))
        # By default, a module's name depends on the other interfaces of the world.
        names = [f"--import-interface-name={name}={'_'.join(_names(name))}" for name in imports]
        tool = Path(sysconfig.get_path("scripts"), "componentize-py")
        if subprocess.call([sys.executable, tool, "-d", folder, "-w", "avs-plugin", *names, *arguments]):
            raise SystemExit(1)


def _component(output: Path) -> None:
    sys.path.insert(0, "src")
    imports, exports = world()
    if STATE_FOLD in exports and not STATE_WIT.is_dir():
        raise SystemExit(f"shared state needs {STATE_WIT}: run `eigenshift plugin update`")
    with TemporaryDirectory() as folder:
        modules = [_names(name)[1] for name in exports]
        lines = [f"from eigenshift._exports.{name} import {name.title().replace('_', '')}\n" for name in modules]
        lines.append("from eigenshift._warm import warm\nwarm()\n")
        Path(folder, "eigenshift_entry.py").write_text("".join(lines))
        paths = ["src", Path(__file__).parent.parent, sysconfig.get_path("purelib"), folder]
        options = [f"--python-path={path}" for path in paths]
        _componentize_py(
            imports, exports, ["componentize", "eigenshift_entry", *options, "--stub-wasi", "-o", str(output)]
        )
    output.write_bytes(output.read_bytes().replace(WASI_ALIAS, WASI))


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["component", path]:
            _component(Path(path))
        case ["types", path]:
            state = [STATE_STORE] if STATE_WIT.is_dir() else []
            _componentize_py(_imports(IMPORTS) + state, EXPORTS.values(), ["bindings", path])
        case _:
            raise SystemExit(__doc__)
