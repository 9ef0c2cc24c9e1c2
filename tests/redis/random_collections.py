"""The commands on hashes, sets, lists, sorted sets and streams for the Generator of random_commands.py.

Each of the functions at the end returns the words of one command. `g` is the Generator.
"""

# No overflow: Redis 7.0 would keep its errno, and fail a later SORT for it.
NO_FLOATS = ["", "abc", "nan", " 1", "1 ", "1,5", "1e", "--1", b"1\0", "1e9x"]
SCORES = [0, 0, 1, 1, 2, 3, -1, -2, "1.5", "-0.25", "0.1", "+2", "01", ".5", "1e3", "-0", 100_000,
          1_700_000_000_000, 2**53, "1e-7", "1.5e300", "inf", "+inf", "-inf"]
# Their sums are exact.
FRACTIONS = [0, 1, -1, "0.5", "-0.25", "1e3", "+2.125", "010"]
# A stream's ids are in the future, so that the ids after them do not depend on the time.
FIRST_MS = 9_000_000_000_000
ID_PART_MAX = 2**64 - 1
HOUR_MS = 3_600_000
NO_IDS = ["", "abc", "1-", "-1", "1-2-3", "1.5", "1--1", "1-x", "*-1", ID_PART_MAX + 1, f"1-{ID_PART_MAX + 1}"]


def rarely(g, usual, *unusual):
    return g.pick(*unusual) if g.chance(0.06) else usual


def optional(g, *words):
    return list(words) if g.chance(0.5) else []


def options(g, *choices):
    """Returns some of the choices in any order. Each is a word, or a list of a word and its arguments."""
    words = []
    for choice in g.random.choices(choices, k=g.pick(0, 1, 1, 2, 3)):
        name, *arguments = choice if isinstance(choice, list) else [choice]
        words += [word(g, name), *arguments]
    return words


def word(g, *choices):
    return g.any_case(g.pick(*choices)) if g.chance(0.98) else "BOGUS"


def keys(g):
    return g.some(lambda: [g.key()], 1, 3)


def counted_keys(g):
    names = keys(g)
    return [rarely(g, len(names), 0, -1, "abc", len(names) + 1, 1, 100), *names]


def fields(g):
    return g.some(lambda: [g.field()], 1, 4)


def count(g):
    return rarely(g, g.pick(0, 1, 1, 2, 3, 100), -1, -2, "abc", "1.5", 2**63 - 1)


def index(g):
    return g.pick(0, 0, 1, 2, -1, -1, -2, g.index())


def sample_size(g):
    return rarely(g, g.pick(0, 1, 2, 3, 100, -1, -2, -30), "abc", -2**63)


def timeout(g):
    return rarely(g, "0.002", -1, "abc", "")


def choose(g, arguments, blocking=None):
    """The keys of both tables have names of commands. A name occurs several times to be more likely."""
    table = arguments | (blocking if blocking and g.is_for_redis_7_0 and g.chance(0.3) else {})
    name, make = g.pick(*((name, make) for names, make in table.items() for name in names.split()))
    return [name, *make()]


def score(g):
    return rarely(g, g.pick(*SCORES), *NO_FLOATS)


def score_range(g):
    def bound(*likely):
        return rarely(g, g.pick("", "", "(") + str(g.pick(*likely, g.pick(*SCORES))), "abc", "nan", "[1", "((1", "1 ")

    return [bound("-inf", 0), bound("+inf", 2)]


def lex_range(g):
    def bound(likely):
        return rarely(g, g.pick(likely, b"[" + g.field(), b"(" + g.field()), "", "a", "-", "+", "+a", "--")

    return [bound("-"), bound("+")]


def reverse(g, bounds):
    return bounds[::-1] if g.chance(0.9) else bounds


def range_options(g, *more):
    offset = count(g) if g.is_for_redis_7_0 else g.pick(0, 1, 2, 100)
    return options(g, "WITHSCORES", ["LIMIT", offset, g.pick(-1, count(g))], *more)


def general_range(g):
    by, bounds = g.pick(([], [index(g), index(g)]), (["BYSCORE"], score_range(g)), (["BYLEX"], lex_range(g)))
    start = [*reverse(g, bounds), "REV"] if by and g.chance(0.4) else bounds
    return [g.key(), *start, *by, *(range_options(g, "REV") if g.chance(0.6) else []), *rarely(g, [], ["BYSCORE"])]


