"""Tests what a user of two Redis nodes finds in the conflict ledger after a cut, and can put back."""

import contextlib
import time

from tests.support.nodes import wait_for
from tests.support.servers import TwoPrimariesTest

JOBS = [f"job{i}".encode() for i in range(100)]


class LedgerTest(TwoPrimariesTest):
    def setUp(self):
        super().setUp()
        self.cli = self.nodes[0].cli

    @contextlib.contextmanager
    def apart(self, conflicts):
        """Cuts the nodes apart. Afterwards, waits until the ledger has this many open entries."""
        self.cut()
        yield
        self.cli("fault", "clear")
        # A large merge may take long on a slow machine, so the deadline applies to each step of it.
        while (found := self.open_conflicts()) < conflicts:
            wait_for(f"more than {found} conflicts", lambda: self.open_conflicts() > found)
        self.heal()
        wait_for(f"{conflicts} conflicts", lambda: self.open_conflicts() == conflicts)

    def open_conflicts(self):
        return int(self.nodes[0].json("status")["ledger_open"])

    def later(self, client):
        """Returns the client, whose next write has a later timestamp than all before."""
        time.sleep(0.01)
        return client

    def restore(self, key, *options):
        self.cli("conflicts", "resolve", key, "--keep", "loser", *options)

    def test_a_worker_takes_only_the_jobs_that_it_has_read(self):
        script = "local jobs = redis.call('LRANGE', KEYS[1], 0, -1); redis.call('DEL', KEYS[1]); return jobs"
        keys = ["transaction", "script", "renamed", "idle"]
        with self.apart(conflicts=0):
            self.b.pipeline(*[("RPUSH", key, *JOBS) for key in keys])
            self.later(self.a).pipeline(*[("RPUSH", key, "own") for key in keys[:3]])
            self.assertEqual(self.a.transaction("LRANGE transaction 0 -1", "DEL transaction"), [[b"own"], 1])
            self.assertEqual(self.a.call("EVAL", script, 1, "script"), [b"own"])
            self.a.call("RENAME", "renamed", "batch")
            self.assertEqual(self.a.transaction("LRANGE idle 0 -1", "DEL idle"), [[], 0])
        for key in keys:
            self.assertEqual(self.a.call("LRANGE", key, 0, -1), JOBS, key)

    def test_shows_erased_jobs_and_puts_back_one_or_all(self):
        with self.apart(conflicts=len(JOBS)):
            self.b.call("RPUSH", "jobs", *JOBS)
            self.later(self.a).pipeline("DEL jobs", "RPUSH jobs new")
        self.assertEqual([line.split()[2] for line in self.cli("conflicts").splitlines()[1:]],
                         [f"#{i}=job{i}" for i in range(len(JOBS))])
        with self.assertRaisesRegex(AssertionError, "did you mean loser"):
            self.cli("conflicts", "resolve", "jobs", "--keep", "looser")
        self.restore("jobs", "--field", "#7")
        self.assertEqual(self.a.call("LRANGE", "jobs", 0, -1), [b"job7", b"new"])
        self.restore("jobs")
        self.assertEqual(self.a.call("LRANGE", "jobs", 0, -1), [*JOBS, b"new"])

    def test_a_repeated_resolution_reports_no_conflicts_and_writes_nothing(self):
        def resolve():
            answer = self.nodes[1].post("lamppost.kv.v1.AdminService/ResolveConflict", key="color", keepLoser=True,
                                        requestId="resolve")
            return answer["version"], answer.get("resolved", 0), answer.get("replayed", False)

        with self.apart(conflicts=1):
            self.b.call("SET", "color", "red")
            self.later(self.a).call("SET", "color", "blue")
        version, resolved, is_replayed = resolve()
        self.assertEqual((resolved, is_replayed), (1, False))
        self.assertEqual(self.a.call("GETSET", "color", "green"), b"red")
        self.assertEqual(resolve(), (version, 0, True))
        self.assertEqual(self.a.call("GET", "color"), b"green")

    def test_puts_back_elements_of_all_types_with_any_bytes(self):
        binary = b"\xff\x00"
        writes = [("HSET", "hash", binary, binary), ("SADD", "set", binary), ("ZADD", "zset", 1.5, binary),
                  ("XADD", "stream", "5-1", binary, binary), ("RPUSH", "list", binary), "EXPIREAT list 9999999999"]
        reads = ["HGETALL hash", "SMEMBERS set", "ZRANGE zset 0 -1 WITHSCORES", "XRANGE stream - +", "LRANGE list 0 -1",
                 "EXPIRETIME list"]
        with self.apart(conflicts=5):
            self.b.pipeline(*writes)
            expected = self.b.pipeline(*reads)
            self.later(self.a).call("DEL", "hash", "set", "zset", "stream", "list")
        self.assertEqual(sorted(each["type"] for each in self.nodes[0].json("conflicts")["conflicts"]),
                         [f"VALUE_TYPE_{name}" for name in ("LIST", "MAP", "SET", "SORTED_SET", "STREAM")])
        self.cli("conflicts", "resolve", "--all", "--keep", "loser")
        self.assertEqual(self.a.pipeline(*reads), expected)

    def test_puts_back_a_cart_whose_extension_the_other_side_has_missed(self):
        cart = {f"item{i}".encode(): b"1" for i in range(20)}
        self.a.call("HSET", "cart", *[word for field in cart.items() for word in field])
        with self.apart(conflicts=len(cart)):
            self.b.call("PEXPIRE", "cart", 1)  # As if the old expiry had passed, on any machine.
            self.later(self.a).call("EXPIRE", "cart", 3600)
            self.b.pipeline("HINCRBY cart item0 0", "HSET cart seen 1", "EXPIRE cart 3600")
        self.assertRegex(self.cli("conflicts", "cart"), r"lost .* item7=1\n +won .*\(expired\)\n")
        self.restore("cart")
        self.assertEqual(self.a.call("HMGET", "cart", "seen", *cart), [b"1"] * 21)

    def test_puts_back_the_increments_that_a_removal_has_ended(self):
        def add(amount):
            self.a.pipeline(("HINCRBY", "cart1", "tea", amount), ("HINCRBY", "cart2", "tea", amount),
                            ("INCRBY", "count", amount), ("ZINCRBY", "scores", amount, "m"))

        reads = ["HGET cart1 tea", "HGET cart2 tea", "GET count", "ZSCORE scores m"]
        add(1)
        with self.apart(conflicts=4):
            self.b.pipeline("HDEL cart1 tea", "DEL cart2", "DEL count", "ZREM scores m")
            add(5)
        self.assertEqual(self.a.pipeline(*reads), [None] * 4)
        self.assertRegex(self.cli("conflicts", "cart1"), r"lost .* tea=6\n(.*\n)* +added +6 on A")
        self.cli("conflicts", "resolve", "--all", "--keep", "loser")
        self.assertEqual(self.a.pipeline(*reads), [b"6"] * 4)

    def test_spares_an_element_that_has_changed_since_unless_it_is_forced(self):
        self.a.call("HSET", "cart", "tea", 10)
        with self.apart(conflicts=2):
            self.b.pipeline("HINCRBY cart tea 5", "HSET cart milk 1")
            self.later(self.a).call("DEL", "cart")
        self.a.call("HINCRBY", "cart", "tea", 100)
        self.restore("cart")
        self.assertEqual(self.a.call("HMGET", "cart", "milk", "tea"), [b"1", b"100"])
        with self.assertRaisesRegex(AssertionError, "1 conflict stays open"):
            self.restore("cart")
        with self.assertRaisesRegex(AssertionError, "element tea of key cart has changed since the conflict"):
            self.restore("cart", "--field", "tea")
        self.restore("cart", "--field", "tea", "--force")
        self.assertEqual(self.a.call("HGET", "cart", "tea"), b"15")

    def test_replaces_a_selected_element_of_any_type_only_if_it_is_unchanged_or_forced(self):
        setters = {"hash": ("HSET", "hash", "m", "{}"), "zset": ("ZADD", "zset", "{}", "m"), "list": ("LSET", "list", "0", "{}")}
        reads = ["HGET hash m", "ZSCORE zset m", "LINDEX list 0"]

        def write(client, value):
            client.pipeline(*[[word.format(value) for word in command] for command in setters.values()])

        def restore_each(*options):
            for key, field in ("hash", "m"), ("zset", "m"), ("list", "#0"):
                yield lambda key=key, field=field: self.restore(key, "--field", field, *options)

        self.a.call("RPUSH", "list", 0)
        for is_changed in False, True:
            with self.apart(conflicts=3):
                write(self.a, 1 + 10 * is_changed)
                write(self.later(self.b), 2)
            if is_changed:
                write(self.a, 3)
                for restore in restore_each():
                    self.assertRaisesRegex(AssertionError, "has changed since the conflict", restore)
                self.assertEqual(self.a.pipeline(*reads), [b"3"] * 3)
            for restore in restore_each(*["--force"] * is_changed):
                restore()
            self.assertEqual(self.a.pipeline(*reads), [b"11" if is_changed else b"1"] * 3)

    def test_a_selected_element_undoes_a_later_deletion_of_its_key_only_if_it_is_forced(self):
        with self.apart(conflicts=1):
            self.a.call("HSET", "cart", "tea", 1)
            self.later(self.b).call("HSET", "cart", "tea", 2)
        self.a.call("DEL", "cart")
        with self.assertRaisesRegex(AssertionError, "has changed since the conflict"):
            self.restore("cart", "--field", "tea")
        self.restore("cart", "--field", "tea", "--force")
        self.assertEqual(self.a.call("HGET", "cart", "tea"), b"1")

    def test_a_number_in_a_list_selects_only_one_element(self):
        with self.apart(conflicts=2):
            for job in "x", "y":
                self.b.call("RPUSH", "jobs", job)
            self.later(self.a).call("DEL", "jobs")
        with self.assertRaisesRegex(AssertionError, "specify the loser"):
            self.restore("jobs", "--field", "#0")
        self.restore("jobs", "--field", "#0", "--loser", self.cli("conflicts", "-o", "raw").split()[1])
        self.assertEqual(self.a.call("LRANGE", "jobs", 0, -1), [b"x"])

    def test_an_element_does_not_replace_a_key_of_another_type(self):
        with self.apart(conflicts=2):
            self.a.call("RPUSH", "k", "x", "y")
            self.later(self.b).call("SADD", "k", "m")
        with self.assertRaisesRegex(AssertionError, "now has the type set; rename or delete it first"):
            self.restore("k")
        with self.assertRaisesRegex(AssertionError, "2 conflicts stay open"):
            self.cli("conflicts", "resolve", "--all", "--keep", "loser")
        self.a.call("RENAME", "k", "other")
        self.restore("k")
        self.assertEqual(self.a.call("LRANGE", "k", 0, -1), [b"x", b"y"])

    def test_shows_two_entries_of_a_stream_with_one_id(self):
        with self.apart(conflicts=1):
            self.a.call("XADD", "k", "5-1", "by", "A")
            self.later(self.b).call("XADD", "k", "5-1", "by", "B")
        self.assertRegex(self.cli("conflicts", "k"),
                         r"lost .* 5-1={by=A}\n +won .* 5-1={by=B}\n +both nodes added an entry with this id")

    def test_has_room_for_100000_conflicts(self):
        half = 50_000
        jobs = [str(i).encode() for i in range(half)]
        with self.apart(conflicts=2 * half):
            self.assertEqual(self.b.call("RPUSH", "jobs", *jobs), half)
            for client, value in (self.b, "lost"), (self.a, "won"):
                for first in range(0, half, 1000):
                    client.call("MSET", *[word for i in range(first, first + 1000) for word in (f"k{i}", value)])
            self.a.call("DEL", "jobs")
        self.assertEqual(len(self.cli("conflicts", "-o", "raw").splitlines()), 2 * half)
        self.cli("conflicts", "resolve", "--all", "--keep", "loser")
        self.assertEqual(self.a.call("LRANGE", "jobs", 0, -1), jobs)
        self.assertEqual(set(self.a.call("MGET", *[f"k{i}" for i in range(half)])), {b"lost"})
