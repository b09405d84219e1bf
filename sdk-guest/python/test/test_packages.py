import sys
import unittest
from importlib import import_module
from pathlib import Path
from tempfile import TemporaryDirectory
from unittest.mock import patch

from eigenshift import _packages

FILES = {
    "pydantic_core.so": "",
    "direct.py": "import pydantic_core",
    "wrapping.py": "try: import pydantic_core\nexcept ImportError: raise ImportError('reinstall')",
    "optional.py": "try: import pydantic_core\nexcept ImportError: pass",
    "compiled.so": "",
    "compiled.py": "",
}


def load(*names: str) -> None:
    with TemporaryDirectory() as folder, patch.object(sys, "path", [folder]), patch.dict(sys.modules):
        for name, text in FILES.items():
            Path(folder, name).write_text(text)
        with _packages.checked(Path(folder)):
            for name in names:
                import_module(name)


class Packages(unittest.TestCase):
    def test_required_native_code_is_named_with_an_alternative(self) -> None:
        for name in ["direct", "wrapping"]:
            self.assertRaisesRegex(SystemExit, "pydantic_core has native code.*pydantic<2", load, name)

    def test_native_code_with_a_fallback_is_neither_refused_nor_blamed(self) -> None:
        self.assertRaisesRegex(ModuleNotFoundError, "not_installed", load, "optional", "compiled", "not_installed")
