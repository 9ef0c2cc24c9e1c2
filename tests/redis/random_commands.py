"""Generates random commands, valid and invalid, whose replies do not depend on the speed of the server.

An expiry has either passed or is hours away. Relative expiries are hours apart, so GT and LT compare them in the same
way at every server. The commands stay clear of these differences from Redis:

- Keys, values and transactions are within the limits of a node.
- A transaction contains only data commands, SELECT, PING, ECHO, TIME and UNWATCH.
- The ids of new stream entries are given, unless the node has no peer.
- XINFO has a known subcommand and its key. ZRANK and ZREVRANK have no option; a node accepts that of Redis 7.2.
- All expiries after the year 9999 are equal.
- SORT has ALPHA only with STORE, because Redis then compares bytes. comparison_test.py has a case for BY and GET.
- A bit offset is within the limit of a value.
- HyperLogLogs have keys of their own, so they are never corrupt. Redis notices only some corruptions in PFADD.
- Geo sets have keys of their own, too; see random_geo.py.

A node follows Redis 7.0. For any other server, the commands also stay clear of the cases in which it differs from that:

- A cursor begins with a space, which Redis 8 and Valkey accept.
- AUTH fails inside a pipeline, where Redis 8 omits the reply.
- A transaction contains MULTI or WATCH, after which Valkey discards it.
- LIMIT has a negative offset, for which Valkey can return members. XREAD has the id +, which is new in Redis 7.4.
- The bit commands, consumer groups and scripts, whose checks and errors have changed since; also COPY, SORT and the geo
  commands.
- GETEX has an invalid expiry, which Valkey checks before the key.
- A command blocks inside a pipeline, after which Valkey can leave a large command unanswered.
"""

import copy
import dataclasses
import random

from tests.redis import random_collections, random_geo
from tests.support.resp import encode, to_bytes

INT_MAX, INT_MIN = 2**63 - 1, -2**63
NO_INTEGERS = ["", "abc", "1.5", " 1", "1 ", "+1", "01", "-0", "-", "0x10", "1e3", b"1\0", INT_MAX + 1, INT_MIN - 1]
INTEGERS = [0, 1, -1, 2, 7, -5, 100, 2**31, -2**31 - 1, 2**53 + 1, INT_MAX, INT_MAX - 1, INT_MIN, INT_MIN + 1]
# Some keys look like the stored form of other keys.
KEYS = [b"a", b"b", b"ab", b"abc", b"A", b"user:1", b"user:2", b"", b" ", b"a b", b"a\r\nb", b"\0", b"a\0b", b"\xff",
        b"\xc3", "é".encode(), b"%", b"%00", b"%FF", b"@", b"@db0/", b"@db0/a", b"@db1/a", b"@db1/%00", b"@db10/a",
        b"@db16/a", b"@dc", b"*", b"a*", b"[a]", b"?", b"\\", b"-", b"^", b"]", b"\"'", b"k" * 300]
# The names of fields and members. Some look like the stored form of others, and Redis treats integers specially.
FIELDS = [b"a", b"b", b"ab", b"A", b"user:1", b"", b" ", b"\0", b"a\0b", b"\r\n", b"\xff", b"\xc3", "é".encode(), b"%",
          b"%FF", b"@bytes/", b"@bytes/%FF", b"@bytes/a", b"*", b"0", b"1", b"-1", b"01", b"f" * 2000]
VALUES = [b"", b"v", b"hello world", b"\0", b"\xff\xfe", b"\xc3", b"\xa9", "é".encode(), b"\r\n", b"$-1\r\n",
          b"x" * 200]
PATTERN_PARTS = [b"*", b"*", b"*", b"?", b"a", b"b", b"user:", b"@", b"@db1/", b"%", b"\0", b"\xff", b"\xc3", b"[ab]",
                 b"[^a]", b"[a-c]", b"[c-a]", b"[]", b"[^]", b"[\\]]", b"[a-]", b"[", b"]", b"\\", b"\\*", b"\\a"]
