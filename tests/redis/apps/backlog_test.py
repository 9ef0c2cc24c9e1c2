"""Tests that unchanged libraries clear a backlog, which each of them does with one large command."""

import datetime
import os
import sys

import redis
import rq
from django.conf import settings
from django_redis.cache import RedisCache

from cluster import one_redis
from programs import HERE, ApplicationTest
from tests.support.nodes import TIMEOUT_S, wait_for, wait_until_converged
from tests.support.servers import same_roles, two_nodes

settings.configure()


def url_of(server):
    return f"redis://127.0.0.1:{server.redis_port}"


class Cases:
    """The clients use both of self.servers."""

    factor = 1

    def finish(self, *processes):
        for process in processes:
            self.assertEqual(process.wait(15 * TIMEOUT_S), 0, self.log())

    def log(self):
        return (self.folder / "log").read_text()[-4000:]

    def run_site(self, action, count, servers):
        self.finish(*[self.launch("php", HERE / "site.php", action, server.redis_port, count) for server in servers])

    def test_laravel_runs_all_due_jobs(self):
        servers = self.servers * 5
        share = 7000 * self.factor // len(servers)
        self.run_site("push_due", share, servers)
        self.run_site("take", share, servers)
        self.assertTrue(self.numbers_in() == dict.fromkeys(range(share), len(servers)))
        self.assertEqual(self.servers[0].call("KEYS", "*"), [])

    def test_laravel_runs_a_job_of_5_mb(self):
        self.run_site("push_large", 1, self.servers)
        self.run_site("take", 1, self.servers)
        self.assertEqual(self.numbers_in(), {5_000_000: 2})
        self.assertEqual(self.servers[0].call("KEYS", "*"), [])

    def test_bullmq_removes_its_old_jobs(self):
        count = 6000 * self.factor
        self.finish(self.launch(os.environ["REDIS_NODE"], os.environ["SCRIPTS"] + "/backlog.mjs", count, 1000,
                                output="counts", REDIS_URL=url_of(self.servers[1])))
        self.assertEqual((self.folder / "counts").read_text(), f"{count} 0\n1000 0\n", self.log())
        self.assertEqual(len(self.servers[0].call("KEYS", "bull:mail:[0-9]*")), 1000)

    def test_rq_runs_all_due_jobs_of_13_kb(self):
        count = 1500 * self.factor
        queue = rq.Queue(connection=self.enterContext(redis.from_url(url_of(self.servers[0]))))
        for number in range(count):
            # RQ compresses its jobs, so the bytes must be random.
            queue.enqueue_in(datetime.timedelta(0), "jobs.record", number, attachment=os.urandom(13_000))
        workers = [self.launch(sys.executable, "-m", "rq.cli", "worker", "--with-scheduler", "--quiet",
                               "--worker-class", "rq.worker.SimpleWorker", "--url", url_of(server))
                   for server in self.servers * 5]
        try:
            for runs in range(20, count + 1, 20):
                wait_for(f"{runs} runs", lambda: (self.folder / "runs").read_text().count("\n") >= runs)
        finally:
            print(self.log(), end="")
            for worker in workers:
                self.end(worker)
        self.assertTrue(self.numbers_in() == dict.fromkeys(range(count), 1))

    def test_django_redis_deletes_all_keys_of_a_pattern(self):
        count = 25_000 * self.factor
        # With redis-py's default of 5 s, the test would depend on the speed of the machine.
        caches = [RedisCache(url_of(server), {"TIMEOUT": 3600, "OPTIONS": {"SOCKET_TIMEOUT": TIMEOUT_S}})
                  for server in self.servers]
        caches[0].set("user:1", "stays")
        for first in range(0, count, 1000):
            caches[0].set_many({f"page:{number}": "text" for number in range(first, first + 1000)})
        self.assertEqual(caches[1].delete_pattern("page:*"), count)
        self.assertEqual(caches[0].keys("*"), ["user:1"])


class ControlTest(Cases, ApplicationTest):
    def setUp(self):
        super().setUp()
        self.servers = self.enterContext(one_redis())


class NodesTest(Cases, ApplicationTest):
    memory = "1GiB"

    def setUp(self):
        super().setUp()
        self.servers = self.enterContext(two_nodes("--memory-bytes-max", self.memory))
        self.enterContext(same_roles(*self.servers))

    def tearDown(self):
        wait_until_converged(self.servers)


class TenfoldControlTest(ControlTest):
    factor = 10


class TenfoldNodesTest(NodesTest):
    factor, memory = 10, "8GiB"
