"""Tests that live clients keep their connections: while they are busy, at the limit, and in large numbers."""

import ctypes
import resource
import select
import socket
import struct
import time

from tests.support.network import two_hosts
from tests.support.nodes import Node, wait_for
from tests.support.resp import Error, encode
from tests.support.servers import wait_until_in_sync
from tests.support.tls_pair import TlsPairTest, info

KIB = 1 << 10
JOB = b"j" * (3000 * KIB)
BUSY_S = 40  # Longer than a node waits for a dead host.
FULL = Error("ERR max number of clients reached")

resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)


def lose_host(client):
    """Lets the kernel drop all packets for the client unanswered, as if its host had lost power."""
    so_attach_filter, bpf_return = 26, 6
    drop_all = ctypes.create_string_buffer(struct.pack("HBBI", bpf_return, 0, 0, 0))
    client.socket.setsockopt(socket.SOL_SOCKET, so_attach_filter, struct.pack("HP", 1, ctypes.addressof(drop_all)))


class BusyTest(TlsPairTest):
    def test_busy_clients_stay_and_dead_hosts_go(self):
        self.certify(self.tls)
        nodes = self.start_tls_pair()
        producer = self.log_in(nodes[0])
        ways = [(node, tls) for node in nodes for tls in (None, self.context(None))]

        def subscribers_of(channel):
            clients = [self.log_in(*way) for way in ways]
            for client in clients:
                client.call("SUBSCRIBE", channel)
            return clients

        workers = [self.log_in(*way) for way in ways]
        for worker in workers:
            worker.send(encode("BRPOP", "jobs", 0))
            producer.call("LPUSH", "jobs", JOB)
        busy = subscribers_of("busy")
        for _ in range(5):  # Also fills the tunnels.
            producer.call("PUBLISH", "busy", JOB)
        busy_until_s = time.monotonic() + BUSY_S

        for client in subscribers_of("idle") + subscribers_of("unacknowledged"):
            lose_host(client)
        producer.call("PUBLISH", "unacknowledged", "news")
        stalled = subscribers_of("stalled")
        producer.call("PUBLISH", "stalled", JOB)
        time.sleep(1)
        for client in stalled:
            lose_host(client)

        time.sleep(max(0, busy_until_s - time.monotonic()))
        wait_for("the dead hosts to go", lambda: producer.call("PUBSUB", "CHANNELS") in ([b"busy"], []))
        self.assertTrue(all(worker.read() == [b"jobs", JOB] for worker in workers))
        self.assertTrue(all(client.read()[2] == JOB for client in busy for _ in range(5)))