def combination(g):
    inputs = counted_keys(g)
    weights = ["WEIGHTS", *(score(g) for _ in inputs[rarely(g, 1, 0, 2):])]
    return [*inputs, *options(g, weights, ["AGGREGATE", word(g, "SUM", "MIN", "MAX")], "WITHSCORES")]


def multiple_pop(g, *ends):
    return [*counted_keys(g), word(g, *ends), *options(g, ["COUNT", count(g)])]


def stream_id(g):
    """Returns an id near that of the latest new entry."""
    ms = FIRST_MS + max(0, g.stream_ms - g.pick(0, 0, 1, 2, 3, 5, 10, 30))
    return rarely(g, g.pick(ms, f"{ms}-0", f"{ms}-1", f"{ms}-2"), 0, "0-1", "-", "+", "$", ">", f"{ms}-*",
                  f"{ms}-{ID_PART_MAX}", f"{ID_PART_MAX}-{ID_PART_MAX}", g.pick(*NO_IDS))


def new_id(g):
    g.stream_ms += g.pick(0, 1)
    ms = FIRST_MS + g.stream_ms
    if g.is_for_one_node and g.chance(0.3):
        return g.pick("*", f"{ms}-*")
    chosen = stream_id(g) if g.chance(0.2) else f"{ms}-{g.pick(0, 1, 2)}"
    return ms if str(chosen).endswith("*") and not g.is_for_one_node else chosen


def id_range(g):
    return [g.pick("", "", "", "(") + str(g.pick(end, stream_id(g))) for end in "-+"]


def trimming(g):
    strategy, threshold = g.pick(("MAXLEN", g.pick(count(g), 5)), ("MINID", stream_id(g)))
    limit = ["LIMIT", count(g)] if g.chance(0.2) else []
    second = rarely(g, [], ["MAXLEN", 1], ["MINID", 1])
    return [word(g, strategy), *g.pick([], ["="], ["~"]), threshold, *limit, *second]


def stream_read(g, *block):
    names = keys(g)
    ids = [g.pick(0, "$", stream_id(g), stream_id(g)) for _ in names]
    ids = ids if g.is_for_redis_7_0 else [0 if each == "+" else each for each in ids]
    return [*options(g, ["COUNT", count(g)]), *block, word(g, "STREAMS"), *names, *ids]


def hash_words(g):
    return choose(g, {
        "HSET HSET HMSET": lambda: [g.key(), *g.some(lambda: [g.field(), g.value()], 1, g.pick(1, 4))],
        "HSETNX": lambda: [g.key(), g.field(), g.value()],
        "HINCRBY HINCRBY": lambda: [g.key(), g.field(), g.integer()],
        "HINCRBYFLOAT": lambda: [g.key(), g.field(), rarely(g, g.pick(*FRACTIONS), "inf", *NO_FLOATS)],
        "HDEL HDEL HDEL HMGET": lambda: [g.key(), *fields(g)],
        "HGET HEXISTS HSTRLEN": lambda: [g.key(), g.field()],
        "HLEN HGETALL HKEYS HVALS": lambda: [g.key()],
        "HRANDFIELD": lambda: [g.key(), *optional(g, sample_size(g), *optional(g, word(g, "WITHVALUES")))],
        "HSCAN": lambda: g.scan_arguments(g.key()),
    })


def set_words(g):
    return choose(g, {
        "SADD SADD SADD SADD SADD SREM SREM SMISMEMBER": lambda: [g.key(), *fields(g)],
        "SISMEMBER": lambda: [g.key(), g.field()],
        "SCARD SMEMBERS": lambda: [g.key()],
        "SPOP": lambda: [g.key(), *optional(g, count(g))],
        "SRANDMEMBER": lambda: [g.key(), *optional(g, sample_size(g))],
        "SMOVE": lambda: [g.key(), g.key(), g.field()],
        "SUNION SINTER SDIFF": lambda: keys(g),
        "SUNIONSTORE SINTERSTORE SDIFFSTORE": lambda: [g.key(), *keys(g)],
        "SINTERCARD": lambda: [*counted_keys(g), *options(g, ["LIMIT", count(g)])],
        "SSCAN": lambda: g.scan_arguments(g.key()),
    })