DATABASES = [0, 0, 0, 1, 1, 10, 15]
HYPERLOGLOGS = [b"visitors:1", b"visitors:2", b"visitors:\xff"]
CHANNELS = [b"__keyspace@0__:unused", b"__keyspace@1__:unused\xff", b"news", b""]

FUTURE_MS = [7_258_118_400_000, 7_258_118_400_001, 7_258_118_400_499, 7_258_118_400_500, 100_000_000_000_000]
AFTER_9999_MS = 2**62
PAST = [1, 1_000_000]
# These also run within scripts. Their replies are exactly those of Redis.
SCRIPTED = {"GET", "MGET", "INCR", "APPEND", "DEL", "EXISTS", "HSET", "HMGET", "LPUSH", "LPOP", "LRANGE", "XRANGE",
            "DBSIZE", "PFADD", "PFMERGE", "XACK", "XCLAIM", "XAUTOCLAIM"}


@dataclasses.dataclass
class Command:
    words: list
    reply_count: int = 1

    def __post_init__(self):
        self.words = [to_bytes(word) for word in self.words]
        self.name = self.words[0].upper().decode("latin-1")


def command(*words):
    return Command(list(words))


def reads_of(key):
    """Returns commands that show the value and the expiry of a key of any type."""
    return [*(command(name, key) for name in ("GET", "HGETALL", "SMEMBERS", "PEXPIRETIME")),
            command("LRANGE", key, 0, -1), command("ZRANGE", key, 0, -1, "WITHSCORES"),
            command("XINFO", "STREAM", key, "FULL", "COUNT", 0)]


def made_definite(request):
    """Returns the command, with others around it if its effect or that of later ones would be arbitrary."""
    name, words = request.name, request.words
    key = words[min(2 if name == "ZRANGESTORE" else 1, len(words) - 1)]
    # Redis stores a key whose expiry has passed, and counts it until a command reads it.
    if name == "SET" and any(to_bytes(time) in words[3:] for time in PAST):
        return [request, command("EXISTS", key)]
    if name == "SPOP":
        return [request, command("SCARD", key), command("DEL", key)]
    # Redis stores the count of a single key in its string.
    if name == "PFCOUNT" and len(words) == 2:
        return [request, command("DEL", key)]
    # A range of names is only defined if all scores are equal.
    if "LEX" in name or b"BYLEX" in words:
        return [command("ZINTERSTORE", key, 1, key, "WEIGHTS", 0), request]
    if name == "XADD":
        return [command("XADD", key, random_collections.FIRST_MS, "a", "b")] * (b"*" in words) + [request]
    return [request]


