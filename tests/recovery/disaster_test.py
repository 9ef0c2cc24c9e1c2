"""An operator gets a pair with a witness back after drawn disasters. This is `./run chaos --witness`.

The operator knows only which hosts are gone for good, and runs each command that `lamppost health` prints, word for
word. A round fails if
- such a command fails, or the pair does not become safe again;
- `health` says that nothing is lost, although something is;
- the pair goes on by itself without acknowledged writes, although a store or the witness could tell.
"""

import argparse
import contextlib
import dataclasses
import itertools
import os
import random
import re
import shlex
import shutil
import subprocess
import time
import unittest

from tests.support.nodes import PROGRAMS, SAFE, TIMEOUT_S, Node, start, wait_for
from tests.support.resp import Connection, is_refusal
from tests.support.servers import RedisNode, logs_after_failure, wait_until_in_sync

# What the primary is doing when the disaster strikes.
IN_SYNC, ALONE, SOURCE = MOMENTS = "has its replica in sync", "serves alone", "fills its emptied replica"
# The fates of a host. A dead host returns with an empty disk, but only once the pair serves.
SPARED, RESTARTED, EMPTIED, DEAD = FATES = "is spared", "restarts", "loses its disk", "dies"
AWAY = "is away"  # The witness returns with its disk, but only once the pair serves.
LARGE_KEYS, LARGE_VALUE_BYTES = 200, 100_000


@dataclasses.dataclass(frozen=True)
class Disaster:
    moment: str
    primary: str
    replica: str
    witness: str

    def __str__(self):
        return (f"while the primary {self.moment}, it {self.primary}, the replica {self.replica}, and the witness "
                f"{self.witness}")

    def may_go_unnoticed(self):
        """Whether neither a store nor the witness can tell of a loss."""
        has_replica_data = self.replica in (SPARED, RESTARTED) and self.moment != SOURCE
        return self.primary in (EMPTIED, DEAD) and not has_replica_data and self.witness != SPARED


def draw_disasters(draw):
    """Yields each combination once, in a random order, and then begins again."""
    disasters = [Disaster(*each) for each in itertools.product(MOMENTS, FATES, FATES, (SPARED, AWAY, EMPTIED, DEAD))
                 if each[1:3] != (DEAD, DEAD)]
    while True:
        yield from draw.sample(disasters, len(disasters))


def is_running(server):
    return server.process.poll() is None


def empty_disk(server):
    server.cut_power()
    shutil.rmtree(server.data, ignore_errors=True)


