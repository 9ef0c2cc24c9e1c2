"""Compares the HyperLogLogs of a node with those of Redis, and moves their strings in both directions."""

import random

from tests.support.servers import Redis, ServerTest

HEADER_BYTES = 16
DENSE_BYTES = 12_304
STALE = bytes(7) + b"\x80"


def sparse(runs, cached_count=STALE):
    return b"HYLL\1\0\0\0" + cached_count + runs


def dense(ranks):
    bits = "".join(f"{rank:06b}" for rank in reversed(ranks))
    return b"HYLL\0\0\0\0" + STALE + int(bits, 2).to_bytes(DENSE_BYTES - HEADER_BYTES, "little")


def sizes_up_to(last):
    """Yields each size at first, and small steps until well after the change to the dense encoding."""
    size = 0
    while size < last:
        yield size
        size += 1 if size < 200 else 10 if size < 2500 else size // 20
    yield last


class HyperLogLogTest(ServerTest):
    def start_both(self, *redis_options):
        redis = self.launch(Redis(*redis_options))
        self.node = self.connect(self.start_node("--durability", "interval"))
        redis.wait_until_ready()
        self.redis = self.connect(redis)
        self.random = random.Random(1)

    def same(self, *commands):
        """Runs the commands at both servers, and returns their equal replies."""
        replies = self.redis.pipeline(*commands)
        self.assertEqual(self.node.pipeline(*commands), replies, f"{commands!r:.300}")
        return replies

    def members(self, count):
        return [self.random.randbytes(self.random.randint(4, 24)) for _ in range(count)]

    def swap(self, key, destination):
        """Gives each server the string of the other one."""
        of_redis, of_node = self.redis.call("GET", key), self.node.call("GET", key)
        self.assertEqual(self.node.call("SET", destination, of_redis), "OK")
        self.assertEqual(self.redis.call("SET", destination, of_node), "OK")

    def test_counts_equal_those_of_redis_from_0_to_a_million_members(self):
        self.start_both()
        added = 0
        for size in sizes_up_to(1_000_000):
            members, added = self.members(size - added), size
            # The servers take turns at writing "shared". Only Redis writes the node's "copy", and the other way round.
            self.same(("PFADD", "own", *members), ("PFADD", "shared", *members))
            self.swap("shared", "shared")
            self.swap("own", "copy")
            counts = self.same("PFCOUNT own", "PFCOUNT copy", "PFCOUNT shared", "PFCOUNT own copy absent")
            self.assertEqual(counts, counts[:1] * 4, size)
            self.assertAlmostEqual(counts[0], size, delta=1 + size * 0.03)
            self.swap("own", "cached")
            self.assertEqual(self.same("PFCOUNT cached"), counts[:1], size)
        self.assertEqual(self.node.call("GET", "own")[HEADER_BYTES:], self.redis.call("GET", "own")[HEADER_BYTES:])

    def test_merges_of_all_encodings_equal_those_of_redis(self):
        self.start_both()
        members, sizes = self.members(30_000), [0, 3, 1000, 1500, 20_000]
        for size in sizes:
            self.same(("PFADD", size, *self.random.sample(members, size)))
            self.swap(size, size)
        for first in [*sizes, "absent"]:
            for second in [*sizes, "absent"]:
                self.same("DEL union", ("PFMERGE", "union", first), ("PFMERGE", "union", second))
                self.swap("union", "copy")
                counts = self.same(("PFCOUNT", first, second), "PFCOUNT union", "PFCOUNT copy")
                self.assertEqual(counts, counts[:1] * 3)

    def test_a_long_sparse_string_of_redis_is_valid(self):
        self.start_both("--hll-sparse-max-bytes", 100_000)
        self.same(("PFADD", "k", *self.members(30_000)))
        self.swap("k", "k")
        self.assertGreater(self.node.call("STRLEN", "k"), DENSE_BYTES)
        self.same("PFCOUNT k", ("PFADD", "k", *self.members(100)), "PFCOUNT k")
        self.assertEqual(self.node.call("STRLEN", "k"), DENSE_BYTES)

    def test_high_ranks_have_the_counts_of_redis(self):
        self.start_both()
        for lowest in range(0, 48, 3):
            ranks = [self.random.randint(lowest, 51) for _ in range(16_384)]
            self.same(("SET", "k", dense(ranks)), "PFCOUNT k", "PFMERGE k", "PFCOUNT k")

    def test_invalid_strings_get_the_errors_of_redis(self):
        self.start_both()
        self.same("PFADD valid a")
        for error, values in [
                ("WRONGTYPE", [b"", b"12", sparse(b"")[:-1], dense([1])[:-1], dense([1]) + b"x",
                               b"HYLL\2" + bytes(20)]),
                ("INVALIDOBJ", [sparse(b""), sparse(b"\x00"), sparse(b"\x80\x00")])]:
            for value in values:
                _, *replies, after = self.same(("SET", "k", value), "PFADD k a", "PFCOUNT k", "PFCOUNT valid k",
                                               "PFMERGE valid k", "PFMERGE k valid", "GET k")
                for reply in replies:
                    self.assert_error(reply, error)
                self.assertEqual(after, value)

    def test_a_cached_count_lasts_until_the_next_change(self):
        self.start_both()
        forged = sparse(b"\x7f\xff", (42).to_bytes(8, "little"))
        replies = self.same(("SET", "k", forged), "PFADD k", "PFCOUNT k", "PFCOUNT k k", "PFADD k a", "PFCOUNT k")
        self.assertEqual(replies, ["OK", 0, 42, 0, 1, 1])
