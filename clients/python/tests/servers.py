"""Runs real servers for the tests, and disturbs them."""

import contextlib
import os
import random
import signal
import socket
import subprocess
import tempfile
import threading
import time
import unittest

import lamppost

KV = os.environ["LAMPPOST_KV"]
RPC = os.environ["LAMPPOST_RPC"]
PATIENCE_S = 60


def free_ports(count):
    """These are not in the range from which the system assigns ports, so no connection takes them before the servers start."""
    ports = []
    for port in random.sample(range(15000, 32000), 1000):
        with contextlib.suppress(OSError), socket.socket() as probe:
            probe.bind(("127.0.0.1", port))
            ports.append(port)
        if len(ports) == count:
            break
    return ports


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


class Server(Proxy):
    """A program behind a proxy."""

    def __init__(self, command, port, data):
        super().__init__(port)
        self.data = data
        self._command = [*command, "--port", str(port), "--data-dir", data]
        self.start()

    def start(self):
        self._process = subprocess.Popen(self._command)

    def kill(self):
        self._process.kill()
        self._process.wait()

    def freeze(self):
        self._process.send_signal(signal.SIGSTOP)
        os.waitpid(self._process.pid, os.WUNTRACED)

    def thaw(self):
        self._process.send_signal(signal.SIGCONT)

    def close(self):
        self.kill()
        super().close()


class ServerTest(unittest.TestCase):
    """Ends its servers and clients after each test."""

    def folder(self):
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        return folder.name

    def start(self, command, port=0):
        server = Server(command, port or free_ports(1)[0], self.folder())
        self.addCleanup(server.close)
        return server

    def start_cluster(self, node_ids):
        ports = free_ports(len(node_ids))
        nodes = []
        for node_id, port in zip(node_ids, ports):
            peers = ",".join(f"127.0.0.1:{other}" for other in ports if other != port)
            nodes.append(self.start([KV, "--id", node_id, "--peers", peers, "--enable-faults"], port))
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
        command = [os.environ["LAMPPOST"], "--nodes", addresses, "--timeout", "30s", "fault", *words]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)

    def wait_until(self, is_done):
        deadline = time.monotonic() + PATIENCE_S
        while not is_done():
            self.assertLess(time.monotonic(), deadline)
            time.sleep(0.05)