def list_words(g):
    def move():
        return [g.key(), g.key(), word(g, "LEFT", "RIGHT"), word(g, "LEFT", "RIGHT")]

    rank = rarely(g, g.pick(1, 2, -1, -2), 0, "abc", 2**63 - 1)
    return choose(g, {
        "LPUSH LPUSH LPUSH RPUSH RPUSH RPUSH LPUSHX RPUSHX": lambda: [g.key(), *fields(g)],
        "LPOP RPOP": lambda: [g.key(), *optional(g, count(g))],
        "LLEN": lambda: [g.key()],
        "LINDEX": lambda: [g.key(), index(g)],
        "LSET": lambda: [g.key(), index(g), g.value()],
        "LINSERT LINSERT": lambda: [g.key(), word(g, "BEFORE", "AFTER"), g.field(), g.field()],
        "LRANGE LRANGE LTRIM": lambda: [g.key(), index(g), index(g)],
        "LREM": lambda: [g.key(), rarely(g, g.pick(0, 1, 2, -1, -2), "abc", 100), g.field()],
        "LPOS": lambda: [g.key(), g.field(), *options(g, ["RANK", rank], ["COUNT", count(g)], ["MAXLEN", count(g)])],
        "LMOVE": move,
        "RPOPLPUSH": lambda: [g.key(), g.key()],
        "LMPOP": lambda: multiple_pop(g, "LEFT", "RIGHT"),
    }, blocking={
        "BLPOP BRPOP": lambda: [*keys(g), timeout(g)],
        "BLMOVE": lambda: [*move(), timeout(g)],
        "BRPOPLPUSH": lambda: [g.key(), g.key(), timeout(g)],
        "BLMPOP": lambda: [timeout(g), *multiple_pop(g, "LEFT", "RIGHT")],
    })


def sorted_set_words(g):
    def scored_members():
        return g.some(lambda: [score(g), g.field()], 1, g.pick(1, 5))

    return choose(g, {
        "ZADD " * 8: lambda: [g.key(), *scored_members()],
        "ZADD " * 6: lambda: [g.key(), *options(g, "NX", "XX", "GT", "LT", "CH", "INCR"), *scored_members()],
        "ZINCRBY ZINCRBY": lambda: [g.key(), score(g), g.field()],
        "ZREM ZMSCORE": lambda: [g.key(), *fields(g)],
        "ZSCORE ZRANK ZREVRANK": lambda: [g.key(), g.field()],
        "ZCARD": lambda: [g.key()],
        "ZCOUNT ZREMRANGEBYSCORE": lambda: [g.key(), *score_range(g)],
        "ZLEXCOUNT ZREMRANGEBYLEX": lambda: [g.key(), *lex_range(g)],
        "ZREMRANGEBYRANK": lambda: [g.key(), index(g), index(g)],
        "ZRANGE ZRANGE ZRANGE": lambda: general_range(g),
        "ZRANGESTORE": lambda: [g.key(), *general_range(g)],
        "ZREVRANGE": lambda: [g.key(), index(g), index(g), *range_options(g)],
        "ZRANGEBYSCORE": lambda: [g.key(), *score_range(g), *range_options(g)],
        "ZREVRANGEBYSCORE": lambda: [g.key(), *reverse(g, score_range(g)), *range_options(g)],
        "ZRANGEBYLEX": lambda: [g.key(), *lex_range(g), *range_options(g)],
        "ZREVRANGEBYLEX": lambda: [g.key(), *reverse(g, lex_range(g)), *range_options(g)],
        "ZPOPMIN ZPOPMAX": lambda: [g.key(), *optional(g, count(g))],
        "ZMPOP": lambda: multiple_pop(g, "MIN", "MAX"),
        "ZUNION ZINTER ZDIFF": lambda: combination(g),
        "ZUNIONSTORE ZINTERSTORE ZDIFFSTORE": lambda: [g.key(), *combination(g)],
        "ZINTERCARD": lambda: [*counted_keys(g), *options(g, ["LIMIT", count(g)], *rarely(g, [], ["WITHSCORES"]))],
        "ZRANDMEMBER": lambda: [g.key(), *optional(g, sample_size(g), *optional(g, word(g, "WITHSCORES")))],
        "ZSCAN": lambda: g.scan_arguments(g.key()),
    }, blocking={
        "BZPOPMIN BZPOPMAX": lambda: [*keys(g), timeout(g)],
        "BZMPOP": lambda: [timeout(g), *multiple_pop(g, "MIN", "MAX")],
    })


