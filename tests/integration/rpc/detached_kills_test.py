"""Detached calls each get one outcome while their servers are killed again and again."""

import collections
import random
import time

from tests.integration.rpc import detached_test
from tests.support.nodes import TIMEOUT_S, start

KILL = "KILL"
FUNCTIONS = ("once", "again")


class KillTests:
    CALLS = KILLS = 0

    def setUp(self):
        super().setUp()
        for name in FUNCTIONS:  # Each server has its own working directory, and so its own log of runs.
            self.define(name, f"echo $LAMPPOST_REQUEST_ID >> {name}; sleep 0.02", idempotent=name == "again",
                        queue_max=self.CALLS)

    def play(self, servers):
        """Returns the request ids of each function in the order of their arrival."""
        ids = {name: [] for name in FUNCTIONS}
        for kill in range(self.KILLS):
            server = servers[kill % len(servers)]
            for number in range(self.CALLS // self.KILLS):
                name = FUNCTIONS[number % 2]
                ids[name].append(f"{name}-{len(ids[name]):04}")
                status, reply = detached_test.post_short(server, {"request_id": ids[name][-1], "method": name},
                                                         "respond-async")
                self.assertEqual(status, 202, reply)
            time.sleep(random.uniform(0, 0.2))  # Varies the moment of the kill.
            server.kill()
            for name in FUNCTIONS:
                with open(server.data / "work" / name, "a") as log:
                    print(KILL, file=log)
            start(server)
        return ids

    def check(self, servers, ids):
        for name in FUNCTIONS:
            unknown = set()
            for request_id in ids[name]:
                replies = [server.post(detached_test.SERVICE + "GetCall", timeout_s=2 * TIMEOUT_S, requestId=request_id,
                                       wait=f"{TIMEOUT_S}s") for server in servers]
                self.assertEqual(replies[0].get("state"), "CALL_STATE_DONE", replies[0])
                outcome = replies[0]["outcome"]
                self.assertEqual(replies[-1]["outcome"], outcome)
                self.assertNotIn("error", outcome)
                if "unknown" in outcome:
                    unknown.add(request_id)
            logs = [(server.data / "work" / name).read_text().split() for server in servers]
            runs = collections.Counter(word for log in logs for word in log if word != KILL)
            # A dying program can still write its line just after the mark of the kill.
            at_a_kill = {word for log in logs for pair in zip(log, log[1:]) if KILL in pair for word in pair}
            repeated = {request_id for request_id, count in runs.items() if count > 1}
            print(f"{name}: {len(ids[name])} calls, {len(unknown)} unknown, {len(repeated)} repeated")
            self.assertLessEqual(set(ids[name]) - unknown, set(runs), "calls with a result have not run")
            self.assertLessEqual(repeated, at_a_kill if name == "again" else set())
            # A kill can also come between the record of a run and the program's first line.
            self.assertLessEqual(unknown & set(runs), at_a_kill)
            self.assertLessEqual(len(unknown), self.KILLS if name == "once" else self.KILLS // 4)
            if len(servers) == 1:
                order = [word for word in logs[0] if word != KILL]
                self.assertEqual(order, sorted(order))

    def test_local_store(self):
        servers = [self.serve()]
        self.check(servers, self.play(servers))

    def test_etcd(self):
        servers = self.serve_with_etcd(2)
        self.check(servers, self.play(servers))


class ShortTest(KillTests, detached_test.FunctionsTest):
    CALLS, KILLS = 80, 4


class LongTest(KillTests, detached_test.FunctionsTest):
    CALLS, KILLS = 1000, 50
