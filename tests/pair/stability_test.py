"""Load, delay and large commands change neither the primary nor the in-sync set.

$LOAD_S shortens the ten minutes of each load.
"""

import concurrent.futures
import os
import subprocess
import sys
import time

from tests.support.network import two_hosts
from tests.support.resp import Connection
from tests.support.servers import ServerTest, logs_after_failure, same_roles

LOAD_S = float(os.environ.get("LOAD_S", 600))
MIB = 1 << 20
CLIENTS_PER_NODE = 8
PIPELINE = 200


def write_and_read(node, number, end_s):
    """Returns the number of commands. Fails if the connection closes."""
    count = 0
    with Connection(node.redis_port) as connection:
        while time.monotonic() < end_s:
            keys = [f"k{number}:{(count + i) % 20_000}" for i in range(PIPELINE)]
            value = os.urandom(500)
            replies = connection.pipeline(*[("SET", key, value) for key in keys], ("MGET", *keys))
            assert replies == ["OK"] * PIPELINE + [[value] * PIPELINE]
            count += PIPELINE
    return count


class StabilityTest(ServerTest):
    def load(self, *nodes):
        end_s = time.monotonic() + LOAD_S
        homes = nodes * CLIENTS_PER_NODE
        with same_roles(*nodes), concurrent.futures.ThreadPoolExecutor(len(homes)) as pool:
            results = [pool.submit(write_and_read, node, number, end_s) for number, node in enumerate(homes)]
            print(f"{sum(result.result() for result in results) / LOAD_S:.0f} writes per second")

    def test_full_load_while_all_processors_are_busy(self):
        nodes = self.start_pair()
        for _ in os.sched_getaffinity(0):
            spinner = self.enterContext(subprocess.Popen([sys.executable, "-c", "while True: pass"]))
            self.addCleanup(spinner.kill)
        with logs_after_failure(*nodes):
            self.load(*nodes)

    def test_full_load_with_a_delay_of_100_ms_in_each_direction(self):
        with two_hosts() as (a, b, cable):
            cable.delay(0.1)
            self.load(a, b)

    def test_a_burst_of_large_writes_on_a_link_of_20_mbit(self):
        def write(number):
            return a.call("MSET", f"a{number}", os.urandom(800_000), f"b{number}", os.urandom(800_000))

        with two_hosts() as (a, b, cable), concurrent.futures.ThreadPoolExecutor(24) as pool:
            cable.limit(20e6)
            with same_roles(a, b):
                self.assertEqual(list(pool.map(write, range(24))), ["OK"] * 24)

    def test_large_commands_on_a_link_of_20_mbit(self):
        value = os.urandom(3 * MIB)
        long_keys = [os.urandom(500).hex() for _ in range(15_000)]
        with two_hosts("--memory-bytes-max", "2GiB") as (a, b, cable):
            cable.limit(20e6)
            for node in a, b:
                client = self.connect(node)
                with same_roles(a, b):
                    self.assertEqual(client.call("SET", "large", value), "OK")
                    writes = [("SET", f"k{i}", os.urandom(MIB)) for i in range(16)]
                    self.assertEqual(client.pipeline(*writes), ["OK"] * len(writes))
                    self.assertTrue(client.call("MGET", *["large"] * 21) == [value] * 21)
                    self.assertEqual(client.call("DEL", "large", *long_keys), 1)