def stream_words(g):
    def entry():
        """Stays short, because a node only estimates how large entries of mixed sizes fill the blocks of Redis."""
        return [new_id(g), *g.some(lambda: [short(g.field()), short(g.value())], 1, 3)]

    def short(text):
        return text[:20] if isinstance(text, bytes) else text

    return choose(g, {
        "XADD XADD XADD": lambda: [g.key(), *entry()],
        "XADD XADD": lambda: [g.key(), *optional(g, word(g, "NOMKSTREAM")), *optional(g, *trimming(g)), *entry()],
        "XLEN": lambda: [g.key()],
        "XRANGE": lambda: [g.key(), *id_range(g), *options(g, ["COUNT", count(g)])],
        "XREVRANGE": lambda: [g.key(), *reverse(g, id_range(g)), *options(g, ["COUNT", count(g)])],
        "XREAD": lambda: stream_read(g, *rarely(g, [], ["NOACK"], ["GROUP", "g", "c"])),
        "XDEL": lambda: [g.key(), *g.some(lambda: [stream_id(g)], 1, 4)],
        "XTRIM": lambda: [g.key(), *rarely(g, trimming(g), ["LIMIT", 1], ["LIMIT", 0], ["NOMKSTREAM", 1])],
        "XINFO": lambda: [g.any_case("STREAM"), g.key(),
                          *optional(g, word(g, "FULL"), *optional(g, "COUNT", count(g)))],
    }, blocking={
        "XREAD XREAD": lambda: stream_read(g, "BLOCK", rarely(g, 2, -1, "abc", "1.5")),
    })


def group_words(g):
    """An entry is idle for no time or for hours, so all servers agree on which ones a claim takes."""
    def group():
        return rarely(g, g.pick("g", "g", "g", "ga"), "", b"g\0", b"\xff" * 200)

    def consumer():
        return rarely(g, g.pick("a", "b", "ab", ""), b"a\0", b"\xff" * 3000)

    def place():
        return [g.key(), group()]

    def ids():
        return g.some(lambda: [stream_id(g)], 1, 6)

    def position():
        return [g.pick(0, 0, "$", stream_id(g)), *options(g, ["ENTRIESREAD", count(g)])]

    def idle_min():
        return rarely(g, g.pick(0, 0, HOUR_MS // 2, 3 * HOUR_MS // 2), -1, "abc", 2**63 - 1)

    def read(*block):
        names = g.some(lambda: [g.key()], 1, g.pick(1, 1, 3))
        return [*rarely(g, [g.any_case("GROUP"), group(), consumer()], ["COUNT", 1, "NOACK"]),
                *options(g, ["COUNT", count(g)], ["COUNT", 1], ["COUNT", 2], "NOACK"), *block, word(g, "STREAMS"),
                *names, *[g.pick(">", ">", ">", 0, stream_id(g)) for _ in names]]

    def claim_options():
        return options(g, "FORCE", "JUSTID", ["IDLE", rarely(g, g.pick(1, 2) * HOUR_MS, -5, "abc", 2**62)],
                       ["TIME", rarely(g, 1_000_000, -1, "abc", FIRST_MS)], ["RETRYCOUNT", count(g)],
                       ["LASTID", stream_id(g)])

    if not g.is_for_redis_7_0 or g.chance(0.15):
        # These streams grow beyond a block, whose size a node only estimates.
        return ["=" if each == "~" else each for each in stream_words(g)]
    return choose(g, {
        "XADD " * 8: lambda: [g.key(), new_id(g), "f", "v"],
        "XGROUP " * 3: lambda: [g.any_case("CREATE"), *place(), *position(), *optional(g, word(g, "MKSTREAM"))],
        "XGROUP " * 2: lambda: g.pick(["SETID", *place(), *position()], ["DESTROY", *place()],
                                      ["CREATECONSUMER", *place(), consumer()], ["DELCONSUMER", *place(), consumer()]),
        "XREADGROUP " * 6: read,
        "XACK XACK": lambda: [*place(), *ids()],
        "XPENDING": place,
        "XPENDING XPENDING": lambda: [*place(), *optional(g, word(g, "IDLE"), idle_min()), *id_range(g), count(g),
                                      *optional(g, consumer())],
        "XCLAIM " * 3: lambda: [*place(), consumer(), idle_min(), *ids(), *claim_options()],
        "XAUTOCLAIM XAUTOCLAIM": lambda: [*place(), consumer(), idle_min(), id_range(g)[0],
                                          *options(g, ["COUNT", count(g)], "JUSTID")],
        "XSETID": lambda: [g.key(), stream_id(g), *options(g, ["ENTRIESADDED", g.pick(0, 3, 20, -1, "abc")],
                                                           ["MAXDELETEDID", stream_id(g)])],
        "XINFO XINFO": lambda: g.pick([g.any_case("GROUPS"), g.key()], [g.any_case("CONSUMERS"), *place()]),
    }, blocking={
        "XREADGROUP XREADGROUP": lambda: read("BLOCK", rarely(g, 2, -1, "abc")),
    })
