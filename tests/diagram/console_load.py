#!/usr/bin/env python3
"""Measures the console on seven nodes that take 10,000 writes per second.

usage: console_load.py cost PAIRS | page MINUTES
  cost  compares the nodes' CPU time for a write with an open page and without a console, in alternating rounds
  page  keeps the page open, and prints its longest frame and its memory every minute
Run it from the top of the repository. tests/support/nodes.py says how to name the programs.
"""

import itertools
import os
import statistics
import subprocess
import sys
import threading
import time

sys.path.insert(0, os.getcwd())
from tests.diagram.browser import Browser, Page, find_chromium  # noqa: E402
from tests.diagram.reader import Cluster, Reader  # noqa: E402

NODES = "ABCDEFG"
WRITES_PER_S = 10_000
BATCH = 100
KEYS_PER_NODE = 20_000
ROUND_S = 33

# Chromium reports frames from 50 ms on.
WATCH_FRAMES = """globalThis.longest = 0; new PerformanceObserver(list => {
  longest = Math.max(longest, ...list.getEntries().map(frame => frame.duration));
}).observe({type: 'long-animation-frame'})"""


class Load(threading.Thread):
    """Writes batches at all nodes in turn, until the cluster ends."""

    def __init__(self, cluster):
        super().__init__(daemon=True)
        self.written = 0
        self.is_ended = False
        self._loaders = {
            node.id: cluster.start("--node", node.address, "load", "-", stdin=subprocess.PIPE)
            for node in cluster.nodes.values()
        }
        self.start()
        cluster.callback(self.end)

    def end(self):
        self.is_ended = True
        self.join()

    def run(self):
        begin = time.monotonic()
        for node, loader in itertools.cycle(self._loaders.items()):
            if self.is_ended:
                return
            numbers = range(self.written, self.written + BATCH)
            print(
                *(f'{{"key":"{node}/{i % KEYS_PER_NODE}","value":"{i}"}}' for i in numbers),
                sep="\n",
                file=loader.stdin,
                flush=True,
            )
            self.written += BATCH
            time.sleep(max(0, begin + self.written / WRITES_PER_S - time.monotonic()))


def stat_of(process):
    """Returns the CPU time in seconds, and the resident memory in MB."""
    with open(f"/proc/{process.pid}/stat") as file:
        fields = file.read().split()
    return (int(fields[13]) + int(fields[14])) / os.sysconf("SC_CLK_TCK"), int(fields[23]) * os.sysconf(
        "SC_PAGE_SIZE"
    ) / 1e6


def measure(cluster, load, seconds):
    """Returns the writes per second, and the microseconds of all nodes for a write."""

    def used_s():
        return sum(stat_of(node.process)[0] for node in cluster.nodes.values())

    written, before_s = load.written, used_s()
    time.sleep(seconds)
    written = load.written - written
    return written / seconds, (used_s() - before_s) * 1e6 / written


def open_page(cluster, browser):
    console, address = cluster.start_console()
    page = Page(browser, address)
    Reader(page).sees("#headline", "^Healthy")
    return console, page


def measure_cost(browser, pairs):
    def play_round(kind):
        # A new cluster for each round, so that all rounds contain the same flushes and compactions.
        with Cluster(NODES) as cluster:
            if kind == "watched":
                cluster.callback(open_page(cluster, browser)[1].close)
            return measure(cluster, Load(cluster), ROUND_S)

    ratios = []
    for pair in range(pairs):
        order = 1 if pair % 2 else -1
        alone, watched = [play_round(kind) for kind in ["alone", "watched"][::order]][::order]
        ratios.append(watched[1] / alone[1])
        print(
            "without: %.0f writes/s, %.1f µs each; with the page: %.0f writes/s, %.1f µs each" % (*alone, *watched),
            flush=True,
        )
    print(f"ratio: mean {statistics.geometric_mean(ratios):.3f}, from {min(ratios):.3f} to {max(ratios):.3f}")


def measure_page(cluster, browser, minutes):
    console, page = open_page(cluster, browser)
    page.call("Network.disable")  # Otherwise the browser keeps every answer.
    page.value(WATCH_FRAMES)
    load = Load(cluster)
    for minute in range(1, minutes + 1):
        page.value(f"longest = 0; document.querySelectorAll('#views button')[{minute % 5}].click()")
        rate, _ = measure(cluster, load, 60)
        longest_ms = page.value("longest")
        page.call("HeapProfiler.collectGarbage")
        print(
            f"minute {minute}: {rate:.0f} writes/s, longest frame {round(longest_ms) or '< 50'} ms, "
            f"heap {page.call('Runtime.getHeapUsage')['usedSize'] / 1e6:.1f} MB, {page.call('Memory.getDOMCounters')['nodes']} DOM nodes, "
            f"console {stat_of(console)[1]:.0f} MB",
            flush=True,
        )


def main(mode, count):
    with Browser(find_chromium()) as browser:
        if mode == "cost":
            return measure_cost(browser, int(count))
        with Cluster(NODES) as cluster:
            return measure_page(cluster, browser, int(count))


if __name__ == "__main__":
    main(*sys.argv[1:])
