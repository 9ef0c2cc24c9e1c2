"""Records the fixtures of a version with the programs of its package. ./run fixtures calls it.

usage: record.py PACKAGE     prints the new folder

| file               | content                                                                          |
|--------------------|----------------------------------------------------------------------------------|
| node.tar.gz        | the data directory of node A after a power failure: tables and a write-ahead log |
| node.snap          | a snapshot of the same data                                                      |
| sync.hex           | the requests with which A fills the new node D, and then pushes further writes   |
| answer.hex         | a response of A to D                                                             |
| primary.tar.gz     | the data directory of the primary P, with an unconfirmed write in its undo log   |
| replica.tar.gz     | that of its replica Q, after the same power failure                              |
| witness.tar.gz     | that of their witness, whose record names both                                   |
| pair.snap          | a backup of the pair                                                             |
| pair-sync.hex      | the requests with which P fills the empty Q, with request ids and pushes         |
| pair-answer.hex    | a response of P to Q                                                             |
| pair-heartbeat.hex | a heartbeat of P to its in-sync replica                                          |
| rpc.tar.gz         | the data directory of a function server after a power failure                    |
| expected.json      | the contents, the answers to requests with ids, a forwarded call and a tunnel    |

The fixtures of a release never change. Those of a candidate, such as 1.2.0-rc.1, give way to the next recording.

The wall clocks of the cluster and the function server run a century ahead. Otherwise values, ledger entries and the
outcomes of calls would expire, and the fixtures would say less every month.
"""

import contextlib
import glob
import json
import os
import pathlib
import shutil
import sys
import tarfile

from tests.compatibility import pair_links, sync_links
from tests.compatibility.contents import CLUSTER, WITNESS, WITNESS_PORT, answer_to, contents_of, pair_contents_of
from tests.support.nodes import (FunctionServer, Node, Programs, reserve_port, start, temporary_folder, wait_for,
                                 wait_until_equal)
from tests.support.resp import Connection, encode
from tests.support.servers import RedisNode, make_primary, wait_until_in_sync

# The fixtures name these ports, so the nodes of the test call them. No test listens there.
PORTS = {"A": 7901, "B": 7902, "C": 7903, "D": 7904, "proxy to A": 7905, "proxy to D": 7906, "R": 7907}


def address(name):
    return f"127.0.0.1:{PORTS[name]}"


def write_every_kind(node, prefix):
    """Writes each kind of value and of amendment that a cluster has. Returns requests with ids."""
    def write(*lines):
        node.cli("write", stdin="".join(json.dumps({**line, "key": prefix + line["key"]}) + "\n" for line in lines))

    write({"key": "text", "value": "grüße €"}, {"key": "empty", "value": ""}, {"key": "long", "value": "ab" * 100},
          {"key": "expiring", "value": "1", "ttl": "1h"}, {"key": "renewed", "value": "2", "ttl": "1h"},
          {"key": "persisted", "value": "3", "ttl": "1h"}, {"key": "deleted", "value": "4"},
          {"key": "counter", "value": "-40"}, {"key": "map", "map": {"kept": "a", "removed": "b"}, "ttl": "1h"},
          {"key": "set", "set": ["kept", "removed"]}, {"key": "deleted-set", "set": ["gone"]})
    write({"key": "renewed", "event": "expire", "ttl": "2h"}, {"key": "persisted", "event": "persist"},
          {"key": "deleted", "event": "delete"}, {"key": "counter", "delta": -2},
          {"key": "deleted-set", "event": "delete"},
          {"key": "map", "event": "update_map", "put": {"new": "c"}, "remove": ["removed"], "increment": {"n": 5}},
          {"key": "set", "event": "update_set", "add": ["new"], "remove": ["removed"]})
    node.cli("put", prefix + "bytes", "-", "--bytes", stdin="\0\1ÿ")
    return [["put", prefix + "once", "x", "--request-id", prefix + "put"],
            ["incr", prefix + "counted-once", "7", "--request-id", prefix + "incr"],
            ["map", "put", prefix + "map", "once", "d", "--request-id", prefix + "map"]]


def write_concurrently(nodes):
    """Writes the same keys at nodes that are cut off from each other."""
    nodes[0].cli("map", "put", "cart", "note", "none", "pears", "1", "--replicas", len(nodes))
    for node in nodes:
        node.cli("fault", "pause", node.id)
    for number, node in enumerate(nodes, 1):
        node.cli("put", "colour", f"of {node.id}")
        node.cli("incr", "visits", 10 ** number)
        node.cli("map", "incr", "cart", "apples", number)
        node.cli("set", "add", "tags", node.id)
    for node in nodes[:2]:
        node.cli("put", "resolved", f"of {node.id}")
        node.cli("map", "put", "cart", "note", f"of {node.id}")
    nodes[-1].cli("map", "del", "cart", "pears")
    for node in nodes:
        node.cli("fault", "clear")
    wait_until_equal(*nodes)
    nodes[0].cli("conflicts", "resolve", "resolved", "--keep", "loser")


