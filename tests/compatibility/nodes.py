"""Runs the servers of any version of Lamppost on loopback."""

import contextlib
import json
import os
import pathlib
import subprocess
import urllib.error
import urllib.request

from tests.redis.resp import TIMEOUT_S
from tests.redis.servers import wait_for


class Programs:
    """The three programs of one version. The paths may be given in any order."""

    def __init__(self, paths):
        by_name = {os.path.basename(path): os.path.abspath(path) for path in paths}
        self.cli, self.kv, self.rpc = by_name["lamppost"], by_name["lamppost-kv"], by_name["lamppost-rpc"]
        self.version = subprocess.check_output([self.kv, "--version"], text=True).split()[1]

    @classmethod
    def unpack(cls, package, folder):
        """Unpacks a Debian package or a tar archive into a new folder."""
        folder.mkdir()
        is_debian = str(package).endswith(".deb")
        subprocess.run(["dpkg-deb", "-x", package, folder] if is_debian else ["tar", "-xf", package, "-C", folder],
                       check=True)
        return cls(folder.glob("*/bin/*"))

    def run(self, *words, stdin=""):
        """Runs the command line client, and returns its JSON output. A key without a value is no failure."""
        result = subprocess.run([self.cli, "--timeout", f"{TIMEOUT_S}s", "-o", "json", *map(str, words)], input=stdin,
                                capture_output=True, text=True, check=False)
        assert result.returncode in (0, 1), f"lamppost {words} exits with {result.returncode}: {result.stderr}"
        return json.loads(result.stdout)


class Server:
    """A server with its data and its log in a folder. It can start several times, with different programs."""

    def __init__(self, folder, server_id, port, options, environment=None):
        self.id = server_id
        self.address = f"127.0.0.1:{port}"
        self.data = pathlib.Path(folder, server_id)
        self.programs = None
        self._options = ["--id", server_id, "--port", port, "--data-dir", self.data, *options]
        self._environment = environment
        self._log = pathlib.Path(folder, f"{server_id}.log")
        self._process = None

    def log(self):
        return self._log.read_text(errors="replace")

    def wait_until_serving(self):
        wait_for(f"{self.id} to serve", self._is_serving)

    def stop(self):
        self._process.terminate()
        assert self._process.wait(TIMEOUT_S) == 0, f"{self.id} has not stopped cleanly:\n{self.log()}"

    def kill(self):
        """Ends the process like a power failure: also removes the file in memory that it leaves for the next one."""
        if self._process:
            self._process.kill()
            self._process.wait()
        for identity in self.data.rglob("IDENTITY"):
            pathlib.Path("/dev/shm/lamppost-" + identity.read_text().strip()).unlink(missing_ok=True)

    def _launch(self, programs, program):
        self.programs = programs
        with open(self._log, "ab") as log:
            self._process = subprocess.Popen([program, *map(str, self._options)], stdout=log, stderr=log,
                                             env=self._environment)

    def _is_serving(self):
        assert self._process.poll() is None, f"{self.id} has ended with {self._process.returncode}:\n{self.log()}"
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with contextlib.suppress(urllib.error.URLError), opener.open(f"http://{self.address}/healthz", None, TIMEOUT_S):
            return True
        return False


class Node(Server):
    def launch(self, programs):
        """Does not wait for the node."""
        self._launch(programs, programs.kv)

    def run(self, *words, stdin=""):
        return self.programs.run("--node", self.address, *words, stdin=stdin)


class FunctionServer(Server):
    def launch(self, programs):
        """Does not wait for the server."""
        self._launch(programs, programs.rpc)

    def run(self, *words):
        return self.programs.run("--server", self.address, *words)


def start(programs, *servers):
    for server in servers:
        server.launch(programs)
    for server in servers:
        server.wait_until_serving()


def wait_until_equal(*nodes):
    """Waits until the nodes have the same writes and the same content hash."""
    def are_equal():
        states = [(state["version_vector"], state["content_hash"]) for state in (node.run("status") for node in nodes)]
        return all(state == states[0] for state in states)

    wait_for("the nodes to have equal contents", are_equal)
