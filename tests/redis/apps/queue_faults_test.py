"""Celery and BullMQ run every acknowledged job although a node is killed, hangs or is cut off.

Each host has a node, a worker and a producer. As under systemd, a worker that ends starts again.
"""

import os
import time

from programs import HERE, ApplicationTest
from tests.redis.network import two_hosts
from tests.redis.servers import wait_until_in_sync

JOBS = 5000
LATER_JOBS = 20
FAULT_S = 6
# Both queues look only every few minutes for the jobs of a worker that has lost its connection.
RECOVERY_S = 600


class QueueFaults:
    def start_program(self, node, *words, **options):
        return self.launch(*words, REDIS_URL=f"redis://127.0.0.1:{node.redis_port}", VISIBILITY_S=self.visibility_s, **options)

    def produce(self, first, end):
        middle = (first + end) // 2
        return [self.start_program(node, *self.producer(), *bounds, output="acknowledged")
                for node, bounds in zip(self.nodes, [(first, middle), (middle, end)])]

    def wait(self, what, condition):
        deadline = time.monotonic() + RECOVERY_S
        while not condition():
            self.assertLess(time.monotonic(), deadline, f"{what}; missing: {sorted(self.missing())[:10]}")
            self.workers = [self.start_program(node, *self.worker(node)) if not worker or worker.poll() is not None
                            else worker for node, worker in zip(self.nodes, self.workers)]
            time.sleep(0.2)

    def missing(self):
        return self.numbers_in("acknowledged").keys() - self.numbers_in().keys()

    def finish(self, producers):
        self.wait("the jobs did not run", lambda: all(each.poll() is not None for each in producers) and not self.missing())

    def run_jobs(self, fault=None):
        self.visibility_s = "10" if fault else "3600"
        *self.nodes, self.cable = self.enterContext(two_hosts())
        self.workers = [None, None]
        producers = self.produce(0, JOBS)
        self.wait("no job has run", lambda: len(self.numbers_in()) > JOBS // 10)
        if fault:
            fault(wait_until_in_sync(*self.nodes))
        self.finish(producers)
        wait_until_in_sync(*self.nodes)
        self.finish(self.produce(JOBS, JOBS + LATER_JOBS))
        acknowledged, runs = self.numbers_in("acknowledged"), self.numbers_in()
        print(f"{len(acknowledged)} jobs were acknowledged, and {runs.total() - len(runs)} ran again")
        self.assertGreater(len(acknowledged), JOBS * 0.98)
        self.assertLessEqual(set(range(JOBS, JOBS + LATER_JOBS)), runs.keys())

    def test_without_a_fault_each_job_runs_once(self):
        self.run_jobs()
        self.assertEqual(self.numbers_in(), dict.fromkeys(range(JOBS + LATER_JOBS), 1))

    def test_a_kill(self):
        def kill(primary):
            primary.kill()
            time.sleep(FAULT_S)
            primary.start()

        self.run_jobs(kill)

    def test_a_hang(self):
        def hang(primary):
            primary.freeze()
            time.sleep(FAULT_S)
            primary.thaw()

        self.run_jobs(hang)

    def test_a_cut(self):
        def cut(_):
            self.cable.cut()
            time.sleep(2 * FAULT_S)
            self.cable.heal()

        self.run_jobs(cut)


class CeleryTest(QueueFaults, ApplicationTest):
    def producer(self):
        return os.environ["REDIS_PYTHON"], HERE / "jobs.py"

    def worker(self, node):
        return os.environ["REDIS_PYTHON"], "-m", "celery", "-A", "jobs", "worker", "-n", node.id, "--concurrency", 2


class BullMqTest(QueueFaults, ApplicationTest):
    def producer(self):
        return os.environ["REDIS_NODE"], os.environ["SCRIPTS"] + "/jobs.mjs"

    def worker(self, _):
        return self.producer()