def send_twice(server, requests):
    """Returns each request with the answer to its retry."""
    for words in requests:
        server.cli(*words)
    return [{"request": words, "answer": answer_to(server, words)} for words in requests]


def restart(server):
    """The start turns the write-ahead log into a table."""
    server.stop()
    start(server)


def pack(server, path):
    """Ends the server, and packs its data without RocksDB's text log, which describes the host."""
    server.cut_power()
    files = sorted(file for file in server.data.rglob("*") if file.is_file() and file.name.split(".")[0] != "LOG")
    assert {".sst", ".log"} <= {file.suffix for file in files if file.stat().st_size > 0}, files
    with tarfile.open(path, "w:gz") as archive:
        for file in files:
            entry = tarfile.TarInfo(str(file.relative_to(server.data)))
            entry.size = file.stat().st_size
            with file.open("rb") as content:
                archive.addfile(entry, content)


def record_node(a, b, c, folder):
    start(a, b, c)
    wait_until_equal(a, b, c)
    write_concurrently([a, b, c])
    a.cli("del", "collected", "--replicas", 3)
    wait_until_equal(a, b, c)
    c.stop()
    b.cli("member", "remove", "C", "--yes", "--force")
    wait_until_equal(a, b)
    wait_for("A to collect the tombstone", lambda: a.json("status")["tombstones"] == 0)
    b.stop()  # Later tombstones stay, because a member lacks them.

    def has_compressed_table():
        a.cli("incr", "restarts")
        restart(a)
        return any(b"LZ4" in table.read_bytes() for table in a.data.glob("*.sst"))

    wait_for("a compaction", has_compressed_table)
    retries = send_twice(a, write_every_kind(a, "table/"))
    restart(a)
    retries += send_twice(a, write_every_kind(a, "log/"))
    a.cli("snapshot", "save", folder / "node.snap")
    expected = {"node": contents_of(a), "node_retries": retries}
    pack(a, folder / "node.tar.gz")
    return expected


def write_to_pair(node, prefix):
    """Writes the types that only a pair has. Returns requests with ids, and their answers."""
    lines = [{"key": "list", "type": "list", "elements": ["a", "b" * 200]},
             {"key": "sorted-set", "type": "sorted set", "elements": [["a", "1.5"], ["b", "-inf"]]},
             {"key": "stream", "type": "stream", "elements": [["7-1", "field", "value"]]}]
    node.cli("write", stdin="".join(json.dumps({**line, "key": prefix + line["key"]}) + "\n" for line in lines))
    return send_twice(node, [["put", prefix + "once", "x", "--request-id", prefix + "put"],
                             ["incr", prefix + "counted-once", "7", "--request-id", prefix + "incr"]])


def record_pair_links(p, q, calls_to_p, calls_to_q, folder):
    """Records from the start of Q, which must be empty. Returns retries, and further expectations."""
    def of_method(calls, name):
        return [call for call in calls if call.method.endswith(name)]

    start(q)
    assert wait_until_in_sync(p, q) is p
    retries = write_to_pair(p, "pushed/")
    q.post("lamppost.kv.v1.KvService/Increment", key="forwarded", delta=5)
    with Connection(q.redis_port) as client:
        assert [client.call("INCRBY", "tunnelled", 5), client.call("QUIT")] == [5, "OK"]
    tunnel = of_method(calls_to_p, "tunnel")[-1]
    wait_for("the end of the tunnel", lambda: b"".join(tunnel.requests).endswith(pair_links.END_MARK))
    turns = b"".join(tunnel.requests)
    tunnel.requests = [turns[turns.rindex(b"LAMPPOST-TUNNEL"):]]  # Earlier clients have used it, too.
    link = of_method(calls_to_q, "/Sync")[-1]
    refused = {sync_links.field(answer, sync_links.RESPONSE_SEQUENCE) for answer in link.responses
               if sync_links.field(answer, sync_links.RESPONSE_REFUSAL)}
    sync_links.write_messages(folder / "pair-sync.hex", [
        request for request in link.requests if sync_links.field(request, sync_links.REQUEST_SEQUENCE) not in refused])
    sync_links.write_messages(folder / "pair-answer.hex", of_method(calls_to_p, "/Sync")[-1].responses[-1:])
    heartbeats = [request for call in of_method(calls_to_q, "/Heartbeat") for request in call.requests]
    sync_links.write_messages(folder / "pair-heartbeat.hex", heartbeats[-1:])
    return retries, {"pair_synced": pair_contents_of(p), "pair_epoch": p.roles().epoch,
                     "forwarded": pair_links.to_json(of_method(calls_to_p, "/Increment")[-1]),
                     "tunnel": pair_links.to_json(tunnel)}


