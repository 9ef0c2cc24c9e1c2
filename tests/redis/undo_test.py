"""A former primary undoes more data than fits into its memory, also if it is killed on the way."""

import os

from tests.redis.resp import encode
from tests.redis.servers import ServerTest, wait_until_in_sync
from tests.support.nodes import start, wait_for, wait_until_converged

API = "lamppost.kv.v1."
MEMORY_BYTES = 256 << 20
KEYS, VALUE_BYTES = 3000, 100_000
# The primary must delete all keys before it notices that it is cut off.
PATIENT = "--redis-timeout", "30s"


class LargeUndoTest(ServerTest):
    def test_the_undo_of_flushall_stays_within_the_memory_and_survives_a_kill(self):
        nodes = self.start_pair("--memory-bytes-max", MEMORY_BYTES, *PATIENT)
        former = wait_until_in_sync(*nodes)
        [other] = [node for node in nodes if node is not former]
        client, value = self.connect(former), os.urandom(VALUE_BYTES)
        for first in range(0, KEYS, 20):
            client.pipeline(*(("SET", f"{key:04}", value) for key in range(first, first + 20)))
        self.assertIs(wait_until_in_sync(*nodes), former)
        former.post(API + "AdminService/SetLinkFault", fault={"to": other.id, "cut": True})
        client.send(encode("FLUSHALL"))
        wait_for("the deletions", lambda: "keys" not in former.post(API + "KvService/Status"))
        self.assertEqual(former.metric(f'lamppost_kv_redis_in_sync{{node="{other.id}"}}'), 1, "the timeout has passed")
        former.kill()
        wait_until_in_sync(other)

        former.start()
        wait_for("the undo to begin", lambda: "undoes" in former.log())
        self.assertLess(former.peak_memory_bytes(), MEMORY_BYTES)
        former.kill()
        start(former)
        wait_until_converged(nodes)
        self.assertLess(former.peak_memory_bytes(), MEMORY_BYTES)
        self.assertEqual([int(node.json("status")["keys"]) for node in nodes], [KEYS, KEYS])
        self.assertEqual(other.call("GET", f"{KEYS - 1:04}"), value)
