"""The servers start without options, log at most three lines for a normal start, and name themselves in each line."""

import fcntl
import json
import re
import socket
import struct
import subprocess
import time
import unittest

from tests.support.nodes import (NEW_NETWORK, PROGRAMS, TIMEOUT_S, FunctionServer, Node, Process, enter_namespace,
                                 start, temporary_folder, wait_for)

START_LINES_MAX = 3
QUIET_S = 4  # Long enough for the lines that a node logs with a delay, such as the end of a catch-up.


class Program(Process):
    """A server that gets only the given options."""

    def __init__(self, *command):
        super().__init__()
        self._command = command

    def command(self):
        return self._command


def failed_start(*command):
    with temporary_folder() as folder:
        return subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=60, check=False)


class DefaultsTest(unittest.TestCase):
    def use_private_ports(self):
        """Moves the test into a new network namespace, in which the default ports are free."""
        enter_namespace(NEW_NETWORK)
        set_flags, is_up = 0x8914, 1
        with socket.socket() as control:
            fcntl.ioctl(control, set_flags, struct.pack("16sH22x", b"lo", is_up))

    def test_the_command_finds_a_node_that_has_no_options(self):
        self.use_private_ports()
        node = self.enterContext(Program(PROGRAMS.kv)).start()
        self.assertRegex(PROGRAMS.run("put", "x", 10), r"^OK \d+@solo\.1")
        node.stop()
        self.assertTrue((node.folder / "solo.lamppost").is_dir())
        node.start()
        self.assertEqual(PROGRAMS.run("get", "x"), "10\n")

    def test_the_command_finds_a_function_server_that_has_no_options(self):
        self.use_private_ports()
        self.enterContext(Program(PROGRAMS.rpc)).start()
        self.assertEqual(PROGRAMS.run("call", "add", "a=5", "b=7", "-o", "raw"), "12\n")

    def test_a_default_port_that_is_in_use_is_explained(self):
        self.use_private_ports()
        for program, port in (PROGRAMS.kv, 8000), (PROGRAMS.rpc, 5000):
            with self.subTest(program), socket.create_server(("127.0.0.1", port)):
                result = failed_start(program)
                self.assertEqual(result.returncode, 1)
                self.assertRegex(result.stderr, f"node=.*port {port} .*is in use.*choose another port")

    def test_nodes_that_work_together_need_an_id(self):
        for options in (["--peers", "127.0.0.1:8001"], ["--pair"], ["--redis-port", "6379"],
                        ["--witness", "127.0.0.1:8002"], ["--as-witness"]):
            with self.subTest(options):
                result = failed_start(PROGRAMS.kv, *options)
                self.assertEqual(result.returncode, 2)
                self.assertIn(f"--id is required with {options[0]}", result.stderr)

    def test_the_data_of_another_node_needs_its_id(self):
        node = self.enterContext(Node("A"))
        start(node)
        node.stop()
        result = failed_start(PROGRAMS.kv, "--port", "0", "--data-dir", node.data)
        self.assertEqual(result.returncode, 1)
        self.assertIn("use --id A", result.stderr)

    def test_a_node_with_the_default_id_keeps_its_data_when_it_gets_a_peer(self):
        solo, peer = self.enterContext(Node("solo")), self.enterContext(Node("B"))
        first = self.enterContext(Program(PROGRAMS.kv, *solo.options)).start()
        solo.cli("put", "x", 10)
        first.stop()
        solo.options += ["--peers", peer.address]
        peer.options += ["--peers", solo.address]
        start(solo, peer)
        wait_for("the key on B", lambda: peer.cli("get", "x", exit_codes=range(256)) == "10\n")


class StartLogTest(unittest.TestCase):
    def assert_quiet_starts(self, servers, settle=lambda: None):
        """Starts the servers a moment after one another, twice: with empty directories, and with their data.

        `servers` maps names to servers. Returns the lines of each server's first start.
        """
        first_lines = {}
        for _ in range(2):
            before = {name: len(server.log()) if server.process else 0 for name, server in servers.items()}
            for server in servers.values():
                server.start()
                time.sleep(0.2)
            for server in servers.values():
                server.wait_until_ready()
            settle()
            time.sleep(QUIET_S)
            for name, server in servers.items():
                # These warnings depend on the test's host, and not on the start.
                lines = [line for line in server.log()[before[name]:].splitlines()
                         if not re.search("disk is slow|disk is nearly full|was stalled", line)]
                self.assertLessEqual(len(lines), START_LINES_MAX, "\n".join(lines))
                first_lines.setdefault(name, "\n".join(lines))
            for server in servers.values():
                server.process.terminate()
            for server in servers.values():
                self.assertEqual(server.process.wait(TIMEOUT_S), 0)
        for name, server in servers.items():
            self.assertIn("message=stopped", server.log())
            for line in server.log().splitlines():
                self.assertRegex(line, rf'^time=\S+ level=\w+ message=(\w+|"[^"]*") node={name}( |$)')
        return first_lines

    def nodes(self, ids, *options):
        """Returns nodes that all have the same --peers."""
        nodes = {node_id: self.enterContext(Node(node_id, *options)) for node_id in ids}
        for node in nodes.values():
            node.options += ["--peers", ",".join(each.address for each in nodes.values())]
        return nodes

    def test_a_single_node_and_a_function_server(self):
        lines = self.assert_quiet_starts({"A": self.enterContext(Node("A")),
                                          "F": self.enterContext(FunctionServer("--id", "F", "--enable-faults"))})
        self.assertNotIn("faults", lines["A"])
        self.assertIn("faults=enabled", lines["F"])

    def test_a_cluster(self):
        nodes = self.nodes("ABC", "--enable-faults")
        lines = self.assert_quiet_starts(nodes, lambda: nodes["A"].cli("put", "x", 10, "--replicas", 3))
        self.assertIn("faults=enabled", lines["A"])

    def test_a_pair_with_a_witness(self):
        witness = self.enterContext(Node("W", "--as-witness"))
        # The long timeout keeps a slow start on a busy host from being logged as a failure of the peer.
        nodes = self.nodes("AB", "--witness", witness.address, "--failover-timeout", "10s")
        lines = self.assert_quiet_starts({"W": witness, **nodes})
        for name in nodes:
            self.assertRegex(lines[name], f'message="new epoch" node={name} epoch=\\d+ primary=[AB] in_sync=A,B ')

    def test_debug_lines_in_json_name_the_node(self):
        node = self.enterContext(Node("A", "--log-level", "debug", "--log-format", "json"))
        start(node)
        node.cli("put", "x", 10)
        node.stop()
        events = [json.loads(line) for line in node.log().splitlines()]
        self.assertEqual({event["node"] for event in events}, {"A"})
        self.assertIn("new incarnation", [event["message"] for event in events])

    def test_a_function_server_logs_each_run_and_each_replay(self):
        server = self.enterContext(FunctionServer("--id", "F"))
        start(server)
        for _ in range(2):
            server.cli("call", "add", "a=5", "b=7", "--request-id", "sum-2027-01-04")
        server.stop()
        self.assertEqual(server.log().count('message="run ended" node=F function=add request_id=sum-2027-01-04'), 1)
        self.assertRegex(server.log(), "message=response node=F .*request_id=sum-2027-01-04 .*replayed=true")

    def test_a_peer_that_stays_unreachable_is_logged(self):
        node = self.nodes("AB")["A"].start()
        wait_for("the warning", lambda: re.search('level=warn message="peer .* is unreachable.* node=A', node.log()))
