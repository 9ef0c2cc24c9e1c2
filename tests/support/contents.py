"""Fills a Redis port with collections of all types, and reads everything that it has."""

# More than one command can write, and more than several pages.
LARGE = 35_000  # More than an event, and more than a page.
PART = 5000
HOUR_MS = 3_600_000


def fill(connection, large=LARGE):
    """Writes a small key of each type, which expires, and a large one."""
    connection.pipeline(
        ("HSET", "small:hash", "a", "ä", b"\xff", b"\0\xff"), ("SADD", "small:set", "", b"\xff"),
        ("RPUSH", "small:list", "b", b"\xff", "", "b"), "LPUSH small:list a",
        ("ZADD", "small:zset", "-inf", "a", "0.1", b"\xff", "1e100", ""),
        ("XADD", "small:stream", "1-1", "f", b"\xff", "f", ""), "XADD small:stream 2-0 a b",
        ("XGROUP", "CREATE", "small:stream", b"\xff", 0), "XGROUP CREATE small:stream late $",
        ("XREADGROUP", "GROUP", b"\xff", b"\0", "STREAMS", "small:stream", ">"), "XDEL small:stream 2-0",
        ("XCLAIM", "small:stream", b"\xff", "", 0, "1-1", "IDLE", 10 * HOUR_MS, "RETRYCOUNT", 7),
        "XREADGROUP GROUP late idle STREAMS small:stream 0",
        *[f"EXPIREAT small:{kind} 9999999999" for kind in ("hash", "set", "list", "zset", "stream")],
        "XADD empty-stream 7-7 a b", "XGROUP CREATE empty-stream g 0", "XDEL empty-stream 7-7", "SET string 1")
    for start in range(0, large, PART):
        names = [f"element number {i}" for i in range(start, start + PART)]
        connection.pipeline(("HSET", "large:hash", *[word for name in names for word in (name, start)]),
                            ("ZADD", "large:zset", *[word for name in names for word in (start, name)]),
                            ("SADD", "large:set", *names), ("RPUSH", "large:list", *names))
    for start in range(0, large // 25, 100):
        connection.pipeline(*[("XADD", "large:stream", f"5-{i}", "f", "x" * 4000) for i in range(start, start + 100)])
    if large:
        connection.pipeline(*[command for group in "gh" for command in [
            f"XGROUP CREATE large:stream {group} 0", f"XREADGROUP GROUP {group} a COUNT 3 STREAMS large:stream >",
            ("XREADGROUP", "GROUP", group, "b" * 500, "STREAMS", "large:stream", ">")]])


def _pairs(words):
    return dict(zip(words[::2], words[1::2]))


def _read_group(connection, key, group):
    """Has the idle times in hours."""
    name = group[b"name"]
    pending = connection.call("XPENDING", key, name, "-", "+", LARGE)
    return (name, group[b"last-delivered-id"], group.get(b"entries-read"),
            [_pairs(consumer)[b"name"] for consumer in connection.call("XINFO", "CONSUMERS", key, name)],
            [(entry, consumer, round(idle_ms / HOUR_MS), count) for entry, consumer, idle_ms, count in pending])


def _read(connection, key, kind):
    if kind == "stream":
        info = _pairs(connection.call("XINFO", "STREAM", key))
        counters = [info.get(name) for name in (b"last-generated-id", b"max-deleted-entry-id", b"entries-added")]
        groups = [_read_group(connection, key, _pairs(group)) for group in connection.call("XINFO", "GROUPS", key)]
        return connection.call("XRANGE", key, "-", "+"), counters, groups
    if kind == "zset":
        scores = _pairs(connection.call("ZRANGE", key, 0, -1, "WITHSCORES"))
        return [(member, float(score)) for member, score in scores.items()]
    if kind == "list":
        return connection.call("LRANGE", key, 0, -1)
    if kind == "hash":
        return _pairs(connection.call("HGETALL", key))
    return set(connection.call("SMEMBERS", key)) if kind == "set" else connection.call("GET", key)


def contents(connection, database=0):
    """Returns the value of each key, as an application reads it."""
    connection.call("SELECT", database)
    keys = connection.call("KEYS", "*")
    kinds = connection.pipeline(*[("TYPE", key) for key in keys])
    return {key: _read(connection, key, kind) for key, kind in zip(keys, kinds)}


def differing_keys(first, second):
    """Compares two results of `contents`, without printing their large values."""
    return sorted(key for key in first.keys() | second.keys() if first.get(key) != second.get(key))
