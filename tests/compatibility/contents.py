"""The contents of a server, as the recorder stores them and the test compares them."""

import json

CLUSTER = "fixture"
# The stores of a pair know their witness by its address, so the test has to use the same port.
WITNESS_PORT = 7909
WITNESS = "--witness", f"127.0.0.1:{WITNESS_PORT}"


def only(record, *names):
    """Selects fields of the JSON output, so that later versions can add others."""
    return {name: record[name] for name in names if name in record}


def version_of(record):
    return only(record, "key", "deleted", "value", "data", "map", "set", "collection", "expires_at", "version",
                "causal_context", "counter")


def conflict_of(record):
    return {**only(record, "key", "field", "resolution", "found_at"),
            "loser": version_of(record["loser"]), "winner": version_of(record["winner"])}


def elements_of(node):
    """Returns the lists, sorted sets and streams."""
    dumped = map(json.loads, node.cli("dump", "-").splitlines())
    return [only(line, "key", "type", "elements", "stream") for line in dumped if "elements" in line]


def pair_contents_of(node):
    """Returns what the clients of a pair see."""
    return {"entries": list(map(version_of, node.json("scan")["entries"])), "elements": elements_of(node)}


def contents_of(node):
    """Returns what a node has stored. Omits everything that depends on its process or on the time."""
    explained = ("visits", "cart", "tags", "table/deleted", "log/deleted")
    return {
        **only(node.json("status"), "content_hash", "keys", "tombstones", "ledger_entries", "ledger_open"),
        "entries": list(map(version_of, node.json("scan")["entries"])),
        "elements": elements_of(node),
        "versions": {key: version_of(node.json("explain", key, exit_codes=(0, 1))["current"]) for key in explained},
        "conflicts": list(map(conflict_of, node.json("conflicts")["conflicts"])),
        "members": {member["node_id"]: member["state"] for member in node.json("member", "list")["members"]},
    }


def answer_to(server, words):
    """Sends a request with a request id, and returns the parts of the answer that a retry must get again."""
    return only(server.json(*words), "replayed", "version", "value", "added", "outcome", "started", "finished")
