"""Runs nodes and Redis for the tests. LAMPPOST_KV and LAMPPOST name the node and the command line client."""

import contextlib
import json
import os
import pathlib
import random
import re
import socket
import subprocess
import tempfile
import time
import unittest
import urllib.request

from tests.redis.resp import TIMEOUT_S, Connection, Error


def reserve_port():
    """Returns a free port that no other test takes, by the rules of tests/integration/testing/ports.cc."""
    for port in random.sample(range(15000, 32000), 1000):
        claim = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        with contextlib.suppress(OSError), claim, socket.socket() as probe:
            claim.bind(f"\0lamppost-test-port-{port}")
            probe.bind(("127.0.0.1", port))
            claim.detach()  # The claim lasts until this process ends.
            return port
    raise OSError("found no free port")


def wait_for(what, condition):
    """Returns the first true result of the condition. A refused or closed connection counts as false."""
    deadline = time.monotonic() + TIMEOUT_S
    while time.monotonic() < deadline:
        with contextlib.suppress(ConnectionError):
            if result := condition():
                return result
        time.sleep(0.02)
    raise AssertionError(f"waited {TIMEOUT_S} s in vain for {what}")


def lamppost(*words):
    """Runs the command line client, and returns its output."""
    result = subprocess.run([os.environ["LAMPPOST"], "--timeout", f"{TIMEOUT_S}s", *map(str, words)],
                            capture_output=True, text=True, check=False)
    assert result.returncode == 0, f"lamppost {words} has exit code {result.returncode}: {result.stderr}"
    return result.stdout


class Server:
    """A process that serves the Redis protocol on redis_port."""

    def __init__(self, folder):
        self.folder = folder
        self.redis_port = reserve_port()
        self.command = []
        self.process = None

    def start(self):
        with open(self.folder / "log", "wb") as log:
            self.process = subprocess.Popen(self.command, cwd=self.folder, stdout=log, stderr=log)

    def log(self):
        return (self.folder / "log").read_text(errors="replace")

    def call(self, *words):
        """Sends one command on a new connection."""
        assert self.process.poll() is None, f"the server has ended with {self.process.returncode}:\n{self.log()}"
        with Connection(self.redis_port) as connection:
            return connection.call(*words)

    def wait_until_ready(self):
        wait_for("the server to be ready", lambda: self.call("EXISTS", "ready") == 0)

    def kill(self):
        self.process.kill()
        self.process.wait()

    def close(self):
        self.kill()


class Redis(Server):
    def __init__(self, folder):
        super().__init__(folder)
        self.command = ["redis-server", "--bind", "127.0.0.1", "--port", str(self.redis_port), "--save", ""]


class Node(Server):
    def __init__(self, folder, node_id, options):
        super().__init__(folder)
        self.port, self.metrics_port = reserve_port(), reserve_port()
        self.address = f"127.0.0.1:{self.port}"
        self.command = [os.path.abspath(os.environ["LAMPPOST_KV"]), "--id", node_id, "--data-dir", "data",
                        *map(str, ["--port", self.port, "--metrics-port", self.metrics_port, *options]),
                        "--redis-port", str(self.redis_port)]

    def cli(self, *words):
        return lamppost("--node", self.address, *words)

    def json(self, *words):
        return json.loads(self.cli("-o", "json", *words))

    def metric(self, name):
        """Returns the value of a series, or 0 if the node does not report it."""
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(f"http://127.0.0.1:{self.metrics_port}/metrics", timeout=TIMEOUT_S) as page:
            found = re.search(rf"^{re.escape(name)} (\S+)$", page.read().decode(), re.MULTILINE)
        return float(found[1]) if found else 0

    def close(self):
        """Also removes the small file in memory that a node leaves for its next process."""
        self.kill()
        with contextlib.suppress(OSError):
            os.remove("/dev/shm/lamppost-" + (self.folder / "data/IDENTITY").read_text().split("\n")[0])


class ServerTest(unittest.TestCase):
    """Ends its servers and connections after each test."""

    def folder(self):
        folder = tempfile.TemporaryDirectory(dir=os.environ.get("TEST_TMPDIR"))
        self.addCleanup(folder.cleanup)
        return pathlib.Path(folder.name)

    def launch(self, server):
        server.start()
        self.addCleanup(server.close)
        return server

    def launch_node(self, *options, node_id="A"):
        """Does not wait for the node."""
        return self.launch(Node(self.folder(), node_id, options))

    def start_node(self, *options):
        node = self.launch_node(*options)
        node.wait_until_ready()
        return node

    def start_pair(self):
        """Returns the nodes A and B of one cluster."""
        nodes = [Node(self.folder(), node_id, ["--enable-faults"]) for node_id in "AB"]
        for node, peer in zip(nodes, reversed(nodes)):
            node.command += ["--peers", peer.address]
            self.launch(node)
        self.wait_until_converged(nodes)
        return nodes

    def wait_until_converged(self, nodes):
        def has_converged():
            states = [node.json("status") for node in nodes]
            return all(state["converged"] and state["state"] == "serving" and
                       state["content_hash"] == states[0]["content_hash"] for state in states)

        wait_for("the nodes to converge", has_converged)

    def connect(self, server, tls=None):
        connection = Connection(server.redis_port, tls)
        self.addCleanup(connection.close)
        return connection

    def assert_error(self, reply, pattern):
        """The pattern must match the beginning of the error's text."""
        self.assertIsInstance(reply, Error)
        self.assertRegex(reply.text, "^" + pattern)
