"""Tests the modes of redis-cli that load, list and inspect a database."""

import os
import subprocess
import unittest

from tests.support.nodes import TIMEOUT_S, wait_for


def redis_cli(*words, node="A", stdin=b"", check=True):
    command = ["redis-cli", "-p", os.environ[f"REDIS_PORT_{node}"], *words]
    result = subprocess.run(command, input=stdin, stdout=subprocess.PIPE, timeout=TIMEOUT_S, check=check)
    return result.stdout


def encode(*words):
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)


class RedisCliTest(unittest.TestCase):
    def setUp(self):
        self.assertEqual(redis_cli("FLUSHALL"), b"OK\n")

    def test_scan_lists_the_keys_that_pipe_has_loaded_at_both_nodes(self):
        keys = [b"%s:%d" % (kind, i) for kind in (b"user", b"order") for i in range(2500)]
        output = redis_cli("--pipe", stdin=b"".join(encode(b"SET", key, b"\r\n\0" + key) for key in keys))
        self.assertIn(b"errors: 0, replies: 5000", output)
        self.assertCountEqual(redis_cli("--scan").split(), keys)
        wait_for("B to have all keys", lambda: set(redis_cli("--scan", node="B").split()) == set(keys))
        self.assertCountEqual(redis_cli("--scan", "--pattern", "user:*7", node="B").split(),
                              [b"user:%d" % i for i in range(7, 2500, 10)])
        self.assertEqual(redis_cli("GET", "order:2499", node="B"), b"\r\n\0order:2499\n")

    def test_pipe_accepts_inline_commands_and_continues_after_an_error(self):
        output = redis_cli("--pipe", stdin=b'SET name "Ada L."\nINCR name\nINCR n\nINCR n\n', check=False)
        self.assertIn(b"errors: 1, replies: 4", output)
        self.assertEqual(redis_cli("MGET", "name", "n"), b"Ada L.\n2\n")

    def test_scan_stays_in_its_database(self):
        redis_cli("SET", "in-0", "")
        redis_cli("-n", "3", "SET", "in-3", "")
        self.assertEqual(redis_cli("--scan"), b"in-0\n")
        self.assertEqual(redis_cli("-3", "-n", "3", "--scan"), b"in-3\n")

    def test_bigkeys_finds_the_largest_key_of_each_type(self):
        redis_cli("SET", "small", "x")
        redis_cli("-x", "SET", "large", stdin=b"x" * 100000)
        redis_cli(stdin=b"HSET cart apples 1 milk 1\nSADD tags a b c\n")
        output = redis_cli("--bigkeys")
        self.assertRegex(output, rb"Biggest string found .*large.* has 100000 bytes")
        self.assertRegex(output, rb"Biggest +hash found .*cart.* has 2 fields")
        self.assertRegex(output, rb"Biggest +set found .*tags.* has 3 members")
