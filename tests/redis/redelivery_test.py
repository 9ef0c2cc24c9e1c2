"""A task of Celery that no worker has confirmed returns to its queue. apps/queue_faults_test.py runs Celery itself."""

import json

from tests.redis.servers import ServerTest, wait_until_in_sync
from tests.support.nodes import wait_for


def message(tag, **headers):
    return json.dumps({"body": "", "headers": headers, "properties": {"delivery_tag": tag}}).encode()


class RedeliveryTest(ServerTest):
    def pop(self, node, element):
        worker = self.connect(node)
        self.assertEqual(worker.pipeline("SELECT 2", ("LPUSH", "celery", element), "BRPOP celery 0")[2][1], element)
        return worker

    def queue_at(self, node):
        return self.connect(node).pipeline("SELECT 2", "LRANGE celery 0 -1")[1]

    def test_only_an_unconfirmed_task_of_an_ended_connection_returns(self):
        nodes = self.start_pair()
        primary = wait_until_in_sync(*nodes)
        other = next(node for node in nodes if node is not primary)
        self.pop(other, message("flushed", task="add")).call("FLUSHDB")
        self.pop(other, message("event"))
        self.pop(other, message("noted", task="add")).call("HSET", "any name", "noted", b"[%b]" % message("noted"))
        self.pop(other, message("followed", task="add")).call("BRPOP", "celery", 0.01)
        self.pop(other, message("lost in a fail-over", task="add"))
        self.assertEqual(self.connect(other).pipeline("KEYS *", "DBSIZE"), [[], 0])
        primary.kill()
        wait_until_in_sync(other)
        self.pop(other, message("still connected", task="add"))
        self.pop(other, message("lost with its connection", task="add")).close()
        expected = [message("lost in a fail-over", task="add"), message("lost with its connection", task="add")]
        wait_for("the tasks to return", lambda: expected[1] in self.queue_at(other))
        self.assertCountEqual(self.queue_at(other), expected)
