"""Runs real nodes and function servers on loopback, for all tests that are written in Python.

$LAMPPOST, $LAMPPOST_KV and $LAMPPOST_RPC name the programs. The defaults are their paths in a Bazel test.
"""

import contextlib
import ctypes
import dataclasses
import http.client
import json
import os
import pathlib
import random
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
import unittest
import urllib.error
import urllib.request

TIMEOUT_S = 60
SAFE, UNSAFE, NOT_SERVED, NEEDS_ATTENTION = VERDICTS = 0, 8, 9, 10  # The exit codes of `health` and `status`.
LOOPBACK = "127.0.0.1"
NEW_MOUNTS, NEW_USER, NEW_NETWORK = 0x20000, 0x10000000, 0x40000000


def reserve_port():
    """Returns a free port that no other test takes, by the rules of tests/integration/testing/ports.cc."""
    for port in random.sample(range(15000, 32000), 1000):
        claim = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        with contextlib.suppress(OSError), claim, socket.socket() as probe:
            claim.bind(f"\0lamppost-test-port-{port}")
            probe.bind(("127.0.0.1", port))
            # A process that another thread is starting keeps a copy of the probe for a moment.
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            claim.detach()  # The claim lasts until this process ends.
            return port
    raise OSError("found no free port")


def wait_for(what, condition, timeout_s=TIMEOUT_S):
    """Returns the first true result of the condition. A refused or closed connection counts as false."""
    deadline = time.monotonic() + timeout_s
    while time.monotonic() < deadline:
        with contextlib.suppress(ConnectionError):
            if result := condition():
                return result
        time.sleep(0.02)
    raise AssertionError(f"waited {timeout_s} s in vain for {what}")


def enter_namespace(kind):
    """Moves this thread and its future children into a new namespace. Skips the test if that is not permitted.

    Without root, the first call also needs a user namespace, which only a process with one thread can create.
    """
    unshare = ctypes.CDLL(None).unshare
    maps = {"setgroups": "deny", "uid_map": f"0 {os.geteuid()} 1", "gid_map": f"0 {os.getegid()} 1"}
    if unshare(kind) != 0:
        # AppArmor can permit a user namespace, but deny all rights in it. There is no way back, so a child tries first.
        trial = subprocess.run(["unshare", "--map-root-user", "--mount", "--net", "true"], stderr=subprocess.DEVNULL)
        if trial.returncode != 0 or unshare(NEW_USER | kind) != 0:
            raise unittest.SkipTest("cannot create namespaces (run as root)")
        for name, text in maps.items():
            pathlib.Path("/proc/self", name).write_text(text)


def _read_page(host, port, path):
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        with opener.open(f"http://{host}:{port}/{path}", timeout=TIMEOUT_S) as page:
            return page.read().decode()
    except urllib.error.HTTPError as error:
        error.close()
        raise


@contextlib.contextmanager
def temporary_folder():
    with tempfile.TemporaryDirectory(dir=os.environ.get("TEST_TMPDIR")) as name:
        yield pathlib.Path(name).resolve()


@dataclasses.dataclass(frozen=True)
class Programs:
    """The absolute paths of the three programs of one version."""

    cli: str
    kv: str
    rpc: str

    @classmethod
    def inside(cls, folder):
        return cls(*(os.path.abspath(folder / name) for name in ("lamppost", "lamppost-kv", "lamppost-rpc")))

    @classmethod
    def unpack(cls, package, folder):
        """Unpacks a Debian package or a tar archive into a new folder."""
        folder.mkdir()
        is_debian = str(package).endswith(".deb")
        subprocess.run(["dpkg-deb", "-x", package, folder] if is_debian else ["tar", "-xf", package, "-C", folder],
                       check=True)
        return cls.inside(*folder.glob("*/bin"))

    @property
    def version(self):
        return subprocess.check_output([self.kv, "--version"], text=True).split()[1]

    def run(self, *words, stdin="", exit_codes=(0,)):
        """Runs the command line client, and returns its output. Fails unless it ends with one of the exit codes."""
        result = subprocess.run([self.cli, "--timeout", f"{TIMEOUT_S}s", *map(str, words)], input=stdin,
                                capture_output=True, text=True, check=False)
        assert result.returncode in exit_codes, f"lamppost {words} exits with {result.returncode}: {result.stderr}"
        return result.stdout


PROGRAMS = Programs(cli=os.path.abspath(os.environ.get("LAMPPOST", "clients/cli/lamppost")),
                    kv=os.path.abspath(os.environ.get("LAMPPOST_KV", "services/kv/server/lamppost-kv")),
                    rpc=os.path.abspath(os.environ.get("LAMPPOST_RPC", "services/rpc/server/lamppost-rpc")))


