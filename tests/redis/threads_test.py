"""The port keeps its promises with several threads for sockets, and with more data than its caches hold."""

import concurrent.futures
import hashlib

from tests.support.resp import Connection
from tests.support.servers import ServerTest

KEYS = 20_000


def value_of(number):
    return hashlib.sha512(b"%d" % number).hexdigest().encode() * 4


class ThreadsTest(ServerTest):
    def start_cold_node(self):
        """Its keys are in tables, and its caches are empty."""
        node = self.start_node("--redis-threads", 3, "--cache-bytes", "2MiB")
        client = self.connect(node)
        for first in range(0, KEYS, 500):
            client.pipeline(*(("SET", i, value_of(i)) for i in range(first, first + 500)))
        client.pipeline(("RPUSH", "list", *range(1000)), "SELECT 1", "SET 7 other")
        node.stop()
        node.start().wait_until_ready()
        return node

    def test_reads_from_disk_keep_their_place_among_writes(self):
        node = self.start_cold_node()

        def run(first):
            with Connection(node.redis_port) as client:
                for i in range(first, KEYS, 97):
                    replies = client.pipeline(("GET", i), "PING", ("GET", f"no{i}"), ("SET", i, "new"), ("GET", i))
                    self.assertEqual([replies[0], replies[2], replies[4]], [value_of(i), None, b"new"])

        with concurrent.futures.ThreadPoolExecutor(8) as pool:
            list(pool.map(run, range(8)))
        self.assertNotRegex(self.connect(node).call("INFO", "commandstats"), rb"failed_calls=[1-9]")

    def test_a_transaction_that_needs_the_disk_runs_once(self):
        client = self.connect(self.start_cold_node())
        replies = client.pipeline("MULTI", "GET 7", "LRANGE list 998 -1", "SELECT 1", "GET 7", "EXEC", "GET 7")
        self.assertEqual([replies[5][:2], replies[5][3], replies[6]], [[value_of(7), [b"998", b"999"]], b"other", b"other"])

    def test_a_large_reply_arrives_whole(self):
        client = self.connect(self.start_cold_node())
        self.assertEqual(client.call("MGET", *range(KEYS)), list(map(value_of, range(KEYS))))