class Generator:
    """Equal seeds give equal commands."""

    def __init__(self, seed, protocol, is_for_redis_7_0, is_for_one_node):
        self.is_for_redis_7_0 = is_for_redis_7_0
        self.is_for_one_node = is_for_one_node
        self.random = random.Random(seed)
        self.protocol = protocol
        # With few keys, commands often meet the results of earlier ones.
        self.keys = self.random.sample(KEYS, self.random.choice([2, 4, 8, len(KEYS)]))
        self.fields = self.random.sample(FIELDS, self.random.choice([2, 3, 6, len(FIELDS)]))
        self.stream_ms = 0  # Of the latest new entry, after FIRST_MS.
        # How often the commands on each type occur. With equal shares, most would fail with WRONGTYPE.
        self.type_weights = [self.pick(0, 0.3, 1)] * len(TYPES)
        main_type = self.pick(*TYPES, Generator.string_words, random_collections.sorted_set_words)
        self.type_weights[TYPES.index(main_type)] = 20
        if main_type is random_collections.sorted_set_words:
            self.type_weights[TYPES.index(random_collections.set_words)] += 1
        self.region = random_geo.Region(self)
        self.geo_weight = self.pick(0, 1, 1, 20)

    def pick(self, *choices):
        return self.random.choice(choices)

    def only_7_0(self, choice):
        return [choice] if self.is_for_redis_7_0 else []

    def chance(self, probability):
        return self.random.random() < probability

    def some(self, make, count_min, count_max):
        """Joins the lists that several calls of `make` return."""
        return [item for _ in range(self.random.randint(count_min, count_max)) for item in make()]

    def any_case(self, word):
        return self.pick(word, word, word.lower(), word.title())

    def key(self):
        return self.random.choice(self.keys)

    def field(self):
        return self.random.choice(self.fields)

    def integer(self):
        return self.random.choice(NO_INTEGERS if self.chance(0.1) else INTEGERS)

    def index(self):
        return self.random.randint(-15, 15) if self.chance(0.8) else self.integer()

    def value(self):
        if self.chance(0.5):
            return self.integer()
        if self.chance(0.2):
            return self.random.randbytes(20_000 if self.chance(0.02) else self.random.randrange(20))
        return self.random.choice(VALUES)

    def pattern(self):
        if self.chance(0.15):
            return self.pick(self.key(), self.field())
        return b"".join(self.some(lambda: [self.pick(*PATTERN_PARTS)], 0, 3))

    def expiry(self, unit, allows_invalid=True):
        """Returns an argument for the option EX, PX, EXAT or PXAT."""
        unit_ms = 1 if unit.startswith("P") else 1000
        if allows_invalid and self.chance(0.08):
            too_large = {"EX": [INT_MAX, INT_MAX // 1000], "EXAT": [INT_MAX, INT_MAX // 1000 + 1], "PX": [INT_MAX],
                         "PXAT": [AFTER_9999_MS]}[unit]
            return self.pick(self.pick(*NO_INTEGERS), self.pick(*too_large), INT_MIN, INT_MIN // 1000)
        if allows_invalid and self.chance(0.08):
            return self.pick(0, -1, -1000)
        if unit.endswith("AT"):
            return self.pick(*PAST) if self.chance(0.15) else self.pick(*FUTURE_MS) // unit_ms
        return self.random.randrange(10, 20_000_000) * 3_600_000 // unit_ms

    def option(self, *names, allows_invalid_expiry=True):
        name = "BOGUS" if self.chance(0.02) else self.pick(*names)
        if name in ("EX", "PX", "EXAT", "PXAT"):
            return [self.any_case(name), self.expiry(name, allows_invalid_expiry)]
        return [self.any_case(name)]

    def string_words(self):
        key, expiries = self.key(), ("EX", "PX", "EXAT", "PXAT")
        name = self.pick("GET", "GET", "GET", "SET", "SET", "SET", "SET", "SETEX", "PSETEX", "SETNX", "GETEX", "GETDEL",
                         "GETSET", "MGET", "MSET", "MSETNX", "APPEND", "STRLEN", "GETRANGE", "SUBSTR", "SETRANGE",
                         "INCR", "INCRBY", "DECR", "DECRBY")
        if name == "SET":
            options = self.some(lambda: self.option("NX", "XX", "GET", "GET", "KEEPTTL", *expiries), 0, 3)
            return [name, key, self.value(), *options]
        if name in ("SETEX", "PSETEX"):
            return [name, key, self.expiry("EX" if name == "SETEX" else "PX"), self.value()]
        if name in ("SETNX", "GETSET", "APPEND"):
            return [name, key, self.value()]
        if name == "GETEX":
            def option():
                return self.option("PERSIST", *expiries, allows_invalid_expiry=self.is_for_redis_7_0)

            return [name, key, *self.some(option, 0, self.pick(1, 1, 2))]
        if name == "MGET":
            return [name, *self.some(lambda: [self.key()], 1, 5)]
        if name in ("MSET", "MSETNX"):
            return [name, *self.some(lambda: [self.key(), self.value()], 1, 3)]
        if name in ("GETRANGE", "SUBSTR"):
            return [name, key, self.index(), self.index()]
        if name == "SETRANGE":
            return [name, key, self.index(), self.value()]
        return [name, key, self.integer()] if name.endswith("BY") else [name, key]

    def bit_words(self):
        def offset():
            return self.pick(-1, "x", 2**32, "#1") if self.chance(0.05) else self.random.randrange(100)

        def bit():
            return self.pick(2, "x") if self.chance(0.05) else self.pick(0, 1)

        def span(count_min):
            return [self.random.randint(-30, 30), self.random.randint(-30, 30),
                    self.any_case(self.pick("BIT", "BYTE"))][:self.pick(0, count_min, 2, 3, 3)]

        def field():
            place = [self.pick("u1", "i1", "u8", "i8", "i13", "u63", "i64", "u64" if self.chance(0.1) else "u5"), offset()]
            number = self.pick(*INTEGERS[:-5], 255, -129)
            return self.pick(["GET", *place], ["SET", *place, number], ["INCRBY", *place, number],
                             ["OVERFLOW", self.any_case(self.pick("WRAP", "SAT", "FAIL"))])

        key, operation = self.key(), self.pick("AND", "OR", "XOR", "NOT")
        return self.pick(["GETBIT", key, offset()], ["SETBIT", key, offset(), bit()], ["BITCOUNT", key, *span(2)],
                         ["BITPOS", key, bit(), *span(1)], ["BITOP", operation, key, *self.some(lambda: [self.key()], 1, 2)],
                         [self.pick("BITFIELD", "BITFIELD", "BITFIELD_RO"), key, *self.some(field, 0, 4)],
                         ["INCRBYFLOAT", key, self.pick(1, -0.5, "1e3", "0.25", "x", "inf")])

    def hyperloglog_words(self):
        def source():
            return [self.key() if self.chance(0.1) else self.pick(*HYPERLOGLOGS)]

        # A string is short or dense. In a long sparse one, Redis may split the runs of equal registers in another way.
        many = range(self.random.randrange(2000), 5000)
        members = many if self.chance(0.03) else self.some(lambda: [self.value()], 0, 5)
        key = self.pick(*HYPERLOGLOGS)
        return self.pick(["PFADD", key, *members], ["PFADD", key, self.field()], ["PFCOUNT", *self.some(source, 1, 4)],
                         ["PFMERGE", key, *self.some(source, 0, 3)],
                         self.pick(["GET", key], ["DEL", key], ["PEXPIREAT", key, FUTURE_MS[0]], ["PEXPIRETIME", key]))

    def copy_words(self):
        options = [["DESC"], ["ALPHA", "STORE", self.key()], ["LIMIT", self.index(), self.index()], ["STORE", self.key()]]
        return self.pick(["COPY", self.key(), self.key(), *self.pick([], ["REPLACE"], ["DB", self.pick(*DATABASES, 16)])],
                         ["SORT", self.key(), *self.some(lambda: self.pick(*options), 0, 3)])

    def key_words(self):
        units = {"EXPIRE": "EX", "PEXPIRE": "PX", "EXPIREAT": "EXAT", "PEXPIREAT": "PXAT"}
        name = self.pick("DEL", "UNLINK", "EXISTS", "TOUCH", "TYPE", "RENAME", "RENAMENX", "PERSIST", "TTL", "PTTL",
                         "EXPIRETIME", "PEXPIRETIME", *units)
        if name in units:
            options = self.some(lambda: self.option("NX", "XX", "GT", "LT"), 0, 2)
            return [name, self.key(), self.expiry(units[name]), *options]
        if name in ("DEL", "UNLINK", "EXISTS", "TOUCH"):
            return [name, *self.some(lambda: [self.key()], 1, 3)]
        return [name, self.key(), self.key()] if name.startswith("RENAME") else [name, self.key()]

    def database_words(self):
        if self.chance(0.05):
            return [self.pick("FLUSHDB", "FLUSHALL"), *self.some(lambda: self.option("SYNC", "ASYNC"), 0, 1)]
        database = self.pick(*DATABASES) if self.chance(0.8) else self.pick(16, self.integer())
        return self.pick(["KEYS", self.pattern()], ["KEYS", self.pattern()], ["DBSIZE"], ["SELECT", database], ["PING"],
                         ["PING", self.value()], ["ECHO", self.value()], ["TIME"], ["UNWATCH"])

    def scan_options(self, type_chance=0.5):
        def option():
            if self.chance(type_chance):
                return ["TYPE", self.any_case(self.pick("STRING", "HASH", "SET", "LIST", "ZSET", "STREAM"))]
            return [self.any_case("MATCH"), self.pattern()]

        return self.some(option, 0, 2)

    def scan_arguments(self, *start):
        """The scan is invalid, or returns everything at once. Only SCAN has the option TYPE, and no key."""
        words = [*start, 0, "COUNT", 10_000, *self.scan_options(0.05 if start else 0.5)]
        if self.chance(0.7):
            return words
        return self.pick([*start], [*start, self.pick("abc", "1.5", *self.only_7_0(" 1"), 2**64)], words + ["MATCH"],
                         words + ["BOGUS", 1], words + ["COUNT", self.pick(0, -1, "abc")])

    def data_commands(self):
        """Returns one command that a transaction may contain, and perhaps others that must surround it."""
        if self.chance(0.015):
            return [command("SCAN", *self.scan_arguments())]
        if self.chance(0.002):
            return [command("NOSUCH", *self.some(lambda: [self.pick("a", "b c", "")], 0, 2))]
        makers = [*TYPES, Generator.key_words, Generator.database_words, Generator.hyperloglog_words]
        weights = [*self.type_weights, 6, 2, 1]
        if self.is_for_redis_7_0:
            makers += [Generator.bit_words, Generator.copy_words, random_geo.geo_words]
            weights += [self.type_weights[0] / 2, 1, self.geo_weight]
        words = self.random.choices(makers, weights)[0](self)
        words[0] = self.any_case(words[0])
        if self.chance(0.02) and words[0].upper() not in ("XINFO", "ZRANK", "ZREVRANK"):
            words = words[:self.random.randint(1, len(words))] if self.chance(0.6) else words + ["extra"]
        if self.is_for_redis_7_0 and self.chance(0.05) and words[0].upper() in SCRIPTED:
            words = ["EVAL", "return redis.pcall(unpack(ARGV))", 0, *words]
        return made_definite(Command(words))

    def connection_commands(self):
        name = self.pick("app", "", "a b", "a\n", b"\xff")
        hello = command("HELLO", self.protocol)
        return self.pick(
            [hello], [command("HELLO")], [command("HELLO", self.pick(1, 4, "abc"))], [command("HELLO", 3, "BOGUS")],
            [command("HELLO", self.pick(2, 3), "SETNAME", name), hello], [command("HELLO", 3, "AUTH", "default")],
            [command("RESET"), command("CLIENT", "GETNAME"), command("GET", self.key()), hello],
            [command("AUTH", *self.pick([], ["x"], ["default", "x"], *self.only_7_0(["other", "x"]), ["a", "b", "c"]))],
            [command("CLIENT", "SETNAME", name)], [command("CLIENT", self.pick("GETNAME", "ID", "INFO", "LIST"))],
            [command("CLIENT", *self.pick([], ["SETNAME"], ["GETNAME", "extra"]))],
            [command("CONFIG", "GET", *self.pick([], ["databases"], ["maxmemory-policy"], ["timeout"], ["nosuch"]))],
            [command("COMMAND", "COUNT")], [command("COMMAND", "INFO", "nosuch")], [command("INFO", "server")],
            [command("ROLE")],
            [command("WAIT", *self.pick([0, 0], *self.only_7_0([1, 1]), [0, -1], ["abc", 0], [0, "abc"], [0]))],
            [command(self.pick("EXEC", "DISCARD", "WATCH"))])

    def subscription_commands(self):
        """The connection subscribes to channels without events, and ends as it began."""
        commands, active = [], {"": set(), "P": set(), "S": set()}
        for _ in range(self.random.randint(1, 8)):
            kind, channels = self.pick("", "P", *self.only_7_0("S")), self.some(lambda: [self.pick(*CHANNELS)], 1, 3)
            if self.chance(0.5):
                commands.append(Command([kind + "SUBSCRIBE", *channels], len(channels)))
                active[kind].update(channels)
            elif self.chance(0.5) and len(active[kind]) <= 1:  # The order of several replies would be arbitrary.
                commands.append(command(kind + "UNSUBSCRIBE"))
                active[kind].clear()
            else:
                commands.append(Command([kind + "UNSUBSCRIBE", *channels], len(channels)))
                active[kind].difference_update(channels)
            commands.append(command(*self.pick(["PING"], ["PING", "x"], ["GET", self.key()], ["SUBSCRIBE"], ["PUBLISH", "other", 1])))
        return commands + [command("RESET"), command("HELLO", self.protocol)]

    def pipeline(self):
        def commands():
            return self.connection_commands() if self.chance(0.03) else self.data_commands()

        return self.some(commands, 1, self.pick(1, 5, 20, 100))

    def transaction(self):
        """Returns the commands from MULTI to the end of the transaction."""
        commands = self.some(self.data_commands, 0, self.pick(3, 12))
        if self.is_for_redis_7_0 and self.chance(0.05):
            commands.append(self.pick(command("MULTI"), command("WATCH", self.key())))
        end = [command("EXEC")]
        if self.chance(0.1):
            end = self.pick([command("DISCARD")], [command("EXEC", "extra")],
                            [command("RESET"), command("HELLO", self.protocol)])
        return [command("MULTI"), *commands, *end]

    def transaction_on_one_key(self):
        """A node combines these commands into one write. With two fields, they often empty and recreate the key."""
        narrow = copy.copy(self)
        narrow.keys, narrow.fields = [self.key()], self.fields[:2]
        commands = self.some(narrow.data_commands, 2, self.pick(6, 30))
        return [command("MULTI"), *commands, command("EXEC"), *reads_of(narrow.key())]

    def steps(self):
        """Returns pairs of a connection, 0 or 1, and the commands that it sends at once."""
        makers = [self.pipeline, self.transaction, self.transaction_on_one_key, self.subscription_commands]
        make = self.random.choices(makers, [30, 15, 15, 1])[0]
        return [(self.pick(0, 1), make() + self.some(self.data_commands, 0, 2))]

    def encode(self, words):
        """Encodes some commands inline."""
        if self.chance(0.9) or sum(map(len, words)) > 1000:
            return encode(*words)
        line = self.pick(b" ", b"  ", b"\t").join(map(self.inline_word, words))
        return self.pick(b"", b"", b" ", b"\r\n", b"*0\r\n") + line + self.pick(b"\r\n", b"\n")

    def inline_word(self, word):
        if word.isalnum() and self.chance(0.8):
            return word
        if all(32 <= byte < 127 for byte in word) and b"\\" not in word and self.chance(0.5):
            return b"'%b'" % word.replace(b"'", b"\\'")
        escapes = {ord("\n"): b"\\n", ord("\r"): b"\\r", ord('"'): b'\\"', ord("\\"): b"\\\\"}
        return b'"%b"' % b"".join(escapes.get(byte, b"%c" % byte if 32 <= byte < 127 else b"\\x%02x" % byte)
                                  for byte in word)


TYPES = [Generator.string_words, random_collections.hash_words, random_collections.set_words,
         random_collections.list_words, random_collections.sorted_set_words, random_collections.stream_words,
         random_collections.group_words]