class Process(contextlib.AbstractContextManager):
    """A program that can start several times in a folder of its own. Leaving the context removes both."""

    host = LOOPBACK

    def __init__(self, environment=None):
        self.folder = pathlib.Path(tempfile.mkdtemp(dir=os.environ.get("TEST_TMPDIR"))).resolve()
        self.process = None
        self._environment = environment

    def __exit__(self, *_):
        if self.process and self.process.poll() not in (None, 0, -signal.SIGKILL):
            print(self._describe_end(), file=sys.stderr)
        self.cut_power()
        shutil.rmtree(self.folder)

    def command(self):
        raise NotImplementedError

    def is_ready(self):
        raise NotImplementedError

    def start(self):
        """Does not wait until the program is ready."""
        with open(self.folder / "log", "ab") as log:
            self.process = subprocess.Popen(list(map(str, self.command())), cwd=self.folder, env=self._environment,
                                            stdout=log, stderr=log)
        return self

    def wait_until_ready(self):
        def is_ready():
            self.assert_running()
            return self.is_ready()

        wait_for(f"{self.process.args} to be ready", is_ready)

    def assert_running(self):
        assert self.process.poll() is None, self._describe_end()

    def log(self):
        """Returns the output of all starts."""
        return (self.folder / "log").read_text(errors="replace")

    def peak_memory_bytes(self):
        """Returns the largest resident size since the latest start."""
        status = pathlib.Path(f"/proc/{self.process.pid}/status").read_text()
        return int(re.search(r"VmHWM:\s*(\d+) kB", status)[1]) * 1024

    def stop(self):
        """Fails unless the program ends cleanly."""
        self.process.terminate()
        assert self.process.wait(TIMEOUT_S) == 0, self._describe_end()

    def kill(self):
        if self.process:
            self.process.kill()
            self.process.wait()

    def cut_power(self):
        """Kills the program, and removes the file in memory that a store leaves for its next process."""
        self.kill()
        for identity in self.folder.rglob("IDENTITY"):
            pathlib.Path("/dev/shm/lamppost-" + identity.read_text().strip()).unlink(missing_ok=True)

    def freeze(self):
        self.process.send_signal(signal.SIGSTOP)
        os.waitpid(self.process.pid, os.WUNTRACED)

    def thaw(self):
        self.process.send_signal(signal.SIGCONT)

    def _describe_end(self):
        return f"{self.process.args} has ended with {self.process.returncode}:\n{self.log()}"


class Server(Process):
    """A server that keeps its ports and its data. Changes of `options` and `programs` apply at the next start."""

    token = None  # `post` sends it.

    def __init__(self, *options, port=None, programs=PROGRAMS, environment=None):
        super().__init__(environment)
        self.programs = programs
        self.port, self.metrics_port = port or reserve_port(), reserve_port()
        self.address = f"{self.host}:{self.port}"
        self.data = self.folder / "data"
        self.options = ["--port", self.port, "--metrics-port", self.metrics_port, "--data-dir", self.data, *options]

    def cli(self, *words, **options):
        """Like Programs.run, for this server."""
        raise NotImplementedError

    def json(self, *words, **options):
        return json.loads(self.cli("-o", "json", *words, **options))

    def post(self, method, /, timeout_s=TIMEOUT_S, **request):
        """Calls a method with JSON, which is faster than the command line client. Returns the answer or the error."""
        headers = {"content-type": "application/json", "connect-timeout-ms": timeout_s * 1000}
        if self.token:
            headers["authorization"] = f"Bearer {self.token}"
        with contextlib.closing(http.client.HTTPConnection(self.address, timeout=2 * TIMEOUT_S)) as connection:
            connection.request("POST", "/" + method, json.dumps(request), headers)
            return json.load(connection.getresponse())

    def is_ready(self):
        with contextlib.suppress(urllib.error.URLError):
            _read_page(self.host, self.port, "healthz")
            return True
        return False

    def metrics_page(self):
        return _read_page(self.host, self.metrics_port, "metrics")

    def metrics(self):
        """Returns the value of each series."""
        return {name: float(value) for name, value in re.findall(r"(?m)^(\w.*) (\S+)$", self.metrics_page())}

    def metric(self, name):
        """Returns the value of a series, or 0 if the server does not report it."""
        return self.metrics().get(name, 0)


class Node(Server):
    def __init__(self, node_id, *options, **settings):
        super().__init__(*options, **settings)
        self.id = node_id

    def command(self):
        return [self.programs.kv, "--id", self.id, *self.options]

    def cli(self, *words, **options):
        if "status" in words:
            options.setdefault("exit_codes", VERDICTS)
        return self.programs.run("--node", self.address, *words, **options)


class FunctionServer(Server):
    def command(self):
        return [self.programs.rpc, *self.options]

    def cli(self, *words, **options):
        return self.programs.run("--server", self.address, *words, **options)


def start(*processes):
    """Starts all processes, and waits until they are ready."""
    for process in processes:
        process.start()
    for process in processes:
        process.wait_until_ready()


@contextlib.contextmanager
def cluster(node_ids, *options, kind=Node, **settings):
    """Yields the nodes of a new cluster, once they serve and reach each other. `kind` is their class."""
    with contextlib.ExitStack() as stack:
        nodes = [stack.enter_context(kind(node_id, *options, **settings)) for node_id in node_ids]
        for node in nodes:
            node.options += ["--peers", ",".join(peer.address for peer in nodes)]
        start(*nodes)
        wait_until_converged(nodes)
        yield nodes


def wait_until_converged(nodes):
    """Waits until the nodes serve equal contents, and know that no member lacks a write."""
    def has_converged():
        states = [node.json("status") for node in nodes]
        return all(state["converged"] and state["state"] == "NODE_STATE_SERVING" and
                   state["content_hash"] == states[0]["content_hash"] for state in states)

    wait_for("the nodes to converge", has_converged)


def wait_until_equal(*nodes):
    """Waits until the nodes have the same writes and the same content hash. Other members may be down."""
    def are_equal():
        states = [(state["version_vector"], state["content_hash"]) for state in (node.json("status") for node in nodes)]
        return all(state == states[0] for state in states)

    wait_for("the nodes to have equal contents", are_equal)
