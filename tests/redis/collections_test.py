"""Tests what comparison_test.py cannot: large collections, their limits, random choices, and concurrent clients."""

import collections
import concurrent.futures
import shutil

from tests.support.network import two_hosts
from tests.support.nodes import start, wait_for, wait_until_converged
from tests.support.resp import NULL_ARRAY, Error
from tests.support.servers import SPLIT_BRAIN, ServerTest, make_primary, wait_until_in_sync

MIB = 1 << 20
# For each type: a command that adds an element to KEY, one that counts, and one that removes the element.
TYPES = {"hash": ("HSET KEY f v", "HLEN KEY", "HDEL KEY f"), "set": ("SADD KEY m", "SCARD KEY", "SPOP KEY"),
         "list": ("RPUSH KEY e", "LLEN KEY", "LPOP KEY"), "zset": ("ZADD KEY 1 m", "ZCARD KEY", "ZPOPMIN KEY"),
         "stream": ("XADD KEY * f v", "XLEN KEY", "XTRIM KEY MAXLEN 0")}


def commands_of(kind):
    """The key is the name of the type."""
    return [words.replace("KEY", kind) for words in TYPES[kind]]


class CollectionsTest(ServerTest):
    def setUp(self):
        self.node = self.start_node("--durability", "interval")
        self.client = self.connect(self.node)

    def test_the_commands_on_keys_see_collections_but_neither_elements_nor_emptied_ones(self):
        self.client.pipeline(*[commands_of(kind)[0] for kind in TYPES])
        self.assertCountEqual(self.client.call("KEYS", "*"), [kind.encode() for kind in TYPES])
        for kind in TYPES:
            add, count, remove = commands_of(kind)
            self.assertEqual(self.client.call("SCAN", 0, "TYPE", kind), [b"0", [kind.encode()]])
            self.assertEqual(self.client.pipeline(f"EXPIRE {kind} 1000", f"RENAME {kind} moved", count, "TYPE moved",
                                                  f"RENAMENX moved {kind}", count, f"PERSIST {kind}", f"MGET {kind}"),
                             [1, "OK", 0, kind, 1, 1, 1, [None]])
            self.client.pipeline(remove)
            self.assertEqual([self.client.call(name, kind) for name in ("EXISTS", "TTL", "TYPE")],
                             [1, -1, kind] if kind == "stream" else [0, -2, "none"])
        self.assertEqual(self.client.pipeline("KEYS *", "DBSIZE"), [[b"stream"], 1])
        for flush in "FLUSHDB", "FLUSHALL":
            self.client.pipeline(*[commands_of(kind)[0] for kind in TYPES], flush)
            self.assertEqual(self.client.pipeline("DBSIZE", *[commands_of(kind)[1] for kind in TYPES]), [0] * 6)

    def test_a_small_set_of_words_comes_in_the_order_of_its_bytes(self):
        self.assertEqual(self.client.pipeline("SADD mixed 9 10 09", "SMEMBERS mixed")[1], [b"09", b"10", b"9"])

    def test_a_change_of_an_element_aborts_a_watching_transaction(self):
        self.client.pipeline("HSET hash kept v", "SADD set a b", "RPUSH list kept", "ZADD zset 2 kept")
        for kind in TYPES:
            add, count, remove = commands_of(kind)
            for words, reply in (add, NULL_ARRAY), (count, ["PONG"]), (remove, NULL_ARRAY):
                self.client.call("WATCH", kind)
                self.node.call(*words.split())
                self.assertEqual(self.client.transaction("PING"), reply, words)

    def test_subscribers_hear_of_lists_sorted_sets_and_streams(self):
        subscriber = self.connect(self.node)
        subscriber.call("SUBSCRIBE", "__keyspace@0__:k")
        for words, events in [("RPUSH k a b", "rpush"), ("LPUSH k c d", "lpush"), ("LINSERT k AFTER c e", "linsert"),
                              ("LREM k 1 e", "lrem"), ("LPOP k 2", "lpop"), ("RPOP k", "rpop"), ("LPOP k", "lpop del"),
                              ("LPUSH k a", "lpush"), ("BRPOP k 0", "rpop del"), ("ZADD k 1 a 2 b", "zadd"),
                              ("ZREM k a b", "zrem del"), ("XADD k 1-1 f v", "xadd"), ("XDEL k 1-1", "xdel"),
                              ("DEL k", "del"), ("SET k v", "set")]:
            self.client.pipeline(words)
            self.assertEqual([subscriber.read()[2].decode() for _ in events.split()], events.split(), words)

    def test_a_read_sees_one_moment(self):
        fields = [word for i in range(20) for word in (i, "v")]
        self.client.call("HSET", "k", *fields)

        def replace(client):
            for _ in range(500):
                client.transaction("DEL k", ("HSET", "k", *fields))
                client.call("SET", "k", "v")

        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            writes = pool.submit(replace, self.connect(self.node))
            while not writes.done():
                for words, exists, text in zip(*[iter(self.client.pipeline(*["HGETALL k", "EXISTS k", "GET k"] * 50))] * 3):
                    self.assertTrue(isinstance(words, Error) or len(words) == len(fields), words)
                    self.assertTrue(exists and text)
            writes.result()

    def test_commands_copy_move_and_remove_many_elements(self):
        count = 21_000
        self.assertEqual(self.client.pipeline(("RPUSH", "list", *range(count)), ("SADD", "set", *range(count)),
                                              "SUNIONSTORE copy set", "ZUNIONSTORE scored 1 set", "RENAME list new"),
                         [count] * 4 + ["OK"])
        for popped in self.client.pipeline(f"LPOP new {count}", f"SPOP copy {count}"):
            self.assertTrue(sorted(map(int, popped)) == list(range(count)))
        self.assertCountEqual(self.client.call("KEYS", "*"), [b"set", b"scored"])

    def test_indexes_count_from_both_ends_of_a_long_list(self):
        words = [b"%d" % i for i in range(5000)]
        self.client.pipeline(("RPUSH", "k", *words[2000:]), ("LPUSH", "k", *reversed(words[:2000])))
        for start, stop in (10, 20), (1990, 2010), (4980, 4990), (-30, -10), (-4990, -4980), (2600, 4999):
            self.assertEqual(self.client.pipeline(f"LRANGE k {start} {stop}", f"LINDEX k {start}"),
                             [words[start:stop + 1], words[start]])

    def test_random_members_are_spread_evenly(self):
        for size in 5, 200:
            members = [b"%d" % i for i in range(size)]
            self.client.pipeline("DEL k", ("SADD", "k", *members))
            singles = self.client.pipeline(*["SRANDMEMBER k"] * 1000 * (size // 20 + 1))
            triples = self.client.pipeline(*["SRANDMEMBER k 3"] * 50 * size)
            self.assertEqual({len(set(triple)) for triple in triples}, {3})
            for chosen in singles, sum(triples, []), self.client.call("SRANDMEMBER", "k", -100 * size):
                counts = collections.Counter(chosen)
                self.assertCountEqual(counts, members)
                self.assertLess(max(counts.values()), 4 * len(chosen) / size)
            popped = self.client.pipeline("SPOP k 2", f"SPOP k {size // 2}", *["SPOP k 1"] * size)
            self.assertCountEqual(sum(popped, []), members)

    def test_a_negative_count_is_bounded(self):
        client = self.connect(self.start_node("--memory-bytes-max", "256MiB"))
        client.pipeline("SADD set m", ("HSET", "hash", "f", b"v" * MIB))
        for reply in client.pipeline(f"SRANDMEMBER set {1 - 2**63}", "HRANDFIELD hash -1000 WITHVALUES"):
            self.assert_error(reply, "ERR .* more than the allowed")

    def test_a_range_of_names_selects_only_these_names_although_the_scores_differ(self):
        self.client.call("ZADD", "k", *"1 a 1 c 2 b 2 z 3 d 3 y".split())
        self.assertEqual(self.client.pipeline("ZREMRANGEBYLEX k [b (y", "ZRANGE k 0 -1", "ZREVRANK k z WITHSCORE"),
                         [3, [b"a", b"z", b"y"], [1, b"2"]])

    def test_approximate_trimming_removes_whole_hundreds(self):
        self.client.transaction(*(f"XADD k {ms} f v" for ms in range(1, 551)))
        trims = ["MAXLEN ~ 451", "MAXLEN ~ 449", "MINID ~ 250", "MAXLEN ~ 0 LIMIT 199", "MAXLEN 220", "MAXLEN ~ 99",
                 "MINID ~ 1000"]
        self.assertEqual(self.client.pipeline(*(f"XTRIM k {trim}" for trim in trims)), [0, 100, 100, 100, 30, 70, 150])


class TombstonesTest(ServerTest):
    def test_pops_cost_no_write_to_another_key_at_a_host_with_an_empty_disk(self):
        a, b = self.start_pair("--clock", "logical", SPLIT_BRAIN, "--failover-wait", "2s")
        make_primary(a, [a, b])
        self.connect(a).pipeline("RPUSH queue first", *["RPUSH queue job", "RPOP queue"] * 100)
        wait_for("A to collect the tombstones", lambda: int(a.json("status").get("tombstones", 0)) == 0)
        b.stop()
        shutil.rmtree(b.data)
        a.call("SADD", "set", "a")
        a.stop()
        start(b)
        wait_for("B to take a write", lambda: not isinstance(b.call("SADD", "set", "b"), Error))
        b.call("INCRBY", "counter", 10)
        start(a)
        wait_until_in_sync(a, b)
        wait_until_converged([a, b])
        self.assertEqual(self.connect(a).pipeline("SMEMBERS set", "GET counter"), [[b"a", b"b"], b"10"])

    def test_the_removal_of_very_many_elements_ends_no_watch(self):
        node = self.start_node("--redis-command-timeout", "5m")
        for score in range(30):
            node.call("EVAL", "for i = 1, 1e4 do redis.call('ZADD', 'z', ARGV[1], ARGV[1] .. ':' .. i) end", 0, score)
        client = self.connect(node)
        client.socket.settimeout(300)  # With AddressSanitizer, the removal takes about a minute.
        client.pipeline("SET k 1", "ZREMRANGEBYRANK z 1 -1", "DEL k")
        tombstones = lambda: int(node.json("status").get("tombstones", 0))
        wait_for("the tombstones of the elements to go", lambda: tombstones() <= 1, timeout_s=300)
        self.assertEqual(tombstones(), 1)


class CutTest(ServerTest):
    def merged(self, before, at_a, at_b, *reads):
        """Returns the replies to the reads, which both nodes agree on after the cut."""
        a, b, cable = self.enterContext(two_hosts(SPLIT_BRAIN))
        self.connect(a).pipeline(*before)
        cable.cut()
        for node, commands in (a, at_a), (b, at_b):
            wait_until_in_sync(node)
            self.connect(node).pipeline(*commands)
        cable.heal()
        wait_until_converged([a, b])
        replies = []
        for node in a, b:
            make_primary(node, [a, b])  # A replica would forward the reads.
            replies.append(self.connect(node).pipeline(*reads))
        self.assertEqual(*replies)
        return replies[0]

    def test_increments_of_scores_add_up_and_a_later_zadd_of_the_same_score_survives_a_removal(self):
        [members] = self.merged(["ZADD k 1 sum 2 kept"], ["ZINCRBY k 0.5 sum", "ZINCRBY k 1e6 new", "ZREM k kept"],
                                ["ZADD k INCR 2 sum", "ZINCRBY k 1 new", "ZADD k 2 kept"], "ZRANGE k 0 -1 WITHSCORES")
        self.assertEqual(members, b"kept 2 sum 3.5 new 1000001".split())

    def test_generated_stream_ids_differ_and_trimming_spares_unseen_entries(self):
        [entries] = self.merged(["XADD k 1-1 f old"], ["XADD k 5-* f a"] * 2 + ["XTRIM k MINID 2"],
                                       ["XADD k 1-* f behind", "XADD k 5-* f b"], "XRANGE k - +")
        self.assertEqual([(name, fields[1]) for name, fields in entries],
                         [(b"1-3", b"behind"), (b"5-0", b"a"), (b"5-1", b"b"), (b"5-2", b"a")])
