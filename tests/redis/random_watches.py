"""Generates the commands of several clients that watch and change the same few keys, in one random order."""

import copy
import dataclasses

from tests.redis.random_commands import DATABASES, FUTURE_MS, PAST, command, reads_of
from tests.support.resp import to_bytes

CLIENTS = 4


def is_judged_differently_since_7_0(request):
    """Later servers count no change if LTRIM removes nothing, or if SET stores a value that has already expired."""
    has_expired = request.name == "SET" and any(to_bytes(time) in request.words[3:] for time in PAST)
    return has_expired or request.name == "LTRIM"


@dataclasses.dataclass
class Expiry:
    """The client creates a key, lets it expire, and watches it. That depends on the time, so it is not a command."""

    key: bytes
    creation: list
    is_watched_before: bool


class Watchers:
    """One round. A part is an Expiry, or a list of commands between which no other client may run."""

    def __init__(self, generator):
        self.g = copy.copy(generator)
        self.g.keys = generator.some(lambda: [generator.key()], 2, 4)
        self.g.fields = generator.fields[:2]

    def life(self, key):
        """Returns a command that creates the key if it is missing, and one that then removes it again."""
        member = self.g.field()
        return [command(*words) for words in self.g.pick(
            [("SET", key, 1), ("GETDEL", key)], [("INCR", key), ("DEL", key)],
            [("SETNX", key, 1), ("PEXPIRE", key, 0)], [("HSET", key, member, 1), ("HDEL", key, member)],
            [("SADD", key, member), ("SREM", key, member)], [("RPUSH", key, member), ("LPOP", key)],
            [("ZADD", key, 1, member), ("ZPOPMIN", key)], [("XADD", key, "1-1", "a", "b"), ("UNLINK", key)],
            [("APPEND", key, "x"), ("RENAME", key, self.g.key())], [("LPUSH", key, member), ("FLUSHDB",)])]

    def write_without_a_change(self, key):
        """Repeated at once, these commands leave the value as it is. Redis counts only some of them as a change."""
        member = self.g.field()
        return command(*self.g.pick(
            ("SET", key, 1), ("SET", key, 1, "NX"), ("SET", key, 1, "XX"), ("MSETNX", key, 1), ("INCRBY", key, 0),
            ("APPEND", key, ""), ("SETRANGE", key, 0, ""), ("GETEX", key, "PERSIST"), ("DEL", key), ("PERSIST", key),
            ("PEXPIREAT", key, FUTURE_MS[0]), ("PEXPIREAT", key, FUTURE_MS[0], "GT"), ("RENAME", key, key),
            ("HSET", key, member, 1), ("HSETNX", key, member, 1), ("HINCRBY", key, member, 0), ("HDEL", key, member),
            ("SADD", key, member), ("SREM", key, member), ("SMOVE", key, key, member), ("SUNIONSTORE", key, key),
            ("ZADD", key, 1, member), ("ZINCRBY", key, 0, member), ("ZREM", key, member), ("LTRIM", key, 0, -1),
            ("LSET", key, 0, member), ("LREM", key, 0, member), ("XTRIM", key, "MAXLEN", 100), ("FLUSHDB",)))

    def writes(self):
        """Returns parts, most of which write."""
        key, kind = self.g.key(), self.g.random.random()
        if kind < 0.6:
            return [self.g.data_commands()]
        if kind < 0.8:
            return [[self.write_without_a_change(key)]]
        first, second = self.life(key)
        if self.g.is_for_redis_7_0 and self.g.chance(0.3):
            source = "redis.pcall(unpack(ARGV, 2, ARGV[1] + 1)) redis.pcall(unpack(ARGV, ARGV[1] + 2))"
            return [[command("EVAL", source, 0, len(first.words), *first.words, *second.words)]]
        return [[first], [second]]

    def transaction(self):
        body = self.g.pick(lambda: [], lambda: [reads_of(self.g.key())], self.writes, self.writes)()
        return [[command("MULTI")], *body, [command("DISCARD" if self.g.chance(0.05) else "EXEC")]]

    def watcher(self):
        key = self.g.key()
        watch = [command("WATCH", key, *self.g.some(lambda: [self.g.key()], 0, self.g.pick(0, 0, 2)))]
        kind = self.g.random.random()
        if kind < 0.03:
            parts = [Expiry(key, [command("DEL", key), self.life(key)[0]], is_watched_before=self.g.chance(0.6))]
        elif kind < 0.25:
            write = self.write_without_a_change(key)
            parts = [[command("DEL", key), self.life(key)[0]][:self.g.pick(0, 1, 2)], [write], watch, [write]]
        elif kind < 0.45:
            parts = [[command("DEL", key)], watch]
        else:
            parts = [watch]
        for _ in range(self.g.pick(0, 0, 1, 2)):
            parts += self.g.pick(self.writes(), self.writes(), [reads_of(key)], [watch], [[command("UNWATCH")]],
                                 [[command("WATCH", self.g.key())]], [[command("SELECT", self.g.pick(*DATABASES))]])
        return parts + self.transaction()

    def writer(self):
        return self.transaction() if self.g.chance(0.25) else self.writes()

    def steps(self):
        """Yields pairs of a client and an Expiry, or the commands that the client sends at once."""
        database = self.g.pick(*DATABASES)
        programs = {}
        for client in self.g.random.sample(range(CLIENTS), self.g.random.randint(2, CLIENTS)):
            yield client, [command("SELECT", self.g.pick(*DATABASES) if self.g.chance(0.1) else database)]
            programs[client] = self.watcher() if not programs or self.g.chance(0.5) else self.writer()
        pipelining = self.g.pick(0, 0.3, 0.7)
        while programs:
            # Long programs advance faster, so that short ones often fall between their WATCH and their EXEC.
            client, = self.g.random.choices(list(programs), [len(parts) for parts in programs.values()])
            parts = programs[client]
            step = parts.pop(0)
            while isinstance(step, list) and parts and isinstance(parts[0], list) and self.g.chance(pipelining):
                step = step + parts.pop(0)
            if isinstance(step, list) and not self.g.is_for_redis_7_0:
                step = [request for request in step if not is_judged_differently_since_7_0(request)]
            yield client, step
            if not parts:
                del programs[client]
