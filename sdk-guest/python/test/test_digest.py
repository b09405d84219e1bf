import json
import subprocess
import sys
import unittest
from pathlib import Path
from tempfile import TemporaryDirectory

from eigenshift import Avs, BlockId, Service, Task, codec, testing

VECTOR = json.loads((Path(__file__).parents[2] / "testdata/task-digest.json").read_bytes())

WITHOUT_DIGEST = """
from eigenshift import Avs, codec
class Plugin(Avs):
    name = schema = "test"
    request = response = codec.RAW
"""


class Raw(Avs[bytes, bytes]):
    request = response = codec.RAW

    def digest(self, task: Task[bytes], response: bytes) -> bytes:
        return self.task_digest(task, response)


def field(name: str) -> bytes:
    return bytes.fromhex(VECTOR[name][2:])


class Digest(unittest.TestCase):
    def test_the_task_digest_equals_that_of_the_other_sdks(self) -> None:
        service = Service("test", VECTOR["chainId"], field("serviceManager"))
        task = Task(field("request"), service, BlockId(1, field("blockHash")), 0, VECTOR["index"])
        self.assertEqual(testing.sign(Raw(), task, [field("response")])[0].digest, field("digest"))

    def test_a_plugin_without_a_digest_does_not_build(self) -> None:
        with TemporaryDirectory() as folder:
            Path(folder, "plugin.py").write_text(WITHOUT_DIGEST)
            command = [sys.executable, "-c", "from eigenshift import build; build.world()"]
            built = subprocess.run(command, cwd=folder, text=True, capture_output=True, check=False)
        self.assertNotEqual(built.returncode, 0)
        self.assertIn("must define `digest", built.stderr)
