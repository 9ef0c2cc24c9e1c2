"""Fills a Redis port with collections of all types, and reads everything that it has."""

# More than one command can write, and more than several pages.
LARGE = 35_000  # More than an event, and more than a page.
PART = 5000


def fill(connection, large=LARGE):
    """Writes a small key of each type, which expires, and a large one."""
    connection.pipeline(
        ("HSET", "small:hash", "a", "ä", b"\xff", b"\0\xff"), ("SADD", "small:set", "", b"\xff"),
        ("RPUSH", "small:list", "b", b"\xff", "", "b"), "LPUSH small:list a",
        ("ZADD", "small:zset", "-inf", "a", "0.1", b"\xff", "1e100", ""),
        ("XADD", "small:stream", "1-1", "f", b"\xff", "f", ""), "XADD small:stream 2-0 a b", "XDEL small:stream 2-0",
        *[f"EXPIREAT small:{kind} 9999999999" for kind in ("hash", "set", "list", "zset", "stream")],
        "XADD empty-stream 7-7 a b", "XDEL empty-stream 7-7", "SET string 1")
    for start in range(0, large, PART):
        names = [f"element number {i}" for i in range(start, start + PART)]
        connection.pipeline(("HSET", "large:hash", *[word for name in names for word in (name, start)]),
                            ("ZADD", "large:zset", *[word for name in names for word in (start, name)]),
                            ("SADD", "large:set", *names), ("RPUSH", "large:list", *names))
    for start in range(0, large // 25, 100):
        connection.pipeline(*[("XADD", "large:stream", f"5-{i}", "f", "x" * 4000) for i in range(start, start + 100)])


def _pairs(words):
    return dict(zip(words[::2], words[1::2]))


def _read(connection, key, kind):
    if kind == "stream":
        info = _pairs(connection.call("XINFO", "STREAM", key))
        counters = [info.get(name) for name in (b"last-generated-id", b"max-deleted-entry-id", b"entries-added")]
        return connection.call("XRANGE", key, "-", "+"), counters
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
