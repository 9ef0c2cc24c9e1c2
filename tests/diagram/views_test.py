"""Checks in Chromium that the console's views act once, act only on what they show, and show what is true.

All cases share one browser, and the cases of a class share their nodes.
"""

import base64
import collections
import contextlib
import json
import re
import subprocess
import unittest

from tests.diagram.browser import Browser, Page, find_chromium
from tests.diagram.reader import Cluster, Reader
from tests.support.nodes import (PROGRAMS, FunctionServer, Node, cluster, reserve_port, start, temporary_folder,
                                 wait_for)
from tests.support.servers import RedisNode, make_primary, wait_until_protected

KV, ADMIN = "lamppost.kv.v1.KvService/", "lamppost.kv.v1.AdminService/"
FUNCTIONS = "lamppost.rpc.v1.FunctionService/"
CHANGES = ["Put", "Delete", "Increment", "Expire", "UpdateMap", "UpdateSet", "ResolveConflict", "SetLinkFault",
           "ClearLinkFaults", "Call", "CancelCall", "AddFault", "ClearFaults"]
IS_IDLE = "!document.querySelector('[aria-busy], #lesson-busy')"
# The buttons that change nothing in the cluster, by their kind_of. lessons_test.py double-clicks lesson-next.
HARMLESS = {"view", "cell", "name", "open", "path", "freeze", "earlier", "step-back", "step-on", "later", "save-svg",
            "save-html", "conflicts-reload", "select-all", "keep-winners", "keep-losers", "resolve-cancel", "keys-reload",
            "key-edit", "key-delete", "key-cancel", "calls-older", "previous", "next", "lesson-next"}
# Prints a line, and a second one once the file $0 exists.
TALK = 'echo first; until [ -e "$0" ]; do sleep 0.1; done; echo second; sleep 600'

shared = {}


def setUpModule():
    if not find_chromium():
        raise unittest.SkipTest("Chromium was not found")
    shared["browser"] = unittest.enterModuleContext(Browser(find_chromium()))


def with_id(element_id):
    return f"[id={json.dumps(element_id, ensure_ascii=False)}]"


def kind_of(button_id):
    """Removes the name of a key, node or view from the id."""
    return re.sub(r"^(view|cell|name|open|path|replace|delete-on|keep-winner|keep-loser)-.*", r"\1", button_id)


def wait_for_verdicts(reader, count):
    """Waits until the page has asked for so many further verdicts. Returns all its requests in that time."""
    first = len(reader.page.requests())
    wait_for("the verdicts", lambda: sum(url.endswith("/verdict") for url in reader.page.requests()[first:]) >= count)
    return reader.page.requests()[first:]