class FullTest(TlsPairTest):
    CLIENTS_MAX = 2048

    def wait_for_clients(self, client, count):
        wait_for(f"{count} clients", lambda: info(client)["connected_clients"] == str(count))

    def test_newcomers_are_refused_and_members_get_in(self):
        nodes = self.start_pair("--memory-bytes-max", "128MiB")
        primary = wait_until_in_sync(*nodes)
        replica, = set(nodes) - {primary}
        operator, worker = self.connect(primary), self.connect(replica)
        worker.send(encode("BRPOP", "jobs", 0))
        self.wait_for_clients(operator, 2)
        silent = [self.connect(primary) for _ in range(self.CLIENTS_MAX - 2)]
        self.assertEqual([node.call("SET", "k", JOB) for node in (primary, replica)], [FULL] * 2)
        self.assertEqual([info(operator)[name] for name in ("maxclients", "rejected_connections")],
                         [str(self.CLIENTS_MAX), "2"])
        self.assertEqual(primary.metric("lamppost_kv_redis_refused_connections_total"), 2)
        operator.call("LPUSH", "jobs", "mail")
        self.assertEqual(worker.read(), [b"jobs", b"mail"])

        replica.stop()
        wait_for("the worker's slot", lambda: self.connect(primary).call("PING") == "PONG")
        replica.start()
        self.assertIs(wait_until_in_sync(*nodes), primary)
        self.assertTrue(Node.is_ready(primary), "/healthz answers")
        self.assertEqual(replica.call("PING"), FULL)
        self.assertEqual({client.call("PING") for client in silent}, {"PONG"})

    def test_only_unauthenticated_clients_lose_their_slots(self):
        self.certify(self.tls)
        nodes = primary, replica = self.start_tls_pair("--memory-bytes-max", "192MiB")
        operator, worker, intruder = self.log_in(primary), self.connect(replica, self.context()), self.connect(replica)
        worker.send(encode("BRPOP", "jobs", 0))
        self.assert_error(intruder.call("PING"), "NOAUTH")
        self.wait_for_clients(operator, 3)
        users = [self.log_in(primary) for _ in range(self.CLIENTS_MAX - 2)]
        self.assert_error(intruder.read(), "ERR .*max number of clients reached")
        for node in nodes:
            for tls in None, self.context():
                self.assertEqual(self.connect(node, tls).call("AUTH", self.token()), FULL)
        operator.call("LPUSH", "jobs", "mail")
        self.assertEqual(worker.read(), [b"jobs", b"mail"])
        self.assertEqual({client.call("PING") for client in users}, {"PONG"})

    def test_commands_that_need_no_password_secure_no_slot_at_a_replica(self):
        self.certify(self.tls)
        nodes = _, replica = self.start_tls_pair()
        replica.stop()
        command = replica.command()
        replica.command = lambda: ["prlimit", "--nofile=400", *command]  # Allows 125 clients.
        replica.start()
        self.wait_until_in_sync(nodes)
        for name, reply in ("RESET", "RESET"), ("QUIT", "OK"):
            self.assertEqual({self.connect(replica).call(name) for _ in range(150)}, {reply})
            self.log_in(replica)


class CrowdTest(TlsPairTest):
    PAGE = b"p" * (15 * KIB)

    def test_a_host_with_2_gib_holds_10000_clients(self):
        if resource.getrlimit(resource.RLIMIT_NOFILE)[0] < 16_000:
            self.skipTest("this test needs a limit of 16,000 open files")
        # The default under the unit, which allows 80% of the host's usable memory.
        node = self.start_node("--memory-bytes-max", "750MiB")
        clients = [self.connect(node) for _ in range(10_000)]
        for _ in range(3):
            self.assertTrue(all(client.call("ECHO", self.PAGE) == self.PAGE for client in clients))
        self.assertLess(node.metric("process_resident_memory_bytes"), 200 * KIB * KIB)

    def test_a_replica_opens_the_tunnels_of_a_burst_a_few_at_a_time(self):
        _, replica, cable = self.enterContext(two_hosts())
        before = replica.metric("process_open_fds")
        cable.delay(0.2)
        clients = [self.connect(replica) for _ in range(400)]
        answered = select.poll()
        for client in clients:
            client.send(encode("PING"))
            answered.register(client.socket, select.POLLIN)
        self.assertEqual(clients[0].read(), "PONG")
        tunnels = replica.metric("process_open_fds") - before - len(clients)
        self.assertLess(tunnels - len(answered.poll(0)), 200)
        cable.delay(0)
        self.assertEqual({client.read() for client in clients[1:]}, {"PONG"})

    def test_an_idle_client_with_tls_and_a_tunnel_stays_within_its_share_of_the_memory(self):
        self.certify(self.tls)
        nodes = self.start_tls_pair("--memory-bytes-max", "256MiB")
        context, count, share = self.context(), 300, 96 * KIB

        def add_clients():
            for _ in range(count):
                self.assertTrue(self.connect(nodes[1], context).call("ECHO", self.PAGE) == self.PAGE)
            return [node.metric("process_resident_memory_bytes") for node in nodes]

        for before, after in zip(add_clients(), add_clients()):
            self.assertLess((after - before) / count, share)
        self.assertLessEqual(int(info(self.connect(nodes[0], context))["maxclients"]) * share, 256 * KIB * KIB)
