"""Runs BullMQ, Bull, ioredis and redis-py against two nodes with a witness, while the network drops packets.

Each node has a BullMQ worker, and a producer of delayed jobs. These programs never restart, so ioredis must recover by
itself after its node has refused it.
"""

import itertools
import os
import time

from programs import ApplicationTest
from queue_faults_test import BullMq, Jobs
from tests.support.nodes import wait_for
from tests.support.resp import is_refusal
from tests.support.servers import SPLIT_BRAIN, wait_until_protected
from tests.support.three_hosts import three_hosts

LONG_CUT_S = 12  # Clients at the node that may not serve have to connect several times.
RETRYING_CLIENT = """
import os, redis

class Backoff(redis.backoff.ConstantBackoff):
    def compute(self, failures):
        print(0, flush=True)
        return super().compute(failures)

print(redis.Redis.from_url(os.environ["REDIS_URL"], retry=redis.retry.Retry(Backoff(0.1), -1)).incr("counter"))
"""


class ClientsTest(BullMq, Jobs, ApplicationTest):
    requeue_s = "2"

    def start_hosts(self, *options, **settings):
        *self.nodes, self.witness, self.router = self.enterContext(three_hosts(*options, **settings))

    def wait_for_serving_nodes(self):
        """Waits until each node serves or refuses its clients. Returns those that serve."""
        return [node for node in self.nodes
                if not is_refusal(wait_for(f"{node.id} to answer", lambda node=node: node.call("INCR", "probe")))]

    def run_jobs_through_cuts(self, count):
        """Returns the ids that several acknowledged jobs have received."""
        def cut_repeatedly(*_):
            workers = self.workers
            for cut in itertools.islice(itertools.cycle(cuts), count):
                primary = wait_until_protected(*self.nodes)
                with cut(primary, next(node for node in self.nodes if node is not primary)):
                    self.wait_for_jobs_of(*wait_for("a node to serve", self.wait_for_serving_nodes))
                self.wait_for_jobs_of(*self.nodes)
            self.assertEqual(self.workers, workers, "a worker has ended")

        cuts = [lambda primary, replica: self.router.cut(primary, replica, self.witness),
                lambda primary, replica: self.router.cut(primary, replica),
                lambda primary, replica: self.router.dropping((replica, primary), (self.witness, primary)),
                lambda primary, replica: self.router.dropping((primary, replica))]
        self.run_jobs_during(cut_repeatedly, DELAY_MS="500", IDS=str(self.folder / "ids"))
        ids = self.numbers_in("ids")
        repeated = [each for each, times in ids.items() if times > 1]
        print(f"cuts: {count}; acknowledged jobs: {ids.total()}; ids that were given twice: {len(repeated)}")
        return repeated

    def check_cuts(self, count):
        self.start_hosts()
        self.assertEqual(self.run_jobs_through_cuts(count), [])
        self.assert_jobs_run(lost_max=0)


class ShortTest(ClientsTest):
    def test_no_job_is_lost_and_no_id_is_given_twice(self):
        self.check_cuts(2)

    def test_bull_and_a_subscriber_at_the_replica_go_on_after_a_long_cut(self):
        def run_script(node, name, *words, **options):
            script = f"{os.environ['SCRIPTS']}/{name}"
            return self.start_program(node, os.environ["REDIS_NODE"], script, *words, **options)

        def has_run(number):
            self.assertIsNone(worker.poll(), f"the worker has ended:\n{(self.folder / 'log').read_text()}")
            return number in self.numbers_in()

        def is_heard(number):
            a.call("PUBLISH", "news", number)
            return number in self.numbers_in("heard")

        def check_clients(number):
            run_script(a, "bull.mjs", number)
            with self.subTest("Bull"):
                wait_for(f"job {number} to run", lambda: has_run(number))
            with self.subTest("ioredis"):
                wait_for(f"message {number} to arrive", lambda: is_heard(number))

        self.start_hosts()
        a, b = self.nodes
        worker = run_script(b, "bull.mjs")
        run_script(b, "subscriber.mjs", output="heard")
        check_clients(1)
        with self.router.cut(b, a, self.witness):
            time.sleep(LONG_CUT_S)
            self.assertEqual(self.wait_for_serving_nodes(), [a])
        wait_until_protected(a, b)
        check_clients(2)


class LongTest(ClientsTest):
    def test_no_job_is_lost_and_no_id_is_given_twice(self):
        self.check_cuts(10)

    def test_without_the_witness_ids_are_given_twice(self):
        self.start_hosts(SPLIT_BRAIN, has_witness=False)
        self.assertTrue(self.run_jobs_through_cuts(1))

    def test_redis_py_retries_until_its_node_serves_again(self):
        self.start_hosts()
        a, b = self.nodes
        with self.router.cut(b, a, self.witness):
            self.assertEqual(self.wait_for_serving_nodes(), [a])
            client = self.start_program(b, os.environ["REDIS_PYTHON"], "-c", RETRYING_CLIENT, output="printed")
            wait_for("the client to retry", lambda: self.numbers_in("printed")[0] >= 3)
        wait_for("the client to end", lambda: client.poll() is not None)
        self.assertEqual((client.returncode, self.numbers_in("printed")[1], a.call("GET", "counter")), (0, 1, b"1"))