class Site(contextlib.ExitStack):
    """Two nodes and their witness on loopback, with their application and their operator."""

    def __init__(self, draw):
        super().__init__()
        self._draw = draw
        self._nodes = [self.enter_context(RedisNode(node_id)) for node_id in "AB"]
        self._witness = self.enter_context(Node("W", "--as-witness"))
        self.enter_context(logs_after_failure(*self._nodes))
        for node, peer in itertools.permutations(self._nodes):
            node.options += ["--peers", peer.address, "--witness", self._witness.address]
        self._heard = []  # The outputs of `health` since the latest disaster.

    def open(self):
        start(self._witness)
        start(*self._nodes)
        self._await_safety()

    def survive(self, disaster):
        """Returns a line on the outcome."""
        primary = wait_until_in_sync(*self._nodes)
        (replica,) = set(self._nodes) - {primary}
        acknowledged = self._work(disaster.moment, primary, replica)
        fates = {self._witness: disaster.witness, primary: disaster.primary, replica: disaster.replica}
        self._strike(fates)
        commands = self._operate(is_node_gone=DEAD in (disaster.primary, disaster.replica))
        is_complete = wait_for("the data", self._read) == acknowledged
        self._ask_health()
        self._bring_back(fates)
        self._await_safety()
        if not is_complete:
            comforts = [text for text in self._heard if "no acknowledged write is lost" in text]
            assert not comforts, f"acknowledged writes are lost, but health has said: {comforts[0]}"
            assert commands or disaster.may_go_unnoticed(), "the pair has gone on without acknowledged writes"
        return f"{', '.join(commands) or 'no command'}; {'all writes are there' if is_complete else 'writes are lost'}"

    # The application.

    def _work(self, moment, primary, replica):
        """Returns the data after the last acknowledged write."""
        if moment != IN_SYNC:
            replica.kill()
            wait_for("the primary to serve alone", lambda: primary.pair_status()["witness"].get("vouches"))
        with Connection(primary.redis_port) as client:
            for number in range(LARGE_KEYS if moment == SOURCE else 0):
                assert client.call("SET", f"large:{number}", os.urandom(LARGE_VALUE_BYTES)) == "OK"
            assert client.call("SET", "last", os.urandom(16)) == "OK"
            data = client.pipeline("GET last", "DBSIZE")
        if moment == SOURCE:
            empty_disk(replica)
            replica.start()
            wait_for("the copy to begin", lambda: "keys" in replica.post("lamppost.kv.v1.KvService/Status"))
        return data

    def _read(self):
        """Returns nothing unless a node serves."""
        with Connection(self._any_running_node().redis_port) as client:
            data = client.pipeline("GET last", "DBSIZE")
        return None if any(map(is_refusal, data)) else data

    # The hosts.

    def _strike(self, fates):
        """All hosts fail at the same moment. The witness is back before the nodes."""
        victims = [server for server, fate in fates.items() if fate != SPARED]
        for server in filter(is_running, victims):
            server.freeze()
        for server in victims:
            if fates[server] in (EMPTIED, DEAD):
                empty_disk(server)
            else:
                self._draw.choice([server.kill, server.cut_power])()
        for server, fate in fates.items():
            if fate not in (DEAD, AWAY) and not is_running(server):
                server.start()
                wait_for(f"{server.id} to answer", lambda server=server: server.post("lamppost.kv.v1.KvService/Status"))
                if server is self._witness:
                    server.wait_until_ready()
        self._heard.clear()

    def _bring_back(self, fates):
        for server in fates:
            if not is_running(server):
                server.start()

    # The operator.

    def _any_running_node(self):
        return self._draw.choice(list(filter(is_running, self._nodes)))

    def _ask_health(self, node=None):
        result = subprocess.run([PROGRAMS.cli, "--node", (node or self._any_running_node()).address, "health"],
                                stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
        self._heard.append(result.stdout)
        return result

    def _operate(self, is_node_gone):
        """Returns the commands that it has run, once `health` says that the pair serves."""
        commands = []
        patience_ends_s = time.monotonic() + self._draw.choice([0, 6])

        def is_served():
            node = self._any_running_node()
            said = self._ask_health(node).stdout
            command = re.search(r"(Only if it is permanently lost, run )?'(lamppost hand-over [^']+)'", said)
            if command and (is_node_gone or not command[1]) and time.monotonic() >= patience_ends_s:
                failure = self._type(node, command[2])
                # The pair may have found its way since the verdict.
                assert not failure or command[2] not in self._ask_health(node).stdout, f"{said}{failure}"
                commands.extend([] if failure else [f"{command[2]} at {node.id}"])
            # A verdict can be out of date for as long as a dead node is not missed.
            is_available = said.startswith(("Healthy", "Needs attention", "Degraded"))
            return is_available and node.pair_status().get("primary") and self._is_settled()

        try:
            wait_for("the pair to serve", is_served, 2 * TIMEOUT_S)
        except AssertionError as failure:
            failure.add_note(f"the last verdict: {self._heard[-1]}")
            raise
        return commands

    def _is_settled(self):
        """Whether the running nodes are exactly the in-sync set of a primary that may serve."""
        nodes = list(filter(is_running, self._nodes))
        statuses = [node.pair_status() for node in nodes]
        has_claim = any(map(statuses[0].get("witness", {}).get, ["vouches", "forced"]))
        return (len(nodes) == 2 or has_claim) and all(
            status.get("primary") and status.get("inSync") == [node.id for node in nodes] for status in statuses)

    @staticmethod
    def _type(node, command):
        """Runs the command in a terminal at the node's host, and answers its question. Returns its error, if any."""
        words = shlex.split(command)
        keyboard, terminal = os.openpty()
        with open(keyboard, "wb", buffering=0) as keys, open(terminal, "rb") as stdin:
            keys.write(words[-1].encode() + b"\n")
            result = subprocess.run([PROGRAMS.cli, *words[1:]], stdin=stdin, capture_output=True, text=True, check=False,
                                    env={**os.environ, "LAMPPOST_NODE": node.address})
        # On a slow machine, the node can take longer to serve than the command waits.
        is_forced = result.returncode == 0 or "is not the primary yet" in result.stderr
        return None if is_forced else f"{command} exits with {result.returncode}: {result.stderr}"

    def _await_safety(self):
        for node in self._nodes:
            wait_for(f"{node.id} to call the pair safe", lambda node=node: self._ask_health(node).returncode == SAFE)


def run(disasters, draw):
    with Site(draw) as site:
        site.open()
        for number, disaster in enumerate(disasters, 1):
            print(f"round {number}: {disaster}", flush=True)
            print(f"  {site.survive(disaster)}", flush=True)


class DisasterTest(unittest.TestCase):
    def test_each_force_that_health_names_works(self):
        run([Disaster(IN_SYNC, SPARED, EMPTIED, DEAD), Disaster(IN_SYNC, SPARED, EMPTIED, EMPTIED),
             Disaster(SOURCE, DEAD, SPARED, SPARED), Disaster(ALONE, EMPTIED, SPARED, AWAY),
             Disaster(IN_SYNC, EMPTIED, DEAD, SPARED), Disaster(IN_SYNC, EMPTIED, EMPTIED, SPARED)], random.Random(1))


def main():
    parser = argparse.ArgumentParser("./run chaos --witness", description=__doc__,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seed", type=int, default=1, help="Draw the disasters with this seed")
    parser.add_argument("--seconds", type=int, default=60, help="Begin new rounds for this many seconds")
    options = parser.parse_args()
    end_s = time.monotonic() + options.seconds
    run(itertools.takewhile(lambda _: time.monotonic() < end_s, draw_disasters(random.Random(options.seed))),
        random.Random(options.seed))
    print("passed")


if __name__ == "__main__":
    main()
