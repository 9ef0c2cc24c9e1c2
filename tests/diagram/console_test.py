#!/usr/bin/env python3
"""Uses the page of `lamppost console` in a headless Chromium, with real nodes. views_test.py has the tests that CI runs.

usage: console_test.py [TEST…]
"""

import json
import os
import pathlib
import re
import shutil
import signal
import subprocess
import sys
import time
import unittest

sys.path.insert(0, os.getcwd())
from tests.diagram.browser import Browser, FirefoxPage, Page, find_chromium  # noqa: E402
from tests.diagram.reader import SPOT, Cluster, Reader  # noqa: E402
from tests.support.nodes import PROGRAMS, Node, cluster, reserve_port, start, wait_for  # noqa: E402
from tests.support.servers import RedisNode, make_primary  # noqa: E402

MARKUP = "<img src=x onerror=a()>"
PATIENT = "--failover-timeout", "5s", "--drain-timeout", "8s"  # Leaves a slow machine time for a write after a cut.
ROWS = "[...document.querySelectorAll('.event > title')].map(title => title.textContent)"
TIMES = "[...document.querySelectorAll('.event > text:first-of-type')].map(text => text.textContent)"


class WithConsole(unittest.TestCase):
    def open(self, ids="ABC", *console_flags, **options):
        self.cluster = self.enterContext(Cluster(ids, **options))
        self.browser = self.enterContext(Browser(find_chromium()))
        self.console, address = self.cluster.start_console(*console_flags)
        reader = Reader(Page(self.browser, address))
        self.addCleanup(reader.check_log)
        reader.sees("#headline", "^Healthy")
        if reader.page.value("document.body.classList.contains('timeline')"):
            reader.sees("#drawings svg")  # The trace has started.
        return reader

    def load(self, node, pairs):
        lines = "".join(json.dumps({"key": key, "value": value}) + "\n" for key, value in pairs)
        self.cluster.nodes[node].cli("load", "-", stdin=lines)

    def value_of(self, key):
        return subprocess.run([*self.cluster.command, "get", key], capture_output=True, text=True).stdout.rstrip("\n")


