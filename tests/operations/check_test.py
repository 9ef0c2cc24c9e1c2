"""--check gives the verdict of a start, changes nothing, and runs beside a server."""

import os
import subprocess
import unittest

from tests.support.nodes import PROGRAMS, TIMEOUT_S, FunctionServer, Node, start, temporary_folder, wait_for

KV, RPC = [PROGRAMS.kv, "--id", "A"], [PROGRAMS.rpc]
SECRET = ["--secret-file", "secret"]


def certificate(name, key=None):
    return ["--tls-ca", "tls/ca.crt", "--tls-cert", f"tls/{name}.crt", "--tls-key", f"tls/{key or name}.key"]


def state_of(folder):
    """The time of the last change also shows a new mode, and a file that was created and deleted again."""
    return {path: path.stat().st_ctime_ns for path in [folder, *folder.rglob("*")]}


class CheckTest(unittest.TestCase):
    def setUp(self):
        self.folder = self.enterContext(temporary_folder())
        servers = [f"{name}=localhost" for name in ("node/A", "node/B", "server/rpc")]
        PROGRAMS.run("tls", "init", self.folder / "tls", *servers, "user/alice=read")
        (self.folder / "secret").write_text(PROGRAMS.run("secret", "new"))
        (self.folder / "witness").write_text(PROGRAMS.run("secret", "witness", self.folder / "secret"))
        (self.folder / "wrong").write_text("wrong\n")
        for name in "secret", "tls/node-A.key":
            (self.folder / name).chmod(0o644)  # A start makes these files private.

    def execute(self, command, **variables):
        return subprocess.run(list(map(str, command)), cwd=self.folder, env=os.environ | variables, capture_output=True,
                              text=True, timeout=TIMEOUT_S, check=False)

    def check(self, command, **variables):
        before = state_of(self.folder)
        result = self.execute([*command, "--check"], **variables)
        self.assertEqual(state_of(self.folder), before)
        return result

    def test_accepts_valid_settings(self):
        for command in [
            KV, [*KV, *SECRET, "--access-file", "tls/access"], [*KV, *certificate("node-A")],
            [*KV, "--as-witness", "--secret-file", "witness"], [*KV, "--redis-port", 0, "--access-file", "tls/access"],
            RPC, [*RPC, *SECRET], [*RPC, *certificate("server-rpc"), "--functions-dir", "."],
        ]:
            with self.subTest(command):
                result = self.check(command)
                self.assertEqual((result.returncode, result.stdout), (0, "the settings are valid\n"), result.stderr)

    def test_refuses_what_a_start_refuses(self):
        for command, variables, exit_code, reason in [
            ([*KV, "--listen", "0.0.0.0"], {}, 2, "--insecure"),
            ([*KV, "--peers", "192.0.2.1:8000"], {}, 2, "is on another host"),
            (KV, {"LAMPPOST_KV_WITNESS": ""}, 2, "LAMPPOST_KV_WITNESS"),
            ([*KV, "--secret-file", "missing"], {}, 1, "missing: "),
            ([*KV, "--secret-file", "witness"], {}, 1, "the secret of a witness"),
            ([*KV, *SECRET, "--access-file", "wrong"], {}, 1, "wrong: line 1"),
            ([*KV, "--redis-port", 0, "--access-file", "wrong"], {}, 1, "wrong: line 1"),
            ([*KV, *certificate("node-B")], {}, 1, "must identify"),
            ([*KV, *certificate("node-A", key="node-B")], {}, 1, "the key does not belong"),
            (RPC, {"LAMPPOST_RPC_LISTEN": "0.0.0.0"}, 2, "--insecure"),
            ([*RPC, "--functions-dir", "missing"], {}, 1, "cannot read the functions directory"),
            ([*RPC, "--secret-file", "wrong"], {}, 1, "wrong: "),
            ([*RPC, *certificate("node-A")], {}, 1, "must identify"),
            ([*RPC, "--request-store", "etcd://127.0.0.1:1", "--etcd-ca", "wrong"], {}, 1, "wrong: "),
        ]:
            for run in self.check, self.execute:
                with self.subTest(command=command, run=run.__name__):
                    result = run([*command, "--port", 0], **variables)
                    self.assertEqual((result.returncode, result.stdout), (exit_code, ""), result.stderr)
                    self.assertIn(reason, result.stderr)

    def test_runs_beside_a_server_with_the_same_ports_and_directory(self):
        for server, words in (Node("A"), ["put", "x", 1]), (FunctionServer(), ["call", "add", "a=5", "b=7"]):
            start(self.enterContext(server))
            result = self.check(server.command())
            self.assertEqual(result.returncode, 0, result.stderr)
            server.cli(*words)

    def test_no_variable_turns_a_start_into_a_check(self):
        node = self.enterContext(Node("A", environment=os.environ | {"LAMPPOST_KV_CHECK": "true"}))
        start(node)
        wait_for("the warning", lambda: "unknown environment variable LAMPPOST_KV_CHECK" in node.log())
