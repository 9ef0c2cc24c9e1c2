"""Runs the nodes A and B with Redis ports. $LAMPPOST_KV and $LAMPPOST are the paths of the programs.

usage: cluster.py COMMAND…   runs the command with the nodes' Redis ports in $REDIS_PORT_A and $REDIS_PORT_B
"""

import contextlib
import json
import os
import random
import socket
import subprocess
import sys
import tempfile
import time

TIMEOUT_S = 60


def wait_until(is_done, description):
    deadline = time.monotonic() + TIMEOUT_S
    while not is_done():
        if time.monotonic() > deadline:
            raise TimeoutError(f"timed out waiting until {description}")
        time.sleep(0.02)


def free_ports(count):
    """Avoids the range from which the system assigns ports, so that no connection takes the port of a stopped node."""
    ports = []
    for port in random.sample(range(15000, 32000), 1000):
        with contextlib.suppress(OSError), socket.socket() as probe:
            probe.bind(("127.0.0.1", port))
            ports.append(port)
        if len(ports) == count:
            break
    return ports


class Node:
    """A process that keeps its ports and its data when it restarts."""

    def __init__(self, node_id, port, redis_port, peer_port, folder):
        self.id = node_id
        self.redis_port = redis_port
        self._port = port
        self._command = [os.environ["LAMPPOST_KV"], "--id", node_id, "--port", str(port), "--enable-faults",
                         "--redis-port", str(redis_port), "--peers", f"127.0.0.1:{peer_port}",
                         "--data-dir", f"{folder}/{node_id}"]
        self.start()

    def start(self):
        self._process = subprocess.Popen(self._command)

    def kill(self):
        self._process.kill()
        self._process.wait()

    def lamppost(self, *words):
        command = [os.environ["LAMPPOST"], "--node", f"127.0.0.1:{self._port}", "--timeout", f"{TIMEOUT_S}s", *words]
        return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout

    def status(self):
        return json.loads(self.lamppost("status", "-o", "json"))

    def wait_until_serving(self):
        wait_until(lambda: self.status()["state"] == "serving", f"node {self.id} serves")


def wait_until_converged(nodes):
    def is_converged():
        statuses = [node.status() for node in nodes]
        return all(status["converged"] and status["content_hash"] == statuses[0]["content_hash"] for status in statuses)

    wait_until(is_converged, "the nodes have equal data")


@contextlib.contextmanager
def two_nodes():
    """Yields the nodes A and B when they serve and are connected."""
    port_a, port_b, redis_port_a, redis_port_b = free_ports(4)
    with contextlib.ExitStack() as cleanup:
        folder = cleanup.enter_context(tempfile.TemporaryDirectory(dir=os.environ.get("TEST_TMPDIR")))
        nodes = []
        for settings in (("A", port_a, redis_port_a, port_b), ("B", port_b, redis_port_b, port_a)):
            nodes.append(Node(*settings, folder))
            cleanup.callback(nodes[-1].kill)
        for node in nodes:
            node.wait_until_serving()
        wait_until_converged(nodes)
        yield nodes


def url(node_id, database=0):
    """For the command that main runs."""
    port = os.environ[f"REDIS_PORT_{node_id}"]
    return f"redis://127.0.0.1:{port}/{database}"


def main():
    with two_nodes() as nodes:
        ports = {f"REDIS_PORT_{node.id}": str(node.redis_port) for node in nodes}
        return subprocess.run(sys.argv[1:], env={**os.environ, **ports}, check=False).returncode


if __name__ == "__main__":
    sys.exit(main())