class OverviewTest(WithConsole):
    def test_comes_first_without_faults_and_names_a_killed_node(self):
        reader = self.open("AB", flags=())
        reader.sees("#member-B", r"in sync.*\d .?i?B.*\d\.\d")
        self.load("A", [("x", "1")])
        reader.sees("#chart-requests strong", "[1-9]")
        self.cluster.nodes["B"].kill()
        reader.sees("#headline", "^Degraded B is down or unreachable; A is serving. Restart B")
        reader.sees("#member-A", "in sync")
        reader.sees("#member-B", "unreachable")
        reader.sees("#events", r"\d\d:\d\d:\d\dApeer B is unreachable.*Bthe node has started")
        reader.look("killed")
        self.cluster.nodes["B"].start()
        reader.sees("#headline", "^Healthy")
        reader.sees("#events", "peer B is back")

    def test_shows_a_member_that_joins_after_the_timeout_of_the_command(self):
        timeout_s = 5
        reader = self.open("AB", "--timeout", f"{timeout_s}s", flags=())
        time.sleep(timeout_s)
        member = self.cluster.nodes["A"]
        new = self.enterContext(Node("C", "--clock", "logical", "--peers", member.address)).start()
        wait_for("C to contact A", lambda: new.json("status")["state"] == "NODE_STATE_NOT_A_MEMBER")
        member.cli("member", "add", new.address)
        reader.sees("#member-C", "in sync")

    def test_tells_a_cut_link_from_a_full_disk(self):
        reader = self.open()
        reader.click("#view-Overview")
        self.cluster.run("fault", "cut", "A", "C")
        reader.sees("#headline", "^Degraded a network partition separates A and C.*fault clear")
        reader.sees("#member-B", "in sync")
        reader.look("cut")
        self.cluster.run("fault", "cut", "B", "C")
        reader.sees("#members", "serving partitioned from A and B")
        reader.sees("#headline", "a network partition separates C from A and B")
        self.cluster.run("fault", "clear")
        self.cluster.nodes["B"].stop()
        self.cluster.nodes["B"].options += ["--disk-reserve-bytes", shutil.disk_usage(self.cluster.work).free // 2]
        self.cluster.nodes["B"].start()
        reader.sees("#headline", "^Healthy .*warning: the disk of B is nearly full .* Enlarge")
        reader.sees("#member-B", "⚠")
        reader.look("disk")

    def test_names_the_node_that_is_behind(self):
        reader = self.open("AB")
        reader.click("#view-Overview")
        self.cluster.run("fault", "delay", "A", "B", "1500ms")
        reader.page.wait_until(
            "B is never behind",
            lambda: self.load("A", [("x", "1")]) or reader.sees("#headline"),
            lambda text: text.startswith("Degraded B is behind by"),
            40,
        )


class WitnessTest(unittest.TestCase):
    def open(self, *more_options):
        """Returns the primary A, its replica B, their witness, and a reader of their console."""
        witness = self.enterContext(Node("W", "--as-witness"))
        start(witness)
        options = "--enable-faults", "--witness", f"http://{witness.address}", *more_options
        a, b = self.enterContext(cluster("AB", *options, kind=RedisNode))
        make_primary(a, [a, b])
        console = self.enterContext(subprocess.Popen(
            [PROGRAMS.cli, "--node", a.address, "console", "--listen", f"127.0.0.1:{reserve_port()}"],
            stdout=subprocess.PIPE, text=True))
        self.addCleanup(console.kill)
        self.browser = self.enterContext(Browser(find_chromium()))
        reader = Reader(Page(self.browser, console.stdout.readline().split()[1]))
        self.addCleanup(reader.check_log)
        return a, b, witness, reader

    def assert_rows(self, reader, node, *patterns):
        """Waits until the lane of the node has rows that match the patterns, in this order."""
        def has_all(rows):
            own = iter(row for row in rows if row[0] == node)
            return all(any(re.search(pattern, row) for row in own) for pattern in patterns)

        reader.until(ROWS, has_all)

    def assert_failover_is_drawn(self, reader):
        self.assert_rows(reader, "A", r"\(primary\) receives IncrementRequest scenario/visits from B",
                         "scenario/visits = 1", "waits until B confirms", "asks the witness",
                         r"\d: is no longer the primary", r"\d: sends the error NO_PRIMARY .* to a client")
        self.assert_rows(reader, "B", r"\d: forwards a client's IncrementRequest scenario/visits to A",
                         "receives push scenario/visits from A", "asks the witness", "the witness consents",
                         r"\(primary\) becomes the primary", "its result was scenario/visits = 1",
                         r"\(primary\) sends IncrementResponse scenario/visits to a client")
        self.assertIn("Wall-clock time", reader.sees("#drawings svg"))
        for time in reader.until(TIMES):
            self.assertRegex(time, r"^\d\d:\d\d:\d\d\.\d{3}$")
        reader.sees(".tint-0 > .band")
        reader.sees(".tint-1 > .band")

    def test_plays_a_failover(self):
        a, _, _, reader = self.open(*PATIENT)
        reader.sees("#node-A", "primary")
        self.assert_rows(reader, "A", "is the primary")
        self.assert_rows(reader, "B", "is the replica of A")
        output = a.cli("scenario", "failover", "--draw", a.folder)
        self.assertIn("B recognizes the request id, and returns the first result: scenario/visits = 1", output)
        reader.sees("#node-B", "primary")
        reader.sees("#node-A", "replica")
        self.assert_rows(reader, "A", "sends DeleteResponse scenario/visits to a client")
        reader.look("failover")
        while "Delete" in str(rows := reader.until(ROWS)):  # Leaves out the clean-up of the scenario.
            reader.click("#step-back")
            reader.until(ROWS, lambda now: now != rows)
        self.assert_failover_is_drawn(reader)
        self.assertEqual(a.cli("fault", "list"), "no faults\n")
        self.assertEqual(a.cli("scan", "scenario/"), "")
        self.assert_failover_is_drawn(Reader(Page(self.browser, str(a.folder / "scenario-failover.html"))))

    def test_the_timeline_follows_a_failover_while_its_reads_are_blocked(self):
        a, _, _, reader = self.open(*PATIENT)
        a.cli("put", "x", "1")
        reader.sees("#headline.good")
        reader.sees("#cell-B-x", "1")
        reader.sees("#node-witness", "^witnessavailable")
        reader.hold_requests("*/lamppost.kv.v1.KvService/Scan")
        a.cli("put", "x", "2")
        reader.sees("#data-outdated")
        reader.click("#link-A-witness")
        reader.click("#cut")
        reader.sees("#link-A-witness.cut")
        a.cli("fault", "cut", "A", "B")
        reader.sees("#node-B", "primary$")
        reader.sees("#node-A", "no primary")
        reader.sees("#headline.warning", "^Degraded .*B is the primary")
        reader.sees("#link-B-witness.whole")
        reader.look("blocked")
        reader.release_requests()
        reader.click("#link-A-witness")
        reader.click("#heal")
        reader.sees("#link-A-witness.whole")
        reader.click("#heal-all")
        reader.sees("#headline.good")
        reader.sees("#cell-B-x", "^2")
        reader.until("!document.getElementById('data-outdated')")

    def test_shows_a_rollback(self):
        a, b, _, reader = self.open(*PATIENT)
        self.assert_rows(reader, "A", "is the primary")
        a.cli("health", "--wait", "60s")
        a.cli("fault", "pause", "A")
        self.assertIn("code", a.post("lamppost.kv.v1.KvService/Put", key="x", value={"text": "lost"}))
        self.assert_rows(reader, "B", "becomes the primary")
        a.cli("fault", "clear")
        self.assert_rows(reader, "A", "x = lost", "rolls back its unacknowledged writes of x")
        b.cli("health", "--wait", "60s")
        a.cli("put", "x", "kept")
        self.assert_rows(reader, "B", "waits until A confirms x = kept", "A has confirmed x = kept")

    def test_says_who_serves_in_a_partition_and_has_a_row_for_the_witness(self):
        a, b, witness, reader = self.open()
        reader.click("#view-Overview")
        reader.sees("#headline.good", "^Healthy A is the primary, B is in sync, and automatic failover is ready")
        reader.sees("#witness", f"{witness.address}available either node may serve without its peer")
        reader.sees("#member-B", "primary A, epoch")
        reader.look("witness")
        b.cli("put", "x", "old")

        a.cli("fault", "cut", "A", "B")
        reader.sees("#headline", "separates A and B; A is the primary, B is waiting, and no acknowledged write is lost")
        reader.sees("#member-A .badge.good", "serving")
        reader.sees("#member-B .badge.warning", "waiting")
        reader.sees("#witness", "only A may serve without its peer")
        self.assertNotIn("--force", reader.sees("#headline"))
        self.assertEqual(reader.page.value("document.querySelectorAll('#members .bad, #findings').length"), 0)
        reader.look("witness-cut")

        a.cli("put", "x", "new")
        reader.click("#view-Timeline")
        reader.sees("#cell-A-x", "^new")
        reader.sees("#cell-B-x", "^old.*stale")
        self.assertEqual(reader.page.value("document.querySelectorAll('#session').length"), 0)
        reader.click("#view-Overview")

        a.cli("fault", "clear")
        reader.sees("#headline", "^Healthy")
        witness.kill()
        reader.sees("#headline", "^Degraded the witness .* does not respond")
        reader.sees("#witness", "unavailable to A and B")
        b.kill()
        reader.sees("#headline.bad", "^Unavailable B is down or unreachable; A is waiting, because the witness is unavailable")
        reader.look("witness-lost")


class SlowCallTest(WithConsole):
    """No blocked call may delay the verdict, and old data must not look current."""

    def test_each_view_follows_the_nodes_while_its_own_calls_are_blocked(self):
        reader = self.open("AB")
        for view, pattern in [("Timeline", "*/diagram"), ("Timeline", "*/trace"), ("Overview", "*/metrics"),
                              ("Keys", "*/Scan"), ("Conflicts", "*/ListConflicts"), ("Functions", "*/ListFunctions")]:
            reader.hold_requests(pattern)
            reader.click(f"#view-{view}")
            reader.sees("#slow:not([hidden])")
            self.cluster.run("fault", "cut", "A", "B")
            reader.sees("#headline", "^Degraded")
            self.cluster.run("fault", "clear")
            reader.release_requests()
            reader.sees("#slow[hidden]")
            reader.sees("#headline", "^Healthy")

    def test_a_late_status_does_not_look_current(self):
        reader = self.open()
        reader.hold_requests("*/nodes/A/*/Status")
        reader.sees("#node-A", "no response")
        reader.sees("#headline.warning")
        self.cluster.nodes["C"].kill()
        reader.sees("#node-C", "no response")
        reader.sees("#headline", "^Degraded")
        reader.release_requests()
        reader.sees("#node-A", "clock")

    def test_a_console_that_hangs_gives_no_verdict(self):
        reader = self.open("AB")
        self.console.send_signal(signal.SIGSTOP)
        reader.sees("#headline.warning", "^No verdict .* out of date")
        reader.click("#view-Overview")
        self.assertRegex(reader.sees("#headline"), "^No verdict")
        reader.sees("main.outdated")
        self.console.send_signal(signal.SIGCONT)
        reader.sees("#headline.good", "^Healthy")
        reader.sees("main:not(.outdated)")


class KeysTest(WithConsole):
    def test_browses_many_keys(self):
        reader = self.open("AB")
        # One page of a scan visits 100,000 keys, so the group user/ continues on a second page.
        self.load("A", [(f"user/{i:06}", "1") for i in range(100_000)] + [(f"cart:{i}/n", "1") for i in range(70)])
        reader.click("#view-Keys")
        reader.sees("#listing", r"cart:70 keys.*readytext.*user/100,000 keys[\d.]+ MiB")
        reader.sees("#key-total", "100,071 keys")
        reader.look("groups")
        reader.click("[id='open-user/']")
        reader.sees("#listing tbody", "^000000text.*000049text[^t]*$")
        reader.sees("#key-total", "100,000 keys")
        reader.click("#next")
        reader.sees("#listing tbody", "^000050text")
        reader.enter("#key-prefix", "user/09999")
        reader.sees("#key-total", "^10 keys")
        reader.click("#path-0")
        reader.sees("#listing", "cart:")

    def test_shows_collections_and_pages_through_a_large_map(self):
        reader = self.open("AB", flags=["--pair"])
        lines = [{"key": "jobs", "type": "list", "elements": ["a", "b"]},
                 {"key": "large", "map": dict.fromkeys(["first", "second"], "x " * 300_000)}]
        self.cluster.nodes["A"].cli("load", "-", stdin="".join(json.dumps(line) + "\n" for line in lines))
        reader.click("#view-Keys")
        reader.sees("#listing", "jobslist of 2.*largemap of 2")
        reader.click("#open-jobs")
        reader.sees("#key-details", "Typelist.*Elements2IndexValue0a1b")
        fields = "Object.keys(JSON.parse(document.getElementById('key-value')?.textContent ?? '{}')).length"
        reader.click("#open-large")
        reader.until(fields, lambda count: count == 1)
        reader.click("#key-more")
        reader.until(fields, lambda count: count == 2)
        reader.until("document.querySelector('#key-edit, #key-more') === null")

    def test_pages_through_a_sorted_set_and_shows_a_stream(self):
        reader = self.open("AB", flags=["--pair"])
        lines = [{"key": "scores", "type": "sorted set", "elements": [[f"é{i}", str(-i)] for i in range(250)]},
                 {"key": "events", "type": "stream",
                  "elements": [["1-1", "long", "x" * 300, "bytes", {"data": "/w=="}], ["2-0", MARKUP, ""]]}]
        self.cluster.nodes["A"].cli("load", "-", stdin="".join(json.dumps(line) + "\n" for line in lines))
        reader.click("#view-Keys")
        reader.click("#open-scores")
        reader.sees("#key-elements tbody", "^-249é249-248é248.*-150é150$")
        reader.look("sorted-set")
        for button, elements in ("next", "^-149é149.*é50$"), ("next", "^-49é49.*0é0$"), ("previous", "^-149é149"):
            reader.click(f"#{button}-elements")
            reader.sees("#key-elements tbody", elements)
        reader.sees("#element-range", "^101–200$")
        reader.click("#open-events")
        reader.sees("#key-elements tbody", f"^1-1long=x{{300}}\nbytes=bytes \\\\xff2-0{re.escape(MARKUP)}=$")
        reader.look("stream")
        self.assertEqual(reader.page.value("document.querySelectorAll('img, #next-elements').length"), 0)

    def test_edits_and_deletes(self):
        reader = self.open("AB")
        text = '{"id":12345678901234567890,"tags":["a, b"],"more":{}}'
        self.cluster.run("put", "doc", text, "--ttl", "30h")
        self.cluster.run("map", "put", "cart", "milk", "1")
        reader.click("#view-Keys")
        reader.sees("#listing", "cartmap of 1.*doctext30 h left")
        reader.click("#open-doc")
        indented = '{\n  "id": 12345678901234567890,\n  "tags": [\n    "a, b"\n  ],\n  "more": {}\n}'
        reader.sees("#key-value", re.escape(indented))
        reader.look("key")
        reader.click("#key-edit")
        reader.until("document.getElementById('key-draft')?.value", text.__eq__)
        reader.enter("#key-draft", "mine")
        reader.click("#key-save")
        reader.sees("#key-details", "30 h left.*mine")
        self.assertEqual(self.value_of("doc"), "mine")

        reader.click("#key-edit")
        self.cluster.run("put", "doc", "theirs", "--replicas", 2)
        reader.click("#key-save")
        reader.click("#dismiss")
        self.assertEqual(self.value_of("doc"), "theirs")

        reader.click("#open-cart")
        reader.sees("#key-value", '"milk": "1"')
        reader.click("#key-edit")
        reader.enter("#key-draft", '{"tea": 2}')
        reader.click("#key-save")
        reader.sees("#message", "JSON object of strings")
        reader.enter("#key-draft", '{"tea": "2"}')
        reader.click("#key-save")
        reader.sees("#key-value", '^{\\s*"tea": "2"\\s*}$')
        reader.click("#key-delete")
        reader.click("#key-confirm")
        reader.sees("#listing tbody", "^doc")


class ConflictsTest(WithConsole):
    def test_filters_pages_and_resolves_many(self):
        reader = self.open("AB", clock="hybrid")
        reader.click("#view-Conflicts")
        reader.sees("#view", "There are no conflicts")
        keys = [f"{'user' if i < 4000 else 'cart'}/{i:04}" for i in range(5000)]
        self.cluster.run("fault", "pause", "A")
        for node, value in (("A", "early"), ("B", "late")):
            self.load(node, [(key, value) for key in keys])
        self.cluster.run("fault", "clear")
        reader.sees("#view-Conflicts", "5,000")
        reader.click("#conflicts-reload")
        reader.sees("#pager", "1–25 of 5,000")
        reader.click("#next")
        reader.sees("#ledger tbody", "^cart/4025late.*B.*early.*A")
        reader.click("#select-page")
        reader.look("conflicts")
        reader.click("#keep-losers")
        reader.sees("#selection", "Resolve 25 conflicts, and overwrite")
        reader.click("#resolve-confirm")
        reader.sees("#pager", "of 4,975")
        reader.sees("#headline", "^Healthy")
        reader.page.wait_until("nothing is restored", lambda: self.value_of("cart/4025"), "early".__eq__)
        reader.enter("#conflict-prefix", "user/")
        reader.click("#select-all")
        reader.click("#keep-winners")
        reader.click("#resolve-confirm")
        reader.page.wait_until("the conflicts stay open", lambda: reader.sees("#selection"),
                               lambda text: "Resolved 4,000 conflicts" in text, 300)
        reader.sees("#view-Conflicts", "Conflicts975")
        self.assertEqual(self.value_of("user/0000"), "late")
        reader.enter("#conflict-state", "resolved")
        reader.sees("#pager", "of 4,000")


class FirefoxTest(unittest.TestCase):
    def test_uses_every_view(self):
        if not shutil.which("firefox-esr"):
            self.skipTest("firefox-esr was not found")
        nodes = self.enterContext(Cluster("ABC"))
        reader = Reader(self.enterContext(FirefoxPage(nodes.start_console()[1])))
        reader.sees("#drawings svg")
        reader.perform("pause", "A")
        reader.sees("#node-A", "paused")
        reader.write("x", A="red", B="blue")
        reader.sees("#row-x", "red.*blue")
        reader.perform("mend")
        loser = re.search(r"won over (\w+)", reader.sees("#conflicts", "won over"))[1]
        for selector in "#view-Conflicts", "#select-page", "#keep-losers", "#resolve-confirm":
            reader.click(selector)
        reader.sees("#selection", "Resolved 1 conflict")
        reader.click("#view-Overview")
        reader.sees("#member-C", "in sync")
        reader.click("#view-Keys")
        reader.click("#open-x")
        reader.sees("#key-value", loser)
        reader.click("#key-edit")
        reader.enter("#key-draft", "green")
        reader.click("#key-save")
        reader.sees("#key-report", "Saved")
        reader.page.reload()
        reader.sees("#key-value", "green")
        reader.click("#view-Functions")
        reader.enter("#function", "sleep")
        reader.enter("#param-ms", "25000")
        reader.page.click(*reader.until(f"{SPOT}('#call')"), count=2)
        reader.sees("#calls", "running")
        reader.page.reload()
        reader.click("#cancel-call")
        reader.sees("#own-call", "CANCELLED")
        self.assertEqual(len(nodes.server.post("lamppost.rpc.v1.FunctionService/ListCalls")["calls"]), 1)


class TimelineTest(WithConsole):
    def test_says_that_a_delay_is_relayed(self):
        reader = self.open()
        self.cluster.run("fault", "delay", "A", "C", "10s")
        reader.sees("#relay", "C still receives the writes of A .* B relays")
        reader.look("relay")
        reader.click("#all-ways")
        reader.until("document.getElementById('link-B-C').ariaLabel", lambda label: "+10 s" in label)
        reader.until("!document.getElementById('relay')")

    def test_traces_only_while_it_is_open(self):
        reader = self.open(flags=())
        self.cluster.run("put", "earlier", "1", "--replicas", 3)
        reader.click("#view-Timeline")
        reader.sees("#drawings svg")
        self.cluster.run("put", "seen", "1")
        self.assertNotIn("earlier", reader.sees("#drawings", "writes seen"))

    def test_moves_no_clock(self):
        reader = self.open("A")
        node = self.cluster.nodes["A"]

        def put(key):
            return int(node.post("lamppost.kv.v1.KvService/Put", key=key, value={"text": "1"})["version"]["counter"])

        first = put("first")
        reader.sees("#cell-A-first", "1")
        second = put("second")
        reader.sees("#cell-A-second", "1")
        reader.click("#all-events")
        reader.sees("#drawings", "(?s)receives PutRequest.*writes second = 1.*sends PutResponse")
        self.assertEqual([second - first, put("third") - second], [3, 3])

    def test_conflict(self):
        reader = self.open()
        for node in "AB":  # B would relay the writes.
            reader.perform("cut", node, "C")
            reader.sees(f"#link-{node}-C.cut")
        reader.write("x", A="red", C="blue")
        for node, value in zip("ABC", ["red", "red", "blue"]):
            reader.sees(f"#cell-{node}-x", value)
        reader.sees("#headline", "^Degraded a network partition separates C from A and B")
        reader.sees("#picture", "cut, lag 1")
        reader.click(".stale button")
        reader.sees("#drawings", "stale read of x")
        reader.perform("mend")
        winner, loser = re.search(r"x: (\w+) .* won over (\w+)", reader.sees("#conflicts", "won over")).groups()
        self.assertEqual({winner, loser}, {"red", "blue"})
        for node in "ABC":
            reader.sees(f"#cell-{node}-x", winner)
        for text in ("A: link to C: cut", "A: link to C: healed", "conflict on x: .* lost to"):
            reader.sees("#drawings", text)
        reader.click("#name-x")
        reader.sees("#explanation", f"has the value {winner}.*won over {loser}")
        reader.perform("resolve", "A", "x", "loser")
        reader.sees("#cell-B-x", loser)

    def test_counter(self):
        reader = self.open()
        reader.perform("pause", "A")
        reader.sees("#node-A", "paused")
        reader.write("n", "#add-now", A="2", B="-7")
        reader.sees("#cell-A-n", "^2 ")
        reader.sees("#cell-C-n", "^-7 ")
        reader.perform("mend")
        reader.sees("#headline", "^Healthy")
        reader.sees("#cell-A-n", "^-5 ")
        reader.click("#name-n")
        reader.sees("#explanation", r"0 initially, \+2 on A and -7 on B")
        reader.sees("#drawings", r"n = -5 \(merged\)")

    def test_maps_and_sets(self):
        self.open().use_maps_and_sets()

    def test_expiry(self):
        reader = self.open()
        reader.enter("#ttl", "soon")
        reader.write("x", A="1")
        reader.sees("#message", "such as 90s")
        reader.enter("#ttl", "30h")
        reader.write("x", A="1")
        reader.sees("#cell-B-x", "^1 .* 30 h left")
        reader.enter("#ttl", "40h")
        reader.write("x", "#add-now", A="1")
        reader.sees("#cell-B-x", "^2 .* 30 h left")
        reader.click("#name-x")
        reader.enter("#new-ttl", "20d")
        reader.click("#expire")
        reader.sees("#cell-B-x", "^2 .* 20 days left")
        reader.sees("#explanation", "Its expiry is 2")
        reader.look("expiry")
        reader.click("#persist")
        reader.sees("#cell-B-x", r"^2 \(\d+@A\)$")

    def test_conditions_and_conflicts_by_prefix(self):
        reader = self.open()
        reader.enter("#condition", "if=absent")
        reader.sees("#no-lock", "not a lock")
        reader.write("ready", A="no")
        reader.sees("#message", "ready")
        reader.perform("pause", "A")
        reader.sees("#node-A", "paused")
        for key in ("user/1", "user/2", "flag"):
            reader.write(key, A="red", B="blue")
            reader.sees(f"[id='row-{key}']", "red.*blue")
        reader.perform("mend")
        reader.sees("#conflicts", "3 open")
        reader.enter("#prefix", "user/")
        reader.sees("#conflicts", "^(?!.*flag).*the 2 current values.*user/.*user/")
        reader.click("#resolve-all")
        reader.until("!document.getElementById('conflicts')")
        reader.enter("#prefix", "")
        reader.sees("#conflicts", "1 open.*flag")

    def test_hybrid_timestamps_are_times(self):
        reader = self.open(clock="hybrid")
        time = r"\d\d:\d\d:\d\d\.\d{3}"
        reader.perform("pause", "A")
        reader.sees("#node-A", "paused")
        for node, value in (("B", "early"), ("A", "late")):
            reader.write("x", **{node: value})
            reader.sees(f"#cell-{node}-x", f"{value} .*{time}@{node}")
        reader.perform("mend")
        reader.sees("#conflicts", f"late .*{time}@A.* won over early .* later")
        reader.sees("#chosen-part", "hybrid clock, serving")
        for part in ("#node-B", "#drawings .counter"):
            reader.sees(part, time)
        reader.look("hybrid")
        reader.perform("resolve", "A", "x", "loser")
        reader.sees("#cell-C-x", "early")

    def test_large_numbers_in_params(self):
        reader = self.open()
        reader.click("#view-Functions")
        reader.enter("#function", "add")
        reader.enter("#param-b", "0")
        reader.enter("#param-a", "9007199254740993")
        reader.click("#call")
        reader.sees("body", r"9007199254740993 exceeds 2\^53")
        reader.enter("#param-a", "1e20")
        reader.click("#call")
        reader.sees("#own-call", "add: 10{20}")

    def test_diagram(self):
        reader = self.open()
        for key in "xy":
            self.cluster.run("put", key, "1", "--replicas", 3)
        rows = reader.until(ROWS, lambda rows: sum("receives push y" in row for row in rows) == 2)
        reader.click("#freeze")
        self.cluster.run("put", "z", "1")
        reader.sees("#cell-C-z", "1")
        reader.click("#step-back")
        reader.until(ROWS, lambda now: len(now) == len(rows) - 1)
        reader.click("#step-on")
        reader.until(ROWS, lambda now: now == rows)
        reader.click("#step-on")
        reader.until(ROWS, lambda now: len(now) == len(rows) + 1 and "z = 1" in now[-1])
        reader.enter("#key", "x")
        reader.until(ROWS, lambda now: len(now) == 5)
        reader.click(".event .solid")
        reader.sees("#count-future", "^4$")
        self.browser.call("Browser.setDownloadBehavior", behavior="allow", downloadPath=self.cluster.work)
        for ending in ("svg", "html"):
            reader.click(f"#save-{ending}")
            file = pathlib.Path(self.cluster.work, f"diagram.{ending}")
            text = reader.page.wait_until(
                "nothing is saved", lambda: file.exists() and file.read_text("utf-8"), bool, 40
            )
            self.assertIn("writes x = 1", text)
            self.assertNotIn("writes y = 1", text)

    def test_outages(self):
        reader = self.open()
        self.cluster.nodes["C"].kill()
        reader.sees("#headline", "C is down")
        reader.write("x", A="1")
        reader.click("#view-Overview")
        reader.sees("#numbers", "stable_blocked_byC: .*C: ")
        reader.sees("#view", "Cannot read the metrics of C")
        reader.click("#view-Timeline")
        self.cluster.nodes["C"].start()
        reader.sees("#drawings", "(?s)C crashes.*C starts")
        self.console.terminate()
        self.assertEqual(self.console.wait(), 0)
        reader.sees("#headline", "^No verdict lamppost console is not responding")

    def test_read_only_and_markup(self):
        reader = self.open("ABC", "--read-only")
        reader.click("#view-Timeline")
        reader.sees("#drawings svg")
        self.cluster.run("put", MARKUP, MARKUP)
        self.cluster.run("call", "reverse", f"text={MARKUP}")
        for part in ("#keys", "#drawings"):
            reader.sees(part, f"{re.escape(MARKUP)}.*{re.escape(MARKUP)}")
        reader.click("#node-A")
        self.assertEqual(reader.page.value("document.querySelectorAll('img, #write-now, #pause').length"), 0)
        reader.click("#view-Keys")
        reader.click("#listing th button")
        reader.sees("#key-value", re.escape(MARKUP))
        self.assertEqual(reader.page.value("document.querySelectorAll('img, #key-edit, #key-delete').length"), 0)
        reader.click("#view-Functions")
        reader.click("#calls th button")
        reader.sees("#call-details", re.escape(MARKUP))
        self.assertEqual(reader.page.value("document.querySelectorAll('img, #call, #again-listed').length"), 0)

    def test_keyboard(self):
        reader = self.open()
        for target in ("node-B", "new-key"):
            reader.page.wait_until(
                f"Tab does not reach {target}",
                lambda: reader.page.press("Tab") or reader.page.value("document.activeElement.id"),
                target.__eq__,
            )
            for key in ["Enter", "Enter"] if target == "node-B" else ["k", "Tab", "7", "Enter"]:
                reader.page.press(key)
        reader.sees("#node-B", "paused")
        reader.sees("#cell-A-k", "^7")

    def test_open_gives_the_browser_a_ticket_for_one_use(self):
        self.open()
        console, address = self.cluster.start_console("--open", env={**os.environ, "BROWSER": "echo"})
        argument = console.stdout.readline().strip()
        self.assertNotIn("#", argument, "other users can read the command line")
        file = pathlib.Path(argument)
        ticket = re.search(r'url=(.*?)"', file.read_text())[1]
        self.assertNotEqual(ticket, address)
        first = Reader(Page(self.browser, file.as_uri()))
        first.page.follow_redirect()
        first.sees("#headline", "^Healthy")
        first.page.reload()
        first.sees("#headline", "^Healthy")
        Reader(Page(self.browser, ticket)).sees("#headline", "Open the address")

    def test_says_when_it_samples(self):
        reader = self.open()
        lines = "".join(f'{{"key":"k{i}","value":"1"}}\n' for i in range(2000))
        reader.page.wait_until(
            "the page never samples",
            lambda: (
                self.cluster.nodes["A"].cli("load", "-", stdin=lines)
                or reader.page.value("!document.getElementById('sampled').hidden")
            ),
            bool,
            60,
        )
        reader.until("document.getElementById('sampled').hidden")

    def check_views(self, ids, clock):
        reader = self.open(ids, clock=clock)
        self.cluster.run("call", "sleep", "ms=200")
        self.cluster.run("fault", "pause", "A")
        reader.write("color", A="red", B="a rather long shade of blue")
        reader.sees("#keys", "red.*a rather")
        self.cluster.run("fault", "clear")
        reader.sees("#conflicts")
        reader.enter("#lesson-choice", "An outage")
        reader.sees("#lesson", "An outagestep 1")
        reader.perform("delay", "C")
        self.cluster.run("fault", "drop", "A", "B", "10%")
        reader.write("user/1234/address", A="12 Main Street")
        reader.sees("#picture", "lag")
        reader.look(f"data-{len(ids)}")
        reader.click("#lesson-leave")
        reader.click("#view-Functions")
        reader.click("#calls th button")
        reader.sees("#call-details", '"ms":200.*progress')
        reader.look(f"functions-{len(ids)}")
        reader.click("#view-Overview")
        reader.sees("#numbers", r"requests_total\d.*memory_bytes[\d.]+ .iB.*no TLS")
        reader.sees("#chart-requests li")
        reader.look(f"overview-{len(ids)}")

    def test_views_of_three_nodes(self):
        self.check_views("ABC", "logical")

    def test_views_of_seven_nodes(self):
        self.check_views("ABCDEFG", "hybrid")

    def test_names_only_existing_metrics_and_alerts(self):
        def names(*paths):
            return {
                name
                for path in paths
                for name in re.findall(r"\b(?:lamppost_|process_|Lamppost)\w+", pathlib.Path(path).read_text("utf-8"))
            }

        self.assertLessEqual(names("clients/console/operations.js"),
                             names("docs/reference/metrics.md", "docs/pair/troubleshooting.md"))


if __name__ == "__main__":
    if find_chromium() is None:
        sys.exit("Chromium was not found; install it or set $CHROMIUM to its path")
    unittest.main(verbosity=2)
