import subprocess
import sys
import unittest
from pathlib import Path
from tempfile import TemporaryDirectory

from eigenshift import ChainError, HostError, _crash, chains, config, http, keyvalue, log, secrets, testing

PLUGIN = """
from eigenshift import Avs, Rotation, codec, secrets
class Plugin(Avs, Rotation):
    name = schema = "test"
    request = response = codec.RAW
    def next_leader(self, candidates, last, seed): return 0
    def digest(self, task, response): return self.task_digest(task, response)
"""


class Host(unittest.TestCase):
    def test_a_url_is_encoded_once_and_its_query_is_escaped(self) -> None:
        with testing.Host(http={"https://a.example/%C3%BC%20%2F?a=1&b=x%26y": http.Response(503)}) as host:
            reply = http.post("https://a.example/ü %2F?a=1", b"{}", headers={"X-Key": "k"}, query={"b": "x&y"})
        self.assertEqual(host.requests[0].headers, {"x-key": b"k"})
        self.assertRaisesRegex(HostError, "503", reply.raise_for_status)

    def test_state_and_log_are_recorded(self) -> None:
        with testing.Host(state={"old": b"", "count": b"2"}) as host:
            keyvalue.delete("old")
            log.info(str(keyvalue.increment("count", -5)))
        self.assertEqual(host.state, {"count": b"-3"})
        self.assertEqual(host.log, [("info", "-3")])

    def test_what_the_host_lacks_is_an_expected_failure(self) -> None:
        with testing.Host():
            self.assertRaises(HostError, config.require, "region")
            self.assertRaises(HostError, secrets.get, "api-key")
            self.assertRaises(HostError, http.get, "https://[")
            self.assertRaises(ChainError, chains.header, 10)

    def test_a_traceback_ends_with_the_innermost_place_in_the_authors_code(self) -> None:
        report = ""
        try:
            exec(compile("\nconfig.get('region')", "/0/plugin.py", "exec"))
        except RuntimeError as error:
            report = _crash.describe(error)
        self.assertRegex(report, r"in fake\npanic: RuntimeError: .* \(src/plugin.py:2\)\n$")

    def test_the_world_has_only_the_interfaces_that_the_plugin_uses(self) -> None:
        with TemporaryDirectory() as folder:
            Path(folder, "plugin.py").write_text(PLUGIN)
            script = "from eigenshift import build; print(*sum(build.world(), []))"
            printed = subprocess.check_output([sys.executable, "-c", script], cwd=folder, text=True)
        names = " ".join(name.split(":")[1].split("@")[0] for name in printed.split())
        always = "avs/types avs/log io/streams cli/stderr clocks/monotonic-clock clocks/wall-clock random/random"
        self.assertEqual(names, f"{always} secrets/store avs/task-lifecycle avs/rotation")

    def test_a_secrets_text_is_trimmed_and_must_be_utf8(self) -> None:
        with testing.Host(secrets={"text": b" key\n", "binary": b"\xff"}):
            self.assertEqual(secrets.text("text"), "key")
            self.assertRaisesRegex(HostError, "secrets.get", secrets.text, "binary")
