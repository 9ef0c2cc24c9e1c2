"""Neither the name of a key nor the format of a value changes the effect of a command."""

import json

from tests.support.servers import ServerTest, wait_until_in_sync

CELERY_TASK = json.dumps({"body": "", "headers": {"task": "mail"}, "properties": {"delivery_tag": "7"}}).encode()


class OpaqueDataTest(ServerTest):
    def test_a_popped_task_leaves_no_copy_that_could_return(self):
        node = self.start_node()
        node.call("LPUSH", "celery", CELERY_TASK)
        self.assertIn("celery", node.cli("dump", "-"))
        self.assertEqual(self.connect(node).pipeline("BRPOP celery 0", "QUIT"), [[b"celery", CELERY_TASK], "OK"])
        self.assertEqual(node.cli("dump", "-"), "")  # A dump also has the keys that Redis clients cannot see.

    def test_a_script_counts_by_one_under_any_name_while_a_member_is_away(self):
        a, b = self.start_pair()
        wait_until_in_sync(a, b)
        a.call("SET", "invoice:id", 41)
        b.stop()
        wait_until_in_sync(a)
        for key, number in ("invoice:id", 42), ("limit:/users/:id", 1), ("bull:jobs:id", 1), ("visits", 1):
            self.assertEqual(a.call("EVAL", "return redis.call('incr', KEYS[1])", 1, key), number, key)