@contextlib.contextmanager
def console(*options):
    """Yields the address of the page."""
    command = [PROGRAMS.cli, *map(str, options), "console", "--listen", f"127.0.0.1:{reserve_port()}"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process.stdout.readline().split()[1]
        finally:
            process.kill()


class PageTest(unittest.TestCase):
    address = None

    def open(self, view, address=None):
        """Opens a new tab, which remembers nothing."""
        page = Page(shared["browser"], address or self.address)
        self.addCleanup(page.close)
        reader = Reader(page)
        self.addCleanup(reader.check_log)
        reader.click(f"#view-{view}")
        return reader

    def open_key(self, key, address=None):
        reader = self.open("Keys", address)
        reader.enter("#key-prefix", key)
        reader.click(with_id(f"open-{key}"))
        reader.sees("#key-details dl")
        return reader

    def record(self, reader, expression):
        """Collects the elements of an array after each change of the page. Returns a function that returns all of them."""
        reader.page.value(f"""window.recorded = new Set(), new MutationObserver(() => {{
          for (const each of {expression}) recorded.add(each);
        }}).observe(document.body, {{subtree: true, childList: true, characterData: true}})""")
        return lambda: reader.page.value("[...recorded]")

    def assert_absent(self, reader, selector):
        self.assertIsNone(reader.page.value(f"document.querySelector({json.dumps(selector)})?.outerHTML"))


class ClusterTest(PageTest):
    @classmethod
    def setUpClass(cls):
        cls.functions = cls.enterClassContext(temporary_folder())
        talk = {"command": ["sh", "-c", TALK, str(cls.functions / "go")], "result": "none", "concurrency_max": 4}
        (cls.functions / "talk.json").write_text(json.dumps(talk))
        (cls.functions / "broken.json").write_text('{"comand": ["true"]}')
        cls.cluster = cls.enterClassContext(Cluster("ABC", server_flags=("--functions-dir", cls.functions)))
        cls.a, cls.b, cls.c = cls.cluster.nodes.values()
        cls.server = cls.cluster.server
        cls.address = cls.cluster.start_console()[1]

    def setUp(self):
        self.clicked = set()  # The kinds of the buttons that have passed assert_acts_once.

    def tearDown(self):
        for node in self.cluster.nodes.values():
            node.post(ADMIN + "ClearLinkFaults")
        self.a.post(ADMIN + "ResolveConflict", prefix="", keepWinner=True, replicas=3)
        for call in self.calls(state="CALL_STATE_RUNNING"):
            self.server.post(FUNCTIONS + "CancelCall", requestId=call["requestId"])

    def put(self, key, text):
        self.assertIn("version", self.a.post(KV + "Put", key=key, value={"text": text}, replicas=3))

    def text_of(self, key):
        return self.a.post(KV + "Get", key=key).get("value", {}).get("text")

    def calls(self, **request):
        return self.server.post(FUNCTIONS + "ListCalls", **request).get("calls", [])

    def open_conflicts(self, node=None):
        return (node or self.a).post(ADMIN + "ListConflicts", openOnly=True, pageSize=1000).get("conflicts", [])

    @contextlib.contextmanager
    def apart(self, conflicts):
        """Isolates A within the context. Then waits until all nodes have this many further conflicts."""
        count = len(self.open_conflicts()) + conflicts
        self.a.post(ADMIN + "SetLinkFault", fault={"pause": True})
        yield
        self.a.post(ADMIN + "ClearLinkFaults")
        wait_for("the conflicts", lambda: all(len(self.open_conflicts(node)) == count for node in (self.a, self.b, self.c)))

    def cause_conflicts(self, *keys, texts=("red", "blue")):
        """Returns the losing text of each key."""
        with self.apart(len(keys)):
            for node, text in zip((self.a, self.b), texts, strict=True):
                node.post(KV + "Write", operations=[{"put": {"key": key, "value": {"text": text}}} for key in keys])
        return {each["key"]: each["loser"]["value"]["text"] for each in self.open_conflicts()}

    def call(self, reader, method, **params):
        reader.enter("#function", method)
        for name, text in params.items():
            reader.enter(f"#param-{name}", text)

    def assert_acts_once(self, reader, selector, **expected):
        """Clicks again while the action is in flight, and ends a double click after the action has finished."""
        def changes():
            methods = (url.rsplit("/", 1)[1] for url in reader.page.requests())
            return collections.Counter(method for method in methods if method in CHANGES)

        before = changes()
        reader.hold_requests(*[f"*/{method}" for method in CHANGES])
        spot = reader.click(selector)
        self.clicked.add(kind_of(reader.page.value("clickedId")))
        wait_for(f"a request of {selector}", lambda: changes() - before)
        if reader.page.value(f"document.elementFromPoint(...{spot}).matches({json.dumps(selector)})"):
            reader.page.click(*spot)
        reader.release_requests()
        reader.until(IS_IDLE)
        reader.page.click(*spot, count=2)
        reader.until(IS_IDLE)
        self.assertEqual(changes() - before, expected, selector)
        self.assertEqual(reader.sees("#message"), "", selector)

    def test_each_control_acts_once(self):
        reader = self.open("Timeline")
        buttons = self.record(reader, "[...document.querySelectorAll('button:not(#viewer-controls *)')].map(each => each.id)")
        self.double_click_in_the_picture(reader)
        self.double_click_in_the_table(reader)
        self.double_click_in_a_lesson(reader)
        self.double_click_in_the_other_views(reader)
        kinds = set(map(kind_of, buttons()))
        reader.page.reload()  # Ends the request of the running call, which keeps its form busy.
        self.assert_acts_once(reader, "#cancel-call", CancelCall=1)
        self.assertEqual(kinds - HARMLESS, self.clicked)

    def double_click_in_the_picture(self, reader):
        reader.click("#link-A-B")
        for selector in "#delay", "#lose", "#cut":
            self.assert_acts_once(reader, selector, SetLinkFault=2)
        reader.sees("#relay")
        self.assert_acts_once(reader, "#all-ways", SetLinkFault=4)
        self.assert_acts_once(reader, "#heal", ClearLinkFaults=2)
        reader.sees("#link-A-B:not([aria-label$=': cut'])")
        self.assert_acts_once(reader, "#heal-all", ClearLinkFaults=2)
        reader.click("#node-C")
        self.assert_acts_once(reader, "#pause", SetLinkFault=1)
        reader.sees("#pause", "Resume")
        self.assert_acts_once(reader, "#pause", SetLinkFault=1)
        self.assert_acts_once(reader, "#hold", SetLinkFault=4)
        reader.sees("#hold", "Release")
        self.assert_acts_once(reader, "#hold", ClearLinkFaults=4)

    def double_click_in_the_table(self, reader):
        self.cause_conflicts(*[f"once/{i}" for i in range(4)])
        reader.enter("#prefix", "once")
        reader.sees("#conflicts", "4 open")
        self.assert_acts_once(reader, "[id^='keep-winner-once/0']", ResolveConflict=1)
        self.assert_acts_once(reader, "[id^='keep-loser-once/1']", ResolveConflict=1)
        reader.sees("#resolve-all", "the 2 current")
        self.assert_acts_once(reader, "#resolve-all", ResolveConflict=2)
        reader.until("!document.getElementById('conflicts')")
        for key, selector, method in (("once", "#write-now", "Put"), ("once", "#add-now", "Increment"),
                                      ("once-set", "#add-member", "UpdateSet")):
            reader.enter("#new-key", key)
            reader.enter("#value-A", "1")
            self.assert_acts_once(reader, selector, **{method: 1})
        reader.sees("#cell-A-once", "^2 ")
        reader.sees("#cell-A-once-set", r"\{1\}")
        reader.click("#name-once-set")
        reader.enter("#new-ttl", "1h")
        self.assert_acts_once(reader, "#expire", Expire=1)
        self.assert_acts_once(reader, "#persist", Expire=1)
        reader.enter("#old-field", "1")
        self.assert_acts_once(reader, "#delete-field", UpdateSet=1)
        reader.click("#name-once")
        self.assert_acts_once(reader, "#delete-on-A", Delete=1)

    def double_click_in_a_lesson(self, reader):
        healing = {"ClearLinkFaults": 3, "ClearFaults": 1}
        self.assert_acts_once(reader, "#lesson-start", **healing)
        reader.perform("pause", "A")
        reader.sees("#node-A", "paused")
        self.assert_acts_once(reader, "#lesson-undo", **healing)
        self.assert_acts_once(reader, "#lesson-solve", Put=1)
        self.assert_acts_once(reader, "#lesson-again", **healing, Delete=1)
        self.assert_acts_once(reader, "#lesson-leave", **healing)

    def double_click_in_the_other_views(self, reader):
        self.cause_conflicts("twice", "twice/later")
        self.put("twice/later", "later")
        reader.click("#view-Conflicts")
        self.assert_acts_once(reader, ".later button", ResolveConflict=1)
        reader.until("!document.querySelector('.later')")
        reader.click("#select-page")
        reader.click("#keep-winners")
        self.assert_acts_once(reader, "#resolve-confirm", ResolveConflict=1)
        reader.sees("#selection", "Resolved 1 conflict")

        reader.click("#view-Keys")
        reader.click("#open-twice")
        reader.click("#key-edit")
        self.assert_acts_once(reader, "#key-save", Put=1)
        reader.enter("#key-ttl", "1h")
        self.assert_acts_once(reader, "#key-expire", Expire=1)
        self.assert_acts_once(reader, "#key-persist", Expire=1)
        reader.double_click("#key-delete")
        self.assert_acts_once(reader, "#key-confirm", Delete=1)
        reader.sees("#key-report", "Deleted")

        reader.click("#view-Functions")
        self.call(reader, "counter", name="twice")
        self.assert_acts_once(reader, "#call", Call=1)
        self.assert_acts_once(reader, "#lose-reply", AddFault=1, Call=1)
        reader.sees("#own-call", "may or may not have run")
        self.assert_acts_once(reader, "#again", Call=1)
        reader.sees("#own-call", r"^counter: .*\b2\b.*did not run again")
        reader.click("#calls th button")
        self.assert_acts_once(reader, "#again-listed", Call=1)
        self.server.post(FUNCTIONS + "StartCall", requestId="twice", method="talk")
        reader.click("[id^=open-twice]")
        self.assert_acts_once(reader, "#cancel-listed", CancelCall=1)
        self.call(reader, "talk")
        reader.click("#call")
        wait_for("the call", lambda: any(call["requestId"] != "twice" for call in self.calls(state="CALL_STATE_RUNNING")))

    def test_follows_and_cancels_a_call_after_a_reload(self):
        reader = self.open("Functions")
        reader.sees("#manifests", "broken.json.*comand")
        self.call(reader, "talk")
        reader.click("#call")
        (call,) = wait_for("the call", lambda: self.calls(state="CALL_STATE_RUNNING", method="talk"))
        reader.page.reload()
        reader.sees("#own-call", "^talk is running")
        reader.sees("#calls tbody tr", rf"^talk{call['requestId']}\d\d:\d\d:\d\drunning")
        reader.click("#calls th button")
        reader.sees("#call-log", "^first\n$")
        for number in range(10):  # These calls displace the opened one from the first page.
            self.server.post(FUNCTIONS + "Call", requestId=f"newer-{number}", method="add", params={"a": 1, "b": 2})
        reader.sees("#calls", "newer-9")
        (self.functions / "go").touch()
        reader.sees("#call-log", "^first\nsecond\n$")
        reader.click("#cancel-call")
        reader.sees("#own-call", "^talk: failed: CANCELLED")
        reader.sees("#call-details", "(?s)CANCELLED.*The log has ended")

    def test_a_read_only_console_calls_nothing(self):
        reader = self.open("Functions", self.cluster.start_console("--read-only")[1])
        self.call(reader, "reverse", text="abc")
        reader.click("#param-text")
        reader.page.press("Enter")
        reader.sees("#message", "^Nothing was called.*--read-only")
        self.assertEqual(reader.sees("#own-call"), "")

    def test_a_loser_replaces_only_a_value_that_was_shown(self):
        losers = self.cause_conflicts("seen/changed", "seen/same")
        with self.apart(1):
            for node in self.a, self.b:
                node.post(KV + "UpdateMap", key="seen/map", put={"f": {"text": node.id}})
        reader = self.open("Conflicts")
        reader.click("#select-all")
        self.assert_absent(reader, ".later")
        self.put("seen/changed", "newer")
        self.a.post(KV + "UpdateMap", key="seen/map", put={"f": {"text": "newer field"}}, replicas=3)
        reader.click("#keep-losers")
        reader.click("#resolve-confirm")
        reader.sees("#selection", "Resolved 1 conflict")
        reader.sees(".skipped", "^Skipped 2 conflicts, because the value has changed.*seen/changed")
        self.assertEqual([self.text_of("seen/changed"), self.text_of("seen/same")], ["newer", losers["seen/same"]])
        reader.sees("#ledger", "Changed since to: newer .*Changed since to: newer field")

        reader.hold_requests("*/Explain")
        reader.click(".later button")
        self.put("seen/changed", "newest")
        reader.release_requests()
        reader.sees(".later", "Changed since to: newest")
        self.assertEqual(self.text_of("seen/changed"), "newest")
        reader.click(".later button")
        wait_for("the loser", lambda: self.text_of("seen/changed") == losers["seen/changed"])

    def test_an_element_that_cannot_be_read_does_not_hide_the_later_values_of_other_keys(self):
        with self.apart(1):
            for node in self.a, self.b:
                node.post(KV + "UpdateMap", key="typed/a", put={"f": {"text": node.id}})
        self.cause_conflicts("typed/b")
        self.put("typed/a", "no map")
        self.put("typed/b", "newer")
        reader = self.open("Conflicts")
        reader.sees("#ledger", "typed/a.*typed/b.*Changed since to: newer")
        self.assert_absent(reader, "p.bad")

    def test_the_timeline_destroys_no_value_that_it_has_not_shown(self):
        self.cause_conflicts("unseen")
        reader = self.open("Timeline")
        reader.enter("#prefix", "unseen")
        reader.click("#name-unseen")
        reader.sees("#conflicts", "unseen")
        reader.hold_requests("*/nodes/A/*/Scan")
        self.put("unseen", "newer")
        for selector in "[id^=keep-loser-unseen]", "#delete-on-A":
            reader.click(selector)
            reader.sees("#message", "^Nothing was changed, because . no longer has the shown value of unseen")
            reader.click("#dismiss")
        self.assertEqual(self.text_of("unseen"), "newer")

    def test_resolves_only_the_confirmed_conflicts(self):
        self.cause_conflicts(*[f"all/{i:02}" for i in range(30)])
        reader = self.open("Conflicts")
        reader.click("#select-all")
        reader.click("#keep-winners")
        self.cause_conflicts("all/late")
        self.a.post(ADMIN + "ResolveConflict", key="all/07", keepWinner=True, replicas=3)
        reader.sees("#selection", "Resolve 30 conflicts")
        reader.click("#resolve-confirm")
        reader.sees("#selection", "Resolved 29 conflicts")
        reader.sees(".skipped", "^Skipped 1 conflict, because another client .*: all/07$")
        wait_for("one conflict to stay", lambda: [each["key"] for each in self.open_conflicts()] == ["all/late"])

    def test_long_keys_and_values_can_be_told_apart_and_opened(self):
        keys, texts = ["long" + "k" * 200 + end for end in "12"], ["v" * 3000 + end for end in ("red", "blue")]
        self.cause_conflicts(*keys, texts=texts)
        reader = self.open("Conflicts")
        reader.sees("#ledger")
        summaries = reader.page.value("[...document.querySelectorAll('#ledger summary')].map(each => each.innerText)")
        self.assertEqual(len(set(summaries)), 4, summaries)
        for cell in "th", "td:nth-child(2)", "td:nth-child(3)":
            reader.click(f"#ledger tbody {cell} summary")
        row = reader.page.value("document.querySelector('#ledger tbody tr').innerText")
        for text in keys[0], *texts:
            self.assertIn(text, row)
        reader.click("#view-Keys")
        reader.enter("#key-prefix", "long")
        reader.sees("#listing tbody", "^longk+…k+1text.*longk+…k+2text")

    def test_keys_stays_on_a_node_that_has_died(self):
        self.put("dies", "1")
        reader = self.open_key("dies")
        reader.enter("#key-node", "C")
        reader.sees("#key-details", "Read at.* on C")
        self.c.kill()
        try:
            reader.sees("#key-outdated", "^C is not responding")
            self.assertEqual(reader.page.value("document.getElementById('key-node').value"), "C")
            reader.click("#key-delete")
            reader.click("#key-confirm")
            reader.sees("#message", "^C did not respond")
            reader.enter("#key-node", "A")
            reader.sees("#key-details", "Read at.* on A")
            self.assertEqual(self.text_of("dies"), "1")
        finally:
            start(self.c)
            self.cluster.run("health", "--wait", "60s")

    def test_asks_before_it_discards_a_draft(self):
        for key in "draft", "draft2":
            self.put(key, key)
        reader = self.open_key("draft")
        reader.click("#key-edit")
        reader.enter("#key-draft", "mine")
        for leave in (lambda: reader.click("#keys-reload"), lambda: reader.enter("#key-node", "B"),
                      lambda: reader.click("#open-draft2")):
            leave()
            reader.click("#key-keep")
            self.assertEqual(reader.page.value("['key-draft', 'key-node'].map(id => window[id].value)"), ["mine", "A"])
        self.assertFalse(reader.page.value("dispatchEvent(new Event('beforeunload', {cancelable: true}))"))
        reader.click("#open-draft2")
        reader.click("#key-discard")
        reader.sees("#key-value", "^draft2$")

    def test_saving_keeps_the_line_ends(self):
        self.put("lines", "")
        reader = self.open_key("lines")
        for text in "a\r\nb\nc", "a\r\nb\r\n", "\na\rb":
            self.put("lines", text)
            reader.click("#keys-reload")
            reader.sees("#key-value", f"^{text}$")
            reader.click("#key-edit")
            reader.enter("#key-draft", reader.page.value("document.getElementById('key-draft').value").replace("b", "B"))
            reader.click("#key-save")
            reader.sees("#key-report", "Saved")
            self.assertEqual(self.text_of("lines"), text.replace("b", "B"))

    def test_keys_shows_bytes_changes_an_expiry_and_keeps_its_place(self):
        key = "place/a&b=c #é"
        self.a.post(KV + "Put", key=key, value={"data": base64.b64encode(b"\x80\x04name\\\xff").decode()})
        reader = self.open_key(key)
        reader.sees("#key-details", re.escape(r"Length8 bytes\x80\x04name\\\xff"))
        reader.enter("#key-ttl", "30h")
        reader.click("#key-expire")
        reader.sees("#key-details", "30 h left")
        reader.enter("#key-prefix", "place/")
        address = reader.until("location.href", lambda href: "prefix=place%2F&" in href)
        other = Reader(Page(shared["browser"], address))
        self.addCleanup(other.page.close)
        other.sees("#key-details", f"^{key}.*30 h left")
        other.sees("#path", "place/1 key")
        other.click("#key-persist")
        other.sees("#key-details", "Expirynever")
        self.assertNotIn("expiresAt", self.a.post(KV + "Get", key=key))

    def test_a_delay_is_no_partition(self):
        reader = self.open("Timeline")
        reader.sees("#headline", "^Healthy")
        headlines = self.record(reader, "[headline.textContent]")
        reader.click("#link-A-B")
        # The nodes are silent for one round trip. With a short delay, a slow page could miss that time.
        self.cluster.run("fault", "delay", "A", "B", "10m")
        reader.sees("#chosen-part", "A → B: [^.]*silent.*B → A: [^.]*silent")
        wait_for_verdicts(reader, 3)
        self.assertNotIn("partition", str(headlines()))
        reader.click("#cut")
        reader.sees("#headline", "partition separates A and B")

    def test_slow_nodes_are_not_unavailable(self):
        reader = self.open("Conflicts")
        reader.sees("#headline", "^Healthy")
        headlines = self.record(reader, "[headline.textContent]")
        reader.hold_requests("*/Status")
        reader.sees("#headline", "Waiting for the status of A, B and C")
        # The statuses arrive while the page waits for a verdict that lacks them.
        reader.page.value("""(original => window.fetch = (...request) => request[0] !== 'verdict' ? original(...request) :
          new Promise(wake => window.resume = () => wake((window.fetch = original, original(...request)))))(fetch), 0""")
        reader.until("Boolean(window.resume)")
        reader.page.value("performance.clearResourceTimings()")
        reader.release_requests()
        reader.until("performance.getEntriesByType('resource').filter(({name}) => name.endsWith('/Status')).length >= 3")
        reader.page.value("resume()")
        reader.sees("#headline", "^Healthy")
        self.assertNotIn("Unavailable", str(headlines()))

    def test_heals_a_node_whose_status_is_late(self):
        reader = self.open("Timeline")
        reader.click("#lesson-start")
        reader.sees("#lesson", "step 1")
        for selector in "#heal-all", "#lesson-leave":
            reader.perform("pause", "A")
            reader.sees("#node-A", "paused")
            reader.hold_requests("*/nodes/A/*/Status")
            reader.sees("#node-A", "no response")
            reader.click(selector)
            reader.until(IS_IDLE)
            self.assertNotIn("faults", self.a.post(ADMIN + "ListLinkFaults"), selector)
            reader.release_requests()
            reader.until("!document.getElementById('heal-all')")

    def test_the_diagram_gives_a_merged_map_no_wrong_size(self):
        reader = self.open("Timeline")
        reader.enter("#key", "merged")
        reader.sees("#drawings svg")
        with self.apart(0):
            for node in self.a, self.b:
                node.post(KV + "UpdateMap", key="merged", put={node.id: {"text": "1"}})
        self.assertNotIn("map of 1 (merged)", reader.sees("#drawings", r"\(merged\)"))

    def test_a_silent_node_has_not_crashed(self):
        reader = self.open("Timeline")
        reader.sees("#drawings svg")
        trace = self.cluster.start("trace", stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        self.assertIn("tracing 3 of 3", trace.stderr.readline())
        self.c.freeze()
        try:
            line = next(line for line in trace.stdout if re.search("crashes|unreachable", line))
            self.assertRegex(line, r" C .*is unreachable \(down or partitioned\)")
            reader.sees("#drawings", "C: is unreachable")
        finally:
            self.c.thaw()
            trace.kill()
            self.cluster.run("health", "--wait", "60s")


class PairTest(PageTest):
    @classmethod
    def setUpClass(cls):
        cls.witness = cls.enterClassContext(Node("W", "--as-witness"))
        start(cls.witness)
        options = "--witness", cls.witness.address, "--failover-timeout", "5s", "--drain-timeout", "8s"
        cls.a, cls.b = cls.enterClassContext(cluster("AB", *options, kind=RedisNode))
        cls.address = cls.enterClassContext(console("--node", cls.a.address))

    def setUp(self):
        start(*[each for each in (self.witness, self.a, self.b) if each.process.poll() is not None])
        make_primary(self.a, [self.a, self.b])
        wait_until_protected(self.a, self.b)

    def test_says_when_it_shows_only_a_part_of_a_value(self):
        self.a.call("HSET", "large-hash", *[word for i in range(15_000) for word in (f"field{i}", "x" * 70)])
        self.a.call("SET", "large-json", json.dumps(["a\n" * 4_000_000]))
        self.a.call("RPUSH", "large-list", "e" * 3000 + "1", "e" * 3000 + "2")
        reader = self.open("Keys")
        reader.enter("#key-prefix", "large")
        reader.click("#open-large-hash")
        reader.sees("#key-part", r"only a part: [\d,]+ of 15,000 elements")
        self.assert_absent(reader, "#key-edit")
        reader.click("#open-large-json")
        reader.sees("#key-part", r"only a part: [\d,]+ of 12,000,004 characters")
        self.assert_absent(reader, "#key-edit, #key-error")
        reader.click("#open-large-list")
        reader.sees("#key-elements tr:last-child summary", "…e+2$")
        reader.click("#key-elements tr:last-child summary")
        self.assertIn("e" * 3000 + "2", reader.page.value("document.getElementById('key-elements').innerText"))
        self.a.call("DEL", "large-hash", "large-json")

    def test_asks_a_paused_primary_again_at_once(self):
        reader = self.open("Overview")
        reader.sees("#headline", "^Healthy")
        self.a.freeze()
        try:
            reader.sees("#member-A", "unreachable")
        finally:
            self.a.thaw()
        self.assertIn(f"/nodes/A/{KV}Status", "".join(wait_for_verdicts(reader, 5)))
        reader.sees("#headline", "^Healthy")

    def test_a_save_on_a_dead_primary_names_the_node_and_keeps_the_draft(self):
        self.a.call("SET", "saved", "old")
        reader = self.open_key("saved")
        reader.click("#key-edit")
        reader.enter("#key-draft", "new")
        reader.hold_requests("*/Put")
        reader.click("#key-save")
        self.a.kill()
        reader.release_requests()
        reader.sees("#message", "^A did not respond, so the change may or may not have taken effect. Check that on this page")
        reader.sees("#headline", "B is the primary")
        reader.click("#key-save")
        reader.sees("#key-report", "Saved")
        self.assertEqual(self.b.call("GET", "saved"), b"new")

    def test_no_view_pretends_to_read_when_all_nodes_are_down(self):
        reader = self.open("Overview")
        for node in self.a, self.b:
            node.kill()
        reader.sees("#headline", "^Unavailable no node responds")
        reader.click("#view-Conflicts")
        reader.sees("#view", "^No node is responding")
        reader.click("#view-Keys")
        self.assertNotIn("Counting", reader.sees("#view", "did not respond"))

    def test_the_advice_is_that_of_the_health_command(self):
        reader = self.open("Overview")
        self.witness.kill()
        reader.sees("#witness", "unavailable to A and B")
        self.a.kill()
        reader.sees("#headline", "^Unavailable .*B is waiting, because the witness is unavailable")
        health = subprocess.run([PROGRAMS.cli, "--node", self.b.address, "health"], capture_output=True, text=True,
                                check=False)
        self.assertIn("If the witness is down, restart it first", health.stderr)
        reader.sees("#headline", re.escape(health.stderr.strip()))


class TlsTest(PageTest):
    @classmethod
    def setUpClass(cls):
        cls.tls = cls.enterClassContext(temporary_folder())
        PROGRAMS.run("tls", "init", cls.tls, "node/A=127.0.0.1", "server/rpc=127.0.0.1", "user/ops=admin", "user/viewer=read")
        options = "--listen", "127.0.0.1", "--access-file", cls.tls / "access"
        cls.node = cls.enterClassContext(Node("A", *options, *cls.files_of("node-A"))).start()
        cls.server = cls.enterClassContext(FunctionServer(*options, *cls.files_of("server-rpc"))).start()
        PROGRAMS.run(*cls.options_of("ops"), "health", "--wait", "60s")

    @classmethod
    def files_of(cls, name):
        return "--tls-ca", cls.tls / "ca.crt", "--tls-cert", cls.tls / f"{name}.crt", "--tls-key", cls.tls / f"{name}.key"

    @classmethod
    def options_of(cls, user):
        return "--node", f"https://{cls.node.address}", *cls.files_of(f"user-{user}")

    def start_console(self, server):
        return self.enterContext(console(*self.options_of("ops"), "--server", f"https://{server.address}"))

    def test_an_admin_uses_every_view(self):
        reader = self.open("Timeline", self.start_console(self.server))
        reader.sees("#drawings svg")
        reader.write("by-admin", A="1")
        reader.sees("#drawings", "writes by-admin = 1")
        for view, selector, text in (("Overview", "#member-A", "in sync"), ("Keys", "#listing", "by-admin"),
                                     ("Conflicts", "#view", "There are no conflicts")):
            reader.click(f"#view-{view}")
            reader.sees(selector, text)
        reader.click("#view-Functions")
        reader.enter("#function", "reverse")
        reader.enter("#param-text", "abc")
        reader.click("#call")
        reader.sees("#own-call", '"cba"')

    def test_says_which_role_is_missing(self):
        command = [PROGRAMS.cli, *self.options_of("viewer"), "console", "--listen", f"127.0.0.1:{reserve_port()}"]
        self.assertIn("lacks the role admin", subprocess.run(command, capture_output=True, text=True, check=False).stderr)

        access = self.tls / "readers"
        access.write_text((self.tls / "access").read_text().replace("admin", "read"))
        access.chmod(0o600)
        server = FunctionServer("--listen", "127.0.0.1", "--access-file", access, *self.files_of("server-rpc"))
        reader = self.open("Functions", self.start_console(self.enterContext(server).start()))
        reader.enter("#function", "reverse")
        reader.enter("#param-text", "abc")
        reader.click("#call")
        reader.sees("#own-call", "rejected the request: user ops may not call .* Start the console with credentials")
