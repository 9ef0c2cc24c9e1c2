"""Starts real servers, and puts proxies in front of them, so that the tests can disturb their connections."""

import contextlib
import os
import shutil
import socket
import threading
import unittest

import lamppost
from tests.support.nodes import PROGRAMS, Node, Process, cluster, reserve_port, wait_for

HAPROXY = shutil.which("haproxy", path=os.environ.get("PATH", "") + ":/usr/sbin")


class Proxy:
    """Forwards connections from an address to a local port. It can cut them, or lose the responses."""

    def __init__(self, port, address=("127.0.0.1", 0)):
        self.port = port
        self.loses_responses = False
        self.loses_responses_after = None  # Once, a request with these bytes sets loses_responses.
        self._pairs = []
        self._listener = socket.create_server(address)
        self.address = "%s:%d" % self._listener.getsockname()
        threading.Thread(target=self._accept, daemon=True).start()

    def cut(self):
        for pair in self._pairs:
            for end in pair:
                with contextlib.suppress(OSError):
                    end.shutdown(socket.SHUT_RDWR)
        self._pairs.clear()

    def close(self):
        self._listener.close()
        self.cut()

    def _accept(self):
        with contextlib.suppress(OSError):  # Until close().
            while True:
                client = self._listener.accept()[0]
                try:
                    server = socket.create_connection(("127.0.0.1", self.port))
                except OSError:
                    client.close()
                    continue
                self._pairs.append((client, server))
                threading.Thread(target=self._forward, args=(client, server, False), daemon=True).start()
                threading.Thread(target=self._forward, args=(server, client, True), daemon=True).start()

    def _forward(self, source, target, are_responses):
        with contextlib.suppress(OSError), source, target:
            while data := source.recv(65536):
                if not are_responses and self.loses_responses_after and self.loses_responses_after in data:
                    self.loses_responses, self.loses_responses_after = True, None
                if not (are_responses and self.loses_responses):
                    target.sendall(data)


class ProxiedServer(Proxy):
    """A proxy that also has the attributes of the server behind it, such as kill. `address` is that of the proxy."""

    def __init__(self, server):
        self._server = server
        super().__init__(server.port)

    def __getattr__(self, name):
        return getattr(self._server, name)


class LoadBalancer(Process):
    """HAProxy, which takes turns among servers: for each connection in the mode "tcp", for each request in "http"."""

    def __init__(self, mode, *servers):
        if not HAPROXY:
            raise unittest.SkipTest("haproxy is not installed")
        super().__init__()
        self.port = reserve_port()
        self.address = f"{self.host}:{self.port}"
        protocol = "proto h2" if mode == "http" else ""
        lines = ["global", "nbthread 1", "maxconn 100", "listen functions", f"mode {mode}", "balance roundrobin"]
        lines += [f"bind {self.address} {protocol}"]
        lines += [f"server s{i} {server.address} {protocol}" for i, server in enumerate(servers)]
        (self.folder / "haproxy.cfg").write_text("\n".join(lines) + "\n")

    def command(self):
        return [HAPROXY, "-db", "-f", "haproxy.cfg"]

    def is_ready(self):
        socket.create_connection((self.host, self.port)).close()
        return True


@contextlib.contextmanager
def pair(*options):
    """Yields the primary and its replica, once they are in sync."""

    def is_protected(node):
        status = node.json("status")["pair"]
        return len(status["in_sync"]) == 2 and not (status.get("witness") or {}).get("problem")

    with cluster("AB", "--pair", "--enable-faults", *options) as nodes:
        wait_for("the pair to be in sync", lambda: all(map(is_protected, nodes)))
        yield nodes if nodes[0].json("status")["pair"]["primary"] == "A" else nodes[::-1]


@contextlib.contextmanager
def pair_with_witness(*options):
    """Yields the primary, its replica and the witness."""
    with Node("W", "--as-witness") as witness, pair("--witness", witness.start().address, *options) as nodes:
        yield *nodes, witness


class ServerTest(unittest.TestCase):
    """Ends its servers and clients after each test."""

    def behind_proxy(self, server):
        return self.enterContext(contextlib.closing(ProxiedServer(server)))

    def start(self, server):
        return self.behind_proxy(self.enterContext(server).start())

    def start_cluster(self, node_ids):
        nodes = [self.behind_proxy(node) for node in self.enterContext(cluster(node_ids, "--enable-faults"))]
        self.connect(nodes[0]).put("ready", "", replicas=len(nodes))
        for node in nodes:
            self.connect(node).get("ready")
        return nodes

    def make_client(self, *arguments, **options):
        client = lamppost.Client(*arguments, **{"timeout_s": 30, **options})
        self.addCleanup(client.close)
        return client

    def connect(self, *nodes, **options):
        return self.make_client([node.address for node in nodes], **options)

    def fault(self, nodes, *words):
        addresses = ",".join(f"127.0.0.1:{node.port}" for node in nodes)
        PROGRAMS.run("--nodes", addresses, "fault", *words)


class SharedPairTest(ServerTest):
    """All tests of a class share a pair with a witness. Each one uses only the keys that begin with self.key."""

    options = ()

    @classmethod
    def setUpClass(cls):
        nodes = pair_with_witness("--failover-timeout", "30s", *cls.options)  # A busy machine causes no fail-over.
        cls.primary, cls.replica, cls.witness = cls.enterClassContext(nodes)

    def setUp(self):
        self.key = self.id()
        self.client = self.connect(self.primary, self.replica)
