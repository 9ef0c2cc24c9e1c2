"""Tests `lamppost import` with a real Redis and a real node."""

import json
import os
import subprocess
import threading

from tests.redis.servers import Redis, ServerTest
from tests.support.nodes import PROGRAMS, TIMEOUT_S, reserve_port

MIB = 1 << 20


def contents(connection, database):
    """Returns the value of each key, as an application reads it."""
    connection.call("SELECT", database)
    keys = connection.call("KEYS", "*")
    types = connection.pipeline(*[("TYPE", key) for key in keys])
    commands = {"string": "GET", "hash": "HGETALL", "set": "SMEMBERS"}
    converters = {"string": bytes, "hash": lambda words: dict(zip(words[::2], words[1::2])), "set": set}
    replies = connection.pipeline(*[(commands[kind], key) for key, kind in zip(keys, types)])
    return {key: converters[kind](reply) for key, kind, reply in zip(keys, types, replies)}


class ImportTest(ServerTest):
    def setUp(self):
        self.redis = self.launch(Redis("--databases", 17))
        self.node = self.start_node()
        self.redis.wait_until_ready()
        self.source, self.target = self.connect(self.redis), self.connect(self.node)

    def run_import(self, *options, login="", path="", port=None, password=None):
        environment = {name: value for name, value in os.environ.items() if name != "REDISCLI_AUTH"}
        if password:
            environment["REDISCLI_AUTH"] = password
        url = f"redis://{login}127.0.0.1:{port or self.redis.redis_port}{path}"
        words = [PROGRAMS.cli, "--node", self.node.address, "-o", "json", "import", url, *options]
        return subprocess.run(words, capture_output=True, text=True, env=environment, timeout=2 * TIMEOUT_S)

    def imported(self, *options, exit_code=0, **url):
        result = self.run_import(*options, **url)
        self.assertEqual(result.returncode, exit_code, result.stdout[:1000] + result.stderr)
        return json.loads(result.stdout)

    def test_an_application_sees_the_same_data(self):
        self.source.pipeline(*[("SET", f"plain:{i}", i) for i in range(1200)])
        self.source.pipeline(*[("SET", f"large:{i}", "x" * MIB) for i in range(5)])
        for database in 0, 15:
            self.source.pipeline(
                ("SELECT", database), ("SET", "", ""), ("SET", b"\xff\0%", b"\xfe"), ("SET", "@db1/x", database),
                ("HSET", "hash", "a", "ä", b"\xff", b"\0\xff", "", "", "@bytes/x", 1), "SADD numbers 1 2 3",
                ("SADD", "set", "a", b"\xff", ""), "EXPIRE hash 3600", "EXPIRE set 7200", "SET far 1 EXAT 999999999999")
        self.assertEqual(self.imported(path="/15")["keys_written"], 7)
        self.assertEqual(contents(self.target, 0), {})
        self.source.pipeline("HDEL hash a", "SREM numbers 2")  # The next import must replace, not merge.
        self.assertEqual(self.imported()["left_out"], [])
        for database in 0, 15:
            self.assertTrue(contents(self.target, database) == contents(self.source, database))
            for key in "hash", "set":
                self.assertAlmostEqual(self.target.call("EXPIRETIME", key), self.source.call("EXPIRETIME", key),
                                       delta=TIMEOUT_S)
            self.assertEqual(self.target.pipeline("TTL numbers", "EXPIRETIME far"), [-1, 253402300799])

    def test_lists_what_it_leaves_out_and_fetches_nothing_huge(self):
        self.source.pipeline(
            "RPUSH list a", "ZADD zset 1 a", ("SET", "k" * 1025, 1), ("SETRANGE", "huge-string", 20 * MIB, "x"),
            ("HSET", "huge-hash", "a", "x" * 20 * MIB), ("SADD", "many", *range(MIB // 16 + 1)),
            ("HSET", "fits", "a", "x" * (MIB - 17)), ("HSET", "one-more", "a", "x" * (MIB - 16)),
            "SELECT 16", "SET x 1")
        summary = self.imported(exit_code=7)
        self.assertEqual({each["key"]: each["reason"] for each in summary["left_out"]}, {
            "list": "unsupported type: list",
            "zset": "unsupported type: zset",
            "k" * 1025: "too long: the key has 1025 bytes, more than 1024",
            "huge-string": f"too large: a value has {20 * MIB + 1} bytes, more than {MIB}",
            "huge-hash": f"too large: the hash has more than {MIB} bytes",
            "one-more": f"too large: the hash has more than {MIB} bytes",
            "many": f"too large: the set has more than {MIB} bytes",
            "@db16/x": "a node has only the databases 0 to 15"})
        self.assertEqual(self.target.call("KEYS", "*"), [b"fits"])
        stats = dict(line.split(":") for line in self.source.call("INFO", "stats").decode().splitlines()[1:])
        self.assertLess(int(stats["total_net_output_bytes"]), 2.5 * MIB)
        lower = self.imported("--value-bytes-max", "1000", exit_code=7)
        self.assertIn("fits", [each["key"] for each in lower["left_out"]])

    def test_copies_each_key_whole_while_redis_is_written(self):
        self.source.pipeline(*[("SET", f"stays:{i}", i) for i in range(600)])
        keys = [f"changes:{i}" for i in range(50)]
        stop = threading.Event()

        def change():
            while not stop.is_set():
                self.source.pipeline(*[("SET", key, "expires", "EX", 3600) for key in keys], ("DEL", *keys),
                                     *[("HSET", key, "a", 1) for key in keys], *[("SET", key, "stays") for key in keys])

        writer = threading.Thread(target=change)
        writer.start()
        try:
            results = [self.run_import() for _ in range(3)]
        finally:
            stop.set()
            writer.join()
        for result in results:
            self.assertIn(result.returncode, [0, 7], result.stderr)
            for each in json.loads(result.stdout)["left_out"]:
                self.assertIn("WRONGTYPE", each["reason"])
        copy = contents(self.target, 0)
        self.assertEqual(sum(key.startswith(b"stays:") for key in copy), 600)
        for key in set(copy) & {key.encode() for key in keys}:
            self.assertIn(copy[key], [b"expires", b"stays", {b"a": b"1"}])
            self.assertEqual(self.target.call("TTL", key) > 0, copy[key] == b"expires")

    def test_logs_in_and_explains_failures(self):
        self.source.pipeline("HSET hash a 1", "ACL SETUSER reader on >p@ss ~* +@read +@connection +@transaction",
                             "ACL SETUSER limited on >word ~* +@all -memory", "CONFIG SET requirepass secret")
        for url in [{"password": "secret"}, {"login": ":secret@", "password": "wrong"}, {"login": "reader:p%40ss@"},
                    {"login": "limited@", "password": "word"}]:
            self.assertEqual(self.imported(**url)["keys_written"], 1, url)
        for url, message in [({}, "REDISCLI_AUTH"), ({"password": "guess"}, "WRONGPASS"),
                             ({"password": "secret", "path": "/17"}, "out of range"),
                             ({"port": reserve_port()}, "no answer from Redis")]:
            result = self.run_import(**url)
            self.assertEqual(result.returncode, 3, url)
            self.assertIn(message, json.loads(result.stderr)["error"]["message"])
        self.node.kill()
        self.assertEqual(self.run_import(password="secret").returncode, 3)
