"""Tests that the clients of a replica use the same tunnels one after the other, and share nothing else."""

import concurrent.futures
import os
import shutil
import socket
import struct

from tests.support.network import two_hosts
from tests.support.nodes import wait_for
from tests.support.resp import encode
from tests.support.servers import make_primary, wait_until_in_sync
from tests.support.tls_pair import TlsPairTest


def close(client):
    client.close()


def say_quit(client):
    client.send(encode("QUIT") + encode("SET", "late", 1))
    assert client.read_until_closed()[-1] == "OK"


def reset(client):
    client.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    client.close()


def half_close(client):
    client.socket.shutdown(socket.SHUT_WR)
    client.read_until_closed()


def describe(client):
    return dict(field.split("=", 1) for field in client.call("CLIENT", "INFO").decode().split())


def socket_of(client, primary):
    """Returns the kernel's name for the socket on which the primary serves the client."""
    return os.readlink(f"/proc/{primary.process.pid}/fd/{describe(client)['fd']}")


def leave_idle_tunnels(test, replica, count):
    clients = []
    # One at a time: until a tunnel is open, it counts as a connection of the primary's main port, which may allow few.
    for _ in range(count):
        clients.append(test.connect(replica))
        test.assertEqual(clients[-1].call("PING"), "PONG")
    for client in clients:
        half_close(client)


class Cases:
    """For a test with `primary`, `replica` and `new_client`, which connects to the replica."""

    def test_short_connections_need_few_tunnels_however_they_end(self):
        for end in close, say_quit, reset, half_close:
            tunnels = set()
            for _ in range(200):
                with self.new_client() as client:
                    tunnels.add(socket_of(client, self.primary))
                    end(client)
            self.assertLess(len(tunnels), 20, end.__name__)

    def test_a_client_inherits_nothing(self):
        other = self.new_client()
        for end, requests in [
            (say_quit, encode("SELECT", 1) + encode("HELLO", 3, "SETNAME", "former")),
            (half_close, encode("WATCH", "watched")),
            (half_close, encode("MULTI") + encode("SET", "late", 1)),
            (say_quit, encode("SUBSCRIBE", "news")),
            (half_close, encode("MONITOR")),
            (close, encode("BLPOP", "jobs", 0)),
            (close, encode("INCR", "unread")),
            (close, encode("SET", "late", "x" * 100)[:-50]),
        ]:
            def follow_in_the_same_tunnel():
                former = self.new_client()
                tunnel, name = socket_of(former, self.primary), f"id={describe(former)['id']}".encode()
                former.send(requests)
                end(former)
                wait_for("the session to end", lambda: name not in other.call("CLIENT", "LIST").split())
                client = self.new_client()
                return socket_of(client, self.primary) == tunnel and client

            client = wait_for("a tunnel to be reused", follow_in_the_same_tunnel)
            self.assertEqual(other.pipeline("SET watched 1", "PUBLISH news 1", "RPUSH jobs mail"), ["OK", 0, 1])
            self.assertEqual(client.call("CLIENT", "GETNAME"), None)
            self.assertEqual(client.transaction("LPOP jobs", "EXISTS late"), [b"mail", 0])

    def test_no_unread_reply_reaches_another_client(self):
        def run(end):
            for number in range(60):
                # Zeros look like end marks.
                own = f"{end.__name__} {number}".encode() + bytes(number ** 3)
                with self.new_client() as client:
                    self.assertTrue(client.call("ECHO", own) == own)
                    client.send((encode("INCR", "n") + encode("ECHO", own[:5000])) * (number % 3))
                    end(client)

        with concurrent.futures.ThreadPoolExecutor() as pool:
            list(pool.map(run, [close, say_quit, reset, half_close]))


class PlainTest(Cases, TlsPairTest):
    def setUp(self):
        nodes = self.start_pair()
        self.primary = wait_until_in_sync(*nodes)
        self.replica, = set(nodes) - {self.primary}

    def new_client(self):
        return self.connect(self.replica)

    def test_idle_tunnels_close(self):
        before = {node: node.metric("process_open_fds") for node in (self.primary, self.replica)}
        leave_idle_tunnels(self, self.replica, 100)
        for node, count in before.items():
            wait_for("the tunnels to close", lambda: node.metric("process_open_fds") < count + 20)


class TlsTest(Cases, TlsPairTest):
    def setUp(self):
        super().setUp()
        self.certify(self.tls)
        self.primary, self.replica = self.start_tls_pair("--redis-threads", 2)

    def new_client(self):
        return self.log_in(self.replica)

    def test_a_client_inherits_no_login_and_no_address(self):
        def follow_in_the_same_tunnel(former):
            tunnel = socket_of(former, self.primary)
            say_quit(former)
            client = self.connect(self.replica)
            self.assert_error(client.call("GET", "k"), "NOAUTH ")
            client.call("AUTH", self.token())
            self.assertEqual(describe(client)["addr"], "%s:%d" % client.socket.getsockname())
            return socket_of(client, self.primary) == tunnel

        for log_in in self.new_client, lambda: self.connect(self.replica, self.context()):
            wait_for("a tunnel to be reused", lambda: follow_in_the_same_tunnel(log_in()))

    def test_new_clients_get_new_tunnels_after_a_renewal_at_either_node(self):
        renewed = shutil.copytree(self.tls, self.folder() / "tls")
        self.renew(renewed)
        for node in self.primary, self.replica:
            former = self.new_client()
            tunnel = socket_of(former, self.primary)
            (renewed / f"node-{node.id}.crt").rename(self.tls / f"node-{node.id}.crt")
            wait_for("the reload", lambda: "reloaded certificates" in node.log())
            half_close(former)
            self.assertNotEqual(socket_of(self.new_client(), self.primary), tunnel)


class IdleTest(TlsPairTest):
    def test_a_dead_tunnel_costs_no_client_its_connection(self):
        _, replica, cable = self.enterContext(two_hosts("--failover-timeout", "10s"))
        leave_idle_tunnels(self, replica, 5)
        cable.opened_by_b.reset()
        client = self.connect(replica)
        client.send(encode("INCR", "n"))
        client.socket.shutdown(socket.SHUT_WR)
        self.assertEqual(client.read_until_closed(), [1])

    def test_idle_tunnels_give_way_to_clients(self):
        nodes = primary, replica = self.start_pair()
        primary.stop()
        command = primary.command()
        primary.command = lambda: ["prlimit", "--nofile=400", *command]  # Allows 250 clients.
        primary.start()
        make_primary(primary, nodes)
        before = primary.metric("process_open_fds")
        leave_idle_tunnels(self, replica, 100)
        self.assertEqual({self.connect(primary).call("PING") for _ in range(250)}, {"PONG"})
        self.assertLess(primary.metric("process_open_fds"), before + 270)
