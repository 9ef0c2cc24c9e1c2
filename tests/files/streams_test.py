"""In place of a file, "-" means standard input or output. A stream that is cut short is a failure."""

import base64
import json
import os
import subprocess
import unittest

from tests.support.nodes import PROGRAMS, TIMEOUT_S, FunctionServer, Node, start


class StreamsTest(unittest.TestCase):
    def setUp(self):
        self.node = self.enterContext(Node("A"))
        start(self.node)
        self.node.cli("put", "x", 10)

    def tearDown(self):
        self.assertEqual(list(self.node.folder.glob("-*")), [])

    def run_words(self, words, stdin=b"", stdout=subprocess.PIPE, exit_code=0, program=PROGRAMS.cli):
        result = subprocess.run([program, *words.split()], input=stdin, stdout=stdout, stderr=subprocess.PIPE,
                                cwd=self.node.folder, env={**os.environ, "LAMPPOST_NODE": self.node.address},
                                timeout=TIMEOUT_S, check=False)
        self.assertEqual(result.returncode, exit_code, (words, result.stderr))
        return result

    def test_a_snapshot_passes_through_pipes(self):
        for out, source in ("-", "-"), ("/dev/stdout", "/dev/stdin"):
            saved = self.run_words(f"snapshot save {out}")
            self.assertIn(b"saved 1 key", saved.stderr)
            self.assertEqual(self.run_words(f"snapshot verify {source} -o raw", saved.stdout).stdout, b"1\n")
        restored = self.enterContext(Node("A"))
        restore = f"snapshot restore - --data-dir {restored.data} --id A"
        for part in b"", saved.stdout[:-1]:
            self.run_words("snapshot verify -", part, exit_code=3)
            self.run_words(restore, part, exit_code=3)
            self.assertFalse(restored.data.exists())
        self.run_words(restore, saved.stdout)
        start(restored)
        self.assertEqual(restored.cli("get", "x"), "10\n")

    def test_a_snapshot_does_not_start_again_in_a_pipe(self):
        value = base64.b64encode(os.urandom(750_000)).decode()
        self.node.cli("load", "-", stdin="\n".join(json.dumps({"key": str(i), "value": value}) for i in range(48)))
        other = self.enterContext(Node("B"))
        start(other)
        with subprocess.Popen([PROGRAMS.cli, "--node", f"{self.node.address},{other.address}", "snapshot", "save", "-"],
                              cwd=self.node.folder, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as save:
            save.stdout.read(1)
            self.node.kill()
            self.assertIn(b"is incomplete; discard it", save.communicate(timeout=TIMEOUT_S)[1])
        self.assertEqual(save.returncode, 3)

    def test_lines_go_to_stdout_and_summaries_to_stderr(self):
        for words in "dump -", "dump /dev/stdout", "rescue --all data -":
            result = self.run_words(words + " -o json")
            self.assertEqual(json.loads(result.stdout), {"key": "x", "value": "10"})
            self.assertEqual(json.loads(result.stderr)["keys"], 1)
        self.run_words("load -", result.stdout[:-2], exit_code=3)

    def test_a_file_that_stdout_does_not_take_is_a_failure(self):
        reader, writer = os.pipe()
        os.close(reader)
        with open(writer, "wb") as closed, open("/dev/full", "wb") as full:
            for words in "snapshot save -", "dump -", "rescue --all data -", "trace --from - -o svg":
                for stdout in closed, full:
                    self.assertIn(b"standard output", self.run_words(words, stdout=stdout, exit_code=3).stderr)

    def test_values_params_and_traces_come_from_stdin(self):
        self.run_words("put x @-", b"piped")
        self.assertEqual(self.node.cli("get", "x"), "piped\n")
        self.run_words("trace --from - -o -")
        server = self.enterContext(FunctionServer())
        start(server)
        for word, stdin in ("a=@-", "piped"), ("@-", '{"a":"piped"}'):
            self.assertEqual(server.json("call", "echo", word, stdin=stdin)["outcome"]["result"], {"a": "piped"})

    def test_secrets_come_from_stdin(self):
        self.run_words("tls init tls node/A=127.0.0.1 user/ops=admin")
        self.node.stop()
        self.node.options += ["--tls-cert", "tls/node-A.crt", "--tls-key", "tls/node-A.key", "--tls-ca", "tls/ca.crt",
                              "--access-file", "tls/access"]
        self.node.start()
        for words, name in [("--token-file -", "user-ops.token"),
                            ("--tls-cert tls/user-ops.crt --tls-key -", "user-ops.key")]:
            secret = (self.node.folder / "tls" / name).read_bytes()
            self.run_words(f"--timeout {TIMEOUT_S}s --tls-ca tls/ca.crt {words} get x", secret)

    def test_explains_where_a_stream_cannot_work(self):
        for words in ["get x --session -", "watch --session -", "snapshot restore file --data-dir - --id A",
                      "rescue -", "tls init - user/ops=admin", "secret user - a read", "scenario A --draw -"]:
            self.assertIn(b"cannot be -", self.run_words(words, exit_code=2).stderr)
        for words in "--token-file - load -", "--token-file - put x -", "map put m a - b @-", "call echo a=@- b=@-":
            self.assertIn(b"only one argument", self.run_words(words, exit_code=2).stderr)
        for program, words in (PROGRAMS.kv, "--id A --port 0"), (PROGRAMS.rpc, "--port 0"):
            for option in "--data-dir", "--tls-key", "--access-file":
                result = self.run_words(f"{words} {option} -", exit_code=2, program=program)
                self.assertIn(b"cannot be -", result.stderr)
