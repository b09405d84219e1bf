"""Creates the project's plugin: natively to derive its world, and again in the component."""

from importlib import import_module
from typing import Any, cast

from .avs import Avs, Fold, Observer


def load() -> tuple[Any, Any]:
    """Returns the instance of `Plugin`, and its `Avs`. They differ for the classes of `onchain`."""
    plugin_class: Any = getattr(import_module("plugin"), "Plugin", object)
    if "digest" in getattr(plugin_class, "__abstractmethods__", ()):
        raise SystemExit(
            "the class `Plugin` in src/plugin.py must define `digest(self, task, response)`. Return "
            "`self.task_digest(task, response)`, or `keccak256(self.response.encode(response))` if your contract "
            "checks the hash of the response alone"
        )
    plugin: Any = plugin_class()
    avs: Any = plugin if Avs in type(cast(object, plugin)).__mro__ else getattr(plugin, "callbacks", object)()
    bases = type(cast(object, avs)).__mro__
    if Avs not in bases:
        raise SystemExit("src/plugin.py must define a class `Plugin` that inherits `Avs` or the bindings' `Contract`")
    for name in ["name", "schema", "request", "response", *(["observation"] if Observer in bases else [])]:
        if not hasattr(avs, name):
            raise SystemExit(f"the class `Plugin` in src/plugin.py must set `{name}`")
    for name in ["key", "value"] if Fold in type(cast(object, plugin)).__mro__ else []:
        if not hasattr(plugin, name):
            raise SystemExit(f"the class `Plugin` in src/plugin.py must set `{name}`")
    return plugin, avs
