"""A command does not take work for a client that has waited for over a second, and has closed its connection."""

import socket
import struct

from tests.redis.blocking_test import processor_s
from tests.support.nodes import wait_for
from tests.support.resp import encode
from tests.support.servers import ServerTest, make_primary

COMPUTE = "local sum = 0 for i = 1, tonumber(ARGV[1]) do sum = sum + i % 7 end "
HOLD_S = 2.5
# Each command has a key of its own, which the first command fills, and the last one measures.
TAKERS = [
    ("RPUSH {} job", ["LPOP {}"], "LLEN {}"),
    ("RPUSH {} job", ["BLPOP {} 0"], "LLEN {}"),
    ("RPUSH {} job", ["RPOPLPUSH {} active"], "LLEN {}"),
    ("SADD {} job", ["SPOP {}"], "SCARD {}"),
    ("ZADD {} 1 job", ["ZPOPMIN {}"], "ZCARD {}"),
    ("SET {} j", ["GETDEL {}"], "STRLEN {}"),
    ("SET {} j", ["SET {} none GET"], "STRLEN {}"),
    ("RPUSH {} job", ["MULTI", "LRANGE {} 0 -1", "DEL {}", "EXEC"], "LLEN {}"),
    ("RPUSH {} job", ["EVAL return(redis.call('LPOP',KEYS[1])) 1 {}"], "LLEN {}"),
    # The pop starts only after the slow write before it has ended.
    ("RPUSH {} job", ["INCR earlier", "SELECT 0", "LPOP {}"], "LLEN {}"),
    ("RPUSH {} job", ["INCR earlier", "BLPOP {} 0"], "LLEN {}"),
]


def encode_all(commands, key=""):
    return b"".join(encode(*command.format(key).split()) for command in commands)


def reset(client):
    client.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    client.close()


class ClosedClientTest(ServerTest):
    def setUp(self):
        # The long scripts of these tests must not cause a failover on a busy machine.
        self.primary, self.replica = self.nodes = self.start_pair("--failover-timeout", "20s", "--drain-timeout", "30s")
        make_primary(self.primary, self.nodes)
        self.patient = self.connect(self.primary)
        # Unlike the duration, the CPU time of a script does not depend on the machine's load.
        before_s, trial = processor_s(self.primary), 20_000_000
        self.patient.call("EVAL", COMPUTE, 0, trial)
        self.rounds = int(trial * HOLD_S / (processor_s(self.primary) - before_s))

    def hold_up_writes(self):
        """Starts a long script. Returns once it runs."""
        before_s = processor_s(self.primary)
        self.patient.send(encode("EVAL", COMPUTE + "return 1", 0, self.rounds))
        wait_for("the script to run", lambda: processor_s(self.primary) > before_s + 0.2)

    def wait_until_closed(self):
        wait_for("the sessions to end", lambda: self.primary.metric("lamppost_kv_redis_connections") == 1)
        self.patient.call("INCR", "barrier")

    def test_commands_that_have_waited_take_nothing(self):
        cases = [(f"{node.id}:{number}", self.connect(node), *taker)
                 for node in self.nodes for number, taker in enumerate(TAKERS)]
        for key, client, fill, _, _ in cases:
            client.call(*fill.format(key).split())
        self.hold_up_writes()
        for key, client, _, take, _ in cases:
            # The client reads on, so that the replies before the slow command cause no reset.
            client.send(encode_all(take, key))
            client.socket.shutdown(socket.SHUT_WR)
        self.assertEqual(self.patient.read(), 1)
        for key, client, _, take, measure in cases:
            with self.subTest(key=key, commands=take):
                client.read_until_closed()
                self.assertEqual(self.patient.call(*measure.format(key).split()), 1)

    def test_a_script_that_has_run_for_long_takes_nothing(self):
        self.patient.call("RPUSH", "jobs", "job")
        for node, leave in (self.primary, reset), (self.replica, lambda client: client.close()):
            client, before_s = self.connect(node), processor_s(self.primary)
            client.send(encode("EVAL", "local job = redis.call('LPOP', 'jobs') " + COMPUTE + "return job", 0, self.rounds))
            wait_for("the script to run", lambda start_s=before_s: processor_s(self.primary) > start_s + 0.2)
            leave(client)
            self.wait_until_closed()
            self.assertEqual(self.patient.call("LLEN", "jobs"), 1)

    def test_a_pop_behind_several_shorter_scripts_takes_nothing(self):
        self.patient.call("RPUSH", "jobs", "job")
        client = self.connect(self.replica)
        client.send(6 * encode("EVAL", COMPUTE + "return 1", 0, self.rounds // 6) + encode("LPOP", "jobs"))
        client.socket.shutdown(socket.SHUT_WR)
        self.assertEqual(client.read_until_closed()[:6], [1] * 6)
        self.assertEqual(self.patient.call("LLEN", "jobs"), 1)

    def test_plain_writes_and_the_pops_of_patient_clients_still_run(self):
        self.patient.call("RPUSH", "jobs", "job")
        worker, writer = self.connect(self.replica), self.connect(self.replica)
        self.assertEqual([worker.call("PING"), writer.call("PING")], ["PONG"] * 2)
        self.hold_up_writes()
        worker.send(encode("LPOP", "jobs"))
        writer.send(encode_all(["SET a 1", "INCR a", "RENAME a b", "GETDEL b", "INCR b"]))
        writer.socket.shutdown(socket.SHUT_WR)
        *written, taken, last = writer.read_until_closed()
        self.assertEqual([*written, last], ["OK", 2, "OK", 3])
        self.assert_error(taken, "ERR the command has no effect, because the client has closed")
        self.assertEqual(worker.read(), b"job")
