"""Redis keeps small collections and parts of streams in blocks. Compares the replies that show these blocks."""

from tests.support.servers import Redis, ServerTest


def each_with(value, names):
    return [word for name in names for word in (name, value)]


class SmallCollectionsTest(ServerTest):
    def setUp(self):
        redis = self.launch(Redis())
        node = self.start_node("--durability", "interval")
        redis.wait_until_ready()
        self.clients = self.connect(redis), self.connect(node)

    def assert_same(self, case, observe):
        with self.subTest(case):
            for client in self.clients:
                client.call("FLUSHALL")
            expected, actual = map(observe, self.clients)
            self.assertEqual(actual, expected)

    def test_a_scan_ignores_count_only_for_a_collection_in_one_piece(self):
        def words(count):
            return [f"w{i}" for i in range(count)]

        def scored(names):
            return [word for name in names for word in (1, name)]

        cases = {f"{size} fields": ("HSET", *each_with(1, words(size))) for size in (129, 512, 513)}
        cases |= {f"{size} integers": ("SADD", *range(size)) for size in (129, 512, 513)}
        cases |= {f"{size} scores": ("ZADD", *scored(words(size))) for size in (128, 129)}
        cases["words"] = "SADD", *words(200)
        for size in 64, 65:
            long = b"\xff" * size
            cases[f"a field of {size} bytes"] = "HSET", *each_with(1, [*words(72), long])
            cases[f"a value of {size} bytes"] = "HSET", *each_with(1, words(72)), "last", long
            cases[f"a member of {size} bytes"] = "ZADD", *scored([*words(72), long])
        for case, (add, *elements) in cases.items():
            commands = (add, "key", *elements), (add[0] + "SCAN", "key", 0, "COUNT", 10)
            self.assert_same(case, lambda client: client.pipeline(*commands)[1][0] == b"0")

    def test_a_scan_repeats_nothing_when_the_collection_becomes_small(self):
        client = self.clients[1]
        client.call("SADD", "set", *range(513))
        cursor, found = client.call("SSCAN", "set", 0)
        client.call("SREM", "set", found[0])
        while cursor != b"0":
            cursor, page = client.call("SSCAN", "set", cursor)
            found += page
        self.assertEqual(sorted(map(int, found)), list(range(513)))

    def test_sets_of_integers_come_in_numeric_order(self):
        fill = ("SADD", "a", *range(-12, 300)), ("SADD", "b", *range(5, 500, 2))
        for read in "SMEMBERS a", "SSCAN a 0", "SINTER a b", "SUNION a b", "SDIFF a b":
            self.assert_same(read, lambda client: client.pipeline(*fill, read))

    def test_approximate_trimming_removes_fewer_entries_at_once_if_they_are_large(self):
        for size in 1, 500, 1000, 2000, 5000:
            entry = "*", "field", "v" * size
            add, add_and_trim = ("XADD", "s", *entry), ("XADD", "s", "MAXLEN", "~", 10, *entry)
            self.assert_same(f"XADD of {size} bytes",
                             lambda client: client.pipeline(*[add_and_trim, "XLEN s"] * 250)[1::2])
            self.assert_same(f"XTRIM of {size} bytes",
                             lambda client: client.pipeline(*[add] * 250, "XTRIM s MAXLEN ~ 15")[-1])