def record_pair(programs, folder):
    options = ["--cluster", CLUSTER, "--enable-faults", *WITNESS]
    with contextlib.ExitStack() as stack:
        witness = stack.enter_context(Node("W", "--as-witness", port=WITNESS_PORT, programs=programs))
        p, q = (stack.enter_context(RedisNode(name, *options, programs=programs)) for name in "PQ")
        calls = []
        for node, peer in (p, q), (q, p):
            port = reserve_port()
            calls.append(stack.enter_context(pair_links.recording(port, node)))
            peer.options += ["--peers", f"127.0.0.1:{port}"]
        start(witness, p, q)
        make_primary(p, [p, q])
        retries = write_to_pair(p, "table/")
        q.stop()
        shutil.rmtree(q.data)
        wait_until_in_sync(p)
        restart(witness)
        # The primary must still wait for its replica when the power fails.
        p.options += ["--failover-timeout", "10s"]
        restart(p)
        pushed_retries, expected = record_pair_links(p, q, *calls, folder)
        restart(q)
        assert wait_until_in_sync(p, q) is p
        retries += pushed_retries + write_to_pair(p, "log/")
        expected |= {"pair": pair_contents_of(p), "pair_retries": retries}
        p.cli("snapshot", "save", folder / "pair.snap")
        wait_for("the record to name both", lambda: not p.pair_status()["witness"].get("problem"))

        p.post("lamppost.kv.v1.AdminService/SetLinkFault", fault={"to": "Q", "cut": True})
        stack.enter_context(Connection(p.redis_port)).send(encode("MSET", "log/once", "unconfirmed", "new", "too"))
        wait_for("the unconfirmed write", lambda: p.own_value("new"))
        assert p.roles().in_sync == {"P", "Q"}
        for server, name in (witness, "witness"), (p, "primary"), (q, "replica"):
            pack(server, folder / f"{name}.tar.gz")
    return expected


def record_sync(a, d, folder):
    start(a)
    a.cli("member", "add", address("proxy to D"), "--id", "D")
    with (sync_links.recording(address("proxy to D"), d.address) as (requests, _),
          sync_links.recording(address("proxy to A"), a.address) as (_, responses)):
        start(d)
        wait_until_equal(a, d)
        write_every_kind(a, "pushed/")
        wait_until_equal(a, d)
        expected = {"synced": contents_of(d)}
    assert any(sync_links.field(request, sync_links.REQUEST_FULL) is not None for request in requests)
    sync_links.write_messages(folder / "sync.hex", requests)
    sync_links.write_messages(folder / "answer.hex", responses[:1])
    return expected


def record_calls(server, folder):
    start(server)
    retries = send_twice(server, [["call", "add", "a=5", "b=7", "--request-id", "in-a-table"]])
    restart(server)
    retries += send_twice(server, [["call", "echo", '{"a":[1.5,null,"ü"]}', "--request-id", "in-the-log"]])
    pack(server, folder / "rpc.tar.gz")
    return {"rpc_retries": retries}


def record(programs, folder):
    [faketime] = glob.glob("/usr/lib/*/faketime/libfaketimeMT.so.1")
    future = {**os.environ, "LD_PRELOAD": faketime, "FAKETIME": "+100y", "DONT_FAKE_MONOTONIC": "1"}
    options = ["--cluster", CLUSTER, "--enable-faults", "--tombstone-retention", "1ms", "--peers"]
    settings = {"programs": programs, "environment": future}
    a, b, c = (Node(name, *options, ",".join(map(address, "ABC")), port=PORTS[name], **settings) for name in "ABC")
    d = Node("D", *options, address("proxy to A"), port=PORTS["D"], **settings)
    functions = FunctionServer("--id", "R", port=PORTS["R"], **settings)
    with contextlib.ExitStack() as stack:
        for server in a, b, c, d, functions:
            stack.enter_context(server)
        expected = record_node(a, b, c, folder)
        expected |= record_sync(a, d, folder)
        expected |= record_calls(functions, folder)
    expected |= record_pair(programs, folder)
    (folder / "expected.json").write_text(to_lines(expected) + "\n", encoding="utf-8")


def to_lines(value, depth=0):
    """Returns JSON with one line for each key, conflict or request."""
    is_request = isinstance(value, dict) and "request" in value
    if depth == 3 or is_request or not isinstance(value, (dict, list)):
        return json.dumps(value, ensure_ascii=False)
    if isinstance(value, dict):
        brackets, items = "{}", [f"{json.dumps(name)}: {to_lines(item, depth + 1)}" for name, item in value.items()]
    else:
        brackets, items = "[]", [to_lines(item, depth + 1) for item in value]
    indent = "\n" + "  " * depth
    return brackets[0] + ",".join(f"{indent}  {item}" for item in items) + indent + brackets[1]


def main(package, root=pathlib.Path(__file__).parent):
    with temporary_folder() as work:
        programs = Programs.unpack(package, work / "programs")
        target = root / programs.version
        candidates = [path.parent for path in root.glob("*-*/expected.json")]
        if target.exists() and target not in candidates:
            sys.exit(f"cannot record {target}: the fixtures of a release never change; raise the version first")
        (work / "fixtures").mkdir()
        record(programs, work / "fixtures")
        for candidate in candidates:
            shutil.rmtree(candidate)
        shutil.copytree(work / "fixtures", target, copy_function=shutil.copyfile)
        print(target)


if __name__ == "__main__":
    main(*sys.argv[1:])
